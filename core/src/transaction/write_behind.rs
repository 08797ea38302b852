//! Write-behind: changes that are acknowledged from memory, and stored later by a *flush*.
//!
//! A flush is a commit of its own, for which no caller waits. It is repeated with the same version until it is stored
//! or another writer is found. A turn that commits is queued behind a flush of all earlier changes, so no failure of
//! that turn can lose them.
//!
//! A commit with an unknown outcome may be applied late, and the next activation would then lose its unsaved changes.
//! So an activation fences such a commit before it ends, with a flush that changes only the version.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::batch::turn::Outgoing;
use super::stored::commit::{NewData, RowChange, Write};
use crate::work::retry::jitter;

/// The bounds of the backoff after a failed flush, in milliseconds. Turns that commit fail meanwhile, so it is short.
const MIN_BACKOFF: u64 = 50;
const MAX_BACKOFF: u64 = 2_000;

/// The longest interval between the instants at which flushes begin, in milliseconds.
const MAX_ALIGNMENT: u64 = 250;

/// A commit that follows a successful one within this many milliseconds is pipelined.
const BURST_GAP: u64 = 250;

/// An input to the machine of an activation that writes behind.
#[derive(Debug)]
pub enum Input<E> {
    /// See [`Change::First`].
    Changed,
    /// The timer of [`Effect::SetTimer`] has fired.
    Timer,
    /// The unsaved changes are to be flushed without further delay.
    Expedite,
    /// Like `Expedite`, also for all later changes, because the activation may be stopped at any time.
    Drain,
    /// The result for [`Machine::begin_flush`](super::Machine::begin_flush). `None` if that state is already stored.
    Encoded(Result<Option<Box<Flush>>, E>),
    /// The activation has ended, so nothing more may be sent.
    End,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<S> {
    /// Delivers [`Input::Timer`] after this many milliseconds.
    SetTimer(u64),
    /// Calls [`Machine::begin_flush`](super::Machine::begin_flush).
    Encode,
    /// Like [`Effect::Commit`](super::Effect::Commit), once the member holds its lease.
    Commit(Box<Write<S>>),
    /// Delivers [`Input::Prepare`](super::Input::Prepare) after this many milliseconds.
    Backoff(u64),
}

/// An event for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<E> {
    /// A flush has failed for the first time, and is retried.
    Failed(E),
    /// The state cannot be encoded. Changes are no longer written behind until it can.
    Invalid(E),
    /// Acknowledged changes are given up. The error is the last reason for which they could not be stored.
    Lost(Option<E>),
}

/// The result of [`Machine::change_in_memory`](super::Machine::change_in_memory).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// A flush is already scheduled.
    Coalesced,
    /// It is the first change since the last flush, and [`Input::Changed`] must follow.
    First,
}

/// What a flush stores.
#[derive(Debug)]
pub struct Flush {
    /// The record.
    pub state: NewData,
    /// The changes of its index entries.
    pub entries: Vec<(Bytes, RowChange)>,
    /// See [`Jobs::wake_up_for_flush`](super::job::Jobs::wake_up_for_flush).
    pub wake_up: Option<Outgoing>,
}

/// What the activation of a kind with write-behind methods knows.
#[derive(Debug)]
pub(crate) struct WriteBehind<E> {
    delay: u64,
    /// The time of the oldest change that no flush has taken.
    pub(crate) changed_since: Option<u64>,
    /// The time of the oldest change in the snapshot that the driver is encoding.
    pub(crate) encoding_since: Option<u64>,
    pub(crate) has_timer: bool,
    /// A flush begins as soon as the pipeline is empty.
    pub(crate) is_due: bool,
    /// See [`Input::Drain`].
    pub(crate) is_draining: bool,
    /// [`Effect::Encode`] has not been performed yet.
    pub(crate) is_requested: bool,
    /// Why the last attempt of the first flush in the pipeline has failed.
    pub(crate) failure: Option<E>,
    pub(crate) failed_attempts: u32,
    /// Why the latest state cannot be encoded.
    pub(crate) invalid: Option<E>,
    /// The time of the last commit of a turn, unless a change was written behind since.
    pub(crate) last_commit: Option<u64>,
    /// The version of a failed commit that may have been applied, or may still be.
    pub(crate) unconfirmed_version: Option<u64>,
}

impl<E> WriteBehind<E> {
    pub(crate) const fn new(delay: u64) -> Self {
        Self {
            delay,
            changed_since: None,
            encoding_since: None,
            has_timer: false,
            is_due: false,
            is_draining: false,
            is_requested: false,
            failure: None,
            failed_attempts: 0,
            invalid: None,
            last_commit: None,
            unconfirmed_version: None,
        }
    }

    /// Between 70 % and 90 % of the delay, which leaves time for the commit. The flushes of many grains are spread
    /// over common instants, so that the backend can store those of each instant in few transactions.
    pub(crate) fn time_until_flush(&self, now: u64, random: u64) -> u64 {
        // An invalid state is encoded again and again.
        let delay = if self.invalid.is_some() { self.delay.max(MAX_BACKOFF) } else { self.delay };
        let twentieth = delay / 20;
        let due = now.saturating_add(15 * twentieth + jitter(&random.to_be_bytes(), 0, 3 * twentieth));
        let aligned = due - due % twentieth.clamp(1, MAX_ALIGNMENT);
        aligned.saturating_sub(now)
    }

    pub(crate) fn backoff(&self, random: u64) -> u64 {
        let half = (MIN_BACKOFF << self.failed_attempts.min(16)).min(MAX_BACKOFF) / 2;
        half + jitter(&random.to_be_bytes(), self.failed_attempts, half)
    }

    /// Whether the next turn has to wait for the commit of this one. A failure then undoes only this turn, and the
    /// grain stays active in an outage.
    pub(crate) fn needs_exclusive_commit(&self, now: u64) -> bool {
        self.last_commit.is_none_or(|last| now.abs_diff(last) > BURST_GAP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_begin_at_common_instants_within_the_delay() {
        let write_behind = WriteBehind::<()>::new(5_000);
        for now in 0..1_000 {
            let wait = write_behind.time_until_flush(now, now);
            assert!((3_500..=4_500).contains(&wait), "{wait}");
            assert_eq!((now + wait) % 250, 0);
        }
    }
}
