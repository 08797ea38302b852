use std::collections::VecDeque;

use gristmill_core::request::NotDeliveredReason;
use tokio::time::Instant;

use crate::call::{Deadline, Envelope, ReplyTo};

/// What the task of a grain has taken out of its mailbox: the caller of the running turn, and the messages for the next
/// ones.
#[derive(Default)]
pub(super) struct Work {
    pub(super) queue: VecDeque<Envelope>,
    pub(super) caller: ReplyTo,
    /// Of the caller.
    deadline: Option<Deadline>,
}

impl Work {
    /// Refuses messages that are late, or whose caller has gone, and takes the caller of the first other one. That
    /// message stays at the front, so that the task moves it only once. False if none is left.
    #[inline]
    pub(super) fn begin_next(&mut self, now: Instant, overload: &mut Overload) -> bool {
        while let Some(envelope) = self.queue.front_mut() {
            if !envelope.reply.is_cancelled() && overload.is_in_time(envelope, now) {
                (self.caller, self.deadline) = (envelope.reply.take(), envelope.origin.deadline);
                return true;
            }
            envelope.reply.take().not_delivered(NotDeliveredReason::Expired);
            self.queue.pop_front();
        }
        false
    }

    /// When a caller of this node gives up whose turn runs.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline.filter(|_| self.caller.is_local()).map(|deadline| deadline.end)
    }

    #[inline]
    pub(super) fn take_caller(&mut self) -> (ReplyTo, Option<Deadline>) {
        (self.caller.take(), self.deadline)
    }

    /// Takes the caller, if its deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Option<ReplyTo> {
        self.deadline().filter(|deadline| *deadline <= now).map(|_| self.caller.take())
    }
}

/// Takes the callers of this node whose deadline has passed, and returns the next deadline.
pub(super) fn expire(queue: &mut VecDeque<Envelope>, now: Instant, expired: &mut Vec<ReplyTo>) -> Option<Instant> {
    let mut next = None;
    queue.retain_mut(|envelope| {
        let Some(deadline) = envelope.local_deadline() else { return true };
        if deadline <= now {
            expired.push(envelope.reply.take());
            return false;
        }
        next = next.into_iter().chain([deadline]).min();
        true
    });
    next
}

/// Judges in an overload whether a message is still worth a turn: those that have waited for longer than they have time
/// left are not, so that the grain works for callers that get the answer in time. Each sender's messages keep their
/// order.
///
/// One long turn or activation makes many late, but is no overload: they are refused only if the grain does not catch
/// up in the time that they have left.
///
/// Source: Nichols and Jacobson, "Controlling Queue Delay" (ACM Queue 10.5, 2012), and Maurer, "Fail at Scale" (ACM
/// Queue 13.8, 2015), which applies it to requests. Deviation: target and interval are parts of the caller's own time,
/// since turns may take microseconds or minutes.
#[derive(Default)]
pub(super) struct Overload {
    /// Whether several messages were last taken together.
    pub(super) crowded: bool,
    /// Since when all messages have come late.
    late_since: Option<Instant>,
}

impl Overload {
    #[inline]
    fn is_in_time(&mut self, envelope: &Envelope, now: Instant) -> bool {
        let Some(Deadline { begin, end }) = envelope.origin.deadline else { return true };
        if !self.crowded {
            self.late_since = None;
            return envelope.reply.is_local() || now < end;
        }
        let left = end.saturating_duration_since(now);
        if now.saturating_duration_since(begin) < left {
            self.late_since = None;
            return true;
        }
        now.saturating_duration_since(*self.late_since.get_or_insert(now)) < left
    }
}
