//! One attempt: it looks the grain up, unless it is known, and hands the message to its door or to the connection of
//! its member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{ActivationId, Payload};
use gristmill_transport::{CallError, Lane, Outcome, PendingCall, Request, Target};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::message::Outgoing;
use super::{GrainRef, RequestError, serve_backlog};
use crate::call::{
    Answered, Deadline, Door, Envelope, ErrorCode, GrainError, KEYED, KeyedCall, Origin, Reply, ReplyTo, Unanswered,
};
use crate::node::Pid;
use crate::pid_cache;
use crate::remoting::Endpoint;
use crate::settings::OnEviction;

/// What all attempts of a call have in common.
#[derive(Clone)]
pub(super) struct Attempts<'a> {
    pub(super) grain: &'a GrainRef,
    pub(super) message: &'a dyn Outgoing,
    pub(super) expect: Expect,
    pub(super) context: Option<Arc<RequestContext>>,
    pub(super) idempotent: bool,
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    /// The activation to which the last one went.
    pub(super) tried: Option<ActivationId>,
}

impl Attempts<'_> {
    /// Begins an attempt without waiting. None if the grain has to be looked up first.
    #[inline(always)]
    pub(super) fn begin(&mut self, now: Instant) -> Option<Result<Begun, Stop>> {
        let GrainRef { cluster, identity, hash, kept, .. } = self.grain;
        // Not cloned: the callers of a grain would contend for the reference count.
        if let Some(kept) = kept
            && let Some(place) = kept.load().as_deref().filter(|place| place.is_known())
        {
            return Some(self.send(&place.pid, now));
        }
        self.tried = None;
        let place = cluster.node().pids.get(*hash, identity)?;
        let begun = self.send(&place.pid, now);
        if let Some(kept) = kept {
            kept.store(Some(place));
        }
        Some(begun)
    }

    /// Waits for the end of the attempt that [`begin`](Self::begin) has returned.
    pub(super) async fn finish(&mut self, begun: Option<Result<Begun, Stop>>) -> Result<Reply, Stop> {
        let begun = match begun {
            Some(begun) => begun?,
            None => {
                let pid = self.grain.resolve(matches!(self.expect, Expect::Reply), self.deadline).await?;
                self.send(&pid, Instant::now())?
            }
        };
        match begun {
            Begun::Told => Ok(told()),
            Begun::Called(answer, true) => {
                local_reply(timeout_at(self.deadline, answer).await.ok().and_then(Result::ok))
            }
            Begun::Called(answer, false) => local_reply(answer.await.ok()),
            Begun::Sent(answer) => remote_reply(answer.await),
            // Boxed, since this is rare, and would make the future of every first call larger.
            Begun::Deferred(endpoint, request) => Box::pin(self.send_later(&endpoint, *request)).await,
        }
    }

    /// Delivers the message to a grain of this node, or sends it if there is room in the connection.
    fn send(&mut self, pid: &Pid, now: Instant) -> Result<Begun, Stop> {
        self.tried = Some(pid.activation());
        match pid {
            Pid::Local { door, .. } => self.send_here(&**door, now),
            Pid::Remote { endpoint, activation } => self.send_there(endpoint, *activation, now),
        }
    }

    #[inline]
    fn send_there(&self, endpoint: &Arc<Endpoint>, activation: ActivationId, now: Instant) -> Result<Begun, Stop> {
        let (target, context) = (Target::Activation(activation), self.context.clone());
        let request = Request { target, message: self.name(), data: self.encode(), context };
        let sent = match self.expect {
            Expect::Reply => endpoint.try_call(Lane::Data, &request, self.deadline, now),
            Expect::Nothing => endpoint.try_tell(Lane::Data, &request, self.grain.name(), Some((self.deadline, now))),
        };
        match sent {
            Some(Ok(Some(answer))) => Ok(Begun::Sent(answer)),
            Some(Ok(None)) => Ok(Begun::Told),
            Some(Err(error)) => Err(error.into()),
            None => Ok(Begun::Deferred(Arc::clone(endpoint), Box::new(request))),
        }
    }

    fn send_here(&self, door: &dyn Door, now: Instant) -> Result<Begun, Stop> {
        let (deadline, reply, begun) = match self.expect {
            Expect::Reply => {
                let (caller, answer) = oneshot::channel();
                let deadline = Deadline { begin: now, end: self.deadline };
                (
                    Some(deadline),
                    ReplyTo::local(caller),
                    Begun::Called(answer, door.needs_timers() || self.grain.key.is_some()),
                )
            }
            Expect::Nothing => (None, ReplyTo::default(), Begun::Told),
        };
        let origin = Origin { deadline, context: self.context.clone() };
        let envelope = Envelope { message: self.name(), data: self.encode(), origin, reply };
        let node = self.grain.cluster.node();
        if node.backlog.has(&self.grain.identity) {
            // An early answer leaves that to the first message.
            door.begin();
            node.backlog.add(&self.grain.identity, envelope);
            serve_backlog(node, &self.grain.identity);
            return Ok(begun.with_timer());
        }
        let delivered = door.deliver(envelope);
        delivered.map(|()| begun).map_err(|(reason, _)| Failure::NotDelivered(reason, String::new()).into())
    }

    /// Sends it as soon as there is a connection with room.
    async fn send_later(&self, endpoint: &Arc<Endpoint>, request: Request) -> Result<Reply, Stop> {
        let connection = endpoint.connection(Lane::Data, self.deadline).await.map_err(not_reached)?;
        match self.expect {
            Expect::Reply => remote_reply(connection.call(request, self.deadline).await),
            Expect::Nothing => {
                connection.tell(request, self.grain.name(), self.deadline).await?;
                Ok(told())
            }
        }
    }

    fn name(&self) -> SmolStr {
        if self.grain.key.is_some() { SmolStr::new_static(KEYED) } else { self.message.owned_name() }
    }

    /// A call with a key is wrapped in a message of the library.
    fn encode(&self) -> Payload {
        let Some(key) = self.grain.key.as_deref() else { return self.message.encode() };
        let (method, message) = (self.message.name().into(), (&self.message.encode()).into());
        Payload::encode(&KeyedCall { key: key.into(), method, message })
    }
}

impl GrainRef {
    pub(super) async fn resolve(&self, early: bool, deadline: Instant) -> Result<Pid, Stop> {
        self.identity.validate().map_err(|error| Stop::Final(error.into()))?;
        let node = self.cluster.node();
        match timeout_at(deadline, pid_cache::resolve(node, Arc::clone(&self.identity), early)).await {
            Ok(Some(resolved)) => Ok(resolved.map_err(Failure::Unresolved)?),
            // The node may have another life before the deadline.
            Ok(None) if node.fenced().is_some() && node.config.on_eviction == OnEviction::Rejoin => {
                Err(not_reached("this node was cut off and is about to rejoin").into())
            }
            Ok(None) if node.returns.load(Ordering::SeqCst) => Err(not_reached("this node is about to rejoin").into()),
            Ok(None) => Err(Stop::Final(RequestError::NotRunning)),
            Err(_) => Err(Failure::DeadlinePassed { sent: false }.into()),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Expect {
    Reply,
    Nothing,
}

/// What an attempt has done without waiting.
pub(super) enum Begun {
    Told,
    /// Delivered to a grain of this node. The flag says whether the caller needs a timer.
    Called(oneshot::Receiver<Answered>, bool),
    /// Sent to another member.
    Sent(PendingCall),
    /// There is no connection, or no room in it.
    Deferred(Arc<Endpoint>, Box<Request>),
}

impl Begun {
    /// The caller's deadline is kept by nothing else.
    fn with_timer(self) -> Self {
        if let Self::Called(answer, _) = self { Self::Called(answer, true) } else { self }
    }
}

/// Why an attempt brought no reply.
pub(super) enum Stop {
    /// Another attempt may follow.
    Failed(Failure),
    Final(RequestError),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Unanswered> for Stop {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::Rejected(GrainError { code: ErrorCode::Unavailable, message, .. }) => {
                Self::Failed(Failure::NotDelivered(NotDeliveredReason::TryAgain, message))
            }
            Unanswered::Rejected(error) => Self::Final(RequestError::Rejected(error)),
            Unanswered::Failed(failure) => Self::Failed(failure),
        }
    }
}

impl From<CallError> for Stop {
    fn from(error: CallError) -> Self {
        Self::Failed(match error {
            CallError::TooLarge { bytes, limit } => return Self::Final(RequestError::TooLarge { bytes, limit }),
            CallError::NotSent { .. } => not_reached(error),
            CallError::Expired { sent } => Failure::DeadlinePassed { sent },
            CallError::Overloaded => Failure::NotDelivered(NotDeliveredReason::Overloaded, String::new()),
            other => Failure::UnknownOutcome(other.to_string()),
        })
    }
}

pub(super) fn not_reached(why: impl ToString) -> Failure {
    Failure::NotDelivered(NotDeliveredReason::Unreachable, why.to_string())
}

/// The reply to a one-way message.
pub(super) fn told() -> Reply {
    Reply { message: SmolStr::default(), data: Payload::default() }
}

/// None stands for a deadline that has passed.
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
