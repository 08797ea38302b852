//! Limits and timings that the parts of a running node go by.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::Downing;
use gristmill_core::request::RetryPolicy;
use gristmill_core::{gossip, membership};

use crate::call::trace::Propagator;
use crate::node::index::AnyIndex;
use crate::node::store::Store;

/// The part of a [`ClusterConfig`](crate::ClusterConfig) that is needed after the start.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Of the cluster.
    pub(crate) name: String,
    /// Of the user's program.
    pub(crate) version: String,
    pub(crate) propagator: Option<Arc<dyn Propagator>>,
    pub(crate) timing: Timing,
    pub(crate) downing: Downing,
    pub(crate) on_eviction: OnEviction,
    pub(crate) request_timeout: Duration,
    pub(crate) pid_cache: NonZeroUsize,
    pub(crate) metrics: bool,
    pub(crate) storage: Option<Store>,
    pub(crate) max_state_size: usize,
    pub(crate) indexes: Vec<AnyIndex>,
}

/// What a member does after it was evicted: it was on the losing side of a partition, or was declared dead. In either
/// case its grains are stopped at once, without `on_deactivate`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnEviction {
    /// It shuts down, and the supervisor of the process may restart it. The default.
    #[default]
    Stop,
    /// It joins again with a new [`MemberId`](crate::MemberId), and retries until it succeeds. The
    /// [`ClusterActor`](crate::ClusterActor) and its [`ClusterContext`](crate::ClusterContext)s stay valid;
    /// subscriptions to topics end, and metrics restart at zero. It joins through the provider and the members it knew.
    /// It forms a new cluster only with enough other evicted members that no side of the partition can go on.
    Rejoin,
}

/// How fast a node detects and spreads changes.
#[derive(Debug, Clone)]
pub struct Timing {
    /// Probes, suspicion, joins.
    pub membership: membership::Config,
    /// The spread of the values that members share.
    pub gossip: gossip::Config,
    /// Pauses between the attempts of a request.
    pub retry: RetryPolicy,
    /// How often reports of the provider are tried again while the node runs.
    pub rediscovery: Duration,
    /// How often idle grains are searched for.
    pub sweep: Duration,
}

impl Timing {
    /// For one data centre: the defaults.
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

    /// For one data centre whose processes never pause for long. Detects crashes three times as fast.
    #[must_use]
    pub fn fast_lan() -> Self {
        Self { membership: membership::Config::fast_lan(), ..Self::lan() }
    }

    /// For tests: as fast as possible.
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
