//! The permits and the waiters of one kind and method, and the shedding of its calls.
//!
//! | a queue is | from | until | effect |
//! | --- | --- | --- | --- |
//! | *limited* | it has waiters or no room, or is congested | none of these holds | work requests its permit first |
//! | *congested* | a slow success while it is limited | 10 s later | no bursts, and suspended permits still count |
//! | *overloaded* | a round in which a call would be late | 2.5 s after one that has shed | it keeps few waiters |

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use core::mem::{replace, take};
use core::time::Duration;

use super::window::{FLOOR, Returned, TARGET_MICROS, Window, target_of};
use super::work::{Class, Deadline, Grant, MethodId, Micros, QueueId, Work, WorkOutcome};

/// A queue that has waited for this long gets a permit even if the window is full.
pub const PROBE_INTERVAL: Duration = Duration::from_micros(PROBE_MICROS);
const PROBE_MICROS: Micros = 250_000;

/// An overloaded queue allows a wait of a tenth of the timeout, but at most this.
const MAX_SHORT_WAIT: Micros = 250_000;

/// Calls that cannot wait for the window to grow may exceed it, up to this number and within this time.
const MAX_BURST: u32 = 512;
const BURST_LENGTH: Micros = 25_000;

/// Is added to the number of a waiter that has not run yet, so that suspended work precedes it.
pub(super) const NEW_WORK: u64 = 1 << 63;

/// The throughput of a queue is measured in rounds of twice its target. A round that is longer than this has included
/// a stall, or a time in which the backend was not the limit.
const MAX_ROUND: Micros = 3_000_000;

/// A queue is not overloaded until a call has waited for this fraction of the timeout. One slow round says little about
/// a long timeout.
const MIN_WAIT_DIVISOR: Micros = 10;

/// A queue stays overloaded for this long after a round in which it was.
const OVERLOAD_LIFETIME: Micros = 2_500_000;

/// A queue counts as congested for this long after a slow success at its limit.
const CONGESTION_LIFETIME: Micros = 10_000_000;

/// Younger work is not stuck, even if it is overtaken. An atomic call may wait this long for its grains.
const MIN_STUCK: Micros = 100_000;

/// How long the suspended permit of background work still counts.
const BACKGROUND_HOLD: Micros = 20_000;

#[derive(Debug)]
pub(super) struct Queue<T> {
    pub(super) kind: String,
    method: String,
    pub(super) method_id: MethodId,
    class: Class,
    id: QueueId,
    /// The grants from the oldest one that still counts. `None` for one that does not. The oldest is dropped when it
    /// is overtaken, or at the latest when its operation times out.
    grants: VecDeque<Option<Counted>>,
    /// The number of the first of them.
    first_grant: u64,
    in_flight: u32,
    /// The target of the latest request. Loads use it, because they do not know the deadlines of their callers.
    target: u32,
    returned: Returned,
    waiters: BTreeMap<u64, Waiter<T>>,
    /// The calls that had waited for long when an overload began. They get the permits that newer calls leave.
    stale: BTreeMap<u64, Waiter<T>>,
    /// When it last got a permit, or began to wait.
    served: Micros,
    /// When work last had to wait, or was shed.
    last_delay: Option<Micros>,
    congested_until: Micros,
    /// It has set its bit in [`Admission::limited`](super::Admission::limited).
    pub(super) is_limited: bool,
    round: Round,
    overload: Option<Overload>,
}

#[derive(Debug, Clone, Copy)]
struct Counted {
    since: Micros,
    is_read: bool,
}

#[derive(Debug)]
pub(super) struct Waiter<T> {
    pub(super) notify: T,
    pub(super) since: Micros,
    deadline: Option<Deadline>,
    is_read: bool,
    /// The number of messages behind it in its mailbox.
    behind: usize,
}

/// What has happened in the current round of measurement.
#[derive(Debug, Default)]
struct Round {
    began: Option<Micros>,
    waiters_at_start: usize,
    /// The requests that were granted.
    admitted: u64,
    has_shed: bool,
}

#[derive(Debug, Clone, Copy)]
struct Overload {
    until: Micros,
    max_waiters: usize,
    /// The time that a call needs after it has got its permit.
    latency: Micros,
    /// The shortest timeout among the calls that would have missed their deadlines.
    timeout: Micros,
}

/// The queue with the lowest rank gets the next permit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    held_by_class: u32,
    held_by_queue: u32,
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

impl<T> Waiter<T> {
    pub(super) const fn new(now: Micros, work: &Work<'_>, behind: usize, notify: T) -> Self {
        Self { notify, since: now, deadline: work.deadline, is_read: work.is_read, behind }
    }

    pub(super) const fn suspended(now: Micros, notify: T) -> Self {
        Self { notify, since: now, deadline: None, is_read: false, behind: 0 }
    }
}

impl Overload {
    /// Activations share a queue, whatever their timeouts.
    const fn affects(self, deadline: Deadline) -> bool {
        deadline.timeout() / 4 <= self.timeout
    }

    fn short_wait(self) -> Micros {
        (self.timeout / 10).clamp(1, MAX_SHORT_WAIT)
    }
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
            grants: VecDeque::new(),
            first_grant,
            in_flight: 0,
            target: target_of(work.deadline),
            returned: Returned::default(),
            waiters: BTreeMap::new(),
            stale: BTreeMap::new(),
            served: 0,
            last_delay: None,
            congested_until: 0,
            is_limited: false,
            round: Round::default(),
            overload: None,
        }
    }

    #[inline]
    pub(super) fn advance(&mut self, now: Micros) {
        self.returned.advance(now);
        if self.overload.take_if(|overload| overload.until <= now).is_some() {
            self.waiters.append(&mut self.stale);
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiters.len() + self.stale.len()
    }

    /// The number of grains that it keeps in memory for background work.
    pub(super) fn backlog(&self) -> usize {
        match self.class {
            Class::Call | Class::Activation => 0,
            Class::BackgroundActivation => self.waiting() + self.in_flight as usize,
            Class::Background => self.waiting(),
        }
    }

    pub(super) fn is_overloaded(&self, now: Micros) -> bool {
        self.overload.is_some_and(|overload| now < overload.until)
    }

    pub(super) fn is_in_use(&self, now: Micros) -> bool {
        self.is_limited || self.in_flight > 0 || now - self.served < CONGESTION_LIFETIME
    }

    /// Grants a permit to new work, if that needs no wait.
    #[inline]
    pub(super) fn admit(&mut self, now: Micros, work: &Work<'_>, window: &mut Window) -> Option<Grant> {
        self.target = target_of(work.deadline);
        let has_room = self.has_room(window) || self.allows_burst(now, work.deadline, window);
        if !self.waiters.is_empty() || !has_room || self.is_too_late(now, work.deadline) {
            return None;
        }
        self.round.admitted += 1;
        Some(self.add(now, work.deadline, work.is_read, window))
    }

    /// Returns whether new work has to request its permit, if that has changed.
    #[inline]
    pub(super) fn update_limit(&mut self, now: Micros, window: &Window) -> Option<bool> {
        let is_limited = self.waiting() > 0 || !self.has_room(window) || now < self.congested_until;
        (replace(&mut self.is_limited, is_limited) != is_limited).then_some(is_limited)
    }

    /// `None` if this queue may not have the next permit.
    pub(super) fn rank(&mut self, now: Micros, window: &mut Window) -> Option<Rank> {
        self.advance(now);
        let is_eligible = self.has_room(window) || now - self.served >= PROBE_MICROS;
        let held_by_class = *window.held_by(self.class);
        is_eligible.then_some(Rank { held_by_class, held_by_queue: self.in_flight, served: self.served })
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
        self.waiters.insert(number, waiter);
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<T> {
        self.waiters.remove(&number).or_else(|| self.stale.remove(&number)).map(|waiter| waiter.notify)
    }

    /// Takes the next waiter. It gets no permit if it is shed.
    pub(super) fn pop(&mut self, now: Micros, window: &mut Window) -> Option<(Waiter<T>, Option<Grant>)> {
        // The oldest waiters are the most likely to get stuck like the work before them.
        let is_probe = !self.has_room(window);
        let next =
            if is_probe || self.class == Class::Activation { self.pop_newest() } else { self.waiters.pop_first() };
        let (_, waiter) = next.or_else(|| self.stale.pop_first())?;
        self.last_delay = Some(now);
        if self.is_too_late(now, waiter.deadline) {
            return Some((waiter, None));
        }
        self.round.admitted += 1;
        let grant = self.add(now, waiter.deadline, waiter.is_read, window);
        Some((waiter, Some(grant)))
    }

    /// Sheds a call that would have to wait, unless there is a place for it. The calls of a hot grain wait
    /// in its mailbox, so there the age of the first one decides.
    pub(super) fn sheds(&mut self, now: Micros, work: &Work<'_>, behind: usize) -> bool {
        let Some((overload, deadline)) = self.overload.zip(work.deadline) else { return false };
        let has_waited = behind > 0 && now.saturating_sub(deadline.begin) > overload.short_wait();
        let has_no_place = overload.affects(deadline) && (has_waited || self.is_full(now, overload));
        let sheds = has_no_place || self.is_too_late(now, work.deadline);
        if sheds {
            self.round.has_shed = true;
            self.last_delay = Some(now);
        }
        sheds
    }

    #[inline]
    pub(super) fn finish(&mut self, now: Micros, grant: Grant, outcome: WorkOutcome, window: &mut Window) {
        self.uncount(grant, window);
        self.returned.permits += window.record(now, grant, self.class, outcome);
        if outcome == WorkOutcome::Succeeded {
            self.uncount_overtaken(now, grant, window);
            if self.is_limited && grant.is_slow(now) {
                self.congested_until = now + CONGESTION_LIFETIME;
            }
        }
    }

    /// How long a suspended permit still counts.
    pub(super) fn hold_time(&self, now: Micros) -> Micros {
        match self.class {
            Class::Background => BACKGROUND_HOLD,
            _ if now < self.congested_until => TARGET_MICROS / 2,
            _ => 0,
        }
    }

    /// The latency of the new grant includes the time for which the suspended one has counted.
    pub(super) fn resume(&mut self, now: Micros, grant: Grant, window: &mut Window) -> Grant {
        self.uncount(grant, window);
        let began = now - grant.latency(now).min(self.hold_time(now));
        Grant { began, target: grant.target, ..self.add(now, None, grant.is_read, window) }
    }

    #[inline]
    pub(super) fn uncount(&mut self, grant: Grant, window: &mut Window) {
        if let Some(position) = grant.number.checked_sub(self.first_grant) {
            self.uncount_at(position as usize, window);
        }
    }

    /// `latency` is that of a slow success of any queue.
    pub(super) fn advance_round(&mut self, now: Micros, latency: Micros, shed: &mut VecDeque<T>) {
        match self.round.began.map(|began| now - began) {
            Some(length) if length < 2 * Micros::from(self.target) => return,
            Some(length) if length <= MAX_ROUND => self.end_round(now, length, latency, shed),
            _ => {}
        }
        self.round = Round { began: Some(now), waiters_at_start: self.waiting(), ..Round::default() };
    }

    /// Decides from the throughput of a round whether the queue is overloaded.
    fn end_round(&mut self, now: Micros, length: Micros, latency: Micros, shed: &mut VecDeque<T>) {
        let admitted = self.round.admitted.max(1);
        let latency = latency.min(2 * TARGET_MICROS);
        let time_for = |calls: usize| calls as Micros * length / admitted + latency;
        let ongoing = self.overload.filter(|_| self.round.has_shed).map(|overload| overload.timeout);
        let Some(timeout) = ongoing.or_else(|| self.missed_timeout(now, time_for)) else { return };
        let mut overload = Overload { until: now + OVERLOAD_LIFETIME, max_waiters: 0, latency, timeout };
        overload.max_waiters = (admitted * overload.short_wait()).div_ceil(length) as usize;
        self.overload = Some(overload);

        if ongoing.is_some() {
            // Newer calls leave no permits.
            shed.extend(take(&mut self.stale).into_values().map(|waiter| waiter.notify));
        }
        if ongoing.is_none() || self.class == Class::Activation {
            let is_stale = |_: &u64, waiter: &mut Waiter<T>| {
                waiter.deadline.is_some_and(|it| overload.affects(it)) && now - waiter.since > overload.short_wait()
            };
            self.stale.extend(self.waiters.extract_if(.., is_stale));
        }
    }

    /// `None` if it holds no permit, and has delayed no work within `retention`.
    pub(super) fn report(&self, now: Micros, retention: Micros) -> Option<QueueReport> {
        let is_relevant = self.in_flight > 0 || self.last_delay.is_some_and(|last| now - last < retention);
        is_relevant.then(|| QueueReport {
            kind: self.kind.clone(),
            method: self.method.clone(),
            class: self.class,
            in_flight: self.in_flight as usize,
            waiting: self.waiting(),
            is_shedding: self.is_overloaded(now),
        })
    }

    /// The shortest timeout that a call will miss, or would at the end of the next round if the queue keeps growing.
    fn missed_timeout(&self, now: Micros, time_for: impl Fn(usize) -> Micros) -> Option<Micros> {
        // Without waiters, the throughput was that of the callers, and not that of the backend.
        if self.class == Class::Background || self.round.waiters_at_start == 0 {
            return None;
        }
        let calls = || self.stale.values().chain(self.waiters.values()).filter(|waiter| waiter.deadline.is_some());
        let growth = self.waiting().saturating_sub(self.round.waiters_at_start).min(calls().count());
        let total = time_for(growth + calls().map(|waiter| 1 + waiter.behind).sum::<usize>());
        let deadlines = calls().filter_map(|waiter| waiter.deadline).enumerate();
        let missed = deadlines.filter(|(ahead, it)| now + time_for(*ahead) > it.end || total > it.timeout());
        let longest_wait = calls().filter_map(|waiter| waiter.deadline).map(|it| now.saturating_sub(it.begin)).max()?;
        let timeout = missed.map(|(_, deadline)| deadline.timeout()).min()?;
        (longest_wait >= timeout / MIN_WAIT_DIVISOR).then_some(timeout)
    }

    /// Old activations do not count, because a new one passes them.
    fn is_full(&self, now: Micros, overload: Overload) -> bool {
        let is_recent = |waiter: &Waiter<T>| now - waiter.since <= overload.short_wait();
        let are_recent = || self.waiters.values().rev().take(overload.max_waiters).all(is_recent);
        self.waiters.len() >= overload.max_waiters && (self.class != Class::Activation || are_recent())
    }

    fn pop_newest(&mut self) -> Option<(u64, Waiter<T>)> {
        let (&number, _) = self.waiters.range(..NEW_WORK).next_back().or_else(|| self.waiters.last_key_value())?;
        self.waiters.remove_entry(&number)
    }

    fn allows_burst(&self, now: Micros, deadline: Option<Deadline>, window: &Window) -> bool {
        let has_just_begun = matches!(self.grants.front(), Some(Some(oldest)) if now - oldest.since < BURST_LENGTH);
        let is_urgent = self.class != Class::Background && deadline.is_some_and(|it| window.grows_too_slowly_for(it));
        is_urgent && has_just_begun && self.in_flight < MAX_BURST && now >= self.congested_until
    }

    #[inline]
    fn has_room(&self, window: &Window) -> bool {
        let in_flight = self.in_flight as f32;
        let own = self.returned.permits;
        let is_guaranteed = in_flight <= own * window.scale(self.class) / 2.0;
        is_guaranteed || in_flight < FLOOR as f32 + 2.0 * own && window.has_room(self.class)
    }

    /// Whether an overloaded queue could not answer a call in time. A call that has just arrived gets its chance.
    #[inline]
    fn is_too_late(&self, now: Micros, deadline: Option<Deadline>) -> bool {
        let Some((overload, deadline)) = self.overload.zip(deadline) else { return false };
        let with_margin = overload.latency * 3 / 2;
        let most_of_timeout = deadline.timeout() - deadline.timeout() / 4;
        now + with_margin.min(most_of_timeout) > deadline.end
    }

    #[inline]
    fn add(&mut self, now: Micros, deadline: Option<Deadline>, is_read: bool, window: &mut Window) -> Grant {
        let number = self.first_grant + self.grants.len() as u64;
        self.grants.push_back(Some(Counted { since: now, is_read }));
        self.in_flight += 1;
        self.served = now;
        *window.held_by(self.class) += 1;
        let is_baseline = window.is_baseline();
        let may_delay_commit = self.class == Class::Background && deadline.is_none();
        let target = if deadline.is_some() { target_of(deadline) } else { self.target };
        Grant { queue: self.id, number, began: now, target, is_read, is_baseline, may_delay_commit }
    }

    /// Work that has taken twice as long as a later success does not wait in the same queue of the backend.
    #[inline]
    fn uncount_overtaken(&mut self, now: Micros, later: Grant, window: &mut Window) {
        while let Some(Some(oldest)) = self.grants.front()
            && now - oldest.since > MIN_STUCK.max(2 * later.latency(now))
            && (oldest.is_read || !later.is_read)
        {
            self.uncount_at(0, window);
        }
    }

    #[inline]
    fn uncount_at(&mut self, position: usize, window: &mut Window) {
        if self.grants.get_mut(position).and_then(Option::take).is_none() {
            return;
        }
        self.in_flight -= 1;
        *window.held_by(self.class) -= 1;
        while self.grants.pop_front_if(|grant| grant.is_none()).is_some() {
            self.first_grant += 1;
        }
    }
}
