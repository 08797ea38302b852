//! Explains the deadlock of two call chains that await each other's grain.
//!
//! One cell has all the evidence: its running turn awaits a grain that is in the call chain of a queued call. That call
//! is refused shortly before its deadline, so that the error still reaches the callers who share the deadline. It is
//! not refused earlier, because the turn may have a timeout of its own, or its reply may be in flight.
//!
//! Some deadlocks leave no such evidence in one cell, and only time out:
//!
//! - Three or more chains form a ring.
//! - The caller of a grain has a shorter deadline than the call that the grain makes.
//! - A call is made by a spawned task, a hosted actor or a trait grain's `on_activate`.
//! - Both grains await their calls in a `FuturesUnordered`, or in a `join_all` of more than 30.

use std::sync::atomic::Ordering;

use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use super::mailbox::WorkBatch;
use super::{Cell, CellState};
use crate::call::awaited::GrainMethod;
use crate::call::{Deadline, Envelope, is_same_activation};
use crate::runtime::sync::lock;
use crate::telemetry::warn_throttled;

/// A call is checked when its timeout, divided by this, is left.
const MARGIN_DIVISOR: u32 = 10;

/// When a call that is still queued is checked. `None` unless it blocks a grain.
#[inline]
pub(super) fn check_time(call: &Envelope) -> Option<Instant> {
    let Deadline { begin, end } = call.origin.deadline.filter(|_| !callers(call).is_empty())?;
    Some(end - (end - begin) / MARGIN_DIVISOR)
}

impl Cell {
    /// Makes the next poll of the running turn check the calls that are due. Returns when the next one is due.
    pub(super) fn request_deadlock_check(
        &self,
        work: Option<&WorkBatch>,
        inner: &CellState,
        now: Instant,
    ) -> Option<Instant> {
        let times = work.iter().flat_map(|work| &work.queue).chain(&inner.mailbox).filter_map(check_time);
        if times.clone().any(|at| at <= now) {
            self.checks_deadlock.store(true, Ordering::Relaxed);
        }
        times.filter(|at| now < *at).min()
    }

    /// Refuses the queued calls that are due for their check, and block a grain that the running `method` awaits.
    #[cold]
    pub(super) fn refuse_deadlocked_calls(&self, method: &str, awaited: &[GrainMethod]) {
        let now = Instant::now();
        let mut refused = Vec::new();
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        for queue in work.iter_mut().map(|work| &mut work.queue).chain([&mut inner.mailbox]) {
            queue.retain_mut(|call| {
                let Some(blocked) = self.blocked_by(call, awaited, now) else { return true };
                refused.push((call.reply.take(), blocked));
                false
            });
        }
        drop(inner);
        drop(work);

        let grain = &self.context.identity;
        for (caller, blocked) in refused {
            let cause = format!(
                "deadlock: `{method}` of {grain} is waiting for {blocked}, while {} is waiting for {grain}; \
                 make one of the calls durable or one-way",
                blocked.grain
            );
            warn_throttled!(self.context.cluster.original_node(), cause, "two grains await each other");
            caller.fail(Failure::NotDelivered(NotDeliveredReason::Expired, cause));
        }
    }

    fn blocked_by<'a>(&self, call: &Envelope, awaited: &'a [GrainMethod], now: Instant) -> Option<&'a GrainMethod> {
        if now < check_time(call)? || call.reply.is_cancelled() {
            return None;
        }
        awaited.iter().find(|GrainMethod { grain, .. }| {
            let destination = || self.context.cluster.current_node().destination(grain);
            callers(call).iter().any(|caller| is_same_activation(caller, grain, destination))
        })
    }
}

#[inline]
fn callers(call: &Envelope) -> &[ClusterIdentity] {
    call.origin.context.as_ref().map_or(&[], |context| &context.callers)
}
