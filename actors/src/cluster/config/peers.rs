//! The limits within which other nodes accept the record of a member.

use gristmill_core::Address;
use gristmill_core::topology::Topology;
use gristmill_messages::logging;

use super::{ClusterConfig, ClusterConfigBuilder, ConfigError, check};
use crate::call::reserved::is_reserved_kind;

/// The longest address that a membership message may contain.
const MAX_ADDRESS_BYTES: usize = 512;

/// The tag and the length of a short protobuf string.
const FIELD_OVERHEAD: usize = 2;

impl ClusterConfigBuilder {
    /// Whether the node has a way to find other members.
    pub(super) fn expects_peers(&self) -> bool {
        let config = &self.config;
        let is_own = |seed: &Address| seed.as_str() == config.listen || config.advertise.as_ref() == Some(seed);
        config.settings.witness || self.has_own_provider || !self.seeds.iter().all(is_own)
    }
}

/// Rejects a member that its peers would refuse. One that expects none may be meant to run alone, which works.
pub(super) fn check_peer_limits(config: &ClusterConfig, expects_peers: bool) -> Result<(), ConfigError> {
    let Err(error) = check_record(config) else { return Ok(()) };
    if expects_peers {
        return Err(error);
    }
    logging::warn!(%error, "this member can only run alone, because other nodes would refuse it");
    Ok(())
}

fn check_record(config: &ClusterConfig) -> Result<(), ConfigError> {
    let own_kinds = config.kinds.iter().filter(|kind| !is_reserved_kind(kind.name().as_str())).count();
    let rule = "a member with a storage backend hosts at most 1,022: move some to other members";
    check("kind", own_kinds, config.kinds.len() <= Topology::MAX_KINDS, rule)?;

    if let Some(address) = &config.advertise {
        check("advertise", address, address.as_str().len() <= MAX_ADDRESS_BYTES, "it must have at most 512 bytes")?;
    }

    let bytes: usize = config.kinds.iter().map(|kind| kind.name().as_str().len() + FIELD_OVERHEAD).sum();
    let limit = config.transport.frame_limit;
    let rule = "one frame must hold the names of the kinds of all members: raise frame_limit";
    check("transport", format!("frame_limit: {limit}"), bytes < limit, rule)
}
