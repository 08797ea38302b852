//! The configuration of a node. A [`ClusterConfig`] is always valid, because the builder validates it.

mod host;
mod peers;
mod warnings;

use std::fmt;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_core::topology::Topology;
use gristmill_core::{Address, KindName};
use gristmill_messages::{MemberId, logging};
use gristmill_storage::GrainStorage;
use gristmill_transport::{Certificates, Network, Secret, Security, TcpNetwork, TransportConfig};

pub(crate) use self::host::reachable;
use crate::call::GrainError;
use crate::call::reserved::{
    DRAINED, INDEXES, STORED_TOPIC_KIND, SWEEPER_KIND, TOPIC_KIND, WITNESS_KIND, is_reserved_kind,
};
use crate::call::trace::Propagator;
use crate::cluster::Shutdown;
use crate::cluster::resources::ResourceGuard;
use crate::grain::Kind;
use crate::grain::intercept::{IncomingCall, Interceptor};
use crate::node::index::AnyIndex;
use crate::node::settings::{Hosting, OnEviction, Settings, Timing};
use crate::node::store::Store;
use crate::persistence::index_status;
use crate::runtime::control::ControlRuntime;
use crate::system::admin::health::Health;
use crate::system::provider::address::{HOST_AND_PORT, is_connectable, is_host_and_port, is_loopback, normalize};
use crate::system::provider::{ClusterProvider, SeedNodes};
use crate::system::storage::finder::Finder;
use crate::system::topic;
use crate::telemetry::event::{EventStream, Events};

const DEFAULT_EVENT_BUFFER: usize = 1_024;

/// The buffer is allocated at once, and this many events take about 100 GB.
const MAX_EVENT_BUFFER: usize = 1 << 30;

/// Four times the largest message.
const DEFAULT_MAX_STATE_SIZE: usize = 64 * 1024 * 1024;

/// The configuration of a node, built with [`ClusterConfig::builder`].
#[derive(Clone)]
pub struct ClusterConfig {
    pub(crate) settings: Settings,
    pub(crate) listen: String,
    pub(crate) advertise: Option<Address>,
    pub(crate) weight: NonZeroU32,
    pub(crate) kinds: Vec<Kind>,
    pub(crate) provider: Arc<dyn ClusterProvider>,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) secret: Option<Secret>,
    pub(crate) security: Security,
    pub(crate) transport: TransportConfig,
    pub(crate) events: Events,
    pub(crate) health: Health,
    /// The address of the health check server.
    pub(crate) health_checks: Option<Address>,
    pub(crate) on_stop: Option<Shutdown>,
    /// Set when the node starts.
    pub(crate) resources: ResourceGuard,
}

impl ClusterConfig {
    /// Returns a builder for a node of the cluster `name`. Nodes with a different cluster name are refused.
    pub fn builder(name: impl Into<String>) -> ClusterConfigBuilder {
        ClusterConfigBuilder {
            config: Self {
                settings: Settings {
                    name: name.into(),
                    version: String::new(),
                    propagator: None,
                    timing: Timing::lan(),
                    downing: Downing::default(),
                    witness: false,
                    same_database_as: None,
                    on_eviction: OnEviction::default(),
                    warm_up: Duration::ZERO,
                    request_timeout: Duration::from_secs(5),
                    pid_cache: NonZeroUsize::new(1_000_000).unwrap_or(NonZeroUsize::MIN),
                    metrics: true,
                    storage: None,
                    max_state_size: DEFAULT_MAX_STATE_SIZE,
                    memory_budget: None,
                    idempotency_retention: Duration::from_secs(24 * 60 * 60),
                    indexes: Vec::new(),
                    intercepted: Vec::new(),
                    hosting: Hosting::default(),
                    control: ControlRuntime::default(),
                },
                listen: "127.0.0.1:0".into(),
                advertise: None,
                weight: NonZeroU32::MIN,
                kinds: Vec::new(),
                provider: Arc::new(SeedNodes::new(Vec::<Address>::new())),
                network: Arc::new(TcpNetwork::default()),
                secret: None,
                security: Security::default(),
                transport: TransportConfig::lan(),
                events: Events::new(DEFAULT_EVENT_BUFFER),
                health: Health::default(),
                health_checks: None,
                on_stop: None,
                resources: ResourceGuard::default(),
            },
            seeds: Vec::new(),
            replaced_seeds: false,
            has_own_provider: false,
            interceptors: Interceptors::default(),
            blank_secret: false,
            short_secret: false,
            insecure: false,
            custom_network: false,
            event_buffer: DEFAULT_EVENT_BUFFER,
        }
    }

    /// The name of the cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// Subscribes to the events of the node, including its startup or startup failure.
    #[must_use]
    pub fn events(&self) -> EventStream {
        self.events.subscribe()
    }

    /// Returns a handle for liveness and readiness checks, which also works during startup. If several nodes use this
    /// configuration, it reports on the last one started.
    #[must_use]
    pub fn health(&self) -> Health {
        self.health.clone()
    }

    pub(crate) fn kind_names(&self) -> impl Iterator<Item = KindName> + '_ {
        self.kinds.iter().map(|kind| kind.name().clone())
    }
}

impl fmt::Debug for ClusterConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterConfig")
            .field("name", &self.settings.name)
            .field("listen", &self.listen)
            .field("provider", &self.provider)
            .field("kinds", &self.kinds)
            .finish_non_exhaustive()
    }
}

/// Builds a [`ClusterConfig`].
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct ClusterConfigBuilder {
    config: ClusterConfig,
    /// The addresses passed to [`seeds`](Self::seeds), kept for validation.
    seeds: Vec<Address>,
    replaced_seeds: bool,
    /// The provider is not the list of seeds.
    has_own_provider: bool,
    interceptors: Interceptors,
    blank_secret: bool,
    short_secret: bool,
    insecure: bool,
    custom_network: bool,
    event_buffer: usize,
}

#[derive(Clone, Default)]
struct Interceptors(Vec<Interceptor>);

impl fmt::Debug for Interceptors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.len().fmt(f)
    }
}

impl ClusterConfigBuilder {
    /// The address at which a member listens, as `host:port`; default `127.0.0.1:0`. Port 0 means any free port.
    /// Clients do not listen.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.config.listen = normalize(&address.into()).as_str().into();
        self
    }

    /// The address at which other members reach this one. Default: the bound address, or the host's own address if the
    /// member listens on `0.0.0.0` or `[::]`.
    pub fn advertise(mut self, address: impl Into<Address>) -> Self {
        self.config.advertise = Some(normalize(address.into().as_str()));
        self
    }

    /// Serves HTTP health checks at this address, from the beginning of startup: `GET /livez` for
    /// [liveness](Health::alive) and `GET /readyz` for [readiness](Health::ready). `/alive` and `/ready` also work. An
    /// empty address disables the server, which is the default.
    pub fn health_checks(mut self, address: impl Into<String>) -> Self {
        self.config.health_checks = Some(normalize(&address.into())).filter(|address| !address.as_str().is_empty());
        self
    }

    /// Joins through these [`SeedNodes`], each given as `host:port`. Use the same list on all members, including the
    /// seeds. If no cluster exists, the first running seed forms one. A DNS name may resolve to all members, and a
    /// string may contain several comma-separated addresses. A member with a [`witness`](Self::witness) ignores them.
    pub fn seeds<A: Into<Address>>(self, addresses: impl IntoIterator<Item = A>) -> Self {
        let seeds = SeedNodes::new(addresses);
        Self { seeds: seeds.addresses().to_vec(), has_own_provider: false, ..self.provider(seeds) }
    }

    /// The discovery provider. Default: [`SeedNodes`] without seeds, so the node forms its own cluster.
    pub fn provider(mut self, provider: impl ClusterProvider) -> Self {
        self.config.provider = Arc::new(provider);
        self.replaced_seeds |= !self.seeds.is_empty();
        self.seeds.clear();
        self.has_own_provider = true;
        self
    }

    /// Hosts a kind of grain on this member.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.config.kinds.push(kind);
        self
    }

    /// Adds an interceptor to all kinds that this member hosts. See [`Kind::intercept`]. Topics and queries are not
    /// intercepted.
    pub fn intercept(
        mut self,
        interceptor: impl Fn(&IncomingCall<'_>) -> Result<(), GrainError> + Send + Sync + 'static,
    ) -> Self {
        self.interceptors.0.push(Arc::new(interceptor));
        self
    }

    /// This member's share of the grains, relative to other members; default 1.
    pub const fn weight(mut self, weight: NonZeroU32) -> Self {
        self.config.weight = weight;
        self
    }

    /// The secret that all nodes of the cluster share. It encrypts connections, except those with [nodes of version
    /// 0.1.0](Self::require_encryption), and authenticates each handshake without being sent.
    ///
    /// An empty secret counts as none. One that contains only whitespace is rejected, and one shorter than 16 bytes
    /// logs a warning.
    pub fn secret(mut self, secret: impl AsRef<[u8]>) -> Self {
        let secret = secret.as_ref();
        self.blank_secret = !secret.is_empty() && secret.trim_ascii().is_empty();
        self.short_secret = (1..16).contains(&secret.len());
        self.config.secret = Some(Secret::new(secret));
        self
    }

    /// The previous secret, which is also accepted during secret rotation. To rotate the secret, restart each node with
    /// both, and then with only the new one. An empty or blank secret counts as none. Protocol 4 (version 0.1.0) cannot
    /// use it.
    #[doc(alias = "secret rotation")]
    pub fn former_secret(mut self, secret: impl AsRef<[u8]>) -> Self {
        let secret = Some(secret.as_ref()).filter(|secret| !secret.trim_ascii().is_empty());
        self.config.security.former_secret = secret.map(Secret::new).unwrap_or_default();
        self
    }

    /// Encrypts all connections and authenticates nodes by their certificates (mTLS). If a [`secret`](Self::secret) is
    /// set too, a peer needs only one of the two. The node does not start with certificate files that its peers would
    /// refuse.
    #[doc(alias = "mTLS")]
    pub fn certificates(mut self, certificates: Certificates) -> Self {
        self.config.security.certificates = Some(certificates);
        self
    }

    /// Refuses nodes that use protocol 4 (version 0.1.0), which is not encrypted. Set this unless such nodes are still
    /// running: an attacker who poses as one obtains a proof that lets them brute-force a weak secret offline.
    pub const fn require_encryption(mut self) -> Self {
        self.config.security.requires_encryption = true;
        self
    }

    /// Allows an address other than localhost without a [`secret`](Self::secret): any process that can reach it may
    /// join.
    pub const fn insecure(mut self) -> Self {
        self.insecure = true;
        self
    }

    /// How fast this node detects and spreads changes; default [`Timing::lan`].
    pub fn timing(mut self, timing: Timing) -> Self {
        self.config.settings.timing = timing;
        self
    }

    /// The split-brain strategy without a [`witness`](Self::witness); default [`Downing::KeepMajority`]. All members
    /// need the same value.
    pub const fn downing(mut self, downing: Downing) -> Self {
        self.config.settings.downing = downing;
        self
    }

    /// Uses the [`storage`](Self::storage) backend as the cluster's witness; default: no. Recommended for every cluster
    /// that has a shared database.
    ///
    /// Members and clients then find each other through the database, and need no [`seeds`](Self::seeds). After a
    /// failure, the database decides which members continue, so any number of them may fail, including one of two. An
    /// outage of the database alone pauses nothing, but all members pause if one of them fails during it.
    ///
    /// Each member reads one small record five times per second. A rolling restart turns the option on or off.
    #[doc(alias = "split brain", alias = "discovery", alias = "quorum")]
    pub const fn witness(mut self) -> Self {
        self.config.settings.witness = true;
        self
    }

    /// Confirms that this node uses the database of a running member, or the one that has replaced it for good.
    ///
    /// Members that have lost their [`witness`](Self::witness) hand their movable state and unsaved changes over to a
    /// new node that has it. If the node cannot prove that its database is no copy, its start fails with the id to pass
    /// here. The setting has no effect once the witness no longer lists that member.
    ///
    /// **On a copy whose original is still in use, this sends the cluster's writes to the copy.**
    #[doc(alias = "credentials", alias = "password rotation")]
    pub const fn same_database_as(mut self, member: MemberId) -> Self {
        self.config.settings.same_database_as = Some(member);
        self
    }

    /// This member's reaction to its eviction; default [`OnEviction::Stop`].
    pub const fn on_eviction(mut self, what: OnEviction) -> Self {
        self.config.settings.on_eviction = what;
        self
    }

    /// How long a member waits after it has joined, before it takes its share of the grains; default: no wait. If the
    /// process crashes in that time, no memory of the other members' grains is lost.
    ///
    /// [`start_member`](crate::ClusterActor::start_member) does not wait. Calls, subscriptions, shared values and local
    /// kinds work throughout, but the member is [not ready](crate::Unhealthy::WarmingUp). So a long warm-up slows down
    /// rollouts and scale-outs.
    ///
    /// The member hosts a kind at once if no other member does, or when the last one shuts down or fails. The first
    /// member of a cluster therefore has no warm-up. Neither have the members that were already starting when it formed
    /// the cluster, a client, or a member that rejoins. A seed that reaches none of its other seeds delays only its
    /// singletons, for at most 30 s.
    #[doc(alias("crash loop", "slow start"))]
    pub const fn warm_up(mut self, duration: Duration) -> Self {
        self.config.settings.warm_up = duration;
        self
    }

    /// How the node shuts down when its [`ClusterActor`](crate::ClusterActor) gets ractor's `stop` or `drain`, as from
    /// a supervisor's `stop_children_and_wait`.
    ///
    /// By default it shuts down immediately: `on_deactivate` does not run, and movable state and unsaved write-behind
    /// state are lost. If grains are active, that logs a warning, unless you have chosen [`Shutdown::immediate`] here.
    #[doc(alias("supervisor", "graceful stop"))]
    pub const fn on_stop(mut self, how: Shutdown) -> Self {
        self.config.on_stop = Some(how);
        self
    }

    /// The limits for connections and frames; default [`TransportConfig::lan`].
    pub const fn transport(mut self, transport: TransportConfig) -> Self {
        self.config.transport = transport;
        self
    }

    /// The default deadline of requests, retries included; default 5 s, as in protoactor.
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.config.settings.request_timeout = timeout;
        self
    }

    /// The size of the PID cache, in activations; default 1,000,000, about 256 MB at most with short names. A smaller
    /// one causes more lookups.
    pub const fn pid_cache(mut self, entries: NonZeroUsize) -> Self {
        self.config.settings.pid_cache = entries;
        self
    }

    /// The storage backend for the [`State`](crate::State) and the reminders of grains; default: none. All members of a
    /// cluster must use the same database, and no other cluster may use it.
    #[doc(alias = "persistence")]
    pub fn storage(mut self, storage: impl GrainStorage) -> Self {
        self.config.settings.storage = Some(Store::new(storage));
        self
    }

    /// The largest encoded [`State`](crate::State) that a grain may save, in bytes. Default 64 MiB.
    ///
    /// Each save writes the whole state, takes several times its size in memory, and delays the saves of other grains.
    /// A larger state that is already stored still loads, and can be saved as long as it does not grow.
    pub const fn max_state_size(mut self, bytes: usize) -> Self {
        self.config.settings.max_state_size = bytes;
        self
    }

    /// The memory for this member's grains, in bytes; default: no limit. Above it, the member deactivates its least
    /// recently used stored grains with [`MemoryPressure`](crate::DeactivationReason::MemoryPressure), whatever their
    /// [idle timeout](Kind::idle_after).
    ///
    /// Use half of the memory that the process may use. The memory of a grain is estimated from its stored state and
    /// its jobs. On Linux, the member keeps fewer grains if the resident memory of the process has grown by more than
    /// the budget, or has reached 75 % of its container's limit.
    ///
    /// Grains without a stored state stay active, as do singletons, local kinds, hosted actors, and grains with a
    /// running call or job, a stream, a task or a [`GrainContext::timer`](crate::GrainContext::timer). During an outage
    /// of the storage backend, all stay. If the budget cannot be met, the member logs a warning, and no call fails.
    ///
    /// Topics and grains with a commit in flight also stay, but `Turn::start_timer` keeps no grain active. Grains that
    /// stay still count towards the budget. Turns and reads count as use. Fields that are not stored are lost in the
    /// deactivation, as after an idle timeout.
    #[doc(alias("LRU", "passivation", "memory limit"))]
    pub const fn memory_budget(mut self, bytes: usize) -> Self {
        self.config.settings.memory_budget = Some(bytes);
        self
    }

    /// How long the reply to a call with an idempotency key is kept; default one day. Use the same value on all
    /// members.
    ///
    /// A duplicate that arrives later runs again, so the retention must exceed the longest time for which any client
    /// retries. A change also applies to existing replies.
    #[doc(alias = "ttl", alias = "expiry")]
    pub const fn idempotency_retention(mut self, retention: Duration) -> Self {
        self.config.settings.idempotency_retention = retention;
        self
    }

    /// The number of events by which a subscriber may lag before it loses the oldest; default 1,024.
    pub const fn event_buffer(mut self, events: NonZeroUsize) -> Self {
        self.event_buffer = events.get();
        self
    }

    /// Whether [metrics](crate::ClusterContext::metrics) are collected; default: yes.
    pub const fn metrics(mut self, on: bool) -> Self {
        self.config.settings.metrics = on;
        self
    }

    /// The version of your program, such as `env!("CARGO_PKG_VERSION")`, for [reports](crate::report). Default: none.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.config.settings.version = version.into();
        self
    }

    /// Creates a tracing span for each call that this node makes, and for each message that its grains handle. The
    /// spans have the level `INFO` and the target `gristmill::trace`. Default: no spans; a trace context is only
    /// propagated.
    pub fn traces(mut self, propagator: impl Propagator) -> Self {
        self.config.settings.propagator = Some(Arc::new(propagator));
        self
    }

    /// Replaces TCP, for example with a [`MemoryNetwork`](crate::MemoryNetwork) in tests. The builder then does not
    /// require a [`secret`](Self::secret).
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.config.network = network;
        self.custom_network = true;
        self
    }

    /// Validates the configuration. A setting that has no effect, or conflicts with another one, logs a warning.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn build(self) -> Result<ClusterConfig, ConfigError> {
        let Settings { name, version, .. } = &self.config.settings;
        check("name", name, is_name(name), NAME_RULE)?;
        check("version", version, version.len() <= 128, "it must have at most 128 bytes")?;
        self.check_addresses()?;
        self.check_security()?;
        check_kinds(&self.config)?;
        check_settings(&self.config)?;
        let rule = "it is allocated at once: choose a few thousand";
        check("event_buffer", self.event_buffer, self.event_buffer <= MAX_EVENT_BUFFER, rule)?;
        warnings::warn_of_settings(&self);

        let expects_peers = self.expects_peers();
        let Self { mut config, interceptors, event_buffer, .. } = self;
        for kind in &mut config.kinds {
            kind.intercept_first(&interceptors.0);
        }
        let intercepted = config.kinds.iter().filter(|kind| kind.has_interceptors());
        config.settings.intercepted = intercepted.map(|kind| kind.name().clone()).collect();
        config.settings.hosting = hosting(&config.kinds);
        add_reserved_kinds(&mut config)?;
        peers::check_peer_limits(&config, expects_peers)?;
        warnings::warn_of_omitted_markers(&config);
        config.events = Events::new(event_buffer);
        config.health = Health::default();
        Ok(config)
    }

    /// The backend that was set last, for the test kit. Not a method, which could shadow one of a user's trait.
    #[doc(hidden)]
    #[must_use]
    pub fn storage_of(this: &Self) -> Option<Arc<dyn GrainStorage>> {
        this.config.settings.storage.as_ref().map(Store::backend)
    }

    /// Whether the configuration is invalid without a storage backend, for the test kit.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_storage(this: &Self) -> bool {
        let is_stored = |kind: &Kind| kind.needs_storage || !kind.indexes.is_empty();
        this.config.settings.witness || this.config.kinds.iter().any(is_stored)
    }

    fn check_addresses(&self) -> Result<(), ConfigError> {
        let listen = Address::from(self.config.listen.as_str());
        check("listen", &listen, is_host_and_port(&listen), HOST_AND_PORT)?;
        if let Some(address) = &self.config.advertise {
            check_connectable("advertise", address)?;
        }
        for address in &self.seeds {
            check_connectable("seeds", address)?;
        }
        if let Some(address) = &self.config.health_checks {
            check("health_checks", address, is_host_and_port(address), HOST_AND_PORT)?;
        }
        Ok(())
    }

    fn check_security(&self) -> Result<(), ConfigError> {
        let config = &self.config;
        let rule = "it contains only whitespace: check the file or variable that it comes from";
        check("secret", "", !self.blank_secret, rule)?;

        let has_secret = config.secret.as_ref().is_some_and(|secret| !secret.is_empty());
        let encrypts = has_secret || config.security.certificates.is_some();
        let rule = "it needs a secret or certificates";
        check("require_encryption", true, encrypts || !config.security.requires_encryption, rule)?;
        check("former_secret", "set", encrypts || config.security.former_secret.is_empty(), rule)?;
        if self.short_secret {
            logging::warn!("a secret shorter than 16 bytes can be guessed: generate one with `openssl rand -hex 16`");
        }

        let is_local = is_loopback(&config.listen.as_str().into()) && config.advertise.as_ref().is_none_or(is_loopback);
        let is_secure = is_local || self.insecure || self.custom_network || encrypts;
        let rule = "set one for an address other than localhost, or let any node join with insecure()";
        check("secret", "", is_secure, rule)
    }
}

fn check_connectable(field: &'static str, address: &Address) -> Result<(), ConfigError> {
    check(field, address, is_host_and_port(address), HOST_AND_PORT)?;
    let rule = "other members cannot connect to it: name a host and a port, or leave it out";
    check(field, address, is_connectable(address), rule)
}

fn check_kinds(config: &ClusterConfig) -> Result<(), ConfigError> {
    check("kind", config.kinds.len(), config.kinds.len() < Topology::MAX_KINDS, "a member hosts at most 1,023")?;
    let has_indexes = config.kinds.iter().any(|kind| !kind.indexes.is_empty());
    for (index, kind) in config.kinds.iter().enumerate() {
        let name = kind.name().as_str();
        check("kind", name, is_name(name), NAME_RULE)?;
        check("kind", name, ![TOPIC_KIND, STORED_TOPIC_KIND].contains(&name), "this name is reserved for topics")?;
        check("kind", name, name != SWEEPER_KIND, "this name is reserved for durable calls")?;
        check("kind", name, !name.starts_with(INDEXES), "this name is reserved for indexes")?;
        check("kind", name, name != WITNESS_KIND, "this name is reserved for the witness")?;
        check("kind", name, name != DRAINED, "this name is reserved for drained members")?;
        // Without an index, a kind of that name works, and released programs may have one.
        let is_free = !is_reserved_kind(name) && (name != index_status::KIND || !has_indexes);
        check("kind", name, is_free, "this name is reserved for the library: choose another one")?;
        check("kind", name, !name.contains('\0'), "no grain of it could be called: remove the NUL")?;

        let is_new = config.kinds.iter().take(index).all(|other| other.name() != kind.name());
        check("kind", name, is_new, "a member hosts each kind once")?;
        check_placement(kind)?;
        let rule = "its grains store their state: call storage(), or use #[grain(memory)]";
        check("kind", name, !kind.needs_storage || config.settings.storage.is_some(), rule)?;

        if let Some(index) = kind.declared_indexes.and_then(|declared| kind.indexes.get(declared)) {
            check("index", &index.id, false, "declare it as a constant in the #[grain] block of its kind")?;
        }
        for index in &kind.indexes {
            check("index", &index.id, index.id.kind == name, "add it to the kind that its client type calls")?;
        }
    }
    Ok(())
}

fn check_placement(kind: &Kind) -> Result<(), ConfigError> {
    if kind.is_local() {
        let is_stored = kind.needs_storage || !kind.indexes.is_empty();
        check("kind", kind.name(), !is_stored, "a local kind has no stored state and no index: use #[grain(memory)]")?;
        check("kind", kind.name(), !kind.is_movable, "a local kind never moves: remove `movable` or local()")?;
    }
    for grain in kind.singletons() {
        check("singleton", &grain, !kind.is_local(), "a local kind has no singleton: remove one of the two")?;
        check("singleton", &grain, grain.validate().is_ok(), "its name is empty or too long, or has a NUL")?;
        let rule = "its name must be a value of the kind's name_type";
        check("singleton", &grain, (kind.accepts_name)(&grain.identity), rule)?;
    }
    Ok(())
}

fn hosting(kinds: &[Kind]) -> Hosting {
    Hosting {
        singletons: kinds.iter().flat_map(Kind::singletons).collect(),
        local_kinds: kinds.iter().filter(|kind| kind.is_local()).map(Kind::name).cloned().collect(),
        movable_kinds: kinds.iter().filter(|kind| kind.is_movable).map(Kind::name).cloned().collect(),
        kinds_with_context: kinds.iter().filter(|kind| kind.needs_context()).map(Kind::name).cloned().collect(),
        keeps_memory: kinds.iter().any(|kind| kind.is_movable || kind.has_write_behind),
    }
}

fn check_settings(config: &ClusterConfig) -> Result<(), ConfigError> {
    let Settings { timing, request_timeout, .. } = &config.settings;
    if config.settings.witness {
        check("witness", true, config.settings.storage.is_some(), "it needs a storage backend: call storage()")?;
        let rule = "it prevents the split brain that Downing::Off allows: remove one of the two";
        check("witness", true, config.settings.downing != Downing::Off, rule)?;
    }

    check("max_state_size", "0", config.settings.max_state_size > 0, "it must be more than zero")?;
    check("memory_budget", "0", config.settings.memory_budget != Some(0), "it must be more than zero")?;
    let retains = !config.settings.idempotency_retention.is_zero();
    check("idempotency_retention", "0", retains, "it must be more than zero")?;
    check("request_timeout", "0", !request_timeout.is_zero(), "it must be more than zero")?;

    let intervals = [timing.sweep, timing.rediscovery];
    check("timing", "0", !intervals.contains(&Duration::ZERO), "sweep and rediscovery must be more than zero")?;
    validated("timing.membership", timing.membership.validate())?;
    validated("timing.gossip", timing.gossip.validate())?;
    validated("timing.retry", timing.retry.validate())?;
    validated("transport", config.transport.validate())
}

/// Adds the kinds that the library itself hosts.
fn add_reserved_kinds(config: &mut ClusterConfig) -> Result<(), ConfigError> {
    config.kinds.push(topic::kind());
    if config.settings.storage.is_some() {
        config.kinds.push(Kind::new(SWEEPER_KIND, || Finder));
    }
    add_markers(config)?;
    let has_room = !config.settings.witness || config.kinds.len() < Topology::MAX_KINDS;
    check("witness", true, has_room, "a member that uses it has at most 1,021 kinds and indexes")?;

    // Last, so that it does not lower the limits above. A member without room leaves these topics to the others.
    if config.settings.storage.is_some()
        && config.kinds.len() + usize::from(config.settings.witness) < Topology::MAX_KINDS
    {
        config.kinds.push(topic::stored::kind());
    }
    Ok(())
}

/// Adds the marker kinds that advertise this member's indexes to other members.
fn add_markers(ClusterConfig { settings, kinds, .. }: &mut ClusterConfig) -> Result<(), ConfigError> {
    settings.indexes = kinds.iter().flat_map(|kind| kind.indexes.clone()).collect();
    for AnyIndex { id, .. } in &settings.indexes {
        let marker = id.marker();
        let hosts = |name: &str| kinds.iter().any(|kind| kind.name().as_str() == name);
        check("index", id, settings.storage.is_some(), "the member needs a storage backend for it")?;
        let is_valid = !id.name.is_empty() && !id.name.contains(['/', '\0']) && is_name(marker.as_str());
        check(
            "index",
            id,
            is_valid,
            "it needs a name without a slash, of at most 111 bytes including the kind's name",
        )?;
        check("index", id, !hosts(marker.as_str()), "each index of a kind needs a name of its own")?;
        check("index", id, kinds.len() < Topology::MAX_KINDS, "a member has at most 1,022 kinds and indexes")?;
        kinds.push(Kind::new(marker, || Finder));
    }
    Ok(())
}

const NAME_RULE: &str = "it must have 1 to 128 bytes";

fn check(field: &'static str, value: impl ToString, holds: bool, rule: &'static str) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(ConfigError { field, value: value.to_string(), rule }) }
}

fn validated<E: ToString>(field: &'static str, result: Result<(), E>) -> Result<(), ConfigError> {
    result.map_err(|error| ConfigError { field, value: error.to_string(), rule: "it must be valid" })
}

fn is_name(name: &str) -> bool {
    (1..=128).contains(&name.len())
}

/// An invalid configuration. Nothing was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {value:?}: {rule}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the field's builder method.
    pub field: &'static str,
    /// Its value.
    pub value: String,
    /// The rule that the value violates.
    pub rule: &'static str,
}

#[cfg(test)]
mod tests;
