//! The progress of a subscriber to which the topic sends its messages, one delivery at a time.

use prost::Message;

use super::buffer::{Buffer, count_within};
use super::delivery::{Delivery, Loss, Work};
use super::format::{Publication, Report};
use crate::topic::log::Subscription;

/// The size limit of a delivery.
const MAX_BYTES: usize = 256 * 1024;

/// How long a delivery waits for its report, which is lost if the previous member of the topic crashes. It exceeds the
/// deadline of the calls.
const REPORT_TICKS: u32 = 8;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Cursor {
    /// No message up to this one may be sent again.
    #[prost(uint64, tag = "1")]
    pub(super) position: u64,
    /// The number of messages in flight.
    #[prost(uint64, tag = "2")]
    in_flight: u64,
    /// The id of the latest delivery.
    #[prost(uint64, tag = "3")]
    delivery: u64,
    /// Its age.
    #[prost(uint32, tag = "4")]
    ticks: u32,
    #[prost(uint32, tag = "5")]
    pub(super) window: u32,
    #[prost(uint32, tag = "6")]
    stalls: u32,
}

/// The receiver of a delivery.
pub(super) struct Recipient<'a> {
    pub(super) key: &'a str,
    /// `None` for a node.
    pub(super) subscription: Option<&'a Subscription>,
    /// The number of messages that it takes at once.
    pub(super) window: u32,
}

impl Cursor {
    pub(super) fn new(position: u64) -> Self {
        Self { position, ..Self::default() }
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.in_flight > 0
    }

    /// Begins a delivery, unless one is in flight or there is no message.
    pub(super) fn dispatch(&mut self, recipient: &Recipient<'_>, buffer: &Buffer, work: &mut Work) {
        if self.is_busy() {
            return;
        }
        if self.position < buffer.dropped() {
            let count = buffer.dropped() - self.position;
            work.losses.push(Loss::new(recipient.key, count, "the subscriber is too far behind"));
            self.position = buffer.dropped();
        }

        let is_wanted = |message: &&Publication| recipient.subscription.is_none() || !message.is_for_streams_only;
        self.position += buffer.after(self.position).take_while(|message| !is_wanted(message)).count() as u64;
        let window = recipient.window.max(1);
        let wanted = buffer.after(self.position).take(window as usize).take_while(is_wanted);
        let count = count_within(wanted.clone(), MAX_BYTES);
        if count == 0 {
            return;
        }

        self.in_flight = count as u64;
        self.delivery = self.delivery.wrapping_add(1);
        self.ticks = 0;
        let unsent = Report {
            epoch: buffer.end().epoch,
            subscriber: recipient.key.into(),
            delivery: self.delivery,
            passed: self.position,
            window,
            is_unsubscribed: false,
        };
        let subscription = recipient.subscription.cloned();
        let messages = wanted.take(count).cloned().collect();
        work.deliveries.push(Delivery { subscription, messages, unsent, stalls: self.stalls });
    }

    /// Returns `false` if the report is not that of the delivery in flight.
    pub(super) fn apply(&mut self, report: &Report) -> bool {
        if !self.is_busy() || report.delivery != self.delivery {
            return false;
        }
        self.stalls = if report.passed > self.position { 0 } else { self.stalls.saturating_add(1) };
        self.position = self.position.max(report.passed);
        self.window = report.window;
        self.in_flight = 0;
        true
    }

    /// Passes all messages up to this one.
    pub(super) fn skip_to(&mut self, position: u64) {
        self.position = self.position.max(position);
    }

    pub(super) fn tick(&mut self, key: &str, work: &mut Work) {
        self.ticks = self.ticks.saturating_add(1);
        if self.is_busy() && self.ticks > REPORT_TICKS {
            work.losses.push(Loss::new(key, self.in_flight, "the outcome of a delivery is unknown"));
            self.position = self.position.saturating_add(self.in_flight);
            self.in_flight = 0;
        }
    }
}
