//! Supports the node's background work: supervises the tasks that belong to no actor, and keeps the runtime responsive.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::node::Node;
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::TaskPanic;

/// A fifth of the default probe timeout.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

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

/// Wakes a worker of the runtime at regular intervals. If a grain blocks the worker that polls the sockets, no
/// other worker may take over, and the node would be unresponsive until it is declared dead (tokio-rs/tokio#4730).
pub(super) fn keep_awake(node: &Arc<Node>) {
    let (runtime, node) = (Handle::current(), Arc::downgrade(node));
    if runtime.runtime_flavor() == RuntimeFlavor::MultiThread {
        let wake = move || {
            while node.strong_count() > 0 {
                std::thread::sleep(WAKE_INTERVAL);
                drop(runtime.spawn(async {}));
            }
        };
        if let Err(error) = std::thread::Builder::new().name("keep awake".into()).spawn(wake) {
            tracing::warn!(%error, "failed to start the keep-awake thread; a blocking grain may stall this node");
        }
    }
}
