//! The clusters on which the workload runs.

use std::num::NonZeroUsize;

use gristmill::Kind;
use gristmill::OnEviction::{self, Rejoin, Stop};
use gristmill_testkit::{World, WorldBuilder};

use self::Database::{Memory, Sqlite};
use self::Membership::{Majority, Witness};

const TABLES: &str = "CREATE TABLE seats (seat INTEGER PRIMARY KEY, execution INTEGER NOT NULL) STRICT";

/// A seed selects one by its remainder.
pub(crate) const SETUPS: [Setup; 9] = [
    Setup { members: 3, membership: Witness, on_eviction: Stop, database: Memory, limit: None },
    Setup { members: 2, membership: Witness, on_eviction: Rejoin, database: Sqlite, limit: None },
    Setup { members: 3, membership: Majority, on_eviction: Rejoin, database: Memory, limit: NonZeroUsize::new(2) },
    Setup { members: 2, membership: Witness, on_eviction: Stop, database: Memory, limit: NonZeroUsize::new(1) },
    Setup { members: 3, membership: Witness, on_eviction: Rejoin, database: Memory, limit: None },
    Setup { members: 1, membership: Witness, on_eviction: Stop, database: Sqlite, limit: None },
    Setup { members: 4, membership: Witness, on_eviction: Rejoin, database: Memory, limit: None },
    Setup { members: 3, membership: Majority, on_eviction: Stop, database: Memory, limit: None },
    Setup { members: 2, membership: Witness, on_eviction: Rejoin, database: Memory, limit: NonZeroUsize::new(2) },
];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) members: usize,
    pub(crate) membership: Membership,
    pub(crate) on_eviction: OnEviction,
    pub(crate) database: Database,
    /// The concurrency limit of each kind, for durable calls and for jobs.
    limit: Option<NonZeroUsize>,
}

/// What decides which members continue after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    Witness,
    Majority,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Database {
    Memory,
    Sqlite,
}

impl Setup {
    pub(crate) const fn index_of(seed: u64) -> usize {
        (seed % SETUPS.len() as u64) as usize
    }

    pub(crate) fn limited(self, kind: Kind) -> Kind {
        kind.max_concurrent_durable_calls(self.limit).max_concurrent_jobs(self.limit)
    }

    pub(crate) fn builder(self) -> WorldBuilder {
        let mut builder = World::builder().configure(move |config| config.on_eviction(self.on_eviction));
        if self.membership == Majority {
            builder = builder.without_witness();
        }
        if self.database == Sqlite {
            builder = builder.tables(TABLES);
        }
        builder
    }
}
