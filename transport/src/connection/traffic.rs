//! Joins the three things that are under way on a connection: the [`SendQueue`], the [`Calls`] of this side, and the
//! [`Requests`] of the peer. One lock holds them, since nearly each step changes the queue and one of the others.

use std::mem::replace;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use gristmill_messages::remote::frame::MessageType;
use gristmill_messages::remote::not_delivered::Reason;
use gristmill_messages::remote::{CancelRequest, DisconnectRequest};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::arrived::{Arrived, Incoming};
use super::caller::{Answer, Caller};
use super::calls::{Call, Calls};
use super::gate::Gate;
use super::queue::{Of, SendQueue};
use super::requests::Requests;
use crate::config::TransportConfig;
use crate::frame::{LastRead, PART_SIZE, encode_request, long_request, put_last_read};
use crate::sync::lock;
use crate::{CloseReason, Outcome, Request};

/// With fewer frames than these the writer first lets other senders run, which may add theirs.
const WORTH_A_WRITE: usize = 64;

/// Long answers that may wait, as a multiple of the bytes that may be queued. With more, requests are refused.
const LONG_ANSWERS: usize = 4;

/// Unread calls of a peer of protocol 4 that are refused at a close, in about 16 KB. More have an unknown outcome.
const UNREAD: u64 = 1_024;

// In this order, and first in `Shared`: each call writes the state and the reference count, and only reads the rest,
// which so stays in the caches of all cores.
#[repr(C)]
pub(super) struct Traffic {
    state: Mutex<State>,
    /// Wakes the writer.
    ready: Notify,
    /// Wakes the sweep when there is a call again.
    called: Notify,
    config: TransportConfig,
    /// Requests of the peer that were cancelled and are still handled.
    cancelled: AtomicUsize,
    calls: Gate,
    long_calls: Gate,
    one_way: Gate,
}

// The queue first: its batch then shares a cache line with the lock.
#[repr(C)]
struct State {
    queue: SendQueue,
    phase: Phase,
    calls: Calls,
    requests: Requests,
}

/// Each is followed by a later one.
enum Phase {
    Open,
    /// Only answers are still queued. The farewell follows when all are written.
    Closing(Farewell),
    Closed,
}

/// What the peer is told last.
pub(super) struct Farewell {
    pub(super) reason: String,
    /// Whether it understands which of its requests was read last.
    pub(super) names_last_request: bool,
}

/// Why a request was not queued.
pub(super) enum Refused {
    Full,
    Closed,
}

type Sent = (u64, Caller);

/// Whether a call is sent in parts.
fn is_long(request: &Request) -> bool {
    request.data.len() > PART_SIZE
}

impl State {
    const fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Open)
    }

    /// Takes back a call without a caller, or tells the peer. Returns whether it was taken back, and has left room.
    fn cancel(&mut self, id: u64) -> bool {
        let is_taken_back = self.queue.take_back(Of::Call(id));
        if is_taken_back {
            self.calls.end(id);
        } else {
            self.queue.push_own(&MessageType::CancelRequest(CancelRequest { request_id: id }).into());
        }
        is_taken_back
    }

    fn say_farewell(&mut self) {
        if let Phase::Closing(Farewell { reason, names_last_request }) = replace(&mut self.phase, Phase::Closed) {
            if names_last_request {
                put_last_read(self.requests.last_read(), self.queue.append(0));
            } else {
                self.refuse_unread();
            }
            self.queue.push_own(&MessageType::DisconnectRequest(DisconnectRequest { reason }).into());
            self.requests.end_all();
        }
    }

    /// Protocol 4 has no frame for the last call that was read. But its ids count up, and it ignores answers to calls
    /// that it has not made, so the next ids are refused unseen. The peer's next calls take the low ones: these are
    /// refused last, so that few calls can begin between their refusal and the end of the connection.
    fn refuse_unread(&mut self) {
        let LastRead { short, long } = self.requests.last_read();
        let refusal = Outcome::not_delivered(Reason::ShuttingDown, "");
        for id in (1..=UNREAD).rev().filter_map(|ahead| short.max(long).checked_add(ahead)) {
            self.queue.push_answer(id, &refusal);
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
            }),
            ready: Notify::new(),
            called: Notify::new(),
            cancelled: AtomicUsize::new(0),
            calls: Gate::new(),
            long_calls: Gate::new(),
            one_way: Gate::new(),
        }
    }

    /// Where a request waits for room.
    #[inline]
    pub(super) fn gate(&self, request: &Request, call: bool) -> &Gate {
        match call {
            true if is_long(request) => &self.long_calls,
            true => &self.calls,
            false => &self.one_way,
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

    /// Queues a request of `length` bytes if there is room. A one-way request may name its `grain`. `call` has the
    /// deadline of a call, and the milliseconds until then.
    #[inline]
    pub(super) fn send(
        &self,
        request: &Request,
        grain: &[u8],
        length: usize,
        call: Option<(Instant, u32)>,
    ) -> Result<Option<Sent>, Refused> {
        let TransportConfig { queue_bytes, queue_frames, window, .. } = self.config;
        // Small requests are bounded by their number.
        let bytes = length.max(queue_bytes / queue_frames);
        // One-way requests keep their order, and are sent whole.
        let is_long = call.is_some() && is_long(request);
        let caller = call.map(|_| Caller::default());
        let call = call.zip(caller.clone());
        let (id, is_first) = self.change(|state| {
            if !state.is_open() {
                return Err(Refused::Closed);
            }
            let State { queue, calls, .. } = state;
            let queued = if is_long { queue.long() } else { queue.short() };
            if queued.requests >= queue_bytes || (call.is_some() && !calls.has_room(window)) {
                return Err(Refused::Full);
            }
            let (is_first, batch) = (calls.waiting() == 0, (!is_long).then_some(queue.batch()));
            let (id, milliseconds) = match call {
                Some(((deadline, left), caller)) => (calls.begin(Call { deadline, caller, is_long, batch }), left),
                None => (0, 0),
            };
            if is_long {
                queue.push_long(Of::Call(id), long_request(id, milliseconds, request));
            } else {
                encode_request(id, milliseconds, request, grain, length, queue.append(bytes));
            }
            Ok((id, is_first))
        })?;
        let sent = caller.map(|caller| (id, caller));
        if is_first && sent.is_some() {
            self.called.notify_one();
        }
        Ok(sent)
    }

    /// Notes what has come: ends the calls that are answered, and refuses requests beyond the limits.
    pub(super) fn receive(&self, arrived: &mut Arrived) {
        let TransportConfig { queue_bytes, window, .. } = self.config;
        self.change(|state| {
            if !state.is_open() {
                arrived.requests.retain(|request| request.id == 0);
            }
            let State { queue, calls, requests, .. } = state;
            let has_room = queue.long().answers <= LONG_ANSWERS * queue_bytes && queue.short().answers <= queue_bytes;
            arrived.requests.retain(|&Incoming { id, ref request, .. }| {
                if id == 0 || requests.admit(id, is_long(request), if has_room { window } else { 0 }) {
                    return true;
                }
                // A peer that ignores its window and does not read gets no answer either.
                if queue.short().answers <= 2 * queue_bytes {
                    let refusal = Outcome::not_delivered(Reason::Overloaded, "too many requests or answers wait");
                    queue.push_answer(id, &refusal);
                }
                false
            });
            arrived.answers.iter_mut().for_each(|(id, _, caller)| *caller = calls.end(*id));
        });
        self.open();
    }

    /// The handler has all requests that were read, among them so many parts of long frames.
    pub(super) fn dispatched(&self, parts: u32) {
        let is_open = self.change(|state| {
            state.requests.is_dispatching = false;
            state.queue.confirm(parts);
            state.is_open()
        });
        if !is_open {
            self.ready.notify_one();
        }
    }

    /// Answers a request of the peer, unless it was answered or cancelled before.
    pub(super) fn respond(&self, id: u64, outcome: &Outcome) {
        self.change(|state| {
            if state.requests.end(id) {
                state.queue.push_answer(id, outcome);
            } else if state.is_open() {
                self.cancelled.fetch_sub(1, Ordering::Relaxed);
            }
        });
    }

    /// The peer no longer waits for an answer. It gets one at once, which frees the place of the call in its window.
    pub(super) fn cancel(&self, id: u64) {
        self.change(|State { queue, requests, .. }| {
            let was_open = requests.end(id);
            if was_open {
                self.cancelled.fetch_add(1, Ordering::Relaxed);
            }
            if was_open || queue.take_back(Of::Answer(id)) {
                queue.push_answer(id, &Outcome::unknown("cancelled"));
            }
        });
    }

    /// The peer has read so many parts of long frames.
    pub(super) fn parts_arrived(&self, parts: u32, now: Instant) {
        self.change(|state| state.queue.confirmed(parts, now));
    }

    /// Whether the peer has cancelled a request that is not answered yet.
    #[inline]
    pub(super) fn is_cancelled(&self, id: u64) -> bool {
        self.cancelled.load(Ordering::Relaxed) > 0 && !lock(&self.state).requests.is_open(id)
    }

    /// The caller of a call has given up.
    pub(super) fn give_up(&self, id: u64) {
        if self.change(|state| state.calls.give_up(id).is_some() && state.cancel(id)) {
            self.open();
        }
    }

    /// Lets those try again that wait for room.
    fn open(&self) {
        self.calls.open();
        self.long_calls.open();
        self.one_way.open();
    }

    /// Ends the calls whose deadline has passed.
    fn expire(&self, now: Instant) {
        let (taken_back, sent) = self.change(|state| {
            let expired = state.calls.give_up_if(|_, call| call.deadline <= now);
            expired.into_iter().partition::<Vec<_>, _>(|(id, _)| state.cancel(*id))
        });
        sent.into_iter().for_each(|(_, caller)| caller.answer(Answer::Expired { sent: true }));
        if !taken_back.is_empty() {
            self.open();
        }
        taken_back.into_iter().for_each(|(_, caller)| caller.answer(Answer::Expired { sent: false }));
    }

    /// Ends expired calls, once per sweep interval while there are calls. Never returns.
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

    pub(super) fn open_requests(&self) -> usize {
        lock(&self.state).requests.open()
    }

    /// Waits for frames, and takes all of them in exchange for the bytes that were written. False once the
    /// connection has ended.
    ///
    /// # Errors
    /// The peer has stalled: it does not read what it was sent.
    pub(super) async fn next(&self, bytes: &mut Vec<u8>) -> Result<bool, CloseReason> {
        lock(&self.state).queue.written(bytes);
        self.open();
        let mut gathered = false;
        loop {
            let (is_idle, stalls_at) = {
                let state = &mut *lock(&self.state);
                if !state.is_open() && state.queue.is_idle() && !state.requests.is_dispatching {
                    state.say_farewell();
                }
                let is_idle = state.queue.is_idle();
                if state.queue.frames() >= WORTH_A_WRITE || (!is_idle && (gathered || !state.is_open())) {
                    state.queue.take(bytes, |id, batch| state.calls.sent(id, batch));
                    return Ok(true);
                }
                if matches!(state.phase, Phase::Closed) {
                    return Ok(false);
                }
                (is_idle, state.queue.waits_since().map(|since| since + self.config.stall_timeout))
            };
            match stalls_at {
                _ if !is_idle => {}
                None => self.ready.notified().await,
                Some(at) if at <= Instant::now() => return Err(CloseReason::Stalled(self.config.stall_timeout)),
                Some(at) => drop(timeout_at(at, self.ready.notified()).await),
            }
            // Behind all senders that are ready to run: one write carries the frames of all.
            tokio::task::yield_now().await;
            gathered = true;
        }
    }

    /// Takes no requests any more, and ends all calls. With a farewell, the writer still writes what is queued but long
    /// calls, then the farewell. Without one the queue is dropped. The peer may have said which call it has read last.
    pub(super) fn close(&self, farewell: Option<Farewell>, last_read: Option<LastRead>) {
        let (unsent, lost) = self.change(|State { phase, queue, calls, requests }| {
            let dropped = farewell.is_none().then_some(queue.batch());
            if farewell.is_none() {
                *queue = SendQueue::default();
                requests.end_all();
            }
            queue.finish();
            *phase = farewell.map_or(Phase::Closed, Phase::Closing);
            let is_unread =
                |id, is_long| last_read.is_some_and(|last| id > if is_long { last.long } else { last.short });
            let unsent = calls
                .give_up_if(|id, call| call.batch.is_none() || call.batch == dropped || is_unread(id, call.is_long));
            (unsent, calls.give_up_if(|_, _| true))
        });
        self.ready.notify_one();
        self.open();
        unsent.into_iter().for_each(|(_, caller)| caller.answer(Answer::NotSent));
        lost.into_iter().for_each(|(_, caller)| caller.answer(Answer::Lost));
    }
}
