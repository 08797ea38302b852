//! A drained member waits beyond its grace period, but only for the memory that moves.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use gristmill::durable::Job;
use gristmill::{GrainClient as _, Kind, ShutdownError, Timing, Turn};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::StorageOperation;
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::sleep;

use crate::{SECOND, becomes, builder};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    score: u64,
}

#[gristmill::grain(memory, movable)]
impl Room {
    /// Leaves time to stall the next owner before it can fetch the state.
    #[call(on_deactivate)]
    async fn close(&mut self) {
        sleep(SECOND / 2).await;
    }

    fn hit(&mut self) {
        self.score += 1;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Guest {
    departures: u64,
}

#[gristmill::grain]
impl Guest {
    #[call(on_deactivate)]
    fn depart(&mut self) {
        self.departures += 1;
    }

    fn arrive(&mut self) {}

    fn departures(&self) -> u64 {
        self.departures
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Porter;

/// The steps that have begun, and those that are running.
#[derive(Default, Clone)]
struct Steps {
    begun: Arc<AtomicUsize>,
    running: Arc<()>,
}

#[gristmill::grain]
impl Porter {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().carry());
    }

    async fn carry(job: &Job<Self>, steps: &Steps) {
        let carry = |_| async move {
            steps.begun.fetch_add(1, SeqCst);
            let _running = Arc::clone(&steps.running);
            pending::<()>().await;
            Ok(())
        };
        job.step("carry", carry).await;
    }
}

fn name_on_member_1(cluster: &TestCluster, kind: &str) -> String {
    cluster.owned_by(1, kind).next().unwrap().identity
}

/// Begins to drain member 1 with a grace period of 3 s, and stalls member 0. The room then has to wait.
async fn begin_slow_drain(kind: Kind, prepare: impl AsyncFnOnce(&TestCluster)) -> TestCluster {
    // Member 0 is not evicted in the meantime.
    let mut timing = Timing::lan();
    timing.membership.probe_interval *= 10;
    timing.membership.join_timeout *= 10;
    let cluster = builder().timing(timing).members(2).kind(Kind::of::<Room>()).kind(kind).start().await;
    let context = cluster.member(1).context().clone();
    RoomClient::new(&context, name_on_member_1(&cluster, RoomClient::KIND)).hit().await.unwrap();
    prepare(&cluster).await;

    spawn(async move { context.operator("test").grace(3 * SECOND).drain(context.id()).await });
    becomes(async || cluster.member(0).context().topology().leaving().len(), 1).await;
    cluster.stall(0);
    cluster
}

#[tokio::test(start_paused = true)]
async fn shutdown_during_a_drain_reports_memory_that_has_not_moved() {
    let mut cluster = begin_slow_drain(Kind::of::<Guest>(), async |_| {}).await;
    sleep(SECOND).await;
    assert_eq!(cluster.shutdown(1).await, Err(ShutdownError::CutOff { grains: 1 }));
}

#[tokio::test(start_paused = true)]
async fn drain_keeps_memory_long_after_its_grace_period() {
    let cluster = begin_slow_drain(Kind::of::<Guest>(), async |_| {}).await;
    let metrics = || cluster.member(1).context().metrics().unwrap();
    sleep(15 * SECOND).await;
    assert_eq!(metrics().parked_states, 1);
    cluster.heal();
    becomes(async || metrics().parked_states, 0).await;
    assert_eq!(metrics().lost_moved_states, 0);
}

#[tokio::test(start_paused = true)]
async fn step_is_aborted_within_the_grace_period() {
    let steps = Steps::default();
    let start_job = async |cluster: &TestCluster| {
        let name = name_on_member_1(cluster, PorterClient::KIND);
        PorterClient::new(cluster.member(1).context(), name).start().await.unwrap();
        becomes(async || steps.begun.load(SeqCst), 1).await;
    };
    let cluster = begin_slow_drain(Kind::with::<Porter>(steps.clone()), start_job).await;
    let with_the_step = Arc::strong_count(&steps.running);

    sleep(4 * SECOND).await;
    assert_eq!(cluster.member(1).context().metrics().unwrap().parked_states, 1);
    assert_eq!(Arc::strong_count(&steps.running), with_the_step - 1);
}

#[tokio::test(start_paused = true)]
async fn commit_that_hangs_delays_callers_only_for_the_grace_period() {
    let cluster = builder().members(2).kind(Kind::of::<Guest>()).start().await;
    let context = cluster.member(0).context().clone();
    let guest = GuestClient::new(&context, name_on_member_1(&cluster, GuestClient::KIND));
    guest.arrive().await.unwrap();
    cluster.storage().before(|operation| async move {
        let StorageOperation::Commit(commit) = operation else { return Ok(()) };
        if commit.state.is_some_and(|state| state.grain.kind == GuestClient::KIND) { pending().await } else { Ok(()) }
    });

    let member = cluster.member(1).id();
    spawn(async move { context.operator("test").grace(3 * SECOND).drain(member).await });
    sleep(SECOND).await;
    assert_eq!(guest.departures().deadline(5 * SECOND).await, Ok(0));
}
