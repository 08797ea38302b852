use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use gristmill::durable::EncodedCall;
use gristmill::{
    ClusterConfig, ClusterConfigBuilder, ClusterIdentity, GrainStorage, Kind, MemoryNetwork, MemoryProvider,
    MemoryStorage, Shutdown, ShutdownError, Timing, Topology,
};
#[cfg(feature = "sqlite")]
use gristmill::{Sql, SqlRow, SqliteStorage};
use tokio::time::Instant;

use crate::boxed::BoxFuture;
use crate::encoded;
use crate::node::{Role, TestNode};
use crate::storage::FaultyStorage;
use crate::wire::{Wire, WiredStorage};

/// Only a failing test waits this long.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

type Configure = dyn Fn(ClusterConfigBuilder) -> ClusterConfigBuilder + Send + Sync;

/// A cluster of nodes in this process, numbered in start order. The members share an in-memory storage backend.
#[derive(Debug)]
pub struct TestCluster {
    settings: TestClusterBuilder,
    storage: FaultyStorage,
    /// The backend inside `storage`, if there are tables.
    #[cfg(feature = "sqlite")]
    database: Option<SqliteStorage>,
    network: MemoryNetwork,
    registry: MemoryProvider,
    nodes: Vec<TestNode>,
}

/// The configuration that the nodes of a [`TestCluster`] share.
#[derive(Clone)]
#[must_use = "a builder does nothing until it is started"]
pub struct TestClusterBuilder {
    members: usize,
    kinds: Vec<Kind>,
    timing: Timing,
    configure: Arc<Configure>,
    #[cfg(feature = "sqlite")]
    scripts: Vec<String>,
}

impl TestClusterBuilder {
    /// The number of members at the start; default 1.
    pub const fn members(mut self, members: usize) -> Self {
        self.members = members;
        self
    }

    /// Hosts a kind on every member.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.kinds.push(kind);
        self
    }

    /// The timing of every node; default [`Timing::test`].
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Gives the members one in-memory SQLite database, so that grains can run their own SQL. The script creates the
    /// tables, as in [`SqliteStorage::execute_batch`]. Several scripts run in the order of the calls.
    ///
    /// Unlike a file, this database works with paused time: no time passes during its operations. SQL functions such
    /// as `CURRENT_TIMESTAMP` still return the real time. Requires the feature `sqlite`.
    ///
    /// ```
    /// use gristmill::Sql;
    /// use gristmill_testkit::TestCluster;
    ///
    /// # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
    /// let script = "CREATE TABLE seats (seat INT UNIQUE); INSERT INTO seats VALUES (7)";
    /// let cluster = TestCluster::builder().tables(script).start().await;
    /// let rows = cluster.query(Sql::new("SELECT seat FROM seats")).await;
    /// assert_eq!(rows[0].get("seat"), Ok(7));
    /// # });
    /// ```
    #[cfg(feature = "sqlite")]
    pub fn tables(mut self, script: impl Into<String>) -> Self {
        self.scripts.push(script.into());
        self
    }

    /// Changes the configuration of every node.
    pub fn configure(
        mut self,
        configure: impl Fn(ClusterConfigBuilder) -> ClusterConfigBuilder + Send + Sync + 'static,
    ) -> Self {
        self.configure = Arc::new(configure);
        self
    }

    /// Starts the members one by one, and waits until they agree on the topology.
    ///
    /// # Panics
    /// If a script for the tables fails, a member fails to start, or the members do not agree in time.
    pub async fn start(self) -> TestCluster {
        self.start_boxed().await
    }

    #[inline(never)]
    fn start_boxed(self) -> BoxFuture<'static, TestCluster> {
        Box::pin(async move {
            let members = self.members;
            let mut cluster = TestCluster {
                settings: self,
                storage: FaultyStorage::new(MemoryStorage::new()),
                #[cfg(feature = "sqlite")]
                database: None,
                network: MemoryNetwork::new(),
                registry: MemoryProvider::new(),
                nodes: Vec::new(),
            };
            #[cfg(feature = "sqlite")]
            if !cluster.settings.scripts.is_empty() {
                let database = SqliteStorage::in_memory(&cluster.settings.scripts);
                let database = database.unwrap_or_else(|error| panic!("cannot create the tables: {error}"));
                cluster.storage = FaultyStorage::new(database.clone());
                cluster.database = Some(database);
            }

            for _ in 0..members {
                cluster.add_member().await;
            }
            cluster.eventually("all members agree", TestCluster::all_agree).await;
            cluster
        })
    }
}

impl fmt::Debug for TestClusterBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestClusterBuilder").field("members", &self.members).finish_non_exhaustive()
    }
}

impl TestCluster {
    /// Creates a builder for a cluster of one member, with [`Timing::test`].
    pub fn builder() -> TestClusterBuilder {
        TestClusterBuilder {
            members: 1,
            kinds: Vec::new(),
            timing: Timing::test(),
            configure: Arc::new(|builder| builder),
            #[cfg(feature = "sqlite")]
            scripts: Vec::new(),
        }
    }

    /// The network of all nodes.
    #[must_use]
    pub const fn network(&self) -> &MemoryNetwork {
        &self.network
    }

    /// The storage backend of the members, whose hooks inject faults. A member that is
    /// [configured](TestClusterBuilder::configure) with another backend does not use it.
    #[must_use]
    pub const fn storage(&self) -> &FaultyStorage {
        &self.storage
    }

    /// Runs a read-only query on the [tables](TestClusterBuilder::tables). It bypasses the hooks of
    /// [`storage`](Self::storage), so it also works during an injected outage. Requires the feature `sqlite`.
    ///
    /// # Panics
    /// If the cluster has no tables, or the query fails.
    #[cfg(feature = "sqlite")]
    pub async fn query(&self, sql: Sql) -> Vec<SqlRow> {
        let Some(database) = &self.database else {
            panic!("the cluster has no tables: call TestClusterBuilder::tables")
        };
        database.select(&sql).await.unwrap_or_else(|error| panic!("cannot run `{}`: {error}", sql.text()))
    }

    /// Stands in for a transaction of the application that sends this call and commits. Returns `false` if the call
    /// is [unique](EncodedCall::unique) and was sent before.
    ///
    /// It writes to [`storage`](Self::storage), and bypasses its hooks.
    ///
    /// # Panics
    /// If the key of the call is too long, or the backend fails.
    pub async fn send_encoded(&self, call: &EncodedCall) -> bool {
        let commit = encoded::commit(call, rand::random(), gristmill::generated::wall_clock());
        let result = self.storage.backend().commit(&commit).await;
        encoded::is_sent(result)
    }

    /// The node with this number, running or stopped.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    #[expect(clippy::indexing_slicing, reason = "a test that names a node which was never started is wrong")]
    pub fn member(&self, node: usize) -> &TestNode {
        &self.nodes[node]
    }

    /// The running nodes, including clients.
    pub fn running(&self) -> impl Iterator<Item = &TestNode> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    /// Starts one more member and returns its number.
    ///
    /// # Panics
    /// If the member fails to start.
    pub async fn add_member(&mut self) -> usize {
        self.add_member_with(|builder| builder).await
    }

    /// Starts one more member, with changes to its configuration.
    ///
    /// # Panics
    /// If the member fails to start.
    pub async fn add_member_with(
        &mut self,
        configure: impl FnOnce(ClusterConfigBuilder) -> ClusterConfigBuilder,
    ) -> usize {
        let host = self.next_host();
        let node = self.start(Role::Member, &host, &format!("{host}:0"), configure).await;
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Starts a client and returns its number. It gets the members' storage backend only if its
    /// [configuration](TestClusterBuilder::configure) needs one: for the witness, a stored kind or an index.
    ///
    /// # Panics
    /// If the client fails to start.
    pub async fn add_client(&mut self) -> usize {
        let host = self.next_host();
        let node = self.start(Role::Client, &host, &format!("{host}:0"), |builder| builder).await;
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Crashes a node if it is running, and restarts it at the same address. It keeps its number, gets a new id, and
    /// loses the settings of [`add_member_with`](Self::add_member_with). Its stall ends, but partitions remain.
    ///
    /// # Panics
    /// If the node fails to start.
    pub async fn restart(&mut self, node: usize) {
        self.crash(node).await;
        let old = self.member(node);
        MemoryNetwork::resume(&self.network, &old.host);
        let listen = match old.role {
            Role::Member => old.context().address().to_string(),
            Role::Client => format!("{}:0", old.host),
        };
        let started = self.start(old.role, &old.host, &listen, |builder| builder).await;
        *self.node(node) = started;
    }

    fn next_host(&self) -> String {
        format!("host{}", self.nodes.len() + 1)
    }

    async fn start(
        &self,
        role: Role,
        host: &str,
        listen: &str,
        configure: impl FnOnce(ClusterConfigBuilder) -> ClusterConfigBuilder,
    ) -> TestNode {
        let wire = Wire::new(self.network.host(host));
        let builder = ClusterConfig::builder("test")
            .listen(listen)
            .network(Arc::clone(&wire) as Arc<_>)
            .provider(self.registry.node())
            .timing(self.settings.timing.clone())
            .event_buffer(NonZeroUsize::MIN.saturating_add(1 << 16));
        let builder = match role {
            Role::Client => (self.settings.configure)(builder),
            Role::Member => {
                let builder = (self.settings.configure)(builder.storage(self.storage.clone()));
                self.settings.kinds.iter().cloned().fold(builder, ClusterConfigBuilder::kind)
            }
        };

        let mut builder = configure(builder);
        let backend = self.backend_for(&builder);
        if let Some(backend) = backend.clone() {
            builder = builder.storage(WiredStorage::new(backend, Arc::clone(&wire)));
        }

        let started = match builder.build() {
            Ok(config) => TestNode::start(config, host.to_owned(), wire, role, backend).await,
            Err(error) => Err(error.into()),
        };
        started.unwrap_or_else(|error| panic!("a node did not start: {error}\n{}", self.describe()))
    }

    /// The configured backend or, for a client that cannot start without one, that of the members.
    fn backend_for(&self, builder: &ClusterConfigBuilder) -> Option<Arc<dyn GrainStorage>> {
        let configured = ClusterConfigBuilder::storage_of(builder);
        if configured.is_some() || !ClusterConfigBuilder::needs_storage(builder) {
            return configured;
        }
        let of_member = self.running().find(|node| node.role == Role::Member).and_then(|node| node.backend.clone());
        Some(of_member.unwrap_or_else(|| Arc::new(self.storage.clone())))
    }

    /// Shuts a node down gracefully. Does nothing if the node is already stopped. A [stalled](Self::stall) node stays
    /// stalled, so it stops without handing anything over.
    ///
    /// # Errors
    /// See [`ShutdownError`].
    pub async fn shutdown(&mut self, node: usize) -> Result<(), ShutdownError> {
        self.node(node).stop(Shutdown::graceful(Duration::from_secs(10))).await
    }

    /// Simulates a process crash: the node's connections are reset, its address is released, and its grains stop
    /// without `on_deactivate`. It loses its storage backend, but an operation in flight may still take effect.
    ///
    /// Unlike in a real crash, destructors run, and these survive: tasks and threads that a grain has spawned itself,
    /// as with `tokio::spawn`; statics; and the dependencies of a kind. A surviving task reaches neither grains nor
    /// stored state through this node, but its other effects still happen.
    pub async fn crash(&mut self, node: usize) {
        self.member(node).wire.unplug();
        self.network.crash(&self.member(node).host);
        // The node is disconnected, so no other node sees the shutdown.
        let _ = self.node(node).stop(Shutdown::immediate()).await;
    }

    /// Partitions the nodes in `these` from the nodes in `those`, in both directions.
    ///
    /// A member that is in neither group reaches both. After a few seconds, it relays their calls.
    pub fn partition(&self, these: impl IntoIterator<Item = usize>, those: impl IntoIterator<Item = usize>) {
        let those: Vec<_> = those.into_iter().collect();
        for one in these {
            for other in &those {
                self.network.partition(&self.member(one).host, &self.member(*other).host);
            }
        }
    }

    /// Makes a node look stalled to the others: its traffic and its storage operations are held until
    /// [`heal`](Self::heal), whichever backend it uses. An operation in flight may take effect, but its response is
    /// held. Unlike a paused process, the node keeps running, so its timers fire and its calls time out.
    ///
    /// To cut a node off from its peers but not from the storage backend, use [`partition`](Self::partition).
    pub fn stall(&self, node: usize) {
        MemoryNetwork::stall(&self.network, &self.member(node).host);
    }

    /// Heals all partitions and ends all stalls.
    pub fn heal(&self) {
        self.network.heal();
    }

    /// Advances the [wall clock](gristmill::GrainContext::time_of_day) instantly, for all nodes on this runtime.
    /// Reminders and scheduled calls that become due are delivered within a second. Timers and deadlines are
    /// unaffected.
    pub fn jump(&self, by: Duration) {
        gristmill::generated::jump_clock(by);
    }

    /// Identities of a kind that a node owns in its own view.
    pub fn owned_by<'a>(&'a self, node: usize, kind: &'a str) -> impl Iterator<Item = ClusterIdentity> + 'a {
        let owner = self.member(node);
        let named = move |number: u64| ClusterIdentity::new(kind, format!("grain-{number}"));
        let owned = move |identity: &ClusterIdentity| {
            owner.context().owner(identity).is_some_and(|member| member.id == owner.id())
        };
        (0..100_000).map(named).filter(owned)
    }

    /// Whether every running node's topology consists of exactly the running members.
    #[must_use]
    pub fn all_agree(&self) -> bool {
        let mut members: Vec<_> = self.running().filter(|node| node.role == Role::Member).map(TestNode::id).collect();
        members.sort_unstable();
        let agrees =
            |topology: &Topology| topology.members().iter().map(|member| member.id).eq(members.iter().copied());
        self.running().all(|node| agrees(&node.context().topology()))
    }

    /// Waits until all members count each other as settled, which the guarantees for partitions require.
    ///
    /// # Panics
    /// After 30 seconds, which also happens if metrics are disabled.
    pub async fn settled(&self) {
        let members = || self.running().filter(|node| node.role == Role::Member);
        let count = |node: &TestNode| node.context().metrics().map(|metrics| metrics.settled_members);
        let all = members().count() as u64;
        self.eventually("all have settled", |_| members().all(|node| count(node) == Ok(all))).await;
    }

    /// Waits until the condition holds.
    ///
    /// # Panics
    /// If the condition does not hold within 30 seconds.
    pub async fn eventually(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !condition(self) {
            assert!(Instant::now() < deadline, "timed out waiting until {what}\n{}", self.describe());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// A human-readable description of every node.
    #[must_use]
    pub fn describe(&self) -> String {
        self.nodes.iter().map(|node| node.describe() + "\n").collect()
    }

    #[expect(clippy::indexing_slicing, reason = "a test that names a node which was never started is wrong")]
    fn node(&mut self, node: usize) -> &mut TestNode {
        &mut self.nodes[node]
    }
}
