//! Reads on several threads, in real time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use gristmill::Kind;
use gristmill::storage::StorageError;
use gristmill_testkit::storage::StorageOperation;
use tokio::spawn;
use tokio::time::{sleep, timeout};

use crate::account::{Account, AccountClient, Ending, Gate, is_commit_of_alice};
use crate::{SECOND, becomes, builder};

#[derive(Default, Clone)]
struct Busy;

#[gristmill::grain(memory)]
impl Busy {
    /// Blocks its thread until a second read runs too.
    fn meet(&self, arrived: &AtomicU64) -> bool {
        let begin = Instant::now();
        arrived.fetch_add(1, SeqCst);
        while arrived.load(SeqCst) < 2 && begin.elapsed() < 30 * SECOND {
            std::thread::sleep(Duration::from_millis(1));
        }
        arrived.load(SeqCst) == 2
    }

    fn activate(&mut self) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn synchronous_reads_run_in_parallel() {
    let cluster = builder().kind(Kind::with::<Busy>(AtomicU64::new(0))).start().await;
    let busy = BusyClient::new(cluster.member(0).context(), "a");
    busy.activate().await.unwrap();
    assert_eq!(join_all([(); 2].map(|()| busy.meet().deadline(60 * SECOND))).await, [Ok(true), Ok(true)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "drill"]
async fn reads_are_not_stale_while_commits_fail_and_grains_move() {
    let gate = Gate::new();
    let kind = Kind::with::<Account>(gate.clone());
    let mut cluster = builder().members(3).kind(kind).start().await;
    let id = cluster.member(0).context().owner(("account", "alice")).unwrap().id;
    let owner = (0..3).find(|member| cluster.member(*member).id() == id).unwrap();
    gate.open_for(100_000_000);
    let commits = Arc::new(AtomicU64::new(0));
    for after in [false, true] {
        let commits = Arc::clone(&commits);
        let hook = move |operation: StorageOperation| {
            let fails = is_commit_of_alice(&operation) && commits.fetch_add(1, SeqCst).is_multiple_of(97);
            async move { if fails { Err(StorageError::Failed("injected".into())) } else { Ok(()) } }
        };
        if after { cluster.storage().after(hook) } else { cluster.storage().before(hook) }
    }
    let known = Arc::new(AtomicU64::new(0));
    let is_done = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..12_u32)
        .map(|task| {
            let alice = AccountClient::new(cluster.member((owner + 1 + task as usize % 2) % 3).context(), "alice");
            let known = Arc::clone(&known);
            let is_done = Arc::clone(&is_done);
            spawn(async move {
                let mut deposits = 0;
                let mut round = 0;
                while !is_done.load(SeqCst) {
                    round += 1;
                    let least = known.load(SeqCst);
                    let step = async {
                        match task / 2 {
                            0 | 1 => loop {
                                if let Ok(cents) = alice.deposit(1).once(format!("{task} {round}")).await {
                                    deposits += 1;
                                    break Some(cents);
                                }
                                sleep(SECOND / 100).await;
                            },
                            2 | 3 => alice.balance().await.ok(),
                            4 => alice.slow_balance().await.ok(),
                            _ => {
                                drop(alice.change_everything(Ending::Refuse).await);
                                drop(alice.visit().await);
                                if round % 20 == 0 {
                                    drop(alice.as_ref().deactivate().await);
                                }
                                None
                            }
                        }
                    };
                    if let Some(cents) = timeout(60 * SECOND, step).await.expect("no call hangs") {
                        assert!(cents >= least, "{cents} after {least}");
                        known.fetch_max(cents, SeqCst);
                    }
                    tokio::task::yield_now().await;
                }
                deposits
            })
        })
        .collect();
    let progress = async || {
        let target = known.load(SeqCst) + 100;
        becomes(async || known.load(SeqCst) >= target, true).await;
    };
    progress().await;
    cluster.shutdown(owner).await.unwrap();
    progress().await;
    is_done.store(true, SeqCst);
    let deposits: u64 = join_all(tasks).await.into_iter().map(Result::unwrap).sum();
    cluster.storage().heal();
    assert!(deposits > 0 && known.load(SeqCst) == deposits);
    let alice = AccountClient::new(cluster.member((owner + 1) % 3).context(), "alice");
    becomes(|| alice.balance(), Ok(deposits)).await;
}
