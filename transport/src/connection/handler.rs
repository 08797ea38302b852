//! The interface between a connection and the code that serves its inbound requests.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::session::{Peer, Refusal};
use gristmill_messages::remote::RequestContext;
use gristmill_messages::{Payload, logging};
use smol_str::SmolStr;
use tokio::time::Instant;

use super::{CloseReason, Connection, Shared};
use crate::outcome::Outcome;
use crate::request::Target;

/// A request received from a peer.
#[derive(Debug)]
pub struct IncomingRequest {
    /// The receiver.
    pub target: Target,
    /// The full name of the message.
    pub message: SmolStr,
    /// The encoded message.
    pub data: Payload,
    /// The context that the receiver's own requests inherit. A line feed and a W3C `tracestate` may follow its
    /// `traceparent`.
    pub context: Option<Arc<RequestContext>>,
    /// The time at which the request was read.
    pub received: Instant,
    /// The time that was left until the caller's deadline when it sent the request. `None` for a one-way request.
    pub timeout: Option<Duration>,
    /// Sends the reply.
    pub responder: Responder,
}

/// Receives inbound requests and connection events.
///
/// All methods are called from a connection's own tasks and must not block. A panic in one closes the connection.
pub trait Handler: Send + Sync + 'static {
    /// Handles a request. The requests of one connection arrive in send order.
    fn request(&self, peer: &Peer, request: IncomingRequest);

    /// Handles a one-way request to a grain activation, in order with the other requests. `grain` is an encoded
    /// [`ClusterIdentity`](gristmill_messages::ClusterIdentity). The default ignores `grain` and calls
    /// [`request`](Self::request).
    fn tell(&self, peer: &Peer, request: IncomingRequest, grain: &[u8]) {
        let _ = grain;
        self.request(peer, request);
    }

    /// Decides whether an authenticated peer may connect. The default admits every peer.
    ///
    /// # Errors
    /// The refusal to send to the peer.
    fn admit(&self, peer: &Peer) -> Result<(), Refusal> {
        let _ = peer;
        Ok(())
    }

    /// Called when the handshake has succeeded, before the first request.
    fn connected(&self, connection: &Connection) {
        let _ = connection;
    }

    /// Called when a connection from `remote` is refused or closes before its handshake completes.
    fn refused(&self, remote: &str, reason: &str) {
        logging::debug!(remote, reason, "handshake failed");
    }

    /// Called once when the connection has closed, after the last request.
    fn disconnected(&self, peer: &Peer, reason: &CloseReason) {
        let _ = (peer, reason);
    }
}

/// Sends the reply to one inbound request. If it is dropped without a reply, it sends [`Outcome::UnknownOutcome`].
#[must_use = "dropping it replies with an unknown outcome"]
pub struct Responder {
    /// `None` for a one-way request, and after the reply.
    open: Option<OpenRequest>,
}

struct OpenRequest {
    connection: Arc<Shared>,
    request_id: u64,
}

impl Responder {
    /// Creates the responder of a one-way request, which discards any reply.
    pub const fn one_way() -> Self {
        Self { open: None }
    }

    pub(crate) const fn new(connection: Arc<Shared>, request_id: u64) -> Self {
        Self { open: Some(OpenRequest { connection, request_id }) }
    }

    /// Queues the reply without waiting. If it exceeds the frame limit, the caller gets [`Outcome::Rejected`]. If the
    /// caller has stopped waiting, the reply is dropped.
    #[inline(always)]
    pub fn respond(mut self, outcome: Outcome) {
        if let Some(OpenRequest { connection, request_id }) = self.open.take() {
            connection.respond(request_id, &outcome);
        }
    }

    /// Returns whether the caller has cancelled the call or the connection has closed. `false` for a one-way request.
    #[must_use]
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.connection.is_cancelled(open.request_id))
    }
}

impl Drop for Responder {
    #[inline]
    fn drop(&mut self) {
        if let Some(OpenRequest { connection, request_id }) = self.open.take() {
            connection.respond(request_id, &Outcome::unknown("dropped without a reply"));
        }
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = self.open.as_ref().map(|open| open.request_id);
        f.debug_struct("Responder").field("request", &request).finish_non_exhaustive()
    }
}
