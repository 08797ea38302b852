//! Handles to system actors. ractor's mailboxes are unbounded, so messages from peers are counted and limited here.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::{MemberId, Payload, full_name};
use gristmill_transport::{IncomingRequest, Outcome, Peer};
use prost::{Message, Name};
use ractor::ActorRef;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The maximum number of peer messages queued for one system actor. Further requests fail with `Overloaded`, and
/// one-way messages are dropped. Gossip and probes tolerate the loss.
pub(crate) const MAX_PEER_MESSAGES: usize = 16_384;

/// Sends to a system actor of this node.
pub(crate) struct Inbox<M> {
    actor: ActorRef<M>,
    queued: Arc<AtomicUsize>,
}

impl<M> fmt::Debug for Inbox<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Inbox").field(&self.actor.get_id()).finish()
    }
}

impl<M: ractor::Message> Inbox<M> {
    pub(crate) fn new(actor: ActorRef<M>) -> Self {
        Self { actor, queued: Arc::default() }
    }

    /// Sends a local message. It is dropped if the actor has stopped.
    pub(crate) fn send(&self, message: M) {
        drop(self.actor.cast(message));
    }

    /// Sends a request and waits for the reply. Returns `None` if the actor has stopped.
    pub(crate) async fn ask<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> M) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.send(message(sender));
        receiver.await.ok()
    }

    /// Forwards a peer's request, wrapped by `message`. Returns false if the queue is full.
    pub(crate) fn pass_on(
        &self,
        peer: &Peer,
        request: IncomingRequest,
        message: impl FnOnce(PeerRequest) -> M,
    ) -> bool {
        if self.queued.fetch_add(1, Ordering::Relaxed) >= MAX_PEER_MESSAGES {
            self.queued.fetch_sub(1, Ordering::Relaxed);
            request.responder.respond(not_delivered(NotDeliveredReason::Overloaded, "the actor's queue is full"));
            return false;
        }
        let permit = InboxPermit(Arc::clone(&self.queued));
        let is_client = peer.address.is_none();
        let peer_request = PeerRequest { from: peer.member, is_client, request, _permit: permit };
        self.send(message(peer_request));
        true
    }
}

#[derive(Debug)]
struct InboxPermit(Arc<AtomicUsize>);

impl Drop for InboxPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A peer's request to a system actor. Dropping it reports an unknown outcome to the peer.
#[derive(Debug)]
pub(crate) struct PeerRequest {
    pub(crate) from: MemberId,
    pub(crate) is_client: bool,
    request: IncomingRequest,
    _permit: InboxPermit,
}

impl PeerRequest {
    /// When it has arrived, and for how long the peer waits for the answer.
    pub(crate) const fn timing(&self) -> (Instant, Option<Duration>) {
        (self.request.received, self.request.timeout)
    }

    pub(crate) fn is<M: Name>(&self) -> bool {
        self.request.message == full_name::<M>()
    }

    /// The encoded length.
    pub(crate) fn len(&self) -> usize {
        self.request.data.len()
    }

    pub(crate) fn name(&self) -> &str {
        &self.request.message
    }

    pub(crate) fn decode<M: Message + Default>(&self) -> Result<M, prost::DecodeError> {
        self.request.data.decode()
    }

    pub(crate) fn answer<M: Message + Name>(self, message: &M) {
        let name = SmolStr::new_static(full_name::<M>());
        let data = Payload::encode(message);
        self.request.responder.respond(Outcome::Response { message: name, data });
    }

    pub(crate) fn refuse(self, reason: NotDeliveredReason, detail: impl Into<String>) {
        self.request.responder.respond(not_delivered(reason, detail));
    }
}

pub(crate) fn not_delivered(reason: NotDeliveredReason, detail: impl Into<String>) -> Outcome {
    Outcome::NotDelivered { reason: reason.into(), detail: detail.into() }
}
