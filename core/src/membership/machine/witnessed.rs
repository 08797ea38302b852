//! Connects the [witness](crate::membership::witness) to the rest of the machine: joining through the roster, applying
//! its evictions, and switching between its rules and the majority rules.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::MemberId;

use super::Membership;
use crate::member::{Address, MemberStatus};
use crate::membership::context::{Phase, Task};
use crate::membership::detector::Finding;
use crate::membership::internal::{InternalEffect, MembershipOut};
use crate::membership::join::JoinProgress;
use crate::membership::partition::Partition;
use crate::membership::partition::lease::Lease;
use crate::membership::protocol::event::{Event, Evidence, Fence, JoinError, QuarantineReason};
use crate::membership::protocol::message::{Body, Effect, JoinAnswer, ProbeSequence};
use crate::membership::table::record::{Record, Stage};
use crate::membership::witness::{OperationOutcome, Outage, Standing, Witness, uses_witness};
use crate::time::Timestamp;

/// The state of a node that uses the witness.
#[derive(Debug, Default)]
pub(super) struct Witnessed {
    pub(super) witness: Witness,
    /// The addresses of members without the witness that run on this node's storage backend. If there are any, this
    /// node must join them, and never forms a cluster.
    owners_without_witness: Vec<Address>,
    /// The live members that do not use the witness.
    members_without_witness: BTreeSet<MemberId>,
    /// When this node noticed that its lease had expired.
    paused_since: Option<Timestamp>,
    /// The pause was reported with [`Event::Isolated`].
    is_reported: bool,
}

/// Methods for the driver of a node that hosts [`witness::KIND`](crate::membership::witness::KIND).
#[doc(hidden)]
impl Membership {
    /// Whether all members use the witness, so that it alone decides on evictions.
    #[must_use]
    pub const fn is_witness_in_charge(&self) -> bool {
        self.cx.is_witness_in_charge
    }

    /// Why the last storage operation failed, if it did.
    #[must_use]
    pub fn witness_outage(&self) -> Option<&str> {
        self.witnessed.as_ref()?.witness.outage().map(|outage| outage.reason.as_str())
    }

    /// Whether the last roster that this node has read does not list it.
    #[must_use]
    pub fn is_unlisted(&self) -> bool {
        self.witnessed.as_ref().is_some_and(|witnessed| !witnessed.witness.roster().lists(self.cx.me()))
    }

    /// Why this node cannot renew its lease, if that is the cause of the last [`Event::Isolated`].
    #[must_use]
    pub fn pause_reason(&self) -> Option<String> {
        let witness = &self.witnessed.as_ref().filter(|witnessed| witnessed.is_reported)?.witness;
        let address = |node| witness.roster().members.iter().find(|entry| entry.id == node).map(|it| &it.address);
        let name =
            |node: MemberId| address(node).map_or_else(|| format!("the joining node {node}"), ToString::to_string);
        let silent: Vec<_> = witness.silent(&self.cx).take(3).map(name).collect();

        let cause = match witness.outage() {
            Some(Outage { reason, .. }) => format!("the witness is unavailable ({reason})"),
            None if witness.roster().accuses(self.cx.me()) => "another node is about to evict this one".into(),
            None => "the witness does not respond in time".into(),
        };
        Some(if silent.is_empty() { cause } else { format!("{cause}, and {} does not respond", silent.join(" or ")) })
    }
}

impl Membership {
    pub(super) fn start_with_witness(&mut self, owners_without_witness: Vec<Address>) {
        if let Some(witnessed) = &mut self.witnessed {
            witnessed.owners_without_witness = owners_without_witness;
            witnessed.witness.tick(&mut self.detector, &mut self.cx);
        }
    }

    pub(super) fn witness_tick(&mut self) {
        let Some(Witnessed { witness, .. }) = &mut self.witnessed else { return };
        witness.tick(&mut self.detector, &mut self.cx);
        if self.cx.phase == Phase::Joining {
            // The join itself pings only members that are up.
            for earlier in self.unanswered_earlier_entries() {
                self.cx.send(earlier, Body::Ping { sequence: ProbeSequence::POLL });
            }
        }
        self.watch_lease();
        self.act_on_roster();
    }

    /// Lets the witness start a write, if one is due.
    pub(super) fn act_on_roster(&mut self) {
        if self.cx.phase == Phase::Stopped {
            return;
        }
        let Some(Witnessed { witness, .. }) = &mut self.witnessed else { return };

        for member in witness.act(&self.joining, &self.partition, &mut self.detector, &mut self.cx) {
            if self.status(member) != Some(MemberStatus::Suspect) {
                self.apply_finding(Some(Finding::Suspect(member, Evidence::ProbeUnanswered)));
            }
        }
    }

    /// Requests the storage operation that the witness has started, unless the machine has stopped since.
    pub(super) fn request_operation(&mut self, out: &mut MembershipOut) {
        if let Some(witnessed) = &mut self.witnessed
            && let Some(operation) = witnessed.witness.take_operation()
            && self.cx.phase != Phase::Stopped
        {
            out.effect(InternalEffect::StartOperation(operation));
        }
    }

    pub(super) fn apply_outcome(&mut self, outcome: OperationOutcome) {
        let Some(Witnessed { witness, .. }) = &mut self.witnessed else { return };
        let standing = witness.completed(outcome, &mut self.cx);
        if standing.is_some() {
            self.warm_up.note_roster(witness.roster());
        }
        match standing {
            Some(Standing::Unlisted) => {}
            Some(Standing::Listed { evicted }) => {
                for (member, reason) in evicted {
                    self.record_finding(Finding::Dead(member, reason));
                }
                self.join_listed();
            }
            Some(Standing::Removed { by_challenge: true }) if self.cx.phase == Phase::Joining => {
                self.progress(JoinProgress::Failed(JoinError::Displaced));
            }
            Some(Standing::Removed { .. }) if self.cx.phase == Phase::Joining => {
                let progress = self.joining.join_rejected(&self.cx);
                self.progress(progress);
            }
            Some(Standing::Removed { .. }) => {
                let by = witness.roster().members.first().map_or(self.cx.me(), |first| first.id);
                self.declared_dead(by);
            }
            None => {
                if self.cx.phase == Phase::Joining
                    && let Some(Outage { since, reason }) = witness.outage()
                    && self.cx.now.since(*since) >= self.cx.config.join_timeout
                {
                    let error = JoinError::WitnessUnavailable { reason: reason.clone() };
                    self.progress(JoinProgress::Failed(error));
                }
            }
        }
        self.act_on_roster();
    }

    /// Contacts the listed nodes, or forms the cluster if there are none.
    fn join_listed(&mut self) {
        if self.cx.phase != Phase::Joining {
            return;
        }
        let Some(Witnessed { witness, owners_without_witness, .. }) = &self.witnessed else { return };

        let listed = witness.roster().members.iter().filter(|entry| entry.id != self.cx.me());
        let addresses: Vec<_> = listed.map(|entry| &entry.address).chain(owners_without_witness).cloned().collect();
        let progress = if addresses.is_empty() && self.cx.table.live().all(|record| record.stage() < Stage::Up) {
            JoinProgress::Joined
        } else {
            self.joining.contact_listed(addresses, &mut self.cx);
            self.joining.check_joined(&self.cx)
        };
        self.progress(progress);
    }

    /// The nodes that registered before this one and have not answered it. It waits for them even if they are joining,
    /// so that any two members that are up know each other.
    pub(super) fn unanswered_earlier_entries(&self) -> Vec<MemberId> {
        let Some(Witnessed { witness, .. }) = &self.witnessed else { return Vec::new() };
        let earlier = witness.roster().members.iter().map(|entry| entry.id).take_while(|id| *id != self.cx.me());
        let is_gone = |id: MemberId| self.cx.table.get(id).is_some_and(|record| record.is_gone());
        earlier.filter(|id| !self.joining.has_answered(*id) && !is_gone(*id)).collect()
    }

    /// The state of the join at its deadline, if no member has accepted this node and the witness decides what follows.
    pub(super) fn witness_deadline(&mut self) -> Option<JoinProgress> {
        let Witnessed { witness, owners_without_witness, .. } = self.witnessed.as_ref()?;
        if self.joining.is_accepted() || !owners_without_witness.is_empty() {
            return None;
        }
        if witness.was_challenge_answered() && !self.joining.is_any_seed_leaving() {
            return Some(self.joining.join_rejected(&self.cx));
        }
        self.cx.timers.schedule(Task::JoinDeadline, self.cx.now + self.cx.config.join_timeout);
        Some(JoinProgress::Waiting)
    }

    /// Whether a node that is not in the table may belong to this cluster. One that is already up and not listed
    /// belongs to another, with which this one never merges. Until this node is accepted, its roster may be that of a
    /// copy.
    pub(super) fn may_belong(&self, unknown: &Record) -> bool {
        let Some(Witnessed { witness, .. }) = &self.witnessed else { return true };
        let is_accepted = self.cx.phase != Phase::Joining || self.joining.is_accepted();
        is_accepted && (unknown.stage() == Stage::Joining || witness.roster().lists(unknown.id()))
    }

    /// Whether an acceptance comes from a node that uses this node's storage backend.
    pub(super) fn trusts_acceptance(&self, address: &Address, by: &Record) -> bool {
        let Some(Witnessed { witness, owners_without_witness, .. }) = &self.witnessed else { return true };
        witness.roster().lists(by.id()) || owners_without_witness.contains(address)
    }

    /// Defers a join request until the roster lists the joiner, which it never does if the joiner uses a copy.
    pub(super) fn witness_refusal(&mut self, joiner: &Record) -> Option<JoinAnswer> {
        let is_foreign = self.cx.table.get(joiner.id()).is_none() && !self.may_belong(joiner);
        let witness = &mut self.witnessed.as_mut()?.witness;
        if !uses_witness(joiner.member()) {
            return is_foreign.then_some(JoinAnswer::Undecided);
        }
        // If this member cannot read the roster, the joiner is about to replace it.
        witness.met(joiner.id(), &self.cx);
        if witness.roster().lists(joiner.id()) {
            return None;
        }
        witness.load(&self.cx);
        Some(JoinAnswer::Undecided)
    }

    /// Whether only the witness may declare this member dead.
    pub(super) fn needs_verdict(&self, member: MemberId) -> bool {
        self.witnessed.is_some() && self.cx.table.get(member).is_some_and(|record| uses_witness(record.member()))
    }

    /// Whether a gossiped record reports a death that the roster has not shown yet. The roster is then read at once.
    /// While the majority rules apply, gossip counts, or this node's acks would renew the dead member's lease.
    pub(super) fn awaits_verdict(&mut self, record: &Record) -> bool {
        if !self.cx.is_witness_in_charge {
            return false;
        }
        let Some(Witnessed { witness, .. }) = &mut self.witnessed else { return false };

        let may_run = || self.cx.table.get_live(record.id()).is_some() || witness.roster().lists(record.id());
        let awaits = record.status() == MemberStatus::Dead && uses_witness(record.member()) && may_run();
        if awaits {
            witness.load(&self.cx);
        }
        awaits
    }

    /// Whether gossip would bring back a member whose tombstone has expired. A sender that cannot read the roster knows
    /// of no eviction, however old.
    pub(super) fn was_evicted_long_ago(&self, record: &Record) -> bool {
        self.cx.is_witness_in_charge
            && self.cx.phase != Phase::Joining
            && self.cx.table.get(record.id()).is_none()
            && !record.is_gone()
            && uses_witness(record.member())
            && !self.may_belong(record)
    }

    /// Whether this node may acknowledge the member's pings, which may renew that member's lease.
    pub(super) fn may_answer(&mut self, member: MemberId) -> bool {
        !self.needs_verdict(member) || self.witnessed.as_mut().is_some_and(|it| it.witness.may_answer(member, &self.cx))
    }

    /// Once this node has left, any message may carry its farewell. That frees the receiver from needing its acks, so
    /// it goes only to those that the roster lists.
    pub(super) fn withholds_farewell(&self, effect: &Effect) -> bool {
        let Some(Witnessed { witness, .. }) = &self.witnessed else { return false };
        let Effect::Send { to, .. } = *effect else { return false };
        self.me().stage() == Stage::Removed && self.needs_verdict(to) && !witness.roster().lists(to)
    }

    /// Passes evidence that a member's process has exited to the witness.
    pub(super) fn record_exit(&mut self, member: MemberId, reason: QuarantineReason) {
        if let Some(witnessed) = &mut self.witnessed
            && self.cx.table.get_live(member).is_some()
        {
            witnessed.witness.exited(member, reason);
            self.cx.timers.schedule(Task::Motion, self.cx.now);
        }
    }

    /// Tracks a member whose record has changed. One without the witness brings back the majority rules.
    pub(super) fn track_witness_use(&mut self, member: MemberId) {
        let Some(witnessed) = &mut self.witnessed else { return };
        let Some(record) = self.cx.table.get(member) else { return };

        if record.is_gone() {
            witnessed.members_without_witness.remove(&member);
        } else if uses_witness(record.member()) {
            witnessed.witness.met(member, &self.cx);
        } else if witnessed.members_without_witness.insert(member) && self.cx.is_witness_in_charge {
            self.cx.is_witness_in_charge = false;
            self.partition.resume(&mut self.cx);
            if self.cx.may_run_grains() {
                self.lease.begin(&self.detector, &mut self.cx);
                self.isolation.heard(self.cx.now);
            }
        }
    }

    /// Drops the majority rules once no member needs them, and none can have evicted this node under them.
    pub(super) fn let_witness_take_charge(&mut self) {
        let is_safe = self.cx.phase == Phase::Joining || self.cx.may_run_grains() && self.cx.now < self.lease.until();
        if !self.cx.is_witness_in_charge
            && is_safe
            && self.witnessed.as_ref().is_some_and(|it| it.members_without_witness.is_empty())
        {
            self.cx.is_witness_in_charge = true;
            self.partition = Partition::default();
            self.lease = Lease::default();
            for task in [Task::Watch, Task::Confirm, Task::Lease] {
                self.cx.timers.cancel(task);
            }
            self.isolation.end(&mut self.suspicions, &mut self.detector, &mut self.cx);
        }
    }

    /// Reports a lasting pause, and stops this node if the pause does not end and a restart loses nothing.
    fn watch_lease(&mut self) {
        if !self.cx.may_run_grains() {
            return;
        }
        let Some(witnessed) = &mut self.witnessed else { return };
        let now = self.cx.now;
        let config = &self.cx.config;

        if now < witnessed.witness.lease() {
            witnessed.paused_since = None;
        } else {
            witnessed.paused_since.get_or_insert(now);
        }
        let since = witnessed.paused_since.unwrap_or(now);

        let is_lasting = now.since(since) >= config.probe_interval;
        if witnessed.is_reported != is_lasting {
            witnessed.is_reported = is_lasting;
            self.cx.out.event(if is_lasting { Event::Isolated } else { Event::IsolationEnded });
        }
        let may_wait = self.cx.keeps_memory && self.cx.is_witness_in_charge;
        if !may_wait && now.since(since) >= config.quarantine_ttl {
            self.fence(Fence::of_witness(since));
        }
    }

    /// Excludes the duration of a local stall.
    pub(super) fn postpone_witness(&mut self, by: Duration) {
        if let Some(witnessed) = &mut self.witnessed {
            witnessed.witness.postpone(by, &self.cx);
            witnessed.paused_since = witnessed.paused_since.map(|since| self.cx.now.min(since + by));
        }
    }
}
