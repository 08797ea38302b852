//! One attempt to hand a message to a cached activation, or to the connection of its member.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::request::Failure;
use gristmill_core::transaction::scoped_key;
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{CallError, Lane, Outcome, Request, Target};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::GrainRef;
use super::error::AttemptError;
use super::last_pid::LastPid;
use super::message::{Expect, Outgoing};
use super::redeliver::serve_backlog;
use crate::call::awaited::GrainMethod;
use crate::call::metadata::Values;
use crate::call::{
    ActivationHandle, Answered, Deadline, Envelope, GrainError, Origin, Reply, ReplyTo, Reserved, Unanswered,
};
use crate::node::{CachedPid, Dispatched, Node, Pid};

/// The state that all attempts of a call share.
#[derive(Clone)]
pub(super) struct Attempts<'a> {
    pub(super) grain: &'a GrainRef,
    pub(super) message: &'a dyn Outgoing,
    pub(super) expect: Expect,
    pub(super) context: Option<Arc<RequestContext>>,
    pub(super) metadata: Values,
    /// Its number among the messages that have begun on the same thread.
    pub(super) number: u32,
    pub(super) idempotent: bool,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    /// The activation of the last attempt.
    pub(super) tried: Option<ActivationId>,
}

impl Attempts<'_> {
    /// Sends the message if that is possible without waiting.
    #[inline(always)]
    pub(super) fn begin(&mut self, node: &Node, now: Instant) -> Result<Dispatched, NotDispatched> {
        let GrainRef { identity, hash, cached_pid, .. } = self.grain;
        if node.send_queues.has(*hash, identity) {
            return Err(NotDispatched::Blocked);
        }
        if let Some(last) = cached_pid.as_ref().and_then(LastPid::load)
            && let Some(cached) = last.as_deref().filter(|cached| cached.is_known())
        {
            return self.send(node, cached, now);
        }
        let cached = node.pids.get(*hash, identity).ok_or(NotDispatched::NotCached)?;
        let begun = self.send(node, &cached, now);
        if let Some(cached_pid) = cached_pid
            && !may_form_cycle(node, &identity.kind, &cached.pid)
        {
            cached_pid.offer(cached);
        }
        begun
    }

    /// Waits for the reply to a message that was sent.
    pub(super) async fn reply(&self, begun: Dispatched) -> Result<Reply, AttemptError> {
        match begun {
            Dispatched::OneWay => Ok(one_way_reply()),
            Dispatched::Local { answer, needs_timer } if needs_timer || self.grain.key.is_some() => {
                local_reply(timeout_at(self.deadline, answer).await.ok().and_then(Result::ok))
            }
            Dispatched::Local { answer, .. } => local_reply(answer.await.ok()),
            Dispatched::Remote(answer) => remote_reply(answer.await),
            Dispatched::ByIdentity(answer) => remote_reply(answer.await),
        }
    }

    /// Delivers the message to a local grain, or sends it if the connection has capacity.
    fn send(&mut self, node: &Node, cached: &CachedPid, now: Instant) -> Result<Dispatched, NotDispatched> {
        self.tried = Some(cached.pid.activation());
        let (endpoint, target) = match &cached.pid {
            Pid::Local { handle, .. } => return self.send_here(&**handle, now).map_err(NotDispatched::Failed),
            Pid::Remote { endpoint, activation } => (endpoint, Target::Activation(*activation)),
        };
        let GrainRef { identity, hash, .. } = self.grain;
        if node.backlog.has(identity) {
            return Err(NotDispatched::Blocked);
        }

        let request = Request { target, message: self.name(), data: self.encode(), context: self.context.clone() };
        let sent = match self.expect {
            Expect::Reply => endpoint.try_call(Lane::Data, &request, self.deadline, now),
            Expect::Nothing => endpoint.try_tell(Lane::Data, &request, self.grain.name(), Some((self.deadline, now))),
        };
        match sent {
            Some(Ok(Some(answer))) => Ok(Dispatched::Remote(answer)),
            Some(Ok(None)) => {
                if !cached.is_recipient() {
                    node.pids.add_recipient(*hash, identity, &cached.pid);
                }
                Ok(Dispatched::OneWay)
            }
            Some(Err(error)) => Err(NotDispatched::Failed(error.into())),
            None => Err(NotDispatched::Blocked),
        }
    }

    pub(super) fn send_here(&self, handle: &dyn ActivationHandle, now: Instant) -> Result<Dispatched, AttemptError> {
        let (deadline, reply, begun) = match self.expect {
            Expect::Reply => {
                let (caller, answer) = oneshot::channel();
                let deadline = Deadline { begin: now, end: self.deadline };
                let needs_timer = handle.needs_timers() || self.grain.key.is_some();
                (Some(deadline), ReplyTo::local(caller), Dispatched::Local { answer, needs_timer })
            }
            Expect::Nothing => (None, ReplyTo::default(), Dispatched::OneWay),
        };
        let origin = Origin::new(deadline, self.context.clone());
        let mut envelope = Envelope { message: self.name(), data: self.encode(), origin, reply };
        envelope.unwrap_metadata();

        let node = self.grain.cluster.current_node();
        if node.backlog.has(&self.grain.identity) {
            // After an early answer the first message would start the activation, but this one is delayed.
            handle.begin();
            node.backlog.add(&self.grain.identity, envelope);
            serve_backlog(node, &self.grain.identity);
            // Nothing else enforces the caller's deadline.
            return Ok(if let Dispatched::Local { answer, .. } = begun {
                Dispatched::Local { answer, needs_timer: true }
            } else {
                begun
            });
        }
        let delivered = handle.deliver(envelope);
        delivered.map(|()| begun).map_err(|(reason, _)| Failure::NotDelivered(reason, String::new()).into())
    }

    pub(super) fn target(&self) -> GrainMethod {
        GrainMethod { grain: Arc::clone(&self.grain.identity), method: self.message.owned_name() }
    }

    /// Whether the call blocks a turn of its caller, and needs a turn of its target.
    pub(super) fn is_between_turns(&self) -> bool {
        !self.message.is_read() && self.context.as_ref().is_some_and(|context| !context.callers.is_empty())
    }

    /// Whether it is a call with an idempotency key.
    pub(super) const fn is_keyed(&self) -> bool {
        matches!(self.expect, Expect::Reply) && self.grain.key.is_some()
    }

    pub(super) fn name(&self) -> SmolStr {
        match (self.metadata.is_none(), &self.grain.key) {
            (true, None) => self.message.owned_name(),
            (true, Some(_)) => Reserved::Keyed.into(),
            (false, _) => Reserved::WithMetadata.into(),
        }
    }

    /// Encodes the message. A call with an idempotency key is wrapped in a `KeyedCall`, and then with its metadata.
    pub(super) fn encode(&self) -> Payload {
        if self.metadata.is_none() && self.grain.key.is_none() {
            return self.message.encode();
        }
        let Some(key) = &self.grain.key else {
            return self.metadata.wrap(self.message.name(), &self.message.encode());
        };
        let data = self.message.encode_keyed(&scoped_key(&self.grain.metadata.idempotency_scope(), key));
        if self.metadata.is_none() { data } else { self.metadata.wrap(Reserved::Keyed.name(), &data) }
    }
}

/// The reason why a message was not sent immediately.
pub(super) enum NotDispatched {
    /// The grain is not in the PID cache.
    NotCached,
    /// Earlier messages are waiting, or there is no connection with capacity.
    Blocked,
    Failed(AttemptError),
}

/// Whether a grain reference must not keep this PID. The handle of an activation holds its services, and those that
/// have the cluster context may hold the reference.
#[inline]
fn may_form_cycle(node: &Node, kind: &str, pid: &Pid) -> bool {
    node.config.hosting.has_context(kind) && matches!(pid, Pid::Local { .. })
}

/// The placeholder reply for a one-way message.
pub(super) fn one_way_reply() -> Reply {
    Reply { message: SmolStr::default(), data: Payload::default() }
}

/// Converts the result of a local call. `None` means that the deadline has passed.
pub(super) fn local_reply(answered: Option<Answered>) -> Result<Reply, AttemptError> {
    answered.ok_or(Failure::DeadlinePassed { sent: true })?.map_err(|unanswered| (*unanswered).into())
}

pub(super) fn remote_reply(outcome: Result<Outcome, CallError>) -> Result<Reply, AttemptError> {
    Err(match outcome? {
        Outcome::Response { message, data } => return Ok(Reply { message, data }),
        Outcome::Rejected { code, message, details } => {
            Unanswered::Rejected(GrainError { code: code.into(), message, details }).into()
        }
        Outcome::NotDelivered { reason, detail } => Failure::NotDelivered(reason.into(), detail).into(),
        Outcome::UnknownOutcome { detail } => Failure::UnknownOutcome(detail).into(),
    })
}
