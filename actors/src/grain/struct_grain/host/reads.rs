//! The reads of an activation. They bypass the mailbox, and run concurrently with each other and with changes.
//!
//! A read that can run to its end at once goes to the node's work queue. One that is `async`, or has to wait for
//! the activation, the lease or a commit, gets a task. That task ends when the caller has gone, the deadline has passed
//! or the activation has ended.
//!
//! A read is in no call cycle, unless the grain's own `on_activate` awaits it. If a running change has led to it, it
//! sees the state before that change. It may await a change of its own grain.
//!
//! There are two exceptions to the bypass. A read that an untyped or trait client sends one-way, durably or with an
//! idempotency key waits in the mailbox. And while the grain is deactivated or moved, a read may wait for the changes
//! in the mailbox. If one of those awaits the read, both fail at their deadline.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::select;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::Snapshot;
use gristmill_storage::StorageError;
use tokio::time::Instant;

use super::creation::not_found;
use super::presence;
use crate::call::outcome::Outcome;
use crate::call::queued_read::{QueuedRead, Reads};
use crate::call::storage_error::is_shed_query;
use crate::call::trace::{Relation, Side};
use crate::call::{Call, Envelope, ErrorCode, GrainError, Refused, Running};
use crate::grain::stream::Outlet;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::context::abandoned;
use crate::grain::struct_grain::shared::definition::{Method, Shape, no_method};
use crate::grain::struct_grain::shared::erased::{Answer, AnyView};
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::{GrainContext, panic_message};
use crate::persistence::Driver;
use crate::telemetry::observer::struct_grain as observer;
use crate::telemetry::statistics::{Begun, LONG_RUNNING, RunningWork};

/// Ends the count of a read that is in flight.
struct InFlight(Arc<Activation>);

impl Activation {
    /// Starts a read, unless `limit` reads are in flight.
    #[inline]
    pub(super) fn start_read(
        self: &Arc<Self>,
        envelope: Envelope,
        method: &'static Method,
        limit: usize,
    ) -> Result<(), Refused> {
        if self.driver.pipeline.is_closed() || self.driver.readers.is_discarded() {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        if self.reads_in_flight.fetch_add(1, Ordering::Relaxed) >= limit {
            self.reads_in_flight.fetch_sub(1, Ordering::Relaxed);
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        self.was_read.store(true, Ordering::Relaxed);
        self.driver.backend.record_use();

        let activation = Arc::clone(self);
        if method.is_async || method.shape == Shape::Stream {
            InFlight(activation).spawn(method, envelope);
            return Ok(());
        }
        let node = self.context.cluster.original_node();
        node.reads.push(&node.runtime, QueuedRead::Call { activation, method: method.id, envelope });
        Ok(())
    }

    /// Returns `true` if a read is in flight, or has arrived since the last call of this method.
    pub(super) fn take_was_read(&self) -> bool {
        self.was_read.swap(false, Ordering::Relaxed) || self.reads_in_flight.load(Ordering::Relaxed) > 0
    }

    /// Returns the reason why a read must not run any further.
    fn failure(&self, envelope: &Envelope, now: Instant) -> Option<Failure> {
        match self.driver.readers.failure() {
            Some(failure) => Some(failure.clone()),
            None if !is_abandoned(envelope, now) => None,
            None if envelope.reply.is_local() => Some(Failure::DeadlinePassed { sent: true }),
            // A remote caller has its own timer.
            None => Some(Failure::UnknownOutcome("the read has timed out".into())),
        }
    }

    /// Runs a read that is not `async`, unless it would have to wait.
    fn run_at_once(&self, method: &Method, envelope: &Envelope) -> Option<Answer> {
        let view = &**self.view.get()?;
        let now = Instant::now();
        let may_begin = self.context.cluster.lease().holds(now, &mut None) && !self.driver.readers.is_discarded();
        let snapshot = self.driver.stored_snapshot(now)?;
        if is_abandoned(envelope, now) {
            self.context.cluster.original_node().telemetry.statistics.dropped_calls.add(envelope.origin.deadline);
            return None;
        }
        if !may_begin || self.is_missing_for(envelope) {
            return None;
        }
        if let Err(denial) = method.check_caller(|| envelope.origin.metadata.is_own()) {
            return Some(Err(denial));
        }

        let begun = self.context.begin_call(now);
        let mut running = self.enter(envelope);
        let read = AssertUnwindSafe(|| self.read_now(view, &snapshot, method, envelope));
        let ended = Running::run(&mut running, method.name, || catch_unwind(read));
        Some(self.leave(envelope, begun, running, ended))
    }

    /// Waits for the activation, a stored snapshot and the lease, and runs the read until it has a failure.
    async fn wait_and_run(self: &Arc<Self>, method: &'static Method, envelope: &Envelope) -> Result<Answer, Failure> {
        let begun = Instant::now();
        let mut registration = None;
        let mut read = pin!(async {
            let view = &**self.view.wait().await;
            self.check_overload(envelope)?;
            let snapshot = self.driver.readable_snapshot().await.ok_or_else(Driver::stopping)?;
            let answer = match method.shape {
                Shape::Stream => {
                    self.run(method, envelope, begun, Box::pin(self.open_stream(snapshot, method, envelope))).await
                }
                _ => self.run(method, envelope, begun, self.read(view, &snapshot, method, envelope)).await,
            };
            if answer.as_ref().is_err_and(is_shed_query) {
                return Err(self.driver.backend.failure_of_shed_call());
            }
            Ok(answer)
        });

        let deadline = envelope.origin.deadline.map_or_else(Instant::now, |deadline| deadline.end);
        let ended = pin!(self.driver.readers.ended());
        let gone = pin!(abandoned(deadline, || envelope.reply.is_cancelled()));
        let mut has_failure = select(ended, gone);
        poll_fn(|cx| {
            let now = Instant::now();
            if let Some(failure) = self.failure(envelope, now) {
                self.count_if_timed_out(envelope, begun, now);
                return Poll::Ready(Err(failure));
            }
            // `abandoned` wakes this task periodically.
            if registration.is_none() && now - begun >= LONG_RUNNING {
                registration = self.context.register_running(method.name, RunningWork::Read, begun);
            }
            if let Poll::Ready(answer) = read.as_mut().poll(cx) {
                return Poll::Ready(answer);
            }
            ready!(has_failure.poll_unpin(cx));
            Poll::Ready(Err(self.failure(envelope, Instant::now()).unwrap_or_else(Driver::stopping)))
        })
        .await
    }

    /// A read waits only in its query. But if the queries of its method are overloaded, it is shed before it has run.
    fn check_overload(&self, envelope: &Envelope) -> Result<(), Failure> {
        if self.driver.backend.admission().sheds(|| self.driver.backend.work_of(envelope).queries()) {
            return Err(self.driver.backend.failure_of_shed_call());
        }
        Ok(())
    }

    fn count_if_timed_out(&self, envelope: &Envelope, begun: Instant, now: Instant) {
        if envelope.origin.deadline.is_some_and(|deadline| deadline.end <= now) {
            let timeout = GrainError::new(ErrorCode::Unknown, "the read has timed out");
            self.context.count_call(&envelope.message, self.context.begin_call(begun), Some(&timeout));
        }
    }

    pub(super) async fn read(
        &self,
        view: &dyn AnyView,
        snapshot: &Snapshot,
        method: &Method,
        envelope: &Envelope,
    ) -> Answer {
        if !method.is_async {
            return self.read_now(view, snapshot, method, envelope);
        }
        let read = self.definition.read_async.ok_or_else(|| no_method(method.id))?;
        read(self.invocation(method, Call::new(envelope), &*Current::of(Some(snapshot))?.state, view)).await
    }

    #[inline(always)]
    fn read_now(&self, view: &dyn AnyView, snapshot: &Snapshot, method: &Method, envelope: &Envelope) -> Answer {
        let read = self.definition.read_now.ok_or_else(|| no_method(method.id))?;
        read(self.invocation(method, Call::new(envelope), &*Current::of(Some(snapshot))?.state, view))
    }

    /// Runs the method until it has returned its stream. The future that owns what the stream borrows then moves to a
    /// task of the activation.
    async fn open_stream(self: &Arc<Self>, snapshot: Snapshot, method: &'static Method, envelope: &Envelope) -> Answer {
        let state = Arc::clone(&Current::of(Some(&snapshot))?.state);
        let outlet = Outlet::new(&self.context)?;
        let opening = outlet.opening();

        let this = Arc::clone(self);
        let stream = self.definition.stream.ok_or_else(|| no_method(method.id))?;
        // A copy, which does not keep the buffer of the connection alive.
        let envelope = Envelope::new(envelope.message.clone(), Bytes::copy_from_slice(&envelope.data).into());
        let mut serve = Box::pin(async move {
            let view = this.view.get().ok_or(StorageError::StaleWriter)?;
            stream(this.invocation(method, Call::new(&envelope), &*state, &**view), outlet).await
        });
        let begun = poll_fn(|cx| match serve.as_mut().poll(cx) {
            Poll::Pending if opening.has_begun() => Poll::Ready(Ok(())),
            other => other.map_ok(drop),
        });
        let presences = presence::requested_by(begun).await?;
        if presences.is_empty() {
            let opened = opening.start(&self.context, serve);
            return Ok(if self.definition.has_hooks() { self.announce_record(opened) } else { opened });
        }
        let opened = presence::start_tracked(opening, &self.context, presences, serve).await?;
        Ok(self.announce_record(opened))
    }

    /// Runs the code of a method in the context of its call, and catches its panics.
    async fn run(
        &self,
        method: &Method,
        envelope: &Envelope,
        since: Instant,
        code: impl Future<Output = Answer>,
    ) -> Answer {
        let begun = self.context.begin_call(since);
        method.check_caller(|| envelope.origin.metadata.is_own())?;
        if self.is_missing_for(envelope) {
            return Err(not_found());
        }

        let mut running = self.enter(envelope);
        let mut code = pin!(AssertUnwindSafe(code).catch_unwind());
        let ended = poll_fn(|cx| Running::run(&mut running, method.name, || code.as_mut().poll(cx))).await;
        self.leave(envelope, begun, running, ended)
    }

    /// Creates the context in which a read runs.
    #[inline(always)]
    fn enter(&self, envelope: &Envelope) -> Option<Box<Running>> {
        let GrainContext { cluster, identity, .. } = &self.context;
        let name = &*envelope.message;
        observer::read(identity, name);
        let span = cluster.span(Side::Server, identity, name, Relation::ChildOf(envelope.origin.trace()));
        let origin = envelope.origin.clone();
        let running = Running::new(Arc::clone(identity), cluster.id());
        Some(Running { origin, span, is_read: true, awaits_first_query: true, ..running }.boxed())
    }

    /// Counts a read that has returned or panicked, and records its error.
    #[inline(always)]
    fn leave(
        &self,
        envelope: &Envelope,
        begun: Begun,
        mut running: Option<Box<Running>>,
        ended: std::thread::Result<Answer>,
    ) -> Answer {
        let name = &*envelope.message;
        let span = running.as_mut().and_then(|running| running.span.take());
        Running::recycle(running);
        let answer = match ended {
            Ok(answer) => {
                if let Err(error) = &answer {
                    self.context.record_error(name, span.as_deref(), Outcome::of(error), error);
                }
                answer
            }
            Err(panic) => {
                self.context.log_panic(name, panic_message(&*panic));
                let error = format!("the grain panicked: {}", panic_message(&*panic));
                self.context.record_error(name, span.as_deref(), Outcome::Failed, &error);
                Err(GrainError::new(ErrorCode::Panicked, "the grain panicked"))
            }
        };
        self.context.count_call(&envelope.message, begun, answer.as_ref().err());
        answer
    }
}

impl Reads for Activation {
    fn run_queued(self: Arc<Self>, method: usize, envelope: Envelope) {
        let read = InFlight(self);
        let Some(method) = read.0.definition.methods.iter().find(|known| known.id == method) else {
            return read.end(envelope, Ok(Err(no_method(method))));
        };
        match read.0.run_at_once(method, &envelope) {
            Some(answer) => read.end(envelope, Ok(answer)),
            None => read.spawn(method, envelope),
        }
    }
}

#[inline]
fn is_abandoned(envelope: &Envelope, now: Instant) -> bool {
    envelope.reply.is_cancelled() || envelope.origin.deadline.is_none_or(|deadline| deadline.end <= now)
}

impl InFlight {
    fn spawn(self, method: &'static Method, envelope: Envelope) {
        self.0.context.cluster.original_node().runtime.clone().spawn(async move {
            let ended = self.0.wait_and_run(method, &envelope).await;
            self.end(envelope, ended);
        });
    }

    fn end(self, mut envelope: Envelope, ended: Result<Answer, Failure>) {
        // The caller's next read must find the capacity.
        drop(self);
        match ended {
            Ok(answer) => envelope.reply.take().answer(answer),
            Err(failure) => envelope.reply.take().fail(failure),
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.reads_in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
