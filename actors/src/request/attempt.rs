//! One attempt to hand a message to a cached activation, or to the connection of its member.

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::request::Failure;
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{CallError, Lane, Outcome, Request, Target};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::GrainRef;
use super::error::Stop;
use super::message::Outgoing;
use super::redeliver::serve_backlog;
use crate::call::{
    ActivationHandle, Answered, Deadline, Envelope, GrainError, KEYED, KeyedCall, Origin, Reply, ReplyTo, Unanswered,
};
use crate::node::{Begun, Node, Pid, Place};

/// The state that all attempts of a call share.
#[derive(Clone)]
pub(super) struct Attempts<'a> {
    pub(super) grain: &'a GrainRef,
    pub(super) message: &'a dyn Outgoing,
    pub(super) expect: Expect,
    pub(super) context: Option<Arc<RequestContext>>,
    pub(super) idempotent: bool,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    /// The activation of the last attempt.
    pub(super) tried: Option<ActivationId>,
}

impl Attempts<'_> {
    /// Sends the message if that is possible without waiting.
    #[inline(always)]
    pub(super) fn begin(&mut self, node: &Node, now: Instant) -> Result<Begun, NotBegun> {
        let GrainRef { identity, hash, kept, .. } = self.grain;
        if node.send_queues.has(*hash, identity) {
            return Err(NotBegun::Blocked);
        }
        // Not cloned: the callers of a grain would contend for the reference count.
        if let Some(kept) = kept
            && let Some(place) = kept.load().as_deref().filter(|place| place.is_known())
        {
            return self.send(node, place, now);
        }
        let place = node.pids.get(*hash, identity).ok_or(NotBegun::Unknown)?;
        let begun = self.send(node, &place, now);
        if let Some(kept) = kept {
            kept.store(Some(place));
        }
        begun
    }

    /// Waits for the reply to a message that was sent.
    pub(super) async fn reply(&self, begun: Begun) -> Result<Reply, Stop> {
        match begun {
            Begun::Told => Ok(told()),
            Begun::Called(answer, needs_timer) if needs_timer || self.grain.key.is_some() => {
                local_reply(timeout_at(self.deadline, answer).await.ok().and_then(Result::ok))
            }
            Begun::Called(answer, _) => local_reply(answer.await.ok()),
            Begun::Sent(answer) => remote_reply(answer.await),
        }
    }

    /// Delivers the message to a local grain, or sends it if the connection has capacity.
    fn send(&mut self, node: &Node, place: &Place, now: Instant) -> Result<Begun, NotBegun> {
        self.tried = Some(place.pid.activation());
        let (endpoint, target) = match &place.pid {
            Pid::Local { handle, .. } => return self.send_here(&**handle, now).map_err(NotBegun::Stopped),
            Pid::Remote { endpoint, activation } => (endpoint, Target::Activation(*activation)),
        };
        let GrainRef { identity, hash, .. } = self.grain;
        if node.backlog.has(identity) {
            return Err(NotBegun::Blocked);
        }
        let request = Request { target, message: self.name(), data: self.encode(), context: self.context.clone() };
        let sent = match self.expect {
            Expect::Reply => endpoint.try_call(Lane::Data, &request, self.deadline, now),
            Expect::Nothing => endpoint.try_tell(Lane::Data, &request, self.grain.name(), Some((self.deadline, now))),
        };
        match sent {
            Some(Ok(Some(answer))) => Ok(Begun::Sent(answer)),
            Some(Ok(None)) => {
                if !place.is_recipient() {
                    node.pids.add_recipient(*hash, identity, &place.pid);
                }
                Ok(Begun::Told)
            }
            Some(Err(error)) => Err(NotBegun::Stopped(error.into())),
            None => Err(NotBegun::Blocked),
        }
    }

    pub(super) fn send_here(&self, handle: &dyn ActivationHandle, now: Instant) -> Result<Begun, Stop> {
        let (deadline, reply, begun) = match self.expect {
            Expect::Reply => {
                let (caller, answer) = oneshot::channel();
                let deadline = Deadline { begin: now, end: self.deadline };
                (
                    Some(deadline),
                    ReplyTo::local(caller),
                    Begun::Called(answer, handle.needs_timers() || self.grain.key.is_some()),
                )
            }
            Expect::Nothing => (None, ReplyTo::default(), Begun::Told),
        };
        let origin = Origin { deadline, context: self.context.clone() };
        let envelope = Envelope { message: self.name(), data: self.encode(), origin, reply };
        let node = self.grain.cluster.node();
        if node.backlog.has(&self.grain.identity) {
            // After an early answer the first message would start the activation, but this one is delayed.
            handle.begin();
            node.backlog.add(&self.grain.identity, envelope);
            serve_backlog(node, &self.grain.identity);
            // Nothing else enforces the caller's deadline.
            return Ok(if let Begun::Called(answer, _) = begun { Begun::Called(answer, true) } else { begun });
        }
        let delivered = handle.deliver(envelope);
        delivered.map(|()| begun).map_err(|(reason, _)| Failure::NotDelivered(reason, String::new()).into())
    }

    pub(super) fn name(&self) -> SmolStr {
        if self.grain.key.is_some() { SmolStr::new_static(KEYED) } else { self.message.owned_name() }
    }

    /// Encodes the message. A call with an idempotency key is wrapped in a [`KeyedCall`].
    pub(super) fn encode(&self) -> Payload {
        let Some(key) = self.grain.key.as_deref() else { return self.message.encode() };
        let (method, message) = (self.message.name().into(), (&self.message.encode()).into());
        Payload::encode(&KeyedCall { key: key.into(), method, message })
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Expect {
    Reply,
    Nothing,
}

/// The reason why a message was not sent immediately.
pub(super) enum NotBegun {
    /// The grain is not in the PID cache.
    Unknown,
    /// Earlier messages are waiting, or there is no connection with capacity.
    Blocked,
    Stopped(Stop),
}

/// The placeholder reply for a one-way message.
pub(super) fn told() -> Reply {
    Reply { message: SmolStr::default(), data: Payload::default() }
}

/// Converts the result of a local call. `None` means that the deadline has passed.
pub(super) fn local_reply(answered: Option<Answered>) -> Result<Reply, Stop> {
    answered.ok_or(Failure::DeadlinePassed { sent: true })?.map_err(|unanswered| (*unanswered).into())
}

pub(super) fn remote_reply(outcome: Result<Outcome, CallError>) -> Result<Reply, Stop> {
    Err(match outcome? {
        Outcome::Response { message, data } => return Ok(Reply { message, data }),
        Outcome::Rejected { code, message, details } => {
            Unanswered::Rejected(GrainError { code: code.into(), message, details }).into()
        }
        Outcome::NotDelivered { reason, detail } => Failure::NotDelivered(reason.into(), detail).into(),
        Outcome::UnknownOutcome { detail } => Failure::UnknownOutcome(detail).into(),
    })
}
