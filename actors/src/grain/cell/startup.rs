//! Completes the activation of a struct grain that has postponed its hooks until its first call.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::Cell;
use crate::call::reserved::START;
use crate::call::{Envelope, KEYED, TICKET};
use crate::grain::{ACTIVATING, ACTIVE};
use crate::persistence::Driver;
use crate::runtime::sync::lock;

impl Cell {
    /// Waits until a grain that [was not ready](Driver::is_ready) is. Returns `false` if the message was put back.
    #[inline(never)]
    pub(super) fn prepare_turn<'a>(&'a self, driver: &'a Arc<Driver>, message: &'a Envelope) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if needs_hooks(driver, message) && driver.take_postponed_start() {
                self.requeue_first(message);
                self.start(driver).await;
                return false;
            }
            if !driver.is_settled() {
                // The wait may outlast an outage. In the queue, the message expires without having run.
                self.requeue_first(message);
                self.await_commits(driver).await;
                return false;
            }
            driver.recovery().resume();
            self.may_resume(message).await
        })
    }

    fn requeue_first(&self, message: &Envelope) {
        let unhandled = message.copy_for(self.take_caller().reply);
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        self.expire_at(&mut inner, unhandled.local_deadline());
        match &mut *work {
            Some(work) if !inner.is_discarded() => work.queue.push_front(unhandled),
            _ => inner.mailbox.push_front(unhandled),
        }
    }

    /// After a failure, the queued messages go to the next activation.
    async fn start(&self, driver: &Arc<Driver>) {
        self.context.change_phase(ACTIVE, ACTIVATING);
        // The state is in the driver, so the new value is no different from the one that the task has.
        if !matches!(self.make_grain().await, Ok(Ok(_))) {
            driver.close();
        }
        self.context.change_phase(ACTIVATING, ACTIVE);
    }
}

/// Whether the message leads to a method of a grain that has no stored data.
fn needs_hooks(driver: &Driver, message: &Envelope) -> bool {
    if let Some(job) = message.origin.metadata.calling_job()
        && driver.deletion_hooks().is_some_and(|jobs| !jobs.admits_call(job))
    {
        return false;
    }
    !message.is_reserved() || [KEYED, TICKET, START].contains(&&*message.message)
}
