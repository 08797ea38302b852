//! The message that all grains understand. It says what a turn does, so one method serves every way to call a grain.

pub(crate) mod job;

use std::fmt;
use std::time::Duration;

use gristmill::ClusterIdentity;
use serde::{Deserialize, Serialize};

use self::job::JobEffect;

/// One of the workload's grains. There are few, so that operations collide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Grain {
    /// A struct grain with all features.
    Ledger(u8),
    /// A struct grain whose next version has a further field.
    Profile,
    /// A trait grain.
    Tally,
    /// A memory grain that commits in each turn.
    Relay,
    /// A struct grain that writes behind, and has timers and presence.
    Tracker,
    /// A struct grain with hooks.
    Session,
    /// A local memory grain that commits in batches.
    Batcher,
    /// A hosted actor.
    Till,
    /// A movable struct grain with timers and hooks.
    Room,
    /// A trait grain that hands its memory over.
    Lobby,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) id: ChangeId,
    /// The metadata that its turn should see.
    pub(crate) tag: Option<u32>,
    pub(crate) error: Option<PlannedError>,
    /// They precede the error, which must undo them.
    pub(crate) effects: Vec<Effect>,
    pub(crate) duration: Duration,
    /// The hook that has made it up.
    #[serde(skip)]
    pub(crate) hook: Option<Hook>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hook {
    OnActivate,
    OnDeactivate,
}

/// Printed as `1203`, or as `1203<e7` if execution 7 has sent it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ChangeId {
    pub(crate) number: u32,
    /// It distinguishes what each attempt of a turn has sent.
    pub(crate) sender: Option<ExecutionId>,
}

/// Identifies one execution of a change. A grain's state is the log of those that it has committed.
#[gristmill::value]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExecutionId(pub(crate) u32);

/// How the first executions of a change on a grain end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlannedError {
    pub(crate) kind: ErrorKind,
    /// `None` for all of them.
    pub(crate) executions: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ErrorKind {
    Refusal,
    Failure,
    Panic,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    Send(DurableCall),
    /// Cancels the scheduled call with this name.
    Cancel(u8),
    Publish(Delivery, Change),
    /// Only for a subscriber.
    Subscribe(Delivery),
    /// Only for a subscriber.
    Unsubscribe(Delivery),
    /// Only for a ledger.
    Job(JobEffect),
    /// Only for the tracker and the room, which start a timer with this period.
    StartTimer(Duration),
    /// Inserts a row with this primary key into an SQL table.
    TakeSeat(u32),
    Delete,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) target: Grain,
    pub(crate) change: Change,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DurableCall {
    pub(crate) call: Call,
    /// Its target is a ledger.
    pub(crate) fallback: Option<Call>,
    pub(crate) schedule: Option<Schedule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    pub(crate) delay: Duration,
    pub(crate) name: Option<u8>,
}

/// The workload has one topic of each type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Delivery {
    Durable,
    AtMostOnce,
}

impl Grain {
    /// The other ledgers are never deleted, so their logs and subscriptions last.
    pub(crate) const DELETABLE_LEDGER: Self = Self::Ledger(2);
    pub(crate) const LEDGERS: [Self; 3] = [Self::Ledger(0), Self::Ledger(1), Self::Ledger(2)];
    pub(crate) const MOVABLE: [Self; 2] = [Self::Room, Self::Lobby];
    pub(crate) const WITHOUT_DATABASE: [Self; 3] = [Self::Room, Self::Lobby, Self::Till];
    pub(crate) const STORED: [Self; 7] =
        [Self::Ledger(0), Self::Ledger(1), Self::Ledger(2), Self::Profile, Self::Tally, Self::Tracker, Self::Session];
    pub(crate) const SUBSCRIBERS: [Self; 5] =
        [Self::Ledger(0), Self::Ledger(1), Self::Ledger(2), Self::Tracker, Self::Session];

    /// `None` for a grain of the library.
    pub(crate) fn of(identity: &ClusterIdentity) -> Option<Self> {
        match &*identity.kind {
            "ledger" => identity.identity.parse().ok().map(Self::Ledger),
            "profile" => Some(Self::Profile),
            "tally" => Some(Self::Tally),
            "relay" => Some(Self::Relay),
            "tracker" => Some(Self::Tracker),
            "session" => Some(Self::Session),
            "batcher" => Some(Self::Batcher),
            "till" => Some(Self::Till),
            "room" => Some(Self::Room),
            "lobby" => Some(Self::Lobby),
            _ => None,
        }
    }

    pub(crate) fn identity(self) -> ClusterIdentity {
        let kind = match self {
            Self::Ledger(_) => "ledger",
            Self::Profile => "profile",
            Self::Tally => "tally",
            Self::Relay => "relay",
            Self::Tracker => "tracker",
            Self::Session => "session",
            Self::Batcher => "batcher",
            Self::Till => "till",
            Self::Room => "room",
            Self::Lobby => "lobby",
        };
        (kind, self.name()).into()
    }

    pub(crate) fn name(self) -> String {
        if let Self::Ledger(number) = self { number.to_string() } else { "0".into() }
    }
}

impl Change {
    pub(crate) const fn new(number: u32) -> Self {
        let id = ChangeId { number, sender: None };
        Self { id, tag: None, error: None, effects: Vec::new(), duration: Duration::ZERO, hook: None }
    }

    pub(crate) fn with(mut self, effect: Effect) -> Self {
        self.effects.push(effect);
        self
    }

    pub(crate) fn calls(&self) -> impl Iterator<Item = &DurableCall> {
        self.effects.iter().filter_map(|effect| if let Effect::Send(call) = effect { Some(call) } else { None })
    }

    pub(crate) fn messages(&self, delivery: Delivery) -> impl Iterator<Item = ChangeId> {
        self.effects.iter().filter_map(move |effect| match effect {
            Effect::Publish(topic, message) if *topic == delivery => Some(message.id),
            _ => None,
        })
    }

    pub(crate) fn seat(&self) -> Option<u32> {
        self.effects.iter().find_map(|effect| if let Effect::TakeSeat(seat) = effect { Some(*seat) } else { None })
    }

    pub(crate) fn deletes(&self) -> bool {
        self.effects.contains(&Effect::Delete)
    }

    pub(crate) fn has_durable_effect(&self) -> bool {
        self.effects
            .iter()
            .any(|effect| !matches!(effect, Effect::Publish(Delivery::AtMostOnce, _) | Effect::StartTimer(_)))
    }

    pub(crate) fn always_fails(&self) -> bool {
        self.error.is_some_and(|error| error.kind != ErrorKind::Refusal && error.executions.is_none())
    }

    /// Names the execution of this change as the sender of the changes in its effects.
    pub(crate) fn set_sender_of_effects(&mut self, sender: ExecutionId) {
        for effect in &mut self.effects {
            match effect {
                Effect::Send(DurableCall { call, fallback, .. }) => {
                    call.change.id.sender = Some(sender);
                    if let Some(fallback) = fallback {
                        fallback.change.id.sender = Some(sender);
                    }
                }
                Effect::Publish(_, message) => message.id.sender = Some(sender),
                _ => {}
            }
        }
    }
}

impl fmt::Debug for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sender {
            Some(sender) => write!(f, "{}<{sender:?}", self.number),
            None => write!(f, "{}", self.number),
        }
    }
}

impl fmt::Debug for ExecutionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}
