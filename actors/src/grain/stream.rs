//! The grain's side of streaming replies. Each stream has a task that drives a [`Producer`], and ends with the
//! activation. Pulls bypass the mailbox.

mod readers;

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures_util::{FutureExt as _, Stream};
use gristmill_core::Timestamp;
use gristmill_core::stream::{End, Producer, Pull};
use gristmill_messages::{ClusterIdentity, MemberId, Payload};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep_until};

use crate::call::outcome::Outcome;
use crate::call::request_error::RequestError;
use crate::call::{Envelope, ErrorCode, GrainError, Origin, Reply, ReplyTo, Reserved, ReservedReply, Running};
use crate::grain::GrainContext;
use crate::node::Node;
use crate::request::stream::LARGE_BATCH_BYTES;
use crate::runtime::blocking;
use crate::runtime::boxed::BoxFuture;
use crate::runtime::counts::Counted;
use crate::runtime::environment::random;
use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;
use crate::runtime::tasks::YIELDS_UNTIL_WRITTEN;
use crate::telemetry::statistics::KindSlot;
use crate::telemetry::unhandled::ErrorSource;

/// The number of streams that a member serves.
pub(crate) const MAX_STREAMS: usize = 100_000;

/// The open streams of an activation, by id.
pub(super) type Streams = Mutex<HashMap<u64, Arc<Mutex<Inbox>>>>;

/// What has arrived for a stream since its task last ran.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The pull with the highest number. Others are delayed duplicates.
    pull: Option<WaitingPull>,
    /// Set until the first pull if the reader is [watched](Opening::watch_reader). It gets the reader's node.
    first_pull: Option<oneshot::Sender<Option<MemberId>>>,
    is_renewed: bool,
    is_closed: bool,
    /// The stream ends with [`deleted`].
    is_deleted: bool,
    /// The method has returned its stream.
    has_begun: bool,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct WaitingPull {
    number: u64,
    caller: ReplyTo,
}

impl Inbox {
    /// Passes a renewal and a pull to the producer.
    fn pass_to(&mut self, producer: &mut Producer<ReplyTo>, now: Timestamp) {
        if std::mem::take(&mut self.is_renewed) {
            producer.renew(now);
        }
        if let Some(WaitingPull { number, caller }) = self.pull.take() {
            producer.pull(now, number, caller);
        }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Connects the stream of a method to its reader.
#[derive(Debug)]
#[cfg_attr(not(feature = "serde"), expect(unreachable_pub, reason = "only the code of struct grains names it"))]
pub struct Outlet {
    id: u64,
    inbox: Arc<Mutex<Inbox>>,
    streams: Arc<Streams>,
    node: Arc<Node>,
    identity: Arc<ClusterIdentity>,
    counters: KindSlot,
    _counted: Counted<MemberId>,
}

/// The call that opens a stream.
pub(crate) struct Opening {
    id: u64,
    inbox: Arc<Mutex<Inbox>>,
}

impl Outlet {
    pub(crate) fn new(context: &GrainContext) -> Result<Self, GrainError> {
        let node = context.cluster.original_node();
        let Some(counted) = node.streams.by_member.enter(node.me.id, MAX_STREAMS) else {
            let problem = format!("the member serves {MAX_STREAMS} streams, which is the limit");
            return Err(GrainError::new(ErrorCode::Unavailable, problem));
        };
        let streams = Arc::clone(lock(&context.shared.background).streams.get_or_insert_default());
        let id = random();
        let inbox = Arc::default();
        lock(&streams).insert(id, Arc::clone(&inbox));
        if let Some(counters) = node.telemetry.statistics.served.live(context.counters) {
            counters.add_stream();
        }
        Ok(Self {
            id,
            inbox,
            streams,
            node: Arc::clone(node),
            identity: Arc::clone(&context.identity),
            counters: context.counters,
            _counted: counted,
        })
    }

    pub(crate) fn opening(&self) -> Opening {
        Opening { id: self.id, inbox: Arc::clone(&self.inbox) }
    }

    /// Serves the items until the reader closes the stream or has disconnected.
    pub(crate) async fn serve<S: Stream>(
        self,
        stream: S,
        encode: impl Fn(S::Item, &mut Vec<u8>) -> Result<(), GrainError>,
    ) {
        lock(&self.inbox).has_begun = true;
        // The stream must not be polled with the deadline of the call that opens it.
        tokio::task::yield_now().await;

        let mut stream = pin!(Some(stream));
        let mut serving = Serving::new(&self);
        let mut timer = pin!(sleep_until(self.node.clock.instant(serving.producer.deadline())));
        poll_fn(|cx| {
            let mut source = TypedSource { stream: stream.as_mut(), encode: &encode };
            self.poll_serve(&mut serving, &mut source, timer.as_mut(), cx)
        })
        .await;
    }

    fn poll_serve(
        &self,
        Serving { producer, yields, .. }: &mut Serving,
        source: &mut dyn Source,
        mut timer: Pin<&mut Sleep>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if *yields > 0 {
            *yields -= 1;
            // Unlike `wake_by_ref`, this lets the tasks run that have yielded before.
            let _ = pin!(tokio::task::yield_now()).poll(cx);
            return Poll::Pending;
        }

        let now = self.node.clock.now();
        {
            let mut inbox = lock(&self.inbox);
            inbox.waker = Some(cx.waker().clone());
            inbox.pass_to(producer, now);
            if inbox.is_closed || producer.has_expired(now) {
                return Poll::Ready(());
            }
        }

        fill(producer, source, self, cx);
        // The stream may have ended only because its grain, or a task that feeds it, was dropped just now.
        if source.is_closed() && lock(&self.inbox).is_closed {
            return Poll::Ready(());
        }
        if let Some((caller, batch)) = producer.reply(now) {
            // The reader decodes this batch while the next one is filled, provided that it is sent first.
            if batch.len() >= LARGE_BATCH_BYTES {
                *yields = YIELDS_UNTIL_WRITTEN;
            }
            caller.answer(Ok(Reply { message: SmolStr::default(), data: batch.into() }));
            cx.waker().wake_by_ref();
        }

        timer.as_mut().reset(self.node.clock.instant(producer.deadline()));
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

/// A stream of any type, with the function that encodes its items.
trait Source {
    /// Adds items until the stream is pending or the batch is full. Returns `Ready` if the stream is complete.
    fn poll_items(&mut self, producer: &mut Producer<ReplyTo>, cx: &mut Context<'_>) -> Result<Poll<()>, GrainError>;
    /// Drops the stream.
    fn close(&mut self);
    fn is_closed(&self) -> bool;
}

struct TypedSource<'a, S, F> {
    stream: Pin<&'a mut Option<S>>,
    encode: &'a F,
}

impl<S: Stream, F: Fn(S::Item, &mut Vec<u8>) -> Result<(), GrainError>> Source for TypedSource<'_, S, F> {
    fn poll_items(&mut self, producer: &mut Producer<ReplyTo>, cx: &mut Context<'_>) -> Result<Poll<()>, GrainError> {
        while let Some(stream) = self.stream.as_mut().as_pin_mut()
            && producer.has_room()
        {
            match stream.poll_next(cx) {
                Poll::Ready(Some(item)) => producer.push(|to| (self.encode)(item, to))?,
                Poll::Ready(None) => return Ok(Poll::Ready(())),
                Poll::Pending => break,
            }
        }
        Ok(Poll::Pending)
    }

    fn close(&mut self) {
        self.stream.set(None);
    }

    fn is_closed(&self) -> bool {
        self.stream.is_none()
    }
}

/// Polls the stream until it is pending or the batch is full. A stream that has ended is dropped.
fn fill(
    producer: &mut Producer<ReplyTo>,
    source: &mut dyn Source,
    Outlet { node, identity, .. }: &Outlet,
    cx: &mut Context<'_>,
) {
    if !producer.may_resume() {
        return;
    }
    let polled = catch_unwind(AssertUnwindSafe(|| source.poll_items(producer, cx)));
    let end = match polled {
        Ok(Ok(Poll::Pending)) => return,
        Ok(Ok(Poll::Ready(()))) => End::default(),
        Ok(Err(error)) => {
            node.telemetry.failure(identity, "", Outcome::of(&error), &error);
            end_with(error)
        }
        Err(panic) => {
            // Operators can see its message, but callers cannot.
            node.telemetry.unhandled_panic(ErrorSource::Stream, identity, &*panic);
            end_with(GrainError::new(ErrorCode::Panicked, "the stream panicked"))
        }
    };
    producer.end(end);
    source.close();
}

fn end_with(GrainError { code, message, details }: GrainError) -> End {
    // An empty code would mean that the stream is complete.
    let code = if code.as_str().is_empty() { ErrorCode::Unknown } else { code };
    End { code: code.as_str().into(), message, details }
}

/// Tells a waiting reader at once that its stream has ended.
struct Serving {
    producer: Producer<ReplyTo>,
    /// The number of times that the task yields before it continues.
    yields: u8,
    inbox: Arc<Mutex<Inbox>>,
}

impl Serving {
    fn new(Outlet { node, inbox, .. }: &Outlet) -> Self {
        let producer = Producer::new(node.clock.now(), node.peers.local().config().frame_limit);
        Self { producer, yields: 0, inbox: Arc::clone(inbox) }
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        if let Some(caller) = self.producer.take_caller() {
            let error = if lock(&self.inbox).is_deleted { deleted() } else { gone() };
            caller.answer(Err(error));
        }
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        lock(&self.streams).remove(&self.id);
        if let Some(counters) = self.node.telemetry.statistics.served.live(self.counters) {
            counters.remove_stream();
        }
    }
}

impl Opening {
    /// Whether the method has returned its stream.
    #[cfg(feature = "serde")]
    pub(crate) fn has_begun(&self) -> bool {
        lock(&self.inbox).has_begun
    }

    /// Moves the future that [serves](Outlet::serve) the stream to a task, and returns the reply to the running call.
    pub(crate) fn start<T: 'static>(self, context: &GrainContext, serve: BoxFuture<'static, T>) -> Reply {
        let origin = Origin { metadata: Running::metadata(), ..Origin::traced(&Running::trace()) };
        // The stream of a trait grain has not been polled yet, and must not act before the commits of earlier turns.
        let earlier = Running::earlier();
        let running = Running { origin, earlier, ..Running::new(Arc::clone(&context.identity), context.cluster.id()) };
        let running = Box::new(running);
        let method = blocking::current_method();
        let cluster = context.cluster.clone();
        let identity = Arc::clone(&context.identity);
        context.spawn_unboxed(async move {
            if let Err(panic) = running.scope(&method, pin!(AssertUnwindSafe(serve).catch_unwind())).await {
                cluster.original_node().telemetry.unhandled_panic(ErrorSource::Stream, &identity, &*panic);
            }
        });
        let wants_heartbeats = lock(&self.inbox).first_pull.is_some();
        let opened = Pull::new(self.id, 0, wants_heartbeats.then(|| context.cluster.original_node().me.id));
        Reply { message: ReservedReply::Stream.into(), data: Payload::encode(&opened) }
    }
}

impl GrainContext {
    /// Interrupts all streams. Call it before the grain or its tasks are dropped.
    pub(super) fn interrupt_streams(&self) {
        for inbox in self.stream_inboxes() {
            let is_deleted = self.known_driver().is_some_and(|driver| driver.pipeline.has_deleted());
            let mut inbox = lock(&inbox);
            inbox.is_deleted |= is_deleted;
            inbox.is_closed = true;
            inbox.wake();
        }
    }

    /// Makes [`deleted`] the error with which the end of the activation answers the readers of its streams.
    pub(super) fn mark_streams_deleted(&self) {
        for inbox in self.stream_inboxes() {
            lock(&inbox).is_deleted = true;
        }
    }

    fn stream_inboxes(&self) -> Vec<Arc<Mutex<Inbox>>> {
        let streams = lock(&self.shared.background).streams.clone();
        streams.map(|streams| lock(&streams).values().cloned().collect()).unwrap_or_default()
    }

    /// Passes a pull or a close to its stream. Returns `false` for any other message.
    #[cold]
    pub(super) fn serve_stream(&self, envelope: &mut Envelope) -> bool {
        if !matches!(envelope.reserved(), Some(Reserved::Pull | Reserved::Close)) {
            return false;
        }
        let pull: Pull = envelope.data.decode().unwrap_or_default();
        let Pull { stream, number, .. } = pull;
        let caller = envelope.reply.take();
        let streams = lock(&self.shared.background).streams.clone();
        let Some(inbox) = streams.and_then(|streams| lock(&streams).get(&stream).cloned()) else {
            // Placement may have left the start of a new activation to this message.
            if let Some(handle) = self.cluster.activation_handle(self.activation) {
                handle.begin();
            }
            caller.answer(Err(gone()));
            return true;
        };
        let mut inbox = lock(&inbox);
        if number == 0 {
            inbox.is_renewed = true;
            inbox.is_closed |= envelope.is(Reserved::Close);
            caller.answer(Reply::empty());
        } else if inbox.pull.as_ref().is_none_or(|waiting| waiting.number <= number) {
            inbox.pull = Some(WaitingPull { number, caller });
            if let Some(first_pull) = inbox.first_pull.take() {
                let _ = first_pull.send(pull.sender());
            }
        }
        inbox.wake();
        true
    }
}

/// Tells a reader to reopen its stream without creating the grain.
fn deleted() -> GrainError {
    GrainError::new(ErrorCode::Aborted, RequestError::DELETED)
}

fn gone() -> GrainError {
    GrainError::new(ErrorCode::Aborted, "the activation of its grain has ended, or its reader was silent for too long")
}
