//! The topic's side of one subscriber: its position, the delivery in flight, and what follows a failure.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::{Entry, Published, Subscription};
use crate::transaction::Rows;

/// The size of a delivery at which it takes no further message.
const MAX_BYTES: usize = 256 * 1024;

/// The first and the longest backoff after a handler has failed, as for a durable call.
const FAILED_BACKOFF: Range<u64> = 1_000..10 * 60 * 1_000;

/// The same if the subscriber was not reached.
const UNREACHED_BACKOFF: Range<u64> = 100..5_000;

/// A message becomes a dead letter once it is this old, and its handler has failed [`MIN_FAILURES`] times in a row.
const MAX_AGE: u64 = 24 * 60 * 60 * 1_000;
const MIN_FAILURES: u32 = 10;

/// The length to which the reason of a dead letter is truncated.
const MAX_REASON_BYTES: usize = 4_096;

/// Consecutive messages for one subscriber.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The subscriber.
    pub subscription: Arc<Subscription>,
    /// Where the messages are.
    pub source: Source,
    id: u64,
    key: Bytes,
    rejection: Option<String>,
}

/// The messages of a [`Delivery`].
#[derive(Debug, Clone)]
pub enum Source {
    /// They are in memory.
    Cached(Vec<Arc<Entry>>),
    /// They are the first rows of a range.
    Stored {
        /// The range.
        keys: Range<Bytes>,
        /// The maximum number of rows.
        limit: usize,
        /// The last number in the range.
        last: u64,
    },
}

/// The result of one [`Published`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The subscriber has committed all messages up to this one.
    Passed(u64),
    /// It did not run, because an earlier message is missing.
    Early,
    /// The grain is not subscribed, or was deleted.
    Unsubscribed,
    /// The handler returned a permanent error.
    Refused(String),
    /// The handler returned another error.
    Failed(String),
    /// There was no answer. The handler may have run.
    Unreached(String),
}

/// The result of a [`Delivery`].
#[derive(Debug, Clone)]
pub struct Report {
    id: u64,
    pub(super) key: Bytes,
    outcomes: Vec<(Sent, Outcome)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Sent {
    number: u64,
    is_durable: bool,
    published: u64,
    is_rejection: bool,
}

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the fields describe the subscriber
pub enum Event {
    /// A durable message is delivered again after `backoff` milliseconds. `backlog` messages wait for the grain.
    Retried { grain: ClusterIdentity, error: String, backoff: u64, backlog: u64 },
    /// The grain has missed `count` messages that are not durable.
    Missed { grain: ClusterIdentity, error: String, count: u64 },
}

/// The progress of one subscriber.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) subscription: Arc<Subscription>,
    /// No message up to this one has to be delivered again.
    pub(super) position: u64,
    pub(super) in_flight: Option<u64>,
    pub(super) retry_at: u64,
    /// The grain has subscribed again since the delivery began, so [`Outcome::Unsubscribed`] may be out of date.
    is_renewed: bool,
    /// The failures of the handler, and the attempts without an answer, since the last success.
    failures: u32,
    unreached: u32,
    /// The next message becomes a dead letter, for this reason.
    rejection: Option<String>,
}

impl Delivery {
    /// The calls to send concurrently, in this order. `rows` are those of [`Source::Stored`].
    ///
    /// # Errors
    /// A row is malformed.
    pub fn calls(&self, topic: &ClusterIdentity, rows: Rows) -> Result<Vec<Published>, prost::DecodeError> {
        let entries = match &self.source {
            Source::Cached(entries) => entries.iter().map(|entry| Entry::clone(entry)).collect(),
            Source::Stored { .. } => {
                rows.into_iter().map(|(_, row)| Entry::decode(row)).collect::<Result<Vec<_>, _>>()?
            }
        };

        let mut after = 0;
        let mut bytes = 0;
        let mut calls = Vec::new();
        for entry in entries {
            if bytes >= MAX_BYTES {
                break;
            }
            bytes += entry.encoded_len();
            let number = entry.number;
            calls.push(Published {
                topic: topic.clone(),
                entry,
                after,
                method: self.subscription.method.clone(),
                argument: self.subscription.argument.clone(),
                rejection: self.rejection.clone(),
            });
            after = number;
        }
        Ok(calls)
    }

    /// The report with the outcome of each of the [`calls`](Self::calls).
    #[must_use]
    pub fn report(&self, calls: &[Published], outcomes: Vec<Outcome>) -> Report {
        let sent = calls.iter().map(|Published { entry, rejection, .. }| Sent {
            number: entry.number,
            is_durable: entry.is_durable,
            published: entry.published,
            is_rejection: rejection.is_some(),
        });
        let outcomes = match self.source {
            // The range had only messages that are not durable.
            Source::Stored { last, .. } if calls.is_empty() => [(Sent::default(), Outcome::Passed(last))].into(),
            _ => sent.zip(outcomes).collect(),
        };
        Report { id: self.id, key: self.key.clone(), outcomes }
    }

    /// The report if the messages could not be read.
    #[must_use]
    pub fn unread(&self, error: String) -> Report {
        let outcomes = [(Sent { is_durable: true, ..Sent::default() }, Outcome::Unreached(error))].into();
        Report { id: self.id, key: self.key.clone(), outcomes }
    }
}

impl Cursor {
    pub(super) fn new(subscription: Subscription, passed: u64) -> Self {
        Self {
            position: subscription.start.max(passed),
            subscription: Arc::new(subscription),
            in_flight: None,
            retry_at: 0,
            is_renewed: false,
            failures: 0,
            unreached: 0,
            rejection: None,
        }
    }

    /// Takes the handler of a repeated subscription, and returns the new row.
    pub(super) fn renew(&mut self, new: Subscription) -> &Subscription {
        self.is_renewed = true;
        self.subscription = Arc::new(Subscription { start: self.subscription.start, ..new });
        &self.subscription
    }

    /// The size of the next delivery. After a failure, later messages would only be early.
    pub(super) const fn window(&self, usual: usize) -> usize {
        if self.failures > 0 || self.unreached > 0 || self.rejection.is_some() { 1 } else { usual }
    }

    pub(super) fn begin(&mut self, id: u64, key: Bytes, source: Source) -> Delivery {
        self.in_flight = Some(id);
        self.is_renewed = false;
        Delivery { subscription: Arc::clone(&self.subscription), source, id, key, rejection: self.rejection.take() }
    }

    /// Passes messages that are neither in memory nor stored.
    pub(super) fn skip_to(&mut self, position: u64, events: &mut Vec<Event>) {
        if self.position < position {
            events.push(Event::Missed {
                grain: self.subscription.grain.clone(),
                error: "the subscriber is too far behind".into(),
                count: position - self.position,
            });
            self.position = position;
        }
    }

    /// Returns `false` if the subscription has ended. `last` is the latest message of the topic.
    pub(super) fn apply(&mut self, report: Report, last: u64, now: u64, events: &mut Vec<Event>) -> bool {
        if self.in_flight.take_if(|id| *id == report.id).is_none() {
            return true;
        }
        let grain = self.subscription.grain.clone();
        for (index, (sent, outcome)) in report.outcomes.into_iter().enumerate() {
            let (error, backoff) = match outcome {
                Outcome::Passed(number) => {
                    self.position = self.position.max(number.min(last));
                    // After a dead letter, the next message that is too old gets one attempt.
                    if !sent.is_rejection {
                        self.failures = 0;
                    }
                    self.unreached = 0;
                    continue;
                }
                _ if (1..=self.position).contains(&sent.number) => continue,
                Outcome::Early => break,
                Outcome::Unsubscribed => return take(&mut self.is_renewed),
                Outcome::Refused(error) | Outcome::Failed(error) | Outcome::Unreached(error) if !sent.is_durable => {
                    self.position = sent.number;
                    events.push(Event::Missed { grain: grain.clone(), error, count: 1 });
                    continue;
                }
                // The window was longer than the mailbox or the deadline allows.
                Outcome::Unreached(_) if index > 0 => break,
                Outcome::Unreached(error) => (error, backoff(&mut self.unreached, UNREACHED_BACKOFF)),
                Outcome::Refused(error) | Outcome::Failed(error) if sent.is_rejection => {
                    (error, backoff(&mut self.failures, FAILED_BACKOFF))
                }
                Outcome::Failed(error)
                    if self.failures < MIN_FAILURES || now.saturating_sub(sent.published) < MAX_AGE =>
                {
                    (error, backoff(&mut self.failures, FAILED_BACKOFF))
                }
                Outcome::Refused(mut error) | Outcome::Failed(mut error) => {
                    error.truncate(error.floor_char_boundary(MAX_REASON_BYTES));
                    self.rejection = Some(error);
                    break;
                }
            };
            self.retry_at = now + backoff;
            events.push(Event::Retried { grain, error, backoff, backlog: last - self.position });
            break;
        }
        true
    }
}

/// Counts a failure, and returns the backoff, which doubles with each one.
fn backoff(failures: &mut u32, limits: Range<u64>) -> u64 {
    *failures = failures.saturating_add(1);
    (limits.start << (*failures - 1).min(16)).min(limits.end)
}

/// The messages in memory that follow a position, up to a number and up to the size of a delivery.
pub(super) fn cached(tail: &VecDeque<Arc<Entry>>, position: u64, limit: usize) -> Vec<Arc<Entry>> {
    let mut bytes = 0;
    let fits = |entry: &&Arc<Entry>| {
        let has_room = bytes < MAX_BYTES;
        bytes += entry.encoded_len();
        has_room
    };
    let first = tail.partition_point(|entry| entry.number <= position);
    tail.range(first..).take(limit).take_while(fits).cloned().collect()
}
