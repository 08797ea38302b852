//! Large numbers of pending calls.

use std::time::Duration;

use gristmill::{GrainContext, GrainError, GrainStorage as _, MemoryStorage, Order, Timing, Turn};
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use crate::bank::{Account as _, Ledger, Payment};
use crate::{accounts, has, start_on};

#[gristmill::grain]
trait Stuck {
    async fn poke(&mut self) -> Result<(), GrainError>;
    async fn poke_others(&mut self, turn: &Turn) -> Result<(), GrainError>;
}

struct Mud;

impl Stuck for Mud {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        if context.identity().identity != "first" {
            sleep(Duration::from_secs(1_000)).await;
        }
        Ok(())
    }

    async fn poke(&mut self) -> Result<(), GrainError> {
        Ok(())
    }

    async fn poke_others(&mut self, turn: &Turn) -> Result<(), GrainError> {
        for number in 0..1_000 {
            turn.send(StuckClient::new(turn.cluster(), number.to_string()).poke());
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn grains_that_cannot_activate_delay_no_others() {
    let ledger = Ledger::kind(Ledger::default);
    let stuck = Mud::kind(|| Mud);
    let cluster = TestCluster::builder().timing(Timing::lan()).kind(ledger).kind(stuck).start().await;
    let [alice, bob] = accounts(&cluster, ["alice", "bob"]);
    alice.deposit(100).await.unwrap();
    for _ in 0..3 {
        StuckClient::new(cluster.member(0).context(), "first").poke_others().await.unwrap();
    }
    sleep(Duration::from_secs(20)).await;
    for paid in 1..10 {
        let begin = Instant::now();
        alice.pay_later(Payment::new("bob", 1)).await.unwrap();
        has(&bob, paid).await;
        assert!(begin.elapsed() < Duration::from_secs(13), "{:?}", begin.elapsed());
        sleep(Duration::from_millis(700)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rescheduling_leaves_no_stale_rows() {
    let storage = MemoryStorage::new();
    let cluster = start_on(1, storage.clone()).await;
    let [alice] = accounts(&cluster, ["alice"]);
    alice.deposit(100).await.unwrap();
    for _ in 0..500 {
        alice.pay_later(Payment::new("bob", 1)).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    let rows = storage.scan(b"D"..b"E", Order::Ascending, 10_000).await.unwrap().len();
    assert!(rows < 10, "{rows} rows for one call");
}
