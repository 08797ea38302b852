//! Delivers the messages in a node's [`Backlog`](crate::node::Backlog) to the next activation of their grain, on any
//! member.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::demand::Trigger;
use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, Unresolved};
use gristmill_messages::ClusterIdentity;
use gristmill_transport::{Lane, Target};
use tokio::time::{Instant, timeout, timeout_at};

use super::error::{AttemptError, unreachable_failure};
use super::message::Expect;
use super::{GrainRef, RequestError};
use crate::call::{Envelope, Reserved};
use crate::node::context::ClusterContext;
use crate::node::{BacklogEntry, Node, Pid};
use crate::runtime::environment::random;
use crate::runtime::tasks::spawn_boxed_on;
use crate::runtime::timer::deadline_after;
use crate::telemetry::losses::MessageLoss;

/// Starts a task that delivers the backlog of a grain, unless one is running or the backlog is empty.
pub(crate) fn serve_backlog(node: &Arc<Node>, grain: &Arc<ClusterIdentity>) {
    if node.backlog.claim_delivery(grain) {
        let grain = GrainRef::for_one_call(ClusterContext::new(Arc::clone(node)), (**grain).clone());
        let redelivery = Redelivery { node: Arc::clone(node), grain, messages: VecDeque::new() };
        spawn_boxed_on(&node.runtime, redelivery.run());
    }
}

struct Redelivery {
    /// The node instance that owns the backlog. After a rejoin, `grain` refers to the next one.
    node: Arc<Node>,
    grain: GrainRef,
    messages: VecDeque<BacklogEntry>,
}

impl Redelivery {
    /// Runs until the backlog of the grain is empty.
    async fn run(mut self) {
        let node = Arc::clone(&self.node);
        let mut view = node.view.changes();
        let mut retries = None;
        loop {
            let lost = self.take();
            let Some(since) = self.messages.front().map(|(since, _)| *since) else {
                if lost > 0 {
                    continue;
                }
                return;
            };

            let deadline = deadline_after(since, node.config.request_timeout);
            let waiting = self.messages.len();
            let Err(error) = self.deliver(deadline).await else { continue };
            if self.messages.len() < waiting {
                retries = None;
            }

            let is_first = retries.is_none();
            let begin = || Request::new(node.clock.at(deadline), node.config.timing.retry, false);
            let attempts: &mut Request = retries.get_or_insert_with(begin);
            let failure = match error {
                // The failure may come from the activation that returned these messages.
                AttemptError::Retryable(Failure::Unresolved(Unresolved::ActivationFailed(why))) if is_first => {
                    Failure::Unresolved(Unresolved::Unavailable(why))
                }
                AttemptError::Retryable(failure) => failure,
                AttemptError::Final(error) => {
                    self.give_up_after_error(&error);
                    continue;
                }
            };
            attempts.expect_host(self.expects_host());
            match attempts.handle(node.clock.now(), failure, random(), || true) {
                Effect::Retry { after, .. } => {
                    drop(timeout(after, view.changed()).await);
                }
                Effect::GiveUp(failure) => {
                    self.give_up_after_retries(failure, attempts.attempts());
                    retries = None;
                }
            }
        }
    }

    fn expects_host(&self) -> bool {
        self.grain.cluster.current_node().expects_host(&self.grain.identity.kind)
    }

    /// Takes new messages from the backlog. Returns the number that were dropped because it was full.
    fn take(&mut self) -> usize {
        let lost = self.node.backlog.take(&self.grain.identity, &mut self.messages);
        self.report(lost, &RequestError::Overloaded);
        lost
    }

    /// Delivers the messages to the grain's current activation. Undelivered messages stay in `messages`.
    async fn deliver(&mut self, deadline: Instant) -> Result<(), AttemptError> {
        // No sender could repeat a message that is shed.
        let found = timeout_at(deadline, self.grain.look_up(Expect::Nothing, Trigger::Call, None)).await;
        let pid = found.map_err(|_| Failure::DeadlinePassed { sent: false })??;
        // The previous activation may have ended meanwhile and returned older messages.
        self.take();
        while let Some((since, message)) = self.messages.pop_front() {
            if message.is(Reserved::Flush) {
                // Dropping the marker wakes the flush.
                continue;
            }
            let is_one_way = message.is_one_way();
            let refused = match &pid {
                Pid::Local { handle, .. } => {
                    let failed = |reason| Failure::NotDelivered(reason, String::new()).into();
                    handle.deliver_late(message).map_err(|(reason, message)| (*message, failed(reason)))
                }
                // It could be delayed until after the next deletion, which it would undo.
                Pid::Remote { .. } if message.is(Reserved::Start) => continue,
                Pid::Remote { .. } if is_one_way => self.forward(&pid, message, deadline).await,
                Pid::Remote { .. } => {
                    // The caller retries on the other member.
                    message.refuse(NotDeliveredReason::Stopping);
                    continue;
                }
            };
            if let Err((message, error)) = refused {
                self.messages.push_front((since, message));
                return Err(error);
            }
            if is_one_way {
                self.node.telemetry.metrics.passed_on.add_one();
            }
        }
        Ok(())
    }

    /// Sends a one-way message to another member.
    #[allow(clippy::result_large_err, reason = "the caller puts the message back into its queue")]
    async fn forward(&self, pid: &Pid, message: Envelope, deadline: Instant) -> Result<(), (Envelope, AttemptError)> {
        let Pid::Remote { endpoint, activation } = pid else { return Ok(()) };
        let (name, data) = message.wrapped();
        let context = message.origin.context.clone();
        let request =
            gristmill_transport::Request { target: Target::Activation(*activation), message: name, data, context };
        let sent = async {
            let connection = endpoint.connection(Lane::Data, deadline).await.map_err(unreachable_failure)?;
            connection.tell(request, self.grain.name(), deadline).await?;
            self.grain.cluster.current_node().pids.add_recipient(self.grain.hash, &self.grain.identity, pid);
            Ok(())
        };
        sent.await.map_err(|error| (message, error))
    }

    fn give_up_after_error(&mut self, error: &RequestError) {
        // The other messages may be small enough.
        let is_too_large = matches!(error, RequestError::TooLarge { .. });
        self.give_up(if is_too_large { Duration::MAX } else { Duration::ZERO }, error);
    }

    fn give_up_after_retries(&mut self, failure: Failure, attempts: u32) {
        let request_timeout = self.node.config.request_timeout;
        // Keep retrying newer messages, unless the failure is permanent.
        let is_transient = match failure {
            Failure::Unresolved(Unresolved::UnknownKind) => self.expects_host(),
            Failure::Unresolved(Unresolved::ActivationFailed(_)) => false,
            _ => true,
        };
        let waited = if is_transient { request_timeout / 2 } else { Duration::ZERO };
        let error = self.grain.error(failure, request_timeout, attempts);
        self.give_up(waited, &error);
    }

    /// Drops the first message, and all that have waited for at least `waited`.
    fn give_up(&mut self, waited: Duration, why: &RequestError) {
        let mut is_first = true;
        let mut lost = 0;
        self.messages.retain(|(since, message)| {
            let stays = !std::mem::take(&mut is_first) && since.elapsed() < waited;
            // Dropping a call notifies its caller, and a hint is repeated if it is needed.
            lost += usize::from(!stays && message.is_one_way() && !message.is_hint());
            stays
        });
        self.report(lost, why);
    }

    fn report(&self, lost: usize, why: &RequestError) {
        self.node.telemetry.report_lost_messages(MessageLoss::OneWay { grain: &self.grain.identity }, lost as u64, why);
    }
}
