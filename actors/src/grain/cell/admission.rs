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
use crate::call::{Deadline, Envelope, KEYED, KeyedCall, ReplyTo};
use crate::node::Work;
use crate::persistence::Driver;
use crate::runtime::sync::lock;
use crate::runtime::timer::deadline_after;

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
            return Box::pin(self.await_admission(driver, message, work)).await;
        };
        driver.hold_permit(permit);
        true
    }

    /// Waits until the grain may load its state. The load has a permit of its own.
    pub(super) async fn admit_activation(&self) -> Result<(), Unresolved> {
        let admission = &self.context.cluster.instance().admission;
        // The memory of a grain that has moved is not at the mercy of a caller's deadline.
        if !admission.limits_any() || self.context.is_arriving() {
            return Ok(());
        }
        let kind = &self.context.identity.kind;
        let first = self.lock().mailbox.front().map(|message| message.copy_for(ReplyTo::default()));
        if first.as_ref().is_some_and(|call| self.would_be_shed(call)) {
            return Err(Unresolved::Overloaded);
        }

        let begin = Instant::now();
        let by_timeout =
            self.settings.activation_timeout.map(|timeout| Deadline { begin, end: deadline_after(begin, timeout) });
        let work = Work::activation(kind, first.and_then(|call| call.origin.deadline).or(by_timeout));
        if !admission.limits(|| work) {
            return Ok(());
        }
        let is_admitted = tokio::select! {
            biased;
            permit = admission.acquire(work.read(), 0) => permit.is_some(),
            () = self.drained() => true,
        };
        self.lock().awaits_admission = false;
        match self.outage() {
            _ if is_admitted => Ok(()),
            Some(cause) => Err(Unresolved::Unavailable(cause)),
            None => Err(Unresolved::Overloaded),
        }
    }

    /// Whether the only call in the mailbox would be shed after the activation, whose load would then be wasted.
    fn would_be_shed(&self, call: &Envelope) -> bool {
        let kind = &self.context.identity.kind;
        let keyed = (call.message == KEYED).then(|| KeyedCall::decode(&call.data)).flatten();
        let work = match keyed {
            Some(keyed) => Work::call(kind, keyed.method, call.origin.deadline).at_job_depth(keyed.job_depth),
            None => Work::call(kind, &call.message, call.origin.deadline),
        };
        let is_only_call = self.lock().mailbox.len() == 1;
        is_only_call && self.context.cluster.instance().admission.sheds(work)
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
