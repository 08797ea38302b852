use std::collections::VecDeque;
use std::time::Duration;

use gristmill_core::request::NotDeliveredReason;
use gristmill_core::transaction::atomic::Stage;
use gristmill_core::work::priority::TimeSlice;
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::call::{Deadline, Envelope, ReplyTo, Reserved};
use crate::persistence::Caller;
use crate::telemetry::statistics::{DroppedCalls, Registration};

/// The number of messages that are searched for cancelled calls, on average, for each arrival at a full mailbox.
const SEARCHED_PER_ARRIVAL: usize = 64;

/// The batch that a grain's task has dequeued from its mailbox: the caller of the running turn, and the messages for
/// the following turns.
#[derive(Default)]
pub(super) struct WorkBatch {
    pub(super) queue: VecDeque<Envelope>,
    pub(super) caller: ReplyTo,
    /// The caller's deadline.
    deadline: Option<Deadline>,
    /// The latest turn is that of a one-way message of the user.
    pub(super) is_one_way: bool,
    /// The method of the latest turn.
    pub(super) method: SmolStr,
    /// The start of that turn, while it is running.
    pub(super) running_since: Option<Instant>,
    /// Set once a sweep has found that this turn takes long.
    pub(super) registration: Option<Box<Registration>>,
    /// That of the messages of topics and the requests of jobs.
    pub(super) slice: TimeSlice,
    /// The number of ticks that are known to wait ahead of another message.
    #[cfg(feature = "serde")]
    leading_ticks: u32,
    /// The dequeued message, with its caller, while it waits for admission.
    pub(super) waiting: Option<Box<Envelope>>,
    pub(super) part: PartProgress,
}

/// What a probe learns about the dequeued message, if that is a part of an atomic call.
#[derive(Default)]
#[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have parts"))]
pub(super) struct PartProgress {
    /// See [`Caller::hop`].
    pub(super) hop: u32,
    pub(super) stage: Stage,
    pub(super) is_cancelled: bool,
}

impl WorkBatch {
    /// Drops expired and cancelled messages, and takes the caller of the first remaining one. That message stays at the
    /// front, so that the task moves it only once. Returns `false` if no message remains.
    #[inline]
    pub(super) fn begin_next(&mut self, now: Instant, overload: &mut LoadShedder, dropped: &DroppedCalls) -> bool {
        while let Some(first) = self.queue.front() {
            let is_wanted = !first.reply.is_cancelled() && overload.is_in_time(first, &self.queue, now);
            let Some(envelope) = self.queue.front_mut() else { break };
            if is_wanted {
                self.is_one_way = envelope.is_one_way() && (!envelope.is_reserved() || envelope.is(Reserved::Keyed));
                self.caller = envelope.reply.take();
                self.deadline = envelope.origin.deadline;
                self.method = envelope.message.clone();
                self.running_since = Some(now);
                self.part.hop = 0;
                return true;
            }
            envelope.reply.take().not_delivered(NotDeliveredReason::Expired);
            dropped.add(envelope.origin.deadline);
            self.queue.pop_front();
        }
        false
    }

    /// Makes background work that has waited outside the mailbox the dequeued message.
    pub(super) fn resume(&mut self, message: &mut Envelope) {
        self.caller = message.reply.take();
        self.deadline = message.origin.deadline;
        self.slice.end();
    }

    #[inline]
    pub(super) fn end_running(&mut self) {
        self.running_since = None;
        if self.registration.is_some() {
            self.registration = None;
        }
    }

    /// Whether no caller waits for the running turn.
    #[inline]
    pub(super) fn is_caller_gone(&self) -> bool {
        self.caller.is_none() || self.caller.is_cancelled()
    }

    /// Called once for each tick. The use of the grain ends when only ticks wait in this batch and in the mailbox.
    #[cfg(feature = "serde")]
    pub(super) fn stays_in_use(&mut self, is_in_use: bool, mailbox: &VecDeque<Envelope>) -> bool {
        // Otherwise each of many timers would search the ticks of all others.
        if self.leading_ticks > 0 {
            self.leading_ticks -= 1;
            return is_in_use;
        }
        if !is_in_use {
            return false;
        }
        let other = self.queue.iter().chain(mailbox).position(|message| !message.is_tick());
        self.leading_ticks = other.and_then(|position| position.try_into().ok()).unwrap_or(0);
        other.is_some()
    }

    /// The deadline of the running turn's caller, if it is local.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline.filter(|_| self.caller.is_local()).map(|deadline| deadline.end)
    }

    #[inline]
    pub(super) fn take_caller(&mut self) -> Caller {
        Caller {
            reply: self.caller.take(),
            deadline: self.deadline.map(|it| it.end),
            is_one_way: self.is_one_way,
            hop: self.part.hop,
        }
    }

    /// Takes the caller, if its deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Option<ReplyTo> {
        if self.deadline()? <= now { Some(self.caller.take()) } else { None }
    }
}

/// Removes the local calls whose deadline has passed, and returns the next deadline.
pub(super) fn expire(
    queue: &mut VecDeque<Envelope>,
    now: Instant,
    expired: &mut Vec<ReplyTo>,
    dropped: &DroppedCalls,
) -> Option<Instant> {
    let mut next = None;
    queue.retain_mut(|envelope| {
        let Some(deadline) = envelope.local_deadline() else { return true };
        if deadline <= now {
            dropped.add(envelope.origin.deadline);
            expired.push(envelope.reply.take());
            return false;
        }
        next = next.into_iter().chain([deadline]).min();
        true
    });
    next
}

/// Removes cancelled calls from a full mailbox, in amortized constant time for each message that arrives.
///
/// A cancellation does not notify the cell, so it has to be searched for. The oldest calls, which time out first, are
/// checked each time. One behind them may keep its place for a few more rejections.
#[derive(Default)]
pub(super) struct CancellationScan {
    /// The number of rejections until the next search of the whole mailbox.
    rejections_left: u32,
}

impl CancellationScan {
    /// Returns whether the mailbox is now below its limit.
    #[cold]
    pub(super) fn make_room(&mut self, mailbox: &mut VecDeque<Envelope>, limit: usize) -> bool {
        while mailbox.pop_front_if(|oldest| oldest.reply.is_cancelled()).is_some() {}
        if mailbox.len() < limit {
            return true;
        }
        if self.rejections_left > 0 {
            self.rejections_left -= 1;
            return false;
        }
        self.rejections_left = u32::try_from(mailbox.len() / SEARCHED_PER_ARRIVAL).unwrap_or(u32::MAX);
        mailbox.retain(|envelope| !envelope.reply.is_cancelled());
        mailbox.len() < limit
    }
}

/// Load shedding. Under overload, it drops messages that have waited longer than the time they have left, so that the
/// grain works for callers that will get their reply in time. Each sender's messages keep their order.
///
/// A single long turn or activation delays many messages but is not an overload: they are dropped only if the grain
/// does not catch up within their remaining time. Nor is a burst that the grain will finish in time at its pace.
///
/// Source: Nichols and Jacobson, "Controlling Queue Delay" (ACM Queue 10.5, 2012), and Maurer, "Fail at Scale" (ACM
/// Queue 13.8, 2015), which applies it to requests. Deviation: target and interval are fractions of the caller's
/// timeout, because turns may take microseconds or minutes.
#[derive(Default)]
pub(super) struct LoadShedder {
    /// The last batch had more than one message.
    pub(super) has_queue: bool,
    /// The time since which all messages have been late.
    late_since: Option<Instant>,
    /// The number of messages that it has served since then.
    served_late: u32,
    /// It has dropped a message since the mailbox was last empty.
    is_overloaded: bool,
}

impl LoadShedder {
    #[inline]
    fn is_in_time(&mut self, envelope: &Envelope, batch: &VecDeque<Envelope>, now: Instant) -> bool {
        let Some(Deadline { begin, end }) = envelope.origin.deadline else { return true };
        if !self.has_queue {
            self.late_since = None;
            return envelope.reply.is_local() || now < end;
        }
        let left = end.saturating_duration_since(now);
        if now.saturating_duration_since(begin) < left {
            self.late_since = None;
            return true;
        }
        self.serves_late(left, batch, now)
    }

    /// Decides on the first message of a batch, which has used up half of its timeout.
    #[cold]
    fn serves_late(&mut self, left: Duration, batch: &VecDeque<Envelope>, now: Instant) -> bool {
        if self.late_since.is_none() {
            self.served_late = 0;
        }
        let late_for = now.saturating_duration_since(*self.late_since.get_or_insert(now));
        let pace = late_for / self.served_late.max(1);
        let last = batch.back().and_then(|last| last.origin.deadline);
        let left_for_batch = last.map_or(left, |deadline| deadline.end.saturating_duration_since(now));
        let fits = pace < left && pace.mul_f64(batch.len() as f64) < left_for_batch;

        let serves = late_for < left || fits && !self.is_overloaded;
        self.served_late = self.served_late.saturating_add(serves.into());
        self.is_overloaded |= !serves;
        serves
    }
}
