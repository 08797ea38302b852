//! Makes calls and activations wait for [admission](gristmill_core::admission). The whole mailbox waits with a call, so
//! that each sender's messages keep their order.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use gristmill_core::placement::Unresolved;
use gristmill_core::placement::beginning::{Beginning, Phase};
use gristmill_core::placement::demand::Demand;
use gristmill_core::request::Failure;
use gristmill_core::transaction::MAX_TURNS;
use tokio::time::{Instant, sleep};

use super::Cell;
use crate::call::storage_error::outage;
use crate::call::{Envelope, KeyedCall, ReplyTo, Reserved, SHED};
use crate::node::{AdmissionPermit, Subqueue, Work};
use crate::persistence::Driver;
use crate::runtime::sync::lock;

/// The number of messages behind a waiting call that are searched for a part of an atomic call.
const MAX_EXAMINED: usize = 64;

/// Why a mailbox must not wait for admission.
enum Urgency {
    /// The activation is ending.
    Drain,
    /// See `Recovery::outage_blocks_memory`.
    Outage,
    /// An atomic call waits in it, which holds a permit and other grains.
    AtomicPart,
}

impl Cell {
    /// Whether a message that may not need the backend has to be [admitted](Self::admit).
    #[inline]
    pub(super) fn is_limited(driver: &Driver, message: &Envelope) -> bool {
        let admission = driver.backend.admission();
        admission.limits_any() && {
            let work = || driver.backend.work_of(message);
            if driver.pipeline.serves_from_memory() {
                // The ticks of a kind share a queue, and those of a game loop must not wait for others.
                admission.limits(work) && !message.is_tick() && !message.origin.metadata.is_implicit()
            } else {
                admission.limits(work) || admission.limits(|| work().queries())
            }
        }
    }

    /// Gets the permit for the turn of a dequeued message. Returns `false` if that is answered or queued again.
    pub(super) async fn admit(&self, driver: &Arc<Driver>, message: &Envelope, work: Work<'_>) -> bool {
        if sheds_for_queries(driver, work) {
            self.take_caller().reply.fail(driver.backend.failure_of_shed_call());
            return false;
        }
        let Some(permit) = driver.backend.admission().try_acquire(work) else {
            return driver.pipeline.has_permit() || Box::pin(self.await_admission(driver, message, work)).await;
        };
        driver.pipeline.hold_permit(permit);
        true
    }

    /// Waits until the grain may load its state. The load has a permit of its own.
    ///
    /// If the first call may be shed, the load would be wasted. So this returns the permit of that call instead.
    pub(super) async fn admit_activation(&self) -> Result<Option<AdmissionPermit>, Unresolved> {
        let admission = &self.context.cluster.original_node().admission;
        if !admission.limits_any() || self.context.beginning().phase() != Phase::Waiting {
            return Ok(None);
        }
        self.watch_caller_deadline();
        // Boxed, because each activation allocates this future.
        let admitted = Box::pin(async {
            tokio::select! {
                biased;
                _ = self.dequeue_until_urgent() => Ok(None),
                admitted = self.admit_any_demand() => admitted,
                () = sleep(self.settings.activation_timeout.unwrap_or(Duration::MAX)) => Err(self.refusal()),
            }
        });
        let admitted = admitted.await;
        self.lock().awaits_admission = false;
        admitted
    }

    /// Requests the load for one demand after the other. The cell's task is woken for each new one.
    async fn admit_any_demand(&self) -> Result<Option<AdmissionPermit>, Unresolved> {
        let node = self.context.cluster.original_node();
        let beginning = self.context.beginning();
        loop {
            let leading = beginning.read(Beginning::leading_demand);
            let first = self.first_call();
            let call = first.as_ref().and_then(|call| Some((self.overloaded_work_of(call)?, self.demand_of(call))));
            let load = || (Work::activation(&self.context.identity.kind, leading, node.clock).read(), leading);
            let (work, demand) = call.unwrap_or_else(load);
            let is_passed = poll_fn(|_| {
                if beginning.read(Beginning::leading_demand).is_more_urgent_than(leading) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            let permit = tokio::select! {
                biased;
                permit = node.admission.acquire(work, 0) => permit,
                () = is_passed => continue,
            };
            if let Some(permit) = permit {
                return Ok(call.is_some().then_some(permit));
            }
            if !beginning.update(|beginning| beginning.shed(demand)) {
                return Err(self.refusal());
            }
            self.shed_calls_within(demand);
        }
    }

    /// Fails the first calls that end no later than a demand. A retry would run after the later calls of its sender.
    fn shed_calls_within(&self, demand: Demand) {
        let is_shed = |message: &mut Envelope| !self.demand_of(message).outlasts(demand);
        // The lock is released before each caller is notified.
        let next = || self.lock().mailbox.pop_front_if(is_shed);
        while let Some(mut call) = next() {
            call.reply.take().fail(Failure::NotDelivered(SHED, self.outage().unwrap_or_default()));
        }
    }

    fn demand_of(&self, message: &Envelope) -> Demand {
        self.context.cluster.original_node().clock.demand(message.trigger(), message.origin.deadline)
    }

    fn refusal(&self) -> Unresolved {
        self.outage().map_or(Unresolved::Overloaded, Unresolved::Unavailable)
    }

    fn outage(&self) -> Option<String> {
        let storage = self.context.cluster.original_node().config.storage.as_ref()?;
        storage.monitor().is_stalled().then(|| outage().to_string())
    }

    /// The message that causes the activation, if it is a direct call. Most calls from other nodes follow it.
    fn first_call(&self) -> Option<Envelope> {
        let inner = self.lock();
        let first = inner.mailbox.front().filter(|message| !message.is_reserved() || message.wraps_method())?;
        Some(first.copy_for(ReplyTo::default()))
    }

    /// The work of a call, if such calls are being shed.
    fn overloaded_work_of<'a>(&'a self, call: &'a Envelope) -> Option<Work<'a>> {
        let kind = &self.context.identity.kind;
        let keyed = call.wraps_method().then(|| KeyedCall::decode(&call.data)).flatten();
        let work = match &keyed {
            Some(keyed) => Work::call(kind, keyed.method, call.origin.deadline).at_job_depth(keyed.job_depth),
            None => Work::call(kind, &call.message, call.origin.deadline),
        };
        // Only the activation will show whether the grain serves from memory.
        let candidates = [work, work.in_subqueue(if keyed.is_some() { Subqueue::Commits } else { Subqueue::Shared })];
        candidates.into_iter().find(|work| self.context.cluster.original_node().admission.is_overloaded(*work))
    }

    async fn await_admission(&self, driver: &Arc<Driver>, message: &Envelope, work: Work<'_>) -> bool {
        let Some(behind) = self.set_waiting(message) else { return false };
        let admission = driver.backend.admission();
        let waited = tokio::select! {
            biased;
            permit = admission.acquire(work, behind) => Ok(permit),
            urgency = self.dequeue_until_urgent() => Err(urgency),
            () = driver.recovery().outage_blocks_memory() => Err(Urgency::Outage),
        };
        if !self.end_waiting() {
            return false;
        }
        let permit = match waited {
            Ok(permit) => permit,
            Err(Urgency::AtomicPart) if self.try_let_part_pass(message, |_| true) => return false,
            Err(Urgency::AtomicPart) if admission.is_overloaded(work) => None,
            Err(_) => Some(admission.force_acquire(work)),
        };
        // The queue for the method's queries may have filled during the wait.
        let is_shed = permit.is_some() && sheds_for_queries(driver, work);
        let Some(permit) = permit.filter(|_| !is_shed) else {
            self.take_caller().reply.fail(driver.backend.failure_of_shed_call());
            return false;
        };
        driver.pipeline.hold_permit(permit);
        // A commit may have failed in the meantime.
        if !driver.pipeline.is_ready() || driver.pipeline.is_closed() {
            self.requeue_first(message);
            return false;
        }
        self.is_still_wanted(message).await
    }

    /// Queues an atomic call again, behind the first later part of another one that `may_pass`. A part passes only
    /// atomic calls, which have no order. So that this one does not starve, it must have half of its time left.
    pub(super) fn try_let_part_pass(&self, message: &Envelope, may_pass: impl Fn(&Envelope) -> bool) -> bool {
        let mut slot = lock(&self.work);
        let Some(work) = slot.as_deref_mut().filter(|_| message.is(Reserved::Atomic)) else { return false };
        let mut inner = self.lock();
        let queued = work.queue.iter().chain(&inner.mailbox).take(MAX_EXAMINED);
        let mut calls = queued.take_while(|it| it.is(Reserved::Atomic));
        let Some(position) = calls.position(|it| may_pass(it) && it.is_later_part()) else { return false };
        let has_time = message.origin.deadline.is_some_and(|it| it.begin.elapsed() < (it.end - it.begin) / 2);
        if !has_time || !self.may_begin_turn() {
            return false;
        }

        let part = match position.checked_sub(work.queue.len()) {
            None => work.queue.remove(position),
            Some(position) => inner.mailbox.remove(position),
        };
        let passed = message.copy_for(work.take_caller().reply);
        self.expire_at(&mut inner, passed.local_deadline());
        work.queue.push_front(passed);
        if let Some(part) = part {
            work.queue.push_front(part);
        }
        true
    }

    /// Treats a dequeued message as one that has not run. Returns the number of messages behind it, or `None` if the
    /// activation was stopped.
    fn set_waiting(&self, message: &Envelope) -> Option<usize> {
        let mut slot = lock(&self.work);
        let work = slot.as_deref_mut()?;
        work.waiting = Some(Box::new(message.copy_for(work.caller.take())));
        work.end_running();
        Some(work.queue.len() + self.lock().mailbox.len())
    }

    /// Returns `false` if the activation was stopped, which has returned the message.
    fn end_waiting(&self) -> bool {
        let mut slot = lock(&self.work);
        self.lock().awaits_admission = false;
        let Some(work) = slot.as_deref_mut() else { return false };
        let Some(mut message) = work.waiting.take() else { return false };
        work.caller = message.reply.take();
        work.running_since = Some(Instant::now());
        true
    }

    /// Completes when the mailbox must not wait any longer. Until then it dequeues messages, so that as many can wait
    /// for admission as for a commit. The cell's task is woken for each message, and for a drain.
    fn dequeue_until_urgent(&self) -> impl Future<Output = Urgency> {
        let mut examined = 0;
        poll_fn(move |_| {
            let mut work = lock(&self.work);
            let mut inner = self.lock();
            if self.is_closed() {
                return Poll::Ready(Urgency::Drain);
            }
            inner.awaits_admission = true;
            let Some(work) = work.as_mut() else {
                // The grain is activating.
                let has_part = inner.mailbox.iter().take(MAX_EXAMINED).any(Envelope::is_later_part);
                return if has_part { Poll::Ready(Urgency::AtomicPart) } else { Poll::Pending };
            };
            if work.queue.len() < MAX_TURNS {
                work.queue.append(&mut inner.mailbox);
            }
            drop(inner);

            let mut new = work.queue.iter().take(MAX_EXAMINED).skip(examined);
            examined = work.queue.len();
            if new.any(Envelope::is_later_part) { Poll::Ready(Urgency::AtomicPart) } else { Poll::Pending }
        })
    }
}

/// Sheds a call if the queries of its method are overloaded. A change in memory runs anyway, because it may need none.
#[inline]
fn sheds_for_queries(driver: &Driver, work: Work<'_>) -> bool {
    !driver.pipeline.serves_from_memory() && driver.backend.admission().sheds(|| work.queries())
}
