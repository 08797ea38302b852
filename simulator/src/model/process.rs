//! A simulated process and the production state machines that it runs.

pub(crate) mod gossip;
pub(crate) mod membership;
pub(crate) mod ownership;
pub(crate) mod placement;

use gristmill_messages::MemberId;

use self::gossip::GossipState;
use self::membership::Node;
use self::ownership::OwnershipState;
use self::placement::PlacementState;
use super::host::{Clock, Host};

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) host: Host,
    pub(crate) id: MemberId,
    /// Keeps its final state after the process has stopped.
    pub(crate) node: Node,
    pub(crate) runs: bool,
    pub(crate) gossip_state: Option<GossipState>,
    pub(crate) placement_state: Option<PlacementState>,
    /// `None` without a storage backend, and until the process has joined.
    pub(crate) ownership_state: Option<OwnershipState>,
    pub(crate) clock: Clock,
}
