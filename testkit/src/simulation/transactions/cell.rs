//! The state of a simulated activation, and the messages in its mailbox.

use std::collections::VecDeque;

use gristmill_core::transaction::{self, Due, Machine};

use super::storage::Statement;

/// The storage error: whether the commit may have been stored.
pub(super) type IsUnknown = bool;
pub(super) type Input = transaction::Input<Caller, Statement, IsUnknown>;

#[derive(Debug)]
pub(super) struct Cell {
    pub(super) grain: usize,
    pub(super) process: usize,
    /// The true time at which the activation began.
    pub(super) activated: u64,
    /// `None` once the activation has stopped.
    pub(super) machine: Option<Machine<Caller, Statement, IsUnknown>>,
    pub(super) mailbox: VecDeque<Mail>,
    pub(super) phase: Phase,
    pub(super) is_draining: bool,
    /// Another activation of the grain has overlapped with this one.
    pub(super) has_overlapped: bool,
    /// The state in memory.
    pub(super) count: u64,
    /// The last turn that changed the state.
    pub(super) last_turn: Option<usize>,
    /// The version that the activation loaded.
    pub(super) version: Option<u64>,
    pub(super) must_reload: bool,
    /// The calls for which the activation has sent an attempt marker.
    pub(super) marked: Vec<usize>,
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
    Request(Request),
    Wake(Due),
    Ticket,
}

/// A client request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// Carries the latest state that had been acknowledged when it was sent.
    Read(u64),
    Save,
    Turn,
    Keyed(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Caller {
    pub(super) request: Option<Request>,
    /// The caller's turn, if it succeeded.
    pub(super) turn: Option<usize>,
    /// The state that the caller read, and the last turn of the activation that this state includes.
    pub(super) read: (u64, Option<usize>),
    pub(super) is_final: bool,
}
