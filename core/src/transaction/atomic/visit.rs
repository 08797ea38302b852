//! What a grain does with the key of an attempt, and with the answer that comes back.

use crate::transaction::outcome::Rejection;

/// What an attempt does at each grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Mode {
    /// At least one part is a change, so all are committed.
    Commit = 0,
    /// All parts are reads.
    Read = 1,
    /// The idempotency key has an answer, so no method runs.
    Duplicate = 2,
}

/// Marks a [`Transaction`](crate::transaction::Transaction) as a part of an atomic call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartOptions {
    /// That of the attempt.
    pub mode: Mode,
    /// A refusal of the call is stored under the idempotency key of this turn.
    pub stores_refusal: bool,
    /// A condition without a record gets none. Version 0.1.4 and custom backends need an empty record instead.
    pub checks_absence: bool,
}

/// The answer to [`Effect::Forward`](crate::transaction::Effect::Forward), from the next grain or from the backend.
#[derive(Debug, Clone)]
pub enum Answer<E> {
    /// All parts have succeeded, and their writes are stored.
    Succeeded,
    /// A later part has refused, or the commit has violated a constraint. Nothing was stored.
    Refused(Rejection),
    /// Nothing was stored, for any other reason. For example, a later grain has found that the call is a duplicate.
    Failed,
    /// The writes may be stored, now or later.
    Unknown(E),
}

/// A definite answer from the next grain, or from the backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Returned {
    /// The results of this attempt.
    Results,
    /// The results that a later grain has found under the idempotency key.
    StoredResults,
    /// A part has refused, or the commit has violated a constraint.
    Refusal(Rejection),
    /// An interceptor has rejected a part.
    Denial,
    /// The attempt was aborted, and the caller may retry.
    Abort,
    /// Any other error.
    Failure,
}

/// What a grain passes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassBack {
    /// What it has received.
    Unchanged,
    /// The same, before the check of rule 7 has ended. An abort rests on no state, and the backend may be down.
    AtOnce,
    /// The answer that it has found under the key, or else what it has received. Rule 6 applies.
    WithLease,
    /// An unknown outcome: the call is stored, but a later grain may not show that yet.
    Unconfirmed,
    /// An abort, at once. The previous grain would fence its write rather than wait for the check of rule 7.
    Cancelled,
}

impl Mode {
    /// The mode of a new attempt, from whether each part is a read.
    #[must_use]
    pub fn of(mut are_reads: impl Iterator<Item = bool>) -> Self {
        if are_reads.all(|is_read| is_read) { Self::Read } else { Self::Commit }
    }

    /// Whether a part without a definite answer has to be fenced.
    #[must_use]
    pub fn needs_fence(self) -> bool {
        self == Self::Commit
    }
}

impl PartOptions {
    /// The part that is visited at this position.
    #[must_use]
    pub const fn new(mode: Mode, position: usize) -> Self {
        Self { mode, stores_refusal: position == 0, checks_absence: true }
    }
}

impl Returned {
    /// What the previous grain learns. This one `has_stored_results` if it has found them under the key.
    #[must_use]
    pub const fn pass_back(&self, mode: Mode, has_stored_results: bool, is_caller_gone: bool) -> PassBack {
        match (self, mode) {
            _ if is_caller_gone && !matches!(self, Self::Results) => PassBack::Cancelled,
            (Self::Abort | Self::Refusal(_) | Self::Failure, _) if has_stored_results => PassBack::Unconfirmed,
            (Self::Abort, _) => PassBack::AtOnce,
            (_, Mode::Read) | (Self::Refusal(_) | Self::Denial | Self::Failure, _) => PassBack::Unchanged,
            (Self::Results | Self::StoredResults, _) => PassBack::WithLease,
        }
    }

    /// What it means for this grain's own part.
    #[must_use]
    pub fn into_answer<E>(self) -> Answer<E> {
        match self {
            Self::Results => Answer::Succeeded,
            Self::Refusal(rejection) => Answer::Refused(rejection),
            Self::StoredResults | Self::Denial | Self::Abort | Self::Failure => Answer::Failed,
        }
    }
}

/// Whether the part with this index among the arguments stores the key itself, and not the
/// [derived one](crate::transaction::AtomicKeys). The key of a job's step is unique, and has to be found after a deploy
/// that changes its parts.
#[must_use]
pub const fn owns_key(argument: usize, is_job_step: bool) -> bool {
    argument == 0 || is_job_step
}
