//! The commits by which grains flush their write-behind changes: a new state, and nothing else.
//!
//! They go straight to the backend, because a member flushes at the rate of its timers, not as fast as it can.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use gristmill::storage::Record;
use gristmill::{ClusterIdentity, Commit, GrainStorage as _, NewState, PostgresStorage, StateChange};

pub(super) struct Flushes {
    storage: PostgresStorage,
    /// The version of each caller's grain.
    versions: Vec<Option<u64>>,
}

impl Flushes {
    pub(super) fn new(storage: PostgresStorage, callers: usize) -> Self {
        Self { storage, versions: vec![None; callers] }
    }

    /// Runs a closed loop, and returns the number of flushes.
    pub(super) async fn run(&mut self, time: Duration) -> u64 {
        let before = self.total();
        let end = Instant::now() + time;
        let storage = &self.storage;
        let caller = async |(number, version): (usize, &mut Option<u64>)| {
            while Instant::now() < end {
                let new = version.unwrap_or(0) + 1;
                let record = Record { version: new, schema: 1, data: format!(r#"{{"reports":{new}}}"#).into() };
                let state = StateChange { grain: grain(number), old: *version, new: NewState::Record(record) };
                storage.commit_owned(Commit::new(Some(state), Vec::new())).await.unwrap();
                *version = Some(new);
            }
        };
        join_all(self.versions.iter_mut().enumerate().map(caller)).await;
        self.total() - before
    }

    /// Compares the stored versions with the flushes that were confirmed.
    pub(super) async fn check(&self) {
        let load = async |number| self.storage.load(&grain(number)).await.unwrap().map(|record| record.version);
        assert_eq!(join_all((0..self.versions.len()).map(load)).await, self.versions);
    }

    fn total(&self) -> u64 {
        self.versions.iter().flatten().sum()
    }
}

fn grain(number: usize) -> ClusterIdentity {
    ClusterIdentity::new("vehicle", number.to_string())
}
