//! A window of messages for one subscriber, and the report of its answers.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::{Attempt, Entry, Published, Subscription};
use crate::transaction::Rows;

/// The size of a delivery at which it takes no further message.
const MAX_BYTES: usize = 256 * 1024;

/// Consecutive messages for one subscriber.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The subscriber.
    pub subscription: Arc<Subscription>,
    /// Where the messages are.
    pub source: Source,
    pub(super) id: u64,
    pub(super) key: Bytes,
    pub(super) attempt: Attempt,
    pub(super) rejection: Option<String>,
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
pub enum MessageOutcome {
    /// The handler has run, and its turn is committed.
    Handled,
    /// The subscriber has committed all messages up to this one.
    Passed(u64),
    /// It did not run, because an earlier message is missing or the subscriber is busy.
    Early,
    /// It did not run, and must be deferred.
    Defer,
    /// The grain is not subscribed, or was deleted.
    Unsubscribed,
    /// The handler returned a permanent error.
    Refused(String),
    /// The handler returned another error.
    Failed(String),
    /// There was no answer. The handler may have run.
    Unanswered(String),
    /// It did not reach the subscriber.
    Unreached(String),
}

/// The result of a [`Delivery`].
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub(super) id: u64,
    pub(super) key: Bytes,
    pub(super) is_rejection: bool,
    /// The subscriber has committed all messages up to this one.
    pub(super) passed: Option<u64>,
    /// The number of messages whose handler has succeeded.
    pub(super) handled: usize,
    /// The messages after `passed`.
    pub(super) remaining: Vec<(Entry, MessageOutcome)>,
    /// When the last message of the delivery was published.
    pub(super) published: Option<u64>,
    /// Why the messages could not be read.
    pub(super) read_error: Option<String>,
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
            let attempt = if entry.is_durable { self.attempt } else { Attempt::First };
            let published = Published::new(topic, &self.subscription, entry);
            calls.push(Published { after, rejection: self.rejection.clone(), attempt: attempt.into(), ..published });
            after = number;
        }
        Ok(calls)
    }

    /// The report with the outcome of each of the [`calls`](Self::calls).
    #[must_use]
    pub fn report(&self, calls: &[Published], outcomes: Vec<MessageOutcome>) -> Report {
        let mut report = self.empty_report();
        if let Source::Stored { last, .. } = &self.source
            && calls.is_empty()
        {
            // The range had only messages that are not durable.
            report.passed = Some(*last);
        }
        for (Published { entry, .. }, outcome) in calls.iter().zip(outcomes) {
            match outcome {
                MessageOutcome::Handled => {
                    report.handled += 1;
                    report.passed = report.passed.max(Some(entry.number));
                }
                MessageOutcome::Passed(number) => report.passed = report.passed.max(Some(number)),
                outcome => report.remaining.push((entry.clone(), outcome)),
            }
        }
        report.published = calls.last().map(|call| call.entry.published);
        report.remaining.retain(|(entry, _)| Some(entry.number) > report.passed);
        report
    }

    /// The report if the messages could not be read.
    #[must_use]
    pub fn unread(&self, error: String) -> Report {
        Report { read_error: Some(error), ..self.empty_report() }
    }

    fn empty_report(&self) -> Report {
        Report { id: self.id, key: self.key.clone(), is_rejection: self.rejection.is_some(), ..Report::default() }
    }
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
