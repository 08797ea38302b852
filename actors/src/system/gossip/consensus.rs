use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use gristmill_core::gossip::{GossipKey, GossipValue};
use gristmill_transport::watch;
use prost::{Message, Name};

use crate::node::GossipMessage;
use crate::system::gossip::{ClusterGossip, GossipError};

/// Tracks whether all active members have the same value under a key.
///
/// There is consensus once this node has received the same value from every member of its topology, including itself.
/// Other nodes may observe it earlier or later.
pub struct ConsensusHandle<M> {
    agreed: watch::Receiver<Option<GossipValue>>,
    message: PhantomData<fn() -> M>,
}

/// The reason that no agreed value was returned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConsensusError {
    /// The members did not agree in time. Waiting longer may help.
    #[error("no consensus within {after:?}")]
    DeadlineExceeded {
        /// The deadline of the call.
        after: Duration,
    },
    /// The members agree on a value that is not of the requested type.
    #[error("the members agree on a value of another type")]
    Unreadable,
    /// The node has stopped.
    #[error("the node is not running")]
    NotRunning,
}

impl ClusterGossip {
    /// Returns a handle that tracks whether all active members have the same value. It compares the encoded messages.
    ///
    /// # Errors
    /// See [`GossipError`].
    pub async fn consensus<M: Message + Name + Default>(&self, key: &str) -> Result<ConsensusHandle<M>, GossipError> {
        let key = GossipKey::new(key);
        let agreed = self.ask(|reply| GossipMessage::Watch { key: key.clone(), reply }).await?;
        Ok(ConsensusHandle { agreed, message: PhantomData })
    }
}

impl<M: Message + Name + Default> ConsensusHandle<M> {
    /// Waits for consensus and returns the agreed value, immediately if there already is one. Cancel safe.
    ///
    /// # Errors
    /// See [`ConsensusError`].
    pub async fn wait(&self, deadline: Duration) -> Result<M, ConsensusError> {
        let mut agreed = self.agreed.clone();
        if agreed.is_closed() {
            return Err(ConsensusError::NotRunning);
        }
        let value = tokio::time::timeout(deadline, agreed.wait_for(Option::is_some)).await;
        let value = value.map_err(|_| ConsensusError::DeadlineExceeded { after: deadline })?;
        let value = value.map_err(|_| ConsensusError::NotRunning)?;
        read(&value).ok_or(ConsensusError::Unreadable)
    }

    /// The agreed value. None if there is no consensus, the value is not of type `M`, or the node has stopped.
    #[must_use]
    pub fn current(&self) -> Option<M> {
        if self.agreed.is_closed() {
            return None;
        }
        read(&self.agreed.borrow())
    }

    /// Waits for the next change since the last call, or since the handle was created: consensus was reached, was lost,
    /// or moved to another value. Only the last of several changes is returned. Cancel safe.
    ///
    /// # Errors
    /// Fails if the node has stopped.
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
