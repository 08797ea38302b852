//! The queue of one kind and method: when its work gets a permit, and when its calls are shed.
//!
//! | a queue is | from | until | effect |
//! | --- | --- | --- | --- |
//! | *limited* | it has waiters or no room, or is congested | none of these holds | work requests its permit first |
//! | *congested* | a slow success while it is limited | 10 s later | suspended permits still count, and late calls are shed |
//! | *saturated* | a [round](Round) counts, except in a burst | two rounds later | it drains, and allows no bursts |
//! | *overloaded* | a round counts, and a call would be late | it is idle, or sheds little | it keeps few waiters |
//!
//! A drain extends the last two states.

use alloc::collections::VecDeque;
use alloc::string::String;
use core::mem::replace;
use core::time::Duration;

use super::demand::MAX_ROWS;
use super::permits::Permits;
use super::round::{Overload, Round};
use super::waiters::{Next, Waiter, Waiters};
use super::window::{Window, target_of, timeout_of};
use super::work::{Class, Deadline, Grant, MethodId, Micros, QueueId, TARGET_MICROS, Work, WorkOutcome};

/// The usual wait after which a queue gets a permit even if the window is full.
pub const PROBE_INTERVAL: Duration = Duration::from_micros(PROBE_MICROS);
const PROBE_MICROS: Micros = 250_000;
const MIN_PROBE_INTERVAL: Micros = 50_000;

/// For the commits of background work and of floods. Frequent probes of large ones could use the whole backend.
const MAX_PROBE_INTERVAL: Micros = 1_000_000;

/// Calls that cannot wait for the window to grow may exceed it, up to this number and within this time.
const MAX_BURST: u32 = 512;
const BURST_LENGTH: Micros = 25_000;

/// A round that takes longer than this many [periods](Permits::period) has included a stall, or a time in which the
/// backend was not the limit. A wrong suspicion makes rounds long too, and only a round that counts can end it.
const MAX_ROUND_PERIODS: Micros = 6;

/// The time that a drain takes from the rounds.
const DRAIN_TIME: Micros = 2_000_000;

/// The factor for the rows of an overloaded queue in its rank. During a flood, a member's share of the backend varies,
/// so half of that share can be too little for another queue.
const OVERLOADED_WEIGHT: u32 = 2;

/// A queue counts as congested for this long after a slow success at its limit.
const CONGESTION_LIFETIME: Micros = 10_000_000;

/// How long the suspended permit of background work still counts.
const BACKGROUND_HOLD: Micros = 20_000;

#[derive(Debug)]
pub(super) struct Queue<T> {
    pub(super) kind: String,
    method: String,
    pub(super) method_id: MethodId,
    class: Class,
    id: QueueId,
    pub(super) permits: Permits,
    /// Whether the latest request was for a read.
    is_read: bool,
    waiters: Waiters<T>,
    /// Its latest request was delayed, with more messages behind it in its mailbox. The queue of a hot grain has at
    /// most one waiter, so only this shows that it is not idle. The next request that needs no wait clears it.
    blocks_mailbox: bool,
    /// The time of the latest input.
    advanced: Micros,
    /// When it last got a permit, or began to wait.
    served: Micros,
    /// When work last had to wait, or was shed.
    last_delay: Option<Micros>,
    /// It has set its bit in [`Admission::limited`](super::Admission::limited).
    pub(super) is_limited: bool,
    congested_until: Micros,
    saturated_until: Micros,
    round: Round,
    overload: Option<Overload>,
}

/// The queue with the lowest rank gets the next permit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    rows_of_class: u32,
    rows_of_queue: u32,
    served: Micros,
}

/// The state of a queue, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct QueueReport {
    pub kind: String,
    pub method: String,
    pub class: Class,
    pub in_flight: usize,
    pub waiting: usize,
    pub is_shedding: bool,
}

impl<T> Queue<T> {
    /// `first_grant` is higher than the number of any grant of an earlier queue.
    pub(super) fn new(work: &Work<'_>, first_grant: u64) -> Self {
        Self {
            kind: work.kind.into(),
            method: work.method.into(),
            method_id: work.id,
            class: work.class,
            id: work.queue(),
            permits: Permits::new(work.class, timeout_of(work.deadline), first_grant),
            is_read: work.is_read,
            waiters: Waiters::new(),
            blocks_mailbox: false,
            advanced: 0,
            served: 0,
            last_delay: None,
            is_limited: false,
            congested_until: 0,
            saturated_until: 0,
            round: Round::default(),
            overload: None,
        }
    }

    #[inline]
    pub(super) fn advance(&mut self, now: Micros) {
        let elapsed = now - replace(&mut self.advanced, now);
        if self.waiting() > 0 {
            self.round.waited += elapsed;
        }
        if self.overload.take_if(|overload| overload.until <= now).is_some() {
            self.waiters.unmark_stale();
        }
    }

    #[inline]
    pub(super) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// The number of grains that it keeps in memory for background work.
    pub(super) fn backlog(&self) -> usize {
        match self.class {
            Class::Call | Class::Activation => 0,
            Class::BackgroundActivation => self.waiting() + self.permits.in_flight as usize,
            Class::Background => self.waiting(),
        }
    }

    /// The rows that its waiting calls will add to the demand.
    pub(super) fn waiting_rows(&self) -> f32 {
        let commits = self.class == Class::Call && self.permits.has_committed && !self.is_read;
        if commits { self.waiting() as f32 * self.permits.mean_rows.min(MAX_ROWS.into()) } else { 0.0 }
    }

    pub(super) fn is_overloaded(&self, now: Micros) -> bool {
        self.overload.is_some_and(|overload| now < overload.until)
    }

    /// Whether more capacity would shorten its waits. It would not if most of the latency is the baseline.
    pub(super) fn lacks_capacity(&self, now: Micros, window: &Window) -> bool {
        let is_queueing = self.is_read || window.baseline.is_mostly_queueing();
        self.is_saturated(now) && self.round.was_limited(now) && is_queueing && !self.has_too_little_time(window)
    }

    /// Whether an estimate of the baseline exceeds the latency that its timeout allows. A measured baseline raises the
    /// allowed latency.
    pub(super) fn waits_at_any_capacity(&self, window: &Window) -> bool {
        !self.is_read && window.baseline.highest() > window.allowed_latency(Class::Call, self.permits.timeout)
    }

    /// Whether commits are too slow for its timeout, so that its waits show no lack of capacity. The commits of a flood
    /// take less than half of its timeout.
    pub(super) fn has_too_little_time(&self, window: &Window) -> bool {
        let takes_half = !self.is_read && window.baseline.mean_latency() > Micros::from(self.permits.timeout / 2);
        takes_half || self.waits_at_any_capacity(window)
    }

    /// Whether it has recent calls that commit, and that can succeed if the estimates of the baseline are right.
    pub(super) fn relies_on_baseline(&self, now: Micros, window: &Window) -> bool {
        let commits = self.class == Class::Call && self.permits.has_committed && self.is_in_use(now);
        commits && !self.waits_at_any_capacity(window)
    }

    /// Whether its work competes with commits. Loads of grains do, whereas queries have connections of their own.
    pub(super) fn delays_commits(&self) -> bool {
        self.permits.has_committed || self.class == Class::Activation
    }

    pub(super) fn is_in_use(&self, now: Micros) -> bool {
        self.is_limited || self.permits.in_flight > 0 || now - self.served < CONGESTION_LIFETIME
    }

    /// Grants a permit to new work, if that needs no wait.
    #[inline]
    pub(super) fn admit(&mut self, now: Micros, work: &Work<'_>, window: &mut Window) -> Option<Grant> {
        self.permits.timeout = timeout_of(work.deadline);
        self.is_read = work.is_read;
        let has_room = self.has_room(now, window) || self.allows_burst(now, work.deadline, window);
        if self.waiters.fresh().len() > 0 || !has_room || self.is_too_late(now, work.deadline) {
            return None;
        }
        self.round.admitted += 1;
        self.blocks_mailbox = false;
        Some(self.add(now, work.deadline, work.is_read, window))
    }

    /// Returns whether new work has to request its permit, if that has changed.
    #[inline]
    pub(super) fn update_limit(&mut self, now: Micros, window: &Window) -> Option<bool> {
        let is_limited = self.waiting() > 0 || self.is_congested(now) || !self.has_room(now, window);
        (replace(&mut self.is_limited, is_limited) != is_limited).then_some(is_limited)
    }

    /// `None` if this queue may not have the next permit.
    pub(super) fn rank(&mut self, now: Micros, window: &mut Window) -> Option<Rank> {
        self.advance(now);
        let needs_probe =
            now - self.served >= self.probe_interval(now) && self.permits.drain_has_room(now, window).is_none();
        let is_eligible = needs_probe || self.has_room(now, window);
        let rows_of_class = window.held_by(self.class).rows;
        let weight = if self.is_overloaded(now) { OVERLOADED_WEIGHT } else { 1 };
        let rows_of_queue = weight * self.permits.rows_in_flight;
        is_eligible.then_some(Rank { rows_of_class, rows_of_queue, served: self.served })
    }

    /// Grants a permit to work that has begun. A read belongs to work that was admitted before.
    #[inline]
    pub(super) fn force(&mut self, now: Micros, work: &Work<'_>, window: &mut Window) -> Grant {
        self.round.admitted += u64::from(!work.is_read);
        self.add(now, work.deadline, work.is_read, window)
    }

    pub(super) fn push(&mut self, now: Micros, number: u64, waiter: Waiter<T>) {
        if self.waiting() == 0 {
            self.served = now;
        }
        self.last_delay = Some(now);
        self.blocks_mailbox = waiter.behind > 0;
        self.round.record_waiter(&waiter);
        self.waiters.insert(number, waiter);
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<T> {
        self.waiters.remove(number).map(|waiter| waiter.notify)
    }

    /// Takes the next waiter. It gets no permit if it is shed.
    pub(super) fn pop(&mut self, now: Micros, window: &mut Window) -> Option<(Waiter<T>, Option<Grant>)> {
        let next = if !self.has_room(now, window) {
            Next::Probe
        } else if self.oldest_read_is_late(now) {
            Next::Newest
        } else {
            Next::Oldest
        };
        let waiter = self.waiters.pop(next)?;
        self.last_delay = Some(now);
        if self.is_too_late(now, waiter.deadline) || self.has_waited_too_long(now, &waiter, window) {
            return Some((waiter, None));
        }
        self.round.admitted += 1;
        let grant = self.add(now, waiter.deadline, waiter.is_read, window);
        Some((waiter, Some(grant)))
    }

    /// Sheds a call that would have to wait, unless there is a place for it. The calls of a hot grain wait
    /// in its mailbox, so there the age of the first one decides.
    pub(super) fn sheds(&mut self, now: Micros, work: &Work<'_>, behind: usize, window: &mut Window) -> bool {
        let Some((overload, deadline)) = self.overload.zip(work.deadline) else { return false };
        let has_waited = behind > 0 && now.saturating_sub(deadline.begin) > overload.short_wait();
        let has_no_place = overload.affects(deadline) && (has_waited || self.is_full(now, overload, window));
        let sheds = has_no_place && !work.is_admitted || overload.is_too_late(now, deadline);
        if sheds {
            self.round.shed += 1;
            self.blocks_mailbox = behind > 0;
            self.last_delay = Some(now);
        }
        sheds
    }

    /// Returns whether it is a slow success, which the caller has to [record](Self::record_slow_success).
    #[inline]
    pub(super) fn finish(&mut self, now: Micros, grant: Grant, outcome: WorkOutcome, window: &mut Window) -> bool {
        self.permits.finish(now, grant, outcome, window);
        if !matches!(outcome, WorkOutcome::Succeeded { .. }) {
            return false;
        }
        if self.permits.in_flight == 0 && self.waiting() == 0 && !self.blocks_mailbox {
            self.overload = None;
        }
        let is_slow = self.permits.is_slow(now, grant, self.overload.is_some(), window);
        self.round.slow += if is_slow { 1 } else { -1 };
        is_slow
    }

    /// Adds the waiters that it sheds to `shed`. A round can end a suspicion only if `may_refute` is set.
    pub(super) fn record_slow_success(
        &mut self,
        now: Micros,
        grant: Grant,
        may_refute: bool,
        window: &mut Window,
        shed: &mut VecDeque<T>,
    ) {
        if self.is_limited {
            self.congested_until = now + CONGESTION_LIFETIME;
        }
        if self.permits.drain_has_room(now, window).is_none() {
            self.advance_round(now, grant.latency(now), may_refute, window, shed);
        }
    }

    /// How long a suspended permit still counts.
    pub(super) const fn hold_time(&self, now: Micros) -> Micros {
        match self.class {
            Class::Background => BACKGROUND_HOLD,
            _ if self.is_congested(now) => TARGET_MICROS / 2,
            _ => 0,
        }
    }

    /// The latency of the new grant includes the time for which the suspended one has counted.
    pub(super) fn resume(&mut self, now: Micros, grant: Grant, window: &mut Window) -> Grant {
        self.permits.uncount(grant.number, window);
        let began = now - grant.latency(now).min(self.hold_time(now));
        Grant { began, timeout: grant.timeout, ..self.add(now, None, grant.is_read, window) }
    }

    /// Whether its commits may be hiding the baseline. Background work often waits in several queues by turns, so none
    /// of them has to be saturated. Beside a flood, its drain would show nothing.
    pub(super) fn needs_drain(&self, now: Micros, window: &Window) -> bool {
        let causes_queue = if self.class == Class::Background {
            let has_backlog = self.is_saturated(now) || self.is_congested(now) && self.waiting() > 0;
            has_backlog && !window.baseline.calls_exceed_capacity()
        } else {
            self.is_saturated(now)
        };
        causes_queue && self.permits.has_committed
    }

    /// Decides whether it takes part in a drain. Returns the permits that then have to return. Loads do not take part,
    /// although they can raise the baseline: an atomic call keeps its permit while its next grain is loaded.
    pub(super) fn join_drain(&mut self, now: Micros, window: &Window) -> u32 {
        // The waiters of any queue would take what the other queues and members leave in the drain.
        let has_backlog = self.waiting() > 0 && window.baseline.calls_exceed_capacity();
        let causes_load = self.class == Class::Background || has_backlog || self.is_saturated(now);
        let drains = causes_load && self.permits.has_committed;
        if drains {
            self.suspend_rounds(now);
        }
        self.permits.set_drains(drains)
    }

    /// `None` if it holds no permit, and has delayed no work within `retention`.
    pub(super) fn report(&self, now: Micros, retention: Micros) -> Option<QueueReport> {
        let is_relevant = self.permits.in_flight > 0 || self.last_delay.is_some_and(|last| now - last < retention);
        is_relevant.then(|| QueueReport {
            kind: self.kind.clone(),
            method: self.method.clone(),
            class: self.class,
            in_flight: self.permits.in_flight as usize,
            waiting: self.waiting(),
            is_shedding: self.is_overloaded(now),
        })
    }

    /// Each probe adds to an overload, so only calls that cannot wait get earlier ones.
    fn probe_interval(&self, now: Micros) -> Micros {
        if !self.is_read && (self.class == Class::Background || self.is_overloaded(now)) {
            MAX_PROBE_INTERVAL
        } else if self.is_congested(now) {
            PROBE_MICROS
        } else {
            (target_of(self.permits.timeout) / 2).max(MIN_PROBE_INTERVAL)
        }
    }

    const fn is_congested(&self, now: Micros) -> bool {
        now < self.congested_until
    }

    const fn is_saturated(&self, now: Micros) -> bool {
        now < self.saturated_until
    }

    /// A round with a drain would show too little throughput.
    fn suspend_rounds(&mut self, now: Micros) {
        self.round = Round::default();
        if self.is_saturated(now) {
            self.saturated_until += DRAIN_TIME;
        }
        if let Some(overload) = &mut self.overload {
            overload.until += DRAIN_TIME;
        }
    }

    /// `latency` is that of a slow success.
    fn advance_round(
        &mut self,
        now: Micros,
        latency: Micros,
        may_refute: bool,
        window: &mut Window,
        shed: &mut VecDeque<T>,
    ) {
        let target = self.permits.target(target_of(self.permits.timeout), self.is_read, window);
        let length = self.round.length(now);
        if self.round.has_begun() && length < target + target.min(TARGET_MICROS) {
            return;
        }
        let long_target = target.max(TARGET_MICROS);
        let was_limited = self.round.was_limited(now);
        // A database that keeps stalling can be overloaded too. So a stall may postpone only one round.
        let has_stalled = self.overload.is_none() && window.baseline.has_stalled_since(now - length);
        let is_outdated = !self.is_read && has_stalled && !self.round.is_postponed;
        let is_too_long = length > MAX_ROUND_PERIODS * self.permits.period(self.is_read, window);
        if was_limited && !is_too_long && !is_outdated {
            let is_burst = self.round.has_caught_up(self.waiting(), window.baseline.waiting_rows());
            let waits_for_backend = self.delays_commits() && window.baseline.may_have_queued(now - latency);
            if self.class != Class::Background && waits_for_backend && !is_burst && may_refute {
                window.baseline.note_excess();
            }
            // The first round of reads may have ended while their permits were still growing.
            let is_certain = self.is_saturated(now) || self.overload.is_some() || self.oldest_read_is_late(now);
            if self.class != Class::Background && (!self.is_read || is_certain) {
                self.decide_overload(now, latency.min(2 * long_target), shed);
            }
            if !is_burst {
                self.saturated_until = now + 2 * length;
            }
        }
        self.round = Round::begin(now, self.waiting(), window.baseline.waiting_rows(), is_outdated && was_limited);
    }

    fn decide_overload(&mut self, now: Micros, latency: Micros, shed: &mut VecDeque<T>) {
        let ongoing = self.overload.filter(|_| self.round.has_shed()).map(|overload| overload.timeout);
        let Some(timeout) = ongoing.or_else(|| self.round.missed_timeout(now, latency, &self.waiters)) else { return };
        let overload = self.round.overload(now, latency, timeout);
        self.overload = Some(overload);

        if ongoing.is_some() {
            // Newer calls leave no permits.
            shed.extend(self.waiters.take_stale());
        } else {
            self.waiters.mark_stale(|waiter| {
                waiter.deadline.is_some_and(|it| overload.affects(it)) && overload.has_waited_long(now, waiter)
            });
        }
    }

    /// A queue that has less than its share keeps enough waiters to get it.
    fn is_full(&self, now: Micros, overload: Overload, window: &mut Window) -> bool {
        let share = if self.is_read { 0 } else { self.permits.unused_share(now, window) };
        self.waiters.fresh().len() >= overload.max_waiters.max(share)
    }

    /// A read is cancelled at its deadline. If all began too late, none would succeed, and no round would end. They are
    /// not shed for this, because the last read may have waited for a lock that has just been released.
    fn oldest_read_is_late(&self, now: Micros) -> bool {
        let oldest = self.waiters.fresh().next().filter(|waiter| waiter.is_read && self.class.has_caller());
        oldest.and_then(|waiter| waiter.deadline).is_some_and(|it| it.is_too_close(now, self.permits.last_read))
    }

    /// The backlog in a mailbox also arrives all at once, when the call before it has got a permit. That is no burst.
    fn allows_burst(&self, now: Micros, deadline: Option<Deadline>, window: &Window) -> bool {
        let has_just_begun = self.permits.oldest_since().is_some_and(|since| now - since < BURST_LENGTH);
        let is_new = |deadline: &Deadline| now <= deadline.begin.midpoint(deadline.end);
        let is_urgent = self.class != Class::Background
            && deadline.filter(is_new).is_some_and(|it| window.grows_too_slowly_for(it));
        is_urgent && has_just_begun && self.permits.in_flight < MAX_BURST && !self.is_saturated(now)
    }

    #[inline]
    fn has_room(&self, now: Micros, window: &Window) -> bool {
        self.permits.has_room(now, self.is_read, self.overload.is_some(), window)
    }

    #[inline]
    fn is_too_late(&self, now: Micros, deadline: Option<Deadline>) -> bool {
        self.overload.zip(deadline).is_some_and(|(overload, deadline)| overload.is_too_late(now, deadline))
    }

    /// Whether a call has less time left than the last commit took. An overload is certain only after some rounds, and
    /// until then the oldest calls would use the backend and time out. Shedding it helps only if a newer call
    /// has the time, so the end of a burst still runs.
    ///
    /// The latency of a commit that has waited for a stall or a lock predicts nothing. Nor does one far above the
    /// target, because the window shrinks after it. So it counts as at most 1.5 times the target. That limit does not
    /// apply in a flood if the window is too small to shrink.
    fn has_waited_too_long(&self, now: Micros, waiter: &Waiter<T>, window: &Window) -> bool {
        let latency = self.permits.last_commit;
        let pause = window.baseline.pause_since(waiter.since.min(now - latency));
        let is_queueing = self.is_congested(now) && 2 * pause < latency;
        let target = self.permits.target(target_of(self.permits.timeout), false, window);
        let will_persist = window.is_near_floor(now) && window.baseline.calls_exceed_capacity();
        let predicted = if will_persist { latency } else { latency.min(target * 3 / 2) };
        let is_late = |deadline: Deadline| deadline.is_closer_than(now, predicted);
        let newest_has_time = || self.waiters.fresh().next_back().is_some_and(|it| !it.deadline.is_some_and(is_late));
        let commits = self.class == Class::Call && !waiter.is_read;
        is_queueing && commits && waiter.deadline.is_some_and(is_late) && newest_has_time()
    }

    #[inline]
    fn add(&mut self, now: Micros, deadline: Option<Deadline>, is_read: bool, window: &mut Window) -> Grant {
        let number = self.permits.add(now, is_read, window);
        self.served = now;
        let may_delay_commit = self.class == Class::Background && deadline.is_none();
        let timeout = if deadline.is_some() { timeout_of(deadline) } else { self.permits.timeout };
        let is_prompt = self.waiting() == 0 && !self.is_saturated(now);
        Grant { queue: self.id, number, began: now, timeout, is_read, is_prompt, may_delay_commit }
    }
}
