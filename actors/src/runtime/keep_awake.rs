//! Keeps the runtime responsive while a grain blocks a worker.

use std::sync::Arc;
use std::time::Duration;

use gristmill_messages::logging;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A fifth of the default probe timeout.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

/// Wakes a worker of the runtime at regular intervals, as long as the node exists. If a grain blocks the worker that
/// polls the sockets, no other worker may take over, and the node would be unresponsive until it is declared dead
/// (tokio-rs/tokio#4730).
pub(crate) fn keep_awake<T: Send + Sync + 'static>(node: &Arc<T>) {
    let (runtime, node) = (Handle::current(), Arc::downgrade(node));
    if runtime.runtime_flavor() == RuntimeFlavor::MultiThread {
        let wake = move || {
            while node.strong_count() > 0 {
                std::thread::sleep(WAKE_INTERVAL);
                drop(runtime.spawn(async {}));
            }
        };
        if let Err(error) = std::thread::Builder::new().name("keep awake".into()).spawn(wake) {
            logging::warn!(%error, "failed to start the keep-awake thread; a blocking grain may stall this node");
        }
    }
}
