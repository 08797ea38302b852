//! An established connection: calls and one-way requests in both directions.
//!
//! ```text
//!  call ──> window ──> limit ─> queue ──> writer ──> peer
//!    ^      (calls     (bytes   (encoded  (one write
//!    │      in         queued)  frames)   per batch)
//!    │      flight)
//!  pending calls <── reader <── peer
//!                      │ requests
//!                      v
//!                    Handler ──> Responder ──> queue
//! ```
//!
//! - Every call completes, with the peer's [`Outcome`] or with a [`CallError`] that says whether it may have run. A
//!   call that expires or is dropped is cancelled at the peer, which releases its slot in the window immediately.
//! - The one-way requests of a task reach the peer's [`Handler`] in send order, after the calls that the task has
//!   awaited. A large call is sent in parts, and other requests may overtake it.
//! - Every queue is bounded (backpressure). Requests wait for capacity until their deadline. Replies never wait: the
//!   window bounds their number, and a peer that reads its replies too slowly has its requests refused.
//! - The reader never waits for a handler, so grains that call each other do not block each other's replies. Nested
//!   calls over several hops can still fill both windows, and then fail at their deadlines.
//! - An unresponsive peer is only detected while data is sent to it. Membership probes provide that traffic.

mod by_id;
pub(crate) mod handler;
mod inbound;
mod outbound;
mod reader;
mod traffic;
mod writer;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gristmill_core::membership::links::LaneActivity;
use gristmill_core::session::Peer;
use gristmill_messages::logging;
use tokio::io::AsyncWrite;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::config::Local;
use crate::frame::{Decoder, FrameError, LastRead, name_len};
use crate::network::Stream;
use crate::outcome::Outcome;
use crate::request::Request;
use crate::watch;
use handler::Handler;
use outbound::{CallResult, Caller};
use traffic::{CallDeadline, Disconnect, QueueError, QueuedCall, Traffic};

/// The reason why a connection closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// This node closed it.
    #[error("closed here: {0}")]
    Requested(String),
    /// The peer closed it deliberately.
    #[error("closed by the peer: {0}")]
    ByPeer(String),
    /// The peer closed its socket without giving a reason, or its process exited.
    #[error("the peer hung up")]
    EndOfStream,
    /// The network failed.
    #[error("the network failed: {0}")]
    Network(io::ErrorKind),
    /// The peer read no data within the stall timeout.
    #[error("the peer read no data for {0:?}")]
    Stalled(Duration),
    /// The peer sent a malformed or oversized frame.
    #[error("the peer violated the protocol: {0}")]
    BadFrame(#[from] FrameError),
    /// The peer sent a handshake frame on an established connection.
    #[error("the peer sent a handshake frame after the handshake")]
    OutOfTurn,
    /// A [`Handler`] panicked, which is a bug in this node.
    #[error("the handler panicked")]
    HandlerPanicked,
}

impl CloseReason {
    /// Returns whether the peer may still be reading. If so, the queue is flushed, followed by the close reason.
    const fn is_graceful(&self) -> bool {
        matches!(self, Self::Requested(_) | Self::BadFrame(_) | Self::OutOfTurn | Self::HandlerPanicked)
    }
}

/// The reason why a call has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The connection closed before the peer read the request. It did not run; a retry on another connection is safe.
    #[error("not sent, the connection is gone: {reason}")]
    NotSent {
        /// The reason why the connection closed.
        reason: CloseReason,
    },
    /// The connection closed after the request may have been sent. It may have run.
    // The rolling upgrade test matches "the connection is gone" in the errors of every version.
    #[error("no answer, the connection is gone: {reason}")]
    ConnectionLost {
        /// The reason why the connection closed.
        reason: CloseReason,
    },
    /// The deadline has passed. The request may have run only if it was sent.
    #[error("the deadline has passed, {}", if *sent { "no reply was received" } else { "the request was not sent" })]
    Expired {
        /// Whether the request may have been sent.
        sent: bool,
    },
    /// The request exceeds the frame limit. Nothing was sent, and a retry does not help.
    #[error("a request of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The size of the request frame in bytes.
        bytes: usize,
        /// The maximum frame size in bytes.
        limit: usize,
    },
    /// The send queue or the window stayed full until the deadline. It did not run; a retry with backoff is safe.
    #[error("the send queue or call window stayed full until the deadline")]
    Overloaded,
}

/// How a request is sent.
#[derive(Clone, Copy)]
enum SendMode<'a> {
    /// A request that expects a reply.
    Call,
    /// A one-way request, with the encoded identity of its target grain, or an empty slice.
    OneWay(&'a [u8]),
}

impl SendMode<'_> {
    const fn is_call(self) -> bool {
        matches!(self, Self::Call)
    }
}

/// The deadline of a request, and the current time, so that the clock is read only once.
#[derive(Clone, Copy)]
struct TimeLimit {
    deadline: Instant,
    now: Instant,
}

impl TimeLimit {
    #[inline]
    fn until(deadline: Instant) -> Self {
        Self { deadline, now: Instant::now() }
    }
}

/// A connection to a peer. Clones are handles to the same connection. It stays open until either side closes it, even
/// if all handles are dropped.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

impl Connection {
    /// Spawns the reader and the writer. `decoder` holds any bytes received after the handshake.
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

    /// Returns the remote peer.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.shared.peer
    }

    /// Sends a request and waits for its outcome until `deadline`, which is propagated to the peer. Dropping the future
    /// cancels the call.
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
        self.send(request, SendMode::Call, deadline).await?.ok_or(CallError::Expired { sent: false })
    }

    /// Queues a one-way request, waiting for queue capacity until `deadline`.
    ///
    /// `Ok` means that the request is queued, not that it is delivered. If the future is dropped first, nothing is
    /// sent.
    ///
    /// # Errors
    /// Any [`CallError`] except [`CallError::ConnectionLost`]. The request was not sent.
    pub async fn notify(&self, request: Request, deadline: Instant) -> Result<(), CallError> {
        self.send(&request, SendMode::OneWay(&[]), deadline).await.map(drop)
    }

    /// Like [`notify`](Self::notify), for an activation of `grain`, an encoded
    /// [`ClusterIdentity`](gristmill_messages::ClusterIdentity). If that activation has stopped, the peer's
    /// [`Handler::tell`] can forward the message.
    ///
    /// # Errors
    /// As [`notify`](Self::notify).
    pub async fn tell(&self, request: Request, grain: &[u8], deadline: Instant) -> Result<(), CallError> {
        self.send(&request, SendMode::OneWay(grain), deadline).await.map(drop)
    }

    async fn send(
        &self,
        request: &Request,
        mode: SendMode<'_>,
        deadline: Instant,
    ) -> Result<Option<PendingCall>, CallError> {
        if let Some(sent) = self.try_queue(request, mode, Some(TimeLimit::until(deadline))) {
            return sent;
        }
        let queue = || self.queue(request, mode, Some(TimeLimit::until(deadline)));
        let wait = self.shared.traffic.gate(request, mode.is_call()).wait(queue);
        // Boxed, because this path is rare and would enlarge the future of every call.
        Box::pin(timeout_at(deadline, wait)).await.unwrap_or(Err(CallError::Overloaded))
    }

    /// Sends a request without waiting, and returns a [`PendingCall`] if it is a call. Returns `None` if there is no
    /// capacity. `now` is the current time, which the caller has usually read already.
    ///
    /// # Errors
    /// Any [`CallError`] except [`CallError::ConnectionLost`]. The request was not sent.
    #[inline]
    pub fn try_send(
        &self,
        request: &Request,
        call: bool,
        deadline: Instant,
        now: Instant,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        let mode = if call { SendMode::Call } else { SendMode::OneWay(&[]) };
        self.try_queue(request, mode, Some(TimeLimit { deadline, now }))
    }

    /// Like [`tell`](Self::tell), without waiting. `time` holds the deadline and the current time; pass `None` for no
    /// deadline, which saves reading the clock. Returns `None` if there is no capacity.
    ///
    /// # Errors
    /// As [`notify`](Self::notify).
    pub fn try_tell(
        &self,
        request: &Request,
        grain: &[u8],
        time: Option<(Instant, Instant)>,
    ) -> Option<Result<(), CallError>> {
        let time = time.map(|(deadline, now)| TimeLimit { deadline, now });
        self.try_queue(request, SendMode::OneWay(grain), time).map(|sent| sent.map(drop))
    }

    #[inline]
    fn try_queue(
        &self,
        request: &Request,
        mode: SendMode<'_>,
        time: Option<TimeLimit>,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        // Do not overtake requests that are already waiting.
        let is_free = self.shared.traffic.gate(request, mode.is_call()).is_free();
        if is_free { self.queue(request, mode, time) } else { None }
    }

    fn queue(
        &self,
        request: &Request,
        mode: SendMode<'_>,
        time: Option<TimeLimit>,
    ) -> Option<Result<Option<PendingCall>, CallError>> {
        let shared = &self.shared;
        let grain = if let SendMode::OneWay(grain) = mode { grain } else { &[] };
        let bytes = request.encoded_len() + name_len(grain);
        let limit = shared.local.config().frame_limit;
        if bytes > limit {
            return Some(Err(CallError::TooLarge { bytes, limit }));
        }

        let mut call = None;
        if let Some(TimeLimit { deadline, now }) = time {
            let left = deadline.saturating_duration_since(now);
            if left.is_zero() {
                return Some(Err(CallError::Expired { sent: false }));
            }
            if mode.is_call() {
                call = Some(CallDeadline::new(deadline, left));
            }
        }

        match shared.traffic.send(request, grain, bytes, call) {
            Ok(Some(QueuedCall { id, caller })) => {
                Some(Ok(Some(PendingCall { connection: Arc::clone(shared), id, caller })))
            }
            Ok(None) => Some(Ok(None)),
            Err(QueueError::Closed) => Some(Err(CallError::NotSent { reason: shared.reason() })),
            Err(QueueError::Full) => None,
        }
    }

    /// Closes the connection. Pending calls fail immediately, the queue and the reason are flushed within the linger
    /// time, and then the socket is closed. Does nothing if the connection is already closed.
    pub fn close(&self, reason: impl Into<String>) {
        self.shared.close(CloseReason::Requested(reason.into()));
    }

    /// Waits until the connection has closed and its handler has been notified.
    pub async fn closed(&self) -> CloseReason {
        // The sender lives in `shared`, which this handle holds.
        drop(self.shared.ended.subscribe().wait_for(|ended| *ended).await);
        self.shared.reason()
    }

    /// Returns whether the connection is closed or closing. If so, it sends no more requests.
    #[must_use]
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed()
    }

    /// Returns the number of outbound calls that await a reply.
    #[must_use]
    pub fn pending_calls(&self) -> usize {
        self.shared.traffic.pending_calls()
    }

    /// Returns the state by which a connection that hangs is recognized. For the `gristmill` crate only.
    #[doc(hidden)]
    #[must_use]
    pub fn activity(&self) -> LaneActivity {
        self.shared.traffic.activity()
    }

    /// Returns the number of inbound calls that have not been answered yet.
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

/// A call in flight: a future that resolves to its outcome. Dropping it cancels the call.
#[must_use = "dropping it cancels the call"]
pub struct PendingCall {
    connection: Arc<Shared>,
    /// 0 once the call has completed.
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
            CallResult::Received(outcome) => Ok(outcome),
            CallResult::Expired { sent } => Err(CallError::Expired { sent }),
            CallResult::NotSent => Err(CallError::NotSent { reason: self.connection.reason() }),
            CallResult::Lost => Err(CallError::ConnectionLost { reason: self.connection.reason() }),
        })
    }
}

impl Drop for PendingCall {
    #[inline]
    fn drop(&mut self) {
        if self.id != 0 {
            self.connection.traffic.abandon(self.id);
        }
    }
}

impl fmt::Debug for PendingCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingCall").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The state shared by the handles, reader, writer and responders of one connection.
#[repr(C)]
pub(crate) struct Shared {
    traffic: Traffic,
    peer: Peer,
    local: Local,
    reason: OnceLock<CloseReason>,
    /// Wakes the connection task when `reason` is set.
    closing: Notify,
    ended: watch::Sender<bool>,
}

impl Shared {
    #[inline]
    fn is_closed(&self) -> bool {
        self.reason.get().is_some()
    }

    /// Returns the close reason. Only called after the connection has closed.
    fn reason(&self) -> CloseReason {
        self.reason.get().cloned().unwrap_or(CloseReason::EndOfStream)
    }

    /// Answers an inbound call, unless it was already answered or cancelled.
    #[inline]
    pub(crate) fn respond(&self, request_id: u64, outcome: &Outcome) {
        self.traffic.respond(request_id, outcome);
    }

    /// Returns whether the caller of an unanswered call has stopped waiting.
    #[inline]
    pub(crate) fn is_cancelled(&self, request_id: u64) -> bool {
        self.is_closed() || self.traffic.is_cancelled(request_id)
    }

    fn close(&self, reason: CloseReason) {
        self.close_after(reason, None);
    }

    fn close_after(&self, reason: CloseReason, last_read_by_peer: Option<LastRead>) {
        let supports_last_read = self.peer.version >= 5;
        let disconnect = reason.is_graceful().then(|| Disconnect { reason: reason.to_string(), supports_last_read });
        if self.reason.set(reason).is_err() {
            return;
        }
        self.traffic.close(disconnect, last_read_by_peer);
        self.closing.notify_one();
    }
}

/// The connection task: runs the reader, the writer and the deadline sweep until the connection closes.
async fn drive(shared: Arc<Shared>, stream: Stream, decoder: Decoder, handler: Arc<dyn Handler>) {
    let mut tasks = JoinSet::new();
    let reader = tasks.spawn(reader::read(Arc::clone(&shared), stream.reader, decoder, Arc::clone(&handler)));
    tasks.spawn(run_writer(Arc::clone(&shared), stream.writer));

    let reason = tokio::select! {
        biased;
        ended = tasks.join_next() => match ended {
            Some(Ok(reason)) => reason,
            Some(Err(_)) | None => CloseReason::HandlerPanicked,
        },
        () = shared.closing.notified() => shared.reason(),
        () = shared.traffic.sweep() => CloseReason::EndOfStream,
    };
    shared.close(reason);
    let reason = shared.reason();

    if !reason.is_graceful() {
        reader.abort();
    }
    let flushed = timeout(shared.local.config().linger, async { while tasks.join_next().await.is_some() {} });
    if flushed.await.is_err() {
        tasks.shutdown().await;
    }

    log_close(&shared.peer, &reason);
    handler.disconnected(&shared.peer, &reason);
    shared.ended.send_replace(true);
}

async fn run_writer(shared: Arc<Shared>, socket: Box<dyn AsyncWrite + Send + Unpin>) -> CloseReason {
    let reason = writer::write(&shared, socket).await;
    if matches!(reason, CloseReason::Network(_)) && !shared.is_closed() {
        // Let the reader close the connection, after it has handled the replies and the disconnect frame already
        // received.
        tokio::time::sleep(shared.local.config().sweep_interval).await;
    }
    reason
}

fn log_close(peer: &Peer, reason: &CloseReason) {
    let Peer { member: peer, lane, .. } = peer;
    match reason {
        CloseReason::Requested(_) | CloseReason::ByPeer(_) => {
            logging::debug!(%peer, ?lane, %reason, "connection closed")
        }
        CloseReason::Network(io::ErrorKind::InvalidData) => {
            logging::warn!(%peer, ?lane, "connection closed: its data was altered in transit")
        }
        _ => logging::info!(%peer, ?lane, %reason, "connection lost"),
    }
}
