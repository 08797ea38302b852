//! What an operation reads and writes must not grow with unrelated data. `--nocapture` prints the counts.
//!
//! Each operation begins with a grain that has data of every sort. The unrelated grains have the same data,
//! kind and slot. Add a line to [`OPERATIONS`] for each new operation.
//!
//! The periodic scans of a member are not operations: the sweeper, its upkeep and the cleanup of topics read all their
//! rows by design, at a limited rate. Nor are SQL statements, whose cost is up to their author.

mod grain;
mod meter;
mod other_kinds;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use gristmill::monitoring::Erasure;
use gristmill::report::internal::{
    CallCommand, CallQuery, EndWaitCommand, Filter, GrainQuery, Inspector, Item as ListedCall, NameQuery, Status,
    StepQuery,
};
use gristmill::{
    ClusterContext, ClusterIdentity, Commit, DurableCall, DurableCallStatus, GrainStorage as _, Kind, RowChange, Turn,
};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_support::wait::{eventually, eventually_ok};
use gristmill_testkit::TestCluster;
use prost::Message as _;
use tokio::time::sleep;

use self::grain::{Action, DURABLE, IS_FINISHED, Item, ItemClient, LIVE, PARTNER};
use self::meter::{Cost, Meter};
use self::other_kinds::{CartClient, PageClient, StrictPageClient};

const SUBJECT: &str = "subject";
const UNRELATED_GRAINS: usize = 8;

/// The sweeper may repeat a wake in only one of the runs. A scan of the unrelated grains adds at least 72 rows.
const TOLERANCE: usize = 15;

/// The backend takes no simulated time, so this ends all work that waits for no timer.
const SETTLE_TIME: Duration = Duration::from_millis(150);

/// After this time, sleeping jobs make no commit, and the first hourly search for unused topics has ended.
const STARTUP_TIME: Duration = Duration::from_secs(35);

type Operation = (&'static str, fn(&Scene) -> LocalBoxFuture<'_, ()>);

macro_rules! operations {
    ($scene:ident; $($name:literal => $run:expr,)*) => {
        &[$(($name, |$scene| Box::pin(async move { _ = $run; }))),*]
    };
}

const OPERATIONS: &[Operation] = operations! { it;
    "activation" => it.reactivate().await,
    "read" => it.subject.changes().await.unwrap(),
    "change" => it.subject.change().await.unwrap(),
    "creation" => it.partner.change().await.unwrap(),
    "one-way message" => it.subject.change().one_way().await.unwrap(),
    "write-behind change" => it.subject.change_behind().await.unwrap(),
    "stream" => it.subject.watch().await.unwrap().next().await.unwrap().unwrap(),
    "followed stream" => it.subject.watch().follow().await.unwrap().next().await.unwrap().unwrap(),
    "presence" => it.subject.attend().await.unwrap().next().await.unwrap().unwrap(),
    "timer" => it.finish(Action::StartTimer).await,
    "new key" => it.subject.change().once("new").await.unwrap(),
    "duplicate" => it.subject.fill().once("fill").await.unwrap(),
    "atomic call" => it.context.atomically((it.subject.change(), it.partner.change())).once("new").await.unwrap(),
    "atomic read" => it.context.atomically((it.subject.changes(), it.partner.changes())).await.unwrap(),

    "both hooks" => it.run_hooks().await,
    "follower of a deleted grain" => it.follow_deleted_page().await,
    "read that must not create" => StrictPageClient::new(&it.context, SUBJECT).starts().await.unwrap_err(),
    "change of a memory grain" => CartClient::new(&it.context, SUBJECT).add().await.unwrap(),
    "durable call of a memory grain" => finished(CartClient::new(&it.context, SUBJECT).submit()).await.unwrap(),
    "change of a trait grain" => it.context.grain(("tally", SUBJECT)).notify(String::new()).await.unwrap(),

    "durable call" => it.finish(Action::Send).await,
    "retried call" => it.finish(Action::SendFailing).await,
    "fallback" => it.finish(Action::SendWithFallback).await,
    "dead letter" => it.act(Action::SendRejected).await,
    "scheduled call" => it.finish(Action::Schedule).await,
    "scheduled call to another grain" => it.finish(Action::ScheduleForPartner).await,
    "rescheduling" => it.act(Action::Reschedule).await,
    "cancellation" => it.act(Action::Cancel).await,
    "recurring call" => it.finish(Action::StartSeries).await,
    "cancellation of a series" => it.act(Action::CancelSeries).await,
    "job with each kind of step" => it.finish(Action::StartJob).await,
    "job with a patch" => it.finish(Action::StartPatchedJob).await,
    "cancellation of a job" => it.act(Action::CancelJob).await,
    "reminder" => finished(it.subject.remind(Some(1))).await.unwrap(),
    "cancellation of a reminder" => it.subject.remind(None).await.unwrap(),

    "read of a collection" => it.subject.read_rows().await.unwrap(),
    "change of a collection" => it.act(Action::ChangeRows).await,
    "change of an index" => it.act(Action::ChangeIndex).await,
    "query of a value" => it.context.find(Item::TAGS).equal(SUBJECT.into()).page(1_000).await.unwrap(),
    "count of a value" => it.context.find(Item::TAGS).equal(SUBJECT.into()).count().await.unwrap(),
    "query of a range" => it.context.find(Item::TAGS).range(SUBJECT.to_owned()..).page(1_000).await.unwrap(),
    "page of an index" => it.context.find(Item::TAGS).descending().page(3).await.unwrap(),
    "page of a kind" => it.context.find_all::<ItemClient>().page(3).await.unwrap(),

    "subscription" => it.act(Action::Subscribe).await,
    "end of a subscription" => it.act(Action::Unsubscribe).await,
    "removal of a subscriber" => DURABLE.with_key(SUBJECT).remove_subscriber(&it.context, subject()).await.unwrap(),
    "publication in a turn" => it.finish(Action::Publish).await,
    "durable publication" => finished(DURABLE.with_key(SUBJECT).publish(&it.context, &1)).await.unwrap(),
    "at-most-once publication" => finished(LIVE.with_key(SUBJECT).publish(&it.context, &1)).await.unwrap(),
    "stream of a topic" => DURABLE.with_key(SUBJECT).subscribe(&it.context).await.unwrap(),
    "untyped subscription" => it.context.subscribe_grain(SUBJECT, subject()).await.unwrap(),
    "end of an untyped subscription" => it.context.unsubscribe_grain(SUBJECT, subject()).await.unwrap(),
    "untyped publication" => it.context.publish(SUBJECT, String::new()).await.unwrap(),

    "deletion" => it.context.grain(subject()).delete().await.unwrap(),
    "deletion in a turn" => it.act(Action::Delete).await,
    "scheduled deletion" => it.finish(Action::Expire).await,
    "deletion without a host" => it.context.grain(in_slot("removed").last().unwrap()).delete().await.unwrap(),
    "erasure" => it.inspector.erase(subject()).await.unwrap(),
    "dry run of an erasure, less one pass" => it.count_tenant().await,
    "erasure of 1 grain, less two passes" => it.erase_tenant(1).await,
    "erasure of 100 grains, less two passes" => it.erase_tenant(100).await,

    "page of scheduled calls" => it.context.durable_calls(DurableCallStatus::Scheduled).page(3).await.unwrap(),
    "page of waiting calls" => it.context.durable_calls(DurableCallStatus::Waiting).page(3).await.unwrap(),
    "page of dead letters" => it.context.durable_calls(DurableCallStatus::Refused).page(3).await.unwrap(),
    "report of a grain" => it.context.grain_report(subject()).await.unwrap(),
    "end of an activation" => it.context.operator("test").end(subject()).await.unwrap(),
    "data of a grain" => it.inspector.grain(GrainQuery { grain: subject(), ..GrainQuery::default() }).await.unwrap(),
    "names of a kind" => it.inspector.names(NameQuery { kind: "item".into(), after: None, limit: 3 }).await.unwrap(),
    "first calls of all grains" => it.list(Filter::default()).await,
    "calls that a grain stores" => it.list(Filter { holder: Some(subject()), ..Filter::default() }).await,
    "jobs of a grain" => it.list(to_subject(Status::Running)).await,
    "one job with its waits" => it.sleeping_job().await,
    "steps of a job" => it.list_steps().await,
    "end of a sleep" => it.wake().await,
    "retry of a dead letter" => it.retry(to_subject(Status::Refused)).await,
    "discard of a dead letter" => it.discard(to_subject(Status::Refused)).await,
    "retry by a program" => it.first_dead_letter().await.run_now().await.unwrap(),
    "discard by a program" => it.first_dead_letter().await.remove().await.unwrap(),
    "retry of a failing job" => it.retry_failing_job().await,
    "discard of a job" => it.discard(to_subject(Status::Running)).await,
    "early run of scheduled calls" => it.retry(scheduled_by_subject()).await,
    "discard of scheduled calls" => it.discard(scheduled_by_subject()).await,
};

/// No index supports these, as their documentation says. They also show that the meter notices a scan.
const SEARCHES: &[Operation] = operations! { it;
    "one pass of an erasure" => it.erasure().dry_run().await.unwrap(),
    "count of a kind" => it.context.find_all::<ItemClient>().count().await.unwrap(),
    "calls with a rare status" => it.context.durable_calls(DurableCallStatus::Failing).page(3).await.unwrap(),
    "calls that any grain has scheduled for one" => it.list(to_subject(Status::Scheduled)).await,
};

struct Scene {
    _cluster: TestCluster,
    meter: Meter,
    context: ClusterContext,
    inspector: Inspector,
    subject: ItemClient,
    partner: ItemClient,
}

impl Scene {
    async fn start(unrelated: usize) -> Self {
        let meter = Meter::default();
        let kind = Kind::of::<Item>().idle_after(None).write_behind_delay(SETTLE_TIME / 2);
        let cluster = meter.member(other_kinds::all().into_iter().chain([kind])).await;
        let context = cluster.member(0).context().clone();
        eventually_ok("the index is built", async || context.find(Item::TAGS).count().await).await;
        let scene = Self {
            _cluster: cluster,
            meter,
            inspector: Inspector(context.clone()),
            subject: ItemClient::new(&context, SUBJECT),
            partner: ItemClient::new(&context, PARTNER),
            context,
        };
        join_all(in_slot("item").take(unrelated).map(|grain| scene.fill(grain))).await;
        join_all(in_slot("removed").take(unrelated).map(|grain| scene.add_backlog(grain))).await;
        sleep(STARTUP_TIME).await;
        scene
    }

    async fn fill(&self, grain: ClusterIdentity) {
        let item = ItemClient::new(&self.context, grain.identity);
        item.fill().once("fill").await.unwrap();
        item.remind(Some(1_000_000)).await.unwrap();
        sleep(SETTLE_TIME).await;
    }

    /// Stores a waiting and an overdue call for a grain without a host.
    async fn add_backlog(&self, grain: ClusterIdentity) {
        let call = StoredCall { next: 1, ..StoredCall::new(&grain, "change", Bytes::new(), 1) };
        let scheduled = Table::Schedule.key(&grain, &[&call.id]);
        let rows = vec![
            (Table::Inbox.key(&grain, &[]), RowChange::Append(call.encode_to_vec().into())),
            (keys::due(&scheduled, call.next), RowChange::Set(Bytes::new())),
            (scheduled, RowChange::Set(call.encode_to_vec().into())),
        ];
        self.meter.commit(&Commit::new(None, rows)).await.unwrap();
    }

    async fn measure(&self, (_, run): &Operation) -> Cost {
        self.fill(subject()).await;
        self.meter.take();
        run(self).await;
        sleep(SETTLE_TIME).await;
        let cost = self.meter.take();
        for name in [SUBJECT, PARTNER] {
            self.context.grain(("item", name)).delete().await.unwrap();
        }
        cost
    }

    async fn reactivate(&self) {
        self.context.grain(subject()).deactivate().await.unwrap();
        self.subject.changes().await.unwrap();
    }

    async fn run_hooks(&self) {
        let page = PageClient::new(&self.context, SUBJECT);
        assert_eq!(page.starts().await, Ok(1));
        page.as_ref().deactivate().await.unwrap();
    }

    async fn follow_deleted_page(&self) {
        let page = PageClient::new(&self.context, SUBJECT);
        let mut starts = page.watch().follow().await.unwrap();
        page.as_ref().delete().await.unwrap();
        while starts.next().await.unwrap() != Ok(1) {}
    }

    async fn retry_failing_job(&self) {
        self.act(Action::StartFailingJob).await;
        sleep(SETTLE_TIME).await;
        finished(self.retry(to_subject(Status::Failing))).await;
    }

    async fn act(&self, action: Action) {
        self.subject.act(action).await.unwrap();
    }

    async fn finish(&self, action: Action) {
        finished(self.act(action)).await;
    }

    fn erasure(&self) -> Erasure {
        self.context.operator("test").erase_all(["item"]).first_part(SUBJECT)
    }

    async fn count_tenant(&self) {
        assert_eq!(self.erasure().dry_run().await.unwrap().total_grains(), 1);
        self.meter.deduct_erasure_passes("item", 1).await;
    }

    /// The subject is the first of the grains. The number of passes must not depend on how many follow.
    async fn erase_tenant(&self, grains: u64) {
        for number in 1..grains {
            ItemClient::new(&self.context, format!(r#"["{SUBJECT}",{number}]"#)).change().await.unwrap();
        }
        self.meter.take();
        assert_eq!(self.erasure().run().await.unwrap().total_grains(), grains);
        self.meter.deduct_erasure_passes("item", 2).await;
    }

    async fn first_dead_letter(&self) -> DurableCall {
        self.context.durable_calls(DurableCallStatus::Refused).page(1).await.unwrap().calls.remove(0)
    }

    async fn sleeping_job(&self) -> ListedCall {
        let id = self.list(to_subject(Status::Running)).await.id;
        let job = self.list(Filter { id: Some(id), holder: Some(subject()), ..Filter::default() }).await;
        assert_eq!(job.waits.len(), 1);
        job
    }

    async fn list_steps(&self) {
        let job = self.sleeping_job().await;
        let query = StepQuery { grain: job.grain, job: job.id, start: 0, end: job.steps, with_data: true };
        assert!(!self.inspector.steps(query).await.unwrap().is_empty());
    }

    async fn wake(&self) {
        let job = self.sleeping_job().await;
        let command = EndWaitCommand { grain: job.grain, job: job.id, steps: job.steps, wait: job.waits[0].index };
        assert!(self.inspector.wake(command).await.unwrap());
    }

    /// Returns the first match.
    async fn list(&self, filter: Filter) -> ListedCall {
        let page = self.inspector.calls(CallQuery { filter, limit: 3, ..CallQuery::default() }).await.unwrap();
        page.items.into_iter().next().unwrap()
    }

    async fn retry(&self, filter: Filter) {
        self.command(CallCommand { filter, ..CallCommand::default() }).await;
    }

    async fn discard(&self, filter: Filter) {
        self.command(CallCommand { filter, discards: true, ..CallCommand::default() }).await;
    }

    async fn command(&self, command: CallCommand) {
        let changed = self.inspector.change_calls(command).await.unwrap();
        assert!(changed.count > 0, "{changed:?}");
    }
}

fn subject() -> ClusterIdentity {
    ClusterIdentity::new("item", SUBJECT)
}

/// More grains in the subject's slot than any run fills.
fn in_slot(kind: &str) -> impl Iterator<Item = ClusterIdentity> {
    let grains = (0..u32::MAX).map(move |number| ClusterIdentity::new(kind, number.to_string()));
    grains.filter(|grain| keys::slot(grain) == keys::slot(&subject())).take(10 * UNRELATED_GRAINS + 1)
}

fn to_subject(status: Status) -> Filter {
    Filter { status: Some(status.into()), kind: Some("item".into()), name: Some(SUBJECT.into()), ..Filter::default() }
}

fn scheduled_by_subject() -> Filter {
    Filter { holder: Some(subject()), ..to_subject(Status::Scheduled) }
}

/// Starts work, and waits for its last turn.
async fn finished<T>(start: impl IntoFuture<Output = T>) -> T {
    IS_FINISHED.store(false, Ordering::Relaxed);
    let started = start.await;
    eventually("the work is finished", async || IS_FINISHED.load(Ordering::Relaxed)).await;
    started
}

fn costs(unrelated: usize) -> Vec<Cost> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let scene = Scene::start(unrelated).await;
        let mut costs = Vec::new();
        for operation in OPERATIONS.iter().chain(SEARCHES) {
            costs.push(scene.measure(operation).await);
        }
        costs
    })
}

#[test]
fn only_searches_grow_with_unrelated_data() {
    let costs = costs(UNRELATED_GRAINS).into_iter().zip(costs(10 * UNRELATED_GRAINS));
    let mut growing = Vec::new();
    println!("reads, rows read, commits and rows written; the same with ten times the unrelated data");
    for ((name, _), (small, large)) in OPERATIONS.iter().chain(SEARCHES).zip(costs) {
        let [small, large] = [small, large].map(|it| [it.reads, it.rows_read, it.commits, it.rows_written]);
        println!("{name:42} {small:3?} {large:3?}");
        if small.into_iter().zip(large).any(|(small, large)| large > small + TOLERANCE) {
            growing.push(*name);
        }
    }
    assert_eq!(growing, Vec::from_iter(SEARCHES.iter().map(|(name, _)| *name)));
}

#[gristmill::value]
#[derive(Default, Clone)]
struct Message {
    is_posted: bool,
}

#[gristmill::grain]
impl Message {
    fn post(&mut self, turn: &Turn<Self>) {
        self.is_posted = true;
        turn.after(Duration::from_secs(3)).send(turn.me().expire());
    }

    fn expire(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }
}

#[tokio::test(start_paused = true)]
async fn expiry_needs_one_commit_like_a_creation() {
    let meter = Meter::default();
    let cluster = meter.member([Kind::of::<Message>()]).await;
    let context = cluster.member(0).context();
    sleep(SETTLE_TIME).await;
    meter.take();
    MessageClient::new(context, SUBJECT).post().await.unwrap();
    assert_eq!(meter.take(), Cost { reads: 2, rows_read: 1, commits: 1, rows_written: 3 });

    context.grain(("message", SUBJECT)).deactivate().await.unwrap();
    sleep(Duration::from_secs(5)).await;
    // The record, the schedule, the inbox, the reminders, and six ranges of rows.
    assert_eq!(meter.take(), Cost { reads: 10, rows_read: 3, commits: 1, rows_written: 3 });
}
