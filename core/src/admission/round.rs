//! Measures the throughput of a queue in *rounds*, and predicts from it whether calls will miss their deadlines.
//!
//! A round begins and ends with a slow success of the queue itself. It counts only if the backend has limited the queue
//! throughout. Otherwise the throughput would be that of the callers, or of a window that is still growing. A queue
//! that sheds would then take its own shedding for a reason to continue.

use super::waiters::{Waiter, Waiters};
use super::work::{Deadline, Micros};

/// An overloaded queue allows a wait of a tenth of the timeout, but at most this.
const MAX_SHORT_WAIT: Micros = 250_000;

/// A queue is not overloaded until a call has waited for this fraction of the timeout. One slow round says little about
/// a long timeout.
const MIN_WAIT_DIVISOR: Micros = 5;

/// An overload lasts for this long after its last round, or for three times the latency if that is longer. A round of
/// slow work has few samples, so a single one must not end the overload.
const OVERLOAD_LIFETIME: Micros = 2_500_000;

/// The part of a round for which a saturated queue has waiters, in percent. It has them less often if its excess is
/// shed, or waits in the mailbox of a hot grain.
const WAITING_PERCENT: Micros = 90;
const WAITING_PERCENT_WITH_EXCESS: Micros = 30;

#[derive(Debug, Default)]
pub(super) struct Round {
    /// `None` until the next slow success.
    began: Option<Micros>,
    waiters_at_start: usize,
    /// The rows that waited in all queues of the member.
    waiting_rows_at_start: f32,
    /// The time during which the queue had waiters.
    pub(super) waited: Micros,
    /// The slow successes, less the others.
    pub(super) slow: i64,
    pub(super) admitted: u64,
    pub(super) shed: u64,
    /// The most messages that have waited in a mailbox behind one of its waiters.
    behind: usize,
    /// The deadline of its latest waiter, and the messages behind that one, if there were any.
    mailbox: Option<(Deadline, usize)>,
    /// The previous round would have counted, but it included a stall.
    pub(super) is_postponed: bool,
}

/// How an overloaded queue limits its waiters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Overload {
    pub(super) until: Micros,
    pub(super) max_waiters: usize,
    /// The time that a call needs after it has got its permit.
    latency: Micros,
    /// The shortest timeout among the calls that would have missed their deadlines.
    pub(super) timeout: Micros,
}

impl Round {
    pub(super) fn begin(now: Micros, waiters: usize, waiting_rows: f32, is_postponed: bool) -> Self {
        Self {
            began: Some(now),
            waiters_at_start: waiters,
            waiting_rows_at_start: waiting_rows,
            is_postponed,
            ..Self::default()
        }
    }

    /// 0 before it has begun.
    pub(super) fn length(&self, now: Micros) -> Micros {
        now - self.began.unwrap_or(now)
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.began.is_some()
    }

    pub(super) fn record_waiter<T>(&mut self, waiter: &Waiter<T>) {
        self.behind = self.behind.max(waiter.behind);
        self.mailbox = waiter.deadline.filter(|_| waiter.behind > 0).map(|deadline| (deadline, waiter.behind));
    }

    /// Whether the backend has limited the queue so far.
    pub(super) fn was_limited(&self, now: Micros) -> bool {
        let has_excess = self.has_shed() || self.behind as u64 > self.admitted;
        let percent = if has_excess { WAITING_PERCENT_WITH_EXCESS } else { WAITING_PERCENT };
        self.has_begun() && self.slow > 0 && 100 * self.waited >= percent * self.length(now)
    }

    /// A queue that keeps few waiters also sheds some calls of a load that fits, so those do not count.
    pub(super) const fn has_shed(&self) -> bool {
        4 * self.shed > self.admitted
    }

    /// Whether this queue, or all queues together, have shrunk by a quarter without shedding. The member is then
    /// working off a burst. All queues count, because a burst in one of them delays the others.
    pub(super) const fn has_caught_up(&self, waiters: usize, waiting_rows: f32) -> bool {
        let has_shrunk = waiters < self.waiters_at_start * 3 / 4 || waiting_rows < 0.75 * self.waiting_rows_at_start;
        has_shrunk && !self.has_shed()
    }

    /// The shortest timeout that a call will miss, or would at the end of the next round if the queue keeps growing.
    pub(super) fn missed_timeout<T>(&self, now: Micros, latency: Micros, waiters: &Waiters<T>) -> Option<Micros> {
        let time_for = |calls: usize| calls as Micros * self.length(now) / self.served() + latency;
        if waiters.len() == 0 {
            // The first message in the mailbox of a hot grain may belong to another method at the moment.
            let (deadline, behind) = self.mailbox?;
            let has_waited = now.saturating_sub(deadline.begin) >= deadline.timeout() / MIN_WAIT_DIVISOR;
            return (has_waited && time_for(behind) > deadline.timeout()).then_some(deadline.timeout());
        }
        let calls = || waiters.iter().filter(|waiter| waiter.deadline.is_some());
        let deadlines = || waiters.iter().filter_map(|waiter| waiter.deadline);
        let growth = waiters.len().saturating_sub(self.waiters_at_start).min(calls().count());
        let total = time_for(growth + calls().map(|waiter| 1 + waiter.behind).sum::<usize>());
        let missed =
            deadlines().enumerate().filter(|(ahead, it)| now + time_for(*ahead) > it.end || total > it.timeout());
        let timeout = missed.map(|(_, deadline)| deadline.timeout()).min()?;
        let longest_wait = deadlines().map(|it| now.saturating_sub(it.begin)).max()?;
        (longest_wait >= timeout / MIN_WAIT_DIVISOR).then_some(timeout)
    }

    /// Keeps as many waiters as this round has served in a short wait.
    pub(super) fn overload(&self, now: Micros, latency: Micros, timeout: Micros) -> Overload {
        let until = now + OVERLOAD_LIFETIME.max(3 * latency);
        let overload = Overload { until, max_waiters: 0, latency, timeout };
        let max_waiters = (self.served() * overload.short_wait()).div_ceil(self.length(now));
        Overload { max_waiters: max_waiters as usize, ..overload }
    }

    /// The calls that it has admitted or completed, and at least one. While the window shrinks, a queue admits fewer
    /// calls than the backend completes. `slow` is a lower bound for those.
    fn served(&self) -> u64 {
        self.admitted.max(self.slow.max(1).unsigned_abs())
    }
}

impl Overload {
    /// Activations share a queue, whatever their timeouts.
    pub(super) const fn affects(self, deadline: Deadline) -> bool {
        deadline.timeout() / 4 <= self.timeout
    }

    pub(super) fn short_wait(self) -> Micros {
        (self.timeout / 10).clamp(1, MAX_SHORT_WAIT)
    }

    pub(super) fn has_waited_long<T>(self, now: Micros, waiter: &Waiter<T>) -> bool {
        now - waiter.since > self.short_wait()
    }

    pub(super) fn is_too_late(self, now: Micros, deadline: Deadline) -> bool {
        deadline.is_too_close(now, self.latency)
    }
}
