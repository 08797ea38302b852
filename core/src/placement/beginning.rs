//! How an activation begins. This module is not a stable API.
//!
//! Each message and lookup names a [`Trigger`]. [`Beginning::demand`] combines its rule with the [`Phase`], and answers
//! with a [`Step`]. The cell carries that out, and reports its progress. [`deactivation`](super::deactivation) has the
//! other end. A cause can end an activation in any phase.
//!
//! ```text
//!              no state left            permit              no hook is due
//!   Arriving ────────────────> Waiting ────────> Loading ───────────────────> Dormant
//!       │                                         ^   │                          │
//!       └─────────────── a moved state ───────────┘   └──> Starting <────────────┘ Step::Start
//!                                                         │     │
//!                                                         v     └──> StartingForReaders
//!                                                      Active                │
//!                                                         └──> ForReaders <──┘
//! ```
//!
//! Only a struct grain with a hook can be dormant. Any other grain goes from `Loading` to `Active`, and a hosted actor
//! starts without a permit.
//!
//! # An example
//! A read, the wake of a durable call and a deletion reach an inactive grain at once. The load waits for its permit
//! with the most urgent of their deadlines. The read needs the hook, so that runs right after the load. The wake and
//! the deletion then take their turns in the order of the mailbox, while the read runs beside them.
//!
//! Without the read, the grain would be dormant after the load. A deletion that is first in the mailbox then runs no
//! hook. The wake runs it only if its durable call is still there. A read that arrives this late starts the hook from
//! the end of the mailbox. If the deletion ends the activation first, the read is retried on the next one.
//!
//! If the hook fails, so do all three. The deletion then removes the stored data without an activation.

#[cfg(test)]
mod tests;

use core::mem::{replace, take};

use super::demand::{Creation, Demand, Demands, Hook, Trigger};

/// How far an activation has come. The phases occur in this order, and any may be skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// It completes the commits that its predecessor has left in a parcel.
    Arriving,
    /// It waits for the permit to load its state.
    Waiting,
    /// It loads its state. A trait grain does that in `on_activate`.
    Loading,
    /// It has its state, but has run no hook. It counts as active, and handles the messages that need none.
    Dormant,
    /// `on_activate` runs, and commits. If it fails, the activation ends.
    Starting,
    /// The hook still runs, but its creation of the grain has been prevented.
    StartingForReaders,
    /// It handles every message.
    Active,
    /// A hook, a tick or a presence call was about to create a grain for which that is [forbidden](Creation).
    ///
    /// Such code now changes only the state in memory. Its rows, SQL statements, durable calls, subscriptions and
    /// reminders are dropped, but the calls that it has awaited keep their effects. No further tick runs. Only the
    /// readers that have forbidden the creation see that state, and the grain's own reads.
    ForReaders,
}

/// What to do with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Wait. The activation is on its way to the phase that the message needs.
    Wait,
    /// Handle it.
    Serve,
    /// Find out whether it leads to [work](Trigger::Work), and ask again for that. Otherwise handle it.
    Check,
    /// Run `on_activate` first. A read [requests](Beginning::request_start) that of the mailbox.
    Start,
    /// End the activation, and give the message to the next one.
    Restart,
}

/// The phase of an activation, and the combined effect of the demands that it has got so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Beginning {
    phase: Phase,
    creation: Creation,
    /// The hook runs without a further demand: right after the load, or for a start in the mailbox.
    is_hook_due: bool,
    /// The directory lists the activation as active. It then no longer reports a failed start to callers.
    is_listed: bool,
    /// The grain has asked to stop while it was starting.
    is_stop_deferred: bool,
    waiting: Option<Demands>,
}

impl Beginning {
    /// The state of a new activation.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            phase: Phase::Waiting,
            creation: Creation::Unspecified,
            is_hook_due: false,
            is_listed: false,
            is_stop_deferred: false,
            waiting: None,
        }
    }

    /// Records a demand, and decides what to do with its message. Asking again changes nothing, so a message in the
    /// mailbox asks when it arrives, and again when it is next.
    #[rustfmt::skip]
    pub fn demand(&mut self, demand: Demand) -> Step {
        use Hook::{AtOnce, IfWork, InTurn, NotNeeded};
        use Phase::{Active, Arriving, Dormant, ForReaders, Loading, Starting, StartingForReaders, Waiting};

        let rule = demand.trigger().rule();
        let creates = rule.creation == Creation::Allowed;
        self.creation = self.creation.max(rule.creation);
        if self.phase <= Loading {
            self.is_hook_due |= rule.hook == AtOnce;
        }
        if self.phase == Dormant && (creates || rule.hook == AtOnce) {
            // The hook runs for this demand, and no longer for that of the load.
            self.waiting = Some(Demands::new(demand));
        }
        if self.phase <= Waiting {
            self.waiting.get_or_insert(Demands::new(demand)).add(demand);
        }

        match (self.phase, rule.hook) {
            (StartingForReaders | ForReaders, _) if creates => Step::Restart,
            (Arriving | Waiting | Loading, _)               => Step::Wait,
            (Starting | StartingForReaders, _)              => Step::Wait,
            (Dormant, NotNeeded)                            => Step::Serve,
            (Dormant | ForReaders, IfWork)                  => Step::Check,
            (Dormant, InTurn | AtOnce)                      => Step::Start,
            (Active | ForReaders, _)                        => Step::Serve,
        }
    }

    /// Records that the activation starts from a parcel. It must be the first input.
    pub const fn begin_arrival(&mut self) {
        self.phase = Phase::Arriving;
    }

    /// Records that the commits of the parcel are complete. If a state is left, it must not be shed, or stay dormant.
    pub fn end_arrival(&mut self, has_state: bool) {
        self.phase = Phase::Waiting;
        if has_state {
            self.demand(Demand::new(Trigger::Autostart));
            self.admit();
        }
    }

    /// The demand for which the load and `on_activate` need their permits.
    #[must_use]
    pub fn leading_demand(&self) -> Demand {
        self.waiting.map(|waiting| waiting.urgent).unwrap_or_default()
    }

    /// Records that a demand has got no permit. Returns whether another one has more time, and now leads.
    pub fn shed(&mut self, demand: Demand) -> bool {
        self.waiting = self.waiting.and_then(|waiting| waiting.after(demand));
        self.waiting.is_some()
    }

    /// Records that the load may begin.
    pub fn admit(&mut self) {
        self.phase = self.phase.max(Phase::Loading);
    }

    /// Records that a struct grain with a hook has loaded its state. Returns whether `on_activate` runs now.
    pub const fn end_load(&mut self) -> bool {
        self.phase = if self.is_hook_due { Phase::Starting } else { Phase::Dormant };
        self.is_hook_due
    }

    /// Returns whether a read has to queue an [own call](Trigger::OwnCall) for [`Step::Start`]. All reads share one.
    pub const fn request_start(&mut self) -> bool {
        !replace(&mut self.is_hook_due, true)
    }

    /// Records that the cell carries out [`Step::Start`].
    pub fn begin_hook(&mut self) {
        self.phase = self.phase.max(Phase::Starting);
    }

    /// Records that the cell has its grain, whether dormant or after `on_activate`.
    pub const fn finish(&mut self) {
        self.is_listed = true;
        self.phase = match self.phase {
            Phase::Dormant => return,
            Phase::StartingForReaders | Phase::ForReaders => Phase::ForReaders,
            Phase::Arriving | Phase::Waiting | Phase::Loading | Phase::Starting | Phase::Active => Phase::Active,
        };
        self.waiting = None;
    }

    /// Called when a hook, a tick or a presence call is about to store something. Returns `true` if it must be dropped.
    pub fn prevent_creation(&mut self, has_record: bool) -> bool {
        if !has_record && self.is_creation_forbidden() {
            self.phase = if self.is_activating() { Phase::StartingForReaders } else { Phase::ForReaders };
        }
        matches!(self.phase, Phase::StartingForReaders | Phase::ForReaders)
    }

    /// Returns whether the grain stops now. One that is starting first handles a message, which would otherwise go to
    /// the next activation, which would stop too.
    pub const fn request_stop(&mut self) -> bool {
        self.is_stop_deferred |= self.is_activating();
        !self.is_activating()
    }

    /// Returns whether the grain stops now, because it has asked for that while it was starting.
    pub fn take_deferred_stop(&mut self) -> bool {
        !self.is_activating() && take(&mut self.is_stop_deferred)
    }

    /// The current phase.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether no message can be handled yet.
    #[must_use]
    pub const fn is_activating(&self) -> bool {
        !self.is_listed || matches!(self.phase, Phase::Starting | Phase::StartingForReaders)
    }

    /// Whether a grain that has been created in this phase has run `on_activate`, so that `on_deactivate` is due.
    #[must_use]
    pub const fn runs_hooks(&self) -> bool {
        !matches!(self.phase, Phase::Dormant | Phase::StartingForReaders | Phase::ForReaders)
    }

    /// Whether the activation has been reported as active.
    #[must_use]
    pub const fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// Whether all demands so far that have a say forbid the creation of the grain.
    #[must_use]
    pub fn is_creation_forbidden(&self) -> bool {
        self.creation == Creation::Forbidden
    }

    /// Whether [`take_deferred_stop`](Self::take_deferred_stop) may return `true`.
    #[must_use]
    pub const fn is_stop_deferred(&self) -> bool {
        self.is_stop_deferred
    }

    /// If this is `Some`, a demand whose rule has at most this value is served, and need not be recorded.
    #[must_use]
    pub fn serves_up_to(&self) -> Option<Creation> {
        (self.phase == Phase::Active).then_some(self.creation)
    }
}

impl Default for Beginning {
    fn default() -> Self {
        Self::new()
    }
}
