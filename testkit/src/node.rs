use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, ClusterEvent, ClusterIdentity, ClusterMessage, EventStream,
    GrainContext, GrainError, GrainStorage, MemberId, Shutdown, StartError, TopologyUpdated, Turn,
};

use crate::boxed::BoxFuture;
use crate::wire::Wire;

/// A node of a [`TestCluster`](crate::TestCluster), running or stopped.
#[derive(Debug)]
pub struct TestNode {
    pub(crate) host: String,
    pub(crate) wire: Arc<Wire>,
    pub(crate) role: Role,
    /// The configured backend, which the faults of this node do not affect.
    pub(crate) backend: Option<Arc<dyn GrainStorage>>,
    cluster: Option<Cluster>,
    context: ClusterContext,
    events: Arc<Mutex<Vec<ClusterEvent>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Member,
    Client,
}

impl TestNode {
    #[inline(never)]
    pub(crate) fn start(
        config: ClusterConfig,
        host: String,
        wire: Arc<Wire>,
        role: Role,
        backend: Option<Arc<dyn GrainStorage>>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let events = record(config.events());
            let (cluster, context) = match role {
                Role::Member => ClusterActor::start_member(config).await?,
                Role::Client => ClusterActor::start_client(config).await?,
            };
            Ok(Self { host, wire, role, backend, cluster: Some(cluster), context, events })
        })
    }

    /// The node's context. After a shutdown or crash every call fails.
    #[must_use]
    pub const fn context(&self) -> &ClusterContext {
        &self.context
    }

    /// Creates a context for calling a grain's methods directly, without activating it. Its outgoing calls go to the
    /// cluster, which may host test doubles. Calls back to the grain, such as its own background work, do not reach
    /// this instance; to test those, host the grain.
    #[must_use]
    pub fn grain_context(&self, identity: impl Into<ClusterIdentity>) -> GrainContext {
        gristmill::generated::grain_context(&self.context, identity.into())
    }

    /// Creates a turn for the grain of this context, to pass to a method that takes one. In this turn `save` changes
    /// only the in-memory state, and nothing is sent.
    ///
    /// # Errors
    /// Fails if the node has no storage backend.
    pub fn turn(&self, context: &GrainContext) -> Result<Turn, GrainError> {
        gristmill::generated::turn(context)
    }

    /// The node's member id.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.context.id()
    }

    /// The node's host name in the network.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Whether the node has been neither shut down nor crashed by the test.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.cluster.is_some()
    }

    /// All events of the node in order, including those during startup.
    #[must_use]
    pub fn events(&self) -> Vec<ClusterEvent> {
        lock(&self.events).clone()
    }

    /// The node's topology updates, in order.
    #[must_use]
    pub fn topologies(&self) -> Vec<Arc<TopologyUpdated>> {
        let updated = |event| match event {
            ClusterEvent::TopologyUpdated(updated) => Some(updated),
            _ => None,
        };
        self.events().into_iter().filter_map(updated).collect()
    }

    /// Counts the matching events.
    pub fn count(&self, which: impl Fn(&ClusterEvent) -> bool) -> usize {
        lock(&self.events).iter().filter(|event| which(event)).count()
    }

    /// Whether any event matches.
    pub fn saw(&self, which: impl Fn(&ClusterEvent) -> bool) -> bool {
        lock(&self.events).iter().any(which)
    }

    pub(crate) async fn stop(&mut self, how: Shutdown) -> Result<(), gristmill::ShutdownError> {
        match self.cluster.take() {
            Some(cluster) => cluster.shutdown(how).await,
            None => Ok(()),
        }
    }

    /// A human-readable description of the node.
    pub(crate) fn describe(&self) -> String {
        let topology = self.context.topology();
        let members: Vec<_> = topology.members().iter().map(|member| member.address.as_str()).collect();
        let state = if self.is_running() { "running" } else { "stopped" };
        let role = if self.role == Role::Client { "client" } else { "member" };
        let events = self.events();
        let last = events.iter().rev().take(5).rev().map(|event| format!("\n    … {event:?}")).collect::<String>();
        format!(
            "{} ({role} {}, {state}): topology {} {:016x} of {members:?}, blocked {:?}, {:?}{last}",
            self.host,
            self.id(),
            topology.version(),
            topology.hash().get(),
            topology.blocked(),
            self.context.metrics().unwrap_or_default(),
        )
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if let Some(cluster) = &self.cluster {
            // `stop` would follow the `on_stop` of the test's configuration, or warn that there is none.
            let (reply, _) = tokio::sync::oneshot::channel();
            drop(cluster.actor().cast(ClusterMessage::Shutdown(Shutdown::immediate(), reply.into())));
        }
    }
}

/// Collects events in the background.
fn record(mut events: EventStream) -> Arc<Mutex<Vec<ClusterEvent>>> {
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&recorded);
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            lock(&record).push(event);
        }
    });
    recorded
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
