//! The storage ownership of a process, and the defects that are injected around it.

use gristmill_core::ownership::{Effect, Environment, Event, Input, Ownership};
use gristmill_core::{Outbox, Timestamp};

use crate::model::bug::Bug;

/// The ownership state machine of one process, with an optional injected defect.
#[derive(Debug)]
pub(crate) struct OwnershipState {
    pub(crate) machine: Ownership,
    /// The number of the read or write in progress. The results of earlier ones are dropped.
    pub(crate) operation: u64,
    pub(crate) is_released: bool,
    /// When the machine last counted a conflict, on the clock of its process.
    pub(crate) conflict_at: Option<Timestamp>,
    pub(crate) bug: Option<Bug>,
}

impl OwnershipState {
    pub(crate) fn handle(&mut self, environment: Environment<'_>, input: Input, out: &mut Outbox<Effect, Event>) {
        let has_failed = input == Input::Failed;
        let is_paused = self.machine.lease() <= environment.now;
        let conflicts = if let Input::Read(reading) = &input { reading.owners.conflicts } else { 0 };
        self.machine.handle(environment, input, out);
        for mut effect in out.drain_effects().collect::<Vec<_>>() {
            if matches!(&effect, Effect::Write(_, owners) if owners.conflicts > conflicts) {
                self.conflict_at = Some(environment.now);
            }
            match (self.bug, &mut effect) {
                (Some(Bug::TrustsUnreadRecord), Effect::Discard(_)) if has_failed => continue,
                (Some(Bug::IgnoresGeneration), Effect::Discard(_)) if !is_paused => continue,
                (Some(Bug::HidesConflicts), Effect::Write(_, owners)) => owners.conflicts = 0,
                _ => {}
            }
            out.effect(effect);
        }
    }

    /// Whether a turn may start.
    pub(crate) fn holds_lease(&self, now: Timestamp) -> bool {
        self.bug == Some(Bug::IgnoresStorageLease) || now < self.machine.lease()
    }
}
