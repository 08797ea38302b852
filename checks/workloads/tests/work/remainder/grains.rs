//! Grains that store every sort of data.

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::query::Index;
use gristmill::{CallError, Collection, Turn, View};
use serde::{Deserialize, Serialize};

use super::SURVIVOR;
use crate::harness::{DAY, SECOND};

pub(super) const EVENTS: Topic<u32> = Topic::durable("events");
pub(super) const LIVE: Topic<u32> = Topic::at_most_once("live");

/// The event whose handler fails.
const FAILING: u32 = 0;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Effect {
    IndexEntry,
    CollectionRow,
    DurableCall,
    FailingCall,
    DeadLetter,
    ScheduledCall,
    Series,
    Reminder,
    SleepingJob,
    RefusedJob,
    DurableTopic,
    DeferredMessage,
    LiveTopic,
    Timer,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("declined")]
pub(super) struct Declined;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Order {
    owner: Option<String>,
    touches: u32,
    events: Vec<u32>,
}

#[gristmill::grain]
impl Order {
    pub(crate) const OWNER: Index<OrderClient, Self, String> = Index::new("owner", |order| order.owner.clone());
    const LINES: Collection<u32, String> = Collection::new("lines");

    #[allow(deprecated)] // reminders
    pub(crate) async fn cause(&mut self, turn: &Turn<Self>, effect: Effect) {
        let survivor = OrderClient::new(turn, SURVIVOR);
        match effect {
            Effect::IndexEntry => self.owner = Some(turn.name().into()),
            Effect::CollectionRow => Self::LINES.insert(turn, &1, &turn.name().to_owned()),
            Effect::DurableCall => drop(turn.send(survivor.touch())),
            Effect::FailingCall => turn.send(turn.me().fail()).or(survivor.touch()),
            Effect::DeadLetter => drop(turn.send(turn.me().refuse())),
            Effect::ScheduledCall => drop(turn.after(30 * DAY).send(survivor.touch())),
            Effect::Series => drop(turn.every(SECOND).send(turn.me().touch())),
            Effect::Reminder => turn.remind_every("touch", DAY).await.unwrap(),
            Effect::SleepingJob => drop(turn.send(turn.me().ship(true))),
            Effect::RefusedJob => drop(turn.send(turn.me().ship(false))),
            Effect::DurableTopic => publish_to_itself(turn, &EVENTS, 1),
            Effect::DeferredMessage => publish_to_itself(turn, &EVENTS, FAILING),
            Effect::LiveTopic => publish_to_itself(turn, &LIVE, 1),
            Effect::Timer => turn.start_timer(SECOND, turn.me().touch()),
        }
    }

    #[call(write_behind)]
    pub(crate) fn touch(&mut self) {
        self.touches += 1;
    }

    pub(crate) fn refuse(&mut self) -> Result<(), Declined> {
        Err(Declined)
    }

    pub(crate) fn subscribe(&mut self, turn: &Turn<Self>, key: String) {
        turn.subscribe(&EVENTS.with_key(key));
    }

    pub(crate) fn unsubscribe(&mut self, turn: &Turn<Self>, key: String) {
        turn.unsubscribe(&EVENTS.with_key(key));
    }

    pub(crate) fn events(&self) -> Vec<u32> {
        self.events.clone()
    }

    pub(crate) fn watch(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.changes().map(|order| order.touches)
    }

    fn fail(&mut self) -> Result<(), CallError> {
        Err(CallError::failed("down"))
    }

    #[call(subscriber)]
    fn record(&mut self, event: u32) -> Result<(), CallError> {
        self.events.push(event);
        if event == FAILING { self.fail() } else { Ok(()) }
    }

    async fn ship(job: &Job<Self>, sleeps: bool) -> Result<(), Declined> {
        let survivor = OrderClient::new(job, SURVIVOR);
        let Ok(()) = job.call("call", survivor.touch()).await;
        let Ok(_) = job.atomically("both", (job.me().touch(), survivor.touch())).await;
        if job.patched("label") {
            job.step("label", |_| async { Ok(()) }).await;
        }
        job.until("touched", DAY, |order| (order.touches > 0).then_some(())).await;
        if sleeps {
            job.sleep("wait", 30 * DAY).await;
        }
        job.call("refused", survivor.refuse()).await
    }
}

#[derive(Default, Clone)]
pub(super) struct Basket;

#[gristmill::grain(memory)]
impl Basket {
    pub(crate) fn submit(&mut self, turn: &Turn<Self>) {
        turn.send(OrderClient::new(turn, SURVIVOR).touch());
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Table {
    orders: u32,
}

#[gristmill::grain(memory, movable)]
impl Table {
    pub(crate) fn submit(&mut self, turn: &Turn<Self>) {
        self.orders += 1;
        turn.send(OrderClient::new(turn, SURVIVOR).touch());
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Room {
    visits: u32,
}

#[gristmill::grain]
impl Room {
    #[call(on_activate)]
    fn open(&mut self, turn: &Turn<Self>) {
        turn.every(DAY).send(turn.me().visit());
    }

    #[call(on_deactivate)]
    fn close(&mut self) {
        self.visit();
    }

    fn visit(&mut self) {
        self.visits += 1;
    }

    pub(crate) fn attend(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.track_presence(view.me().visit(), view.me().visit());
        view.changes().map(|room| room.visits)
    }
}

fn publish_to_itself(turn: &Turn<Order>, topic: &Topic<u32>, event: u32) {
    let topic = topic.with_key(turn.name());
    turn.subscribe(&topic);
    turn.publish(&topic, &event);
}
