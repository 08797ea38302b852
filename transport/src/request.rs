use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::session::{Peer, Refusal};
use gristmill_messages::remote::{RequestContext, SystemActor};
use gristmill_messages::{ActivationId, Payload};
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::connection::Shared;
use crate::{CloseReason, Connection, Outcome};

/// The receiver of a request on the peer's node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Target {
    /// An active grain.
    Activation(ActivationId),
    /// A system actor of the node. One of a later version is `NoSystemActor`.
    System(SystemActor),
}

/// A message to a peer.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// Its receiver.
    pub target: Target,
    /// The full name of the message.
    pub message: SmolStr,
    /// The encoded message.
    pub data: Payload,
    /// What the receiver's own requests inherit. A line feed and a W3C `tracestate` may follow its `traceparent`.
    pub context: Option<Arc<RequestContext>>,
}

/// A request of a peer.
#[derive(Debug)]
pub struct IncomingRequest {
    /// Its receiver.
    pub target: Target,
    /// The full name of the message.
    pub message: SmolStr,
    /// The encoded message.
    pub data: Payload,
    /// What the receiver's own requests inherit. A line feed and a W3C `tracestate` may follow its `traceparent`.
    pub context: Option<Arc<RequestContext>>,
    /// When it was read.
    pub received: Instant,
    /// How long the caller still waited when it was sent; none: no answer is wanted.
    pub timeout: Option<Duration>,
    /// Takes the answer.
    pub responder: Responder,
}

/// Receives the requests of peers, and is told of connections.
///
/// All methods are called from a connection's own tasks and must not block. A panic in one closes the connection.
pub trait Handler: Send + Sync + 'static {
    /// Takes a request. The requests of one connection come in the order in which they were sent.
    fn request(&self, peer: &Peer, request: IncomingRequest);

    /// Takes a one-way request to an activation of a grain, in the same order as the others. `grain` is its name, an
    /// encoded [`ClusterIdentity`](gristmill_messages::ClusterIdentity). The default ignores it.
    fn tell(&self, peer: &Peer, request: IncomingRequest, grain: &[u8]) {
        let _ = grain;
        self.request(peer, request);
    }

    /// Decides whether a peer that has proven the secret may connect. The default admits every peer.
    ///
    /// # Errors
    /// The refusal that the peer is told.
    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        let _ = peer;
        Ok(())
    }

    /// The handshake has succeeded. Comes before the first request.
    fn connected(&self, connection: &Connection) {
        let _ = connection;
    }

    /// A connection from `remote` was refused, or ended, before its handshake was done.
    fn refused(&self, remote: &str, reason: &str) {
        tracing::debug!(remote, reason, "no handshake");
    }

    /// The connection has ended. Comes once, after the last request.
    fn disconnected(&self, peer: &Peer, reason: &CloseReason) {
        let _ = (peer, reason);
    }
}

/// Takes the answer to one request of a peer. Dropped without an answer it sends [`Outcome::UnknownOutcome`].
#[must_use = "dropped, it answers with an unknown outcome"]
pub struct Responder {
    /// The connection and the request's id. `None`: no answer is wanted, or it was given.
    open: Option<(Arc<Shared>, u64)>,
}

impl Responder {
    /// For a request that wants no answer.
    pub const fn one_way() -> Self {
        Self { open: None }
    }

    pub(crate) const fn new(connection: Arc<Shared>, request_id: u64) -> Self {
        Self { open: Some((connection, request_id)) }
    }

    /// Queues the answer, and never waits. For an answer over the frame limit, the caller gets [`Outcome::Rejected`].
    /// When the caller no longer waits, the answer is dropped.
    #[inline(always)]
    pub fn respond(mut self, outcome: Outcome) {
        if let Some((connection, request_id)) = self.open.take() {
            connection.respond(request_id, &outcome);
        }
    }

    /// Whether the caller no longer waits: it gave up, or its connection is closed. False when no answer is wanted.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.open.as_ref().is_some_and(|(connection, request_id)| connection.is_cancelled(*request_id))
    }
}

impl Drop for Responder {
    #[inline]
    fn drop(&mut self) {
        if let Some((connection, request_id)) = self.open.take() {
            connection.respond(request_id, &Outcome::unknown("dropped without an answer"));
        }
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = self.open.as_ref().map(|(_, request_id)| request_id);
        f.debug_struct("Responder").field("request", &request).finish_non_exhaustive()
    }
}
