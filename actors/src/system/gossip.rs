//! Values that members spread among each other.
//!
//! The [`GossipActor`] drives [`gristmill_core::gossip`]; users write and read through [`ClusterGossip`]. Some
//! keys belong to the cluster itself: each member writes how many grains it runs, and the hash of the topology that it
//! applies, so that every member sees when all apply the same one.

mod actor;
mod consensus;
mod keys;
mod updates;
mod watchers;

use std::collections::BTreeMap;

use gristmill_core::KindName;
use gristmill_core::gossip::{GossipKey, GossipValue, HEARTBEAT, SetRefusal};
use gristmill_messages::MemberId;
use tokio::sync::oneshot;

pub(crate) use self::actor::GossipActor;
pub use self::consensus::{ConsensusError, ConsensusHandle};
pub use self::updates::{GossipUpdate, GossipUpdates};
#[cfg(test)]
pub(crate) use self::watchers::UPDATES;
use crate::call::NamedMessage;
use crate::call::request_error::NotRunning;
use crate::node::context::ClusterContext;
use crate::node::{GossipMessage, Role};
use crate::system::gossip::keys::grain_counts;

/// Values that each member writes and every member reads, by key: [`ClusterContext::gossip`].
///
/// Each member has its own value under a key. Its last write wins everywhere, and reaches all members within a few
/// gossip rounds, even if messages are lost. When a member leaves or dies, its values are removed. Writes to two keys
/// may arrive in any order. [`gristmill_core::gossip`] has the details.
///
/// Use it for small values that change seldom: a version, a flag, a load. A member may have 256 keys of up to 250
/// bytes, up to three of which the cluster uses, and values of up to 64 KiB.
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

/// Why gossip was not read or written. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GossipError {
    /// The node is not running.
    #[error("the node is not running")]
    NotRunning,
    /// This node is a client, which takes no part in gossip. Ask a grain instead.
    #[error("a client does not take part in gossip")]
    NotAMember,
    /// The caller's fault: the key belongs to the cluster.
    #[error("the key {0:?} belongs to the cluster")]
    Reserved(String),
    /// The caller's fault: the key or the value is not allowed.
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
    /// Small values that all members share: set, get, subscribe, consensus.
    #[must_use]
    pub fn gossip(&self) -> ClusterGossip {
        ClusterGossip { cluster: self.clone() }
    }

    /// How many grains of each kind every member runs, as it last told. A kind without any may be missing. Empty on a
    /// client.
    ///
    /// # Errors
    /// The node is not running.
    pub async fn grain_counts(&self) -> Result<BTreeMap<MemberId, BTreeMap<KindName, u64>>, NotRunning> {
        let (key, parts) = (HEARTBEAT.into(), self.node().parts().ok_or(NotRunning)?);
        let heartbeats = parts.gossip.ask(|reply| GossipMessage::Read { key, reply }).await.ok_or(NotRunning)?;
        Ok(heartbeats.into_iter().filter_map(|(member, value)| Some((member, grain_counts(&value)?))).collect())
    }
}

impl ClusterGossip {
    /// Writes this member's value. Returns when it is written here; the other members get it in the next rounds.
    /// Writing the same value again does nothing.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn set<M: NamedMessage>(&self, key: &str, message: &M) -> Result<(), GossipError> {
        may_write(key)?;
        self.write(key, Some(GossipValue::of(message))).await
    }

    /// Removes this member's value. The key still counts among its 256.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn remove(&self, key: &str) -> Result<(), GossipError> {
        may_write(key)?;
        self.write(key, None).await
    }

    /// The value of each member that has one, as known here. Values that are no `M` are left out.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn get<M: NamedMessage + Default>(&self, key: &str) -> Result<BTreeMap<MemberId, M>, GossipError> {
        let key = GossipKey::new(key);
        let values = self.ask(|reply| GossipMessage::Read { key, reply }).await?;
        Ok(values.into_iter().filter_map(|(member, value)| Some((member, value.decode::<M>()?.ok()?))).collect())
    }

    /// Also those of the cluster.
    pub(crate) async fn write(&self, key: &str, value: Option<GossipValue>) -> Result<(), GossipError> {
        let key = GossipKey::new(key);
        Ok(self.ask(|reply| GossipMessage::Write { key, value, reply }).await??)
    }

    pub(super) async fn ask<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> GossipMessage,
    ) -> Result<T, GossipError> {
        if self.cluster.node().role == Role::Client {
            return Err(GossipError::NotAMember);
        }
        let parts = self.cluster.node().parts().ok_or(GossipError::NotRunning)?;
        parts.gossip.ask(message).await.ok_or(GossipError::NotRunning)
    }
}

fn may_write(key: &str) -> Result<(), GossipError> {
    if GossipKey::new(key).is_reserved() { Err(GossipError::Reserved(key.into())) } else { Ok(()) }
}
