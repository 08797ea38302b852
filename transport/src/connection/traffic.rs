//! The mutable state of a connection: the [`SendQueue`], the outbound [`Calls`] and the inbound [`Requests`]. One lock
//! protects all three, because almost every operation changes the queue and one of the others.

use std::mem::replace;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gristmill_core::membership::links::LaneActivity;
use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::remote::{CancelRequest, DisconnectRequest};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::CloseReason;
use super::inbound::{InboundBatch, InboundRequest, Requests};
use super::outbound::{Call, CallResult, Caller, Calls, FrameId, Gate, SendQueue};
use crate::config::TransportConfig;
use crate::frame::{LastRead, PART_SIZE, encode_request, large_request, put_last_read};
use crate::outcome::Outcome;
use crate::request::Request;
use crate::sync::lock;

/// With fewer frames than this, the writer first yields so that other senders can add to the batch.
const MIN_WRITE_BATCH: usize = 64;

/// The limit for queued large replies, as a multiple of `queue_bytes`. Above it, requests are refused.
const LARGE_REPLY_FACTOR: usize = 4;

/// The number of unread calls of a protocol 4 peer that are refused on close, which takes about 16 KB. Further calls
/// have an unknown outcome.
const MAX_REFUSED_UNREAD: u64 = 1_024;

// The field order matters, and this struct comes first in `Shared`: each call writes the state and the reference count
// but only reads the rest, which therefore stays in the caches of all cores.
#[repr(C)]
pub(super) struct Traffic {
    state: Mutex<State>,
    /// Wakes the writer.
    ready: Notify,
    /// Wakes the deadline sweep when the first call is registered.
    called: Notify,
    config: TransportConfig,
    /// The number of cancelled inbound calls that the handler has not answered yet.
    cancelled: AtomicUsize,
    calls: Gate,
    large_calls: Gate,
    one_way: Gate,
}

// The queue comes first, so that its batch shares a cache line with the lock.
#[repr(C)]
struct State {
    queue: SendQueue,
    phase: Phase,
    calls: Calls,
    requests: Requests,
    /// The number of reads from the socket.
    reads: u64,
}

/// A phase only changes to a later one.
enum Phase {
    Open,
    /// Only replies can still be queued. The disconnect frame follows when all are written.
    Closing(Disconnect),
    Closed,
}

/// The content of the last frames sent to the peer.
pub(super) struct Disconnect {
    pub(super) reason: String,
    /// Whether the peer supports the frame that identifies the last request read.
    pub(super) supports_last_read: bool,
}

/// The reason why a request was not queued.
pub(super) enum QueueError {
    Full,
    Closed,
}

/// The deadline of an outbound call.
#[derive(Clone, Copy)]
pub(super) struct CallDeadline {
    at: Instant,
    /// The time left, as it is sent to the peer.
    milliseconds: u32,
}

impl CallDeadline {
    #[inline]
    pub(super) fn new(at: Instant, left: Duration) -> Self {
        // Round up, because 0 means no deadline.
        let milliseconds = u32::try_from(left.as_millis()).unwrap_or(u32::MAX).saturating_add(1);
        Self { at, milliseconds }
    }
}

pub(super) struct QueuedCall {
    pub(super) id: u64,
    pub(super) caller: Caller,
}

/// What the writer does next.
enum WriterStep {
    /// Write the batch that was taken from the queue.
    Write,
    /// Let other senders add to a small batch.
    Gather,
    /// Wait for a frame.
    Wait,
    /// Wait for a frame or an acknowledgement. At this time, the peer counts as stalled.
    WaitUntil(Instant),
    Stop,
}

/// Returns whether a call is sent in parts.
fn is_large(request: &Request) -> bool {
    request.data.len() > PART_SIZE
}

/// Returns whether a call came after the last one of its size class that the peer has read.
const fn is_unread(id: u64, call: &Call, last_read: LastRead) -> bool {
    if call.is_large { id > last_read.large } else { id > last_read.small }
}

impl State {
    const fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open)
    }

    /// Withdraws an abandoned call, or sends a cancellation. Returns whether it was withdrawn, which frees capacity.
    fn cancel(&mut self, id: u64) -> bool {
        let is_withdrawn = self.queue.withdraw(FrameId::Call(id));
        if is_withdrawn {
            self.calls.end(id);
        } else {
            self.queue.push_control(&MessageType::CancelRequest(CancelRequest { request_id: id }).into());
        }
        is_withdrawn
    }

    fn send_disconnect(&mut self) {
        if let Phase::Closing(Disconnect { reason, supports_last_read }) = replace(&mut self.phase, Phase::Closed) {
            if supports_last_read {
                put_last_read(self.requests.last_read(), self.queue.append(0));
            } else {
                self.refuse_unread();
            }
            self.queue.push_control(&MessageType::DisconnectRequest(DisconnectRequest { reason }).into());
            self.requests.end_all();
        }
    }

    /// Protocol 4 has no frame for the last call read. However, its ids are sequential and it ignores replies to calls
    /// that it has not made, so the next ids can be refused without reading them. The peer's next calls take the lowest
    /// ids: these are refused last, so that few calls can start between their refusal and the close.
    fn refuse_unread(&mut self) {
        let LastRead { small, large } = self.requests.last_read();
        let refusal = Outcome::not_delivered(Reason::ShuttingDown, "");
        for id in (1..=MAX_REFUSED_UNREAD).rev().filter_map(|ahead| small.max(large).checked_add(ahead)) {
            self.queue.push_reply(id, &refusal);
        }
    }
}

impl Traffic {
    pub(super) fn new(config: &TransportConfig) -> Self {
        Self {
            config: config.clone(),
            state: Mutex::new(State {
                phase: Phase::Open,
                queue: SendQueue::new(config.frame_limit),
                calls: Calls::default(),
                requests: Requests::default(),
                reads: 0,
            }),
            ready: Notify::new(),
            called: Notify::new(),
            cancelled: AtomicUsize::new(0),
            calls: Gate::new(),
            large_calls: Gate::new(),
            one_way: Gate::new(),
        }
    }

    /// Returns the gate at which this request waits for capacity.
    #[inline]
    pub(super) fn gate(&self, request: &Request, is_call: bool) -> &Gate {
        if !is_call {
            &self.one_way
        } else if is_large(request) {
            &self.large_calls
        } else {
            &self.calls
        }
    }

    /// Changes the state, and wakes the writer for the first frame of a batch.
    #[inline]
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let was_idle = state.queue.is_idle();
        let result = change(&mut state);
        let wakes = was_idle && !state.queue.is_idle();
        drop(state);
        if wakes {
            self.ready.notify_one();
        }
        result
    }

    /// Queues a request of `length` bytes if there is capacity. A call has a `deadline`. A one-way request has none,
    /// and may identify its `grain`.
    #[inline]
    pub(super) fn send(
        &self,
        request: &Request,
        grain: &[u8],
        length: usize,
        deadline: Option<CallDeadline>,
    ) -> Result<Option<QueuedCall>, QueueError> {
        let TransportConfig { queue_bytes, queue_frames, window, .. } = self.config;
        // A minimum charge per request also bounds the number of small requests.
        let bytes = length.max(queue_bytes / queue_frames);
        // One-way requests are never split, so that they stay in order.
        let is_large = deadline.is_some() && is_large(request);
        let caller = deadline.map(|_| Caller::default());
        let call = deadline.zip(caller.clone());

        let (id, is_first) = self.change(|state| {
            if !state.is_open() {
                return Err(QueueError::Closed);
            }
            let State { queue, calls, .. } = state;
            let queued = if is_large { queue.large() } else { queue.small() };
            if queued.requests >= queue_bytes || (call.is_some() && !calls.has_room(window)) {
                return Err(QueueError::Full);
            }

            let is_first = calls.waiting() == 0;
            let batch = (!is_large).then_some(queue.batch());
            let milliseconds = deadline.map_or(0, |deadline| deadline.milliseconds);
            let id = match call {
                Some((deadline, caller)) => calls.begin(Call { deadline: deadline.at, caller, is_large, batch }),
                None => 0,
            };

            if is_large {
                queue.push_large(FrameId::Call(id), large_request(id, milliseconds, request));
            } else {
                encode_request(id, milliseconds, request, grain, length, queue.append(bytes));
            }
            Ok((id, is_first))
        })?;

        let Some(caller) = caller else { return Ok(None) };
        if is_first {
            self.called.notify_one();
        }
        Ok(Some(QueuedCall { id, caller }))
    }

    /// Registers a received batch: completes the answered calls, and refuses requests that exceed the limits.
    pub(super) fn receive(&self, batch: &mut InboundBatch) {
        let TransportConfig { queue_bytes, window, .. } = self.config;
        self.change(|state| {
            if !state.is_open() {
                batch.requests.retain(|request| request.id == 0);
            }

            let State { queue, calls, requests, .. } = state;
            let has_room =
                queue.large().replies <= LARGE_REPLY_FACTOR * queue_bytes && queue.small().replies <= queue_bytes;
            let room = if has_room { window } else { 0 };
            batch.requests.retain(|&InboundRequest { id, ref request, .. }| {
                if id == 0 || requests.admit(id, is_large(request), room) {
                    return true;
                }
                // A peer that ignores the window and does not read its replies gets no refusal either.
                if queue.small().replies <= 2 * queue_bytes {
                    let refusal = Outcome::not_delivered(Reason::Overloaded, "too many pending requests or replies");
                    queue.push_reply(id, &refusal);
                }
                false
            });

            for reply in &mut batch.replies {
                reply.caller = calls.end(reply.id);
            }
        });
        self.open_gates();
    }

    /// Records that all received requests were passed to the handler, and acknowledges `parts` parts of large frames.
    pub(super) fn dispatched(&self, parts: u32) {
        let is_open = self.change(|state| {
            state.requests.is_dispatching = false;
            state.reads += 1;
            state.queue.acknowledge(parts);
            state.is_open()
        });
        if !is_open {
            self.ready.notify_one();
        }
    }

    /// Answers an inbound call, unless it was already answered or cancelled.
    pub(super) fn respond(&self, id: u64, outcome: &Outcome) {
        self.change(|state| {
            if state.requests.end(id) {
                state.queue.push_reply(id, outcome);
            } else if state.is_open() {
                self.cancelled.fetch_sub(1, Ordering::Relaxed);
            }
        });
    }

    /// Handles the peer's cancellation of a call. The immediate reply releases the call's slot in the peer's window.
    pub(super) fn cancel(&self, id: u64) {
        self.change(|State { queue, requests, .. }| {
            let was_open = requests.end(id);
            if was_open {
                self.cancelled.fetch_add(1, Ordering::Relaxed);
            }
            if was_open || queue.withdraw(FrameId::Reply(id)) {
                queue.push_reply(id, &Outcome::unknown("cancelled"));
            }
        });
    }

    /// Handles the peer's acknowledgement of `parts` parts of large frames.
    pub(super) fn parts_acknowledged(&self, parts: u32, now: Instant) {
        self.change(|state| state.queue.acknowledged(parts, now));
    }

    /// Returns whether the peer has cancelled a request that is not answered yet.
    #[inline]
    pub(super) fn is_cancelled(&self, id: u64) -> bool {
        self.cancelled.load(Ordering::Relaxed) > 0 && !lock(&self.state).requests.is_open(id)
    }

    /// Cancels a call whose caller has stopped waiting.
    pub(super) fn abandon(&self, id: u64) {
        let is_withdrawn = self.change(|state| {
            let was_waiting = state.calls.abandon(id).is_some();
            was_waiting && state.cancel(id)
        });
        if is_withdrawn {
            self.open_gates();
        }
    }

    /// Wakes the requests that wait for capacity.
    fn open_gates(&self) {
        self.calls.open();
        self.large_calls.open();
        self.one_way.open();
    }

    /// Fails the calls whose deadline has passed.
    fn expire(&self, now: Instant) {
        let (withdrawn, sent) = self.change(|state| {
            let expired = state.calls.abandon_if(|_, call| call.deadline <= now);
            expired.into_iter().partition::<Vec<_>, _>(|(id, _)| state.cancel(*id))
        });

        for (_, caller) in sent {
            caller.answer(CallResult::Expired { sent: true });
        }
        if !withdrawn.is_empty() {
            self.open_gates();
        }
        for (_, caller) in withdrawn {
            caller.answer(CallResult::Expired { sent: false });
        }
    }

    /// Fails expired calls once per sweep interval while calls are pending. Never returns.
    pub(super) async fn sweep(&self) {
        loop {
            while self.pending_calls() == 0 {
                self.called.notified().await;
            }
            tokio::time::sleep(self.config.sweep_interval).await;
            self.expire(Instant::now());
        }
    }

    pub(super) fn pending_calls(&self) -> usize {
        lock(&self.state).calls.waiting()
    }

    pub(super) fn activity(&self) -> LaneActivity {
        let state = lock(&self.state);
        LaneActivity { is_waiting: state.calls.has_unanswered(), reads: state.reads }
    }

    pub(super) fn open_requests(&self) -> usize {
        lock(&self.state).requests.open()
    }

    /// Waits for frames, and swaps the batch with `bytes`, the buffer that was written last. Returns `false` once the
    /// connection has closed.
    ///
    /// # Errors
    /// The peer has stalled: it does not read the data sent to it.
    pub(super) async fn next(&self, bytes: &mut Vec<u8>) -> Result<bool, CloseReason> {
        lock(&self.state).queue.written(bytes);
        self.open_gates();

        let mut gathered = false;
        loop {
            match self.writer_step(bytes, gathered) {
                WriterStep::Write => return Ok(true),
                WriterStep::Stop => return Ok(false),
                WriterStep::Gather => {}
                WriterStep::Wait => self.ready.notified().await,
                WriterStep::WaitUntil(stalls_at) => {
                    if stalls_at <= Instant::now() {
                        return Err(CloseReason::Stalled(self.config.stall_timeout));
                    }
                    let _ = timeout_at(stalls_at, self.ready.notified()).await;
                }
            }
            // Yield to all runnable senders, so that one write carries all their frames. Streams know that there is
            // one yield: see `YIELDS_UNTIL_WRITTEN` in `gristmill`.
            tokio::task::yield_now().await;
            gathered = true;
        }
    }

    /// Swaps the batch with `bytes` if it is due. A small batch is due once the writer has `gathered` frames.
    #[inline]
    fn writer_step(&self, bytes: &mut Vec<u8>, gathered: bool) -> WriterStep {
        let state = &mut *lock(&self.state);
        if !state.is_open() && state.queue.is_idle() && !state.requests.is_dispatching {
            state.send_disconnect();
        }

        let is_idle = state.queue.is_idle();
        let may_gather = !gathered && state.is_open();
        if state.queue.frames() >= MIN_WRITE_BATCH || (!is_idle && !may_gather) {
            state.queue.take(bytes, |id, batch| state.calls.sent(id, batch));
            return WriterStep::Write;
        }

        if matches!(state.phase, Phase::Closed) {
            return WriterStep::Stop;
        }
        if !is_idle {
            return WriterStep::Gather;
        }
        match state.queue.waits_since() {
            Some(since) => WriterStep::WaitUntil(since + self.config.stall_timeout),
            None => WriterStep::Wait,
        }
    }

    /// Stops accepting requests and fails all pending calls. With a `disconnect`, the writer flushes the queue except
    /// for large calls, and then sends the disconnect frame. Without one, the queue is dropped. `last_read` identifies
    /// the last calls that the peer has read, if it reported them.
    pub(super) fn close(&self, disconnect: Option<Disconnect>, last_read: Option<LastRead>) {
        let (unsent, lost) = self.change(|State { phase, queue, calls, requests, .. }| {
            let mut dropped_batch = None;
            if disconnect.is_none() {
                dropped_batch = Some(queue.batch());
                *queue = SendQueue::default();
                requests.end_all();
            }
            queue.finish();
            *phase = disconnect.map_or(Phase::Closed, Phase::Closing);

            let unsent = calls.abandon_if(|id, call| {
                let is_unwritten = call.batch.is_none() || call.batch == dropped_batch;
                is_unwritten || last_read.is_some_and(|last_read| is_unread(id, call, last_read))
            });
            let lost = calls.abandon_if(|_, _| true);
            (unsent, lost)
        });

        self.ready.notify_one();
        self.open_gates();
        for (_, caller) in unsent {
            caller.answer(CallResult::NotSent);
        }
        for (_, caller) in lost {
            caller.answer(CallResult::Lost);
        }
    }
}
