//! The future of a call.
//!
//! Nearly every call is sent immediately to a cached activation and gets a reply. On this fast path the future holds
//! only the reply channel, because a task that migrates to another core takes its future along. A boxed future handles
//! all other cases.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use gristmill_core::transaction::{IdempotencyKey, RefusalLog, scoped_key};
use gristmill_transport::{Outcome, PendingCall};
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::attempt::{Attempts, local_reply, one_way_reply, remote_reply};
use super::message::{Expect, Outgoing};
use super::observed::Observed;
use super::retry::{Attempt, shed};
use super::send_queue::QueueReason;
use super::{GrainRef, RequestError};
use crate::call::awaited;
use crate::call::metadata::{MAX_METADATA_BYTES, Values};
use crate::call::{Answered, CallMode, EarlierCommits, GrainError, RefusedKey, Reply, Reserved, Running};
use crate::node::{Dispatched, Entered, InternalCaller, Node};
use crate::runtime::timer::deadline_after;

thread_local! {
    /// See [`Attempts::number`]. A shared counter would make all calls contend for one cache line.
    static NEXT_NUMBER: Cell<u32> = const { Cell::new(0) };
}

/// The future that delivers a message to a grain, including all retries.
pub(crate) struct Delivery<'a> {
    state: CallProgress<'a>,
    attempts: Attempts<'a>,
    observed: Observed<'a>,
    /// Its number among the calls with an idempotency key of the running grain.
    keyed: Option<u32>,
    _in_flight: Option<Entered<'a>>,
}

enum CallProgress<'a> {
    /// A one-way message was sent.
    Sent,
    Local(oneshot::Receiver<Answered>),
    Remote(PendingCall),
    /// A send queue, a timer, or a retry.
    Boxed(Pin<Box<dyn Future<Output = Result<Reply, RequestError>> + Send + Sync + 'a>>),
}

impl GrainRef {
    /// Starts a call eagerly, before the future is polled.
    pub(crate) fn call<'a>(&'a self, message: &'a dyn Outgoing) -> Delivery<'a> {
        self.deliver(message, Expect::Reply, false)
    }

    /// Like [`call`](Self::call), for a message that is safe to run twice.
    pub(crate) fn call_idempotent<'a>(&'a self, message: &'a dyn Outgoing) -> Delivery<'a> {
        self.deliver(message, Expect::Reply, true)
    }

    /// Like [`call`](Self::call), for a method that declares whether it is safe to run twice.
    pub(crate) fn call_method<'a>(&'a self, message: &'a dyn Outgoing, idempotent: bool) -> Delivery<'a> {
        self.deliver(message, Expect::Reply, idempotent)
    }

    /// Starts to send a one-way message.
    pub(super) fn send_one_way<'a>(&'a self, message: &'a dyn Outgoing) -> Delivery<'a> {
        self.deliver(message, Expect::Nothing, false)
    }

    fn deliver<'a>(&'a self, message: &'a dyn Outgoing, expect: Expect, idempotent: bool) -> Delivery<'a> {
        let node = self.cluster.current_node();
        let now = Instant::now();
        node.telemetry.metrics.requests.add_one();
        let observed = self.observe(node, message.name(), expect, now);
        let in_flight = node.begin_call();

        let inherited = || Some(Running::deadline()?.saturating_duration_since(now));
        let timeout = self.timeout.or_else(inherited).unwrap_or(node.config.request_timeout);
        let deadline = deadline_after(now, timeout);
        let idempotent = idempotent || self.idempotent || self.key.is_some();
        let mut attempts = Attempts {
            grain: self,
            message,
            expect,
            context: None,
            metadata: Values::default(),
            number: NEXT_NUMBER.replace(NEXT_NUMBER.get().wrapping_add(1)),
            idempotent,
            timeout,
            deadline,
            tried: None,
        };

        let trace = observed.span.as_ref().map_or(&*self.trace, |span| &span.context);
        // `Plan::call` has registered an atomic call as in flight, so a shutdown lets its later attempts pass.
        let state = if in_flight.is_none()
            && !matches!(Reserved::of(message.name()), Some(Reserved::Atomic | Reserved::Probe))
        {
            CallProgress::failed(RequestError::NotRunning)
        } else if node.cpu.sheds(|| attempts.is_external_call().then_some(timeout)) {
            CallProgress::boxed(shed())
        } else if let Err(error) = attempts.inherit(trace) {
            CallProgress::failed(error)
        } else if let Some(earlier) = Running::earlier().filter(|earlier| *earlier.borrow() != EarlierCommits::Stored) {
            let queued = Attempt::Queued(attempts.enqueue(QueueReason::Commits(earlier), now));
            CallProgress::boxed(attempts.clone().complete(queued, now))
        } else {
            attempts.dispatch(node, now)
        };
        let keyed = self.key.as_ref().and_then(|_| Running::with_keyed_calls(RefusalLog::begin));
        Delivery { state, attempts, observed, keyed, _in_flight: in_flight }
    }
}

impl Future for Delivery<'_> {
    type Output = Result<Reply, RequestError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        let polled = this.poll_reply(context);
        if polled.is_pending() {
            awaited::record(|| this.attempts.is_between_turns().then(|| this.attempts.target()));
        }
        polled
    }
}

impl Delivery<'_> {
    #[inline(always)]
    fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Result<Reply, RequestError>> {
        let Self { state, attempts, observed, keyed, .. } = self;
        // A task may make many concurrent calls. Once it exhausts its cooperative budget, Tokio wakes its futures in
        // reverse order, and rejected calls would be retried in that order. `unconstrained` prevents this.
        let reply = loop {
            let attempted = match state {
                CallProgress::Sent => break one_way_reply(),
                CallProgress::Local(answer) => local_reply(ready!(unconstrained(answer).poll_unpin(context)).ok()),
                CallProgress::Remote(answer) => match ready!(answer.poll_unpin(context)) {
                    Ok(Outcome::Response { message, data }) => break Reply { message, data },
                    other => remote_reply(other),
                },
                CallProgress::Boxed(rest) => {
                    let ended = ready!(unconstrained(rest).poll_unpin(context));
                    if let (Some(number), Err(error)) = (*keyed, &ended) {
                        attempts.note_refusal(number, error);
                    }
                    break ended.map_err(|error| observed.failed(attempts.grain, attempts.message.name(), error))?;
                }
            };
            match attempted {
                Ok(reply) => break reply,
                Err(error) => {
                    let begun = observed.begun.unwrap_or_else(Instant::now);
                    *state = CallProgress::boxed(attempts.clone().complete(Attempt::Failed(error), begun));
                }
            }
        };
        observed.succeeded();
        Poll::Ready(Ok(reply))
    }
}

impl<'a> CallProgress<'a> {
    #[cold]
    fn boxed(rest: impl Future<Output = Result<Reply, RequestError>> + Send + Sync + 'a) -> Self {
        Self::Boxed(Box::pin(rest))
    }

    fn failed(error: RequestError) -> Self {
        Self::boxed(std::future::ready(Err(error)))
    }
}

impl<'a> Attempts<'a> {
    /// Makes the first attempt.
    #[inline(always)]
    fn dispatch(&mut self, node: &Node, now: Instant) -> CallProgress<'a> {
        let attempt = match self.begin(node, now) {
            Ok(Dispatched::Remote(answer)) => return CallProgress::Remote(answer),
            Ok(Dispatched::Local { answer, needs_timer: false }) => return CallProgress::Local(answer),
            Ok(Dispatched::OneWay) => return CallProgress::Sent,
            Ok(needs_timer) => Attempt::Dispatched(needs_timer),
            Err(why) => self.begin_slow_path(node, why, now),
        };
        match attempt {
            Attempt::Dispatched(Dispatched::Local { answer, needs_timer: false }) => CallProgress::Local(answer),
            attempt => CallProgress::boxed(self.clone().complete(attempt, now)),
        }
    }

    /// Whether it is a call of the application from outside the grains, for which no work has been done yet.
    #[cold]
    fn is_external_call(&self) -> bool {
        matches!(self.expect, Expect::Reply) && !self.is_internal() && !InternalCaller::is_current()
    }

    /// Tells the calling grain if the target has stored this error as the answer to the call's key.
    #[cold]
    fn note_refusal(&self, number: u32, error: &RequestError) {
        let (Some(key), RequestError::Rejected(error)) = (&self.grain.key, error) else { return };
        if error.is_final() {
            let scoped = scoped_key(&self.grain.metadata.idempotency_scope(), key);
            self.grain.note_refusal(number, self.message.name(), key, &scoped, error);
        }
    }

    /// Inherits the context of the calling grain, if there is one.
    #[inline]
    fn inherit(&mut self, trace: &str) -> Result<(), RequestError> {
        let grain = self.grain;
        if !Running::is_grain() && trace.is_empty() && grain.metadata.is_none() {
            return Ok(());
        }

        let mode = match self.expect {
            Expect::Nothing => CallMode::OneWay,
            Expect::Reply if self.message.is_read() => CallMode::Read,
            Expect::Reply => CallMode::Turn,
        };
        let destination = || grain.cluster.current_node().destination(&grain.identity);
        let context = Running::context_for(grain.cluster.id(), &grain.identity, mode, trace, destination);
        self.context = context.map_err(|path| RequestError::CallCycle { path })?;

        if !Running::adds_metadata() && grain.metadata.is_none() {
            return Ok(());
        }
        Running::check_not_atomic(|| self.target())?;
        self.metadata = grain.inherit_metadata(&grain.metadata, self.message.name())?;
        Ok(())
    }
}

impl GrainRef {
    /// Adds what the running grain passes on to the metadata of a call of `method`.
    pub(super) fn inherit_metadata(&self, own: &Values, method: &str) -> Result<Values, RequestError> {
        own.check(method)?;
        let mut metadata = own.inheriting(&Running::metadata());
        // The messages of a runner name their job themselves.
        if method != Reserved::Job.name()
            && let Some(job) = Running::job_of(self.cluster.id(), &self.identity)
        {
            metadata.set_calling_job(job);
        }

        let bytes = metadata.size();
        if bytes > MAX_METADATA_BYTES {
            return Err(RequestError::MetadataTooLarge { bytes, limit: MAX_METADATA_BYTES });
        }
        Ok(metadata)
    }

    /// Tells the calling grain that this one has stored a final error as the answer to the call with this number.
    #[cold]
    pub(super) fn note_refusal(&self, number: u32, method: &str, key: &str, stored_key: &str, error: &GrainError) {
        let Some(stored) = IdempotencyKey::new(&self.identity, method, stored_key, &[]) else { return };
        let refused = RefusedKey { key: key.into(), row: stored.answer_row().start, message: error.message.clone() };
        Running::with_keyed_calls(|calls| calls.refuse(number, refused));
    }
}
