//! Makes calls and activations wait for [admission](gristmill_core::admission). The whole mailbox waits with a call, so
//! that each sender's messages keep their order.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use gristmill_core::placement::Unresolved;
use gristmill_core::request::{Failure, NotDeliveredReason};
use gristmill_core::transaction::MAX_TURNS;
use tokio::time::{Instant, sleep};

use super::Cell;
use crate::call::storage_error::outage;
use crate::call::{Envelope, KEYED, KeyedCall, ReplyTo};
use crate::node::{AdmissionPermit, Work};
use crate::persistence::Driver;
use crate::runtime::sync::lock;

/// How often a grain that serves from memory checks whether it waits because of an outage.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Cell {
    /// Whether a message that may not need the backend has to be [admitted](Self::admit).
    #[inline]
    pub(super) fn is_limited(driver: &Driver, message: &Envelope) -> bool {
        // The ticks of a kind share a queue, and those of a game loop must not wait for others.
        let is_exempt = || driver.serves_from_memory() && (message.is_tick() || message.origin.metadata.is_implicit());
        driver.admission().limits(|| driver.work_of(message)) && !is_exempt()
    }

    /// Gets the permit for the turn of a dequeued message. Returns `false` if that is answered or queued again.
    pub(super) async fn admit(&self, driver: &Driver, message: &Envelope, work: Work<'_>) -> bool {
        let Some(permit) = driver.admission().try_acquire(work) else {
            return driver.has_permit() || Box::pin(self.await_admission(driver, message, work)).await;
        };
        driver.hold_permit(permit);
        true
    }

    /// Waits until the grain may load its state. The load has a permit of its own.
    ///
    /// If the first call may be shed, the load would be wasted. That call then gets its permit first, which is returned.
    pub(super) async fn admit_activation(&self) -> Result<Option<AdmissionPermit>, Unresolved> {
        let admission = &self.context.cluster.instance().admission;
        // A grain that has moved could lose its memory.
        if !admission.limits_any() || self.context.is_arriving() {
            return Ok(None);
        }
        let first = self.first_call();
        let call = first.as_ref().map(|call| self.work_of_call(call)).filter(|work| admission.is_overloaded(*work));
        let deadline = first.as_ref().and_then(|call| call.origin.deadline);
        let work = call.unwrap_or_else(|| Work::activation(&self.context.identity.kind, deadline).read());
        if !admission.limits(|| work) {
            return Ok(None);
        }

        let timeout = self.settings.activation_timeout.unwrap_or(Duration::MAX);
        self.watch_caller_deadline();
        let admitted = tokio::select! {
            biased;
            permit = admission.acquire(work, 0) => permit.map(|permit| call.and(Some(permit))),
            () = self.drained() => Some(None),
            () = sleep(timeout) => None,
        };
        self.lock().awaits_admission = false;
        admitted.ok_or_else(|| self.outage().map_or(Unresolved::Overloaded, Unresolved::Unavailable))
    }

    /// The message that causes the activation, if it is a direct call. Most calls from other nodes follow it.
    fn first_call(&self) -> Option<Envelope> {
        let inner = self.lock();
        let first = inner.mailbox.front().filter(|message| !message.is_reserved() || message.message == KEYED)?;
        Some(first.copy_for(ReplyTo::default()))
    }

    fn work_of_call<'a>(&'a self, call: &'a Envelope) -> Work<'a> {
        let kind = &self.context.identity.kind;
        match (call.message == KEYED).then(|| KeyedCall::decode(&call.data)).flatten() {
            Some(keyed) => Work::call(kind, keyed.method, call.origin.deadline).at_job_depth(keyed.job_depth),
            None => Work::call(kind, &call.message, call.origin.deadline),
        }
    }

    async fn await_admission(&self, driver: &Driver, message: &Envelope, work: Work<'_>) -> bool {
        let Some(behind) = self.set_waiting(message) else { return false };
        let is_shed = tokio::select! {
            biased;
            permit = driver.admission().acquire(work, behind) => permit.map(|it| driver.hold_permit(it)).is_none(),
            () = self.drained() => false,
            // Changes that need no backend are queued behind it. In an outage, its turn fails at once.
            () = await_outage(driver), if driver.serves_from_memory() => false,
        };
        if !self.end_waiting() {
            return false;
        }
        if is_shed {
            let cause = self.outage().unwrap_or_default();
            self.take_caller().reply.fail(Failure::NotDelivered(NotDeliveredReason::Expired, cause));
            return false;
        }
        // A commit may have failed in the meantime.
        if !driver.is_ready() || driver.is_closed() {
            self.requeue_first(message);
            return false;
        }
        self.is_still_wanted(message).await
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

    /// Completes when the activation is ending, which admission must not delay. Until then it dequeues messages, so
    /// that as many can wait for admission as for a commit.
    fn drained(&self) -> impl Future<Output = ()> {
        poll_fn(|_| {
            let mut work = lock(&self.work);
            let mut inner = self.lock();
            if inner.drain.is_some() {
                return Poll::Ready(());
            }
            if let Some(work) = work.as_mut().filter(|work| work.queue.len() < MAX_TURNS) {
                work.queue.append(&mut inner.mailbox);
            }
            inner.awaits_admission = true;
            Poll::Pending
        })
    }

    /// The error for work that has waited in vain because of an outage, and not because of an overload.
    fn outage(&self) -> Option<String> {
        let storage = self.context.cluster.instance().config.storage.as_ref()?;
        storage.monitor().had_outage().then(|| outage().to_string())
    }
}

async fn await_outage(driver: &Driver) {
    while !driver.storage().monitor().may_be_down() {
        sleep(OUTAGE_POLL_INTERVAL).await;
    }
}
