//! The slow path of a call: it queues and retries until there is a reply or [`gristmill_core::request`] gives up.

use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, Unresolved};
use tokio::time::{Instant, timeout};

use super::attempt::{Attempts, NotDispatched};
use super::by_identity::with_owner;
use super::error::{AttemptError, is_full_mailbox};
use super::message::Expect;
use super::send_queue::{QueueReason, Ticket};
use super::{GrainRef, RequestError, Undelivered};
use crate::call::reserved::{is_reserved_kind, is_reserved_name};
use crate::call::{ErrorCode, Reply, Reserved, Running};
use crate::node::{Dequeued, Dispatched, Node, Pid, PlacementMessage, Retries, TimedOutCall};
use crate::runtime::environment::random;

const NO_HOST: Failure = Failure::Unresolved(Unresolved::UnknownKind);

/// The state of an attempt.
pub(super) enum Attempt {
    Queued(Ticket),
    Dispatched(Dispatched),
    Failed(AttemptError),
}

impl Attempts<'_> {
    /// Continues after [`begin`](Self::begin) has failed. On return, the order of the message is fixed.
    #[cold]
    pub(super) fn begin_slow_path(&mut self, node: &Node, why: NotDispatched, now: Instant) -> Attempt {
        let is_call = matches!(self.expect, Expect::Reply);
        let reason = match why {
            NotDispatched::Failed(AttemptError::Final(error)) => return Attempt::Failed(AttemptError::Final(error)),
            NotDispatched::Failed(AttemptError::Retryable(failure)) if is_call && is_full_mailbox(&failure) => {
                return Attempt::Failed(failure.into());
            }
            _ if self.is_kind_closed(node) => return Attempt::Failed(NO_HOST.into()),
            // The queue repeats a failed attempt, and keeps later messages behind it.
            NotDispatched::Failed(AttemptError::Retryable(_)) | NotDispatched::Blocked => QueueReason::Blocked,
            NotDispatched::NotCached if self.is_keyed() && with_owner(node, self.grain, |_| ()).is_some() => {
                QueueReason::ByIdentity
            }
            NotDispatched::NotCached => return self.begin_with_lookup(node, now),
        };
        Attempt::Queued(self.enqueue(reason, now))
    }

    /// Whether the last hosts of the kind shut down, and activate no grain for this caller.
    fn is_kind_closed(&self, node: &Node) -> bool {
        let grain = &self.grain.identity;
        let wind_down = &node.wind_down;
        wind_down.is_closed(&grain.kind)
            && !wind_down.admits_caller()
            // A new host may have joined.
            && node.owner(grain).is_some_and(|owner| owner.id == node.me.id || wind_down.is_stopping_peer(owner.id))
    }

    /// The directory of this node usually answers immediately, so a first call needs no queue.
    fn begin_with_lookup(&mut self, node: &Node, now: Instant) -> Attempt {
        let mut lookup = self.grain.look_up(self.expect, self.message.trigger(), Some((self.deadline, self.timeout)));
        if let Some(found) = (&mut lookup).now_or_never() {
            if found.is_ok()
                && let Ok(begun) = self.begin(node, now)
            {
                return Attempt::Dispatched(begun);
            }
            if let Ok(Pid::Local { handle, .. }) = &found {
                // After an early answer the first message starts the activation, but it may be cancelled now.
                handle.begin();
            }
            lookup = Box::pin(std::future::ready(found));
        }
        Attempt::Queued(self.enqueue(QueueReason::Lookup(lookup), now))
    }

    /// Completes the first attempt, which was made at `begun`, and retries as needed.
    pub(super) async fn complete(mut self, mut attempt: Attempt, begun: Instant) -> Result<Reply, RequestError> {
        let mut retries = self.retries();
        let mut view = None;
        loop {
            attempt = match attempt {
                Attempt::Queued(mut ticket) => {
                    let dequeued = ticket.wait().await;
                    self.leave_queue(dequeued, &mut retries).inspect_err(|error| self.report(error, &retries))?
                }
                Attempt::Dispatched(sent) => match self.reply(sent).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => Attempt::Failed(error),
                },
                Attempt::Failed(error) => {
                    let view = view.get_or_insert_with(|| self.grain.cluster.current_node().view.changes());
                    let after = self.backoff(&mut retries, error).inspect_err(|error| self.report(error, &retries))?;
                    if !after.is_zero() {
                        // The next attempt may find another owner as soon as the topology changes.
                        drop(timeout(after, view.changed()).await);
                    }
                    if self.is_kind_closed(self.grain.cluster.current_node()) {
                        Attempt::Failed(NO_HOST.into())
                    } else {
                        Attempt::Queued(self.enqueue(QueueReason::Retry(retries.clone()), begun))
                    }
                }
            };
        }
    }

    /// Takes over the retry state from the send queue, and returns the state of its last attempt.
    fn leave_queue(&mut self, dequeued: Option<Dequeued>, retries: &mut Retries) -> Result<Attempt, RequestError> {
        // This is not yet the error of the call, because an earlier attempt may have run.
        let not_running = Attempt::Failed(AttemptError::Final(RequestError::NotRunning));
        let Some(dequeued) = dequeued else {
            // The task of the queue was dropped while it served this message, which it may have sent by identity.
            let unknown = RequestError::UnknownOutcome { detail: "the runtime of this node has shut down".into() };
            return if self.is_keyed() { Err(unknown) } else { Ok(not_running) };
        };
        *retries = dequeued.retries;
        self.tried = dequeued.tried;
        match dequeued.result {
            Ok(Ok(sent)) => Ok(Attempt::Dispatched(sent)),
            Ok(Err(failure)) => Ok(Attempt::Failed(failure.into())),
            Err(RequestError::NotRunning) => Ok(not_running),
            Err(error) => Err(error),
        }
    }

    /// The retry state before the first failure.
    pub(super) fn retries(&self) -> Retries {
        let node = self.grain.cluster.current_node();
        let mut policy = node.config.timing.retry;
        if self.grain.has_short_backoff {
            policy.max = policy.max.min(policy.min.saturating_mul(2));
        }
        let request = Request::new(node.clock.at(self.deadline), policy, self.idempotent);
        Retries { request, clock: node.clock, topology: node.view.load().topology().hash(), retried: None }
    }

    /// Handles a failed attempt. Returns the backoff before the next one, or the error of the call.
    pub(super) fn backoff(&mut self, retries: &mut Retries, error: AttemptError) -> Result<Duration, RequestError> {
        let node = self.grain.cluster.current_node();
        let Retries { request, clock, topology, retried } = retries;
        let failure = match self.reclassify(error) {
            // The timer of the last backoff may fire after the deadline.
            AttemptError::Retryable(Failure::DeadlinePassed { sent: false })
                if retried.as_deref() == Some(&NO_HOST) && node.owner(&self.grain.identity).is_none() =>
            {
                NO_HOST
            }
            AttemptError::Retryable(failure) => failure,
            AttemptError::Final(error) => return Err(self.final_error(error, request)),
        };

        if let Some(cached_pid) = &self.grain.cached_pid {
            cached_pid.clear();
        }
        if matches!(failure, Failure::Unresolved(_)) {
            node.telemetry.metrics.unresolved.add_one();
            request.expect_host(failure == NO_HOST && node.expects_host(&self.grain.identity.kind));
            if let Some(tried) = self.tried.take() {
                node.pids.remove(self.grain.hash, tried);
            }
        }

        // A one-way message only waits for capacity, which adds no load.
        let may_add_load = || matches!(self.expect, Expect::Nothing) || node.may_retry();
        let current = node.view.load().topology().hash();
        if std::mem::replace(topology, current) != current {
            request.topology_changed();
        }
        match request.handle(clock.now(), failure.clone(), random(), may_add_load) {
            Effect::GiveUp(failure) => Err(self.error(failure, request.attempts())),
            Effect::Retry { after, refresh } => {
                node.telemetry.metrics.retries.add_one();
                *retried = Some(Box::new(failure));
                if refresh && let Some(tried) = self.tried {
                    node.pids.remove(self.grain.hash, tried);
                }
                Ok(after)
            }
        }
    }

    /// Passes on what the error of a call cannot hold: its target to the calling grain, and its cause to the log.
    fn report(&self, error: &RequestError, retries: &Retries) {
        let lacks_cause = match error {
            RequestError::DeadlineExceeded { .. }
            | RequestError::Overloaded
            | RequestError::NotDelivered { reason: Undelivered::DeadlinePassed { .. }, .. } => true,
            RequestError::NotDelivered { .. } | RequestError::UnknownOutcome { .. } => false,
            _ => return,
        };
        if self.is_internal() {
            return;
        }
        Running::note_unanswered(self.target(), error);

        let node = self.grain.cluster.current_node();
        if lacks_cause
            && node.telemetry.timeouts.admit()
            && let Some(parts) = node.parts()
        {
            let attempts = retries.request.attempts() - 1;
            let retried = retries.retried.clone().map(|failure| self.error(*failure, attempts));
            let call = TimedOutCall { target: self.target(), caller: Running::method(), error: error.clone(), retried };
            parts.placement.send(PlacementMessage::LogTimeout(Box::new(call)));
        }
    }

    pub(super) fn is_internal(&self) -> bool {
        is_reserved_kind(&self.grain.identity.kind) || is_reserved_name(self.message.name())
    }

    /// Replaces an error which says that the call has not run, if an earlier attempt may have.
    fn final_error(&self, error: RequestError, request: &Request) -> RequestError {
        let maybe_ran = match &error {
            RequestError::NotRunning => request.maybe_ran(),
            // An earlier attempt may have run on a member that has the method.
            RequestError::Rejected(rejection) if rejection.is_unknown_call() => request.maybe_ran(),
            _ => None,
        };
        maybe_ran.map_or(error, |failure| self.error(failure, 0))
    }

    /// Makes a call with an idempotency key retryable if its commit had an unknown outcome, or if the grain is on a
    /// member whose version does not support keys.
    fn reclassify(&self, error: AttemptError) -> AttemptError {
        let AttemptError::Final(RequestError::Rejected(error)) = error else { return error };
        let error = error.answered_by(&self.grain.identity);
        match error.code {
            ErrorCode::Aborted | ErrorCode::Unknown if self.grain.key.is_some() => {
                Failure::UnknownOutcome(error.message).into()
            }
            _ if error.is_ambiguous_message() => AttemptError::Final(RequestError::Rejected(error)),
            // A member without keys names the message that it does not know. Any other `Unimplemented` error comes from
            // a method that has run.
            ErrorCode::Unimplemented
                if self.grain.key.is_some()
                    && (error.is_unknown_call() || error.message.contains(Reserved::Keyed.name())) =>
            {
                Failure::NotDelivered(NotDeliveredReason::TryAgain, error.message).into()
            }
            _ => AttemptError::Final(RequestError::Rejected(error)),
        }
    }

    pub(super) fn error(&self, failure: Failure, attempts: u32) -> RequestError {
        self.grain.error(failure, self.timeout, attempts)
    }
}

/// Fails a call that has not been sent. It yields, so that a caller who repeats it at once does not occupy its thread.
pub(super) async fn shed() -> Result<Reply, RequestError> {
    tokio::task::yield_now().await;
    Err(RequestError::Overloaded)
}

impl GrainRef {
    pub(super) fn error(&self, failure: Failure, after: Duration, attempts: u32) -> RequestError {
        let reason = match failure {
            // The grain has found a deadlock, or an outage.
            Failure::NotDelivered(reason @ NotDeliveredReason::Expired, detail) if !detail.is_empty() => {
                Undelivered::Refused { reason, detail }
            }
            Failure::NotDelivered(NotDeliveredReason::Overloaded | NotDeliveredReason::Expired, _)
            | Failure::Unresolved(Unresolved::Overloaded) => return RequestError::Overloaded,
            Failure::Unresolved(Unresolved::UnknownKind) => {
                return RequestError::UnknownKind { kind: self.identity.kind.as_str().into() };
            }
            Failure::UnknownOutcome(detail) => return RequestError::UnknownOutcome { detail },
            Failure::DeadlinePassed { sent: true } => return RequestError::DeadlineExceeded { after },
            Failure::DeadlinePassed { sent: false } => Undelivered::DeadlinePassed { after },
            Failure::NotDelivered(reason, detail) => Undelivered::Refused { reason, detail },
            Failure::Unresolved(reason) => Undelivered::Unresolved(reason),
        };
        RequestError::NotDelivered { reason, attempts }
    }
}
