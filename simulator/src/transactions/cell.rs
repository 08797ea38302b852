//! The state of a simulated activation, and the messages in its mailbox.

use std::collections::VecDeque;

use gristmill_core::transaction::{self, Due, Machine};

use super::reads::{Arrival, History, State};
use super::storage::Statement;

pub(super) type Input = transaction::Input<Caller, Statement, StorageFault>;

/// The error of a storage operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StorageFault {
    NotStored,
    MayBeStored,
}

#[derive(Debug)]
pub(super) struct Cell {
    pub(super) grain: usize,
    pub(super) process: usize,
    /// The true time at which the activation began.
    pub(super) activated: u64,
    /// `None` once the activation has stopped.
    pub(super) machine: Option<Machine<Caller, Statement, StorageFault>>,
    pub(super) mailbox: VecDeque<Mail>,
    pub(super) phase: Phase,
    pub(super) is_draining: bool,
    /// Another activation of the grain has overlapped with this one.
    pub(super) has_overlapped: bool,
    /// The state in memory. For a struct grain, the clone of the latest turn.
    pub(super) state: State,
    /// `Some` once a struct grain has loaded its state.
    pub(super) history: Option<History>,
    /// The version that the activation loaded.
    pub(super) version: Option<u64>,
    pub(super) must_reload: bool,
    /// The calls for which the activation has sent an attempt marker.
    pub(super) marked: Vec<usize>,
    /// The commit in flight is a fence.
    pub(super) is_fencing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Idle,
    /// Waiting for a load, a lookup, a save or its method.
    Busy,
    /// Waiting until the machine is settled.
    Paused,
}

#[derive(Debug, Clone)]
pub(super) enum Mail {
    Request(GrainRequest),
    Wake(Due),
    Ticket,
}

/// The request of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GrainRequest {
    /// Carries the latest state that had been acknowledged when it was sent.
    Read(u64),
    Save,
    /// A turn of a struct grain that changes nothing that is stored.
    ChangeInMemory,
    Turn,
    Keyed(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) request: Option<GrainRequest>,
    /// The caller's turn, if it succeeded.
    pub(super) turn: Option<usize>,
    /// The state that the caller read. For the turn of a struct grain, the state after it.
    pub(super) state: State,
    /// `Some` for the read of a struct grain.
    pub(super) arrival: Option<Arrival>,
    pub(super) is_final: bool,
}

impl Mail {
    pub(super) const fn is_read(&self) -> bool {
        matches!(self, Self::Request(GrainRequest::Read(_)))
    }
}
