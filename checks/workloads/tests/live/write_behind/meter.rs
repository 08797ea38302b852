//! A grain that counts in memory, and views of what the database has of it.

use std::future::pending;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::query::Index;
use gristmill::{ClusterContext, ClusterIdentity, GrainClient as _, Kind, Turn, View};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Event, Internals as _};
use serde::{Deserialize, Serialize};

use crate::harness::eventually;

pub(super) const DELAY: Duration = Duration::from_secs(2);

/// A delay that no test outlasts.
pub(super) const NEVER: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct Meter {
    pub(super) count: usize,
    pub(super) alarms: u32,
    ratio: f64,
    #[serde(skip)]
    readers: i32,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("refused")]
pub(super) struct Refused;

#[gristmill::grain]
impl Meter {
    pub(super) const COUNT: Index<MeterClient, Self, u64> = Index::new("count", |meter| Some(meter.count as u64));

    #[call(write_behind)]
    pub(super) fn add(&mut self) -> usize {
        self.count += 1;
        self.count
    }

    #[call(write_behind)]
    pub(super) async fn add_after(&mut self, delay: Duration) {
        tokio::time::sleep(delay).await;
        self.count += 1;
    }

    #[call(write_behind)]
    pub(super) fn add_and_send(&mut self, turn: &Turn<Self>) {
        self.count += 1;
        turn.send(MeterClient::new(turn, "copy").add());
    }

    #[call(write_behind)]
    pub(super) fn add_and_stop(&mut self, turn: &Turn<Self>) {
        self.count += 1;
        turn.stop();
    }

    #[call(write_behind)]
    pub(super) fn refuse(&mut self) -> Result<(), Refused> {
        self.count += 100;
        Err(Refused)
    }

    /// JSON cannot hold the result for zero.
    #[call(write_behind)]
    pub(super) fn divide(&mut self, by: f64) {
        self.ratio = 1.0 / by;
    }

    pub(super) fn set(&mut self, count: usize) {
        self.count = count;
    }

    pub(super) async fn hang(&mut self) {
        pending::<()>().await;
    }

    pub(super) fn alarm_at(&mut self, turn: &Turn<Self>, count: usize) {
        turn.send(turn.me().alarm(count));
    }

    pub(super) fn state(&self) -> Self {
        self.clone()
    }

    pub(super) fn watch(&self, view: &View<Self>) -> impl Stream<Item = usize> {
        view.changes().map(|meter| meter.count)
    }

    pub(super) fn attend(&self, view: &View<Self>) -> impl Stream<Item = i32> {
        view.track_presence(view.me().add_readers(1), view.me().add_readers(-1));
        view.changes().map(|meter| meter.readers)
    }

    pub(super) fn readers(&self) -> i32 {
        self.readers
    }

    fn add_readers(&mut self, count: i32) {
        self.readers += count;
    }

    async fn alarm(job: &Job<Self>, count: usize) {
        job.until("reached", NEVER, |meter| (meter.count >= count).then_some(())).await;
        job.update("count", |meter, _| meter.alarms += 1).await;
    }
}

/// Returns the client's context and the meter `main`.
pub(super) async fn start(world: &World, members: usize, delay: Duration) -> (ClusterContext, MeterClient) {
    let context = world.start(members, [Kind::of::<Meter>().write_behind_delay(delay)]).await;
    world.retry(|| async { context.find(Meter::COUNT).count().await }).await;
    let meter = MeterClient::new(&context, "main");
    (context, meter)
}

pub(super) fn identity(name: &str) -> ClusterIdentity {
    (MeterClient::KIND, name).into()
}

pub(super) async fn stored(world: &World, name: &str) -> Meter {
    let record = world.database().unwrap().load(&identity(name)).await.unwrap();
    record.map(|record| serde_json::from_slice(&record.data).unwrap()).unwrap_or_default()
}

pub(super) async fn await_stored(world: &World, limit: Duration, count: usize) {
    eventually(world, limit, "the count is stored", async || stored(world, "main").await.count == count).await;
}

/// Whether the index has one entry, with this value.
pub(super) async fn is_indexed_at(world: &World, context: &ClusterContext, count: usize) -> bool {
    let all = world.retry(|| async { context.find(Meter::COUNT).count().await }).await;
    all == 1 && world.retry(|| async { context.find(Meter::COUNT).equal(count as u64).count().await }).await == 1
}

/// The number of commits that meters have sent.
pub(super) fn commits_since(world: &World, position: usize) -> usize {
    let is_of_meter = |event: &Event| {
        let Event::Commit(sent, _) = event else { return false };
        sent.commit.state.as_ref().is_some_and(|state| state.grain.kind == MeterClient::KIND)
    };
    world.history_from(position).iter().filter(|entry| is_of_meter(&entry.event)).count()
}
