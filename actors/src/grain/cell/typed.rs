//! The part of a cell that is compiled for each type of grain. Keep it small.

use std::ops::ControlFlow::{Break, Continue};
use std::pin::pin;

use futures_util::future::BoxFuture;
use gristmill_core::placement::DeactivationReason;

use super::turns::{NextStep, ReadyTurn, RunningTurn, Turns};
use super::{AnyGrain, Cell, TaskExit};
use crate::call::GrainError;
use crate::grain::{Grain, GrainContext};
use crate::runtime::erased::downcast_mut;

impl<G: Grain> AnyGrain for G {
    fn activate<'a>(&'a mut self, context: &'a GrainContext) -> BoxFuture<'a, Result<(), GrainError>> {
        Box::pin(self.on_activate(context))
    }

    fn run_turns(self: Box<Self>, cell: &Cell) -> BoxFuture<'_, TaskExit> {
        let mut turns = Turns::new(cell, self);
        Box::pin(async move {
            loop {
                let step = turns.next_step().await;
                if step != NextStep::Run {
                    match turns.perform(step).await {
                        Continue(true) => {}
                        Continue(false) => continue,
                        Break(exit) => return exit,
                    }
                }

                // The blocks keep the reply out of this future, which is the memory of a warm grain.
                let slow_path = {
                    let handled = {
                        let ReadyTurn { grain, call, execution } = turns.ready();
                        let code = pin!(async move { downcast_mut::<G>(grain).receive(call, &cell.context).await });
                        RunningTurn { execution, code }.await
                    };
                    let Some(slow_path) = turns.end(handled) else { continue };
                    slow_path
                };
                if let Break(cause) = slow_path.await {
                    cell.context.interrupt_streams();
                    return TaskExit::Deactivated(cause);
                }
            }
        })
    }

    fn deactivate<'a>(&'a mut self, reason: DeactivationReason, context: &'a GrainContext) -> BoxFuture<'a, ()> {
        Box::pin(self.on_deactivate(reason, context))
    }
}
