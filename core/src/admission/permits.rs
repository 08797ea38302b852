//! The permits of one queue: how many it holds, how many it may hold, and which of them no longer count.

use alloc::collections::VecDeque;
use core::mem::{replace, take};

use super::estimate::{Latency, Throughput};
use super::window::{FLOOR, Window, floor_for, raised, target_of, target_of_class};
use super::work::{Class, Grant, LONG_TIMEOUT, Micros, TARGET_MICROS, WorkOutcome};

/// Younger work is not stuck, even if it is overtaken. An atomic call may wait this long for its grains.
const MIN_STUCK: Micros = 100_000;

/// The number of commits over which their size is averaged.
const ROW_SAMPLES: f32 = 4.0;

/// The size that is assumed for background work until the first has ended. It is often several times that of a call.
const FIRST_BACKGROUND_ROWS: f32 = 4.0;

/// Work without a commit earns a whole permit if it has held its own for the target divided by this. Fast work then
/// keeps its own permits, but does not open the window for slow commits.
const GAIN_WITHOUT_COMMIT: f32 = 8.0;

/// Queues that compete for the same window hold at least this part of their share.
const NEARLY: f32 = 0.8;

#[derive(Debug)]
pub(super) struct Permits {
    class: Class,
    /// The timeout of the latest request, which sets the period, the length of rounds and the interval of probes. Loads
    /// use it too, because they do not know the deadlines of their callers.
    pub(super) timeout: u32,
    /// The grants from the oldest one that still counts. `None` for one that does not. The oldest is dropped when it
    /// is overtaken, or at the latest when its operation times out.
    grants: VecDeque<Option<Counted>>,
    /// The number of the first of them.
    first_grant: u64,
    pub(super) in_flight: u32,
    /// The rows that their work is expected to write.
    pub(super) rows_in_flight: u32,
    /// The mean size of a commit.
    pub(super) mean_rows: f32,
    pub(super) has_committed: bool,
    throughput: Throughput,
    /// The latency of its reads, which depends on the query. That of commits is the member's.
    reads: Latency,
    /// The latency of its last successful read.
    pub(super) last_read: Micros,
    /// The latency of its last commit that no other has overtaken.
    pub(super) last_commit: Micros,
    /// It takes part in the latest drain.
    drains: bool,
}

#[derive(Debug, Clone, Copy)]
struct Counted {
    since: Micros,
    is_read: bool,
    /// What it holds of the member's window.
    rows: u16,
}

impl Permits {
    /// `first_grant` is higher than the number of any grant of an earlier queue.
    pub(super) fn new(class: Class, timeout: u32, first_grant: u64) -> Self {
        Self {
            class,
            timeout,
            grants: VecDeque::new(),
            first_grant,
            in_flight: 0,
            rows_in_flight: 0,
            mean_rows: if class == Class::Background { FIRST_BACKGROUND_ROWS } else { 1.0 },
            has_committed: false,
            throughput: Throughput::default(),
            reads: Latency::default(),
            last_read: 0,
            last_commit: 0,
            drains: false,
        }
    }

    /// A queue gets the permits that its own throughput justifies. For commits it gets between half and twice as many,
    /// depending on the room in the member's window. For background work, the lower bound follows its own target.
    ///
    /// The first permits of calls may exceed the window, unless their queue is overloaded. The rows of a flood can fill
    /// it for seconds, because it shrinks as fast as they return.
    #[inline]
    pub(super) fn has_room(&self, now: Micros, is_read: bool, is_overloaded: bool, window: &Window) -> bool {
        if let Some(has_room) = self.drain_has_room(now, window) {
            return has_room;
        }
        let in_flight = self.in_flight as f32;
        let period = self.period(is_read, window);
        let own = self.throughput.returned_in(now, period);
        if is_read {
            // Queries are not batched. The slower they are, the longer each further one waits for a connection.
            let floor = if self.class == Class::Call { FLOOR.max(window.connections) } else { FLOOR };
            return self.in_flight < floor || in_flight < own + FLOOR as f32 * TARGET_MICROS as f32 / period as f32;
        }
        if !is_overloaded && self.class == Class::Call && self.in_flight < FLOOR && window.has_reserve(now) {
            return true;
        }
        let part =
            if self.class == Class::Background { window.background_target() as f32 / period as f32 } else { 1.0 };
        let is_guaranteed = in_flight <= own * part / 2.0;
        is_guaranteed || in_flight < self.upper_bound(own, period, window) && window.has_room(now, self.class)
    }

    /// The permits that it would get if it kept asking, unless it already has nearly as many.
    pub(super) fn unused_share(&self, now: Micros, window: &mut Window) -> usize {
        let held = *window.held_by(self.class);
        let period = self.period(false, window);
        let bound = self.upper_bound(self.throughput.returned_in(now, period), period, window);
        let share = bound.min(held.rows as f32 / held.queues.max(1) as f32 / self.mean_rows);
        if (self.in_flight as f32) < NEARLY * share { share as usize } else { 0 }
    }

    /// Raises a target for the baseline.
    #[inline]
    pub(super) fn target(&self, wanted: Micros, is_read: bool, window: &Window) -> Micros {
        raised(wanted, if is_read { self.reads.lowest } else { window.baseline.measured })
    }

    /// The most permits for commits, if its throughput justifies `own`. Twice as many would make them late if the
    /// baseline already takes much of the timeout.
    fn upper_bound(&self, own: f32, period: Micros, window: &Window) -> f32 {
        let has_time = 2 * window.allowed_latency(self.class, self.timeout) <= self.timeout.into();
        floor_for(period) + if has_time { 2.0 * own } else { own }
    }

    /// The time over which its throughput is measured. A suspicion extends it only as far as its timeout allows.
    /// Otherwise a wrong suspicion would admit more commits than can finish in time.
    #[inline]
    pub(super) fn period(&self, is_read: bool, window: &Window) -> Micros {
        self.allowed_latency(self.timeout, is_read, window).max(self.target(TARGET_MICROS, is_read, window))
    }

    /// The latency at which its permits stop growing.
    #[inline]
    fn allowed_latency(&self, timeout: u32, is_read: bool, window: &Window) -> Micros {
        if is_read {
            raised(target_of(timeout), self.reads.lowest)
        } else {
            window.allowed_latency(self.class, timeout)
        }
    }

    /// Whether a success has waited in a queue of the backend for a good part of its target.
    ///
    /// A commit that waits for one batch takes up to twice the baseline. So an overload begins only above that latency.
    /// The commits of a flood take about as long, so an overload continues down to 1.5 times the baseline. Background
    /// work has its own threshold, because its target can be below twice the baseline.
    #[inline]
    pub(super) fn is_slow(&self, now: Micros, grant: Grant, is_overloaded: bool, window: &Window) -> bool {
        let half_of_target = target_of_class(self.class).min(target_of(grant.timeout)) / 2;
        let baseline = window.baseline.measured;
        let threshold = match self.class {
            _ if grant.is_read => self.target(half_of_target, true, window),
            Class::Background => baseline.midpoint(window.background_target()),
            _ if is_overloaded => raised(half_of_target, baseline * 3 / 4),
            _ => raised(half_of_target, baseline),
        };
        grant.latency(now) >= threshold
    }

    #[inline]
    pub(super) fn oldest_since(&self) -> Option<Micros> {
        Some(self.grants.front()?.as_ref()?.since)
    }

    /// Returns the permits that have to return.
    pub(super) const fn set_drains(&mut self, drains: bool) -> u32 {
        self.drains = drains;
        if drains { self.in_flight } else { 0 }
    }

    /// `None` unless it is draining.
    #[inline]
    pub(super) fn drain_has_room(&self, now: Micros, window: &Window) -> Option<bool> {
        self.drains.then(|| window.baseline.drain_has_room(now))?
    }

    /// Counts a new grant, and returns its number.
    #[inline]
    pub(super) fn add(&mut self, now: Micros, is_read: bool, window: &mut Window) -> u64 {
        let rows = if is_read { 0 } else { (self.mean_rows + 0.5) as u16 };
        self.grants.push_back(Some(Counted { since: now, is_read, rows }));
        self.in_flight += 1;
        self.set_rows_in_flight(self.rows_in_flight + u32::from(rows), window);
        if self.drains {
            window.baseline.add_to_drain();
        }
        self.first_grant + self.grants.len() as u64 - 1
    }

    #[inline]
    pub(super) fn finish(&mut self, now: Micros, grant: Grant, outcome: WorkOutcome, window: &mut Window) {
        let latency = grant.latency(now);
        let is_draining = self.drain_has_room(now, window).is_some();
        self.uncount(grant.number, window);
        self.uncount_overtaken(now, grant, outcome, window);
        match outcome {
            WorkOutcome::Succeeded { .. } if grant.is_read => {
                // No drain corrects this baseline, so it must not jump during a flood.
                self.reads.record(now, latency, grant.is_prompt);
                self.last_read = latency;
            }
            WorkOutcome::Succeeded { rows } => {
                let samples = if replace(&mut self.has_committed, true) { ROW_SAMPLES } else { 1.0 };
                self.mean_rows += (f32::from(rows.max(1)) - self.mean_rows) / samples;
                if !window.baseline.has_overtaken(now - latency) {
                    self.last_commit = latency;
                }
                window.record_commit(now, self.class, latency, rows);
            }
            WorkOutcome::Thrashing => window.baseline.note_excess(),
            WorkOutcome::Other if !self.has_committed => self.mean_rows = 1.0,
            WorkOutcome::Other => {}
        }

        if is_draining {
            // Otherwise the member whose drain ends last would lose its window to the others.
            self.throughput.hold(now);
            return window.hold(now);
        }
        let target = self.allowed_latency(grant.timeout, grant.is_read, window) as f32;
        // The second factor is for a backend that completes the whole window in one batch. Without it, the window
        // would grow at any latency.
        let justified = target * (target / latency as f32);
        let weight = self.weight(latency as f32, target, grant, outcome);
        let earned_in = |period: Micros| weight * (justified / period as f32).min(1.0);
        let period = self.period(grant.is_read, window);
        self.throughput.record(now, period, earned_in(period));
        if !grant.is_read {
            let earned = earned_in(self.allowed_latency(LONG_TIMEOUT, false, window));
            window.record_earned(now, latency, earned * self.mean_rows);
        }
    }

    #[inline]
    pub(super) fn uncount(&mut self, number: u64, window: &mut Window) {
        let position = number.checked_sub(self.first_grant);
        let Some(counted) = position.and_then(|it| self.grants.get_mut(it as usize)?.take()) else { return };
        self.in_flight -= 1;
        self.set_rows_in_flight(self.rows_in_flight - u32::from(counted.rows), window);
        if self.drains {
            window.baseline.remove_from_drain(counted.since);
        }
        while self.grants.pop_front_if(|grant| grant.is_none()).is_some() {
            self.first_grant += 1;
        }
    }

    /// Takes the commits that those of other queues have overtaken out of the member's window.
    pub(super) fn release_stuck_rows(&mut self, window: &mut Window) {
        let stuck = self.grants.iter_mut().flatten().take_while(|it| window.baseline.has_overtaken(it.since));
        let rows: u32 = stuck.map(|counted| u32::from(take(&mut counted.rows))).sum();
        self.set_rows_in_flight(self.rows_in_flight - rows, window);
    }

    #[inline]
    fn set_rows_in_flight(&mut self, rows: u32, window: &mut Window) {
        let held = window.held_by(self.class);
        held.rows = held.rows + rows - self.rows_in_flight;
        held.queues = held.queues + u32::from(rows > 0) - u32::from(self.rows_in_flight > 0);
        self.rows_in_flight = rows;
    }

    /// The most that returning this permit can add to the throughput, as a fraction of a permit.
    #[inline]
    fn weight(&self, latency: f32, target: f32, grant: Grant, outcome: WorkOutcome) -> f32 {
        match outcome {
            WorkOutcome::Succeeded { .. } if !grant.is_read => 1.0,
            WorkOutcome::Thrashing => 0.0,
            // A query that was cancelled may still occupy its connection.
            WorkOutcome::Other if grant.is_read && self.class == Class::Call => 0.0,
            _ => (GAIN_WITHOUT_COMMIT * latency / target.min(target_of_class(self.class) as f32)).min(1.0),
        }
    }

    /// Work that has taken twice as long as a later success does not wait in the same queue of the backend. A change
    /// that has needed no commit proves less. But others like it must not wait for commits that have missed their
    /// target.
    #[inline]
    fn uncount_overtaken(&mut self, now: Micros, later: Grant, outcome: WorkOutcome, window: &mut Window) {
        let min_age = match outcome {
            WorkOutcome::Succeeded { .. } => MIN_STUCK,
            WorkOutcome::Thrashing => return,
            WorkOutcome::Other if later.is_read || self.class != Class::Call => return,
            WorkOutcome::Other => self.target(target_of(later.timeout), false, window),
        };
        // A query does not wait behind commits at all.
        let factor = |oldest: &Counted| if oldest.is_read && !later.is_read { 1 } else { 2 };
        while let Some(Some(oldest)) = self.grants.front()
            && now - oldest.since > min_age.max(factor(oldest) * later.latency(now))
            && (oldest.is_read || !later.is_read)
        {
            self.uncount(self.first_grant, window);
        }
    }
}
