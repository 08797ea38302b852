//! The streams of typed topics on this node. Those of one topic share its messages, and each has its own queue.
//!
//! Lock order: the table, a feed, a queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use gristmill_core::topic::live::{MAX_BYTES, MAX_MESSAGES};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::call::request_error::RequestError;
use crate::runtime::hash::ConcurrentMap;
use crate::runtime::sync::lock;

/// By the name of the topic.
pub(crate) type Feeds = ConcurrentMap<String, Arc<Feed>>;

/// The streams of one topic.
#[derive(Default)]
pub(crate) struct Feed {
    /// By their numbers.
    queues: Mutex<BTreeMap<u64, Arc<StreamQueue>>>,
    /// The outcome of the first request to the topic.
    pub(crate) opened: SetOnce<Result<(), RequestError>>,
    /// Cancelled when the last stream is dropped.
    pub(crate) unused: CancellationToken,
}

/// The unread messages of one stream. At its limits, it drops the oldest.
pub(crate) struct StreamQueue {
    number: u64,
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    items: VecDeque<Item>,
    messages: usize,
    bytes: usize,
    missed: u64,
    is_closed: bool,
    reader: Option<Waker>,
}

pub(crate) enum Item {
    Messages(Arc<SharedBatch>),
    /// The number of messages that are missing here. No two are adjacent.
    Gap(u64),
}

#[derive(Default)]
pub(crate) struct SharedBatch {
    pub(crate) messages: Vec<Bytes>,
    bytes: usize,
}

impl Feed {
    pub(crate) fn add(&self) -> Arc<StreamQueue> {
        let mut queues = lock(&self.queues);
        let number = queues.last_key_value().map_or(0, |(last, _)| last + 1);
        let queue = Arc::new(StreamQueue { number, state: Mutex::default() });
        queues.insert(number, Arc::clone(&queue));
        queue
    }

    /// Returns `true` if it was the last.
    pub(crate) fn remove(&self, queue: &StreamQueue) -> bool {
        let mut queues = lock(&self.queues);
        queues.remove(&queue.number);
        queues.is_empty()
    }

    /// Returns the number of messages that slow streams have lost to make room.
    pub(crate) fn push(&self, messages: Vec<Bytes>) -> u64 {
        if messages.is_empty() {
            return 0;
        }
        let batch = Arc::new(SharedBatch { bytes: messages.iter().map(Bytes::len).sum(), messages });
        let mut dropped = 0;
        self.change_each(|queue| dropped += queue.push(Arc::clone(&batch)));
        dropped
    }

    pub(crate) fn record_missed(&self, count: u64) {
        if count > 0 {
            self.change_each(|queue| queue.push_gap(count));
        }
    }

    pub(crate) fn close(&self) {
        self.change_each(|queue| queue.is_closed = true);
    }

    fn change_each(&self, mut change: impl FnMut(&mut QueueState)) {
        let mut readers = Vec::new();
        for queue in lock(&self.queues).values() {
            let mut state = lock(&queue.state);
            change(&mut state);
            readers.extend(state.reader.take());
        }
        for reader in readers {
            reader.wake();
        }
    }
}

impl StreamQueue {
    pub(crate) fn missed(&self) -> u64 {
        lock(&self.state).missed
    }

    pub(crate) fn poll_item(&self, context: &Context<'_>) -> Poll<Option<Item>> {
        let mut state = lock(&self.state);
        let item = state.pop();
        if item.is_some() || state.is_closed {
            return Poll::Ready(item);
        }
        state.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl QueueState {
    /// Returns the number of messages that it has dropped.
    fn push(&mut self, batch: Arc<SharedBatch>) -> u64 {
        self.messages += batch.messages.len();
        self.bytes += batch.bytes;
        self.items.push_back(Item::Messages(batch));
        if self.is_over_limit() { self.drop_oldest() } else { 0 }
    }

    fn push_gap(&mut self, count: u64) {
        self.missed = self.missed.saturating_add(count);
        match self.items.back_mut() {
            Some(Item::Gap(gap)) => *gap = gap.saturating_add(count),
            _ => self.items.push_back(Item::Gap(count)),
        }
    }

    /// Replaces the oldest items with one gap. Returns the number of messages among them.
    fn drop_oldest(&mut self) -> u64 {
        let mut dropped = 0;
        let mut earlier_gaps = 0_u64;
        while (self.is_over_limit() || matches!(self.items.front(), Some(Item::Gap(_))))
            && let Some(oldest) = self.pop()
        {
            match oldest {
                Item::Messages(batch) => dropped += batch.messages.len() as u64,
                Item::Gap(count) => earlier_gaps = earlier_gaps.saturating_add(count),
            }
        }
        self.items.push_front(Item::Gap(earlier_gaps.saturating_add(dropped)));
        self.missed = self.missed.saturating_add(dropped);
        dropped
    }

    const fn is_over_limit(&self) -> bool {
        self.messages > MAX_MESSAGES || self.bytes > MAX_BYTES
    }

    fn pop(&mut self) -> Option<Item> {
        let item = self.items.pop_front()?;
        if let Item::Messages(batch) = &item {
            self.messages -= batch.messages.len();
            self.bytes -= batch.bytes;
        }
        Some(item)
    }
}
