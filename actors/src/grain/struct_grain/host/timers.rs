//! The methods by which a change starts and stops its grain's timers.

use std::time::Duration;

use crate::call::GrainError;
use crate::grain::durable::turn::Turn;
use crate::grain::struct_grain::client::request::Request;
use crate::grain::struct_grain::shared::definition::GrainState;
use crate::grain::typed_timer::TimerCommand;
use crate::persistence::CommitStatus;

impl<G: GrainState> Turn<G> {
    /// Calls a change of this grain once per `period`, as in `turn.start_timer(period, turn.me().tick())`. If an equal
    /// call (the same method and arguments) has a timer, that is restarted, so it can serve as a timeout.
    ///
    /// The timer starts only if this change succeeds, and needs no commit. Its ticks do not drift or overlap: a late
    /// one replaces all that it has missed. If a tick fails, that is logged and the timer continues.
    ///
    /// **It ends with the activation, and does not keep the grain from becoming [idle](crate::Kind::idle_after).** Only
    /// a `movable` grain takes it along to another member. For work that must happen, use [`after`](Self::after) or
    /// [`every`](Self::every).
    ///
    /// This change fails if the period is zero, or if the call is for another grain or has an idempotency key.
    #[doc(alias("interval", "tick", "timeout"))]
    pub fn start_timer<T, E>(&self, period: Duration, call: Request<T, E>) {
        if period.is_zero() {
            self.scope
                .driver
                .pipeline
                .turn(|turn| turn.fail(GrainError::internal("the period of a timer must not be zero")));
            return;
        }
        self.command_timer(call, TimerCommand::Start { period });
    }

    /// Stops the [timer](Self::start_timer) of an equal call, if there is one and this change succeeds. No tick runs
    /// after that, not even one that was already due.
    pub fn stop_timer<T, E>(&self, call: Request<T, E>) {
        self.command_timer(call, TimerCommand::Stop);
    }

    fn command_timer<T, E>(&self, call: Request<T, E>, command: TimerCommand) {
        let prepared = call.into_own(self.identity(), "a timer").map(|call| self.prepare_timer(call, command));
        self.scope.driver.pipeline.turn(|turn| match prepared {
            Ok(Some(pending)) => turn.after_verdict(move |status| {
                if status != CommitStatus::InDoubt {
                    pending.apply();
                }
            }),
            Ok(None) => {}
            Err(problem) => turn.fail(problem),
        });
    }
}
