//! The contract test suite for storage backends, and [`FaultyStorage`] for testing grains under storage faults.
//!
//! Each function checks one group of [`GrainStorage`] methods. Call those that your backend implements:
//!
//! | function | methods |
//! | --- | --- |
//! | [`check_state`] | `load`, `replace` |
//! | [`check_commits`] | `commit`, `scan`, `count_rows` |
//! | [`check_commit_all`] | `commit_all`, with `load` and `scan` |
//! | [`check_listing`] | `names`, `count_names`, `load_many` |
//! | [`check_reminders`] | `reminders`, `replace_reminder`, `due_reminders` |
//!
//! Start with an empty backend that nothing else uses. The functions use different keys, so they can share it, in any
//! order. They leave data behind. Use a multi-threaded Tokio runtime, so that concurrent writers really overlap.
//!
//! The suite does not test durability across crashes, the errors of an outage, SQL, or the methods that only
//! [`copy_storage`](gristmill::storage::copy_storage) uses. Later versions may check more of the documented contract.
//!
//! ```
//! use std::sync::Arc;
//!
//! use gristmill::storage::MemoryStorage;
//! use gristmill_testkit::storage::{check_commits, check_state};
//!
//! # tokio::runtime::Runtime::new().unwrap().block_on(async {
//! let storage = Arc::new(MemoryStorage::new());
//! check_state(storage.clone()).await;
//! check_commits(storage).await;
//! # });
//! ```
#![allow(clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod commit_all;
mod commits;
mod faulty;
mod listing;
mod reminders;
mod state;

use std::panic::resume_unwind;
use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage, Record, StorageError, StorageFuture};
use tokio::task::JoinSet;

pub use self::commit_all::check_commit_all;
pub use self::commits::check_commits;
pub use self::faulty::{FaultyStorage, StorageOperation};
pub use self::listing::check_listing;
pub use self::reminders::check_reminders;
pub use self::state::check_state;

const STALE: Result<(), StorageError> = Err(StorageError::StaleWriter);

/// The largest version and due time.
const MAX_NUMBER: u64 = u64::MAX >> 1;

const WRITERS: u64 = 10;
const WRITES_PER_WRITER: u64 = 20;

/// The version that [`increment_concurrently`] reaches.
const TOTAL_WRITES: u64 = WRITERS * WRITES_PER_WRITER;

/// A conflict means that another writer has succeeded, so a correct backend needs at most [`TOTAL_WRITES`] attempts.
const MAX_ATTEMPTS: u64 = 50 * TOTAL_WRITES;

fn record(version: u64, data: &'static [u8]) -> Record {
    Record { version, schema: 7, data: data.into() }
}

/// Writes the version `next` of a grain, on the condition that `old` is stored.
type Increment = for<'a> fn(&'a dyn GrainStorage, &'a ClusterIdentity, Option<u64>, u64) -> StorageFuture<'a, ()>;

/// Has several tasks increment the version of a new grain, with optimistic concurrency.
async fn increment_concurrently(storage: &Arc<dyn GrainStorage>, grain: &ClusterIdentity, increment: Increment) {
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let storage = Arc::clone(storage);
        let grain = grain.clone();
        writers.spawn(async move {
            let mut written = 0;
            for _ in 0..MAX_ATTEMPTS {
                let stored = storage.load(&grain).await.expect("a load must succeed during concurrent writes");
                let old = stored.map(|record| record.version);
                match increment(&*storage, &grain, old, old.map_or(1, |version| version + 1)).await {
                    Ok(()) => written += 1,
                    error => assert_eq!(error, STALE, "a writer that loses a race must get `StaleWriter`"),
                }
                if written == WRITES_PER_WRITER {
                    return;
                }
            }
            panic!("one of several concurrent writers must succeed");
        });
    }
    while let Some(finished) = writers.join_next().await {
        if let Err(error) = finished {
            resume_unwind(error.into_panic());
        }
    }
}
