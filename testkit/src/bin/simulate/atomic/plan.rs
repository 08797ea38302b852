//! The calls and faults of a seed.

use std::time::Duration;

use gristmill_testkit::internal::Fault;
use serde::{Deserialize, Serialize};

/// A request with this timeout outlasts the faults of its round.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The duration of the slow change in a round with [`Theme::BusyGrain`].
pub(super) const BUSY_TIME: Duration = Duration::from_secs(3);

pub(super) struct Plan {
    pub(super) members: usize,
    pub(super) has_sql: bool,
    pub(super) rounds: Vec<Round>,
}

/// It begins on a healthy cluster, with grains that no other round uses.
#[derive(Default)]
pub(super) struct Round {
    pub(super) theme: Theme,
    pub(super) grains: Vec<Grain>,
    /// These grains begin with a deposit. The others have no record.
    pub(super) funded: Vec<Grain>,
    /// They begin when the first atomic commit is sent. Their members are counted from its sender.
    pub(super) faults_at_commit: Vec<Fault>,
    /// Each with its delay from the start of the round.
    pub(super) steps: Vec<(Duration, Step)>,
    /// These grains are deleted after the recovery, before each call with a key is retried.
    pub(super) deleted: Vec<Grain>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Theme {
    /// Concurrent calls, without any fault or slow method.
    Contention,
    /// An atomic call waits for a grain that is busy, without any fault.
    BusyGrain,
    #[default]
    Faults,
}

#[derive(Clone)]
pub(super) enum Step {
    /// The caller is the member on which the grain `from` has last run a method, or else the client.
    Send {
        call: Call,
        from: Option<Grain>,
        timeout: Duration,
    },
    Poll {
        grain: Grain,
        interval: Duration,
        duration: Duration,
    },
    Deactivate(Grain),
    Delete(Grain),
    Inject(Fault),
}

/// Grains are visited in the order of their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Grain(pub(super) usize);

/// An atomic call, or a plain change.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// In the order of the arguments.
    pub(super) parts: Vec<Part>,
    pub(super) key: Option<u32>,
    pub(super) is_atomic: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) grain: Grain,
    pub(super) method: Method,
    pub(super) duration: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Method {
    Read,
    /// A read that refuses if the account is empty.
    Check,
    Deposit,
    Withdraw,
    /// A change that sends the deletion of its grain, or refuses if the account is empty.
    Redeem,
    /// A change whose statement violates a constraint.
    Violate,
}

impl Grain {
    pub(super) fn name(self) -> String {
        format!("{:02}", self.0)
    }
}

impl Call {
    pub(super) fn plain(part: Part) -> Self {
        Self { parts: vec![part], key: None, is_atomic: false }
    }

    pub(super) fn grains(&self) -> impl Iterator<Item = Grain> {
        self.parts.iter().map(|part| part.grain)
    }

    pub(super) fn changed_grains(&self) -> impl Iterator<Item = Grain> {
        self.parts.iter().filter(|part| part.method.is_change()).map(|part| part.grain)
    }

    pub(super) fn has_change(&self) -> bool {
        self.changed_grains().next().is_some()
    }

    pub(super) fn is_duplicate_of(&self, other: &Self) -> bool {
        self.key.is_some() && self.key == other.key && self.parts.iter().all(|part| other.parts.contains(part))
    }

    /// The same key, grains and methods, with other arguments. Each part refuses if its account is empty.
    pub(super) fn with_other_arguments(mut self) -> Self {
        for part in &mut self.parts {
            part.method = if part.method.is_change() { Method::Withdraw } else { Method::Check };
            part.duration = Duration::from_micros(1);
        }
        self
    }
}

impl Part {
    pub(super) const fn new(grain: Grain, method: Method) -> Self {
        Self { grain, method, duration: Duration::ZERO }
    }
}

impl Method {
    pub(super) const fn is_change(self) -> bool {
        !matches!(self, Self::Read | Self::Check)
    }
}
