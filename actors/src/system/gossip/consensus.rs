use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use gristmill_core::gossip::{GossipKey, GossipValue};
use prost::{Message, Name};
use tokio::sync::watch;

use crate::node::GossipMessage;
use crate::system::gossip::{ClusterGossip, GossipError};

/// Follows whether all active members have the same value under a key.
///
/// That is so once every member of this node's topology, this node among them, has told the same value, as far as
/// gossip has come here. Another node may see it earlier or later.
pub struct ConsensusHandle<M> {
    agreed: watch::Receiver<Option<GossipValue>>,
    message: PhantomData<fn() -> M>,
}

/// Why there is no agreed value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsensusError {
    /// The members did not agree in time. Waiting longer may help.
    #[error("no consensus within {after:?}")]
    DeadlineExceeded {
        /// The deadline of the call.
        after: Duration,
    },
    /// The members agree on a value that is no `T`. The fault of the writers, or of the reader.
    #[error("the members agree on a value of another type")]
    Unreadable,
    /// The node has stopped.
    #[error("the node is not running")]
    NotRunning,
}

impl ClusterGossip {
    /// Follows whether all active members have the same value. The encoded messages are compared.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn consensus<M: Message + Name + Default>(&self, key: &str) -> Result<ConsensusHandle<M>, GossipError> {
        let key = GossipKey::new(key);
        let agreed = self.ask(|reply| GossipMessage::Watch { key, reply }).await?;
        Ok(ConsensusHandle { agreed, message: PhantomData })
    }
}

impl<M: Message + Name + Default> ConsensusHandle<M> {
    /// Waits for consensus and returns the agreed value; at once if there is one. Cancel safe.
    ///
    /// # Errors
    /// See [`ConsensusError`].
    pub async fn wait(&self, deadline: Duration) -> Result<M, ConsensusError> {
        let mut agreed = self.agreed.clone();
        if agreed.has_changed().is_err() {
            return Err(ConsensusError::NotRunning);
        }
        let value = tokio::time::timeout(deadline, agreed.wait_for(Option::is_some)).await;
        let value = value.map_err(|_| ConsensusError::DeadlineExceeded { after: deadline })?;
        let value = value.map_err(|_| ConsensusError::NotRunning)?;
        read(&value).ok_or(ConsensusError::Unreadable)
    }

    /// The agreed value. None when there is no consensus, when it is no `M`, and when the node has stopped.
    #[must_use]
    pub fn current(&self) -> Option<M> {
        self.agreed.has_changed().ok()?;
        read(&self.agreed.borrow())
    }

    /// Waits for the next change since the handle was made, or since the last call: consensus was reached or lost, or
    /// is on another value. Only the last of several changes is returned. Cancel safe.
    ///
    /// # Errors
    /// The node has stopped.
    pub async fn changed(&mut self) -> Result<Option<M>, ConsensusError> {
        self.agreed.changed().await.map_err(|_| ConsensusError::NotRunning)?;
        Ok(read(&self.agreed.borrow_and_update()))
    }
}

fn read<M: Message + Name + Default>(agreed: &Option<GossipValue>) -> Option<M> {
    agreed.as_ref()?.decode::<M>()?.ok()
}

impl<M> fmt::Debug for ConsensusHandle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsensusHandle").field("agreed", &self.agreed.borrow().is_some()).finish_non_exhaustive()
    }
}
