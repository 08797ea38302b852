//! A topic whose subscribers and messages are stored. This module is shared by the crates of Gristmill and is not a
//! stable API.
//!
//! The topic is a grain that numbers its messages and appends the durable ones to a log. Each subscriber stores the
//! number of the last message that it has handled, in the commit of that turn. Deliveries are therefore ordinary calls,
//! which may be lost, repeated or reordered: the subscriber [admits](Published::admit) only the next message.
//!
//! ```text
//!  publisher ──durable call──► Log ──a window of Published──► subscriber: state and position in one commit
//!                               ▲                                  │
//!                               └───────────── Report ◄────────────┘
//! ```
//!
//! # Guarantees
//! - A subscriber commits each durable message once, in order, either with its handler's turn or as a dead letter.
//! - The handler of any other message runs at most once, in the same order.
//! - Each subscriber has its own position, window and backoff, so none waits for another.
//! - A message is stored once, and removed when all subscribers have passed it.
//!
//! The [`Log`] stores no positions. A new activation begins at the oldest stored message, and a subscriber that is
//! further ahead says so. While messages are stored, a scheduled call reactivates the topic after a crash.
//!
//! # Driving
//! Each method runs in a turn of the topic's grain, and adds to its transaction. The work of a [`Step`] may begin only
//! once that turn and all earlier ones are stored. Times are milliseconds since 1970.

mod delivery;
mod format;
mod subscriber;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::{DecodeError, Message as _};

use self::delivery::Cursor;
pub use self::delivery::{Delivery, Event, Outcome, Report, Source};
use self::format::Head;
pub use self::format::{Entry, Publish, Published, RESUME, Subscription, entry_rows, subscriber_rows};
pub use self::subscriber::{Admission, SubscriberKeys};
use crate::transaction::{Limit, NewData, Outgoing, RowChange, Rows, StoredCall, Transaction};

/// The maximum number of subscribers.
pub const MAX_SUBSCRIBERS: usize = super::Config::lan().max_subscribers;

/// The number of calls that all subscribers share. Each may have at least one in flight.
const SHARED_WINDOW: usize = 4_096;

/// The maximum number of calls in flight to one subscriber.
const MAX_WINDOW: usize = 128;

/// The limits on the latest messages in memory. Older ones are read from the log, or are lost if they are not durable.
const MAX_TAIL: usize = if cfg!(test) { 8 } else { 16_384 };
const MAX_TAIL_BYTES: usize = 16 * 1024 * 1024;

/// The number of messages that are passed on to streams together. They must fit into the buffer of a stream.
const MAX_BROADCAST: usize = 256;

/// The number of messages that one step removes from the log.
const MAX_TRIM: u64 = 1_000;

/// The number of reports that one step takes. Each may remove a row, and a turn has a limit on those.
const MAX_REPORTS: usize = 4_096;

/// How soon a topic with stored messages is reactivated after a crash.
const RESUME_INTERVAL: u64 = 2_000;

/// The state of one topic. See the [module](self).
#[derive(Debug)]
pub struct Log {
    topic: ClusterIdentity,
    /// The number of the latest message. The first has 1.
    last: u64,
    /// The numbers that the log may have rows for.
    stored: Range<u64>,
    /// By the key of their row.
    subscribers: BTreeMap<Bytes, Cursor>,
    /// Consecutive messages up to `last`.
    tail: VecDeque<Arc<Entry>>,
    tail_bytes: usize,
    /// The number of deliveries that have begun.
    deliveries: u64,
    /// The last message that was passed on to streams.
    broadcast: u64,
    is_broadcasting: bool,
    /// This activation has scheduled [`RESUME`], which has not run yet.
    is_resume_scheduled: bool,
}

/// The work that follows a [`step`](Log::step).
#[derive(Debug, Default)]
pub struct Step {
    /// Each must be answered with a [`Report`].
    pub deliveries: Vec<Delivery>,
    /// Messages for the streams. If there are any, [`broadcast_ended`](Log::broadcast_ended) must follow.
    pub broadcast: Vec<Arc<Entry>>,
    /// What to log.
    pub events: Vec<Event>,
    /// When the next step is due, even if nothing happens.
    pub next: Option<u64>,
    /// Nothing is in flight or left to do, until the next message.
    pub is_idle: bool,
}

/// A subscriber was not added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    /// The topic is full.
    #[error("a topic has at most {MAX_SUBSCRIBERS} subscribers")]
    Full,
    /// The turn is full.
    #[error(transparent)]
    Limit(#[from] Limit),
}

impl Log {
    /// Restores a topic from its record, which is empty for a new one, and from its [`subscriber_rows`].
    ///
    /// # Errors
    /// The record or a row is malformed.
    pub fn new(topic: ClusterIdentity, record: Bytes, subscribers: Rows) -> Result<Self, DecodeError> {
        let Head { last, first_stored, end_of_stored } = Head::decode(record)?;
        let stored = first_stored..end_of_stored;
        let passed = if stored.is_empty() { last } else { stored.start.saturating_sub(1) };
        let cursor = |(key, row)| Ok((key, Cursor::new(Subscription::decode(row)?, passed)));
        Ok(Self {
            topic,
            last,
            stored,
            subscribers: subscribers.into_iter().map(cursor).collect::<Result<_, DecodeError>>()?,
            tail: VecDeque::new(),
            tail_bytes: 0,
            deliveries: 0,
            broadcast: last,
            is_broadcasting: false,
            is_resume_scheduled: false,
        })
    }

    /// The subscribed grains.
    pub fn subscribers(&self) -> impl Iterator<Item = &ClusterIdentity> {
        self.subscribers.values().map(|cursor| &cursor.subscription.grain)
    }

    /// Whether the log has messages.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.stored.is_empty()
    }

    /// Adds a subscriber, which begins with the next message. An existing one keeps its position.
    ///
    /// # Errors
    /// See [`SubscribeError`].
    pub fn subscribe<S>(&mut self, new: Subscription, turn: &mut Transaction<S>) -> Result<(), SubscribeError> {
        let key = format::subscriber_key(&self.topic, &new.grain);
        let is_full = self.subscribers.len() >= MAX_SUBSCRIBERS;
        let subscription = match self.subscribers.get_mut(&key) {
            Some(cursor) => cursor.renew(new).encode_to_vec(),
            None if is_full => return Err(SubscribeError::Full),
            None => {
                let cursor = Cursor::new(Subscription { start: self.last, ..new }, self.last);
                self.subscribers.entry(key.clone()).or_insert(cursor).subscription.encode_to_vec()
            }
        };
        self.save(turn);
        Ok(turn.change_row(key, RowChange::Set(subscription.into()))?)
    }

    /// Removes a subscriber, with the messages that it has not handled.
    ///
    /// # Errors
    /// The turn is full.
    pub fn unsubscribe<S>(&mut self, grain: &ClusterIdentity, turn: &mut Transaction<S>) -> Result<(), Limit> {
        let key = format::subscriber_key(&self.topic, grain);
        if self.subscribers.remove(&key).is_some() {
            turn.change_row(key, RowChange::Clear)?;
        }
        Ok(())
    }

    /// Numbers messages, and stores those that are durable. Without subscribers, nothing is stored.
    ///
    /// # Errors
    /// The turn is full.
    pub fn publish<S>(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        now: u64,
        turn: &mut Transaction<S>,
    ) -> Result<(), Limit> {
        let has_subscribers = !self.subscribers.is_empty();
        for entry in entries {
            self.last += 1;
            let entry = Entry { number: self.last, published: now, ..entry };
            if entry.is_durable && has_subscribers {
                let first = if self.has_backlog() { self.stored.start } else { self.last };
                self.stored = first..self.last + 1;
                let row = RowChange::Set(entry.encode_to_vec().into());
                turn.change_row(format::entry_key(&self.topic, self.last), row)?;
            }
            self.tail_bytes += entry.encoded_len();
            self.tail.push_back(Arc::new(entry));
            while self.tail.len() > MAX_TAIL || self.tail_bytes > MAX_TAIL_BYTES {
                self.forget_oldest();
            }
        }
        if has_subscribers {
            // Subscribers store these numbers, so they must never be used again.
            self.save(turn);
        }
        self.schedule_resume(now, turn)
    }

    /// Handles the scheduled call [`RESUME`].
    ///
    /// # Errors
    /// The turn is full.
    pub fn resume<S>(&mut self, now: u64, turn: &mut Transaction<S>) -> Result<(), Limit> {
        self.is_resume_scheduled = false;
        self.schedule_resume(now, turn)
    }

    /// Records that the streams have received or missed the last [`Step::broadcast`].
    pub const fn broadcast_ended(&mut self) {
        self.is_broadcasting = false;
    }

    /// Takes reports of deliveries, removes what all subscribers have passed, and begins the next deliveries.
    ///
    /// # Errors
    /// The turn is full.
    pub fn step<S>(&mut self, reports: &mut Vec<Report>, now: u64, turn: &mut Transaction<S>) -> Result<Step, Limit> {
        let mut step = Step::default();
        for report in reports.drain(..reports.len().min(MAX_REPORTS)) {
            self.apply_report(report, now, &mut step, turn)?;
        }
        self.deliver(now, &mut step);
        if !self.is_broadcasting {
            self.begin_broadcast(&mut step);
        }

        let passed = self.subscribers.values().map(|cursor| cursor.position).fold(self.last, u64::min);
        while self.tail.front().is_some_and(|oldest| oldest.number <= passed.min(self.broadcast)) {
            self.forget_oldest();
        }
        self.trim(passed, turn)?;

        if !reports.is_empty() || self.has_backlog() && self.stored.start <= passed {
            step.next = Some(now);
        }
        step.is_idle = passed == self.last && !self.has_backlog() && !self.is_broadcasting;
        if step.is_idle {
            self.tail.shrink_to_fit();
        }
        Ok(step)
    }

    fn apply_report<S>(
        &mut self,
        report: Report,
        now: u64,
        step: &mut Step,
        turn: &mut Transaction<S>,
    ) -> Result<(), Limit> {
        let key = report.key.clone();
        let Some(cursor) = self.subscribers.get_mut(&key) else { return Ok(()) };
        let is_subscribed = cursor.apply(report, self.last, now, &mut step.events);
        if !is_subscribed {
            self.subscribers.remove(&key);
            turn.change_row(key, RowChange::Clear)?;
        }
        Ok(())
    }

    fn begin_broadcast(&mut self, step: &mut Step) {
        step.broadcast = delivery::cached(&self.tail, self.broadcast, MAX_BROADCAST);
        self.broadcast = step.broadcast.last().map_or(self.last, |entry| entry.number);
        self.is_broadcasting = !step.broadcast.is_empty();
    }

    fn deliver(&mut self, now: u64, step: &mut Step) {
        let window = (SHARED_WINDOW / self.subscribers.len().max(1)).clamp(1, MAX_WINDOW);
        let first_cached = self.tail.front().map_or(self.last + 1, |oldest| oldest.number);
        for (key, cursor) in &mut self.subscribers {
            if cursor.in_flight.is_some() || cursor.position >= self.last {
                continue;
            }
            if cursor.retry_at > now {
                step.next = Some(step.next.map_or(cursor.retry_at, |next| next.min(cursor.retry_at)));
                continue;
            }
            let stored = self.stored.start.max(cursor.position + 1)..self.stored.end.min(first_cached);
            let source = if stored.is_empty() {
                cursor.skip_to(first_cached - 1, &mut step.events);
                Source::Cached(delivery::cached(&self.tail, cursor.position, cursor.window(window)))
            } else {
                let keys = format::entry_key(&self.topic, stored.start)..format::entry_key(&self.topic, stored.end);
                Source::Stored { keys, limit: cursor.window(window), last: stored.end - 1 }
            };
            if cursor.position < self.last {
                self.deliveries += 1;
                step.deliveries.push(cursor.begin(self.deliveries, key.clone(), source));
            }
        }
    }

    fn trim<S>(&mut self, passed: u64, turn: &mut Transaction<S>) -> Result<(), Limit> {
        let end = self.stored.end.min(passed + 1).min(self.stored.start + MAX_TRIM);
        if self.stored.start < end {
            for number in self.stored.start..end {
                turn.change_row(format::entry_key(&self.topic, number), RowChange::Clear)?;
            }
            self.stored.start = end;
            self.save(turn);
        }
        Ok(())
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.tail.pop_front() {
            self.tail_bytes -= oldest.encoded_len();
        }
    }

    fn save<S>(&self, turn: &mut Transaction<S>) {
        let head = Head { last: self.last, first_stored: self.stored.start, end_of_stored: self.stored.end };
        turn.save(NewData::Saved { schema: 1, data: head.encode_to_vec().into() }, Vec::new());
    }

    fn schedule_resume<S>(&mut self, now: u64, turn: &mut Transaction<S>) -> Result<(), Limit> {
        if self.has_backlog() && !self.is_resume_scheduled {
            self.is_resume_scheduled = true;
            let id = u128::from(now) << 64 | u128::from(self.last);
            let call = StoredCall::new(&self.topic, RESUME, Bytes::new(), id);
            let call = StoredCall { sent: now, due: now + RESUME_INTERVAL, sender: Some(self.topic.clone()), ..call };
            turn.push(Outgoing::Schedule(StoredCall::hash_of_name(RESUME), call))?;
        }
        Ok(())
    }
}
