//! The clusters on which the workload runs.

use std::num::NonZeroUsize;
use std::time::Duration;

use gristmill::OnEviction::{self, Rejoin, Stop};
use gristmill::{Kind, Shutdown};
use gristmill_testkit::internal::{with_limited_database, with_troubled_joins};
use gristmill_testkit::{World, WorldBuilder};

use self::Database::{Absent, Memory, Sqlite};
use self::Membership::{Majority, Witness};
use crate::change::Grain;

const TABLES: &str = "CREATE TABLE seats (seat INTEGER PRIMARY KEY, execution INTEGER NOT NULL) STRICT";

/// Room for about three of the stored grains.
const SMALL_BUDGET: Option<usize> = Some(14_000);

/// Longer than a member of a crash loop runs.
const WARM_UP: Duration = Duration::from_millis(1_500);

/// Longer than a late network takes.
const LONG_WARM_UP: Duration = Duration::from_secs(12);

const GRACE_PERIOD: Duration = Duration::from_secs(8);

/// A seed selects one by its remainder.
pub(crate) const SETUPS: [Setup; 12] = [
    Setup { singleton: Some(Grain::Session), waits_for_successor: true, ..Setup::new(3, Witness, Stop) },
    Setup { database: Sqlite, singleton: Some(Grain::Room), warm_up: WARM_UP, ..Setup::new(2, Witness, Rejoin) },
    Setup { singleton: Some(Grain::Room), warm_up: LONG_WARM_UP, ..Setup::without_database(3, Stop) },
    Setup { limit: NonZeroUsize::new(2), has_long_faults: true, ..Setup::new(3, Majority, Rejoin) },
    Setup { limit: NonZeroUsize::new(1), has_long_faults: true, ..Setup::new(2, Witness, Stop) },
    Setup { has_long_faults: true, warm_up: WARM_UP, waits_for_successor: true, ..Setup::new(3, Witness, Rejoin) },
    Setup { database: Sqlite, waits_for_successor: true, ..Setup::new(1, Witness, Stop) },
    Setup { singleton: Some(Grain::Relay), ..Setup::new(4, Witness, Rejoin) },
    Setup {
        singleton: Some(Grain::Till),
        warm_up: WARM_UP,
        waits_for_successor: true,
        ..Setup::new(3, Majority, Stop)
    },
    Setup { limit: NonZeroUsize::new(2), memory_budget: SMALL_BUDGET, ..Setup::new(2, Witness, Rejoin) },
    Setup { has_long_faults: true, ..Setup::without_database(3, Rejoin) },
    Setup { singleton: Some(Grain::Till), waits_for_successor: true, ..Setup::without_database(4, Stop) },
];

#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) members: usize,
    pub(crate) membership: Membership,
    pub(crate) on_eviction: OnEviction,
    pub(crate) database: Database,
    /// The concurrency limit of each kind, for durable calls and for jobs.
    limit: Option<NonZeroUsize>,
    pub(crate) singleton: Option<Grain>,
    memory_budget: Option<usize>,
    pub(crate) has_long_faults: bool,
    pub(crate) warm_up: Duration,
    pub(crate) waits_for_successor: bool,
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
    Absent,
}

impl Setup {
    const fn new(members: usize, membership: Membership, on_eviction: OnEviction) -> Self {
        Self {
            members,
            membership,
            on_eviction,
            database: Memory,
            limit: None,
            singleton: None,
            memory_budget: None,
            has_long_faults: false,
            warm_up: Duration::ZERO,
            waits_for_successor: false,
        }
    }

    const fn without_database(members: usize, on_eviction: OnEviction) -> Self {
        Self { database: Absent, ..Self::new(members, Majority, on_eviction) }
    }

    pub(crate) fn has_database(self) -> bool {
        self.database != Absent
    }

    pub(crate) const fn index_of(seed: u64) -> usize {
        (seed % SETUPS.len() as u64) as usize
    }

    pub(crate) fn configure(self, mut kind: Kind) -> Kind {
        if let Some(grain) = self.singleton.filter(|grain| grain.identity().kind == kind.name().as_str()) {
            kind = kind.singleton(grain.name());
        }
        kind.max_concurrent_durable_calls(self.limit).max_concurrent_jobs(self.limit)
    }

    pub(crate) fn builder(self) -> WorldBuilder {
        let mut builder =
            World::builder().configure(move |config| config.on_eviction(self.on_eviction).warm_up(self.warm_up));
        if self.waits_for_successor {
            builder = builder.shutdown(Shutdown::graceful(GRACE_PERIOD).wait_for_successor());
        }
        if self.membership == Majority {
            builder = builder.without_witness();
        }
        builder = match self.database {
            Memory => builder,
            Sqlite => builder.tables(TABLES),
            Absent => with_troubled_joins(builder.without_database()),
        };
        if let Some(bytes) = self.memory_budget {
            builder = builder.configure(move |config| config.memory_budget(bytes));
        }
        if self.has_long_faults {
            builder = builder.long_faults();
        }
        with_limited_database(builder.surges().crashing_version())
    }
}
