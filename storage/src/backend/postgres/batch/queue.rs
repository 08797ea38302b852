//! Decides which requests form the next batch, and how many batches are in flight. It performs no I/O.
//!
//! Normally one batch is in flight, and the requests that arrive meanwhile form the next. Another sender starts only if
//! a full batch is waiting, if all senders are stalled, or if the database is far away.
//!
//! In a *shared* queue, a batch spans the workers of Citus. A small one costs almost as much as a full one, so such a
//! queue waits longer for requests, and sends fewer batches at once.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::caller::budget::Budget;

/// The weight of a full batch.
pub(super) const BATCH_WEIGHT: usize = 1 << 12;

/// The time after which a sender that waits for a connection or a response no longer holds up the queue.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_millis(50);

/// The same in a shared queue. By then a worker that hangs has left the queue, and cannot block the second batch too.
pub(in crate::backend::postgres) const SHARED_STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// One batch may be in flight for each 400 µs of round-trip time. A request to a distant database then need not wait
/// for the response to another, and that database gets no more transactions per second than a near one.
const ROUND_TRIP_PER_BATCH: Duration = Duration::from_micros(400);
const MAX_OVERLAPPING: usize = 8;

/// The linger time is the queueing delay of the database, times the number of members divided by this, up to a limit.
const MEMBERS_PER_LINGER: usize = 6;
const MAX_LINGER_FACTOR: u32 = 3;

/// A shared queue lingers for the time of its last batch divided by this, up to a limit.
const SHARED_LINGER_DIVISOR: u32 = 5;
const MAX_SHARED_LINGER: Duration = Duration::from_millis(50);

pub(super) struct Queued<T> {
    pub(super) item: T,
    pub(super) weight: usize,
    pub(super) budget: Budget,
}

pub(super) struct BatchQueue<T> {
    /// Parts of failed batches, which are sent first and as they are.
    retries: Vec<Vec<Queued<T>>>,
    waiting: VecDeque<Queued<T>>,
    /// The total weight of `waiting`.
    weight: usize,
    senders: Vec<SenderState>,
    next_sender: u64,
    /// The number of batches that may be in flight even if they are not full.
    overlapping: usize,
    is_shared: bool,
    latency: Latency,
    /// The last batch had several requests, or others arrived while it was in flight.
    is_busy: bool,
    /// A task is enforcing the deadlines.
    pub(super) is_watched: bool,
    /// Why the last attempt to connect has failed.
    pub(super) last_error: Option<String>,
}

struct SenderState {
    id: u64,
    /// Since when it has been waiting for a connection, or for a response.
    since: Instant,
    has_batch: bool,
}

/// The recent response times of batches.
struct Latency {
    last: Duration,
    average: Duration,
    /// Rises slowly, in case the database has moved.
    lowest: Duration,
}

impl Latency {
    fn record(&mut self, time: Duration) {
        self.last = time;
        self.average = (self.average * 7 + time.min(STALL_TIMEOUT)) / 8;
        self.lowest = (self.lowest + self.lowest / 256).min(time).min(STALL_TIMEOUT);
    }
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self {
            retries: Vec::new(),
            waiting: VecDeque::new(),
            weight: 0,
            senders: Vec::new(),
            next_sender: 0,
            overlapping: 1,
            is_shared: false,
            latency: Latency { last: Duration::ZERO, average: Duration::ZERO, lowest: STALL_TIMEOUT },
            is_busy: false,
            is_watched: false,
            last_error: None,
        }
    }
}

impl<T> BatchQueue<T> {
    pub(super) fn shared() -> Self {
        Self { is_shared: true, ..Self::default() }
    }

    /// Returns the first request of the next batch.
    pub(super) fn peek(&self) -> Option<&T> {
        self.retries.last().map_or(self.waiting.front(), |batch| batch.first()).map(|request| &request.item)
    }

    pub(super) fn push(&mut self, request: Queued<T>) {
        self.weight += request.weight;
        self.waiting.push_back(request);
    }

    /// Queues the two halves of a failed batch.
    pub(super) fn bisect(&mut self, mut batch: Vec<Queued<T>>) {
        let second = batch.split_off(batch.len() / 2);
        self.retries.extend([second, batch].into_iter().filter(|half| !half.is_empty()));
    }

    /// Takes the next batch for a sender.
    pub(super) fn take(&mut self, sender: u64, now: Instant) -> Vec<Queued<T>> {
        self.last_error = None;
        if let Some(state) = self.senders.iter_mut().find(|state| state.id == sender) {
            state.since = now;
            state.has_batch = true;
        }
        if let Some(batch) = self.retries.pop() {
            return batch;
        }

        let mut batch = Vec::new();
        let mut weight = 0;
        while let Some(request) = self.waiting.pop_front_if(|request| weight + request.weight <= BATCH_WEIGHT) {
            weight += request.weight;
            batch.push(request);
        }
        self.weight -= weight;
        self.is_busy = batch.len() > 1;
        batch
    }

    /// Removes the requests that meet a condition.
    pub(super) fn remove(&mut self, condition: impl Fn(&Queued<T>) -> bool) -> Vec<Queued<T>> {
        let mut removed = Vec::from(extract(&mut self.waiting, &condition));
        self.weight -= removed.iter().map(|request| request.weight).sum::<usize>();
        for batch in &mut self.retries {
            removed.extend(batch.extract_if(.., |request| condition(request)));
        }
        self.retries.retain(|batch| !batch.is_empty());
        removed
    }

    /// Returns the id of a new sender if one is needed.
    pub(super) fn add_sender(&mut self, now: Instant, max_senders: usize) -> Option<u64> {
        if self.senders.len() >= max_senders || !self.needs_sender(now) {
            return None;
        }
        self.next_sender += 1;
        self.senders.push(SenderState { id: self.next_sender, since: now, has_batch: false });
        Some(self.next_sender)
    }

    /// Returns whether a sender that has finished its batch is needed for another. If not, it is removed.
    pub(super) fn keeps_sender(&mut self, id: u64, now: Instant) -> bool {
        if let Some(sender) = self.senders.iter().find(|sender| sender.id == id && sender.has_batch) {
            self.latency.record(now - sender.since);
        }
        self.is_busy |= !self.is_empty();
        self.remove_sender(id);
        let is_needed = self.needs_sender(now);
        if is_needed {
            self.senders.push(SenderState { id, since: now, has_batch: false });
        }
        is_needed
    }

    /// Returns how long a sender waits for more requests before it takes the next batch.
    ///
    /// The more members share a load, the smaller are their batches, and the more it costs the database. So they wait
    /// while it responds more slowly than it can, provided that there are concurrent requests to wait for.
    ///
    /// A shared queue waits for the callers of its last batch. Otherwise a few requests would form the next one, and
    /// large and small batches would alternate.
    pub(super) fn linger(&self, members: usize) -> Duration {
        let factor = u32::try_from(members / MEMBERS_PER_LINGER).unwrap_or(u32::MAX).min(MAX_LINGER_FACTOR);
        let linger = if self.is_shared {
            (self.latency.last / SHARED_LINGER_DIVISOR).min(MAX_SHARED_LINGER)
        } else {
            (self.latency.average.saturating_sub(self.latency.lowest) * factor).min(STALL_TIMEOUT / 2)
        };
        let enough = if self.is_shared { BATCH_WEIGHT } else { BATCH_WEIGHT / 4 };
        let is_useful = self.is_busy && self.weight < enough && self.retries.is_empty();
        // Tokio's timers cannot wait for less.
        if is_useful && linger >= Duration::from_millis(1) { linger } else { Duration::ZERO }
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        let parts = round_trip.as_micros() / ROUND_TRIP_PER_BATCH.as_micros();
        self.overlapping = usize::try_from(parts).unwrap_or(usize::MAX).clamp(1, MAX_OVERLAPPING);
    }

    pub(super) fn remove_sender(&mut self, id: u64) {
        self.senders.retain(|sender| sender.id != id);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.senders.is_empty() && self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.retries.is_empty()
    }

    fn needs_sender(&self, now: Instant) -> bool {
        let stall_timeout = if self.is_shared { SHARED_STALL_TIMEOUT } else { STALL_TIMEOUT };
        let active = || self.senders.iter().filter(|sender| now - sender.since < stall_timeout);
        let full_batches = self.weight / BATCH_WEIGHT + self.retries.len() / 2;
        let available = active().filter(|sender| !sender.has_batch).count();
        let overlapping = if self.is_shared { 1 } else { self.overlapping };
        let may_overlap = available == 0 && active().count() < overlapping;
        !self.is_empty() && (may_overlap || full_batches > available)
    }
}

fn extract<T>(queue: &mut VecDeque<T>, condition: impl Fn(&T) -> bool) -> VecDeque<T> {
    if !queue.iter().any(&condition) {
        return VecDeque::new();
    }
    let (extracted, rest) = queue.drain(..).partition(condition);
    *queue = rest;
    extracted
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Queues requests of which 16 fill a batch.
    fn push(queue: &mut BatchQueue<usize>, items: std::ops::Range<usize>) {
        for item in items {
            queue.push(Queued { item, weight: BATCH_WEIGHT / 16, budget: Budget::current() });
        }
    }

    fn take(queue: &mut BatchQueue<usize>, sender: u64, now: Instant) -> Vec<usize> {
        queue.take(sender, now).into_iter().map(|request| request.item).collect()
    }

    #[test]
    fn second_sender_needs_a_full_batch_or_a_stall() {
        let mut queue = BatchQueue::default();
        let now = Instant::now();
        push(&mut queue, 0..1);
        assert_eq!(queue.add_sender(now, 3), Some(1));
        assert_eq!(take(&mut queue, 1, now), [0]);
        push(&mut queue, 1..16);
        assert_eq!(queue.add_sender(now, 3), None);
        push(&mut queue, 16..18);
        assert_eq!([queue.add_sender(now, 3), queue.add_sender(now, 3)], [Some(2), None]);
        assert_eq!(take(&mut queue, 2, now), Vec::from_iter(1..17));
        assert!(!queue.keeps_sender(2, now), "the first sender takes the rest");
        assert_eq!(
            [queue.add_sender(now + STALL_TIMEOUT, 1), queue.add_sender(now + STALL_TIMEOUT, 3)],
            [None, Some(3)]
        );
    }

    #[test]
    fn batches_overlap_as_far_as_the_database_is_away() {
        let in_flight = |round_trip| {
            let mut queue = BatchQueue::default();
            let now = Instant::now();
            queue.set_round_trip(round_trip);
            let mut batches = 0;
            for request in 0..10 {
                push(&mut queue, request..request + 1);
                let Some(sender) = queue.add_sender(now, 10) else { continue };
                assert_eq!(queue.add_sender(now, 10), None, "one sender takes all that waits");
                batches += usize::from(!take(&mut queue, sender, now).is_empty());
            }
            batches
        };
        assert_eq!([MILLISECOND / 2, MILLISECOND, MILLISECOND * 100].map(in_flight), [1, 2, MAX_OVERLAPPING]);
    }

    #[test]
    fn shared_queue_overlaps_only_after_a_long_stall() {
        let mut queue = BatchQueue::shared();
        let now = Instant::now();
        queue.set_round_trip(MILLISECOND * 100);
        push(&mut queue, 0..1);
        let sender = queue.add_sender(now, 3).unwrap();
        take(&mut queue, sender, now);
        push(&mut queue, 1..2);
        assert_eq!(queue.add_sender(now + SHARED_STALL_TIMEOUT - MILLISECOND, 3), None);
        assert_eq!(queue.add_sender(now + SHARED_STALL_TIMEOUT, 3), Some(2));
    }

    #[test]
    fn shared_queue_lingers_unless_idle_or_full() {
        let linger = |requests, latency: u32| {
            let mut queue = BatchQueue::shared();
            let now = Instant::now();
            push(&mut queue, 0..requests);
            let sender = queue.add_sender(now, 1).unwrap();
            take(&mut queue, sender, now);
            queue.keeps_sender(sender, now + MILLISECOND * latency);
            queue.linger(1).as_millis()
        };
        assert_eq!([linger(2, 100), linger(31, 100), linger(2, 900)], [20, 20, 50]);
        assert_eq!([linger(1, 100), linger(32, 100)], [0; 2]);
    }

    #[test]
    fn only_busy_members_of_a_slowed_database_linger() {
        let linger = |members, requests, latencies: [u32; 2]| {
            let mut queue = BatchQueue::default();
            let mut now = Instant::now();
            for round in 0..40 {
                push(&mut queue, 0..requests);
                let sender = queue.add_sender(now, 1).unwrap();
                take(&mut queue, sender, now);
                now += MILLISECOND * latencies[usize::from(round > 0)];
                queue.keeps_sender(sender, now);
            }
            queue.linger(members).as_millis()
        };
        assert_eq!(linger(20, 2, [1, 4]), 8);
        assert_eq!([linger(3, 2, [1, 4]), linger(20, 1, [1, 4]), linger(20, 2, [4, 4])], [0; 3]);
    }
}
