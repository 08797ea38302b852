//! The state of a simulated activation, and the messages in its mailbox.

use std::collections::{BTreeMap, VecDeque};

use gristmill_core::transaction::atomic::Mode;
use gristmill_core::transaction::{self, Machine, Outcome, Snapshot, Verdict, Write};
use gristmill_messages::Payload;

use super::oracle::{ReadBounds, Reply};
use crate::transactions::cell::StorageFault;
use crate::transactions::storage::Statement;

pub(super) type Input = transaction::Input<Waiter, Statement, StorageFault>;

#[derive(Debug)]
pub(super) struct Cell {
    pub(super) grain: usize,
    /// `None` once the activation has ended.
    pub(super) machine: Option<Machine<Waiter, Statement, StorageFault>>,
    pub(super) mailbox: VecDeque<Mail>,
    /// It waits for its state, or for the lookup of a key.
    pub(super) is_loading: bool,
    /// The last event was the lookup for the first mail.
    pub(super) has_looked_up: bool,
    pub(super) is_draining: bool,
    /// The attempt that occupies the grain.
    pub(super) visit: Option<Visit>,
    /// The senders of the attempts whose write is stored, but which the next grain has not answered yet.
    pub(super) relays: BTreeMap<usize, Sender>,
    /// The waiters of the commit in doubt.
    pub(super) in_doubt: Vec<Waiter>,
}

#[derive(Debug)]
pub(super) enum Mail {
    /// A plain deposit or withdrawal.
    Turn,
    Part(Message),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiter {
    /// The plain turn with this number of an attempt.
    Turn(usize),
    Read(ReadBounds),
    /// The visit checks its idempotency key.
    Key,
    /// The method of this attempt has succeeded.
    Part(usize),
    /// The visit waits for the outcome of its fence.
    Fence,
    /// This reply to an attempt may leave once it is confirmed.
    Reply(Sender, usize, Reply),
}

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) attempt: usize,
    /// How many attempts its client has sent.
    pub(super) count: u32,
    pub(super) mode: Mode,
    pub(super) position: usize,
    /// The first grain is also the first argument.
    pub(super) owns_key: bool,
    pub(super) writes: Vec<Write<Statement>>,
    pub(super) sender: Sender,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Client,
    Cell(usize),
}

#[derive(Debug)]
pub(super) struct Visit {
    pub(super) message: Message,
    pub(super) phase: Phase,
    /// What the first grain has found under the key of a duplicate.
    pub(super) stored_answer: Option<Reply>,
    /// The state before the method.
    pub(super) before: Option<Snapshot>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    Forwarded,
    /// With the reply if the write turns out to be stored. `None` until the next grain has answered.
    Fencing(Option<Reply>),
}

impl Cell {
    pub(super) fn is_blocked(&self) -> bool {
        self.machine.as_ref().is_some_and(|it| !it.is_settled() || self.visit.is_some() || !self.mailbox.is_empty())
    }
}

pub(super) fn returned() -> Outcome {
    Outcome::Returned { name: String::new(), data: Payload::default() }
}

/// The reply of a waiter whose own one is `own`.
pub(super) const fn reply_after(verdict: &Verdict<StorageFault>, own: Reply) -> Reply {
    match verdict {
        Verdict::Confirmed => own,
        Verdict::Failed(StorageFault::MayBeStored) => Reply::Unknown,
        _ => Reply::Aborted,
    }
}
