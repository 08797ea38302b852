//! Does what the [phase](Phase) of a new activation requires: creates the grain, and runs its `on_activate`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gristmill_core::placement::Unresolved;
use gristmill_core::placement::beginning::{Beginning, Phase, Step};
use gristmill_core::placement::deactivation::{Cause, Ending, Start};
use gristmill_core::placement::demand::Trigger;
use gristmill_core::request::Failure;

use super::user_code::Interruption;
use super::{AnyGrain, Cell};
use crate::call::{Envelope, GrainError, Running};
use crate::persistence::Driver;

impl Cell {
    /// Takes the activation to the phase in which it handles messages.
    pub(super) async fn activate(&self) -> Result<Box<dyn AnyGrain>, Unresolved> {
        let beginning = self.context.beginning();
        if beginning.phase() == Phase::Arriving {
            Box::pin(self.finish_moved_commits()).await?;
            let has_state = self.context.arrived_parcel().is_some();
            beginning.update(|beginning| beginning.end_arrival(has_state));
        }
        let permit = self.admit_activation().await.inspect_err(|refusal| self.refuse_callers(refusal))?;
        beginning.update(Beginning::admit);

        let refusal = match self.make_grain().await.ok_or(Unresolved::NotStarted)? {
            Ok(Ok(grain)) => {
                if let Some((mut permit, driver)) = permit.zip(self.context.known_driver()) {
                    // Its call may have been cancelled in the meantime.
                    permit.suspend();
                    driver.pipeline.hold_permit(permit);
                }
                self.context.activated();
                return Ok(grain);
            }
            Ok(Err(error)) if error.is_transient() => Unresolved::Unavailable(error.to_string()),
            Ok(Err(error)) => Unresolved::ActivationFailed(error.to_string()),
            Err(interruption) => Unresolved::ActivationFailed(format!("the activation {interruption}")),
        };
        self.refuse_callers(&refusal);
        Err(refusal)
    }

    /// `None` if no turn may begin any more. After a discard, `on_activate` could act on an outdated state.
    pub(super) async fn make_grain(&self) -> Option<Result<Result<Box<dyn AnyGrain>, GrainError>, Interruption>> {
        self.await_lease().await;
        if !self.may_begin_turn() {
            return None;
        }
        let activation = async {
            let mut grain = (self.make)();
            grain.activate(&self.context).await.map(|()| grain)
        };
        let beginning = self.context.beginning();
        let mut running = self.running();
        if let Some(running) = &mut running {
            running.activation = Some(beginning.read(Beginning::leading_demand));
        }
        let made = self.run("on_activate", self.settings.activation_timeout, &mut running, || activation).await;
        Running::recycle(running);
        if self.settings.has_on_deactivate && matches!(made, Ok(Ok(_))) && beginning.read(Beginning::runs_hooks) {
            self.ending.update(Ending::require_hook);
        }
        Some(made)
    }

    fn refuse_callers(&self, refusal: &Unresolved) {
        let failure = Failure::Unresolved(refusal.clone());
        self.fail_queue(&failure);
        if let Some(driver) = self.context.known_driver() {
            driver.end_reads(failure);
        }
    }

    /// Carries out the step for a dequeued message while the grain is not active. Returns `false` if the message must
    /// not run now.
    #[inline(never)]
    pub(super) fn begin_for<'a>(&'a self, driver: &'a Arc<Driver>, message: &'a Envelope) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let mut step = self.context.demand(message);
            if step == Step::Check {
                let checked =
                    self.run("check for work", None, &mut self.running(), || driver.leads_to_work(message)).await;
                let Some(has_work) = checked.unwrap_or(Some(true)) else { return false };
                step = if has_work { self.context.demand_as(Trigger::Work, message) } else { Step::Serve };
            }
            self.carry_out(step, driver, message).await && self.may_resume(message).await
        })
    }

    /// Returns `false` if the message was put back.
    pub(super) async fn carry_out(&self, step: Step, driver: &Arc<Driver>, message: &Envelope) -> bool {
        match step {
            // The cell gets `Wait` only after a failed hook, and the grain then rejects the message.
            Step::Serve | Step::Check | Step::Wait => return true,
            Step::Start => Box::pin(self.start_before(driver, message)).await,
            Step::Restart => self.restart_before(driver, message),
        }
        false
    }

    /// After a failure, the queued messages go to the next activation.
    async fn start_before(&self, driver: &Arc<Driver>, message: &Envelope) {
        self.context.beginning().update(Beginning::begin_hook);
        self.requeue_first(message);
        // The state is in the driver, so the new value is no different from the one that the task has.
        if matches!(self.make_grain().await, Some(Ok(Ok(_)))) {
            self.context.beginning().update(Beginning::finish);
        } else {
            driver.close();
        }
    }

    fn restart_before(&self, driver: &Arc<Driver>, message: &Envelope) {
        self.requeue_first(message);
        self.context.mark_streams_deleted();
        self.end_with(Cause::Deleted, Start::Deferred);
        // Readers could otherwise reach each new activation before the caller's retry does.
        self.context.cluster.original_node().backlog.give_back(&self.context.identity, [Envelope::start()]);
        driver.close();
    }
}
