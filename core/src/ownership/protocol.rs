//! What a driver passes to an [`Ownership`](super::Ownership), and what it gets back.

use alloc::string::String;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::record::{Owners, Process};
use crate::time::Timestamp;
use crate::topology::Topology;

/// The settings of one member.
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the cluster.
    pub cluster: String,
    /// This member.
    pub me: MemberId,
    /// Its process, if that can be identified.
    pub process: Option<Process>,
    /// How often the owners read the record.
    pub poll_interval: Duration,
    /// Whether both sides of a partition keep running.
    pub allows_split_brain: bool,
    /// Whether grains of this member have state that exists nowhere else.
    pub keeps_memory: bool,
}

/// What the member knows about its cluster at the time of an input.
#[derive(Debug, Clone, Copy)]
pub struct Environment<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The current topology.
    pub topology: &'a Topology,
    /// The member may have been declared dead, so it must not claim the record for its cluster.
    pub may_be_dead: bool,
    /// The member hears from no other member, and evicts none.
    pub is_isolated: bool,
    /// The witness decides which members serve.
    pub has_witness: bool,
    /// For [`Owners::has_no_orphans`].
    pub has_no_orphans: bool,
}

/// The result of [`Effect::Read`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    /// The version of the record, if it exists.
    pub version: Option<u64>,
    /// The record, without members that are certain to have exited.
    pub owners: Owners,
    /// An older member of this cluster is known to use the same backend. Matters only at startup.
    pub is_shared: bool,
}

/// An input to [`Ownership`](super::Ownership).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A poll interval has passed since the last tick, or most of one. The driver sends the first one at once, and
    /// does not wait for the backend between ticks.
    Tick,
    /// The record was read.
    Read(Reading),
    /// The driver cannot tell yet whether the backend [is shared](Reading::is_shared). The next tick reads again.
    Postponed,
    /// The record was written.
    Written,
    /// The record was not written, because its version had changed.
    Outdated,
    /// The read or write failed. A write may have taken effect.
    Failed,
    /// The member's peers have reported this [generation](super::Standing::generation), if any.
    Inherited(Option<u64>),
}

/// An action for the driver. A read or a write replaces the one in progress, whose result must not be reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Read the record.
    Read,
    /// Write the record, if it still has this version.
    Write(Option<u64>, Owners),
    /// Discard activations, before applying the [lease](super::Ownership::lease).
    Discard(DiscardScope),
}

/// The activations and parcels that a discard applies to, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiscardScope {
    /// All but those whose memory can move, because the discard is only a precaution.
    Precaution,
    /// All of them, because another cluster may have served the same grains.
    All,
}

/// An event emitted by [`Ownership`](super::Ownership).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The member has challenged these owners.
    Challenged(Owners),
    /// The member has replaced the record of the cluster with this other name.
    Renamed(String),
    /// These owners are alive, and the member has not joined them. It must stop.
    Refused(Owners),
}
