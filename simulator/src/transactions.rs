//! Simulates the transaction state machines of `gristmill-core` under random faults. Not a stable API.
//!
//! Three processes host four grains on one storage backend. Clients read, save, and run transactional turns with and
//! without idempotency keys. Turns send, schedule and cancel durable calls, run SQL, fail, and delete their grain. Each
//! history draws its own mix of faults: crashes between any two effects, graceful restarts, commits that fail, are not
//! confirmed or are applied long after they were abandoned, full disks, lost wakes, overlapping activations, clock
//! skew, poison messages, retries by an operator, old snapshots, and rows left by version 0.1.1. Appended rows become
//! visible out of order. Then the faults stop, and all pending work must drain.
//!
//! One or two of the grains are struct grains: the machine keeps their state as a snapshot, their reads bypass the
//! mailbox, and some of their turns change only memory. The rules R1 to R7 apply only to them.
//!
//! | rule | invariant |
//! | --- | --- |
//! | T1 | a durable call takes effect once: it is applied, or its fallback is sent, or it becomes a dead letter |
//! | T2 | calls from one grain to another are applied in send order, except those whose method has failed, or that different activations of a grain without state have sent |
//! | T3 | no reply precedes the commits that it depends on, and a turn that was reported as not stored is never stored |
//! | T4 | an idempotency key has one answer |
//! | T5 | a read sees every write that was acknowledged before it began, unless activations overlap |
//! | T6 | each stored turn ran on the state that the previous stored turn produced |
//! | T7 | eventually all calls are handled, reads are up to date, and only dead letter rows remain |
//! | T8 | a commit conflicts only if someone else has written for its grain since the activation began |
//! | S1 | a scheduled call that was cancelled or replaced is never delivered |
//! | S2 | a scheduled call is never delivered early |
//! | S3 | scheduled calls are delivered in order of due time, and at equal times in the order of scheduling |
//! | D1 | a call is charged only with the crashes of processes that were running it |
//! | D2 | a poison message kills a bounded number of processes |
//! | F1 | a fallback is sent only after a rejection, a deletion or a day |
//! | E1 | the commit that deletes a grain leaves none of its rows |
//! | R1 | a read sees only a state that is stored, and none that was rolled back or deleted |
//! | R2 | a read sees every change that its activation had answered, even one that is only in memory |
//! | R3 | a read sees every commit of its activation that the backend had applied when the read arrived |
//! | R4 | a read waits for at most two commits |
//! | R5 | a read waits only while a commit is pending, so never for a running turn |
//! | R6 | a turn starts from the state of the last turn that has succeeded and whose SQL was not rejected |
//! | R7 | a struct grain is never reloaded |

mod cell;
mod defect;
mod oracle;
mod reads;
mod storage;
mod world;

pub use self::defect::Defect;
use self::world::World;
use crate::check::violation::Violation;

/// The result of one history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The first violation.
    pub violation: Option<Violation>,
    /// A hash of all commits and their times.
    pub trace: u64,
    /// Turns that were stored.
    pub turns: usize,
    /// Durable calls that were sent.
    pub calls: usize,
    /// Processes that were killed.
    pub crashes: usize,
    /// Commits that were applied after they had been abandoned.
    pub late_commits: usize,
    /// Each input and effect, if logging is enabled.
    pub log: Vec<String>,
}

/// Runs the history of a seed. The same arguments give the same report.
#[must_use]
pub fn run(seed: u64, defect: Option<Defect>, logs: bool) -> Report {
    World::new(seed, defect, logs).run()
}
