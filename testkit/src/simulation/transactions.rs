//! The transaction machines of `gristmill-core` under random faults. Not a stable API.
//!
//! Three processes host four grains on one storage. Clients read, save, and run transactional turns with and without
//! idempotency keys. Turns send, schedule and cancel durable calls, run SQL, fail, and delete their grain. Each history
//! draws its own mix of faults: crashes between any two effects, graceful restarts, commits that fail, are not
//! confirmed or are applied long after they were given up, full disks, lost wakes, overlapping activations, skewed
//! clocks, poison messages, retries by an operator, and rows that version 0.1.1 has left. Then the faults end, and
//! everything has to drain.
//!
//! | rule | what must hold |
//! | --- | --- |
//! | T1 | a durable call takes effect once: it is applied, or its fallback is sent, or it becomes a dead letter |
//! | T2 | calls from one grain to another are applied in the order of sending, except those whose method has failed |
//! | T3 | no reply precedes the commits that it depends on, and a turn that was reported as not stored is never stored |
//! | T4 | an idempotency key has one answer |
//! | T5 | a read sees each write that was answered before it began, unless activations overlap |
//! | T6 | each turn that is stored has run on the state that the turn before it has left |
//! | T7 | in the end all calls are handled, reads are up to date, and no row is left but dead letters |
//! | S1 | a scheduled call that was cancelled or replaced never comes |
//! | S2 | a scheduled call never comes early |
//! | S3 | scheduled calls come in the order of their times, and at equal times in the order of scheduling |
//! | D1 | a call is charged only with the deaths of processes that were running it |
//! | D2 | a poison message kills a bounded number of processes |
//! | F1 | a fallback is sent only after a rejection, a deletion or a day |
//! | E1 | the commit that deletes a grain leaves none of its rows |

mod cell;
mod defect;
mod oracle;
mod storage;
mod turn;
mod world;

pub use self::defect::Defect;
use self::world::World;
use super::Violation;

/// What a history has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    /// A hash of all commits and their times.
    pub trace: u64,
    /// Turns that were stored.
    pub turns: usize,
    /// Durable calls that were sent.
    pub calls: usize,
    /// Processes that were killed.
    pub crashes: usize,
    /// Commits that were applied after they had been given up.
    pub late_commits: usize,
    /// Each input and effect, if it was asked for.
    pub log: Vec<String>,
}

/// Runs the history of a seed. The same arguments give the same report.
#[must_use]
pub fn run(seed: u64, defect: Option<Defect>, logs: bool) -> Report {
    World::new(seed, defect, logs).run()
}
