//! Admission control: decides when work that needs the storage backend may begin on a member. This module is shared by
//! the crates of Gristmill and is not a stable API.
//!
//! Work takes a permit before it begins, and returns it when its commit ends. A member has only as many permits as keep
//! the backend's queue short. The rest of the work waits here, where it has not run yet and costs the backend nothing.
//!
//! # Rules
//! 1. **The window** is the number of rows that were written in the last [`TARGET`], plus a floor. A permit takes as
//!    many as the commits of its queue usually write. By Little's law the window grows while the latency is below the
//!    target, and shrinks while it is above. Members need not coordinate, because they all measure the same backend. A
//!    burst may exceed the window if it cannot wait for that growth.
//! 2. **Latency is not queueing.** The target is at least twice the *baseline*, which is the latency without a queue.
//!    So a slow disk, a slow standby or a distant database opens the window. It opens at once if a higher
//!    baseline is suspected, and closes again if calls have to wait in spite of that.
//! 3. **Background work** has a shorter target, so a backlog adds little latency to calls. It may always write as many
//!    rows as calls do, so calls cannot starve it.
//! 4. **Each kind and method has a queue.** A free permit goes to the class that holds fewer rows, and there to the
//!    queue that holds the fewest. The rows of an overloaded queue count twice. A queue gets between half and twice
//!    the permits that its own throughput justifies. Reads are limited by that throughput alone. Slow SQL therefore
//!    neither blocks other methods nor uses their window. The first permits of calls may exceed the window, unless
//!    their queue is overloaded.
//! 5. **Work that is stuck does not count**, once later work has overtaken it. A queue that gets no permit admits a
//!    probe at least once a second. So a locked row or a dead shard delays only its own grains.
//! 6. **A call waits for as long as it can meet its deadline**, so bursts and failovers fail no call. It is shed if it
//!    has less time left than a commit takes. If calls would keep missing their deadlines, their queue is *overloaded*.
//!    It then serves new calls first, keeps few of them, and sheds the others at once.
//!
//! A method that awaits anything [suspends](Admission::suspend) its permit. So does the retry of an atomic call,
//! whereas its first attempt keeps the permit while it waits for the next grain. Probes guarantee progress even then.
//! The window shrinks if such calls are [thrashing](WorkOutcome::Thrashing).
//!
//! Permits do not limit the work that waits for a thread. [`cpu`] has the rules for that.
//!
//! # Source
//! The place of the queues follows the admission control of CockroachDB. The window follows Wei et al., "FAST TCP"
//! (IEEE/ACM Transactions on Networking 14.6, 2006). The short queue under overload follows Maurer,
//! "Fail at Scale" (ACM Queue 13.8, 2015).

mod baseline;
pub mod cpu;
mod demand;
mod estimate;
mod permits;
mod queue;
mod round;
#[cfg(test)]
mod tests;
mod waiters;
mod window;
mod work;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use self::queue::Queue;
pub use self::queue::{PROBE_INTERVAL, QueueReport};
use self::waiters::{NEW_WORK, Waiter};
pub use self::window::TARGET;
use self::window::Window;
pub(crate) use self::work::micros;
pub use self::work::{Class, Deadline, Grant, MethodId, WaiterId, Work, WorkOutcome};
use self::work::{Micros, QueueId};
use crate::time::Timestamp;

/// A longer wait for a permit shows that the backend is the limit.
const LONG_WAIT: Micros = 250_000;

/// How long that has to last before it is reported as an overload, and for how long it is reported afterwards.
const MIN_OVERLOAD: Micros = 2_000_000;
const OVERLOAD_RETENTION: Micros = 15_000_000;

/// Until it is reported, an overload ends with a gap of this length.
const MAX_OVERLOAD_GAP: Micros = 1_000_000;

/// Unused queues are dropped whenever the number of all queues reaches a multiple of this.
const CLEANUP_BATCH: usize = 256;

/// The admission controller of a member. `T` is whatever the driver needs to notify a waiter.
#[derive(Debug)]
pub struct Admission<T> {
    now: Micros,
    window: Window,
    queues: BTreeMap<QueueId, Queue<T>>,
    /// The queues that have waiters.
    backlogged: BTreeSet<QueueId>,
    /// The number of queues that have set each bit of `limited`.
    limited_queues: [u32; 64],
    limited: u64,
    /// The waiters that are shed, until they are polled.
    shed: VecDeque<T>,
    /// Increases with each update of a queue. It numbers the waiters, and the first grant of a new queue.
    sequence: u64,
    overload: Option<Period>,
}

/// The immediate answer to a request.
#[derive(Debug, PartialEq)]
pub enum Decision {
    /// The work may begin.
    Granted(Grant),
    /// [`Admission::poll`] has the answer later.
    Queued(WaiterId),
    /// The call must not run.
    Shed,
}

/// The state of the controller, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The number of permits, if their commits have the size of those in flight.
    pub window: usize,
    /// For how long the backend has been the limit, if it is or recently was.
    pub overloaded_for: Option<Duration>,
    /// The queues that hold permits, wait for them or recently did.
    pub queues: Vec<QueueReport>,
}

#[derive(Debug, Clone, Copy)]
struct Period {
    first: Micros,
    last: Micros,
}

impl<T> Default for Admission<T> {
    fn default() -> Self {
        Self {
            now: 0,
            window: Window::default(),
            queues: BTreeMap::new(),
            backlogged: BTreeSet::new(),
            limited_queues: [0; 64],
            limited: 0,
            shed: VecDeque::new(),
            sequence: 0,
            overload: None,
        }
    }
}

impl<T> Admission<T> {
    /// For a backend with a pool of this size.
    #[must_use]
    pub fn with_connections(connections: usize) -> Self {
        let mut admission = Self::default();
        admission.window.connections = connections.try_into().unwrap_or(u32::MAX);
        admission
    }

    /// Has the [bit](MethodId::bit) of each method that has to [request](Self::request) its permit. Other work may
    /// begin at once, and [forces](Self::force) one if it turns out to need the backend.
    #[must_use]
    pub const fn limited(&self) -> u64 {
        self.limited
    }

    /// Whether the driver has to [poll](Self::poll) after each input, and to [tick](Self::tick).
    #[must_use]
    pub fn is_limiting(&self) -> bool {
        self.limited != 0 || !self.shed.is_empty()
    }

    /// Updates the queues that get no input. It is due several times in each [`PROBE_INTERVAL`]. `wall_clock` is the
    /// time since 1970.
    pub fn tick(&mut self, now: Timestamp, wall_clock: Duration) {
        let now = self.advance(now);
        self.window.baseline.align(wall_clock);
        self.window.baseline.set_waiting_rows(self.queues.values().map(Queue::waiting_rows).sum());
        let limited: Vec<_> = self.queues.iter().filter(|(_, queue)| queue.is_limited).map(|(id, _)| *id).collect();
        for id in limited {
            self.update(now, id, |queue, window| queue.permits.release_stuck_rows(window));
        }
    }

    /// Grants a permit if that needs no wait.
    pub fn try_request(&mut self, now: Timestamp, work: &Work<'_>) -> Option<Grant> {
        let now = self.advance(now);
        self.update_for(now, work, |queue, window| queue.admit(now, work, window))
    }

    /// Requests a permit. `behind` is the number of messages that wait behind this work in its mailbox.
    pub fn request(&mut self, now: Timestamp, work: &Work<'_>, behind: usize, waiter: T) -> Decision {
        if let Some(grant) = self.try_request(now, work) {
            return Decision::Granted(grant);
        }
        if self.sheds(now, work, behind) {
            return Decision::Shed;
        }
        let now = self.advance(now);
        let id = WaiterId { queue: work.queue(), number: NEW_WORK + self.sequence };
        self.update_for(now, work, |queue, _| queue.push(now, id.number, Waiter::new(now, work, behind, waiter)));
        self.backlogged.insert(id.queue);
        Decision::Queued(id)
    }

    /// Sheds a call if its queue has no place for another waiter.
    pub fn sheds(&mut self, now: Timestamp, work: &Work<'_>, behind: usize) -> bool {
        let now = self.advance(now);
        let sheds = self.update_for(now, work, |queue, window| queue.sheds(now, work, behind, window));
        if sheds && self.queues.get(&work.queue()).is_some_and(|queue| !queue.has_too_little_time(&self.window)) {
            self.note_overload(now);
        }
        sheds
    }

    /// Whether the queue of a call sheds new calls. Before that, it sheds only those that have waited too long.
    #[must_use]
    pub fn is_overloaded(&self, now: Timestamp, work: &Work<'_>) -> bool {
        self.queues.get(&work.queue()).is_some_and(|queue| queue.is_overloaded(micros(now)))
    }

    /// Whether calls have recently exceeded the capacity of the backend.
    #[must_use]
    pub const fn calls_exceed_capacity(&self) -> bool {
        self.window.baseline.calls_exceed_capacity()
    }

    /// Grants a permit to work that has already begun, even if the window is full.
    pub fn force(&mut self, now: Timestamp, work: &Work<'_>) -> Grant {
        let now = self.advance(now);
        self.update_for(now, work, |queue, window| queue.force(now, work, window))
    }

    /// Withdraws a request, unless it has been answered.
    pub fn cancel(&mut self, now: Timestamp, WaiterId { queue, number }: WaiterId) -> Option<T> {
        let now = self.advance(now);
        let waiter = self.update(now, queue, |queue, _| queue.remove(number))?;
        self.forget_if_served(queue);
        waiter
    }

    /// Returns a permit.
    pub fn finish(&mut self, now: Timestamp, grant: Grant, outcome: WorkOutcome) {
        let now = self.advance(now);
        let Some(queue) = self.queues.get_mut(&grant.queue) else { return };
        if queue.finish(now, grant, outcome, &mut self.window) {
            self.record_slow_success(now, grant);
        } else if queue.is_limited {
            // The returned permit may have ended the limit.
            self.update(now, grant.queue, |_, _| ());
        }
    }

    /// Notes that work waits for something other than the backend. The permit is released at once, or else the driver
    /// has to [release](Self::release) it after the returned time. Without that delay, a whole backlog could begin at
    /// once, and commit together.
    pub fn suspend(&mut self, now: Timestamp, grant: Grant) -> Option<Duration> {
        let hold = self.queues.get(&grant.queue)?.hold_time(micros(now));
        if hold == 0 {
            self.release(now, grant);
            return None;
        }
        Some(Duration::from_micros(hold))
    }

    /// Stops counting a suspended permit. It does nothing after that has been resumed or released.
    pub fn release(&mut self, now: Timestamp, grant: Grant) {
        let now = self.advance(now);
        self.update(now, grant.queue, |queue, window| queue.permits.uncount(grant.number, window));
    }

    /// Counts a suspended permit again, because its work commits.
    pub fn resume(&mut self, now: Timestamp, grant: Grant) -> Grant {
        let now = self.advance(now);
        self.update(now, grant.queue, |queue, window| queue.resume(now, grant, window)).unwrap_or(grant)
    }

    /// Like [`resume`](Self::resume), but waits for a new permit, ahead of work that has not begun. Returns `None` if
    /// there is nothing to wait for.
    pub fn request_again(&mut self, now: Timestamp, grant: Grant, waiter: T) -> Option<WaiterId> {
        let now = self.advance(now);
        let id = WaiterId { queue: grant.queue, number: self.sequence };
        self.update(now, id.queue, |queue, window| {
            queue.permits.uncount(grant.number, window);
            queue.push(now, id.number, Waiter::suspended(now, waiter));
        })?;
        self.backlogged.insert(id.queue);
        Some(id)
    }

    /// Returns the next waiter that has an answer: its permit, or `None` if it is shed.
    pub fn poll(&mut self, now: Timestamp) -> Option<(T, Option<Grant>)> {
        if let Some(waiter) = self.shed.pop_front() {
            return Some((waiter, None));
        }
        let now = self.advance(now);
        let id = self.next_queue(now)?;
        let (waiter, grant) = self.update(now, id, |queue, window| queue.pop(now, window))??;
        self.forget_if_served(id);
        // Work also waits in an outage, and while the window grows.
        if now - waiter.since >= LONG_WAIT
            && self.queues.get(&id).is_some_and(|queue| queue.lacks_capacity(now, &self.window))
        {
            self.note_overload(now);
        }
        Some((waiter.notify, grant))
    }

    /// The number of grains of a kind whose background work waits for a permit. It includes those that are being
    /// activated for such work, or deactivated by the memory budget.
    #[must_use]
    pub fn backlog_of(&self, kind: &str) -> usize {
        self.queues.values().filter(|queue| queue.kind == kind).map(Queue::backlog).sum()
    }

    /// Describes the window and the queues.
    pub fn report(&mut self, now: Timestamp) -> Report {
        let now = self.advance(now);
        let overload = self.overload.filter(|overload| overload.is_reported(now));
        let writing = || self.queues.values().map(|queue| &queue.permits).filter(|it| it.rows_in_flight > 0);
        let rows: u32 = writing().map(|it| it.rows_in_flight).sum();
        let permits: u32 = writing().map(|it| it.in_flight).sum();
        Report {
            window: (self.window.size(now) * permits.max(1) as f32 / rows.max(1) as f32) as usize,
            overloaded_for: overload.map(|overload| Duration::from_micros(now - overload.first)),
            queues: self.queues.values().filter_map(|queue| queue.report(now, OVERLOAD_RETENTION)).collect(),
        }
    }

    /// Threads read the clock before they take the driver's lock, so their times may arrive out of order.
    #[inline]
    fn advance(&mut self, now: Timestamp) -> Micros {
        self.now = self.now.max(micros(now));
        if self.window.baseline.advance(self.now) {
            self.begin_period(self.now);
        }
        self.now
    }

    #[cold]
    fn begin_period(&mut self, now: Micros) {
        let has_backlog = self.queues.values().any(|queue| queue.waiting() > 0 && queue.delays_commits());
        self.window.baseline.begin_period(has_backlog);
        if self.queues.values().any(|queue| queue.needs_drain(now, &self.window)) {
            let permits = self.queues.values_mut().map(|queue| queue.join_drain(now, &self.window)).sum();
            self.window.baseline.begin_drain(permits);
        } else if self.window.baseline.is_doubtful() {
            let all = self.queues.values_mut().map(|queue| &mut queue.permits);
            let permits = all.map(|permits| permits.set_drains(permits.has_committed)).sum();
            self.window.baseline.begin_short_drain(permits);
        }
    }

    #[cold]
    fn record_slow_success(&mut self, now: Micros, grant: Grant) {
        let may_refute = self.may_refute_suspicion(now, grant.queue);
        let mut shed = VecDeque::new();
        self.update(now, grant.queue, |queue, window| {
            queue.record_slow_success(now, grant, may_refute, window, &mut shed)
        });
        if !shed.is_empty() {
            self.shed.append(&mut shed);
            self.forget_if_served(grant.queue);
        }
    }

    /// Calls with a short timeout must not end a suspicion that other calls need. But a suspicion that serves no call
    /// has to end. A hot grain commits the whole window in one batch, so its latency would confirm any estimate.
    fn may_refute_suspicion(&self, now: Micros, id: QueueId) -> bool {
        let waits_anyway = self.queues.get(&id).is_some_and(|queue| queue.waits_at_any_capacity(&self.window));
        !waits_anyway || !self.queues.values().any(|queue| queue.relies_on_baseline(now, &self.window))
    }

    fn next_queue(&mut self, now: Micros) -> Option<QueueId> {
        let Self { backlogged, queues, window, .. } = self;
        let rank = |id: &QueueId| Some((queues.get_mut(id)?.rank(now, window)?, *id));
        backlogged.iter().filter_map(rank).min().map(|(_, id)| id)
    }

    fn note_overload(&mut self, now: Micros) {
        let continues = |overload: &Period| now - overload.last < MAX_OVERLOAD_GAP || overload.is_reported(now);
        let first = self.overload.filter(continues).map_or(now, |overload| overload.first);
        self.overload = Some(Period { first, last: now });
    }

    fn forget_if_served(&mut self, id: QueueId) {
        if self.queues.get(&id).is_none_or(|queue| queue.waiting() == 0) {
            self.backlogged.remove(&id);
        }
    }

    /// Like [`update`](Self::update), but creates the queue if necessary.
    #[inline]
    fn update_for<R>(
        &mut self,
        now: Micros,
        work: &Work<'_>,
        change: impl FnOnce(&mut Queue<T>, &mut Window) -> R,
    ) -> R {
        let id = work.queue();
        if !self.queues.contains_key(&id) {
            self.add_queue(now, work);
        }
        self.update(now, id, change).unwrap_or_else(|| unreachable!("the queue has just been created"))
    }

    #[cold]
    fn add_queue(&mut self, now: Micros, work: &Work<'_>) {
        // A peer can name methods that do not exist.
        if self.queues.len().is_multiple_of(CLEANUP_BATCH) {
            self.queues.retain(|_, queue| queue.is_in_use(now));
        }
        self.queues.insert(work.queue(), Queue::new(work, self.sequence));
    }

    /// Changes a queue, and keeps its bit of `limited` up to date.
    #[inline]
    fn update<R>(
        &mut self,
        now: Micros,
        id: QueueId,
        change: impl FnOnce(&mut Queue<T>, &mut Window) -> R,
    ) -> Option<R> {
        self.sequence += 1;
        let queue = self.queues.get_mut(&id)?;
        queue.advance(now);
        let result = change(queue, &mut self.window);

        if let Some(is_limited) = queue.update_limit(now, &self.window)
            && let Some(queues) = self.limited_queues.get_mut(queue.method_id.bit().trailing_zeros() as usize)
        {
            *queues = if is_limited { *queues + 1 } else { *queues - 1 };
            self.limited =
                if *queues > 0 { self.limited | queue.method_id.bit() } else { self.limited & !queue.method_id.bit() };
        }
        Some(result)
    }
}

impl Period {
    const fn is_reported(self, now: Micros) -> bool {
        self.last - self.first >= MIN_OVERLOAD && now - self.last < OVERLOAD_RETENTION
    }
}
