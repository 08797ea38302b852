//! Brings the messages of a node's [`Backlog`](crate::node::Backlog) to the next activation of their grain, wherever
//! that is.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, Unresolved};
use gristmill_messages::ClusterIdentity;
use gristmill_transport::{Lane, Target};
use tokio::time::{Instant, timeout, timeout_at};

use super::attempt::{Stop, not_reached};
use super::flush::FLUSH;
use super::{GrainRef, RequestError};
use crate::call::Envelope;
use crate::node::context::ClusterContext;
use crate::node::{Late, Node, Pid};
use crate::runtime::timer::deadline_after;
use crate::telemetry::warn_throttled;

/// Starts a task that delivers the waiting messages of a grain, unless there is one or nothing waits.
pub(crate) fn serve_backlog(node: &Arc<Node>, grain: &Arc<ClusterIdentity>) {
    if node.backlog.needs_service(grain) {
        let grain = GrainRef::for_one_call(ClusterContext::new(Arc::clone(node)), (**grain).clone());
        let service = Service { node: Arc::clone(node), grain, messages: VecDeque::new() };
        node.runtime.spawn(service.run());
    }
}

struct Service {
    /// The node with the backlog. It may have another instance by now, which `grain` finds.
    node: Arc<Node>,
    grain: GrainRef,
    messages: VecDeque<Late>,
}

impl Service {
    /// Ends when nothing waits any more.
    async fn run(mut self) {
        let node = Arc::clone(&self.node);
        let (patience, mut view) = (node.config.request_timeout, node.view_applied.subscribe());
        let mut retries = None;
        loop {
            let lost = self.take();
            let Some(since) = self.messages.front().map(|(since, _)| *since) else {
                if lost > 0 {
                    continue;
                }
                return;
            };
            let (deadline, waiting) = (deadline_after(since, patience), self.messages.len());
            let Err(stop) = self.deliver(deadline).await else { continue };
            if self.messages.len() < waiting {
                retries = None;
            }
            let is_first = retries.is_none();
            let begin = || Request::new(node.clock.at(deadline), node.config.timing.retry, false);
            let attempts: &mut Request = retries.get_or_insert_with(begin);
            let failure = match stop {
                // It may be the activation that the messages were left by.
                Stop::Failed(Failure::Unresolved(Unresolved::ActivationFailed(why))) if is_first => {
                    Failure::Unresolved(Unresolved::Unavailable(why))
                }
                Stop::Failed(failure) => failure,
                Stop::Final(error) => {
                    // The others may be shorter.
                    let is_one = matches!(error, RequestError::TooLarge { .. });
                    self.give_up(if is_one { Duration::MAX } else { Duration::ZERO }, &error);
                    continue;
                }
            };
            match attempts.handle(node.clock.now(), failure, rand::random(), || true) {
                Effect::Retry { after, .. } => {
                    drop(timeout(after, view.changed()).await);
                }
                Effect::GiveUp(failure) => {
                    // Others are tried for longer, unless that cannot help.
                    let may_pass = !matches!(
                        failure,
                        Failure::Unresolved(Unresolved::UnknownKind | Unresolved::ActivationFailed(_))
                    );
                    let waited = if may_pass { patience / 2 } else { Duration::ZERO };
                    let error = self.grain.error(failure, patience, attempts.attempts());
                    self.give_up(waited, &error);
                    retries = None;
                }
            }
        }
    }

    /// Adds what waits by now. Returns how many messages were lost.
    fn take(&mut self) -> usize {
        let lost = self.node.backlog.take(&self.grain.identity, &mut self.messages);
        self.report(lost, &RequestError::Overloaded);
        lost
    }

    /// Hands the messages to the activation that the grain has now. What is left was not delivered.
    async fn deliver(&mut self, deadline: Instant) -> Result<(), Stop> {
        let found = timeout_at(deadline, self.grain.look_up(false)).await;
        let pid = found.map_err(|_| Failure::DeadlinePassed { sent: false })??;
        // The activation before may have ended meanwhile, and left older ones.
        self.take();
        while let Some((since, message)) = self.messages.pop_front() {
            if message.message == FLUSH {
                // Dropping the marker wakes the flush.
                continue;
            }
            let is_one_way = message.is_one_way();
            let refused = match &pid {
                Pid::Local { handle, .. } => {
                    let failed = |reason| Failure::NotDelivered(reason, String::new()).into();
                    handle.deliver_late(message).map_err(|(reason, message)| (*message, failed(reason)))
                }
                Pid::Remote { .. } if is_one_way => self.pass_on(&pid, message, deadline).await,
                Pid::Remote { .. } => {
                    // Its caller finds the other member.
                    message.refuse(NotDeliveredReason::Stopping);
                    continue;
                }
            };
            if let Err((message, stop)) = refused {
                self.messages.push_front((since, message));
                return Err(stop);
            }
            if is_one_way {
                self.node.telemetry.metrics.passed_on.add_one();
            }
        }
        Ok(())
    }

    /// Sends a one-way message to another member.
    async fn pass_on(&self, pid: &Pid, message: Envelope, deadline: Instant) -> Result<(), (Envelope, Stop)> {
        let Pid::Remote { endpoint, activation } = pid else { return Ok(()) };
        let request = gristmill_transport::Request {
            target: Target::Activation(*activation),
            message: message.message.clone(),
            data: message.data.clone(),
            context: message.origin.context.clone(),
        };
        let sent = async {
            let connection = endpoint.connection(Lane::Data, deadline).await.map_err(not_reached)?;
            connection.tell(request, self.grain.name(), deadline).await?;
            self.grain.cluster.node().pids.add_recipient(self.grain.hash, &self.grain.identity, pid);
            Ok(())
        };
        sent.await.map_err(|stop| (message, stop))
    }

    /// Gives up the first message, and all that have waited for so long.
    fn give_up(&mut self, waited: Duration, why: &RequestError) {
        let (mut is_first, mut lost) = (true, 0);
        self.messages.retain(|(since, message)| {
            let stays = !std::mem::take(&mut is_first) && since.elapsed() < waited;
            // The callers of the others are told.
            lost += usize::from(!stays && message.is_one_way());
            stays
        });
        self.report(lost, why);
    }

    fn report(&self, lost: usize, why: &RequestError) {
        if lost > 0 {
            self.node.telemetry.metrics.lost_messages.add(lost as u64);
            warn_throttled!(self.node, grain = %self.grain.identity, messages = lost, %why, "one-way messages were lost");
        }
    }
}
