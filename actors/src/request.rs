//! Calls to grains.
//!
//! [`GrainRef`] attempts a call until there is an answer, or [`gristmill_core::request`] gives up. An attempt looks up
//! the grain, unless it is known, and hands the message to its door or to the connection of its member.

mod backlog;
mod error;
mod observed;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use gristmill_core::request::{Effect, Failure, NotDeliveredReason, Request, Unresolved};
use gristmill_messages::cluster::DeactivationRequest;
use gristmill_messages::remote::{RequestContext, SystemActor};
use gristmill_messages::{ActivationId, ClusterIdentity, Payload, full_name};
use gristmill_transport::{CallError, Lane, Outcome, PendingCall, Target};
use prost::Message;
use smol_str::SmolStr;
use tokio::sync::{oneshot, watch};
use tokio::task::unconstrained;
use tokio::time::Instant;

pub(crate) use self::backlog::serve_backlog;
pub use self::error::{RequestError, Undelivered};
use crate::call::{
    Answered, Deadline, Earlier, Envelope, ErrorCode, GrainError, KEYED, KeyedCall, NamedMessage, Origin, Reply,
    ReplyTo, Running, Unanswered,
};
use crate::context::ClusterContext;
use crate::node::{Pid, Place};
use crate::remoting::Endpoint;
use crate::settings::OnEviction;
use crate::sync::lock;
use crate::timer::{deadline_after, deadline_in};
use crate::{pid_cache, record};

impl ClusterContext {
    /// A reference to a grain, to call it repeatedly or with options.
    #[must_use]
    pub fn grain(&self, identity: impl Into<ClusterIdentity>) -> GrainRef {
        GrainRef::for_many_calls(self.clone(), identity.into())
    }

    /// Sends `message` to a grain and waits for its reply. The grain is activated if necessary.
    ///
    /// An undelivered message is retried until the deadline: that of the message that the calling grain handles, or
    /// else the [request timeout](crate::ClusterConfigBuilder::request_timeout). Dropping the future cancels the call,
    /// unless the grain has begun to handle it.
    ///
    /// # Errors
    /// See [`RequestError`]; each variant says whether the grain may have run.
    pub async fn request<M, R>(&self, identity: impl Into<ClusterIdentity>, message: M) -> Result<R, RequestError>
    where
        M: NamedMessage,
        R: NamedMessage + Default,
    {
        GrainRef::for_one_call(self.clone(), identity.into()).request(message).await
    }

    /// Sends a one-way `message` to a grain: waits for room in its mailbox or in the connection to its member, not for
    /// the grain. If the grain ends before it has handled the message, that goes to the next activation. On another
    /// member it may be lost without an error: the connection may break, or the mailbox be full. "Calls" in
    /// `docs/semantics.md` has the details.
    ///
    /// # Errors
    /// The message was not sent, see [`RequestError`].
    pub async fn notify<M: NamedMessage>(
        &self,
        identity: impl Into<ClusterIdentity>,
        message: M,
    ) -> Result<(), RequestError> {
        GrainRef::for_one_call(self.clone(), identity.into()).notify(message).await
    }
}

/// A client that [`#[grain]`](crate::grain) has written, such as `AccountClient`.
pub trait GrainClient: Sized {
    /// The name of its kind.
    const KIND: &'static str;

    /// The client of a grain of this kind.
    fn from_grain(grain: GrainRef) -> Self;

    /// The name of its grain within the kind.
    fn grain_name(&self) -> &str;
}

/// A grain by its name, with the options of calls to it. A cheap clone.
///
/// It remembers where the grain was, and looks it up again after a failed attempt.
///
/// Within [`Grain::receive`](crate::Grain::receive) a call inherits the deadline and the trace context of the message
/// that the grain handles, unless they are set here. Spawned tasks and ractor actors inherit nothing.
#[derive(Debug)]
pub struct GrainRef {
    cluster: ClusterContext,
    identity: Arc<ClusterIdentity>,
    /// The encoded identity, once a one-way message has needed it.
    name: OnceLock<Box<[u8]>>,
    hash: u64,
    /// Where the calls of its kind are [counted](record::Calls::tally).
    slot: AtomicUsize,
    /// None: inherited, or the default.
    timeout: Option<Duration>,
    idempotent: bool,
    /// Of calls that run once, however often they are sent.
    key: Option<SmolStr>,
    /// Empty: inherited, or none.
    traceparent: SmolStr,
    /// Where the grain was. A single call does not keep that.
    kept: Option<ArcSwapOption<Place>>,
}

impl Clone for GrainRef {
    fn clone(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            identity: Arc::clone(&self.identity),
            name: self.name.clone(),
            slot: AtomicUsize::new(self.slot.load(Ordering::Relaxed)),
            key: self.key.clone(),
            traceparent: self.traceparent.clone(),
            kept: self.kept.as_ref().map(|kept| ArcSwapOption::new(kept.load_full())),
            ..*self
        }
    }
}

impl GrainRef {
    pub(crate) fn for_many_calls(cluster: ClusterContext, identity: ClusterIdentity) -> Self {
        Self { kept: Some(ArcSwapOption::empty()), ..Self::for_one_call(cluster, identity) }
    }

    pub(crate) fn for_one_call(cluster: ClusterContext, identity: ClusterIdentity) -> Self {
        Self {
            hash: identity.stable_hash(),
            identity: Arc::new(identity),
            name: OnceLock::new(),
            slot: AtomicUsize::new(usize::MAX),
            timeout: None,
            idempotent: false,
            key: None,
            traceparent: SmolStr::default(),
            cluster,
            kept: None,
        }
    }

    /// How long each call may take, retries included.
    #[must_use]
    pub const fn deadline(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Calls may run twice: a call whose outcome is unknown is retried until the deadline.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Calls with this key run once: sent again, within a day, they get the same answer. So each is retried until the
    /// deadline, and a client can repeat it after that, or after a restart. A key belongs to one grain, one method and
    /// one message.
    ///
    /// The member of the grain needs a storage that has [turns](crate::Turn).
    #[must_use]
    pub fn once(mut self, key: impl AsRef<str>) -> Self {
        self.key = Some(SmolStr::new(key));
        self
    }

    /// The W3C trace context that travels with each call.
    #[must_use]
    pub fn traceparent(mut self, traceparent: impl AsRef<str>) -> Self {
        self.traceparent = SmolStr::new(traceparent);
        self
    }

    /// The name.
    #[must_use]
    pub fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    /// As [`ClusterContext::request`].
    ///
    /// # Errors
    /// See [`RequestError`]; each variant says whether the grain may have run.
    pub async fn request<M, R>(&self, message: M) -> Result<R, RequestError>
    where
        M: NamedMessage,
        R: NamedMessage + Default,
    {
        let reply = self.deliver(full_name::<M>(), || named(&message), Expect::Reply, self.idempotent).await?;
        let unexpected = |problem| RequestError::UnexpectedReply { expected: full_name::<R>().into(), problem };
        if reply.message != full_name::<R>() {
            return Err(unexpected(format!("it is {}", reply.message)));
        }
        reply.data.decode().map_err(|error| unexpected(error.to_string()))
    }

    /// A typed call, see [`generated`](crate::generated).
    pub(crate) async fn call_method<M: Message, R: Message + Default>(
        &self,
        method: &'static str,
        message: &M,
        idempotent: bool,
    ) -> Result<R, RequestError> {
        let encode = || (SmolStr::new_static(method), Payload::encode(message));
        let reply = self.deliver(method, encode, Expect::Reply, idempotent || self.idempotent).await?;
        let unexpected = |error: prost::DecodeError| RequestError::UnexpectedReply {
            expected: format!("the answer to {method}"),
            problem: error.to_string(),
        };
        reply.data.decode().map_err(unexpected)
    }

    /// A call with an encoded message, given by its full name. The reply is not decoded either.
    ///
    /// # Errors
    /// See [`RequestError`]; each variant says whether the grain may have run.
    pub async fn request_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<Reply, RequestError> {
        let (name, data) = (SmolStr::new(name), Payload::from(data));
        self.deliver(&name, || (name.clone(), data.clone()), Expect::Reply, self.idempotent).await
    }

    /// As [`ClusterContext::notify`].
    ///
    /// # Errors
    /// The message was not sent, see [`RequestError`].
    pub async fn notify<M: NamedMessage>(&self, message: M) -> Result<(), RequestError> {
        self.tell(full_name::<M>(), || named(&message)).await
    }

    /// A typed one-way call.
    pub(crate) async fn notify_method<M: Message>(
        &self,
        method: &'static str,
        message: &M,
    ) -> Result<(), RequestError> {
        self.tell(method, || (SmolStr::new_static(method), Payload::encode(message))).await
    }

    /// As [`notify`](Self::notify), with an encoded message, given by its full name.
    ///
    /// # Errors
    /// The message was not sent, see [`RequestError`].
    pub async fn notify_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<(), RequestError> {
        let (name, data) = (SmolStr::new(name), Payload::from(data));
        self.tell(&name, || (name.clone(), data.clone())).await
    }

    /// Ends the activation of this grain, if there is one: it handles what it has and deactivates. After 10 s it is cut
    /// off at its next await, and callers get [`RequestError::UnknownOutcome`]; code that never awaits cannot be ended.
    /// Returns when that has begun. The next call waits for the end.
    ///
    /// # Errors
    /// The owner did not answer: [`RequestError::UnknownOutcome`]. Calling again does no harm.
    pub async fn deactivate(&self) -> Result<(), RequestError> {
        self.identity.validate()?;
        let node = self.cluster.node();
        let parts = node.parts().ok_or(RequestError::NotRunning)?;
        let owner = node.owner(&self.identity);
        let owner = owner.ok_or_else(|| RequestError::UnknownKind { kind: self.identity.kind.as_str().into() })?;
        if owner.id == node.me.id {
            parts.directory.deactivate(node, &self.identity);
            return Ok(());
        }
        let request = DeactivationRequest { cluster_identity: Some((*self.identity).clone()) };
        let deadline = deadline_in(self.timeout.unwrap_or(node.config.request_timeout));
        let asked = node.remoting.ask(&owner, Lane::Control, SystemActor::Placement, &request, deadline).await;
        asked.map_err(|error| RequestError::UnknownOutcome { detail: error.to_string() })
    }

    fn name(&self) -> &[u8] {
        self.name.get_or_init(|| self.identity.encode_to_vec().into())
    }

    async fn tell(&self, method: &str, encode: impl Fn() -> Encoded + Send + Sync) -> Result<(), RequestError> {
        if self.tell_at_once(method, &encode) {
            return Ok(());
        }
        Box::pin(self.deliver(method, encode, Expect::Nothing, self.idempotent)).await.map(drop)
    }

    /// Sends a one-way message to a grain whose place is known, if there is room in its mailbox or in the connection.
    /// It has no deadline, because reading the clock would take a large part of the time.
    fn tell_at_once(&self, method: &str, encode: &impl Fn() -> Encoded) -> bool {
        let node = self.cluster.node();
        if node.config.propagator.is_some() || node.under_way.is_closed() {
            return false;
        }
        let kept = self.kept.as_ref().map(ArcSwapOption::load);
        let place = kept.as_ref().and_then(|kept| kept.as_deref());
        let may = || node.backlog.is_empty() && self.key.is_none() && Running::earlier().is_none();
        let Some(place) = place.filter(|place| place.is_known() && may()) else { return false };
        let (message, data) = encode();
        let context =
            Running::context_for(self.cluster.id(), &self.identity, false, &self.traceparent).unwrap_or_default();
        let told = match &place.pid {
            Pid::Local { door, .. } => {
                let origin = Origin { deadline: None, context };
                door.deliver(Envelope { message, data, origin, reply: ReplyTo::default() }).is_ok()
            }
            Pid::Remote { endpoint, activation } => {
                let target = Target::Activation(*activation);
                let request = gristmill_transport::Request { target, message, data, context };
                matches!(endpoint.try_tell(Lane::Data, &request, self.name(), None), Some(Ok(_)))
            }
        };
        if told {
            node.metrics.requests.add_one();
            self.tally(node, method).inspect(|tally| tally.add(record::Outcome::Sent));
        }
        told
    }

    /// Each attempt encodes the message anew, because most calls need only one.
    async fn deliver<E: Fn() -> Encoded + Send + Sync>(
        &self,
        method: &str,
        encode: E,
        expect: Expect,
        idempotent: bool,
    ) -> Result<Reply, RequestError> {
        let (node, idempotent) = (self.cluster.node(), idempotent || self.key.is_some());
        node.metrics.requests.add_one();
        let mut now = Instant::now();
        let mut observed = self.observe(node, method, expect, now);
        let Some(_under_way) = node.under_way.enter() else {
            return Err(observed.failed(self, method, RequestError::NotRunning));
        };
        let inherited = || Some(Running::deadline()?.saturating_duration_since(now));
        let timeout = self.timeout.or_else(inherited).unwrap_or(node.config.request_timeout);
        let deadline = deadline_after(now, timeout);
        if let Some(earlier) = Running::earlier() {
            // Boxed, since this is rare, and would make the future of every call larger.
            let stored = Box::pin(tokio::time::timeout_at(deadline, stored(earlier))).await;
            let stored =
                stored.unwrap_or_else(|_| Err(self.error(Failure::DeadlinePassed { sent: false }, timeout, 0)));
            stored.map_err(|error| observed.failed(self, method, error))?;
            now = Instant::now();
        }
        let traceparent = observed.span.as_ref().map_or(&*self.traceparent, |span| &span.traceparent);
        let context = Running::context_for(node.me.id, &self.identity, matches!(expect, Expect::Reply), traceparent);
        let context = context.map_err(|path| observed.failed(self, method, RequestError::CallCycle { path }))?;
        let call = Delivery { encode, expect, context, idempotent, timeout, deadline };
        let mut tried = None;
        // A task may make many calls at once. When it has used up its budget, tokio wakes its futures in the reverse
        // order, and the calls that wait for the same lookup or connection would be sent in that order.
        let reply = match unconstrained(self.attempt(&call, now, &mut tried)).await {
            Ok(reply) => reply,
            // Boxed, since this is rare, and would make the future of every call larger.
            Err(stop) => {
                let retried = Box::pin(unconstrained(self.retry(&call, stop, tried))).await;
                retried.map_err(|error| observed.failed(self, method, error))?
            }
        };
        observed.succeeded();
        Ok(reply)
    }

    /// Goes on after a first attempt without an answer.
    async fn retry<E: Fn() -> Encoded + Send + Sync>(
        &self,
        call: &Delivery<E>,
        mut stop: Stop,
        mut tried: Option<ActivationId>,
    ) -> Result<Reply, RequestError> {
        let node = &**self.cluster.node();
        let mut view = node.view_applied.subscribe();
        let mut retries = Request::new(node.clock.at(call.deadline), node.config.timing.retry, call.idempotent);
        loop {
            // The node may have begun another life meanwhile.
            let pids = &self.cluster.node().pids;
            let failure = match self.reconsider(stop) {
                Stop::Failed(failure) => failure,
                Stop::Final(RequestError::NotRunning) => {
                    let maybe_ran = retries.maybe_ran();
                    return Err(maybe_ran.map_or(RequestError::NotRunning, |ran| self.error(ran, call.timeout, 0)));
                }
                Stop::Final(RequestError::Rejected(error)) => {
                    // An earlier attempt may have run on a member that has the method.
                    let maybe_ran = retries.maybe_ran().filter(|_| error.is_unknown_call());
                    return Err(maybe_ran.map_or(RequestError::Rejected(error), |ran| self.error(ran, call.timeout, 0)));
                }
                Stop::Final(error) => return Err(error),
            };
            if let Some(kept) = &self.kept {
                kept.store(None);
            }
            if matches!(failure, Failure::Unresolved(_)) {
                node.metrics.unresolved.add_one();
                tried.take().into_iter().for_each(|activation| pids.remove(self.hash, activation));
            }
            let now = node.clock.now();
            // A one-way message waits for room, which adds no load.
            let may_add_load = || {
                matches!(call.expect, Expect::Nothing)
                    || lock(&node.retry_budget).withdraw(now, node.metrics.requests.get())
            };
            match retries.handle(now, failure, rand::random(), may_add_load) {
                Effect::GiveUp(failure) => return Err(self.error(failure, call.timeout, retries.attempts())),
                Effect::Retry { after, refresh } => {
                    node.metrics.retries.add_one();
                    if let (true, Some(tried)) = (refresh, tried) {
                        pids.remove(self.hash, tried);
                    }
                    if !after.is_zero() {
                        // The next attempt may find another owner as soon as the topology changes.
                        drop(tokio::time::timeout(after, view.changed()).await);
                    }
                }
            }
            tried = None;
            stop = match self.attempt(call, Instant::now(), &mut tried).await {
                Ok(reply) => return Ok(reply),
                Err(stop) => stop,
            };
        }
    }

    /// A call with a key is sent again if its grain does not know whether it was stored, and while the grain lives on a
    /// member of an older version.
    fn reconsider(&self, stop: Stop) -> Stop {
        let Stop::Final(RequestError::Rejected(error)) = stop else { return stop };
        let error = error.answered_by(&self.identity);
        match error.code {
            ErrorCode::Aborted | ErrorCode::Unknown if self.key.is_some() => {
                Failure::UnknownOutcome(error.message).into()
            }
            // Any other one comes from a method that has run.
            ErrorCode::Unimplemented
                if self.key.is_some() && (error.is_unknown_call() || error.message.contains(KEYED)) =>
            {
                Failure::NotDelivered(NotDeliveredReason::TryAgain, error.message).into()
            }
            _ => Stop::Final(RequestError::Rejected(error)),
        }
    }

    /// The message of a call with a key.
    fn keyed(key: &str, (method, message): Encoded) -> Encoded {
        let call = KeyedCall { key: key.into(), method: method.to_string(), message: (&message).into() };
        (SmolStr::new_static(KEYED), Payload::encode(&call))
    }

    async fn attempt<E: Fn() -> Encoded + Send + Sync>(
        &self,
        call: &Delivery<E>,
        now: Instant,
        tried: &mut Option<ActivationId>,
    ) -> Result<Reply, Stop> {
        let mut begin = |pid: &Pid, now| {
            *tried = Some(pid.activation());
            self.begin(pid, call, now)
        };
        // Not cloned: the callers of a grain would contend for the reference count.
        let begin_there = |place: &Place| place.is_known().then(|| begin(&place.pid, now));
        let kept = self.kept.as_ref().and_then(|kept| kept.load().as_deref().and_then(begin_there));
        let begun = match kept {
            Some(begun) => begun?,
            None => match self.cluster.node().pids.get(self.hash, &self.identity) {
                Some(place) => {
                    let begun = begin(&place.pid, now)?;
                    if let Some(kept) = &self.kept {
                        kept.store(Some(place));
                    }
                    begun
                }
                None => {
                    let pid = Box::pin(self.resolve(matches!(call.expect, Expect::Reply), call.deadline)).await?;
                    begin(&pid, Instant::now())?
                }
            },
        };
        match begun {
            Begun::Told => told(),
            Begun::Called(answer, timed) => {
                let answered = match timed {
                    true => Box::pin(tokio::time::timeout_at(call.deadline, answer)).await.ok().and_then(Result::ok),
                    false => answer.await.ok(),
                };
                let answered = answered.ok_or(Failure::DeadlinePassed { sent: true })?;
                answered.map_err(|unanswered| (*unanswered).into())
            }
            Begun::Sent(answer) => reply_of(answer.await?),
            Begun::Waits(endpoint, request) => {
                let sending = async {
                    let connection = endpoint.connection(Lane::Data, call.deadline).await.map_err(not_reached)?;
                    match call.expect {
                        Expect::Reply => reply_of(connection.call(*request, call.deadline).await?),
                        Expect::Nothing => {
                            connection.tell(*request, self.name(), call.deadline).await?;
                            told()
                        }
                    }
                };
                // Boxed, since this is rare, and would make the future of every call larger.
                Box::pin(sending).await
            }
        }
    }

    /// Delivers the message to a grain of this node, or sends it if there is room in the connection.
    fn begin<E: Fn() -> Encoded>(&self, pid: &Pid, call: &Delivery<E>, now: Instant) -> Result<Begun, Stop> {
        let encoded = (call.encode)();
        let (message, data) = if let Some(key) = &self.key { Self::keyed(key, encoded) } else { encoded };
        let context = call.context.clone();
        let door = match pid {
            Pid::Local { door, .. } => door,
            Pid::Remote { endpoint, activation } => {
                let target = Target::Activation(*activation);
                let request = gristmill_transport::Request { target, message, data, context };
                let sent = match call.expect {
                    Expect::Reply => endpoint.try_call(Lane::Data, &request, call.deadline, now),
                    Expect::Nothing => endpoint.try_tell(Lane::Data, &request, self.name(), Some((call.deadline, now))),
                };
                let sent = sent.transpose()?;
                return Ok(match sent {
                    Some(Some(answer)) => Begun::Sent(answer),
                    Some(None) => Begun::Told,
                    None => Begun::Waits(Arc::clone(endpoint), Box::new(request)),
                });
            }
        };
        let (deadline, reply, begun) = match call.expect {
            Expect::Reply => {
                let (caller, answer) = oneshot::channel();
                let deadline = Deadline { begin: now, end: call.deadline };
                (
                    Some(deadline),
                    ReplyTo::local(caller),
                    Begun::Called(answer, door.needs_timers() || self.key.is_some()),
                )
            }
            Expect::Nothing => (None, ReplyTo::default(), Begun::Told),
        };
        let envelope = Envelope { message, data, origin: Origin { deadline, context }, reply };
        let node = self.cluster.node();
        if node.backlog.has(&self.identity) {
            // An early answer leaves that to the first message.
            door.begin();
            node.backlog.add(&self.identity, envelope);
            serve_backlog(node, &self.identity);
            return Ok(begun.with_timer());
        }
        let delivered = door.deliver(envelope);
        delivered.map(|()| begun).map_err(|(reason, _)| Failure::NotDelivered(reason, String::new()).into())
    }

    async fn resolve(&self, early: bool, deadline: Instant) -> Result<Pid, Stop> {
        self.identity.validate().map_err(|error| Stop::Final(error.into()))?;
        let node = self.cluster.node();
        match tokio::time::timeout_at(deadline, pid_cache::resolve(node, Arc::clone(&self.identity), early)).await {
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

    fn error(&self, failure: Failure, after: Duration, attempts: u32) -> RequestError {
        let reason = match failure {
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

/// Waits until what a grain has changed before is stored.
pub(crate) async fn stored(mut earlier: watch::Receiver<Earlier>) -> Result<(), RequestError> {
    match earlier.wait_for(|earlier| *earlier != Earlier::Waits).await.as_deref() {
        Ok(Earlier::Stored) => Ok(()),
        _ => {
            let problem = "an earlier change of the calling grain was not stored";
            Err(RequestError::Rejected(GrainError::new(ErrorCode::Aborted, problem)))
        }
    }
}

/// A message with its name.
type Encoded = (SmolStr, Payload);

fn named<M: NamedMessage>(message: &M) -> Encoded {
    (SmolStr::new_static(full_name::<M>()), Payload::encode(message))
}

/// A message on its way to a grain, however many attempts it takes.
struct Delivery<E> {
    encode: E,
    expect: Expect,
    context: Option<Arc<RequestContext>>,
    idempotent: bool,
    timeout: Duration,
    deadline: Instant,
}

#[derive(Debug, Clone, Copy)]
enum Expect {
    Reply,
    Nothing,
}

/// What an attempt has done without waiting.
enum Begun {
    Told,
    /// Delivered to a grain of this node. The flag says whether the caller needs a timer.
    Called(oneshot::Receiver<Answered>, bool),
    /// Sent to another member.
    Sent(PendingCall),
    /// There is no connection, or no room in it.
    Waits(Arc<Endpoint>, Box<gristmill_transport::Request>),
}

impl Begun {
    /// The caller's deadline is kept by nothing else.
    fn with_timer(self) -> Self {
        if let Self::Called(answer, _) = self { Self::Called(answer, true) } else { self }
    }
}

/// Why an attempt brought no reply.
enum Stop {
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

fn not_reached(why: impl ToString) -> Failure {
    Failure::NotDelivered(NotDeliveredReason::Unreachable, why.to_string())
}

/// The reply to a one-way message.
fn told() -> Result<Reply, Stop> {
    Ok(Reply { message: SmolStr::default(), data: Payload::default() })
}

fn reply_of(outcome: Outcome) -> Result<Reply, Stop> {
    Err(match outcome {
        Outcome::Response { message, data } => return Ok(Reply { message, data }),
        Outcome::Rejected { code, message, details } => {
            Unanswered::Rejected(GrainError { code: code.into(), message, details }).into()
        }
        Outcome::NotDelivered { reason, detail } => Failure::NotDelivered(reason.into(), detail).into(),
        Outcome::UnknownOutcome { detail } => Failure::UnknownOutcome(detail).into(),
    })
}
