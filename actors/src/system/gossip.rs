//! Shared values, which members replicate by gossip.
//!
//! The [`GossipActor`] drives [`gristmill_core::gossip`]; users read and write through [`ClusterGossip`]. Some keys are
//! reserved for the cluster: each member writes its grain counts and the hash of its topology, so that every member can
//! detect when the topologies have converged.

mod actor;
mod consensus;
mod keys;
mod losses;
mod updates;
mod watchers;

use std::collections::BTreeMap;

use gristmill_core::KindName;
use gristmill_core::gossip::{GossipKey, GossipValue, HEARTBEAT, SetRefusal};
use gristmill_messages::MemberId;
use tokio::sync::oneshot;

pub(crate) use self::actor::GossipActor;
pub use self::consensus::{ConsensusError, ConsensusHandle};
pub(crate) use self::losses::announce_losses;
pub use self::updates::{GossipUpdate, GossipUpdates};
#[cfg(test)]
pub(crate) use self::watchers::UPDATE_BUFFER;
use crate::call::NamedMessage;
use crate::call::request_error::NotRunning;
use crate::node::context::ClusterContext;
use crate::node::{GossipMessage, Role};
use crate::runtime::boxed::SyncFuture;
use crate::system::gossip::keys::grain_counts;

/// Shared values that each member writes and every member reads, by key. Returned by [`ClusterContext::gossip`].
///
/// Each member has its own value under a key. Its last write wins everywhere, and reaches all members within a few
/// gossip rounds, even if messages are lost. When a member leaves or dies, its values are removed. Writes to different
/// keys may arrive in any order. See [`gristmill_core::gossip`] for details.
///
/// Use it for small values that rarely change, such as a version, a flag or a load level. A member may have 256 keys,
/// of which the cluster uses up to four. A key has up to 250 bytes, and a value up to 64 KiB.
///
/// ```no_run
/// # async fn example(context: gristmill::ClusterContext) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// let gossip = context.gossip();
/// gossip.set("build", &"1.4".to_owned()).await?; // any prost message with a name
/// for (member, build) in gossip.get::<String>("build").await? {
///     println!("{member} runs {build}");
/// }
/// let build = gossip.consensus::<String>("build").await?.wait(Duration::from_secs(60)).await?;
/// println!("all run {build}");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ClusterGossip {
    pub(crate) cluster: ClusterContext,
}

/// The reason that a shared value could not be read or written. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// The node is not running.
    #[error("the node is not running")]
    NotRunning,
    /// This node is a client, and clients do not take part in gossip. Call a grain instead.
    #[error("a client does not take part in gossip")]
    NotAMember,
    /// The key is reserved for the cluster.
    #[error("the key {0:?} is reserved for the cluster")]
    Reserved(String),
    /// The key or the value is not allowed.
    #[error(transparent)]
    Refused(SetRefusal),
}

impl From<SetRefusal> for GossipError {
    fn from(refusal: SetRefusal) -> Self {
        match refusal {
            SetRefusal::NotStarted => Self::NotRunning,
            other => Self::Refused(other),
        }
    }
}

impl ClusterContext {
    /// Returns a handle to the small values that all members share by gossip.
    #[must_use]
    pub fn gossip(&self) -> ClusterGossip {
        ClusterGossip { cluster: self.clone() }
    }

    /// The number of grains of each kind on each member, as last gossiped. Kinds without activations may be missing.
    /// Empty on a client.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub async fn grain_counts(&self) -> Result<BTreeMap<MemberId, BTreeMap<KindName, u64>>, NotRunning> {
        let read = |reply| GossipMessage::Read { key: HEARTBEAT.into(), reply };
        let heartbeats = self.ask_part(|parts| &parts.gossip, read).await?;
        Ok(heartbeats.into_iter().filter_map(|(member, value)| Some((member, grain_counts(&value)?))).collect())
    }
}

impl ClusterGossip {
    /// Writes this member's value. Returns after the local write; other members receive it in the next gossip rounds.
    /// Writing the same value again does nothing.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn set<M: NamedMessage>(&self, key: &str, message: &M) -> Result<(), GossipError> {
        check_not_reserved(key)?;
        self.write(key, Some(GossipValue::of(message))).await
    }

    /// Removes this member's value. The key still counts towards the limit of 256.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn remove(&self, key: &str) -> Result<(), GossipError> {
        check_not_reserved(key)?;
        self.write(key, None).await
    }

    /// Returns each member's value, as known to this node. Values that are not of type `M` are omitted.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn get<M: NamedMessage + Default>(&self, key: &str) -> Result<BTreeMap<MemberId, M>, GossipError> {
        let key = GossipKey::new(key);
        let values = self.ask(|reply| GossipMessage::Read { key: key.clone(), reply }).await?;
        Ok(values.into_iter().filter_map(|(member, value)| Some((member, value.decode::<M>()?.ok()?))).collect())
    }

    /// Writes any key, including a reserved one.
    #[inline(never)]
    pub(crate) fn write<'a>(
        &'a self,
        key: &'a str,
        value: Option<GossipValue>,
    ) -> SyncFuture<'a, Result<(), GossipError>> {
        Box::pin(async move {
            let key = GossipKey::new(key);
            Ok(self.ask(|reply| GossipMessage::Write { key: key.clone(), value: value.clone(), reply }).await??)
        })
    }

    pub(super) async fn ask<T>(&self, message: impl Fn(oneshot::Sender<T>) -> GossipMessage) -> Result<T, GossipError> {
        let node = self.cluster.current_node();
        if node.role == Role::Client && !node.departure.is_withdrawn() {
            return Err(GossipError::NotAMember);
        }
        self.cluster.ask_part(|parts| &parts.gossip, message).await.map_err(|_| GossipError::NotRunning)
    }
}

fn check_not_reserved(key: &str) -> Result<(), GossipError> {
    if GossipKey::new(key).is_reserved() { Err(GossipError::Reserved(key.into())) } else { Ok(()) }
}
