//! Supervision of long-running tasks by the actor that owns them, and the spawning of other tasks.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use ractor::ActorRef;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::runtime::environment::is_simulated;

/// An aborted task ends at its next await, unless code of the user blocks it, such as a synchronous database driver.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The background tasks of an actor. They are aborted when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Tasks(JoinSet<()>);

/// The panic of a background task. The owning actor fails with this error, which stops the node.
#[derive(Debug, thiserror::Error)]
#[error("the {task} panicked: {message}")]
pub(crate) struct TaskPanic {
    task: &'static str,
    message: String,
}

impl Tasks {
    /// Spawns a task. If it panics, `owner` receives the message built by `report`.
    pub(crate) fn spawn<M: ractor::Message>(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
        owner: &ActorRef<M>,
        report: fn(TaskPanic) -> M,
    ) {
        self.0.spawn(supervised(name, task.boxed(), owner.clone(), report).boxed());
    }

    /// Aborts the tasks, and waits until they have been dropped, but at most [`ABORT_TIMEOUT`].
    pub(crate) async fn shutdown(&mut self) {
        drop(timeout(ABORT_TIMEOUT, self.0.shutdown()).await);
    }
}

/// Runs a task as [`Tasks::spawn`] does, for an owner that spawns it by other means.
pub(crate) async fn supervised<M: ractor::Message>(
    name: &'static str,
    task: impl Future<Output = ()>,
    owner: ActorRef<M>,
    report: fn(TaskPanic) -> M,
) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let panic = TaskPanic { task: name, message: panic_message(&*panic).into() };
        // Fails if the owner is stopping anyway.
        drop(owner.cast(report(panic)));
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied()).unwrap_or("see the log")
}

/// Spawns a detached task. Tokio's code for a task is compiled for each type of future, and boxed ones share a type.
/// On the path of a call, use `tokio::spawn`, which saves the allocation.
pub(crate) fn spawn_boxed<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) {
    tokio::spawn(task.boxed());
}

/// Like [`spawn_boxed`], on the given runtime.
pub(crate) fn spawn_boxed_on<T: Send + 'static>(runtime: &Handle, task: impl Future<Output = T> + Send + 'static) {
    runtime.spawn(task.boxed());
}

/// Runs work on a blocking thread. A simulation cannot schedule threads, so there it runs as a task.
#[expect(clippy::disallowed_methods, reason = "not reached in a simulation")]
pub(crate) fn spawn_blocking(work: impl FnOnce() + Send + 'static) {
    if is_simulated() {
        spawn_boxed(async move { work() });
    } else {
        tokio::task::spawn_blocking(work);
    }
}

/// The number of times that a task has to yield, so that a connection writes the frame that the task has queued. Its
/// writer yields once itself, to gather more frames.
pub(crate) const YIELDS_UNTIL_WRITTEN: u8 = 2;
