//! The reads of an activation. They bypass the mailbox, and run concurrently with each other and with changes.
//!
//! A read that can run to its end at once joins a queue, which one task works off, because spawning a task would cost
//! more than most such reads do. A read that is `async`, or has to wait for the activation, the lease or a commit, gets
//! a task of its own. That task is cancelled when its caller has gone or the activation ends.

use std::future::poll_fn;
use std::mem::{replace, swap};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::FutureExt as _;
use gristmill_core::placement::Unresolved;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::Snapshot;
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::definition::{GrainState, Method, View, abandoned};
use super::state::Current;
use crate::call::outcome::Outcome;
use crate::call::trace::{Relation, Side};
use crate::call::{Call, Envelope, ErrorCode, GrainError, Refused, Reply, Running};
use crate::grain::{GrainContext, panic_message};
use crate::persistence::Driver;
use crate::runtime::sync::lock;
use crate::telemetry::warn_throttled;

/// The part of an activation that its reads need. Its changes use it too.
pub(super) struct Reads<G: GrainState> {
    pub(super) context: GrainContext,
    pub(super) driver: Arc<Driver>,
    pub(super) services: Arc<G::Services>,
    /// Set when the state is loaded.
    pub(super) view: SetOnce<View<G>>,
    /// Set instead if the activation fails.
    pub(super) failure: OnceLock<Unresolved>,
    /// The activation was stopped or discarded.
    is_closed: AtomicBool,
    /// A read has arrived since the last sweep.
    was_used: AtomicBool,
    in_flight: AtomicUsize,
    queue: Mutex<ReadQueue>,
}

#[derive(Default)]
struct ReadQueue {
    reads: Vec<(Envelope, &'static Method)>,
    has_task: bool,
}

/// A read in a task of its own. If it is dropped, its caller retries.
struct SpawnedRead<G: GrainState> {
    reads: Arc<Reads<G>>,
    envelope: Envelope,
}

impl<G: GrainState> Reads<G> {
    pub(super) fn new(context: GrainContext, driver: Arc<Driver>, services: Arc<G::Services>) -> Self {
        Self {
            context,
            driver,
            services,
            view: SetOnce::new(),
            failure: OnceLock::new(),
            is_closed: AtomicBool::new(false),
            was_used: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            queue: Mutex::default(),
        }
    }

    /// Accepts a read, unless `limit` reads are in flight.
    pub(super) fn deliver(
        self: &Arc<Self>,
        envelope: Envelope,
        method: &'static Method,
        limit: usize,
    ) -> Result<(), Refused> {
        if self.is_closed() {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        if self.in_flight.fetch_add(1, Ordering::Relaxed) >= limit {
            self.in_flight.fetch_sub(1, Ordering::Relaxed);
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        self.was_used.store(true, Ordering::Relaxed);
        if method.is_async {
            self.spawn(envelope, method);
            return Ok(());
        }
        let mut queue = lock(&self.queue);
        queue.reads.push((envelope, method));
        if !replace(&mut queue.has_task, true) {
            drop(queue);
            self.context.cluster.node().runtime.spawn(Arc::clone(self).work_off_queue());
        }
        Ok(())
    }

    /// Lets no further read begin.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Returns `true` if a read has arrived since the last call of this method.
    pub(super) fn take_was_used(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed)
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst) || self.driver.is_closed()
    }

    async fn work_off_queue(self: Arc<Self>) {
        let (mut batch, mut running, mut lease) = (Vec::new(), self.running(), None);
        loop {
            {
                let mut queue = lock(&self.queue);
                if queue.reads.is_empty() {
                    *queue = ReadQueue::default();
                    return;
                }
                swap(&mut queue.reads, &mut batch);
            }
            // Taken after the reads have arrived, so it has every change that was answered before they were sent.
            let ready = self.view.get().zip(self.driver.stored_snapshot());
            for (mut envelope, method) in batch.drain(..) {
                let now = Instant::now();
                let may_begin = self.context.cluster.lease().holds(now, &mut lease) && !self.is_closed();
                let Some((view, snapshot)) = ready.as_ref().filter(|_| may_begin) else {
                    self.spawn(envelope, method);
                    continue;
                };
                if envelope.reply.is_cancelled() || envelope.origin.deadline.is_some_and(|it| it.end <= now) {
                    envelope.reply.take().not_delivered(NotDeliveredReason::Expired);
                    self.in_flight.fetch_sub(1, Ordering::Relaxed);
                    continue;
                }
                let answer = self.run(view, snapshot, method, &envelope, &mut running).await;
                self.in_flight.fetch_sub(1, Ordering::Relaxed);
                envelope.reply.take().answer(answer);
                tokio::task::coop::consume_budget().await;
            }
        }
    }

    fn spawn(self: &Arc<Self>, envelope: Envelope, method: &'static Method) {
        let mut read = SpawnedRead { reads: Arc::clone(self), envelope };
        self.context.spawn(async move {
            let SpawnedRead { reads, envelope } = &read;
            let deadline = envelope.origin.deadline.map_or_else(Instant::now, |deadline| deadline.end);
            let ended = tokio::select! {
                biased;
                () = abandoned_now_or_later(envelope, deadline) => None,
                answer = reads.wait_and_run(method, envelope) => Some(answer),
            };
            match ended {
                Some(Some(answer)) => read.envelope.reply.take().answer(answer),
                Some(None) => {}
                None if read.envelope.reply.is_local() => {
                    read.envelope.reply.take().fail(Failure::DeadlinePassed { sent: true });
                }
                // A remote caller has its own timer.
                None => read.envelope.reply.take().fail(Failure::UnknownOutcome("the read has timed out".into())),
            }
            // Moves all of `read` into this block.
            drop(read);
        });
    }

    /// Returns `None` if the activation is ending.
    async fn wait_and_run(&self, method: &Method, envelope: &Envelope) -> Option<Result<Reply, GrainError>> {
        let view = self.view.wait().await;
        let snapshot = self.driver.await_snapshot().await?;
        // An activation that may be stale is discarded before the lease is renewed.
        self.context.cluster.lease().held().await;
        if self.is_closed.load(Ordering::SeqCst) {
            return None;
        }
        Some(self.run(view, &snapshot, method, envelope, &mut self.running()).await)
    }

    fn running(&self) -> Option<Box<Running>> {
        let (grain, member) = (Arc::clone(&self.context.identity), self.context.cluster.id());
        Some(Box::new(Running { is_read: true, ..Running::new(grain, member) }))
    }

    /// Runs the method, and catches its panics.
    async fn run(
        &self,
        view: &View<G>,
        snapshot: &Snapshot,
        method: &Method,
        envelope: &Envelope,
        running: &mut Option<Box<Running>>,
    ) -> Result<Reply, GrainError> {
        let (GrainContext { cluster, identity, .. }, name) = (&self.context, &*envelope.message);
        if let Some(running) = running {
            running.origin.clone_from(&envelope.origin);
            running.span = cluster.span(Side::Server, identity, name, Relation::ChildOf(envelope.origin.trace()));
        }
        let state = &Current::<G>::of(Some(snapshot))?.state;
        let mut code =
            pin!(AssertUnwindSafe(state.__read(method.id, Call::new(envelope), view, &self.services)).catch_unwind());
        let ended = poll_fn(|cx| Running::run(running, || code.as_mut().poll(cx))).await;
        let span = running.as_mut().and_then(|running| running.span.take());
        match ended {
            Ok(answer) => {
                answer.inspect_err(|error| self.context.record_error(name, span.as_deref(), Outcome::of(error), error))
            }
            Err(panic) => {
                warn_throttled!(cluster.instance(), %identity, message = name, "a grain panicked");
                let error = format!("the grain panicked: {}", panic_message(&*panic));
                self.context.record_error(name, span.as_deref(), Outcome::Failed, &error);
                Err(GrainError::new(ErrorCode::Panicked, "the grain panicked"))
            }
        }
    }
}

/// Like [`abandoned`], but also checks whenever the read is woken, so that it does not run on for a caller that has gone.
async fn abandoned_now_or_later(envelope: &Envelope, deadline: Instant) {
    let mut later = pin!(abandoned(deadline, || envelope.reply.is_cancelled()));
    poll_fn(|cx| if envelope.reply.is_cancelled() { ().into() } else { later.as_mut().poll(cx) }).await;
}

impl<G: GrainState> Drop for SpawnedRead<G> {
    fn drop(&mut self) {
        self.reads.in_flight.fetch_sub(1, Ordering::Relaxed);
        // Otherwise the envelope reports that the read was not delivered. It may have begun, but can safely be repeated.
        if let Some(failure) = self.reads.failure.get() {
            self.envelope.reply.take().fail(Failure::Unresolved(failure.clone()));
        }
    }
}
