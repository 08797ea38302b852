//! Live topics: publishing without a commit, streams and subscribed grains.

mod backlog;
mod crashes;
mod grains;
mod moves;
mod publishing;
mod streams;
mod untyped;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use gristmill::calls::MetadataKey;
use gristmill::pubsub::{ReceiveError, Subscription, Topic};
use gristmill::{CallError, ClusterContext, ClusterIdentity, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Event, Fault, Internals as _, run_once};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::harness::{SECOND, eventually, inject, owner_of, run};

const LIVE: Topic<u32> = Topic::at_most_once("live");
const DURABLE: Topic<u32> = Topic::durable("durable");
const TEXTS: Topic<String> = Topic::at_most_once("texts");
const TENANT: MetadataKey<String> = MetadataKey::new("tenant");

/// So many large messages exceed each buffer.
const FLOOD: u64 = 280;

#[derive(Default, Clone)]
struct Sensor;

#[gristmill::grain(memory)]
impl Sensor {
    fn report(&mut self, turn: &Turn<Self>, number: u32) {
        turn.publish(&LIVE, &number);
    }

    fn regret(&mut self, turn: &Turn<Self>, number: u32) -> Result<(), CallError> {
        turn.publish(&LIVE, &number);
        Err(CallError::failed("undone"))
    }

    fn flood(&mut self, turn: &Turn<Self>) {
        for _ in 0..FLOOD {
            turn.publish(&TEXTS, &large());
        }
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Tracker {
    last: u32,
}

#[gristmill::grain]
impl Tracker {
    #[call(write_behind)]
    fn report(&mut self, turn: &Turn<Self>, number: u32) {
        self.last = number;
        turn.publish(&LIVE, &number);
    }
}

/// What the handlers of all listeners have received.
#[derive(Default)]
struct Heard {
    numbers: Mutex<Vec<u32>>,
    tenant: Mutex<Option<String>>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Listener;

#[gristmill::grain]
impl Listener {
    fn listen(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&LIVE);
    }

    fn listen_to(&mut self, turn: &Turn<Self>, key: u32) {
        turn.subscribe(&LIVE.with_key(key));
    }

    async fn pause(&mut self) {
        sleep(SECOND).await;
    }

    async fn pause_for(&mut self, duration: Duration) {
        sleep(duration).await;
    }

    async fn leave_slowly(&mut self, turn: &Turn<Self>) {
        sleep(SECOND).await;
        turn.unsubscribe(&LIVE);
    }

    #[call(subscriber)]
    fn hear(&mut self, turn: &Turn<Self>, heard: &Arc<Heard>, number: u32) {
        heard.numbers.lock().unwrap().push(number);
        *heard.tenant.lock().unwrap() = turn.metadata(TENANT);
    }
}

impl Heard {
    async fn expect(&self, world: &World, numbers: Range<u32>) {
        let has_all = async || self.numbers.lock().unwrap().len() >= numbers.len();
        eventually(world, 2 * SECOND, "the grain has all messages", has_all).await;
        assert_eq!(*self.numbers.lock().unwrap(), Vec::from_iter(numbers));
    }
}

fn run_also_with_seed(seed: u64, test: impl AsyncFn(&World) + Sync) {
    run_once(World::builder(), seed, &test);
    run(test);
}

async fn start(world: &World, members: usize) -> (ClusterContext, Arc<Heard>) {
    let heard = Arc::<Heard>::default();
    let kinds = [Kind::of::<Sensor>(), Kind::of::<Tracker>(), Kind::with::<Listener>(Arc::clone(&heard))];
    (world.start(members, kinds).await, heard)
}

fn large() -> String {
    "x".repeat(62 * 1024)
}

fn live_grain() -> ClusterIdentity {
    ClusterIdentity::new("topic", "gristmill/typed/live")
}

/// The name of a grain that is not on the member of the topic.
fn apart_from_topic(context: &ClusterContext, kind: &str) -> String {
    let mut names = (0..).map(|number: u32| number.to_string());
    names.find(|name| context.owner((kind, name)) != context.owner(live_grain())).unwrap()
}

/// Delays what the member of a grain sends to that of the topic. Returns the former.
async fn cut_off_from_topic(world: &World, context: &ClusterContext, grain: (&str, &str), duration: Duration) -> usize {
    let member = owner_of(world, context, grain).await;
    let peer = owner_of(world, context, live_grain()).await;
    world.inject(Fault { action: Action::CutLink, member, peer, duration });
    sleep(Duration::from_millis(1)).await;
    member
}

/// Publishes consecutive numbers until the cluster has recovered from a fault, and returns them.
async fn publish_during(world: &World, action: Action, mut publish: impl AsyncFnMut(u32)) -> Range<u32> {
    publish(0).await;
    inject(world, action, 0, SECOND / 2).await;
    let mut recovered = Box::pin(world.await_recovery());
    let mut count = 1;
    while (&mut recovered).now_or_never().is_none() {
        publish(count).await;
        count += 1;
        sleep(Duration::from_millis(5)).await;
    }
    assert!(count > 20, "the fault was too short");
    0..count
}

/// Publishes a burst, and restarts the member of the topic.
async fn publish_and_move(world: &World, context: &ClusterContext, numbers: Range<u32>) {
    try_join_all(numbers.map(|number| LIVE.publish(context, &number))).await.unwrap();
    inject(world, Action::Restart, owner_of(world, context, live_grain()).await, SECOND / 2).await;
    sleep(SECOND / 2).await;
}

/// Each must arrive within a second, and without a gap.
async fn expect(stream: &mut Subscription<u32>, numbers: Range<u32>) {
    for number in numbers {
        assert_eq!(timeout(SECOND, stream.receive()).await, Ok(Some(Ok(number))));
    }
}

async fn expect_gap<M>(stream: &mut Subscription<M>) -> u64 {
    match timeout(20 * SECOND, stream.receive()).await.expect("a gap is reported") {
        Some(Err(ReceiveError::Missed(count))) => count,
        _ => panic!("the next item is no gap"),
    }
}

/// Reads until the stream is quiet.
async fn count_remaining<M>(stream: &mut Subscription<M>) -> u64 {
    let mut count = 0;
    while let Ok(Some(_)) = timeout(3 * SECOND, stream.next()).await {
        count += 1;
    }
    count
}

/// Without those of the witness and the storage ownership.
fn commits_since(world: &World, position: usize) -> usize {
    let history = world.history_from(position);
    history.iter().filter(|entry| matches!(&entry.event, Event::Commit(sent, _) if sent.summary.is_some())).count()
}
