//! The limits and timings that the components of a running node use.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_core::request::RetryPolicy;
use gristmill_core::{KindName, gossip, membership};
use gristmill_messages::{ClusterIdentity, MemberId};

use crate::call::trace::Propagator;
use crate::node::index::AnyIndex;
use crate::node::store::Store;
use crate::runtime::control::ControlRuntime;

/// The part of a [`ClusterConfig`](crate::ClusterConfig) that is needed after startup.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// The cluster name.
    pub(crate) name: String,
    /// The application version.
    pub(crate) version: String,
    pub(crate) propagator: Option<Arc<dyn Propagator>>,
    pub(crate) timing: Timing,
    pub(crate) downing: Downing,
    /// The storage backend lists the members and decides which of them continue.
    pub(crate) witness: bool,
    pub(crate) same_database_as: Option<MemberId>,
    pub(crate) on_eviction: OnEviction,
    /// Zero after a rejoin.
    pub(crate) warm_up: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) pid_cache: NonZeroUsize,
    pub(crate) metrics: bool,
    pub(crate) storage: Option<Store>,
    pub(crate) max_state_size: usize,
    pub(crate) memory_budget: Option<usize>,
    pub(crate) idempotency_retention: Duration,
    pub(crate) indexes: Vec<AnyIndex>,
    /// The kinds that have interceptors.
    pub(crate) intercepted: Vec<KindName>,
    pub(crate) hosting: Hosting,
    /// Set when the node starts.
    pub(crate) control: ControlRuntime,
}

/// How the configured kinds are hosted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hosting {
    pub(crate) singletons: Vec<ClusterIdentity>,
    pub(crate) local_kinds: Vec<KindName>,
    pub(crate) movable_kinds: Vec<KindName>,
    /// The kinds whose services are built from the cluster context.
    pub(crate) kinds_with_context: Vec<KindName>,
    /// Whether a kind is movable or writes behind, so that an activation may have the only copy of a state.
    pub(crate) keeps_memory: bool,
}

impl Hosting {
    #[inline]
    pub(crate) fn is_local(&self, kind: &str) -> bool {
        self.local_kinds.iter().any(|local| local.as_str() == kind)
    }

    #[inline]
    pub(crate) fn has_context(&self, kind: &str) -> bool {
        self.kinds_with_context.iter().any(|other| other.as_str() == kind)
    }
}

/// The action that a member takes after its eviction.
///
/// A member is evicted when it is on the losing side of a partition, or is declared dead. In either case, its grains
/// are stopped immediately, without `on_deactivate`. Their unsaved write-behind changes are lost. A member that is
/// evicted during a drain or a withdrawal always rejoins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnEviction {
    /// The member shuts down, so that a process supervisor can restart it. This is the default.
    #[default]
    Stop,
    /// The member rejoins with a new [`MemberId`](crate::MemberId), retrying until it succeeds.
    ///
    /// The [`ClusterActor`](crate::ClusterActor) and its [`ClusterContext`](crate::ClusterContext)s stay valid. Topic
    /// subscriptions end, and metrics are reset to zero. The member joins through the discovery provider and the
    /// members that it knew. It forms a new cluster only if enough other members were evicted that no side of the
    /// partition can have survived.
    Rejoin,
}

/// The intervals and timeouts that determine how fast a node detects and propagates changes.
#[derive(Debug, Clone)]
pub struct Timing {
    /// The timing of probes, suspicions and joins.
    pub membership: membership::Config,
    /// The timing of the gossip that replicates shared values.
    pub gossip: gossip::Config,
    /// The backoff between the attempts of a call.
    pub retry: RetryPolicy,
    /// The interval at which a running node retries the addresses reported by the discovery provider.
    pub rediscovery: Duration,
    /// The interval between scans for idle grains.
    pub sweep: Duration,
}

impl Timing {
    /// Returns the default timing, for a single data centre.
    #[must_use]
    pub fn lan() -> Self {
        Self {
            membership: membership::Config::lan(),
            gossip: gossip::Config::lan(),
            retry: RetryPolicy::lan(),
            rediscovery: Duration::from_secs(5),
            sweep: Duration::from_secs(5),
        }
    }

    /// Returns a timing for a single data centre whose processes never stall for long. It detects crashes three times
    /// as fast as [`lan`](Self::lan).
    #[must_use]
    pub fn fast_lan() -> Self {
        Self { membership: membership::Config::fast_lan(), ..Self::lan() }
    }

    /// Returns the fastest timing, for tests.
    #[must_use]
    pub fn test() -> Self {
        Self {
            membership: membership::Config::test(),
            gossip: gossip::Config::test(),
            retry: RetryPolicy::test(),
            rediscovery: Duration::from_millis(200),
            sweep: Duration::from_millis(50),
        }
    }
}
