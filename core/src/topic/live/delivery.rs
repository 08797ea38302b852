//! The messages that a topic sends to one subscriber, and how its answers become a report.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::format::{Context, Publication, Report};
use crate::backoff::Backoff;
use crate::topic::log::{Entry, LiveNumber, MessageOutcome, Published, Subscription};

/// The maximum number of calls in flight to one grain.
const MAX_WINDOW: u32 = 128;

/// The time that a delivery should take at most. A member that shuts down waits for it.
const TARGET_DURATION: Duration = Duration::from_millis(500);

/// The backoff after a delivery without progress, which doubles up to the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(800));

/// What the driver of a topic has to do.
#[derive(Debug, Default)]
pub struct Work {
    /// Each must be answered with a [`Report`], to whichever activation the topic has by then.
    pub deliveries: Vec<Delivery>,
    /// What to log.
    pub losses: Vec<Loss>,
    /// Read the stored subscriptions.
    pub loads_subscribers: bool,
}

/// Messages that a subscriber has missed, or may have.
#[derive(Debug, PartialEq, Eq)]
pub struct Loss {
    /// A grain or a node.
    pub subscriber: String,
    /// The number of messages.
    pub count: u64,
    /// The cause.
    pub error: String,
}

/// Consecutive messages for one subscriber.
#[derive(Debug)]
pub struct Delivery {
    /// `None` for a node.
    pub subscription: Option<Subscription>,
    /// At least one.
    pub messages: Vec<Publication>,
    /// The report if no message is delivered.
    pub(super) unsent: Report,
    /// The number of deliveries in a row that have made no progress.
    pub(super) stalls: u32,
}

impl Loss {
    pub(super) fn new(subscriber: &str, count: u64, error: impl Into<String>) -> Self {
        Self { subscriber: subscriber.replace('\0', "/"), count, error: error.into() }
    }
}

impl Delivery {
    /// The id of the subscriber, if that is a node.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.unsent.subscriber
    }

    /// The calls to send to a grain concurrently, in this order.
    #[must_use]
    pub fn calls(&self, topic: &ClusterIdentity, subscription: &Subscription) -> Vec<Published> {
        let Report { epoch, passed, .. } = self.unsent;
        let mut calls = Vec::new();
        let mut after = 0;
        for message in &self.messages {
            let number = after.max(passed).saturating_add(1);
            let Context { metadata, trace } = Context::decode(&*message.context).unwrap_or_default();
            let id = Bytes::from([epoch.to_be_bytes(), number.to_be_bytes()].concat());
            let entry = Entry { message: message.json.clone(), metadata, trace, id: Some(id), ..Entry::default() };
            let live = Some(LiveNumber { epoch, number });
            calls.push(Published { after, live, ..Published::new(topic, subscription, entry) });
            after = number;
        }
        calls
    }

    /// The report with the outcome of each message. Adds the missed ones to `losses`.
    #[must_use]
    pub fn report(&self, outcomes: &[MessageOutcome], duration: Duration, losses: &mut Vec<Loss>) -> Report {
        let is_unreachable = matches!(outcomes.first(), Some(MessageOutcome::Unreached(_)));
        let is_final = |outcome: &MessageOutcome| match outcome {
            MessageOutcome::Early | MessageOutcome::Defer | MessageOutcome::Unsubscribed => false,
            MessageOutcome::Unreached(_) => is_unreachable,
            _ => true,
        };
        let count = outcomes.iter().rposition(is_final).map_or(0, |last| last + 1);

        let mut errors = outcomes.iter().take(count).filter_map(error_of);
        if let Some(first) = errors.next() {
            losses.push(Loss::new(&self.unsent.subscriber, 1 + errors.count() as u64, first));
        }
        Report {
            passed: self.unsent.passed.saturating_add(count as u64),
            window: if is_unreachable { MAX_WINDOW } else { self.next_window(count, duration) },
            is_unsubscribed: outcomes.last() == Some(&MessageOutcome::Unsubscribed),
            ..self.unsent.clone()
        }
    }

    /// How long to hold back a report, which starts the next delivery.
    #[must_use]
    pub fn backoff(&self, report: &Report) -> Option<Duration> {
        let is_stalled = report.passed == self.unsent.passed && !report.is_unsubscribed;
        is_stalled.then(|| BACKOFF.delay(self.stalls))
    }

    fn next_window(&self, passed: usize, duration: Duration) -> u32 {
        let in_time = passed as u128 * TARGET_DURATION.as_micros() / duration.as_micros().max(1);
        let accepted = if passed == self.messages.len() { self.unsent.window.into() } else { passed as u128 };
        u32::try_from(in_time.min(2 * accepted)).unwrap_or(MAX_WINDOW).min(MAX_WINDOW)
    }
}

fn error_of(outcome: &MessageOutcome) -> Option<&str> {
    match outcome {
        MessageOutcome::Handled | MessageOutcome::Unsubscribed => None,
        MessageOutcome::Refused(error)
        | MessageOutcome::Failed(error)
        | MessageOutcome::Unanswered(error)
        | MessageOutcome::Unreached(error) => Some(error),
        MessageOutcome::Passed(_) | MessageOutcome::Early | MessageOutcome::Defer => {
            Some("the subscriber has skipped it")
        }
    }
}
