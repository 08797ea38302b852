//! Planted defects, injected around the machine by falsifying its inputs and outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gristmill_core::membership::internal::{InternalEffect, InternalInput, MembershipOut};
use gristmill_core::membership::witness::{Entry, Motion, Operation, OperationOutcome, Roster};
use gristmill_core::membership::{Body, Effect, Input, Membership, Message, Phase, ProbeSequence, Record, Stage};
use gristmill_core::{MemberStatus, Timestamp};
use gristmill_messages::MemberId;

use super::plan::Family;

/// A defect injected into every process, to verify that a rule detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Waits no longer than the lease, which is too short if clocks drift.
    ShortWait,
    /// Begins to wait when it sends its motion, not when it sees it stored.
    WaitsFromSending,
    /// Renews its lease although a motion names it.
    NamedGetsLease,
    /// Writes a verdict whichever version is stored.
    BlindVerdict,
    /// Answers the pings of those that its motion names.
    MoverAnswers,
    /// Answers them while its verdict may still be applied.
    AnswersInDoubt,
    /// Evicts a member that it has spared and answered.
    WaitSurvivesAnswer,
    /// Renews its lease from the acks of a majority.
    MajorityAnswers,
    /// Stops requiring the acks of a member that is gone according to gossip.
    HearsayShrinks,
    /// Joins without waiting for the nodes that registered before it.
    SkipsEarlierJoiners,
    /// Forms a cluster without a challenge.
    FormsAtOnce,
    /// Continues after it was removed from the roster.
    IgnoresRemoval,
    /// Ignores join requests while it cannot read the roster.
    IgnoresChallenger,
    /// Admits a node that the roster does not list.
    AdmitsUnlisted,
    /// Forms a cluster although members without the witness own the storage backend.
    IgnoresOwners,
    /// Sends no pings during an outage.
    NoAnswers,
    /// Never replaces an abandoned motion.
    MotionsStay,
    /// Replaces a motion against itself however few members it reaches.
    AnyMotionReplaces,
    /// Never challenges the listed members.
    NeverChallenges,
    /// Never removes an entry that is not a member.
    KeepsStrangers,
}

impl Defect {
    /// Each defect, the rule that it violates, and the first seed of a family that shows it.
    pub const PLANTED: [(Self, &'static str, Family, u64); 20] = [
        (Self::ShortWait, "W1", Family::Races, 151),
        (Self::WaitsFromSending, "W1", Family::Races, 181),
        (Self::NamedGetsLease, "W1", Family::Faults, 12),
        (Self::BlindVerdict, "W1", Family::Faults, 16),
        (Self::MoverAnswers, "W1", Family::Races, 71),
        (Self::AnswersInDoubt, "W1", Family::Races, 71),
        (Self::WaitSurvivesAnswer, "W1", Family::Faults, 1),
        (Self::MajorityAnswers, "W1", Family::Races, 71),
        (Self::HearsayShrinks, "W1", Family::Races, 9),
        (Self::SkipsEarlierJoiners, "W1", Family::Faults, 456),
        (Self::FormsAtOnce, "W1", Family::Faults, 0),
        (Self::IgnoresRemoval, "W1", Family::Faults, 1),
        (Self::IgnoresChallenger, "W1", Family::Races, 11),
        (Self::AdmitsUnlisted, "W2", Family::Copy, 0),
        (Self::IgnoresOwners, "W1", Family::Switch, 0),
        (Self::NoAnswers, "W3", Family::Routine, 0),
        (Self::MotionsStay, "W5", Family::Faults, 11),
        (Self::AnyMotionReplaces, "W4", Family::Faults, 1),
        (Self::NeverChallenges, "W5", Family::Faults, 0),
        (Self::KeepsStrangers, "W5", Family::Faults, 27),
    ];
}

/// Passes the inputs and operations of one machine through the defect, if there is one.
#[derive(Debug, Default)]
pub(super) struct Injector {
    defect: Option<Defect>,
    /// The roster as it was last read or written.
    roster: Roster,
    /// The times of the last input, and of the last write.
    now: Timestamp,
    written_at: Timestamp,
    has_failed: bool,
    is_in_doubt: bool,
    /// Everyone that this node's stored motion has named.
    named: BTreeSet<MemberId>,
    /// The nodes that have asked to join.
    joiners: BTreeMap<MemberId, Entry>,
    /// The members that have acknowledged a ping since the last timer.
    acked: BTreeSet<MemberId>,
}

impl Injector {
    pub(super) fn new(defect: Option<Defect>) -> Self {
        Self { defect, ..Self::default() }
    }

    pub(super) fn handle(&mut self, machine: &mut Membership, now: Timestamp, input: Input, out: &mut MembershipOut) {
        let Some(defect) = self.defect else {
            machine.handle_internal(now, input.into(), out);
            return;
        };
        self.now = now;
        let received = match &input {
            Input::JoinRequested { .. } if defect == Defect::IgnoresChallenger && self.has_failed => return,
            Input::JoinRequested { joiner, .. } => {
                let id = joiner.id();
                let address = joiner.member().address.clone();
                self.joiners.insert(id, Entry { id, address, lease: Default::default() });
                None
            }
            Input::Timer(_) => {
                self.acked.clear();
                None
            }
            Input::Received { from, message } => Some((*from, message.body.clone())),
            _ => None,
        };
        machine.handle_internal(now, input.into(), out);

        match (defect, received) {
            (Defect::MoverAnswers, Some((from, Body::Ping { sequence }))) => acknowledge(machine, from, sequence, out),
            (Defect::AnswersInDoubt, Some((from, Body::Ping { sequence }))) if self.is_in_doubt => {
                acknowledge(machine, from, sequence, out);
            }
            (Defect::MajorityAnswers, Some((from, ack @ Body::PingAck { .. }))) if self.has_failed => {
                let members = machine.active();
                self.acked.extend([from, machine.me().id()]);
                if 2 * self.acked.len() > members.len() {
                    for member in &members {
                        receive(machine, now, member.id, Vec::new(), ack.clone(), out);
                    }
                }
            }
            (Defect::HearsayShrinks, Some(_)) => forget_the_gone(machine, now, out),
            (Defect::NoAnswers, _) if self.has_failed => drop_pings(out),
            _ => {}
        }
    }

    /// The operation to send instead; `None` to drop it.
    pub(super) fn operation(&mut self, machine: &Membership, operation: Operation) -> Option<Operation> {
        let Some(defect) = self.defect else { return Some(operation) };
        let Operation::Replace { expected, mut roster } = operation else { return Some(operation) };

        let me = machine.me().id();
        let is_verdict = roster.lists(me) && roster.members.len() < self.roster.members.len();
        self.is_in_doubt |= is_verdict;
        self.written_at = self.now;

        let is_stranger = |node: &MemberId| machine.status(*node).is_none_or(|status| status >= MemberStatus::Dead);
        let own = roster.motion.as_ref().filter(|motion| motion.by == me);
        let replaced = self.roster.motion.as_ref().filter(|it| it.by != me && roster.motion.as_ref() != Some(it));
        match defect {
            Defect::ShortWait if !self.roster.lists(me) => {
                for entry in roster.members.iter_mut().filter(|entry| entry.id == me) {
                    entry.lease = entry.lease * 4 / 5;
                }
            }
            Defect::WaitSurvivesAnswer if is_verdict => roster.members.retain(|it| !self.named.contains(&it.id)),
            Defect::FormsAtOnce if !self.roster.lists(me) => roster.members.retain(|it| it.id == me),
            Defect::MotionsStay if replaced.is_some_and(|motion| !motion.against.contains(&me)) => return None,
            Defect::NeverChallenges if own.is_some_and(Motion::is_challenge) => return None,
            Defect::KeepsStrangers
                if own.is_some_and(|it| !it.is_challenge() && it.against.iter().all(is_stranger)) =>
            {
                return None;
            }
            _ => {}
        }
        Some(Operation::Replace { expected, roster })
    }

    pub(super) fn complete(
        &mut self,
        machine: &mut Membership,
        now: Timestamp,
        mut outcome: OperationOutcome,
        out: &mut MembershipOut,
    ) {
        self.now = now;
        self.has_failed = matches!(outcome, OperationOutcome::Failed(_));
        let mut now = now;
        if let Some(defect) = self.defect
            && let OperationOutcome::Stored { roster, .. } = &mut outcome
        {
            let me = machine.me().id();
            let own_entry = self.roster.members.iter().find(|entry| entry.id == me).cloned();
            match roster.motion.as_ref().filter(|motion| motion.by == me) {
                Some(own) => self.named.extend(&own.against),
                None => {
                    self.named = BTreeSet::new();
                    self.is_in_doubt = false;
                }
            }
            match defect {
                Defect::WaitsFromSending
                    if !self.named.is_empty() && self.roster.motion.as_ref().is_none_or(|it| it.by != me) =>
                {
                    now = self.written_at
                }
                Defect::NamedGetsLease if roster.accuses(me) => roster.motion = None,
                Defect::AnyMotionReplaces => {
                    if let Some(motion) = &mut roster.motion
                        && motion.against.contains(&me)
                    {
                        motion.keeps = 0;
                    }
                }
                Defect::SkipsEarlierJoiners if machine.phase() == Phase::Joining => roster.members.reverse(),
                Defect::IgnoresRemoval if !roster.lists(me) => roster.members.extend(own_entry),
                Defect::AdmitsUnlisted => {
                    let unlisted: Vec<_> = self.joiners.values().filter(|it| !roster.lists(it.id)).cloned().collect();
                    roster.members.extend(unlisted);
                }
                _ => {}
            }
            self.roster = roster.clone();
        }
        machine.handle_internal(now, InternalInput::OperationCompleted(outcome), out);
    }
}

/// Sends an ack that the machine may have withheld.
fn acknowledge(machine: &Membership, to: MemberId, sequence: ProbeSequence, out: &mut MembershipOut) {
    if let Some(record) = machine.records().find(|record| record.id() == to && !record.is_gone()) {
        let message = Message { updates: Vec::new(), digest: machine.digest(), body: Body::PingAck { sequence } };
        out.effect(Effect::Send { to, address: record.member().address.clone(), message }.into());
    }
}

fn drop_pings(out: &mut MembershipOut) {
    for effect in out.drain_effects().collect::<Vec<_>>() {
        match effect {
            InternalEffect::Public(Effect::Send { message: Message { body: Body::Ping { .. }, .. }, .. }) => {}
            effect => out.effect(effect),
        }
    }
}

/// Forges farewells from the members that are gone.
fn forget_the_gone(machine: &mut Membership, now: Timestamp, out: &mut MembershipOut) {
    let gone: Vec<_> = machine.records().skip(1).filter(|record| record.is_gone()).cloned().collect();
    for record in gone {
        let farewell = Arc::new(record.rewritten(Stage::Removed, record.incarnation()));
        receive(machine, now, record.id(), vec![farewell], Body::Gossip, out);
    }
}

fn receive(
    machine: &mut Membership,
    now: Timestamp,
    from: MemberId,
    updates: Vec<Arc<Record>>,
    body: Body,
    out: &mut MembershipOut,
) {
    let message = Message { updates, digest: machine.digest(), body };
    machine.handle_internal(now, Input::Received { from, message }.into(), out);
}
