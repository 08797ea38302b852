//! Prepares a turn: waits for commits, resumes after a recovery, and runs a postponed `on_activate`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gristmill_core::placement::deactivation::{Cause, Start};

use super::Cell;
use crate::call::Envelope;
use crate::grain::{ACTIVATING, ACTIVE};
use crate::persistence::Driver;
use crate::runtime::sync::lock;

impl Cell {
    /// Waits until a grain that was not ready is. Returns `false` if the message must not run now.
    #[inline(never)]
    pub(super) fn prepare_turn<'a>(&'a self, driver: &'a Arc<Driver>, message: &'a Envelope) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if !driver.pipeline.is_settled() {
                // The wait may outlast an outage. In the queue, the message expires without having run.
                self.requeue_first(message);
                self.await_commits(driver).await;
                return false;
            }
            driver.pipeline.resume();
            if driver.pipeline.is_start_postponed() {
                let checked =
                    self.run("check for work", None, &mut self.running(), || driver.needs_hooks(message)).await;
                let Some(needs_hooks) = checked.unwrap_or(Some(true)) else { return false };
                if needs_hooks {
                    self.start_before(driver, message).await;
                    return false;
                }
            }
            self.may_resume(message).await
        })
    }

    pub(super) fn requeue_first(&self, message: &Envelope) {
        let unhandled = message.copy_for(self.take_caller().reply);
        let mut work = lock(&self.work);
        let mut inner = self.lock();
        self.expire_at(&mut inner, unhandled.local_deadline());
        match &mut *work {
            Some(work) if self.may_begin_turn() => work.queue.push_front(unhandled),
            _ => inner.mailbox.push_front(unhandled),
        }
    }

    /// Puts a message back, and runs `on_activate`. After a failure, the queued messages go to the next activation.
    pub(super) async fn start_before(&self, driver: &Arc<Driver>, message: &Envelope) {
        if !message.starts_without_creating() {
            driver.readers.creation.allow();
        }
        if driver.readers.creation.is_prevented() {
            return self.restart_before(driver, message);
        }
        driver.pipeline.require_start();
        self.requeue_first(message);
        self.context.change_phase(ACTIVE, ACTIVATING);
        // The state is in the driver, so the new value is no different from the one that the task has.
        if !matches!(self.make_grain().await, Some(Ok(Ok(_)))) {
            driver.close();
        }
        self.context.change_phase(ACTIVATING, ACTIVE);
    }

    /// Ends an activation that has [dropped effects](Driver::prevent_creation), whose state no other caller may see.
    fn restart_before(&self, driver: &Arc<Driver>, message: &Envelope) {
        self.requeue_first(message);
        self.context.mark_streams_deleted();
        self.end_with(Cause::Deleted, Start::Deferred);
        // Readers could otherwise reach each new activation before the caller's retry does.
        self.context.cluster.original_node().backlog.give_back(&self.context.identity, [Envelope::start()]);
        driver.close();
    }
}
