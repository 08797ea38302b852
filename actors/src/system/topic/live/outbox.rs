//! Batches a node's messages for each live topic. One batch is in flight at a time, which keeps them in order.
//!
//! A message waits for about the request timeout at most. If that of a turn is dropped, the topic tells its readers.
//!
//! A turn queues its messages after its commit. Its reply then waits for the topic, so that no later call overtakes
//! them. That wait lasts at most a second or half of the remaining time. It is skipped if the topic is already a second
//! late, or if the change is written behind. The grain's next turn never waits.

use std::borrow::Cow;
use std::fmt::Display;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::departure::Activity;
use gristmill_core::topic::live::Publication;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::compat;
use super::sender::{BACKOFF, Sender, lost_with_member};
use crate::call::request_error::RequestError;
use crate::grain::GrainContext;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::topics::outbox::{Outbox, Queue, Queued, STALL_TIMEOUT, Source};
use crate::node::topics::work::{TopicWork, WorkGuard};
use crate::persistence::{CommitStatus, OpenTurn};
use crate::runtime::timer::deadline_in;
use crate::system::topic::protocol::max_call_bytes;
use crate::telemetry::losses::MessageLoss;

/// How long an empty queue is kept. It is well within the time for which the topic remembers a publisher.
const LINGER: Duration = Duration::from_secs(10);

/// A reader takes the batches of this many publishers at once, so that it keeps up with them.
const BATCHES_PER_READ: usize = 8;

/// An attempt gets at least this fraction of the request timeout. Behind a backlog, each would expire otherwise.
const MIN_ATTEMPT_DIVISOR: u32 = 10;

/// Selects one of the outboxes of a node.
#[derive(Clone, Copy)]
pub(crate) enum Route {
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only typed topics publish directly"))]
    Direct,
    /// From a stored topic.
    Relay,
}

/// Empties the queue of one topic.
struct SendTask {
    node: Arc<Node>,
    route: Route,
    topic: String,
    sender: Sender,
    /// Taken from the queue, and not yet accepted.
    batch: Vec<Queued>,
    has_unreported_loss: bool,
    /// Set while the topic expects further messages of turns.
    open: Option<WorkGuard>,
    has_queue: bool,
}

impl Route {
    pub(crate) fn push(self, node: &Arc<Node>, topic: &str, message: Publication, source: Source) {
        let deadline = deadline_in(node.config.request_timeout);
        self.change_queue(node, topic, |queue| queue.push(Queued { message, deadline, source }));
    }

    /// Queues a message once the running turn is confirmed. If its commit is in doubt, the readers are told instead.
    pub(crate) fn push_after(
        self,
        turn: &mut OpenTurn,
        grain: &GrainContext,
        topic: Cow<'static, str>,
        message: Publication,
    ) {
        let node = Arc::clone(grain.cluster().original_node());
        let work = node.topics.work.begin(TopicWork::Publication(grain.activation()));
        let source = Source::Turn { _work: work, reply: Some(turn.delay_reply()) };
        turn.after_verdict(move |status| match status {
            CommitStatus::Confirmed => self.push(&node, &topic, message, source),
            CommitStatus::InDoubt | CommitStatus::Moved => self.change_queue(&node, &topic, |queue| queue.lost += 1),
        });
    }

    fn change_queue(self, node: &Arc<Node>, topic: &str, change: impl FnOnce(&mut Queue)) {
        let queues = &self.outbox(node).queues;
        let mut is_new = false;
        let mut queue = queues.get_mut(topic).unwrap_or_else(|| {
            let entry = queues.entry(topic.into());
            is_new = matches!(entry, dashmap::Entry::Vacant(_));
            entry.or_default()
        });
        let changed = queue.is_empty().then(|| Arc::clone(&queue.changed));
        change(&mut queue);
        drop(queue);

        match changed {
            Some(changed) if is_new => drop(node.runtime.spawn(SendTask::new(node, self, topic).run(changed))),
            Some(changed) => changed.notify_one(),
            None => {}
        }
    }

    fn outbox(self, node: &Node) -> &Outbox {
        match self {
            Self::Direct => &node.topics.outbox,
            Self::Relay => &node.topics.relay,
        }
    }
}

impl SendTask {
    fn new(node: &Arc<Node>, route: Route, topic: &str) -> Self {
        Self {
            node: Arc::clone(node),
            route,
            topic: topic.into(),
            sender: Sender::new(&ClusterContext::new(Arc::clone(node)), topic),
            batch: Vec::new(),
            has_unreported_loss: false,
            open: None,
            has_queue: true,
        }
    }

    async fn run(mut self, changed: Arc<Notify>) {
        while self.has_queue {
            compat::resumed(self.route.outbox(&self.node)).await;
            self.refill();
            if !self.batch.is_empty() || self.has_unreported_loss {
                self.send().await;
            } else if !self.await_message(&changed).await {
                self.close().await;
                let queues = &self.route.outbox(&self.node).queues;
                self.has_queue = queues.remove_if(&self.topic, |_, queue| queue.is_empty()).is_none();
            }
        }
    }

    fn refill(&mut self) {
        let Some(mut queue) = self.route.outbox(&self.node).queues.get_mut(&self.topic) else { return };
        let expired = queue.take_expired(Instant::now());
        if self.batch.is_empty() {
            self.batch = queue.take_batch(max_call_bytes(&self.node) / BATCHES_PER_READ);
            if !self.has_unreported_loss {
                queue.stalls_at = (!self.batch.is_empty()).then(|| deadline_in(STALL_TIMEOUT));
            }
        }
        let lost = take(&mut queue.lost);
        drop(queue);
        self.record_loss(lost, &"the queue of this node was full, or a commit is in doubt");
        if !expired.is_empty() {
            let error = RequestError::DeadlineExceeded { after: self.node.config.request_timeout };
            self.record_loss(answer_callers(expired, &Err(error.clone())), &error);
        }
    }

    /// Returns `false` if the queue should be removed instead.
    async fn await_message(&self, changed: &Notify) -> bool {
        tokio::select! {
            biased;
            () = changed.notified() => true,
            () = self.node.departure.end_of(Activity::Publishing) => false,
            () = self.node.departure.end_of(Activity::Streams) => false,
            () = sleep(LINGER) => false,
        }
    }

    async fn send(&mut self) {
        if self.batch.iter().any(Queued::is_of_turn) {
            self.open.get_or_insert_with(|| self.node.topics.work.begin(TopicWork::OpenQueue));
            self.sender.publisher.queue_on.get_or_insert_with(|| self.node.me.id.to_string());
        } else if self.node.departure.has_ended(Activity::Publishing) {
            self.sender.publisher.queue_on = None;
        }

        match self.attempt().await {
            Ok(in_doubt) => {
                self.has_unreported_loss = false;
                self.open.take_if(|_| self.sender.publisher.queue_on.is_none());
                if in_doubt > 0 {
                    // The topic has counted these.
                    let lost = self.finish(in_doubt, &Err(lost_with_member()));
                    self.log_loss(lost, &lost_with_member());
                }
                self.finish(self.batch.len(), &Ok(()));
            }
            Err(error) => self.give_up_oldest(&error).await,
        }
    }

    async fn attempt(&mut self) -> Result<usize, RequestError> {
        let oldest = self.batch.first().map(|queued| queued.deadline);
        let limit = self.node.config.request_timeout;
        let deadline = oldest.unwrap_or_else(|| deadline_in(limit)).max(deadline_in(limit / MIN_ATTEMPT_DIVISOR));
        let messages = self.batch.iter().map(|queued| queued.message.clone()).collect();
        if self.open.is_none() && oldest.is_some() {
            return self.sender.send(messages, deadline).await;
        }
        // Once this instance has ended, the next activations of its grains may have published later messages.
        let sent = self.node.departure.during(Activity::Streams, self.sender.send(messages, deadline)).await;
        sent.unwrap_or_else(|| Err(RequestError::UnknownOutcome { detail: "this node has stopped".into() }))
    }

    /// Fails the messages that have no time for another attempt.
    async fn give_up_oldest(&mut self, error: &RequestError) {
        let has_ended = self.node.departure.has_ended(Activity::Streams);
        let is_final = has_ended || matches!(error, RequestError::UnknownKind { .. } | RequestError::NotRunning);
        let next_attempt = deadline_in(2 * BACKOFF);
        let expired = self.batch.iter().take_while(|queued| is_final || queued.deadline <= next_attempt).count();
        let lost = self.finish(expired.max(1), &Err(error.clone()));
        self.record_loss(lost, error);

        if has_ended {
            // The topic infers the loss from the queue that was not closed.
            self.has_unreported_loss = false;
            self.open = None;
        } else {
            sleep(BACKOFF).await;
        }
    }

    /// Removes the oldest messages of the batch, and answers their callers. Returns the number that have none.
    fn finish(&mut self, count: usize, outcome: &Result<(), RequestError>) -> u64 {
        let count = count.min(self.batch.len());
        self.sender.publisher.advance(count);
        answer_callers(self.batch.drain(..count), outcome)
    }

    /// Tells the topic that no message is left. If that fails, its readers are told of a possible loss.
    async fn close(&mut self) {
        if self.open.is_some() {
            self.sender.publisher.queue_on = None;
            drop(self.attempt().await);
            self.open = None;
        }
    }

    fn record_loss(&mut self, count: u64, error: &impl Display) {
        self.sender.publisher.record_loss(count);
        self.has_unreported_loss |= count > 0;
        self.log_loss(count, error);
    }

    fn log_loss(&self, count: u64, error: &impl Display) {
        self.node.telemetry.report_lost_messages(MessageLoss::Publication { topic: &self.topic }, count, error);
    }
}

/// Returns the number of messages that have no caller.
fn answer_callers(messages: impl IntoIterator<Item = Queued>, outcome: &Result<(), RequestError>) -> u64 {
    let mut of_turns = 0;
    for queued in messages {
        match queued.source {
            Source::Caller(caller) => drop(caller.send(outcome.clone())),
            Source::Turn { .. } => of_turns += 1,
        }
    }
    of_turns
}

/// If the runtime has ended, the callers in the queue would wait forever.
impl Drop for SendTask {
    fn drop(&mut self) {
        if self.has_queue {
            self.route.outbox(&self.node).queues.remove(&self.topic);
        }
    }
}
