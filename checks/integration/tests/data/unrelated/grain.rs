//! A grain that uses every feature with stored data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{CallError, Collection, Turn, View};

pub(super) const DURABLE: Topic<u64> = Topic::durable("durable");
pub(super) const LIVE: Topic<u64> = Topic::at_most_once("live");
pub(super) const PARTNER: &str = "partner";

/// Late enough to be left to the sweeper.
const SOON: Duration = Duration::from_millis(1_500);
const MONTH: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The work for which no caller waits has reached its last turn.
pub(super) static IS_FINISHED: AtomicBool = AtomicBool::new(false);
static HAS_FAILED: AtomicBool = AtomicBool::new(false);

#[gristmill::value]
#[derive(Default, Clone)]
pub(super) struct Item {
    tags: Vec<String>,
    changes: u64,
}

#[gristmill::value]
#[derive(Clone, Copy)]
pub(super) enum Action {
    Send,
    SendWithFallback,
    SendFailing,
    SendRejected,
    Schedule,
    ScheduleForPartner,
    Reschedule,
    Cancel,
    StartSeries,
    CancelSeries,
    ChangeRows,
    ChangeIndex,
    StartJob,
    StartPatchedJob,
    StartFailingJob,
    CancelJob,
    StartTimer,
    Subscribe,
    Unsubscribe,
    Publish,
    Delete,
    Expire,
}

#[gristmill::value]
#[derive(Debug, thiserror::Error)]
#[error("on purpose")]
pub(super) struct Rejected;

#[gristmill::grain]
impl Item {
    const LINES: Collection<u64, u64> = Collection::new("lines");
    pub(super) const TAGS: Index<ItemClient, Self, String> = Index::many("tags", |item| item.tags.clone());

    /// Stores data of every sort that stays while the grain is idle.
    pub(super) fn fill(&mut self, turn: &Turn<Self>) {
        self.tags = vec![turn.name().to_string(), "all".into()];
        Self::LINES.insert(turn, &0, &0);
        turn.after(MONTH).named("single").send(turn.me().change());
        turn.every(MONTH).named("series").send(turn.me().change());
        turn.send(turn.me().rest());
        turn.send(turn.me().reject());
        turn.subscribe(&DURABLE.with_key(turn.name()));
        turn.subscribe(&LIVE.with_key(turn.name()));
    }

    pub(super) fn act(&mut self, turn: &Turn<Self>, action: Action) {
        let me = turn.me();
        let partner = ItemClient::new(turn, PARTNER);
        match action {
            Action::Send => _ = turn.send(partner.finish()),
            Action::SendWithFallback => turn.send(partner.reject()).or(me.finish()),
            Action::SendFailing => _ = turn.send(partner.fail_once()),
            Action::SendRejected => _ = turn.send(partner.reject()),
            Action::Schedule => _ = turn.after(SOON).send(me.finish()),
            Action::ScheduleForPartner => _ = turn.after(SOON).send(partner.finish()),
            Action::Reschedule => _ = turn.after(2 * MONTH).named("single").send(me.change()),
            Action::Cancel => turn.cancel_named("single"),
            Action::StartSeries => _ = turn.every(SOON).send(partner.finish()),
            Action::CancelSeries => turn.cancel_named("series"),
            Action::ChangeRows => {
                Self::LINES.remove(turn, &0);
                Self::LINES.insert(turn, &1, &1);
            }
            Action::ChangeIndex => self.tags = vec!["other".into()],
            Action::StartJob => _ = turn.send(me.work()),
            Action::StartPatchedJob => _ = turn.send(me.work_with_patch()),
            Action::StartFailingJob => _ = turn.send(me.work_and_fail_once()),
            Action::CancelJob => turn.cancel(me.rest()),
            Action::StartTimer => turn.start_timer(SOON, me.finish()),
            Action::Subscribe => turn.subscribe(&DURABLE),
            Action::Unsubscribe => turn.unsubscribe(&DURABLE.with_key(turn.name())),
            Action::Publish => turn.publish(&DURABLE.with_key(turn.name()), &1),
            Action::Delete => {
                turn.delete_grain();
                self.finish();
            }
            Action::Expire => _ = turn.after(SOON).send(me.act(Action::Delete)),
        }
    }

    pub(super) fn change(&mut self) {
        self.changes += 1;
    }

    #[call(write_behind)]
    pub(super) fn change_behind(&mut self) {
        self.change();
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|item| item.changes)
    }

    pub(super) fn attend(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.track_presence(view.me().change(), view.me().change());
        view.changes().map(|item| item.changes)
    }

    pub(super) async fn read_rows(&self, view: &View<Self>) -> Result<(), CallError> {
        Self::LINES.get(view, &0).await?;
        Self::LINES.ascending(view, .., 1_000).await?;
        Self::LINES.descending(view, .., 1_000).await.map(drop)
    }

    #[expect(deprecated, reason = "released programs have reminders")]
    pub(super) async fn remind(&mut self, turn: &Turn<Self>, seconds: Option<u64>) {
        match seconds {
            Some(seconds) => _ = turn.remind("finish", Duration::from_secs(seconds)).await.unwrap(),
            None => turn.cancel_reminder("finish").await.unwrap(),
        }
    }

    pub(super) fn finish(&mut self) {
        self.change();
        IS_FINISHED.store(true, Ordering::Relaxed);
    }

    pub(super) fn reject(&mut self) -> Result<(), Rejected> {
        Err(Rejected)
    }

    pub(super) fn fail_once(&mut self) -> Result<(), CallError> {
        if !HAS_FAILED.fetch_not(Ordering::Relaxed) {
            return Err(CallError::failed(Rejected));
        }
        self.finish();
        Ok(())
    }

    #[call(subscriber)]
    fn notified(&mut self, _number: u64) {
        self.finish();
    }

    async fn rest(job: &Job<Self>) {
        job.sleep("rest", MONTH).await;
    }

    async fn work_with_patch(job: &Job<Self>) {
        if job.patched("finish") {
            job.update("end", |item, _| item.finish()).await;
        }
    }

    async fn work_and_fail_once(job: &Job<Self>) -> Result<(), CallError> {
        if !HAS_FAILED.fetch_not(Ordering::Relaxed) {
            return Err(CallError::failed(Rejected));
        }
        job.update("end", |item, _| item.finish()).await;
        Ok(())
    }

    async fn work(job: &Job<Self>) {
        let partner = ItemClient::new(job.cluster(), PARTNER);
        job.step("step", |_| async { Ok(1) }).await;
        job.call("call", partner.change()).await.unwrap();
        job.atomically("both", (partner.change(), job.me().change())).await.unwrap();
        job.until("changed", MONTH, |item| (item.changes > 0).then_some(())).await;
        job.sleep("pause", SOON).await;
        job.update("end", |item, _| item.finish()).await;
    }
}
