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
pub struct Part {
    /// That of the attempt.
    pub mode: Mode,
    /// A refusal of the call is stored under the idempotency key of this turn.
    pub stores_refusal: bool,
    /// A condition without a record gets none. Version 0.1.4 cannot commit that, and needs an empty record.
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

/// What a grain does with the idempotency key of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyRole {
    /// It stores the answer under the key itself.
    Owner,
    /// It stores the answer under the [derived key](crate::transaction::AtomicKeys).
    Copy,
    /// It stores no answer.
    None,
}

/// The place of a part in its call.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// Its index among the visits.
    pub position: usize,
    /// Its index among the caller's arguments.
    pub argument: usize,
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

impl Part {
    /// The part that is visited at this position.
    #[must_use]
    pub const fn new(mode: Mode, position: usize) -> Self {
        Self { mode, stores_refusal: position == 0, checks_absence: true }
    }
}

impl KeyRole {
    /// The role of a part in a call that has a key.
    #[must_use]
    pub const fn of(Place { position, argument }: Place, is_read: bool, is_job_step: bool) -> Self {
        // The key of a step is unique, and has to be found after a deploy that changes its parts.
        if argument == 0 || is_job_step && (position == 0 || !is_read) {
            Self::Owner
        } else if position == 0 || !is_read {
            Self::Copy
        } else {
            Self::None
        }
    }
}

impl Returned {
    /// What the previous grain learns. This one `has_stored_results` if it has found them under the key.
    #[must_use]
    pub const fn pass_back(&self, mode: Mode, has_stored_results: bool) -> PassBack {
        match (self, mode) {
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
