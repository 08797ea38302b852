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
//! - Each subscriber has its own position, window and retries, so none waits for another.
//! - A message is stored once, and removed when all subscribers have passed it.
//!
//! The [`Log`] stores no positions of healthy subscribers. A new activation begins at the oldest stored message, and a
//! subscriber that is further ahead says so. While messages are stored, a scheduled call reactivates the topic after a
//! crash.
//!
//! # Deferred messages
//! A durable message that fails, gets no answer or may have crashed a process is *deferred*: the topic writes it to the
//! schedule of its subscriber, and sends that grain no later message. It is then a durable call, with the same retries,
//! attempt markers and operator commands. The commit that ends the call notifies the topic.
//!
//! Version 0.1.2 can neither run such a call nor notify the topic. So the topic still sends the message at growing
//! intervals, as a *probe*, for which only that version runs the handler.
//!
//! # Driving
//! Each method runs in a turn of the topic's grain, and adds to its transaction. The work of a [`Step`] may begin only
//! once that turn and all earlier ones are stored. Points in time are milliseconds since 1970.
//!
//! # Boundaries of the guarantees
//! - The grain's other calls do not wait for the retry of a deferred message. Discarding that call does not undo a
//!   delivery that began before the deferral.
//! - A slow handler fails only at the `turn_timeout`. One that hangs blocks its grain, and its message is listed as
//!   `Waiting`.
//! - No handler or hook runs after the commit that ends a subscription. But a grain that subscribes again before the
//!   topic has noticed keeps its cursor, and may receive old messages.
//! - Numbers are unique only if the database loses no commit. Otherwise a subscriber may store the number of a message
//!   that the log has lost. The topic then gives that number to a new message, which the subscriber takes for a
//!   duplicate.

mod agenda;
mod backlog;
mod call;
mod cursor;
mod delivery;
mod format;
mod subscriber;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::{DecodeError, Message as _};

use self::agenda::{Agenda, Candidates};
pub use self::backlog::messages_after;
pub use self::cursor::Event;
use self::cursor::{Context, Cursor, Decision};
pub use self::delivery::{Delivery, MessageOutcome, Report, Source};
use self::format::Head;
pub use self::format::{
    Attempt, Entry, LiveNumber, Publish, Published, Subscription, Subscriptions, entry_rows, subscriber_rows,
};
pub use self::subscriber::{Admission, SubscriberState};
use crate::transaction::subscription::DeferralEnded;
pub use crate::transaction::subscription::{RESUME, SubscriberKeys};
use crate::transaction::{Limit, NewData, Outgoing, RowChange, Rows, StoredCall, Transaction};
use crate::wall_time;

/// The maximum number of subscribers.
pub const MAX_SUBSCRIBERS: usize = super::Config::lan().max_subscribers;

/// The number of calls that all subscribers share. Each may have at least one in flight.
const SHARED_WINDOW: usize = 4_096;

/// The limits on the latest messages in memory. Older ones are read from the log, or are lost if they are not durable.
const MAX_TAIL: usize = if cfg!(test) { 8 } else { 16_384 };
const MAX_TAIL_BYTES: usize = 16 * 1024 * 1024;

/// The number of messages that are passed on to streams together. They must fit into the buffer of a stream.
const MAX_BROADCAST: usize = 256;

/// The number of messages that one step removes from the log.
const MAX_TRIM: u64 = 1_000;

/// The number of reports that one step takes. Each may remove a row, and a turn has a limit on those.
const MAX_REPORTS: usize = 4_096;

/// The number of messages that one step defers or cancels. Each may have 64 KiB.
const MAX_DEFERRALS: usize = 128;

/// How soon a topic with stored messages is reactivated after a crash.
const RESUME_INTERVAL: Duration = Duration::from_secs(2);

/// The same if it only waits for deferred messages, whose end reactivates it anyway. While nothing
/// changes, the interval grows with that of the probes.
const WAITING_INTERVAL: Duration = Duration::from_secs(30);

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
    agenda: Agenda,
    /// Consecutive messages up to `last`.
    tail: VecDeque<Arc<Entry>>,
    tail_bytes: usize,
    /// The number of deliveries that have begun.
    deliveries: u64,
    /// The last message that was passed on to streams.
    broadcast: u64,
    is_broadcasting: bool,
    /// The time for which this activation has scheduled [`RESUME`], until that has run.
    resume_at: Option<u64>,
    /// The backlog has changed since [`RESUME`] last ran.
    has_changed: bool,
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
        let cursor = |(key, row)| Ok((key, Cursor::new(Subscription::decode(row)?, passed, last)));
        Ok(Self {
            topic,
            last,
            stored,
            subscribers: subscribers.into_iter().map(cursor).collect::<Result<_, DecodeError>>()?,
            agenda: Agenda::default(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            deliveries: 0,
            broadcast: last,
            is_broadcasting: false,
            resume_at: None,
            has_changed: false,
        })
    }

    /// The subscribed grains.
    pub fn subscribers(&self) -> impl Iterator<Item = &ClusterIdentity> {
        self.subscribers.values().map(|cursor| &cursor.subscription.grain)
    }

    /// The subscribed grains with their handlers.
    #[must_use]
    pub fn subscriptions(&self) -> Subscriptions {
        let subscriptions = self.subscribers.values().map(|cursor| Subscription::clone(&cursor.subscription));
        Subscriptions { subscriptions: subscriptions.collect() }
    }

    /// Whether the streams have received or missed all messages, so that later ones may take another way.
    #[must_use]
    pub const fn has_broadcast_all(&self) -> bool {
        self.broadcast == self.last && !self.is_broadcasting
    }

    /// Leaves it to the driver to pass the messages so far on to the streams.
    pub const fn skip_broadcast(&mut self) {
        self.broadcast = self.last;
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
        if let Some(cursor) = self.subscribers.get_mut(&key) {
            if cursor.renew(new) {
                cancel_deferred(cursor, turn)?;
                self.agenda.changed(key.clone());
            }
            store(key, cursor, turn)?;
        } else if self.subscribers.len() >= MAX_SUBSCRIBERS {
            return Err(SubscribeError::Full);
        } else {
            let cursor = Cursor::new(Subscription { start: self.last, ..new }, self.last, self.last);
            store(key.clone(), &cursor, turn)?;
            self.subscribers.insert(key, cursor);
        }
        self.save(turn);
        Ok(())
    }

    /// Removes a subscriber, with the messages that it has not handled.
    ///
    /// # Errors
    /// The turn is full.
    pub fn unsubscribe<S>(&mut self, grain: &ClusterIdentity, turn: &mut Transaction<S>) -> Result<(), Limit> {
        self.remove(format::subscriber_key(&self.topic, grain), turn)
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
                self.has_changed = true;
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
            // Subscribers store these numbers, so only a cleanup, which removes both, may reset them.
            self.save(turn);
        }
        self.schedule_resume(now, turn)
    }

    /// Handles the scheduled call [`RESUME`]. A step must follow if there is a backlog.
    ///
    /// # Errors
    /// The turn is full.
    pub fn resume<S>(&mut self, now: u64, turn: &mut Transaction<S>) -> Result<(), Limit> {
        self.resume_at = None;
        self.has_changed = false;
        self.schedule_resume(now, turn)
    }

    /// Lets a subscription continue after its deferred message. A step must follow.
    ///
    /// # Errors
    /// The turn is full.
    pub fn deferral_ended<S>(
        &mut self,
        ended: &DeferralEnded,
        now: u64,
        turn: &mut Transaction<S>,
    ) -> Result<(), Limit> {
        let key = format::subscriber_key(&self.topic, &ended.grain);
        if let Some(cursor) = self.subscribers.get_mut(&key)
            && cursor.is_deferred()
            && cursor.subscription.deferred == ended.number
        {
            cursor.end_deferral(ended.failures);
            self.has_changed = true;
            self.agenda.changed(key.clone());
            store(key, cursor, turn)?;
        }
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
        self.apply_reports(reports, now, &mut step, turn)?;
        self.schedule_resume(now, turn)?;
        self.deliver(now, &mut step);
        if !self.is_broadcasting {
            self.begin_broadcast(&mut step);
        }

        let passed = self.agenda.passed(&self.subscribers, self.last);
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
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        Ok(step)
    }

    /// Its cost is constant, so that it does not distort the tests of scaling.
    fn check_invariants(&self) {
        if let (Some(oldest), Some(newest)) = (self.tail.front(), self.tail.back()) {
            assert_eq!(newest.number, self.last, "the tail lacks the latest message");
            assert_eq!(newest.number - oldest.number + 1, self.tail.len() as u64, "the tail has a gap");
        }
        assert_eq!(self.tail.is_empty(), self.tail_bytes == 0, "the size of the tail is wrong");
        assert!(self.tail.len() <= MAX_TAIL && self.tail_bytes <= MAX_TAIL_BYTES, "the tail exceeds its limits");
        assert!(self.broadcast <= self.last, "the streams are ahead of the topic");
    }

    /// Takes as many reports as fit into the turn.
    fn apply_reports<S>(
        &mut self,
        reports: &mut Vec<Report>,
        now: u64,
        step: &mut Step,
        turn: &mut Transaction<S>,
    ) -> Result<(), Limit> {
        let mut context = Context { last: self.last, now, events: &mut step.events };
        let mut remaining = take(reports).into_iter();
        for report in remaining.by_ref().take(MAX_REPORTS) {
            self.apply_report(report, &mut context, turn)?;
            if turn.calls().len() >= MAX_DEFERRALS {
                break;
            }
        }
        *reports = remaining.collect();
        Ok(())
    }

    fn apply_report<S>(
        &mut self,
        report: Report,
        context: &mut Context<'_>,
        turn: &mut Transaction<S>,
    ) -> Result<(), Limit> {
        let key = report.key.clone();
        let Some(cursor) = self.subscribers.get_mut(&key) else { return Ok(()) };
        self.agenda.changed(key.clone());
        match cursor.apply(report, context) {
            None => Ok(()),
            Some(Decision::Unsubscribe) => self.remove(key, turn),
            Some(Decision::Defer(entry, cause)) => {
                turn.push(Outgoing::Defer(cursor.defer(&self.topic, *entry, cause, context)))?;
                store(key, cursor, turn)
            }
            Some(Decision::EndDeferral) => {
                cancel_deferred(cursor, turn)?;
                store(key, cursor, turn)
            }
        }
    }

    fn remove<S>(&mut self, key: Bytes, turn: &mut Transaction<S>) -> Result<(), Limit> {
        let Some(cursor) = self.subscribers.remove(&key) else { return Ok(()) };
        self.has_changed = true;
        // The next step replaces the call, whose backlog may name this grain.
        self.resume_at = None;
        // The topic or an operator may have written these rows while the grain was being deleted.
        if cursor.subscription.deferred > 0 {
            cancel_deferred(&cursor, turn)?;
            turn.change_row(SubscriberKeys::new(&cursor.subscription.grain, &self.topic).skipped(), RowChange::Clear)?;
        }
        turn.change_row(key, RowChange::Clear)
    }

    fn begin_broadcast(&mut self, step: &mut Step) {
        step.broadcast = delivery::cached(&self.tail, self.broadcast, MAX_BROADCAST);
        self.broadcast = step.broadcast.last().map_or(self.last, |entry| entry.number);
        self.is_broadcasting = !step.broadcast.is_empty();
    }

    fn deliver(&mut self, now: u64, step: &mut Step) {
        let window = (SHARED_WINDOW / self.subscribers.len().max(1)).max(1);
        let first_cached = self.tail.front().map_or(self.last + 1, |oldest| oldest.number);
        let candidates = self.agenda.take_candidates(self.last, now);
        let mut begin = |key: &Bytes, cursor: &mut Cursor| {
            if cursor.in_flight.is_some() || cursor.position >= self.last {
                return;
            }
            if cursor.retry_at > now {
                self.agenda.retries_at(cursor.retry_at);
                return;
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
                step.deliveries.push(cursor.begin(self.deliveries, key.clone(), source, now));
            }
        };
        match candidates {
            Candidates::All => {
                for (key, cursor) in &mut self.subscribers {
                    begin(key, cursor);
                }
            }
            Candidates::Only(keys) => {
                for key in keys {
                    if let Some(cursor) = self.subscribers.get_mut(&key) {
                        begin(&key, cursor);
                    }
                }
            }
        }
        // A later probe needs no timer, because a step follows each `RESUME`.
        step.next = self.agenda.first_retry.filter(|retry| wall_time::between(now, *retry) < WAITING_INTERVAL);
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
        let is_scheduled_within = |interval| self.resume_at.is_some_and(|at| at <= wall_time::after(now, interval));
        if !self.has_backlog() || is_scheduled_within(RESUME_INTERVAL) {
            return Ok(());
        }
        let interval = self.resume_interval();
        if is_scheduled_within(interval) {
            return Ok(());
        }

        let due = *self.resume_at.insert(wall_time::after(now, interval));
        let id = u128::from(now) << 64 | u128::from(self.last);
        let call = StoredCall::new(&self.topic, RESUME, Bytes::new(), id);
        let topic_backlog = backlog::of_slowest(&self.topic, self.subscribers.values(), &self.tail, self.last, now);
        let call = StoredCall { sent: now, due, sender: Some(self.topic.clone()), topic_backlog, ..call };
        turn.push(Outgoing::Schedule(StoredCall::hash_of_name(RESUME), call)).map(drop)
    }

    fn resume_interval(&self) -> Duration {
        if !self.only_waits() {
            return RESUME_INTERVAL;
        }
        if self.has_changed {
            return WAITING_INTERVAL;
        }
        let deferred = self.subscribers.values().filter(|cursor| cursor.is_deferred());
        deferred.map(Cursor::probe_interval).min().unwrap_or_default().max(WAITING_INTERVAL)
    }

    /// Whether no stored message can be delivered or removed until a deferred one has ended.
    fn only_waits(&self) -> bool {
        let is_served = |cursor: &Cursor| cursor.is_deferred() || cursor.position >= self.stored.end - 1;
        let needs_oldest = |cursor: &Cursor| cursor.position < self.stored.start;
        self.subscribers.values().all(is_served) && self.subscribers.values().any(needs_oldest)
    }
}

fn store<S>(key: Bytes, cursor: &Cursor, turn: &mut Transaction<S>) -> Result<(), Limit> {
    turn.change_row(key, RowChange::Set(cursor.subscription.encode_to_vec().into()))
}

fn cancel_deferred<S>(cursor: &Cursor, turn: &mut Transaction<S>) -> Result<(), Limit> {
    turn.push(Outgoing::CancelDeferred(cursor.subscription.grain.clone())).map(drop)
}
