//! The reads of an activation. They bypass the mailbox, and each runs in a task of its own, concurrently with the others
//! and with changes. A read is dropped when its caller has gone, its deadline has passed or the activation has ended.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::select;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::Snapshot;
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::definition::{GrainState, View, abandoned};
use super::state::Current;
use crate::call::outcome::Outcome;
use crate::call::trace::{Relation, Side};
use crate::call::{Call, Envelope, ErrorCode, GrainError, Refused, Reply, Running};
use crate::grain::{GrainContext, panic_message};
use crate::persistence::Driver;
use crate::telemetry::warn_throttled;

/// The part of an activation that its reads need. Its changes use it too.
pub(super) struct Reads<G: GrainState> {
    pub(super) context: GrainContext,
    pub(super) driver: Arc<Driver>,
    pub(super) services: Arc<G::Services>,
    /// Set when the state is loaded.
    pub(super) view: SetOnce<View<G>>,
    /// The activation may be stale, so no read may begin.
    is_discarded: AtomicBool,
    /// A read has arrived since the last sweep.
    was_used: AtomicBool,
    in_flight: AtomicUsize,
}

/// Counts a read while it is in flight.
struct InFlight<G: GrainState>(Arc<Reads<G>>);

impl<G: GrainState> Reads<G> {
    pub(super) fn new(context: GrainContext, driver: Arc<Driver>, services: Arc<G::Services>) -> Self {
        let (is_discarded, was_used, in_flight) = Default::default();
        Self { context, driver, services, view: SetOnce::new(), is_discarded, was_used, in_flight }
    }

    /// Starts a read, unless `limit` reads are in flight.
    pub(super) fn deliver(
        self: &Arc<Self>,
        mut envelope: Envelope,
        method: usize,
        limit: usize,
    ) -> Result<(), Refused> {
        if self.driver.is_closed() || self.is_discarded.load(Ordering::SeqCst) {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        let (others, read) = (self.in_flight.fetch_add(1, Ordering::Relaxed), InFlight(Arc::clone(self)));
        if others >= limit {
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        self.was_used.store(true, Ordering::Relaxed);
        self.context.cluster.node().runtime.spawn(async move {
            let ended = read.0.run_until_stopped(method, &envelope).await;
            drop(read);
            match ended {
                Ok(answer) => envelope.reply.take().answer(answer),
                Err(failure) => envelope.reply.take().fail(failure),
            }
        });
        Ok(())
    }

    /// Lets no further read begin.
    pub(super) fn discard(&self) {
        self.is_discarded.store(true, Ordering::SeqCst);
    }

    /// Returns `true` if a read is in flight, or has arrived since the last call of this method.
    pub(super) fn take_was_used(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed) || self.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Most reads end in their first poll, and then set no timer.
    async fn run_until_stopped(&self, method: usize, envelope: &Envelope) -> Result<Answer, Failure> {
        let deadline = envelope.origin.deadline.map_or_else(Instant::now, |deadline| deadline.end);
        let is_gone = || envelope.reply.is_cancelled();
        let expired = || match envelope.reply.is_local() {
            true => Failure::DeadlinePassed { sent: true },
            // A remote caller has its own timer.
            false => Failure::UnknownOutcome("the read has timed out".into()),
        };
        let mut read = pin!(self.wait_and_run(method, envelope));
        let mut stopped = None;
        poll_fn(|cx| {
            if let Some(failure) = self.driver.end_of_reads() {
                return Poll::Ready(Err(failure.clone()));
            }
            if is_gone() || deadline <= Instant::now() {
                return Poll::Ready(Err(expired()));
            }
            if let Poll::Ready(answer) = read.as_mut().poll(cx) {
                return Poll::Ready(answer.ok_or_else(Driver::stopping));
            }
            let wait =
                async { drop(select(pin!(self.driver.reads_ended()), pin!(abandoned(deadline, is_gone))).await) };
            ready!(stopped.get_or_insert_with(|| Box::pin(wait)).as_mut().poll(cx));
            Poll::Ready(Err(self.driver.end_of_reads().cloned().unwrap_or_else(expired)))
        })
        .await
    }

    /// Returns `None` if the activation is ending.
    async fn wait_and_run(&self, method: usize, envelope: &Envelope) -> Option<Answer> {
        let lease = self.context.cluster.lease();
        let (view, snapshot) = match self.view.get().zip(self.driver.stored_snapshot()) {
            Some(ready) if lease.holds(Instant::now(), &mut None) => ready,
            // Boxed, so that this rare path does not enlarge every read's task.
            _ => {
                let wait = async {
                    let ready = (self.view.wait().await, self.driver.await_snapshot().await?);
                    lease.held().await;
                    Some(ready)
                };
                Box::pin(wait).await?
            }
        };
        // An activation that may be stale is discarded before the lease is renewed.
        if self.is_discarded.load(Ordering::SeqCst) {
            return None;
        }
        Some(self.run(view, &snapshot, method, envelope).await)
    }

    /// Runs the method, and catches its panics.
    async fn run(&self, view: &View<G>, snapshot: &Snapshot, method: usize, envelope: &Envelope) -> Answer {
        let (GrainContext { cluster, identity, .. }, name) = (&self.context, &*envelope.message);
        let span = cluster.span(Side::Server, identity, name, Relation::ChildOf(envelope.origin.trace()));
        let origin = envelope.origin.clone();
        let mut running =
            Some(Box::new(Running { origin, span, is_read: true, ..Running::new(Arc::clone(identity), cluster.id()) }));
        let state = &Current::<G>::of(Some(snapshot))?.state;
        let mut code =
            pin!(AssertUnwindSafe(state.__read(method, Call::new(envelope), view, &self.services)).catch_unwind());
        let ended = poll_fn(|cx| Running::run(&mut running, || code.as_mut().poll(cx))).await;
        let span = running.and_then(|running| running.span);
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

type Answer = Result<Reply, GrainError>;

impl<G: GrainState> Drop for InFlight<G> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}
