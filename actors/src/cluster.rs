//! Layer 9: the life cycle of a node.
//!
//! [`ClusterActor`] is the root of the supervision tree. Spawn it like any ractor actor and ask it for a
//! [`ClusterContext`], or call [`ClusterActor::start_member`], which does both.
//!
//! It starts the parts of the node in this order: remoting, background tasks, gossip, member list, placement, PID
//! cache, delivery, provider. The node then joins the cluster. Finally, a member with a storage backend starts storage
//! and, unless it is drained, reminders. If a part fails, those that have started are stopped.
//!
//! A graceful shutdown first drains the grains. The remaining parts then stop in reverse order, within a bounded time
//! even if no peer responds.

mod actor;
pub(crate) mod config;
mod departure;
mod instance;
mod resources;
mod settings_check;
mod task_monitor;

use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::JoinError;
use ractor::{Actor, ActorRef, RpcReplyPort, SpawnErr};
use tokio::sync::SetOnce;

pub use self::actor::ClusterState;
use crate::cluster::config::{ClusterConfig, ConfigError};
use crate::node::Role;
use crate::node::context::ClusterContext;
use crate::runtime::boxed::{BoxFuture, SyncFuture};
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::TaskPanic;
use crate::system::provider::ProviderError;
use crate::telemetry::event::FenceReason;
use crate::telemetry::wording::counted;

/// The root actor of a node: start one with [`start_member`](Self::start_member) or
/// [`start_client`](Self::start_client).
///
/// To spawn it as a ractor actor, for example under your own supervisor, pass it [`ClusterArguments`]. It ends in
/// one of these ways:
///
/// | cause | effect |
/// | --- | --- |
/// | [`ClusterMessage::Shutdown`] | the given [`Shutdown`] |
/// | ractor's `stop` or `drain` | the shutdown of [`on_stop`](crate::ClusterConfigBuilder::on_stop); default immediate |
/// | ractor's `kill`, or the exit of its supervisor | like a crash: [`ShutdownError::Aborted`] |
///
/// Only a graceful shutdown runs `on_deactivate`, hands over movable state and stores write-behind state. After any of
/// them, a supervisor can start a new node at once, with the same ports and storage backend.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClusterActor;

/// The arguments of a [`ClusterActor`].
#[derive(Debug, Clone)]
pub struct ClusterArguments {
    config: ClusterConfig,
    role: Role,
    end: ExitStatus,
}

/// The final result of a node; unset while it runs.
type ExitStatus = Arc<SetOnce<Result<(), ShutdownError>>>;

impl ClusterArguments {
    /// Arguments for a member, which listens for connections and hosts grains.
    #[must_use]
    pub fn member(config: ClusterConfig) -> Self {
        Self::new(config, Role::Member)
    }

    /// Arguments for a client, which calls, publishes and subscribes, but neither listens nor hosts grains.
    #[must_use]
    pub fn client(config: ClusterConfig) -> Self {
        Self::new(config, Role::Client)
    }

    fn new(config: ClusterConfig, role: Role) -> Self {
        Self { config, role, end: ExitStatus::default() }
    }
}

/// The messages of a [`ClusterActor`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ClusterMessage {
    /// Requests a context for the node.
    Context(RpcReplyPort<ClusterContext>),
    /// Shuts the node down, then stops the actor. The reply is sent once the port has been released.
    Shutdown(Shutdown, RpcReplyPort<Result<(), ShutdownError>>),
    /// Sent by the node's own actors and tasks.
    #[doc(hidden)]
    Internal(Internal),
}

local_message!(ClusterMessage);

/// Can only be created by this crate.
#[doc(hidden)]
#[derive(Debug)]
pub struct Internal(NodeSignal);

#[derive(Debug)]
enum NodeSignal {
    /// A node instance has begun its departure.
    Departing,
    /// The task of that departure has finished.
    Departed,
    /// The health check server has panicked.
    Panicked(TaskPanic),
}

impl ClusterMessage {
    const fn signal(signal: NodeSignal) -> Self {
        Self::Internal(Internal(signal))
    }
}

/// How a node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shutdown {
    pub(crate) grace: Option<Duration>,
    waits_for_successor: bool,
}

impl Shutdown {
    /// Announces that this node is leaving and drains its grains, then rejects new outgoing calls and waits for those
    /// in flight. Together these steps take at most `grace`. The node stops about a second later
    /// ([`leave_linger`](gristmill_core::membership::Config::leave_linger)), once the other members know that it has
    /// left.
    ///
    /// The last host of a kind drains its grains before the announcement, so that they can still call each other.
    #[must_use]
    pub const fn graceful(grace: Duration) -> Self {
        Self { grace: Some(grace), waits_for_successor: false }
    }

    /// Stops immediately without notifying the other members, but releases all local resources. It interrupts a
    /// graceful shutdown that is in progress. Movable state and unsaved write-behind changes are lost.
    #[must_use]
    pub const fn immediate() -> Self {
        Self { grace: None, waits_for_successor: false }
    }

    /// Makes the last host of a kind wait for a new host, so that memory survives if all members are replaced at once.
    /// By default, it drops that memory and does not wait. An immediate shutdown ignores this.
    ///
    /// The member waits only if it has movable state, a message for `hand_over` or write-behind changes that it cannot
    /// store. Meanwhile, its grains are deactivated, and it admits new members. It gives up after about three quarters
    /// of the grace period, and at most 4 s before its end.
    ///
    /// Do not use this for a single member whose next process starts only after it has exited. No successor can join
    /// then, so the wait only delays each restart.
    #[must_use]
    pub const fn wait_for_successor(self) -> Self {
        Self { waits_for_successor: true, ..self }
    }
}

/// A handle to a running node. Dropping it leaves the node running; call [`shutdown`](Self::shutdown) to stop it.
#[derive(Debug)]
pub struct Cluster {
    actor: ActorRef<ClusterMessage>,
    end: ExitStatus,
}

impl Cluster {
    /// The root actor, to supervise it or to send it a [`ClusterMessage`].
    #[must_use]
    pub const fn actor(&self) -> &ActorRef<ClusterMessage> {
        &self.actor
    }

    /// Shuts the node down and returns the same result as [`ended`](Self::ended), even if it had already stopped. If
    /// the future is dropped, the shutdown continues.
    ///
    /// # Errors
    /// Fails if the node had stopped on its own, or did not shut down cleanly.
    pub async fn shutdown(&self, how: Shutdown) -> Result<(), ShutdownError> {
        self.shutdown_boxed(how).await
    }

    #[inline(never)]
    fn shutdown_boxed(&self, how: Shutdown) -> SyncFuture<'_, Result<(), ShutdownError>> {
        Box::pin(async move {
            // Fails if the node has already stopped.
            drop(self.actor.call(|reply| ClusterMessage::Shutdown(how, reply), None).await);
            self.ended().await
        })
    }

    /// Waits until the node has stopped, either after a shutdown or on its own, for example after an eviction. Cancel
    /// safe.
    ///
    /// # Errors
    /// Fails if the node stopped on its own, or did not shut down cleanly.
    #[doc(alias = "terminated")]
    pub async fn ended(&self) -> Result<(), ShutdownError> {
        self.end.wait().await.clone()
    }
}

impl ClusterActor {
    /// Starts a member and returns when it has joined. Dropping the future cancels the start.
    ///
    /// # Errors
    /// See [`StartError`]. After an error, all parts have been stopped and the port has been released.
    pub async fn start_member(config: ClusterConfig) -> Result<(Cluster, ClusterContext), StartError> {
        Self::start(ClusterArguments::member(config)).await
    }

    /// Starts a client and returns when it has received the topology. Dropping the future cancels the start.
    ///
    /// # Errors
    /// See [`StartError`]. After an error, all parts have been stopped.
    pub async fn start_client(config: ClusterConfig) -> Result<(Cluster, ClusterContext), StartError> {
        Self::start(ClusterArguments::client(config)).await
    }

    #[inline(never)]
    fn start(arguments: ClusterArguments) -> BoxFuture<'static, Result<(Cluster, ClusterContext), StartError>> {
        Box::pin(async move {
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
                Ok(_) | Err(_) => Err(failed("it stopped during startup".into())),
            }
        })
    }
}

/// The reason that a node failed to start. All its parts have been stopped, so it is safe to retry.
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
        /// The network error.
        source: std::io::Error,
    },
    /// The discovery provider failed to start.
    #[error("the provider did not start: {0}")]
    Provider(#[from] ProviderError),
    /// The member did not join the cluster.
    #[error("did not join: {0}")]
    Join(#[from] JoinError),
    /// No member answered a client.
    #[error("no member answered: {0}")]
    NoMember(String),
    /// The storage backend is owned by live members that this one has not joined, so both would run the same grains.
    /// Correct this member's seeds, or give it a separate backend.
    #[error(
        "the database is in use by {by}, which this member has not joined: use another one, or that cluster's \
         seeds or witness()"
    )]
    StorageInUse {
        /// The name of the owning cluster, and some of its addresses.
        by: String,
    },
    /// Members that host the same kinds use a different storage backend. Grains that move between them would find
    /// missing or stale state.
    #[error(
        "{member} hosts the same grains on a different storage backend: give all members the same file or database"
    )]
    OtherStorage {
        /// The address of one of them.
        member: String,
    },
    /// A part of the node failed to start. For `"remoting"` the usual cause is unusable certificate files, and for
    /// `"storage"` a failed check of the backend's configuration. For `"services"`, the function that builds a kind's
    /// services has panicked. Any other case is a bug in this library.
    #[error("{part} did not start: {reason}")]
    Part {
        /// The name of the part.
        part: &'static str,
        /// The error, as text.
        reason: String,
    },
}

/// The reason that a node stopped on its own, or did not shut down cleanly. Except after [`Aborted`](Self::Aborted),
/// all its parts have stopped and its port has been released.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutdownError {
    /// The node was fenced and had to stop its grains: see [`OnEviction::Stop`](crate::OnEviction::Stop). Restart it.
    #[error("fenced: {0}")]
    Fenced(FenceReason),
    /// A system actor or a background task of the node has failed, usually because of a bug in this library.
    #[error("{part} failed: {reason}")]
    PartFailed {
        /// The name of the part.
        part: &'static str,
        /// The cause, as text.
        reason: String,
    },
    /// Like [`StartError::StorageInUse`], but detected later because the backend was unavailable during startup.
    #[error(
        "the database is in use by {by}, which this member has not joined: use another one, or that cluster's \
         seeds or witness()"
    )]
    StorageInUse {
        /// The name of the owning cluster, and some of its addresses.
        by: String,
    },
    /// Grains were still running when the grace period expired, or when an immediate shutdown interrupted a graceful
    /// one. They were stopped without `on_deactivate`. It also counts the grains whose moving state was not fetched.
    #[error("{} stopped forcibly", counted(*.grains, "grain was", "grains were"))]
    CutOff {
        /// The number of these grains.
        grains: usize,
    },
    /// Grains ended during a graceful shutdown before their write-behind changes were known to be stored.
    #[error(
        "{} may have lost acknowledged write-behind changes: the log names each grain and the cause",
        counted(*.grains, "grain", "grains")
    )]
    UnsavedState {
        /// The number of these grains.
        grains: usize,
    },
    /// A part did not stop in time and was killed.
    #[error("{part} did not stop in time")]
    Stuck {
        /// The name of the part.
        part: &'static str,
    },
    /// The runtime was dropped without a [`Cluster::shutdown`], or the root actor was killed or panicked. No grain was
    /// drained and no other node was notified. The parts stop on their own, and release the port shortly afterwards.
    #[error("the node was not shut down: its runtime was dropped, or the root actor was killed")]
    Aborted,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_errors_count_one_grain_in_the_singular() {
        assert_eq!(ShutdownError::CutOff { grains: 1 }.to_string(), "1 grain was stopped forcibly");
        assert_eq!(ShutdownError::CutOff { grains: 2 }.to_string(), "2 grains were stopped forcibly");
        assert!(ShutdownError::UnsavedState { grains: 1 }.to_string().starts_with("1 grain may have lost"));
    }
}
