//! Layer 9: one node of a cluster, from its start to its end.
//!
//! [`ClusterActor`] is the root: spawn it like any ractor actor and ask it for a [`ClusterContext`], or call
//! [`ClusterActor::start_member`], which does both. It starts the parts in the order listener, gossip, member list,
//! placement, PID cache, delivery, provider; its start is complete when the node has joined. If a part fails, those
//! that were started are stopped again. A graceful shutdown first drains the grains. Then the parts stop in the
//! opposite order, within a bounded time even if no peer answers.

mod actor;
pub(crate) mod config;
mod instance;
mod rejoin;
mod settings_check;

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::JoinError;
use ractor::{Actor, ActorRef, RpcReplyPort, SpawnErr};
use tokio::sync::SetOnce;

pub use self::actor::ClusterState;
use crate::cluster::config::{ClusterConfig, ConfigError};
use crate::node::context::ClusterContext;
use crate::node::{Change, Role};
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::TaskPanic;
use crate::system::provider::ProviderError;
use crate::telemetry::event::FenceReason;

/// The root actor of a node. Spawn it with [`ClusterArguments`].
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterActor;

/// The arguments of a [`ClusterActor`].
#[derive(Debug, Clone)]
pub struct ClusterArguments {
    config: ClusterConfig,
    role: Role,
    end: End,
}

/// How a node has ended; empty while it runs.
type End = Arc<SetOnce<Result<(), ShutdownError>>>;

impl ClusterArguments {
    /// For a member, which listens, hosts grains and owns keys.
    #[must_use]
    pub fn member(config: ClusterConfig) -> Self {
        Self::new(config, Role::Member)
    }

    /// For a client, which calls, publishes and subscribes, but does not listen and owns no keys.
    #[must_use]
    pub fn client(config: ClusterConfig) -> Self {
        Self::new(config, Role::Client)
    }

    fn new(config: ClusterConfig, role: Role) -> Self {
        Self { config, role, end: End::default() }
    }
}

/// The messages of a [`ClusterActor`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ClusterMessage {
    /// Asks for the handle to the node.
    Context(RpcReplyPort<ClusterContext>),
    /// Shuts the node down, then stops the actor. The answer comes when the port is free.
    Shutdown(Shutdown, RpcReplyPort<Result<(), ShutdownError>>),
    /// From the node's own parts.
    #[doc(hidden)]
    Internal(Internal),
}

local_message!(ClusterMessage);

/// Can only be created by this crate.
#[doc(hidden)]
#[derive(Debug)]
pub struct Internal(News);

#[derive(Debug)]
enum News {
    /// This node was fenced: it shuts down at once or rejoins, as configured.
    Fenced,
    /// An operator has ordered another instance.
    Change(Change),
    /// The task that rejoins has ended.
    Rejoined,
    /// The task that stops all parts has ended.
    Stopped,
    /// The server for health checks has panicked.
    Panicked(TaskPanic),
}

impl ClusterMessage {
    const FENCED: Self = Self::Internal(Internal(News::Fenced));
}

/// How a node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shutdown {
    pub(crate) grace: Option<Duration>,
}

impl Shutdown {
    /// Announces that this node leaves, and drains its grains. Then it refuses new calls of its own, and waits for
    /// those under way. Both together take at most `grace`. It stops about a second later
    /// ([`leave_linger`](gristmill_core::membership::Config::leave_linger)), when the other members know.
    #[must_use]
    pub const fn graceful(grace: Duration) -> Self {
        Self { grace: Some(grace) }
    }

    /// Stops at once without telling the other members, but frees all resources of this process. It ends a graceful
    /// shutdown that is under way.
    #[must_use]
    pub const fn immediate() -> Self {
        Self { grace: None }
    }
}

/// A running node. Dropping it leaves the node running; [`shutdown`](Self::shutdown) ends it.
#[derive(Debug)]
pub struct Cluster {
    actor: ActorRef<ClusterMessage>,
    end: End,
}

impl Cluster {
    /// The root actor, to supervise it or to send it a [`ClusterMessage`].
    #[must_use]
    pub const fn actor(&self) -> &ActorRef<ClusterMessage> {
        &self.actor
    }

    /// Shuts the node down and returns how it has ended, as [`ended`](Self::ended) does, also when it had ended before.
    /// If the future is dropped, the shutdown continues.
    ///
    /// # Errors
    /// The node has ended by itself, or not in order.
    pub async fn shutdown(&self, how: Shutdown) -> Result<(), ShutdownError> {
        // Fails if the node has ended.
        drop(self.actor.call(|reply| ClusterMessage::Shutdown(how, reply), None).await);
        self.ended().await
    }

    /// Waits until the node has ended: after a shutdown, or by itself, for example because it was evicted. Cancel safe.
    ///
    /// # Errors
    /// The node has ended by itself, or not in order.
    pub async fn ended(&self) -> Result<(), ShutdownError> {
        self.end.wait().await.clone()
    }
}

impl ClusterActor {
    /// Starts a member and returns when it has joined. Dropping the future cancels the start.
    ///
    /// # Errors
    /// Why it did not start. All its parts were stopped again, and its port is free.
    pub async fn start_member(config: ClusterConfig) -> Result<(Cluster, ClusterContext), StartError> {
        Self::start(ClusterArguments::member(config)).await
    }

    /// Starts a client and returns when it knows the members. Dropping the future cancels the start.
    ///
    /// # Errors
    /// Why it did not start. All its parts were stopped again.
    pub async fn start_client(config: ClusterConfig) -> Result<(Cluster, ClusterContext), StartError> {
        Self::start(ClusterArguments::client(config)).await
    }

    async fn start(arguments: ClusterArguments) -> Result<(Cluster, ClusterContext), StartError> {
        let failed = |reason: String| StartError::Part { part: "cluster", reason };
        let end = Arc::clone(&arguments.end);
        let (actor, _) = Actor::spawn(None, Self, arguments).await.map_err(|error| match error {
            SpawnErr::StartupFailed(cause) => match cause.downcast::<StartError>() {
                Ok(error) => *error,
                Err(other) => failed(other.to_string()),
            },
            other => failed(other.to_string()),
        })?;
        match actor.call(ClusterMessage::Context, None).await {
            Ok(ractor::rpc::CallResult::Success(context)) => Ok((Cluster { actor, end }, context)),
            Ok(_) | Err(_) => Err(failed("it ended while it started".into())),
        }
    }
}

/// Why a node did not start. All its parts were stopped again, so it is safe to retry.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Cannot listen on the address: the port is in use, or the address is not local.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: String,
        /// The error of the network.
        source: std::io::Error,
    },
    /// The provider did not start.
    #[error("the provider did not start: {0}")]
    Provider(#[from] ProviderError),
    /// The member did not join the cluster.
    #[error("did not join: {0}")]
    Join(#[from] JoinError),
    /// No member answered a client.
    #[error("no member answered: {0}")]
    NoMember(String),
    /// Live members that this one has not joined use its storage, and would run the same grains: their cluster needs
    /// this member's seeds to be right, or this member a storage of its own.
    #[error(
        "the storage is in use by {by}, which this member has not joined: use another one, or the seeds of that cluster"
    )]
    StorageInUse {
        /// The name of their cluster, and some addresses.
        by: String,
    },
    /// Members that host the same kinds have another storage. Grains that move between them would find nothing, or
    /// something old.
    #[error("{member} hosts the same grains with another storage: give this member the same file or database")]
    OtherStorage {
        /// The address of one of them.
        member: String,
    },
    /// A part of the node failed while it started: a bug in this library.
    #[error("{part} did not start: {reason}")]
    Part {
        /// The name of the part.
        part: &'static str,
        /// The error, as text.
        reason: String,
    },
}

/// Why a node has ended by itself, or not in order. All its parts have ended, and its port is free.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// The node had to stop its grains: see [`OnEviction::Stop`](crate::OnEviction::Stop). Start it again.
    #[error("fenced: {0}")]
    Fenced(FenceReason),
    /// A part of the node has failed, because of a bug in this library or a panic in a storage backend.
    #[error("{part} failed: {reason}")]
    PartFailed {
        /// The name of the part.
        part: &'static str,
        /// The cause, as text.
        reason: String,
    },
    /// As [`StartError::StorageInUse`], noticed later because the storage did not answer during the start.
    #[error(
        "the storage is in use by {by}, which this member has not joined: use another one, or the seeds of that cluster"
    )]
    StorageInUse {
        /// The name of their cluster, and some addresses.
        by: String,
    },
    /// Grains were still running at the end of the grace period, or when a graceful shutdown was ended by an immediate
    /// one. They were stopped without `on_deactivate`.
    #[error("{grains} grains were cut off")]
    CutOff {
        /// The number of these grains.
        grains: usize,
    },
    /// A part did not stop in time and was killed.
    #[error("{part} did not stop in time")]
    Stuck {
        /// The name of the part.
        part: &'static str,
    },
    /// The runtime has ended without a [`Cluster::shutdown`], or the root actor was killed or has panicked. No grain
    /// was drained and no other node was told. The parts end by themselves; the port is free a moment later.
    #[error("it was not shut down: its runtime has ended, or the root actor was killed")]
    Aborted,
}
