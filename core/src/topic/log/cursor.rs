//! The topic's side of one subscriber: its position, the delivery in flight, and what follows a failure.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::delivery::{Delivery, MessageOutcome, Report, Source};
use super::format::{Attempt, Entry, Published, Subscription};
use crate::transaction::{StoredCall, truncated};
use crate::wall_time;
use crate::work::retry;

/// The maximum number of calls in flight to one subscriber.
const MAX_WINDOW: usize = 128;

/// The time that a delivery should take at most. It is a third of the deadline of its calls.
const TARGET_DURATION: Duration = Duration::from_secs(10);

/// The delay before a message that has not run is sent again. It grows while the subscriber is unreachable.
const MIN_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(5);

/// The minimum delay if the handler may have run.
const UNANSWERED_DELAY: Duration = Duration::from_secs(1);

/// The time without an answer after which a message is deferred.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The length to which the reason of a dead letter is truncated.
const MAX_REASON_BYTES: usize = 4_096;

/// Something that an operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)] // the fields describe the subscriber
pub enum Event {
    /// A durable message is delivered again after `backoff`. `backlog` messages wait for the grain.
    Retried { grain: ClusterIdentity, error: String, backoff: Duration, backlog: u64 },
    /// A message is still deferred. `backlog` messages wait for the grain.
    Blocked { grain: ClusterIdentity, backlog: u64 },
    /// The grain has missed `count` messages that are not durable.
    Missed { grain: ClusterIdentity, error: String, count: u64 },
}

/// What the topic has to store after a report.
#[derive(Debug)]
pub(super) enum Decision {
    Unsubscribe,
    Defer(Box<Entry>, Cause),
    /// A probe has shown that the subscriber has passed its deferred message.
    EndDeferral,
}

/// Why a message is deferred.
#[derive(Debug)]
pub(super) enum Cause {
    Failed(String),
    /// The subscriber is unreachable, slow or hung, which is no failure of its handler.
    Silent(String),
    Requested,
}

/// What a cursor needs of its topic to apply a report.
pub(super) struct Context<'a> {
    /// The number of the latest message.
    pub(super) last: u64,
    pub(super) now: u64,
    pub(super) events: &'a mut Vec<Event>,
}

/// The progress of one subscriber.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) subscription: Arc<Subscription>,
    /// No message up to this one has to be delivered again.
    pub(super) position: u64,
    pub(super) in_flight: Option<u64>,
    pub(super) retry_at: u64,
    /// When the message at or just after the position was published, as of the last report.
    pub(super) published: Option<u64>,
    /// When the latest delivery began.
    began: u64,
    window: usize,
    /// The grain has subscribed again since the delivery began, so [`MessageOutcome::Unsubscribed`] may be out of date.
    is_renewed: bool,
    /// The messages up to this one may have crashed a process. 0 once a handler has run again.
    suspect_until: u64,
    /// The failures of the handler since its last success.
    failures: u32,
    /// The number of probes for the deferred message.
    probes: u32,
    /// When the first of consecutive deliveries without an answer began.
    silent_since: Option<u64>,
    /// The next message becomes a dead letter, for this reason.
    rejection: Option<String>,
}

impl Cursor {
    /// An earlier activation may have sent the messages after `passed`, up to `last`.
    pub(super) fn new(subscription: Subscription, passed: u64, last: u64) -> Self {
        Self {
            position: subscription.start.max(passed),
            subscription: Arc::new(subscription),
            in_flight: None,
            retry_at: 0,
            published: None,
            began: 0,
            window: 1,
            is_renewed: false,
            suspect_until: last,
            failures: 0,
            probes: 0,
            silent_since: None,
            rejection: None,
        }
    }

    /// Whether the next message is a durable call of the subscriber.
    pub(super) fn is_deferred(&self) -> bool {
        self.subscription.deferred > self.position
    }

    /// The time between two probes. The first one follows the first attempt of the durable call.
    pub(super) fn probe_interval(&self) -> Duration {
        retry::backoff(self.subscription.grain.identity.as_bytes(), self.probes.saturating_add(2))
    }

    /// Takes the handler of a repeated subscription. Returns `true` if the deferred message must be cancelled, because
    /// it names the previous handler.
    pub(super) fn renew(&mut self, new: Subscription) -> bool {
        let is_same_handler = self.subscription.method == new.method && self.subscription.argument == new.argument;
        let cancels = self.is_deferred() && !is_same_handler;
        let deferred = if cancels { self.position } else { self.subscription.deferred };
        self.subscription = Arc::new(Subscription { start: self.subscription.start, deferred, ..new });
        self.is_renewed = true;
        if cancels {
            self.in_flight = None;
            self.retry_at = 0;
        }
        cancels
    }

    /// The size of the next delivery.
    pub(super) fn window(&self, limit: usize) -> usize {
        if self.attempt() == Attempt::First && self.rejection.is_none() { self.window.min(limit) } else { 1 }
    }

    pub(super) fn begin(&mut self, id: u64, key: Bytes, source: Source, now: u64) -> Delivery {
        self.in_flight = Some(id);
        self.began = now;
        self.is_renewed = false;
        let subscription = Arc::clone(&self.subscription);
        Delivery { subscription, source, id, key, attempt: self.attempt(), rejection: self.rejection.take() }
    }

    /// Passes messages that are neither in memory nor stored.
    pub(super) fn skip_to(&mut self, position: u64, events: &mut Vec<Event>) {
        if self.position < position {
            self.miss("the subscriber is too far behind".into(), position - self.position, events);
            self.position = position;
        }
    }

    /// Returns the durable call for a message, and begins to wait for it.
    pub(super) fn defer(
        &mut self,
        topic: &ClusterIdentity,
        entry: Entry,
        cause: Cause,
        context: &mut Context<'_>,
    ) -> StoredCall {
        let now = context.now;
        self.position = entry.number.saturating_sub(1);
        let subscription = Arc::make_mut(&mut self.subscription);
        subscription.start = self.position;
        subscription.deferred = entry.number;
        self.probes = 0;
        self.schedule_probe(now);

        let mut call =
            Published::new(topic, &self.subscription, entry).into_deferred_call(&self.subscription.grain, now);
        // Also without a failure, because the sweeper may pass an earlier time before the call is stored.
        let backoff = retry::backoff(&call.id, 1);
        call.next = wall_time::after(now, backoff);
        match cause {
            Cause::Failed(error) => {
                call.failures = 1;
                call.last_error = truncated(&error).into();
                context.events.push(self.retried(error, backoff, context.last));
            }
            Cause::Silent(error) => call.last_error = truncated(&error).into(),
            Cause::Requested => {}
        }
        call
    }

    /// Continues after the deferred message, with the number of times that the handler has failed in a row.
    pub(super) fn end_deferral(&mut self, failures: u32) {
        let start = self.position.max(self.subscription.deferred);
        let subscription = Subscription { start, ..Subscription::clone(&self.subscription) };
        *self = Self { failures, ..Self::new(subscription, start, start) };
    }

    pub(super) fn apply(&mut self, report: Report, context: &mut Context<'_>) -> Option<Decision> {
        self.in_flight.take_if(|id| *id == report.id)?;
        let was_deferred = self.is_deferred();
        self.advance(&report, context);
        if was_deferred && !self.is_deferred() {
            self.end_deferral(self.failures);
            return Some(Decision::EndDeferral);
        }
        if let Some(error) = report.read_error {
            self.retry(error, MIN_DELAY, context);
            return None;
        }

        let mut is_first = report.passed.is_none();
        for (entry, outcome) in report.remaining {
            if matches!(outcome, MessageOutcome::Unanswered(_)) && entry.is_durable {
                self.suspect_until = entry.number;
            }
            match outcome {
                MessageOutcome::Refused(error)
                | MessageOutcome::Failed(error)
                | MessageOutcome::Unanswered(error)
                | MessageOutcome::Unreached(error)
                    if !entry.is_durable =>
                {
                    self.position = entry.number;
                    self.miss(error, 1, context.events);
                    is_first = false;
                }
                // The window was longer than the subscriber, its mailbox or the deadline allows.
                MessageOutcome::Early | MessageOutcome::Unanswered(_) | MessageOutcome::Unreached(_) if !is_first => {
                    break;
                }
                // The handler has not run, so the commit has failed.
                MessageOutcome::Refused(error) | MessageOutcome::Failed(error) if report.is_rejection => {
                    return self.decide(entry, MessageOutcome::Unanswered(error), context);
                }
                outcome => return self.decide(entry, outcome, context),
            }
        }
        None
    }

    fn attempt(&self) -> Attempt {
        if self.rejection.is_some() {
            Attempt::First
        } else if self.is_deferred() {
            Attempt::Probe
        } else if self.position < self.suspect_until {
            Attempt::Repeated
        } else {
            Attempt::First
        }
    }

    /// Applies the successful part of a report.
    fn advance(&mut self, report: &Report, context: &Context<'_>) {
        self.resize_window(report, wall_time::between(self.began, context.now));
        self.published = report.remaining.first().map(|(entry, _)| entry.published).or(report.published);
        let Some(passed) = report.passed else { return };
        self.position = self.position.max(passed.min(context.last));
        self.silent_since = None;
        if report.handled > 0 {
            self.suspect_until = 0;
        }
        // After a dead letter, the next message that is too old gets one attempt.
        if !report.is_rejection {
            self.failures = 0;
        }
    }

    /// The window at most doubles, so that each crash halves the distance to a poison message.
    fn resize_window(&mut self, report: &Report, duration: Duration) {
        let accepted = if report.remaining.is_empty() { self.window } else { report.handled };
        let target = wall_time::millis(TARGET_DURATION);
        let in_time = (report.handled as u64 * target).div_ceil(wall_time::millis(duration).max(1));
        let in_time = usize::try_from(in_time).unwrap_or(MAX_WINDOW);
        self.window = in_time.min(2 * accepted).clamp(1, MAX_WINDOW);
    }

    /// Decides on the first message that the subscriber has not passed.
    fn decide(&mut self, entry: Entry, outcome: MessageOutcome, context: &mut Context<'_>) -> Option<Decision> {
        let now = context.now;
        let defer = |entry, cause| Some(Decision::Defer(Box::new(entry), cause));
        let is_silent = self.silence(now) >= SILENCE_TIMEOUT;
        match outcome {
            MessageOutcome::Handled | MessageOutcome::Passed(_) => {}
            MessageOutcome::Unsubscribed if take(&mut self.is_renewed) => {}
            MessageOutcome::Unsubscribed => return Some(Decision::Unsubscribe),
            MessageOutcome::Defer => return defer(entry, Cause::Requested),
            MessageOutcome::Refused(error) => self.reject(error),
            MessageOutcome::Failed(error) if retry::has_message_expired(entry.published, self.failures, now) => {
                self.reject(error)
            }
            MessageOutcome::Failed(error) => {
                self.failures = self.failures.saturating_add(1);
                if !self.is_deferred() {
                    return defer(entry, Cause::Failed(error));
                }
                // A member of version 0.1.2 runs the handler for each probe.
                self.schedule_probe(now);
                context.events.push(self.retried(error, wall_time::between(now, self.retry_at), context.last));
            }
            _ if self.is_deferred() => {
                self.schedule_probe(now);
                let backlog = context.last.saturating_sub(self.position);
                context.events.push(Event::Blocked { grain: self.subscription.grain.clone(), backlog });
            }
            MessageOutcome::Early => {
                self.silent_since = None;
                self.retry_at = wall_time::after(now, MIN_DELAY);
            }
            MessageOutcome::Unanswered(error) | MessageOutcome::Unreached(error) if is_silent => {
                return defer(entry, Cause::Silent(error));
            }
            MessageOutcome::Unanswered(error) => self.retry(error, UNANSWERED_DELAY, context),
            MessageOutcome::Unreached(error) => self.retry(error, MIN_DELAY, context),
        }
        None
    }

    fn reject(&mut self, mut error: String) {
        error.truncate(error.floor_char_boundary(MAX_REASON_BYTES));
        self.rejection = Some(error);
    }

    /// Waits as long as the subscriber has been silent, which doubles the delay with each attempt.
    fn retry(&mut self, error: String, min_delay: Duration, context: &mut Context<'_>) {
        self.silent_since.get_or_insert(self.began);
        let delay = self.silence(context.now).clamp(min_delay, MAX_DELAY);
        self.retry_at = wall_time::after(context.now, delay);
        context.events.push(self.retried(error, delay, context.last));
    }

    fn silence(&self, now: u64) -> Duration {
        wall_time::between(self.silent_since.unwrap_or(self.began), now)
    }

    fn schedule_probe(&mut self, now: u64) {
        self.probes = self.probes.saturating_add(1);
        self.retry_at = wall_time::after(now, self.probe_interval());
    }

    fn retried(&self, error: String, backoff: Duration, last: u64) -> Event {
        let backlog = last.saturating_sub(self.position);
        Event::Retried { grain: self.subscription.grain.clone(), error, backoff, backlog }
    }

    fn miss(&self, error: String, count: u64, events: &mut Vec<Event>) {
        events.push(Event::Missed { grain: self.subscription.grain.clone(), error, count });
    }
}
