//! Simulates [atomic calls](gristmill_core::transaction::atomic) under random faults. Not a stable API.
//!
//! Clients call up to three grains at once, with and without idempotency keys, alongside plain turns and reads. Parts
//! read, change, refuse and violate constraints. Each history draws its own mix of faults: crashes between any two
//! effects, graceful and forced stops, evicted activations that keep running, lost and late messages, and commits and
//! fences that fail or are applied long after they were abandoned. Then the faults stop, and all calls must end.
//!
//! | rule | invariant |
//! | --- | --- |
//! | A1 | an attempt is stored whole, or not at all |
//! | A2 | each part of a stored attempt, also a read, ran on the state that the commit replaces |
//! | A3 | results and refusals rest on states that were all stored at one instant during the call |
//! | A4 | an attempt that was reported as stored is stored, and one that was reported as undone never is |
//! | A5 | a call takes effect at most once, and has one answer |
//! | A6 | a plain read sees a stored state, with every call that was acknowledged before it began |
//! | A7 | a plain read sees every part of its activation that the backend had applied when the read arrived |
//! | A8 | atomic calls never wait for each other in a cycle |
//! | A9 | eventually every call with a key has an answer, and every grain is free |

mod cell;
mod oracle;
mod world;

use self::world::World;
use crate::check::violation::Violation;

/// The result of one history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The first violation.
    pub violation: Option<Violation>,
    /// Atomic calls that were stored.
    pub calls: usize,
    /// Calls that were answered with a refusal.
    pub refusals: usize,
    /// Attempts that found a stored answer.
    pub duplicates: usize,
    /// Fences that were sent.
    pub fences: usize,
    /// Commits that were applied after they had been abandoned.
    pub late_commits: usize,
    /// Each input and effect, if logging is enabled.
    pub log: Vec<String>,
}

/// A weakening of one rule of atomic calls, to verify that an invariant detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// Grains are visited in the order of the arguments.
    ArgumentOrder,
    /// A part begins while earlier commits are in flight.
    EarlyPart,
    /// A turn begins while a part waits for its answer.
    EarlyTurn,
    /// A read runs on the old state while a write waits for its outcome.
    LaggingRead,
    /// A part that only reads is left out of the commit.
    UncheckedRead,
    /// The writes are committed one by one.
    SeparateCommits,
    /// A grain passes success back without its lease.
    NoLease,
    /// A grain passes back an answer without a commit, and does not check its version.
    NoCheck,
    /// A grain waits for the next one without a limit.
    NoWaitLimit,
    /// A grain sends its message twice.
    Resend,
    /// A grain without an answer undoes its part, and does not fence it.
    NoFence,
    /// A grain that finds its write stored answers for the later grains.
    AssumedSuccess,
    /// The commit lacks the answer to the idempotency key.
    LostKey,
    /// A refusal is not stored.
    LostRefusal,
    /// The first grain answers a duplicate by itself.
    ShortDuplicate,
    /// A grain looks up only the form of the key that it would store.
    OneKey,
}

/// A defect, and what it shows.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Planted {
    /// The argument of [`run`].
    pub defect: Defect,
    /// The number of the rule that it weakens.
    pub rule: u8,
    /// The invariant that it violates.
    pub invariant: &'static str,
}

impl Defect {
    /// All defects.
    pub const PLANTED: &[Planted] = &[
        Planted { defect: Self::ArgumentOrder, rule: 1, invariant: "A8" },
        Planted { defect: Self::EarlyPart, rule: 2, invariant: "A3" },
        Planted { defect: Self::EarlyTurn, rule: 2, invariant: "A2" },
        Planted { defect: Self::LaggingRead, rule: 3, invariant: "A7" },
        Planted { defect: Self::UncheckedRead, rule: 4, invariant: "A2" },
        Planted { defect: Self::SeparateCommits, rule: 5, invariant: "A1" },
        Planted { defect: Self::NoLease, rule: 6, invariant: "A6" },
        Planted { defect: Self::NoCheck, rule: 7, invariant: "A3" },
        Planted { defect: Self::NoWaitLimit, rule: 8, invariant: "A9" },
        Planted { defect: Self::Resend, rule: 8, invariant: "A4" },
        Planted { defect: Self::NoFence, rule: 9, invariant: "A4" },
        Planted { defect: Self::AssumedSuccess, rule: 9, invariant: "A6" },
        Planted { defect: Self::LostKey, rule: 10, invariant: "A5" },
        Planted { defect: Self::LostRefusal, rule: 10, invariant: "A5" },
        Planted { defect: Self::ShortDuplicate, rule: 11, invariant: "A6" },
        Planted { defect: Self::OneKey, rule: 12, invariant: "A5" },
    ];
}

/// Runs the history of a seed. The same arguments give the same report.
#[must_use]
pub fn run(seed: u64, defect: Option<Defect>, logs: bool) -> Report {
    World::new(seed, defect, logs).run()
}
