//! The stored grain that the tests of behaviour share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::durable::Job;
use gristmill::hosting::DeactivationReason;
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterIdentity, GrainStorage, Kind, Turn, View};
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub const SECOND: Duration = Duration::from_secs(1);
pub const POSITIONS: Topic<u32> = Topic::at_most_once("positions");

/// Starts one member, and returns a van on it.
pub async fn start(kind: Kind) -> (TestCluster, VanClient) {
    let cluster = TestCluster::builder().members(1).kind(kind).start().await;
    let van = VanClient::new(cluster.member(0).context(), "van");
    (cluster, van)
}

pub async fn stored_position(storage: &dyn GrainStorage) -> u32 {
    let record = storage.load(&ClusterIdentity::new("van", "van")).await.unwrap();
    record.map_or(0, |record| serde_json::from_slice::<Van>(&record.data).unwrap().position)
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Van {
    position: u32,
    #[serde(skip)]
    viewers: u32,
}

#[gristmill::grain]
impl Van {
    #[call(on_deactivate)]
    fn stop(&mut self, log: &Log, reason: DeactivationReason) {
        log.reasons.lock().unwrap().push(reason);
    }

    #[call(write_behind)]
    pub fn advance(&mut self, turn: &Turn<Self>) -> u32 {
        self.position += 1;
        turn.publish(&POSITIONS, &self.position);
        self.position
    }

    pub fn deliver(&mut self) {
        self.position += 10;
    }

    pub fn position(&self) -> u32 {
        self.position
    }

    pub fn drive(&mut self, turn: &Turn<Self>, fails: bool) -> Result<(), CallError> {
        turn.start_timer(SECOND, turn.me().advance());
        if fails { Err(CallError::failed("no fuel")) } else { Ok(()) }
    }

    pub fn park(&mut self, turn: &Turn<Self>) {
        turn.stop_timer(turn.me().advance());
    }

    pub fn viewers(&self, view: &View<Self>) -> impl Stream<Item = u32> {
        view.track_presence(view.me().add_viewers(1), view.me().add_viewers(-1));
        view.changes().map(|van| van.viewers)
    }

    #[call(self_only)]
    fn add_viewers(&mut self, change: i32) {
        self.viewers = self.viewers.strict_add_signed(change);
    }

    pub fn send_call(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().load());
    }

    async fn load(&mut self, log: &Log) {
        log.work().await;
    }

    pub fn send_job(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().tour());
    }

    async fn tour(job: &Job<Self>, log: &Log) {
        if log.is_next_version {
            job.removed_steps(|name| name == "plan");
        } else {
            job.step("plan", async |_| Ok(())).await;
        }
        job.step("work", async |_| Ok(log.work().await)).await;
    }
}

#[derive(Default, Clone)]
pub struct Log {
    pub is_next_version: bool,
    pub reasons: Arc<Mutex<Vec<DeactivationReason>>>,
    pub lines: Arc<Mutex<Vec<&'static str>>>,
}

impl Log {
    pub fn kind(&self) -> Kind {
        Kind::with::<Van>(self.clone())
    }

    pub fn lines(&self) -> Vec<&'static str> {
        self.lines.lock().unwrap().clone()
    }

    async fn work(&self) {
        self.lines.lock().unwrap().push("begin");
        sleep(3 * SECOND).await;
        self.lines.lock().unwrap().push("end");
    }
}
