//! Makes a node that starts wait until those before it in this process have released their ports and grains.
//!
//! ractor reports a killed actor to its supervisor at once, while the node's tasks are still ending. The supervisor may
//! restart it with a new configuration, so the nodes find each other in a process-wide list.

use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use gristmill_core::Address;
use gristmill_messages::logging;
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Listener, Stream};
use ractor::{ActorCell, ActorStatus};
use tokio::runtime::{self, Handle};
use tokio::time::{sleep, timeout};

use crate::node::Node;
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed_on;

/// A halted grain ends at its next await, so only one that blocks its thread takes this long.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(2);

static NODES: Mutex<Vec<ListedNode>> = Mutex::new(Vec::new());

/// Held by everything of a node that must be gone before its successor starts.
#[derive(Debug, Clone, Default)]
pub(crate) struct ResourceGuard(Arc<()>);

struct ListedNode {
    /// Keeps concurrent simulations and tests independent of each other.
    runtime: runtime::Id,
    cluster: String,
    root: ActorCell,
    guards: Weak<()>,
}

#[derive(Debug)]
struct GuardedListener {
    listener: Box<dyn Listener>,
    _guard: ResourceGuard,
}

/// Breaks the reference cycle between a node and its grains when it is dropped, also together with the runtime.
struct HaltedGrains {
    node: Arc<Node>,
    _guard: ResourceGuard,
}

impl ResourceGuard {
    /// Waits for the nodes of this cluster whose root actor has ended, and then lists a new one.
    pub(super) async fn acquire(cluster: &str, root: ActorCell) -> Self {
        let runtime = Handle::current().id();
        let is_ending = |node: &ListedNode| node.runtime == runtime && node.cluster == cluster && node.is_ending();
        if !wait_while(|| lock(&NODES).iter().any(is_ending)).await {
            logging::warn!("an earlier node of this process is still stopping; starting without waiting for it");
        }

        let guard = Self::default();
        let mut nodes = lock(&NODES);
        nodes.retain(ListedNode::has_resources);
        nodes.push(ListedNode { runtime, cluster: cluster.into(), root, guards: Arc::downgrade(&guard.0) });
        guard
    }

    /// Holds the guard until the listener is closed.
    pub(super) fn hold_for_listener(&self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        Box::new(GuardedListener { listener, _guard: self.clone() })
    }

    /// Holds the guard until the halted grains of a node have ended, and forgets those that do not end in time.
    pub(super) fn hold_for_grains(&self, node: &Arc<Node>) {
        if node.activations.is_empty() {
            return;
        }
        let grains = HaltedGrains { node: Arc::clone(node), _guard: self.clone() };
        spawn_boxed_on(&node.runtime, async move {
            wait_while(|| !grains.node.activations.is_empty()).await;
            drop(grains);
        });
    }
}

impl ListedNode {
    fn has_resources(&self) -> bool {
        self.guards.strong_count() > 0
    }

    fn is_ending(&self) -> bool {
        self.has_resources() && self.root.get_status() >= ActorStatus::Stopping
    }
}

impl Listener for GuardedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Stream>> {
        self.listener.accept()
    }

    fn local_address(&self) -> Address {
        self.listener.local_address()
    }
}

impl Drop for HaltedGrains {
    fn drop(&mut self) {
        self.node.activations.clear();
    }
}

/// Returns `false` if the condition still holds after [`RELEASE_TIMEOUT`].
async fn wait_while(condition: impl Fn() -> bool) -> bool {
    let ended = async {
        while condition() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(RELEASE_TIMEOUT, ended).await.is_ok()
}
