//! Supervises the background tasks that belong to no actor.

use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::TaskPanic;

/// Represents the node's tasks in the supervision tree: it fails with the first panic that one of them reports.
pub(super) struct TaskMonitor;

pub(super) struct TaskFailure(pub(super) TaskPanic);

local_message!(TaskFailure);

#[async_trait]
impl Actor for TaskMonitor {
    type Msg = TaskFailure;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<TaskFailure>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<TaskFailure>,
        panic: TaskFailure,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Err(panic.0.into())
    }
}
