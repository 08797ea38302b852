//! The messages and stored data of the workload's grains. Times are milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use prost::{Enumeration, Message};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct Deposit {
    #[prost(uint64, tag = "1")]
    pub(crate) operation: u64,
    /// Zero violates a constraint of the table `counter_journal`.
    #[prost(int64, tag = "2")]
    pub(crate) amount: i64,
}

/// Debits an account, which sends each credit as a durable call.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct Transfer {
    #[prost(uint64, tag = "1")]
    pub(crate) operation: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) credits: Vec<Credit>,
}

#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct Credit {
    #[prost(uint64, tag = "1")]
    pub(crate) operation: u64,
    /// The index within the transfer.
    #[prost(uint32, tag = "2")]
    pub(crate) part: u32,
    #[prost(string, tag = "3")]
    pub(crate) receiver: String,
    #[prost(int64, tag = "4")]
    pub(crate) amount: i64,
    #[prost(enumeration = "Reaction", tag = "5")]
    pub(crate) reaction: i32,
    /// If set, a rejected credit is refunded through `or`; otherwise it becomes a dead letter.
    #[prost(bool, tag = "6")]
    pub(crate) is_refundable: bool,
    /// Set for a scheduled call.
    #[prost(uint64, optional, tag = "7")]
    pub(crate) due: Option<u64>,
    /// The sender's sequence number, which the sender fills in.
    #[prost(uint64, tag = "8")]
    pub(crate) number: u64,
    /// The time of the sender's turn, which the sender fills in.
    #[prost(uint64, tag = "9")]
    pub(crate) sent: u64,
}

/// The receiver's reaction to a credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub(crate) enum Reaction {
    Accept = 0,
    /// Fails with a transient error for a short time, so that the call is retried.
    FailAtFirst = 1,
    Reject = 2,
    /// Changes the state before rejecting, which deactivates the grain.
    RejectAfterSave = 3,
}

/// Schedules, reschedules or cancels a call from an account to itself.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct SetAlarm {
    #[prost(uint64, tag = "1")]
    pub(crate) operation: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) alarm: u64,
    /// `None` cancels the call.
    #[prost(uint64, optional, tag = "3")]
    pub(crate) due: Option<u64>,
    /// The number of recurrences after the first call.
    #[prost(uint32, tag = "4")]
    pub(crate) repeats: u32,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct StartJob {
    pub(crate) operation: u64,
    /// The wallet that the job calls.
    pub(crate) partner: String,
    /// The duration of the job's external step.
    pub(crate) step_millis: u64,
    pub(crate) fails_at_first: bool,
}

/// The state of a grain.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct Totals {
    /// The number of journal entries.
    #[prost(uint64, tag = "1")]
    pub(crate) length: u64,
    #[prost(int64, tag = "2")]
    pub(crate) balance: i64,
    /// The operations that were plain saves, in order.
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) saves: Vec<u64>,
    /// The sequence number of the last credit sent.
    #[prost(uint64, tag = "4")]
    pub(crate) sent: u64,
    /// The remaining recurrences of each pending alarm.
    #[prost(btree_map = "uint64, uint32", tag = "5")]
    pub(crate) repeats: BTreeMap<u64, u32>,
}

/// A journal entry. Every transactional turn that succeeds appends at least one.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Counts from 1.
    #[prost(uint64, tag = "1")]
    pub(crate) position: u64,
    #[prost(enumeration = "Effect", tag = "2")]
    pub(crate) effect: i32,
    #[prost(uint64, tag = "3")]
    pub(crate) operation: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) part: u32,
    #[prost(int64, tag = "5")]
    pub(crate) amount: i64,
    /// The balance after this entry.
    #[prost(int64, tag = "6")]
    pub(crate) balance: i64,
    /// The sequence number of a credit, the id of an alarm or of a cancelled job, or the result of a job's step.
    #[prost(uint64, tag = "7")]
    pub(crate) number: u64,
    #[prost(uint64, optional, tag = "8")]
    pub(crate) due: Option<u64>,
    /// The time of the turn.
    #[prost(uint64, tag = "9")]
    pub(crate) time: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
pub(crate) enum Effect {
    Deposited = 0,
    Debited = 1,
    Credited = 2,
    Refunded = 3,
    AlarmSet = 4,
    AlarmFired = 5,
    /// A recurring alarm has scheduled its next call.
    AlarmRenewed = 6,
    JobStarted = 7,
    JobUpdated = 8,
    JobCalled = 9,
    JobFinished = 10,
    JobCancelled = 11,
    Subscribed = 12,
    Unsubscribed = 13,
    Published = 14,
    Received = 15,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Entries {
    #[prost(message, repeated, tag = "1")]
    pub(crate) entries: Vec<Entry>,
}

/// The answer to reads and writes: the data that the activation had in memory at the end of the turn.
#[derive(Clone, PartialEq, Message, Serialize, Deserialize)]
pub(crate) struct View {
    #[prost(uint64, tag = "1")]
    pub(crate) length: u64,
    #[prost(int64, tag = "2")]
    pub(crate) balance: i64,
    /// The number of plain saves.
    #[prost(uint64, tag = "3")]
    pub(crate) saves: u64,
    /// The position of the last stored journal entry, if the read queried it.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) last_row: Option<u64>,
    /// The id of the member that ran the turn.
    #[prost(string, tag = "5")]
    pub(crate) member: String,
    /// The activation that ran the turn. Only a diary sets it.
    #[prost(uint64, tag = "6")]
    pub(crate) epoch: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeadLetter {
    #[prost(string, tag = "1")]
    pub(crate) grain: String,
    #[prost(string, tag = "2")]
    pub(crate) method: String,
    /// The message, if the call was a credit.
    #[prost(message, optional, tag = "3")]
    pub(crate) credit: Option<Credit>,
    #[prost(string, tag = "4")]
    pub(crate) reason: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeadLetters {
    #[prost(message, repeated, tag = "1")]
    pub(crate) letters: Vec<DeadLetter>,
}

impl Credit {
    pub(crate) fn is_rejected(&self) -> bool {
        matches!(self.reaction(), Reaction::Reject | Reaction::RejectAfterSave)
    }
}

impl Transfer {
    pub(crate) fn amount(&self) -> i64 {
        self.credits.iter().map(|credit| credit.amount).sum()
    }
}

impl Entry {
    pub(crate) fn new(effect: Effect, operation: u64, amount: i64) -> Self {
        Self { effect: effect.into(), operation, amount, ..Self::default() }
    }

    pub(crate) fn of_credit(effect: Effect, credit: &Credit) -> Self {
        let Credit { operation, part, amount, number, due, .. } = *credit;
        Self { part, number, due, ..Self::new(effect, operation, amount) }
    }

    pub(crate) fn of_job(effect: Effect, operation: u64, number: u64) -> Self {
        Self { number, ..Self::new(effect, operation, 0) }
    }

    pub(crate) fn of_alarm(effect: Effect, operation: u64, alarm: u64, due: Option<u64>) -> Self {
        Self { number: alarm, due, ..Self::new(effect, operation, 0) }
    }
}
