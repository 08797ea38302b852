//! Kills the workers of a Citus cluster between the two phases of a commit.

use std::time::Duration;

use gristmill_support::target::Target;
use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};
use tokio::time::sleep;

use crate::tally::{Fault, Tally};

/// The coordinator has this row once it has decided to commit.
const IS_COMMITTED: &str = "SELECT FROM pg_dist_transaction WHERE gid = ANY ($1)";

/// Injects faults until the round is over, if the user allows it. Returns when all workers are running again.
pub(crate) async fn crash(target: &Target, tally: &Tally, mut random: impl Rng, is_over: impl Fn() -> bool) {
    if !target.may_crash_workers() {
        return;
    }
    let workers = target.workers().await;
    let coordinator = target.session().await;
    loop {
        sleep(Duration::from_millis(random.random_range(2_000..10_000))).await;
        if is_over() {
            return;
        }
        let worker = workers.choose(&mut random).expect("the cluster has no workers");
        worker.crash().await;
        tally.fault(Fault::WorkerCrash, &worker.address);
        let prepared = worker.prepared().await;
        if !coordinator.query(IS_COMMITTED, &[&prepared]).await.unwrap().is_empty() {
            tally.fault(Fault::HiddenCommit, format!("among {prepared:?}"));
        }
    }
}
