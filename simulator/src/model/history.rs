//! The recorded history of each process, and message statistics.

use gristmill_core::Timestamp;

/// The number of a process, in start order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProcessId(pub usize);

/// The reason why a process stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Its host crashed, or it was killed.
    Killed,
    /// It left gracefully.
    Left,
    /// It learned that it was declared dead.
    Evicted,
    /// It fenced itself because it could not reach a majority.
    Fenced,
    /// It could not join.
    NotJoined,
}

/// The history of one node instance (a simulated process).
#[doc(alias = "node instance")]
#[derive(Debug, Clone, Default)]
pub struct Life {
    /// Whether the process was ever a member.
    pub joined: bool,
    /// When and why it stopped.
    pub ended: Option<(Timestamp, End)>,
    /// When another process first saw it as dead.
    pub dead: Option<Timestamp>,
    /// When each other process learned that it is up.
    pub up_at: Vec<(ProcessId, Timestamp)>,
    /// When each other process learned that it is dead or has left.
    pub gone_at: Vec<(ProcessId, Timestamp)>,
}

impl Life {
    /// Whether the process was declared dead while it was running (a false positive).
    #[must_use]
    pub fn is_false_death(&self) -> bool {
        self.dead.is_some_and(|dead| self.ended.is_none_or(|(ended, _)| dead < ended))
    }
}

/// The recorded history of a simulation.
#[derive(Debug, Default)]
pub struct History {
    /// The history of each process, indexed by [`ProcessId`].
    pub lives: Vec<Life>,
    /// Membership messages sent.
    pub messages: u64,
    /// Payload bytes of those messages; not counted in strict simulations.
    pub bytes: u64,
    /// How often a process refuted a false suspicion.
    pub refutations: u64,
    /// How often a process halted its evictions.
    pub halted: u64,
}
