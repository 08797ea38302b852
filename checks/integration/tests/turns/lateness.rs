//! A distant database delays a scheduled call by a few round trips, however many slots a member sweeps.

use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill::{ClusterIdentity, Commit, GrainStorage as _, Kind, RowChange, Timing, Turn};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_testkit::TestCluster;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::journal::{MINUTE, SECOND};

const ROUND_TRIP: Duration = Duration::from_millis(100);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Clock {
    lateness: Option<Duration>,
}

#[gristmill::grain]
impl Clock {
    fn set(&mut self, turn: &Turn<Self>, delay: Duration) {
        turn.after(delay).send(turn.me().ring());
    }

    fn ring(&mut self, turn: &Turn<Self>) {
        self.lateness = turn.time_of_day().duration_since(turn.due()).ok();
    }

    fn lateness(&self) -> Option<Duration> {
        self.lateness
    }
}

async fn start() -> TestCluster {
    TestCluster::builder().timing(Timing::lan()).kind(Kind::of::<Clock>()).start().await
}

/// Schedules calls in all slots, at times that cover several rounds of the sweeper.
async fn assert_punctual(cluster: &TestCluster) {
    cluster.storage().before(async |_| {
        sleep(ROUND_TRIP).await;
        Ok(())
    });
    let clock = |number: u32| ClockClient::new(cluster.member(0).context(), number.to_string());
    try_join_all((0..100).map(async |number| clock(number).set(5 * SECOND + ROUND_TRIP * number).await)).await.unwrap();
    // A call would activate its grain, and save the scheduled one a round trip.
    sleep(MINUTE).await;

    let lateness = try_join_all((0..100).map(async |number| clock(number).lateness().await)).await.unwrap();
    let worst = lateness.into_iter().map(Option::unwrap).max().unwrap();
    println!("the latest call is {worst:?} late");
    // Four round trips: the sweeper scans, and the grain loads its state, lists its calls and reads them.
    assert!(worst < SECOND + 5 * ROUND_TRIP, "{worst:?}");
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_waits_for_no_other_slot() {
    assert_punctual(&start().await).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_call_waits_for_no_backlog_of_inboxes() {
    let cluster = start().await;
    let unhosted = (0..).map(|number: u32| ClusterIdentity::new("unhosted", number.to_string()));
    let mut rows = Vec::new();
    for grain in unhosted.filter(|grain| keys::slot(grain) == 0).take(50) {
        let call = |id| StoredCall::new(&grain, "work", Default::default(), id).encode_to_vec().into();
        rows.extend((0..20).map(|id| (Table::Inbox.key(&grain, &[]), RowChange::Append(call(id)))));
    }
    cluster.storage().commit(&Commit::new(None, rows)).await.unwrap();
    assert_punctual(&cluster).await;
}
