//! Merges updates about other members into the table, and applies their effects on suspicion, gossip and events.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use gristmill_messages::{Incarnation, MemberId};

use super::Membership;
use crate::member::MemberStatus;
use crate::membership::context::broadcast_queue::UpdateKind;
use crate::membership::context::{Phase, Task};
use crate::membership::detector::Finding;
use crate::membership::detector::suspicion::{Accusation, SuspicionOutcome};
use crate::membership::internal::{InternalEvent, MembershipOut};
use crate::membership::protocol::event::{Event, Evidence, Quarantine, QuarantineReason};
use crate::membership::protocol::message::{Body, ProbeSequence};
use crate::membership::table::Merged;
use crate::membership::table::record::{Record, Stage, Verdict};

impl Membership {
    /// Merges a record into the table and reacts to the change. Returns whether the record had new information.
    /// `own_finding` is set if the change comes from this node's own failure detector.
    pub(super) fn merge_update(&mut self, record: &Arc<Record>, own_finding: Option<Finding>) -> bool {
        let id = record.id();
        if id == self.cx.me() {
            return self.merge_own_record(record);
        }
        if own_finding.is_none() && (self.awaits_verdict(record) || self.was_evicted_long_ago(record)) {
            return false;
        }

        let Some(merged) = self.cx.table.merge(record) else { return false };
        let Merged { from, to, .. } = merged;
        if let Some(reason) = merged.refused {
            self.cx.out.event(Event::TransitionRefused { member: id, from, to: record.status(), reason });
        }
        if !merged.is_new {
            return false;
        }

        self.track_witness_use(id);
        self.detect_merge(id, &merged);
        self.queue_broadcast(id, to, own_finding.is_some());
        let begins = self.update_suspicion(id, &merged, own_finding);
        let is_up = self.cx.table.get(id).is_some_and(|record| record.is_active());
        self.partition.set_up(id, is_up, &mut self.cx);

        self.emit_status_change(id, from);
        if to == MemberStatus::Suspect {
            self.record_accusers(id, own_finding, begins);
        }
        true
    }

    /// Gossips a change, immediately if this node detected it.
    fn queue_broadcast(&mut self, id: MemberId, to: MemberStatus, is_own: bool) {
        // A joining node is not part of any topology yet.
        self.changed |= to != MemberStatus::Joining;
        let is_awaited = |it: &Arc<Record>| it.stage() >= Stage::Up || self.joining.needs_introduction(it, &self.cx);
        if self.cx.phase != Phase::Joining {
            let kind = if to == MemberStatus::Suspect { UpdateKind::Suspicion } else { UpdateKind::Ordinary };
            self.cx.broadcasts.add(id, kind);
            if is_own {
                self.cx.timers.schedule(Task::Gossip, self.cx.now);
            }
        } else if self.cx.table.get_live(id).is_some_and(is_awaited) {
            // A joiner need not gossip what the members sent it, but it must reach each of them.
            self.cx.send(id, Body::Ping { sequence: ProbeSequence::POLL });
        }
    }

    /// Starts or ends the suspicion of a member whose record has changed. Returns whether a suspicion started.
    fn update_suspicion(&mut self, id: MemberId, merged: &Merged, own_finding: Option<Finding>) -> bool {
        let changed = merged.from != Some(merged.to);
        match merged.to {
            MemberStatus::Joining | MemberStatus::Up | MemberStatus::Leaving => self.unsuspect(id),
            MemberStatus::Suspect => {
                let begins = changed || merged.rewritten;
                if begins {
                    // The member may have refuted an earlier suspicion.
                    self.unsuspect(id);
                    self.suspicions.begin(id, &mut self.cx);
                    self.partition.alert(&mut self.cx);
                    if self.witnessed.is_some() {
                        self.cx.timers.schedule(Task::Motion, self.cx.now);
                    }
                }
                self.suspicions.schedule_end(id, &mut self.cx);
                return begins;
            }
            MemberStatus::Dead | MemberStatus::Removed if changed => self.handle_departure(id, merged.to, own_finding),
            MemberStatus::Dead | MemberStatus::Removed => {}
        }
        false
    }

    /// Applies a result of this node's own failure detector.
    pub(super) fn apply_finding(&mut self, finding: Option<Finding>) {
        match finding {
            Some(Finding::Dead(member, reason)) if self.needs_verdict(member) => {
                self.record_exit(member, reason);
                self.record_finding(Finding::Suspect(member, Evidence::ConnectionRefused));
            }
            Some(finding) => self.record_finding(finding),
            None => {}
        }
    }

    /// Writes a finding into the table.
    pub(super) fn record_finding(&mut self, finding: Finding) {
        let me = self.cx.me();
        let (member, verdict) = match finding {
            Finding::Reached(member) => return self.partition.answered(member, self.cx.now),
            Finding::Suspect(member, _) => (member, Verdict::Suspect),
            Finding::Dead(member, _) => (member, Verdict::Dead),
        };
        if let Some(record) = self.cx.table.get_live(member) {
            let claimed = Arc::new(record.claimed(verdict, me));
            self.cx.stats.accusations += u64::from(verdict == Verdict::Suspect);
            self.merge_update(&claimed, Some(finding));
        }
    }

    /// Records the accusers. A few of the members that learn of a new suspicion also probe the suspect.
    fn record_accusers(&mut self, id: MemberId, own_finding: Option<Finding>, begins: bool) {
        let me = self.cx.me();
        let accusers = self.cx.table.get(id).map_or(Vec::new(), |record| record.accusers().to_vec());
        let evidence = |by| match own_finding {
            Some(Finding::Suspect(_, evidence)) if by == me => evidence,
            _ => Evidence::Reported,
        };
        for by in accusers.iter().copied() {
            self.suspicions.accused(id, Accusation { by, at: self.cx.now, evidence: evidence(by) });
        }

        if begins && let Some(&by) = accusers.first() {
            let by = if own_finding.is_some() { me } else { by };
            self.cx.out.event(Event::Suspected { member: id, by, evidence: evidence(by) });
            self.suspicions.update_breaker(&mut self.cx);
            if own_finding.is_none() && self.volunteers() {
                self.detector.prioritize(id);
            }
        }
    }

    fn unsuspect(&mut self, member: MemberId) {
        let incarnation = self.cx.table.get(member).map_or(Incarnation::default(), |record| record.incarnation());
        if self.suspicions.end(member, SuspicionOutcome::Refuted(incarnation), &mut self.cx) {
            self.detector.refuted(member);
        }
    }

    /// Declares a suspect dead after its timeout, unless evictions are suspended.
    pub(super) fn suspicion_expired(&mut self, member: MemberId) {
        self.suspicions.update_breaker(&mut self.cx);
        self.isolation.listen(&self.detector, &mut self.cx);
        // A joining node may have received its table from one side of a partition. One that has left hears no
        // refutations.
        let may_take_over = self.cx.may_run_grains()
            && !self.needs_verdict(member)
            && self.partition.may_take_over(&self.suspicions, &self.cx);
        if may_take_over && !self.suspicions.are_evictions_halted() && !self.isolation.is_isolated() {
            self.apply_finding(Some(Finding::Dead(member, QuarantineReason::SuspicionExpired)));
        } else {
            self.cx.timers.schedule(Task::Suspicion(member), self.cx.now + self.cx.config.probe_timeout);
        }
    }

    /// Stops probing and suspecting a member that is dead or has left, and schedules the expiry of its record.
    fn handle_departure(&mut self, id: MemberId, status: MemberStatus, own_finding: Option<Finding>) {
        self.detector.forget(id, &mut self.cx);
        let by = self.cx.table.get(id).and_then(|record| record.accusers().first().copied()).unwrap_or(id);
        let reason = match own_finding {
            _ if status == MemberStatus::Removed => None,
            Some(Finding::Dead(_, reason)) => Some(reason),
            _ => Some(QuarantineReason::Declared { by }),
        };
        self.suspicions.end(id, reason.map_or(SuspicionOutcome::Left, SuspicionOutcome::Dead), &mut self.cx);
        self.tombstones.add(id, reason, &mut self.cx);
    }

    /// Publishes the first change after a quiet period immediately, because a joiner waits for it, and batches later
    /// ones.
    pub(super) fn publish_topology(&mut self, out: &mut MembershipOut) {
        let is_batching = self.cx.timers.deadline(Task::Topology).is_some();
        if !self.changed || is_batching || !self.cx.may_run_grains() {
            return;
        }

        self.changed = false;
        if mem::take(&mut self.has_merged) {
            out.event(InternalEvent::ClustersMerged);
        } else {
            out.event(Event::TopologyChanged.into());
        }
        self.cx.timers.schedule(Task::Topology, self.cx.now + self.cx.config.topology_window);
    }

    pub(super) fn emit_status_change(&mut self, id: MemberId, from: Option<MemberStatus>) {
        let Some(record) = self.cx.table.get(id).cloned().filter(|record| from != Some(record.status())) else {
            return;
        };
        let member = record.member().clone();
        let to = record.status();
        let observed_at = self.cx.now;
        self.cx.out.event(Event::StatusChanged { member: member.clone(), from, to, observed_at });
        if let Some(reason) = self.tombstones.reason(id) {
            let until = observed_at + self.cx.config.quarantine_ttl;
            self.cx.out.event(Event::Quarantined(Quarantine { member, reason, until }));
        } else if from == Some(MemberStatus::Suspect) && !record.is_gone() {
            self.cx.out.event(Event::SuspicionRefuted { member: id });
        }
    }
}
