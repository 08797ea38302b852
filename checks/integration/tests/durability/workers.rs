//! Faults of the workers of a Citus cluster: crashes between the two phases of a commit, pauses, and changes of the
//! cluster.

use std::time::Duration;

use gristmill_support::target::{RECOVERY, Target, Worker, session};
use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};
use tokio::time::sleep;

use crate::tally::{Fault, Tally};

const CYCLE: [Fault; 6] = [
    Fault::WorkerCrash,
    Fault::ShardMove,
    Fault::WorkerCrash,
    Fault::WorkerPause,
    Fault::WorkerCrash,
    Fault::WorkerAdded,
];

/// Most crashes hide no commit, so they are repeated until the first does.
const EXTRA_CRASHES: usize = 3;

/// The node that coordinates a commit has this row once it has decided.
const IS_COMMITTED: &str = "SELECT FROM pg_dist_transaction WHERE gid = ANY ($1)";

/// A sample of the commits with two phases that workers have coordinated.
pub(crate) const DIRECT_COMMITS: &str = "direct_commits";
const DECISIONS: &str = "SELECT FROM pg_dist_transaction";

/// Members use their address as the name of the application.
const DIRECT_SESSIONS: &str = "SELECT FROM pg_stat_activity WHERE application_name LIKE '127.%:%'";

/// Only this mode lets writes continue during the copy.
const TRANSFER_MODE: &str =
    "SELECT CASE current_setting('wal_level') WHEN 'logical' THEN 'force_logical' ELSE 'block_writes' END";

pub(crate) fn required_faults(target: &Target) -> &'static [Fault] {
    const ALL: &[Fault] = &[Fault::HiddenCommit, Fault::WorkerPause, Fault::ShardMove, Fault::WorkerAdded];
    if target.may_crash_workers() { ALL } else { &[] }
}

/// Injects faults until the round is over, if the user allows it. Returns when all workers are running again.
pub(crate) async fn inject(target: &Target, tally: &Tally, mut random: impl Rng, is_over: impl Fn() -> bool) {
    if !target.may_crash_workers() {
        return;
    }
    let workers = target.workers().await;
    assert!(workers.len() > 1, "the faults of workers need at least two of them");
    tally.add(DIRECT_COMMITS, 0);
    for fault in CYCLE.into_iter().cycle() {
        sleep(Duration::from_millis(random.random_range(2_000..6_000))).await;
        let worker = workers.choose(&mut random).unwrap();
        tally.add(DIRECT_COMMITS, worker.session().await.query(DECISIONS, &[]).await.unwrap().len());
        if is_over() {
            break;
        }
        match fault {
            Fault::WorkerCrash => {
                crash(target, worker, &workers, tally).await;
                for _ in (0..EXTRA_CRASHES).take_while(|_| tally.lacks(Fault::HiddenCommit)) {
                    sleep(Duration::from_secs(1)).await;
                    crash(target, workers.choose(&mut random).unwrap(), &workers, tally).await;
                }
            }
            Fault::WorkerPause => {
                worker.pause(Duration::from_secs(random.random_range(2..8))).await;
                worker.session().await;
            }
            Fault::ShardMove => {
                await_recovery(&workers).await;
                if !move_shards(target, worker, &mut random).await {
                    continue;
                }
            }
            Fault::WorkerAdded => replace(target, worker, &workers).await,
            other => unreachable!("{other:?}"),
        }
        tally.fault(fault, &worker.address);
    }
}

async fn crash(target: &Target, victim: &Worker, workers: &[Worker], tally: &Tally) {
    victim.crash().await;
    let prepared = victim.prepared().await;
    let mut nodes = vec![target.session().await];
    for worker in workers {
        nodes.push(worker.session().await);
    }
    for node in nodes {
        if !node.query(IS_COMMITTED, &[&prepared]).await.unwrap().is_empty() {
            tally.fault(Fault::HiddenCommit, format!("among {prepared:?}"));
        }
    }
}

/// Removes a worker and adds it again, as the documentation describes.
async fn replace(target: &Target, worker: &Worker, workers: &[Worker]) {
    await_recovery(workers).await;
    worker.drain().await;
    let session = worker.session().await;
    RECOVERY.until("no member uses it", async || session.query(DIRECT_SESSIONS, &[]).await.unwrap().is_empty()).await;
    await_recovery(workers).await;
    worker.remove().await;
    worker.add(&transfer_mode(target).await).await;
}

async fn transfer_mode(target: &Target) -> String {
    target.session().await.query_one(TRANSFER_MODE, &[]).await.unwrap().get(0)
}

/// Moves the shards of a part that is elsewhere. Returns `false` if there is none.
async fn move_shards(target: &Target, to: &Worker, random: &mut impl Rng) -> bool {
    const ELSEWHERE: &str = "SELECT part FROM generate_series(0, 99) AS part JOIN pg_dist_shard_placement
        ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part)
        WHERE nodename || ':' || nodeport <> $1";
    let coordinator = target.session().await;
    let parts = coordinator.query(ELSEWHERE, &[&to.address]).await.unwrap();
    let Some(part) = parts.choose(random) else { return false };
    let statement = to.move_here(part.get(0), &transfer_mode(target).await);
    RECOVERY.until_ok("the shards move", async || session(&target.url).await?.batch_execute(&statement).await).await;
    true
}

/// Citus may copy a shard without the commits that are only prepared there.
async fn await_recovery(workers: &[Worker]) {
    for worker in workers {
        let prepared = worker.prepared().await;
        let has_recovered = async || worker.prepared().await.iter().all(|id| !prepared.contains(id));
        RECOVERY.until("the prepared transactions end", has_recovered).await;
    }
}
