//! Why an activation is wanted. This module is not a stable API.
//!
//! A [`Demand`] travels with each lookup, and with each message that reaches a grain which is not active yet. Its
//! [`Trigger`] has a [rule](Trigger::rule), from which [`beginning`](super::beginning) decides what happens.
//!
//! To add a trigger, add its variant. The compiler asks for its row, and for its place in the tests. Then return it
//! where messages are classified, in `actors/src/call/demand.rs`, or for a read in `host/creation.rs`. The wire format
//! needs no change, because a lookup carries only a class and a deadline.

use core::time::Duration;

use crate::admission::micros;
use crate::time::Timestamp;

/// What wants an activation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trigger {
    /// A caller asks where the grain is. Its message follows, and an interceptor may still reject that.
    Lookup,
    /// The same, for background work.
    BackgroundLookup,
    /// A change, a one-way message or a part of an atomic call.
    Call,
    /// A read or a stream. It bypasses the mailbox.
    Read,
    /// A read that must not create the grain. Its reader has seen the grain stored, or the kind does not
    /// `create_on_read`.
    ReadOfExisting,
    /// A read that the grain's own code awaits.
    OwnRead,
    /// A tick, a presence call, or the message that runs `on_activate` for a read.
    OwnCall,
    /// A wake, or a message of a topic. It may be late: the grain may have been deleted or stopped since.
    Notification,
    /// A message to the grain's jobs, from their runner or from an operator. It may be late too.
    JobMessage,
    /// What a notification has led to: a durable call, a job, or a message of a topic to which the grain is subscribed.
    Work,
    /// A deletion, or another command that the library carries out without the grain's code.
    Command,
    /// The deletion of one of many grains.
    Erasure,
    /// The grain starts without a message: it has a moved state, is a singleton or local, or repeats a failed hook.
    Autostart,
}

impl Trigger {
    /// What each trigger needs of an activation.
    #[rustfmt::skip]
    #[inline]
    #[must_use]
    pub const fn rule(self) -> Rule {
        use Class::{Background, Caller};
        use Creation::{Allowed, Forbidden, Unspecified};
        use Hook::{AtOnce, IfWork, InTurn, NotNeeded};

        let (class, hook, creation) = match self {
            //                         loads for   on_activate  may create the grain
            Self::Lookup           => (Caller,     NotNeeded,   Unspecified),
            Self::BackgroundLookup => (Background, NotNeeded,   Unspecified),
            Self::Call             => (Caller,     InTurn,      Allowed),
            Self::Read             => (Caller,     AtOnce,      Allowed),
            Self::ReadOfExisting   => (Caller,     AtOnce,      Forbidden),
            Self::OwnRead          => (Caller,     AtOnce,      Unspecified),
            Self::OwnCall          => (Caller,     InTurn,      Unspecified),
            Self::Notification     => (Background, IfWork,      Unspecified),
            Self::JobMessage       => (Caller,     IfWork,      Unspecified),
            Self::Work             => (Background, InTurn,      Allowed),
            Self::Command          => (Caller,     NotNeeded,   Unspecified),
            Self::Erasure          => (Background, NotNeeded,   Unspecified),
            Self::Autostart        => (Background, AtOnce,      Allowed),
        };
        Rule { class, hook, creation }
    }
}

/// A row of [`Trigger::rule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each type explains its field")]
pub struct Rule {
    pub class: Class,
    pub hook: Hook,
    pub creation: Creation,
}

/// The queue in which the load of the state waits for [admission](crate::admission).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Someone outside the library waits. The load is shed if it would miss the deadline.
    Caller,
    /// The load takes turns with those of callers, and is never shed.
    Background,
}

/// When the `on_activate` of a struct grain has to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// The message is handled without it.
    NotNeeded,
    /// When the message is next in the mailbox, if it then leads to a method. Otherwise it could undo a deletion.
    IfWork,
    /// When the message is next in the mailbox.
    InTurn,
    /// As soon as the state is loaded.
    AtOnce,
}

/// Whether hooks, ticks and presence calls may store a grain that has no record. The greatest variant holds.
///
/// Nothing is stored of a deleted grain, so only its readers can tell it from a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Creation {
    /// They may, unless another demand forbids it.
    Unspecified,
    /// They must not, unless another demand allows it.
    Forbidden,
    /// They may.
    Allowed,
}

/// A trigger, and for how long it waits. It is packed, because each activation has room for two.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Demand {
    trigger: Trigger,
    /// In microseconds since the origin.
    end: u64,
    timeout_millis: u32,
}

/// The `end` of a demand without a deadline.
const NEVER: u64 = u64::MAX;

impl Demand {
    /// A demand that waits for as long as it takes.
    #[inline]
    #[must_use]
    pub const fn new(trigger: Trigger) -> Self {
        Self { trigger, end: NEVER, timeout_millis: u32::MAX }
    }

    /// Sets the time at which its caller gives up, after this timeout. Background work keeps waiting.
    #[inline]
    #[must_use]
    pub fn until(self, end: Timestamp, timeout: Duration) -> Self {
        if self.class() == Class::Background {
            return self;
        }
        let timeout_millis = timeout.as_millis().try_into().unwrap_or(u32::MAX);
        Self { end: micros(end), timeout_millis, ..self }
    }

    /// The demand of the lookup that precedes this one's message.
    #[must_use]
    pub const fn lookup(self) -> Self {
        let trigger = match self.class() {
            Class::Caller => Trigger::Lookup,
            Class::Background => Trigger::BackgroundLookup,
        };
        Self { trigger, ..self }
    }

    /// What wants the activation.
    #[must_use]
    pub const fn trigger(self) -> Trigger {
        self.trigger
    }

    /// The class of its trigger.
    #[must_use]
    pub const fn class(self) -> Class {
        self.trigger.rule().class
    }

    /// The arguments of [`until`](Self::until), if it has a deadline.
    #[must_use]
    pub fn deadline(self) -> Option<(Timestamp, Duration)> {
        let timeout = Duration::from_millis(self.timeout_millis.into());
        (self.end != NEVER).then(|| (Timestamp::new(Duration::from_micros(self.end)), timeout))
    }

    /// Whether it must not wait in the queue of `other`. Similar timeouts share one, so that a steady stream of callers
    /// does not keep moving an activation to its end.
    #[must_use]
    pub fn is_more_urgent_than(self, other: Self) -> bool {
        self.class() < other.class() || self.timeout_millis.saturating_mul(2) < other.timeout_millis
    }

    /// Whether it still waits when `other` has given up.
    #[must_use]
    pub const fn outlasts(self, other: Self) -> bool {
        self.end > other.end
    }
}

/// The lookup of a caller without a deadline.
impl Default for Demand {
    fn default() -> Self {
        Self::new(Trigger::Lookup)
    }
}

/// The demands that wait for one load or one lookup. A few of them stand for all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Demands {
    /// The load waits in its queue.
    pub(super) urgent: Demand,
    /// The caller that waits longest, if there is any. It takes over if that one is shed.
    patient: Demand,
    /// Background work takes over once all callers are shed.
    has_background: bool,
}

impl Demands {
    pub(super) const fn new(first: Demand) -> Self {
        Self { urgent: first, patient: first, has_background: matches!(first.class(), Class::Background) }
    }

    pub(super) fn add(&mut self, demand: Demand) {
        if demand.is_more_urgent_than(self.urgent) {
            self.urgent = demand;
        }
        match demand.class() {
            Class::Background => self.has_background = true,
            Class::Caller if self.patient.class() == Class::Background || demand.outlasts(self.patient) => {
                self.patient = demand;
            }
            Class::Caller => {}
        }
    }

    /// Whether a demand is neither much more urgent nor much more patient than these.
    pub(super) fn cover(&self, demand: Demand) -> bool {
        if demand.class() == Class::Background {
            return self.has_background;
        }
        let is_more_patient = self.patient.is_more_urgent_than(demand) && demand.outlasts(self.patient);
        !demand.is_more_urgent_than(self.urgent) && !is_more_patient
    }

    /// The demands that outlast one.
    pub(super) fn after(self, shed: Demand) -> Option<Self> {
        let urgent = if self.urgent.outlasts(shed) { self.urgent } else { self.patient };
        if urgent.outlasts(shed) {
            return Some(Self { urgent, ..self });
        }
        self.has_background.then(|| Self::new(Demand::new(Trigger::BackgroundLookup)))
    }
}
