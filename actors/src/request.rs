//! Layer 5: calls to grains.
//!
//! A [`GrainRef`] begins a [`delivery`], which makes an [`attempt`], and may [`retry`] it. A message that has to
//! wait does so in a [`send_queue`], and after a move of its grain also for a [`flush`]; both preserve the order.

mod attempt;
mod delivery;
mod flush;
mod message;
mod observed;
mod redeliver;
mod resolve;
mod retry;
mod send_queue;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use gristmill_core::transaction::into_canonical;
use gristmill_messages::cluster::DeactivationRequest;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, Payload, full_name};
use gristmill_transport::{Lane, Target};
use prost::Message;
use smol_str::SmolStr;
use tokio::sync::watch;

use self::attempt::Expect;
pub(crate) use self::flush::{flush_connections, reject_or_flush};
pub(crate) use self::message::Typed;
use self::message::{Encoded, Outgoing};
pub(crate) use self::redeliver::serve_backlog;
use crate::call::outcome::Outcome;
use crate::call::request_error::{RequestError, Undelivered};
use crate::call::trace::w3c;
use crate::call::{Earlier, Envelope, ErrorCode, GrainError, NamedMessage, Origin, Reply, ReplyTo, Running};
use crate::node::context::ClusterContext;
use crate::node::{Pid, Place};
use crate::runtime::timer::deadline_in;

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
    /// The [trace context](w3c). Empty: inherited, or none.
    trace: SmolStr,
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
            trace: self.trace.clone(),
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
        Self::new(cluster, identity.stable_hash(), Arc::new(identity))
    }

    fn without_options(&self) -> Self {
        Self::new(self.cluster.clone(), self.hash, Arc::clone(&self.identity))
    }

    fn new(cluster: ClusterContext, hash: u64, identity: Arc<ClusterIdentity>) -> Self {
        Self {
            hash,
            identity,
            name: OnceLock::new(),
            slot: AtomicUsize::new(usize::MAX),
            timeout: None,
            idempotent: false,
            key: None,
            trace: SmolStr::default(),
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
    /// one message. Messages are equal whatever the order of the entries of their maps, except with
    /// [`request_encoded`](Self::request_encoded), which compares bytes.
    ///
    /// The member of the grain needs a storage that has [turns](crate::Turn).
    #[must_use]
    pub fn once(mut self, key: impl AsRef<str>) -> Self {
        self.key = Some(SmolStr::new(key));
        self
    }

    /// The W3C `traceparent` that travels with each call, without a `tracestate`. It is passed on as it is.
    #[must_use]
    pub fn traceparent(mut self, traceparent: impl AsRef<str>) -> Self {
        self.trace = SmolStr::new(traceparent);
        self
    }

    /// As [`traceparent`](Self::traceparent), with the W3C `tracestate`. Join several headers with commas.
    ///
    /// The `tracestate` is discarded if the `traceparent` is invalid. Invalid and duplicate entries are removed, and it
    /// is truncated to 32 entries and 512 bytes: first the entries of more than 128 bytes, then from the end.
    #[must_use]
    pub fn trace_context(self, traceparent: impl AsRef<str>, tracestate: impl AsRef<str>) -> Self {
        self.traceparent(w3c::join(traceparent.as_ref(), tracestate.as_ref()))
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
    pub async fn request<M, R>(&self, mut message: M) -> Result<R, RequestError>
    where
        M: NamedMessage,
        R: NamedMessage + Default,
    {
        let keyed = self.canonical(full_name::<M>(), || into_canonical(&mut message));
        let reply = self.call(keyed.as_deref().unwrap_or(&Typed(full_name::<M>(), &message)), false).await?;
        let unexpected = |problem| RequestError::UnexpectedReply { expected: full_name::<R>().into(), problem };
        if reply.message != full_name::<R>() {
            return Err(unexpected(format!("it is {}", reply.message)));
        }
        reply.data.decode().map_err(|error| unexpected(error.to_string()))
    }

    /// A call with an encoded message, given by its full name. The reply is not decoded either.
    ///
    /// # Errors
    /// See [`RequestError`]; each variant says whether the grain may have run.
    pub async fn request_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<Reply, RequestError> {
        let message = Encoded(SmolStr::new(name), Payload::from(data));
        self.call(&message, false).await
    }

    /// As [`ClusterContext::notify`].
    ///
    /// # Errors
    /// The message was not sent, see [`RequestError`].
    pub async fn notify<M: NamedMessage>(&self, mut message: M) -> Result<(), RequestError> {
        match self.canonical(full_name::<M>(), || into_canonical(&mut message)) {
            Some(keyed) => Box::pin(self.tell(keyed)).await,
            None => self.tell(Typed(full_name::<M>(), &message)).await,
        }
    }

    /// As [`notify`](Self::notify), with an encoded message, given by its full name.
    ///
    /// # Errors
    /// The message was not sent, see [`RequestError`].
    pub async fn notify_encoded(&self, name: impl AsRef<str>, data: Bytes) -> Result<(), RequestError> {
        let message = Encoded(SmolStr::new(name), Payload::from(data));
        self.tell(message).await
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
        let asked = node.peers.ask(&owner, Lane::Control, SystemActor::Placement, &request, deadline).await;
        asked.map_err(|error| RequestError::UnknownOutcome { detail: error.to_string() })
    }

    pub(crate) const fn cluster(&self) -> &ClusterContext {
        &self.cluster
    }

    pub(crate) fn without_key(&self) -> Self {
        Self { key: None, ..self.clone() }
    }

    /// The message of a call with a key. The grain compares it by its bytes, so equal messages need equal bytes.
    #[inline]
    pub(crate) fn canonical(
        &self,
        name: &'static str,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Option<Box<dyn Outgoing + Send>> {
        self.key.as_ref()?;
        Some(Box::new(Encoded(SmolStr::new_static(name), encode().into())))
    }

    fn name(&self) -> &[u8] {
        self.name.get_or_init(|| self.identity.encode_to_vec().into())
    }

    pub(crate) async fn tell(&self, message: impl Outgoing) -> Result<(), RequestError> {
        if self.tell_at_once(&message) {
            return Ok(());
        }
        self.deliver(&message, Expect::Nothing, false).await.map(drop)
    }

    /// Sends a one-way message to a grain whose place is known, if there is room in its mailbox or in the connection.
    /// It has no deadline, because reading the clock would take a large part of the time.
    fn tell_at_once(&self, outgoing: &impl Outgoing) -> bool {
        let node = self.cluster.node();
        if node.config.propagator.is_some() || node.in_flight.is_closed() {
            return false;
        }
        let kept = self.kept.as_ref().map(ArcSwapOption::load);
        let place = kept.as_ref().and_then(|kept| kept.as_deref());
        let is_next = || node.backlog.is_empty() && !node.send_queues.has(self.hash, &self.identity);
        let may = || is_next() && self.key.is_none() && Running::earlier().is_none();
        let Some(place) = place.filter(|place| place.is_known() && may()) else { return false };
        let (message, data) = (outgoing.owned_name(), outgoing.encode());
        let context = Running::context_for(self.cluster.id(), &self.identity, false, &self.trace).unwrap_or_default();
        let told = match &place.pid {
            Pid::Local { handle, .. } => {
                let origin = Origin { deadline: None, context };
                handle.deliver(Envelope { message, data, origin, reply: ReplyTo::default() }).is_ok()
            }
            Pid::Remote { endpoint, activation } => {
                let target = Target::Activation(*activation);
                let request = gristmill_transport::Request { target, message, data, context };
                let told = matches!(endpoint.try_tell(Lane::Data, &request, self.name(), None), Some(Ok(_)));
                if told && !place.is_recipient() {
                    node.pids.add_recipient(self.hash, &self.identity, &place.pid);
                }
                told
            }
        };
        if told {
            node.telemetry.metrics.requests.add_one();
            self.tally(node, outgoing.name()).inspect(|tally| tally.add(Outcome::Sent, None));
        }
        told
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
