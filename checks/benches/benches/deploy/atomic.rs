//! Atomic calls during an upgrade from a version without them, which must reject each call whole. For such a version
//! `.ci/update` replaces this file with `atomic/unsupported.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use gristmill::{CallError, ClusterActor, ClusterContext, ErrorCode, RequestError, Shutdown};
use gristmill_benches::run;
use tokio::time::sleep;

use crate::node::config;
use crate::report::row;
use crate::structs::WarehouseClient;

pub(crate) const IS_SUPPORTED: bool = true;

/// Enough that some pairs are on an old and a new member, in either order.
const PAIRS: usize = 16;

/// Above the warehouses of the shops.
const FIRST_NAME: u64 = 1_000;

/// A client that makes atomic calls in the background.
pub(crate) struct Load {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<Counts>,
}

#[derive(Default)]
struct Counts {
    committed: u64,
    rejected: u64,
    wrong_pairs: u64,
}

impl Load {
    pub(crate) fn start(seeds: Vec<String>) -> Self {
        let is_stopped = Arc::<AtomicBool>::default();
        let calls = make_calls(seeds, Arc::clone(&is_stopped));
        Self { is_stopped, thread: thread::spawn(|| run(calls)) }
    }

    /// Prints the results, and returns the number of errors.
    pub(crate) fn audit(self, case: &str, has_old_members: bool) -> u64 {
        self.is_stopped.store(true, Ordering::Relaxed);
        let Counts { committed, rejected, wrong_pairs } = self.thread.join().unwrap();
        row(case, "atomic calls that committed", committed, "");
        row(case, "atomic calls that an old member rejected", rejected, "");
        row(case, "pairs with a lost, repeated or partial atomic call", wrong_pairs, 0);
        wrong_pairs + u64::from(committed == 0) + u64::from(has_old_members && rejected == 0)
    }
}

async fn make_calls(seeds: Vec<String>, is_stopped: Arc<AtomicBool>) -> Counts {
    let seeds: Vec<_> = seeds.iter().map(String::as_str).collect();
    let (node, context) = ClusterActor::start_client(config(&seeds).build().unwrap()).await.unwrap();
    let mut counts = Counts::default();
    let mut shipped = [0; PAIRS];
    let mut is_unknown = [false; PAIRS];
    for index in (0..PAIRS).cycle().take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        let number = shipped[index] + 1;
        let parts = pair(&context, index).map(|warehouse| warehouse.ship(number));
        match context.atomically(parts).once(number.to_string()).await {
            Ok(_) => {
                shipped[index] = number;
                is_unknown[index] = false;
            }
            Err(CallError::Failed(RequestError::Rejected(error))) if error.code == ErrorCode::Unimplemented => {
                counts.rejected += 1;
            }
            Err(error) => is_unknown[index] |= error.may_have_committed(),
        }
        sleep(Duration::from_millis(20)).await;
    }

    for index in 0..PAIRS {
        let [first, second] = pair(&context, index);
        let seen = [first.shipped().await.unwrap(), second.shipped().await.unwrap()];
        let mut possible = shipped[index]..=shipped[index] + u64::from(is_unknown[index]);
        counts.wrong_pairs += u64::from(!possible.any(|calls| seen.iter().all(|seen| seen.errors(calls) == 0)));
        counts.committed += shipped[index];
    }
    node.shutdown(Shutdown::immediate()).await.unwrap();
    counts
}

fn pair(context: &ClusterContext, index: usize) -> [WarehouseClient; 2] {
    [0, 1].map(|half| WarehouseClient::new(context, FIRST_NAME + 2 * index as u64 + half))
}
