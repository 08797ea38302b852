//! Decides which requests form the next batch, and how many batches are in flight. It performs no I/O.
//!
//! Normally one batch is in flight, and the requests that arrive meanwhile form the next. Another sender starts only if
//! a full batch is waiting, or if all senders are stalled.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::caller::budget::Budget;
use crate::caller::priority::Priority;

/// The weight of a full batch.
pub(super) const FULL: usize = 1 << 12;

/// The time after which a sender that waits for a connection or a response no longer holds up the queue.
pub(super) const STALL: Duration = Duration::from_millis(50);

pub(super) struct Queued<T> {
    pub(super) item: T,
    pub(super) weight: usize,
    pub(super) budget: Budget,
    pub(super) background: Option<Arc<Priority>>,
}

pub(super) struct BatchQueue<T> {
    /// Parts of failed batches, which are sent first and as they are.
    retries: Vec<Vec<Queued<T>>>,
    foreground: VecDeque<Queued<T>>,
    background: VecDeque<Queued<T>>,
    /// The total weight of `foreground` and `background`.
    weight: usize,
    senders: Vec<SenderState>,
    next_sender: u64,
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

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        let (retries, foreground, background, senders) = Default::default();
        Self {
            retries,
            foreground,
            background,
            weight: 0,
            senders,
            next_sender: 0,
            is_watched: false,
            last_error: None,
        }
    }
}

impl<T> Queued<T> {
    fn is_background(&self) -> bool {
        self.background.as_ref().is_some_and(|priority| !priority.is_raised())
    }
}

impl<T> BatchQueue<T> {
    pub(super) fn push(&mut self, request: Queued<T>) {
        self.weight += request.weight;
        if request.is_background() { &mut self.background } else { &mut self.foreground }.push_back(request);
    }

    /// Queues the two halves of a failed batch.
    pub(super) fn bisect(&mut self, mut batch: Vec<Queued<T>>) {
        let second = batch.split_off(batch.len() / 2);
        self.retries.extend([second, batch].into_iter().filter(|half| !half.is_empty()));
    }

    /// Takes the next batch for a sender. Background work gets half of it, and more only if nothing else is waiting.
    pub(super) fn take(&mut self, sender: u64, now: Instant) -> Vec<Queued<T>> {
        self.last_error = None;
        self.senders.iter_mut().filter(|it| it.id == sender).for_each(|it| (it.since, it.has_batch) = (now, true));
        if let Some(batch) = self.retries.pop() {
            return batch;
        }
        let (mut batch, mut weight) = (Vec::new(), 0);
        for (is_background, limit) in [(true, FULL / 2), (false, FULL), (true, FULL)] {
            let queue = if is_background { &mut self.background } else { &mut self.foreground };
            while let Some(request) = queue.pop_front_if(|request| weight + request.weight <= limit) {
                weight += request.weight;
                batch.push(request);
            }
        }
        self.weight -= weight;
        batch
    }

    /// Removes the requests whose budget meets a condition.
    pub(super) fn remove(&mut self, condition: impl Fn(&Budget) -> bool) -> Vec<Queued<T>> {
        let mut removed = Vec::new();
        for queue in [&mut self.foreground, &mut self.background] {
            removed.extend(extract(queue, |request| condition(&request.budget)));
        }
        self.weight -= removed.iter().map(|request| request.weight).sum::<usize>();
        for batch in &mut self.retries {
            removed.extend(batch.extract_if(.., |request| condition(&request.budget)));
        }
        self.retries.retain(|batch| !batch.is_empty());
        removed
    }

    /// Moves background work to the foreground if a caller has begun to wait for it.
    pub(super) fn promote(&mut self) {
        self.foreground.extend(extract(&mut self.background, |request| !request.is_background()));
    }

    /// Returns the id of a new sender if one is needed.
    pub(super) fn add_sender(&mut self, now: Instant, max_senders: usize) -> Option<u64> {
        (self.senders.len() < max_senders && self.needs_sender(now)).then(|| {
            self.next_sender += 1;
            self.senders.push(SenderState { id: self.next_sender, since: now, has_batch: false });
            self.next_sender
        })
    }

    /// Returns whether a sender that has finished its batch is needed for another. If not, it is removed.
    pub(super) fn keeps_sender(&mut self, id: u64, now: Instant) -> bool {
        self.remove_sender(id);
        let is_needed = self.needs_sender(now);
        self.senders.extend(is_needed.then_some(SenderState { id, since: now, has_batch: false }));
        is_needed
    }

    pub(super) fn remove_sender(&mut self, id: u64) {
        self.senders.retain(|sender| sender.id != id);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.senders.is_empty() && self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.foreground.is_empty() && self.background.is_empty() && self.retries.is_empty()
    }

    fn needs_sender(&self, now: Instant) -> bool {
        let active = || self.senders.iter().filter(|sender| now - sender.since < STALL);
        let full_batches = self.weight / FULL + self.retries.len() / 2;
        !self.is_empty() && (active().next().is_none() || full_batches > active().filter(|it| !it.has_batch).count())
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
