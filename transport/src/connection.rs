//! A connection after its handshake: calls and one-way requests in both directions.
//!
//! ```text
//!  call ──> window ──> room ──> queue ──> writer ──> peer
//!    ^      (calls     (bytes   (encoded  (one write for
//!    │      without    queued)  frames)   what is queued)
//!    │      answer)
//!  pending calls <── reader <── peer
//!                      │ requests
//!                      v
//!                    Handler ──> Responder ──> queue
//! ```
//!
//! - A call ends: with the peer's [`Outcome`], or with a [`CallError`] that says whether it may have run. The peer is
//!   told of a call that expires or is dropped, and gives its place in the window back at once.
//! - The one-way requests of a task reach the peer's [`Handler`] in the order in which they were sent, and behind the
//!   calls that it has waited for. A long call is sent in parts, and others may pass it.
//! - Every queue is bounded. Requests wait for room until their deadline. Answers never wait: the window bounds their
//!   number, and requests of a peer that reads its answers too slowly are refused.
//! - The reader never waits for a handler, so that grains that call each other do not block each other's answers. Calls
//!   back and forth over several hops can still fill both windows, and then end by their deadlines.
//! - A silent peer is only noticed while something is sent to it; membership probes do that.

mod arrived;
mod by_id;
mod caller;
mod calls;
mod gate;
mod pace;
mod queue;
mod reader;
mod requests;
mod traffic;
mod writer;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gristmill_core::session::Peer;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::config::Local;
use crate::frame::{Decoder, FrameError, LastRead, name_len};
use crate::network::Stream;
use crate::{Handler, Outcome, Request};
use caller::{Answer, Caller};
use traffic::{Farewell, Refused, Traffic};

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// This node closed it.
    #[error("closed here: {0}")]
    Requested(String),
    /// The peer closed it on purpose.
    #[error("closed by the peer: {0}")]
    ByPeer(String),
    /// The peer closed its socket without a reason, or its process ended.
    #[error("the peer hung up")]
    EndOfStream,
    /// The network failed.
    #[error("the network failed: {0}")]
    Network(io::ErrorKind),
    /// The peer took no bytes for the stall timeout.
    #[error("the peer took nothing for {0:?}")]
    Stalled(Duration),
    /// The peer sent bytes that are no frame, or a frame over the limit.
    #[error("the peer broke the protocol: {0}")]
    BadFrame(#[from] FrameError),
    /// The peer sent a frame of the handshake after the handshake.
    #[error("the peer sent a handshake frame out of turn")]
    OutOfTurn,
    /// A [`Handler`] panicked: a defect of this node.
    #[error("the handler panicked")]
    HandlerPanicked,
}

impl CloseReason {
    /// Whether the peer may still read: then what is queued is sent, and the reason after it.
    const fn is_orderly(&self) -> bool {
        matches!(self, Self::Requested(_) | Self::BadFrame(_) | Self::OutOfTurn | Self::HandlerPanicked)
    }
}

/// Why a call has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The connection ended before the peer read the request. It did not run; a retry over another connection is safe.
    #[error("not sent, the connection is gone: {reason}")]
    NotSent {
        /// Why the connection ended.
        reason: CloseReason,
    },
    /// The connection ended after the request may have been sent. It may have run.
    #[error("no answer, the connection is gone: {reason}")]
    ConnectionLost {
        /// Why the connection ended.
        reason: CloseReason,
    },
    /// The deadline passed. If the request was not sent it did not run, else it may have.
    #[error("the deadline has passed, {}", if *sent { "the answer did not come" } else { "the request was not sent" })]
    Expired {
        /// Whether the request may have been sent.
        sent: bool,
    },
    /// The request exceeds the frame limit. The caller's fault; nothing was sent, a retry does not help.
    #[error("a request of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// Bytes of the request as a frame.
        bytes: usize,
        /// Bytes of a frame, at most.
        limit: usize,
    },
    /// There was no room to send it within its deadline. It did not run; a retry with backoff is safe.
    #[error("no room to send within the deadline")]
    Overloaded,
}

/// How a request is sent.
#[derive(Clone, Copy)]
enum Way<'a> {
    /// It wants an answer.
    Call,
    /// It wants none, and may name the grain that it is for.
    Notice(&'a [u8]),
}

impl Way<'_> {
    const fn is_call(self) -> bool {
        matches!(self, Self::Call)
    }
}

/// A connection to a peer. A clone is another handle to it. It lives until either side closes it, whether or not a
/// handle is left.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

impl Connection {
    /// Begins to read and write. `decoder` holds what came behind the handshake.
    pub(crate) fn start(
        peer: Peer,
        local: &Local,
        stream: Stream,
        decoder: Decoder,
        handler: Arc<dyn Handler>,
    ) -> Self {
        let shared = Arc::new(Shared {
            peer,
            local: local.clone(),
            traffic: Traffic::new(local.config()),
            reason: OnceLock::new(),
            closing: Notify::new(),
            ended: watch::Sender::new(false),
        });
        tokio::spawn(drive(Arc::clone(&shared), stream, decoder, handler));
        Self { shared }
    }

    /// The other side.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.shared.peer
    }

    /// Sends a request and waits for its outcome until `deadline`, which travels with it. Dropping the future gives the
    /// call up.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, request: Request, deadline: Instant) -> Result<Outcome, CallError> {
        self.begin_call(&request, deadline).await?.await
    }

    /// The first half of [`call`](Self::call): returns when the request is queued. For the `gristmill` crate only.
    ///
    /// # Errors
    /// As [`notify`](Self::notify).
    #[doc(hidden)]
    pub async fn begin_call(&self, request: &Request, deadline: Instant) -> Result<PendingCall, CallError> {
        // A call that was sent always has a `PendingCall`.
        self.send(request, Way::Call, deadline).await?.ok_or(CallError::Expired { sent: false })
    }

    /// Queues a request that wants no answer, as soon as there is room, until `deadline`.
    ///
    /// `Ok` says that it is queued, not that it arrives. Dropping the future before that sends nothing.
    ///
    /// # Errors
    /// All but [`CallError::ConnectionLost`]; nothing was sent then.
    pub async fn notify(&self, request: Request, deadline: Instant) -> Result<(), CallError> {
        self.send(&request, Way::Notice(&[]), deadline).await.map(drop)
    }

    /// As [`notify`](Self::notify), to an activation of this grain, an encoded
    /// [`ClusterIdentity`](gristmill_messages::ClusterIdentity). If it has ended, the peer's
    /// [`Handler::tell`] can pass the message on.
    ///
    /// # Errors
    /// As [`notify`](Self::notify).
    pub async fn tell(&self, request: Request, grain: &[u8], deadline: Instant) -> Result<(), CallError> {
        self.send(&request, Way::Notice(grain), deadline).await.map(drop)
    }

    async fn send(&self, request: &Request, way: Way<'_>, deadline: Instant) -> Result<Option<PendingCall>, CallError> {
        if let Some(sent) = self.try_queue(request, way, Some((deadline, Instant::now()))) {
            return sent;
        }
        let queue = || self.queue(request, way, Some((deadline, Instant::now())));
        let wait = self.shared.traffic.gate(request, way.is_call()).wait(queue);
        // Boxed, since this is rare, and would make the future of every call larger.
        Box::pin(timeout_at(deadline, wait)).await.unwrap_or(Err(CallError::Overloaded))
    }

    /// Sends a request at once, with a [`PendingCall`] if it is a call. `None` when it would have to wait for room.
    /// `now` is the time, which the caller has mostly read already.
    ///
    /// # Errors
    /// All but [`CallError::ConnectionLost`]; nothing was sent then.
    #[inline]
    pub fn try_send(
        &self,
        request: &Request,
        call: bool,
        deadline: Instant,
        now: Instant,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        self.try_queue(request, if call { Way::Call } else { Way::Notice(&[]) }, Some((deadline, now)))
    }

    /// As [`tell`](Self::tell), at once. `time` has the deadline and the present time; without it there is no deadline,
    /// and no need to read the clock. `None` when it would have to wait for room.
    ///
    /// # Errors
    /// As [`notify`](Self::notify).
    pub fn try_tell(
        &self,
        request: &Request,
        grain: &[u8],
        time: Option<(Instant, Instant)>,
    ) -> Option<Result<(), CallError>> {
        self.try_queue(request, Way::Notice(grain), time).map(|sent| sent.map(drop))
    }

    #[inline]
    fn try_queue(
        &self,
        request: &Request,
        way: Way<'_>,
        time: Option<(Instant, Instant)>,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        // Others may have waited for longer.
        let is_free = self.shared.traffic.gate(request, way.is_call()).is_free();
        if is_free { self.queue(request, way, time) } else { None }
    }

    fn queue(
        &self,
        request: &Request,
        way: Way<'_>,
        time: Option<(Instant, Instant)>,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        let shared = &self.shared;
        let grain = if let Way::Notice(grain) = way { grain } else { &[] };
        let (bytes, limit) = (request.encoded_len() + name_len(grain), shared.local.config().frame_limit);
        if bytes > limit {
            return Some(Err(CallError::TooLarge { bytes, limit }));
        }
        let limit = time.map(|(deadline, now)| (deadline, deadline.saturating_duration_since(now)));
        if limit.is_some_and(|(_, left)| left.is_zero()) {
            return Some(Err(CallError::Expired { sent: false }));
        }
        // 0 would stand for no deadline.
        let milliseconds = |left: Duration| u32::try_from(left.as_millis()).unwrap_or(u32::MAX).saturating_add(1);
        let call = limit.filter(|_| way.is_call()).map(|(deadline, left)| (deadline, milliseconds(left)));
        match shared.traffic.send(request, grain, bytes, call) {
            Ok(sent) => Some(Ok(sent.map(|(id, caller)| PendingCall { connection: Arc::clone(shared), id, caller }))),
            Err(Refused::Closed) => Some(Err(CallError::NotSent { reason: shared.reason() })),
            Err(Refused::Full) => None,
        }
    }

    /// Ends the connection: calls end now, what is queued and the reason are sent within the linger time, and then the
    /// socket is closed. Does nothing when the connection has ended.
    pub fn close(&self, reason: impl Into<String>) {
        self.shared.close(CloseReason::Requested(reason.into()));
    }

    /// Waits until the connection has ended and its handler was told.
    pub async fn closed(&self) -> CloseReason {
        // The sender lives in `shared`, which this handle holds.
        let _ = self.shared.ended.subscribe().wait_for(|ended| *ended).await;
        self.shared.reason()
    }

    /// Whether it has ended, or is about to: then no request is sent any more.
    #[must_use]
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed()
    }

    /// Calls of this side that wait for their answer.
    #[must_use]
    pub fn pending_calls(&self) -> usize {
        self.shared.traffic.pending_calls()
    }

    /// Requests of the peer that wait for this side's answer.
    #[must_use]
    pub fn open_requests(&self) -> usize {
        self.shared.traffic.open_requests()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { peer, reason, .. } = &*self.shared;
        f.debug_struct("Connection").field("peer", peer).field("reason", &reason.get()).finish_non_exhaustive()
    }
}

/// A call that was sent: the future of its outcome. Dropping it gives the call up.
#[must_use = "dropping it gives the call up"]
pub struct PendingCall {
    connection: Arc<Shared>,
    /// 0 once it has ended.
    id: u64,
    caller: Caller,
}

impl Future for PendingCall {
    type Output = Result<Outcome, CallError>;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(self.caller.poll(context));
        self.id = 0;
        Poll::Ready(match answer {
            Answer::Received(outcome) => Ok(outcome),
            Answer::Expired { sent } => Err(CallError::Expired { sent }),
            Answer::NotSent => Err(CallError::NotSent { reason: self.connection.reason() }),
            Answer::Lost => Err(CallError::ConnectionLost { reason: self.connection.reason() }),
        })
    }
}

impl Drop for PendingCall {
    #[inline]
    fn drop(&mut self) {
        if self.id != 0 {
            self.connection.traffic.give_up(self.id);
        }
    }
}

impl fmt::Debug for PendingCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingCall").field("id", &self.id).finish_non_exhaustive()
    }
}

/// What handles, reader, writer and responders of one connection share.
#[repr(C)]
pub(crate) struct Shared {
    traffic: Traffic,
    peer: Peer,
    local: Local,
    reason: OnceLock<CloseReason>,
    /// Tells the connection's task that there is a reason to end.
    closing: Notify,
    ended: watch::Sender<bool>,
}

impl Shared {
    #[inline]
    fn is_closed(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Why it ended. Only asked once it has.
    fn reason(&self) -> CloseReason {
        self.reason.get().cloned().unwrap_or(CloseReason::EndOfStream)
    }

    /// Answers a request of the peer, unless it was answered or cancelled before.
    #[inline]
    pub(crate) fn respond(&self, request_id: u64, outcome: &Outcome) {
        self.traffic.respond(request_id, outcome);
    }

    /// Whether the caller of a request that was not answered yet has gone.
    #[inline]
    pub(crate) fn is_cancelled(&self, request_id: u64) -> bool {
        self.is_closed() || self.traffic.is_cancelled(request_id)
    }

    fn close(&self, reason: CloseReason) {
        self.close_after(reason, None);
    }

    fn close_after(&self, reason: CloseReason, last_read_by_peer: Option<LastRead>) {
        let names_last_request = self.peer.version >= 5;
        let farewell = reason.is_orderly().then(|| Farewell { reason: reason.to_string(), names_last_request });
        if self.reason.set(reason).is_err() {
            return;
        }
        self.traffic.close(farewell, last_read_by_peer);
        self.closing.notify_one();
    }
}

/// The life of a connection.
async fn drive(shared: Arc<Shared>, stream: Stream, decoder: Decoder, handler: Arc<dyn Handler>) {
    let config = shared.local.config();
    let mut tasks = JoinSet::new();
    let reader = tasks.spawn(reader::read(Arc::clone(&shared), stream.reader, decoder, Arc::clone(&handler)));
    tasks.spawn({
        let shared = Arc::clone(&shared);
        async move {
            let reason = writer::write(&shared, stream.writer).await;
            if matches!(reason, CloseReason::Network(_)) && !shared.is_closed() {
                // The reader ends the connection, after the answers and the farewell that have arrived before.
                tokio::time::sleep(shared.local.config().sweep_interval).await;
            }
            reason
        }
    });
    let reason = tokio::select! {
        ended = tasks.join_next() => match ended {
            Some(Ok(reason)) => reason,
            Some(Err(_)) | None => CloseReason::HandlerPanicked,
        },
        () = shared.closing.notified() => shared.reason(),
        () = shared.traffic.sweep() => CloseReason::EndOfStream,
    };
    shared.close(reason);
    let reason = shared.reason();
    if !reason.is_orderly() {
        reader.abort();
    }
    let flushed = timeout(config.linger, async { while tasks.join_next().await.is_some() {} });
    if flushed.await.is_err() {
        tasks.shutdown().await;
    }
    let Peer { member: peer, lane, .. } = &shared.peer;
    match &reason {
        CloseReason::Requested(_) | CloseReason::ByPeer(_) => {
            tracing::debug!(%peer, ?lane, %reason, "connection ended")
        }
        CloseReason::Network(io::ErrorKind::InvalidData) => {
            tracing::warn!(%peer, ?lane, "a connection was ended, since its bytes were altered")
        }
        _ => tracing::info!(%peer, ?lane, %reason, "a connection was lost"),
    }
    handler.disconnected(&shared.peer, &reason);
    shared.ended.send_replace(true);
}
