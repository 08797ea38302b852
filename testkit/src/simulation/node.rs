//! One process: the machine of the product, its clock, and a planted defect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::membership::{Body, Config, Effect, Event, Input, Membership, Message, Record, Stage};
use gristmill_core::{Member, MemberStatus, Outbox, Timestamp};
use gristmill_messages::{Incarnation, MemberId};
use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::trial::Trial;

/// A defect injected into every process of a simulation, to verify that a rule detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Ignores suspicions of itself.
    NeverRefutes,
    /// Sends no pings.
    NeverProbes,
    /// Never compares its member table with other members (no anti-entropy).
    NeverCompares,
    /// Gossips dead members as alive.
    Resurrects,
    /// Writes new versions of other members' records.
    WritesForOthers,
    /// Reports dead members as up.
    ReportsTheDead,
    /// Reverts to an earlier version of its member table.
    GoesBack,
    /// Keeps running although it cannot reach a majority.
    NeverFences,
    /// Starts turns after a stall although its lease has expired.
    IgnoresLease,
    /// Assumes that every value it sent was received.
    TakesSentForReceived,
    /// Keeps the values of departed members.
    KeepsValuesOfTheGone,
    /// Purges the values of live members.
    ForgetsTheLiving,
    /// Writes new versions of other members' values.
    WritesValuesOfOthers,
    /// Reports dead members as having left.
    TakesTheDeadForLeft,
    /// Keeps reporting a consensus that no longer holds.
    MissesDisagreement,
    /// Starts grains before others have confirmed that they know it.
    ServesAtOnce,
    /// Treats one member's confirmation as a confirmation by all.
    TakesOneConfirmationForAll,
    /// Accepts a confirmation of a different topology.
    TakesOldConfirmations,
    /// Lists no running grains when it confirms.
    ListsNoGrains,
    /// Lists deactivated grains when it confirms.
    ListsTheEnded,
    /// Mistakes a delayed deactivation notice of an earlier activation for one of the current activation.
    TakesLateEnds,
    /// Takes over the grains of a leaving member before that member has confirmed.
    PassesOverTheLeaving,
    /// Forgets a leaving member before that member has drained.
    ForgetsTheLeaving,
    /// Uses only its own clock for activation epochs.
    KeepsItsClock,
    /// Never requests a confirmation.
    NeverAsks,
    /// Lets its grains run after it was declared dead.
    IgnoresHalt,
}

impl Bug {
    /// Each defect, the rule that it violates, and a seed that reproduces the violation.
    pub const PLANTED: [(Self, &'static str, u64); 26] = [
        (Self::NeverRefutes, "M4", 1),
        (Self::NeverProbes, "M5", 0),
        (Self::NeverCompares, "M5", 333),
        (Self::Resurrects, "M8", 3),
        (Self::WritesForOthers, "M2", 0),
        (Self::ReportsTheDead, "M6", 0),
        (Self::GoesBack, "M1", 0),
        (Self::NeverFences, "P2", 26),
        (Self::IgnoresLease, "P3", 7),
        (Self::TakesSentForReceived, "G3", 0),
        (Self::KeepsValuesOfTheGone, "G3", 0),
        (Self::ForgetsTheLiving, "G2", 0),
        (Self::WritesValuesOfOthers, "G1", 0),
        (Self::TakesTheDeadForLeft, "G4", 0),
        (Self::MissesDisagreement, "G5", 0),
        (Self::ServesAtOnce, "A1", 129),
        (Self::TakesOneConfirmationForAll, "A1", 1),
        (Self::TakesOldConfirmations, "A1", 140),
        (Self::ListsNoGrains, "A1", 1),
        (Self::ListsTheEnded, "A2", 9),
        (Self::TakesLateEnds, "A1", 9),
        (Self::PassesOverTheLeaving, "A1", 1),
        (Self::ForgetsTheLeaving, "A1", 1),
        (Self::KeepsItsClock, "A4", 8),
        (Self::NeverAsks, "A3", 0),
        (Self::IgnoresHalt, "A1", 185),
    ];

    /// Whether this seed violates the rule with the defect, and no rule without it.
    #[must_use]
    pub fn is_found(self, rule: &str, seed: u64) -> bool {
        // Without partitions, gossip reaches every member and anti-entropy has nothing to repair.
        let trial = match self {
            Self::NeverCompares => Trial::splits(seed, 12),
            _ if rule.starts_with('A') => Trial::deploys(seed, 5),
            _ => Trial::random(seed, 8),
        };
        let broken = Trial { bug: Some(self), ..trial.clone() }.run().violation;
        broken.is_some_and(|violation| violation.rule == rule) && trial.run().violation.is_none()
    }
}

/// One process's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberView {
    pub(super) member: MemberId,
    pub(super) incarnation: Incarnation,
    pub(super) stage: Stage,
    pub(super) status: MemberStatus,
}

/// A host's clock, with its own offset and rate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    since: Timestamp,
    shown: Timestamp,
    thousandths: u32,
}

impl Clock {
    pub(super) fn new(rng: &mut Xoshiro256PlusPlus) -> Self {
        let offset = Duration::from_secs(10) + Duration::from_micros(rng.random_range(0..1_000_000_000));
        Self { since: Timestamp::ZERO, shown: Timestamp::new(offset), thousandths: 1000 }
    }

    pub(super) fn at(&self, now: Timestamp) -> Timestamp {
        self.shown + now.since(self.since) * self.thousandths / 1000
    }

    /// The true time that passes while this clock advances by `shown`.
    pub(super) fn real(&self, shown: Duration) -> Duration {
        // Rounded up: a timer never fires early.
        if self.thousandths == 1000 { shown } else { shown * 1000 / self.thousandths + Duration::from_nanos(1) }
    }

    pub(super) fn set_rate(&mut self, now: Timestamp, thousandths: u32) {
        *self = Self { since: now, shown: self.at(now), thousandths: thousandths.max(1) };
    }
}

/// The membership state machine of one process, with an optional injected defect.
#[derive(Debug)]
pub(super) struct Node {
    machine: Membership,
    bug: Option<Bug>,
    /// The newest records of live members; recorded only for the defects that need them.
    seen: BTreeMap<MemberId, Arc<Record>>,
}

impl Node {
    pub(super) fn new(config: &Config, me: Member, seed: u64, bug: Option<Bug>) -> Self {
        Self { machine: Membership::new(config.clone(), me, seed), bug, seen: BTreeMap::new() }
    }

    pub(super) const fn machine(&self) -> &Membership {
        &self.machine
    }

    pub(super) const fn machine_mut(&mut self) -> &mut Membership {
        &mut self.machine
    }

    pub(super) fn views(&self) -> Vec<MemberView> {
        let goes_back = self.bug == Some(Bug::GoesBack) && self.seen.len() % 4 == 3;
        let view = |record: &Record| MemberView {
            member: record.id(),
            incarnation: if goes_back { Incarnation::default() } else { record.incarnation() },
            stage: record.stage(),
            status: record.status(),
        };
        self.machine.records().map(view).collect()
    }

    pub(super) fn handle(&mut self, now: Timestamp, mut input: Input, out: &mut Outbox<Effect, Event>) {
        let me = self.machine.me().id();
        if let Input::Received { message, .. } = &mut input {
            match self.bug {
                Some(Bug::NeverCompares) => message.digest = self.machine.digest(),
                Some(Bug::NeverRefutes) => {
                    message.updates.retain(|record| record.id() != me || record.status() != MemberStatus::Suspect)
                }
                _ => {}
            }
        }
        let confirms = matches!(&input, Input::Received { message, .. } if message.body == Body::Sync { complete: 0 });
        self.machine.handle(now, input, out);
        let Some(bug) = self.bug else { return };
        if matches!(bug, Bug::Resurrects | Bug::GoesBack) {
            for record in self.machine.records().filter(|record| !record.is_gone()) {
                if self.seen.get(&record.id()).is_none_or(|known| known.incarnation() < record.incarnation()) {
                    self.seen.insert(record.id(), record.clone().into());
                }
            }
        }
        match bug {
            Bug::TakesOneConfirmationForAll if confirms => {
                for from in self.machine.active().into_iter().map(|member| member.id).filter(|id| *id != me) {
                    let (digest, body) = (self.machine.digest(), Body::Sync { complete: 0 });
                    let message = Message { updates: Vec::new(), digest, body };
                    self.machine.handle(now, Input::Received { from, message }, out);
                }
            }
            Bug::NeverProbes => {
                rewrite(out, |_, message| !matches!(message.body, Body::Ping { .. } | Body::PingRequest { .. }));
            }
            Bug::NeverCompares => {
                rewrite(out, |_, message| !matches!(message.body, Body::Compare { .. } | Body::Sync { .. }));
            }
            Bug::Resurrects => {
                let is_dead = |record: &&Arc<Record>| {
                    self.machine.status(record.id()).is_none_or(|status| status >= MemberStatus::Dead)
                };
                let dead: Vec<_> = self.seen.values().filter(is_dead).cloned().collect();
                rewrite(out, |_, message| {
                    message.updates.extend_from_slice(&dead);
                    true
                });
            }
            Bug::ReportsTheDead => {
                for member in self.machine.quarantined().into_iter().map(|quarantine| quarantine.member) {
                    let (from, to) = (Some(MemberStatus::Dead), MemberStatus::Up);
                    out.event(Event::StatusChanged { member, from, to, observed_at: now });
                }
            }
            Bug::WritesForOthers => rewrite(out, |to, message| {
                for record in &mut message.updates {
                    if record.id() != me && record.id() != to && !record.is_gone() {
                        *record = record.rewritten(record.stage(), record.incarnation()).into();
                    }
                }
                true
            }),
            _ => {}
        }
    }
}

/// Passes each outgoing message to `change`, and drops it if that returns `false`.
fn rewrite(out: &mut Outbox<Effect, Event>, mut change: impl FnMut(MemberId, &mut Message) -> bool) {
    let effects: Vec<_> = out.drain_effects().collect();
    for mut effect in effects {
        let sent = match &mut effect {
            Effect::Send { to, message, .. } => change(*to, message),
            _ => true,
        };
        if sent {
            out.effect(effect);
        }
    }
}
