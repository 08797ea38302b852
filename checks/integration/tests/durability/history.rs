//! The client's record of a round: its operations, their outcomes, and the evictions that it observed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use crate::diary::Mode;
use crate::messages::{Deposit, Effect, SetAlarm, StartJob, Transfer, View};

#[derive(Default)]
pub(crate) struct History {
    pub(crate) operations: Vec<Operation>,
    /// They have rules and ids of their own.
    pub(crate) diary_operations: Vec<Operation>,
    /// The members that left the topology while their process was alive, and when the client noticed.
    pub(crate) evictions: BTreeMap<String, Time>,
    pub(crate) has_witness: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Operation {
    /// Unique within a round. It is also the idempotency key, if the operation has one.
    pub(crate) id: u64,
    pub(crate) grain: String,
    pub(crate) action: Action,
    pub(crate) has_key: bool,
    pub(crate) began: Time,
    /// One per duplicate, in the order of arrival. An operation without a key has exactly one.
    pub(crate) outcomes: Vec<(Time, Outcome)>,
}

#[derive(Debug, Clone)]
pub(crate) enum Action {
    Deposit(Deposit),
    Transfer(Transfer),
    SetAlarm(SetAlarm),
    StartJob(StartJob),
    CancelJob { started_by: u64 },
    Subscribe,
    Unsubscribe,
    Publish { fails_at_first: bool },
    Save,
    Write(Mode),
    Read { with_rows: bool },
    Deactivate,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outcome {
    Answered(View),
    /// The method rejected the call. This is an answer, too.
    Rejected(String),
    /// The error guarantees that nothing was stored.
    NotApplied(String),
    /// The call may have been applied.
    Unknown(String),
    /// Neither the workload nor an injected fault explains the error.
    Unexpected(String),
}

/// A monotonic time. It is displayed as Unix time, so that it can be compared with the logs and journals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(pub(crate) Duration);

/// The names of the grains of a round. All have the same prefix and length, so that the proxy can find them.
pub(crate) struct Names {
    pub(crate) accounts: Vec<String>,
    pub(crate) counters: Vec<String>,
    pub(crate) wallets: Vec<String>,
    pub(crate) diaries: Vec<String>,
    pub(crate) boards: Vec<String>,
}

impl Operation {
    /// The first successful answer, and when it arrived.
    pub(crate) fn answer(&self) -> Option<(Time, &View)> {
        self.outcomes.iter().find_map(|(time, outcome)| match outcome {
            Outcome::Answered(view) => Some((*time, view)),
            _ => None,
        })
    }
}

impl Action {
    /// The effect of the entry that the action appends to the journal of its own grain.
    pub(crate) const fn effect(&self) -> Option<Effect> {
        match self {
            Self::Deposit(_) => Some(Effect::Deposited),
            Self::Transfer(_) => Some(Effect::Debited),
            Self::SetAlarm(_) => Some(Effect::AlarmSet),
            Self::StartJob(_) => Some(Effect::JobStarted),
            Self::CancelJob { .. } => Some(Effect::JobCancelled),
            Self::Subscribe => Some(Effect::Subscribed),
            Self::Unsubscribe => Some(Effect::Unsubscribed),
            Self::Publish { .. } => Some(Effect::Published),
            Self::Save | Self::Write(_) | Self::Read { .. } | Self::Deactivate => None,
        }
    }
}

impl Time {
    pub(crate) fn now() -> Self {
        static ORIGIN: LazyLock<(Duration, Instant)> =
            LazyLock::new(|| (SystemTime::UNIX_EPOCH.elapsed().unwrap(), Instant::now()));
        Self(ORIGIN.0 + ORIGIN.1.elapsed())
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}", self.0.as_secs(), self.0.subsec_millis())
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Names {
    const PREFIX: &str = "grain-";
    const LENGTH: usize = "grain-0001-a0".len();

    pub(crate) fn of_round(round: u32) -> Self {
        let names = |kind, count| (0..count).map(|index| format!("{}{round:04}-{kind}{index}", Self::PREFIX)).collect();
        Self {
            accounts: names('a', 8),
            counters: names('c', 8),
            wallets: names('w', 8),
            diaries: names('d', 10),
            boards: names('b', 8),
        }
    }

    /// The grains that have a journal.
    pub(crate) fn all(&self) -> impl Iterator<Item = &String> {
        self.accounts.iter().chain(&self.counters).chain(&self.wallets)
    }

    pub(crate) fn is_account(name: &str) -> bool {
        name.contains("-a")
    }

    pub(crate) fn is_counter(name: &str) -> bool {
        name.contains("-c")
    }

    pub(crate) fn is_wallet(name: &str) -> bool {
        name.contains("-w")
    }

    pub(crate) fn is_diary(name: &str) -> bool {
        name.contains("-d")
    }

    /// The hooks of every second diary write nothing, because their commits would hide a missing flush or fence.
    pub(crate) fn has_writing_hooks(diary: &str) -> bool {
        diary.ends_with(['0', '2', '4', '6', '8'])
    }

    pub(crate) fn register_of(diary: &str) -> String {
        diary.replace("-d", "-r")
    }

    /// The key of the topic that all wallets of a round share.
    pub(crate) fn topic_of(wallet: &str) -> String {
        let (round, _) = wallet.rsplit_once('-').unwrap();
        format!("{round}-t0")
    }

    /// The first grain name that occurs in these bytes.
    pub(crate) fn first_in(bytes: &[u8]) -> Option<&str> {
        str::from_utf8(bytes.windows(Self::LENGTH).find(|name| name.starts_with(Self::PREFIX.as_bytes()))?).ok()
    }
}

pub(crate) fn epoch_millis(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}
