//! Write-behind: changes that are acknowledged from memory, and stored later by a *flush*.
//!
//! A flush is a commit of its own, for which no caller waits. It is repeated with the same version until it is stored
//! or another writer is found. A turn that commits is queued behind a flush of all earlier changes, so no failure of
//! that turn can lose them.
//!
//! An activation that has to end before its last flush is stored leaves a [`ParkedFlush`] to its successor.
//!
//! # When a flush begins
//! It begins within nine tenths of the delay, which leaves the rest for its commit. It waits neither for the mailbox
//! nor for a running turn, but is sent only while the member holds its lease. The record of a job is committed together
//! with the state that the job has seen, so no recorded step depends on a lost change.
//!
//! The state is encoded only then, so a change can be acknowledged although its state is invalid. After such a flush
//! has failed, changes are not written behind until one repairs the state.
//!
//! # The last flush
//! Every end of an activation flushes, unless its [cause](crate::placement::deactivation) gives the changes up. After
//! the `deactivation_timeout`, a failing flush is retried until the database has been up for 5 s. It then passes to the
//! next activation, even on the same member.
//!
//! A member that leaves reserves the end of its [grace period](crate::grace) for flushes. When that reserve begins, it
//! cancels the running turns of kinds that write behind.
//!
//! If the grain moves or has unsaved changes, an `on_deactivate` without a durable effect is written behind too, and
//! shares the fate of the last flush. One with a durable effect waits for the database until it is cut off. The state
//! from before that hook then moves.

mod parked;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

pub(crate) use self::parked::UnsavedState;
pub use self::parked::{FlushStep, ParkedFlush};
use super::batch::turn::Outgoing;
use super::stored::commit::{NewData, RowChange};
use crate::wall_time;
use crate::work::retry::jitter;

/// The shortest delay after which an invalid state is encoded again.
const MIN_INVALID_DELAY: Duration = Duration::from_secs(2);

/// The longest interval between the instants at which flushes begin.
const MAX_ALIGNMENT: Duration = Duration::from_millis(250);

/// An input to the machine of an activation that writes behind.
#[derive(Debug)]
pub enum Input<E> {
    /// See [`Change::First`].
    Changed,
    /// The timer of [`Effect::SetTimer`] has fired.
    Timer,
    /// The unsaved changes are to be flushed without further delay.
    Expedite,
    /// Like `Expedite`, because the memory budget waits to deactivate the grain.
    Reclaim,
    /// Like `Expedite`, also for all later changes, because the activation may be stopped at any time.
    Drain,
    /// The result for [`Machine::begin_flush`](super::Machine::begin_flush). `None` if that state is already stored.
    Encoded(Result<Option<Box<Flush>>, E>),
    /// The successor gets [`Machine::flush_to_park`](super::Machine::flush_to_park), so nothing more is committed. The
    /// callers that still wait must not be confirmed, because their changes are not in it.
    Parked,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Delivers [`Input::Timer`] after this delay.
    SetTimer(Duration),
    /// Calls [`Machine::begin_flush`](super::Machine::begin_flush).
    Encode,
}

/// An event for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<E> {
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

/// Follows the changes of an activation until a flush in the pipeline has them.
#[derive(Debug)]
pub(crate) struct WriteBehind<E> {
    /// Half the size of a `Duration`, since each activation has its own.
    delay_millis: u64,
    phase: Phase,
    /// A timer is never cancelled, so it may be left from an earlier change.
    has_timer: bool,
    /// See [`Input::Reclaim`]. It lasts until the changes are encoded.
    is_reclaiming: bool,
    /// See [`Input::Drain`].
    is_draining: bool,
    /// Why the latest state cannot be encoded.
    invalid: Option<E>,
}

/// `since` is the time of the oldest change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Clean,
    /// The changes wait for the timer.
    Delayed {
        since: u64,
    },
    /// They wait until the pipeline is empty.
    Due {
        since: u64,
    },
    /// They wait for the driver to perform [`Effect::Encode`].
    Requested {
        since: u64,
    },
    /// The driver has their snapshot. `next` is the time of the first change after it.
    Encoding {
        since: u64,
        next: Option<u64>,
    },
}

impl<E> WriteBehind<E> {
    pub(crate) const fn new(delay: Duration) -> Self {
        Self {
            delay_millis: wall_time::millis(delay),
            phase: Phase::Clean,
            has_timer: false,
            is_reclaiming: false,
            is_draining: false,
            invalid: None,
        }
    }

    /// The time of the oldest change.
    pub(crate) const fn since(&self) -> Option<u64> {
        match self.phase {
            Phase::Clean => None,
            Phase::Delayed { since }
            | Phase::Due { since }
            | Phase::Requested { since }
            | Phase::Encoding { since, .. } => Some(since),
        }
    }

    /// Whether there is a change that is not being encoded.
    pub(crate) const fn has_changes(&self) -> bool {
        !matches!(self.phase, Phase::Clean | Phase::Encoding { next: None, .. })
    }

    /// Whether a flush is requested, and the activation is not about to end.
    pub(crate) const fn may_delay_flush(&self) -> bool {
        matches!(self.phase, Phase::Requested { .. }) && !self.is_draining
    }

    pub(crate) const fn is_reclaiming(&self) -> bool {
        self.is_reclaiming
    }

    pub(crate) const fn invalid(&self) -> Option<&E> {
        self.invalid.as_ref()
    }

    pub(crate) const fn changed(&mut self, now: u64) {
        match &mut self.phase {
            Phase::Clean if self.is_draining => self.phase = Phase::Due { since: now },
            Phase::Clean => self.phase = Phase::Delayed { since: now },
            Phase::Encoding { next: next @ None, .. } => *next = Some(now),
            Phase::Delayed { .. } | Phase::Due { .. } | Phase::Requested { .. } | Phase::Encoding { .. } => {}
        }
    }

    pub(crate) const fn timer_expired(&mut self) {
        self.has_timer = false;
        self.expedite();
    }

    pub(crate) const fn reclaim(&mut self) {
        self.is_reclaiming = self.has_changes();
        self.expedite();
    }

    pub(crate) const fn expedite(&mut self) {
        if let Phase::Delayed { since } = self.phase {
            self.phase = Phase::Due { since };
        }
    }

    pub(crate) const fn drain(&mut self) {
        self.is_draining = true;
        self.expedite();
    }

    /// Returns the effect for which the changes wait, unless it is in progress.
    pub(crate) fn poll(&mut self, is_pipeline_empty: bool, now: u64, random: u64) -> Option<Effect> {
        match self.phase {
            Phase::Delayed { .. } if !self.has_timer => {
                self.has_timer = true;
                Some(Effect::SetTimer(self.time_until_flush(now, random)))
            }
            Phase::Due { since } if is_pipeline_empty => {
                self.phase = Phase::Requested { since };
                Some(Effect::Encode)
            }
            _ => None,
        }
    }

    /// The driver cannot encode now, and has to be asked again.
    pub(crate) const fn postpone(&mut self) {
        if let Phase::Requested { since } = self.phase {
            self.phase = Phase::Due { since };
        }
    }

    /// Returns `false` if there is nothing to encode.
    pub(crate) const fn begin_encoding(&mut self) -> bool {
        let Some(since) = self.since() else { return false };
        self.phase = Phase::Encoding { since, next: None };
        self.is_reclaiming = false;
        true
    }

    /// Returns the time of the oldest change that was encoded. `None` if the changes were dropped meanwhile.
    pub(crate) fn end_encoding(&mut self) -> Option<u64> {
        let Phase::Encoding { since, next } = self.phase else { return None };
        self.phase = Phase::Clean;
        self.invalid = None;
        if let Some(next) = next {
            self.changed(next);
        }
        Some(since)
    }

    /// Takes back changes that could not be encoded.
    pub(crate) fn invalidate(&mut self, since: u64, error: E) {
        self.phase = Phase::Delayed { since };
        self.invalid = Some(error);
    }

    /// Drops the changes. Returns the error if their state was invalid.
    pub(crate) const fn clear(&mut self) -> Option<E> {
        self.phase = Phase::Clean;
        self.is_reclaiming = false;
        self.invalid.take()
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.invalid.is_none() || self.phase != Phase::Clean, "an invalid state is not unsaved");
        assert!(self.has_timer || !matches!(self.phase, Phase::Delayed { .. }), "a delayed change has no timer");
    }

    /// Between 70 % and 90 % of the delay, which leaves time for the commit. The flushes of many grains are spread
    /// over common instants, so that the backend can store those of each instant in few transactions.
    fn time_until_flush(&self, now: u64, random: u64) -> Duration {
        let delay = Duration::from_millis(self.delay_millis);
        let delay = if self.invalid.is_some() { delay.max(MIN_INVALID_DELAY) } else { delay };
        let twentieth = wall_time::truncate(delay / 20);
        let due = wall_time::after(now, 15 * twentieth + jitter(&random.to_be_bytes(), 0, 3 * twentieth));
        let aligned = due - due % wall_time::millis(twentieth.min(MAX_ALIGNMENT)).max(1);
        wall_time::between(now, aligned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_begin_at_common_instants_within_the_delay() {
        let write_behind = WriteBehind::<()>::new(Duration::from_secs(5));
        for now in 0..1_000 {
            let wait = write_behind.time_until_flush(now, now);
            assert!((3_500..=4_500).contains(&wait.as_millis()), "{wait:?}");
            assert_eq!(wall_time::after(now, wait) % 250, 0);
        }
    }
}
