//! The control thread: a second runtime, on which the application cannot delay a member's control plane.
//!
//! The *control plane* is what keeps a member in its cluster: the listener, the control lane, the member list, the
//! witness, the storage ownership and the health checks. Code of the user never runs there, except for the subscriber
//! of `tracing`. Design decision 35 has the reasons.
//!
//! The thread also runs the [`Watchdog`] and the CPU monitor. It ends with the node, or with the application's runtime:
//! dropping that still closes the node's ports and releases its storage backend before it returns.
//!
//! Only `PostgresStorage` is called from this thread. Other backends are called on the application's runtime. The whole
//! control plane stays there in two setups for tests: with a custom `Network`, and on a current-thread runtime with
//! Tokio's feature `test-util`.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use gristmill_storage::internal::has_test_util;
use tokio::runtime::{Builder, EnterGuard, Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::tasks::spawn_boxed;
use super::watchdog::{Heartbeat, Watchdog};

/// How long the thread outlives its node, so that closing connections can flush.
const LINGER: Duration = Duration::from_secs(1);

/// Where the control plane of a node runs. By default, that is the application's runtime.
#[derive(Debug, Clone, Default)]
pub(crate) struct ControlRuntime(Option<Handle>);

/// Keeps the control thread running, if the node has one.
#[derive(Debug, Default)]
pub(crate) struct ControlThread {
    pub(crate) runtime: ControlRuntime,
    pub(crate) heartbeat: Heartbeat,
    _node: Option<DropGuard>,
}

/// Stops the thread when it is dropped, and waits until its tasks have been dropped too.
struct JoinOnDrop {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl ControlThread {
    /// Starts a thread for the control plane. It stalls while the application's runtime has been blocked for more than
    /// `hang_timeout`.
    pub(crate) async fn for_control_plane(hang_timeout: Duration) -> io::Result<Self> {
        // Both runtimes must have the same time.
        if may_pause_clock() {
            return Ok(Self::default());
        }
        Self::start(Some(hang_timeout)).await
    }

    /// Starts a thread for the watchdog alone, if the application's runtime has workers for it to wake.
    pub(crate) async fn for_watchdog() -> io::Result<Self> {
        if !is_multi_threaded() {
            return Ok(Self::default());
        }
        Ok(Self { runtime: ControlRuntime::default(), ..Self::start(None).await? })
    }

    async fn start(hang_timeout: Option<Duration>) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let heartbeat = Heartbeat::default();
        let watchdog =
            Watchdog { application: Handle::current(), heartbeat: heartbeat.clone(), hang_timeout, stop: stop.clone() };
        let (started, handle) = oneshot::channel();
        #[expect(clippy::disallowed_methods, reason = "not reached in a simulation")]
        let thread = thread::Builder::new().name("gristmill-control".into()).spawn(|| run(watchdog, started))?;
        let thread = JoinOnDrop { stop, thread: Some(thread) };
        let handle = handle.await.map_err(io::Error::other)??;

        // A task owns the thread, so that dropping the application's runtime stops it.
        let node = CancellationToken::new();
        let node_ended = node.clone().cancelled_owned();
        spawn_boxed(async move {
            node_ended.await;
            tokio::time::sleep(LINGER).await;
            drop(thread);
        });
        Ok(Self { runtime: ControlRuntime(Some(handle)), heartbeat, _node: Some(node.drop_guard()) })
    }
}

impl ControlRuntime {
    /// The runtime of the control thread; `None` if the control plane runs on that of the application.
    pub(crate) const fn handle(&self) -> Option<&Handle> {
        self.0.as_ref()
    }

    /// While the guard lives, new tasks, timers and sockets belong to the control plane.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.handle().map(Handle::enter)
    }

    /// Polls a future in the calling task. The tasks, timers and sockets that it creates belong to the control plane.
    pub(crate) async fn scope<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _entered = self.enter();
            future.as_mut().poll(cx)
        })
        .await
    }
}

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported any panic.
            drop(thread.join());
        }
    }
}

fn run(watchdog: Watchdog, started: oneshot::Sender<io::Result<Handle>>) {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(started.send(Ok(runtime.handle().clone())));
            runtime.block_on(watchdog.run());
            // This drops all tasks, but does not wait for DNS lookups.
            runtime.shutdown_background();
        }
        Err(error) => drop(started.send(Err(error))),
    }
}

/// Whether the current runtime is one for tests, whose time may be virtual.
pub(crate) fn may_pause_clock() -> bool {
    !is_multi_threaded() && has_test_util()
}

fn is_multi_threaded() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
}

/// Enters a runtime, in code that a destructor may call. During the shutdown of a runtime, `tokio::spawn` drops its
/// future while it borrows the current handle, and [`Handle::enter`] would panic.
pub(crate) fn enter_unless_current(runtime: &Handle) -> Option<EnterGuard<'_>> {
    let is_current = Handle::try_current().is_ok_and(|current| current.id() == runtime.id());
    if is_current { None } else { Some(runtime.enter()) }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    struct EntersOnDrop(Handle);

    impl Drop for EntersOnDrop {
        fn drop(&mut self) {
            let _runtime = enter_unless_current(&self.0);
            assert_eq!(Handle::current().id(), self.0.id());
        }
    }

    #[test]
    fn destructor_can_enter_a_runtime_that_has_shut_down() {
        let closed = Builder::new_current_thread().build().unwrap().handle().clone();
        drop(EntersOnDrop(closed.clone()));

        let _runtime = closed.enter();
        let value = EntersOnDrop(closed.clone());
        let task = tokio::spawn(async move { drop(value) });
        let error = task.now_or_never().unwrap().unwrap_err();
        assert!(error.is_cancelled(), "{error}");
    }
}
