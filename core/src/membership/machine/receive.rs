//! Handles messages from other members, and failures to send to them.

use alloc::sync::Arc;

use gristmill_messages::MemberId;

use super::{Membership, anti_entropy};
use crate::member::MemberStatus;
use crate::membership::context::{Phase, Task};
use crate::membership::detector::{Finding, Relay};
use crate::membership::join;
use crate::membership::protocol::event::{Event, QuarantineReason};
use crate::membership::protocol::message::{Body, Message, ProbeSequence, SendFailure};
use crate::membership::table::TableDigest;
use crate::membership::table::record::{Record, Stage};

impl Membership {
    pub(super) fn received(&mut self, from: MemberId, message: Message) {
        let Message { updates, digest, body } = message;
        // A farewell counts even if gossip has already reported the departure.
        if let Some(witnessed) = &mut self.witnessed
            && updates.iter().any(|record| record.id() == from && record.stage() == Stage::Removed)
        {
            witnessed.witness.member_left(from);
        }
        if !self.accepts_sender(from, &updates, &body) {
            return;
        }
        self.heard();

        let mut has_new = false;
        for record in &updates {
            if record.id() == from {
                self.check_address(record);
            }
            has_new |= self.merge_update(record, None);
            if self.cx.phase == Phase::Stopped {
                return;
            }
        }

        // Start no comparison after new updates, since more may be in flight, or while one is in progress.
        let compares =
            matches!(&body, Body::Compare { buckets } if !buckets.is_empty()) || matches!(body, Body::Sync { .. });
        let differs = digest != self.cx.table.digest() && !has_new && !compares;
        self.dispatch(from, body, &updates, digest);

        if self.cx.phase == Phase::Joining {
            self.joining.heard(from, &self.cx);
            let progress = self.joining.check_joined(&self.cx);
            self.progress(progress);
        } else if differs {
            self.anti_entropy.begin(from, &mut self.cx);
        }
    }

    /// Handles the body of a message whose updates have been merged.
    fn dispatch(&mut self, from: MemberId, body: Body, updates: &[Arc<Record>], digest: TableDigest) {
        let is_equal = digest == self.cx.table.digest();
        match body {
            Body::Ping { sequence } => {
                if sequence != ProbeSequence::POLL {
                    self.detector.heard(from, &self.cx);
                }
                if self.may_answer(from) {
                    self.cx.send(from, Body::PingAck { sequence });
                }
            }
            Body::PingAck { sequence } => self.acknowledged(from, sequence),
            Body::PingRequest { sequence, target, refused } => {
                let relay = Relay { target, origin: from, sequence };
                let finding = self.detector.requested(relay, refused, &mut self.cx);
                self.apply_finding(finding);
            }
            Body::PingReport { sequence, outcome, .. } => {
                let finding = self.detector.reported(from, sequence, outcome, &mut self.cx);
                self.apply_finding(finding);
            }
            Body::Gossip => {}
            Body::Compare { buckets } if buckets.is_empty() && is_equal => self.partition.confirm(from, &mut self.cx),
            Body::Compare { buckets } => anti_entropy::answer(from, &buckets, &mut self.cx),
            Body::Sync { complete: 0 } if updates.is_empty() && is_equal => {
                self.partition.confirmed_by(from, &self.cx);
            }
            Body::Sync { complete } => anti_entropy::complete(from, updates, complete, &mut self.cx),
        }
    }

    fn acknowledged(&mut self, from: MemberId, sequence: ProbeSequence) {
        self.detector.acknowledged(from, sequence, &mut self.cx);

        // A joining node takes no side in a partition, so its acks say nothing about the majority.
        let is_member = self.cx.table.get(from).is_some_and(|record| record.stage() >= Stage::Up);
        if is_member && !self.cx.is_witness_in_charge {
            self.partition.answered(from, self.cx.now);
            self.lease.answered(from, sequence, &self.partition, &self.detector, &mut self.cx);
        }
        if let Some(witnessed) = &mut self.witnessed {
            witnessed.witness.acknowledged(from, sequence, &self.cx);
            if witnessed.witness.is_in_ping_round() {
                self.cx.timers.schedule(Task::Motion, self.cx.now);
            }
        }
        if self.cx.phase == Phase::Joining {
            self.joining.answered(from);
        }
    }

    /// Whether the sender is a live member or introduces itself. A dead sender of a ping is notified of its death.
    fn accepts_sender(&mut self, from: MemberId, updates: &[Arc<Record>], body: &Body) -> bool {
        let Some(known) = self.cx.table.get(from).cloned() else {
            let introduces = |record: &Arc<Record>| record.id() == from && !record.is_gone() && self.may_belong(record);
            let introduced = updates.iter().any(introduces) && !self.cx.table.has_lapsed(from);
            if !introduced {
                self.cx.out.event(Event::SenderUnknown { member: from });
            }
            return introduced;
        };
        if known.status() == MemberStatus::Dead && matches!(body, Body::Ping { .. }) {
            self.cx.notify_dead(&known);
        }
        from != self.cx.me() && !known.is_gone()
    }

    pub(super) fn heard(&mut self) {
        self.isolation.heard(self.cx.now);
        self.isolation.end(&mut self.suspicions, &mut self.detector, &mut self.cx);
    }

    /// Pings the known members at a newcomer's address. Only one process can listen there, and the connection reveals
    /// which: [`SendFailure::Superseded`].
    pub(super) fn check_address(&mut self, newcomer: &Record) {
        if self.cx.table.get(newcomer.id()).is_none() {
            for known in self.cx.table.live_at(&newcomer.member().address) {
                self.cx.send(known, Body::Ping { sequence: ProbeSequence::POLL });
            }
        }
    }

    pub(super) fn send_failed(&mut self, member: MemberId, failure: SendFailure) {
        match failure {
            _ if member == self.cx.me() => {}
            SendFailure::Unreachable => self.detector.prioritize(member),
            SendFailure::Refused => {
                self.isolation.end(&mut self.suspicions, &mut self.detector, &mut self.cx);
                self.record_exit(member, QuarantineReason::ConnectionRefused);
                let finding = self.detector.refused(member, &mut self.cx);
                self.apply_finding(finding);
            }
            SendFailure::Superseded { by } => self.superseded(member, by),
            SendFailure::Blocked => {
                if self.cx.table.get_live(member).is_some() {
                    self.declared_dead(member);
                }
            }
        }
    }

    /// Declares a member dead, if it is plausible that the process `by` has taken its address.
    fn superseded(&mut self, member: MemberId, by: MemberId) {
        if by == member || by == self.cx.me() || self.cx.table.has_lapsed(by) {
            return;
        }
        let Some(old) = self.cx.table.get_live(member) else { return };
        let address = old.member().address.clone();
        if self.cx.table.get(by).is_some_and(|new| new.is_gone() || new.member().address != address) {
            return;
        }

        self.apply_finding(Some(Finding::Dead(member, QuarantineReason::Superseded { by })));
        // The new process may be a seed that is searching for its cluster.
        if self.witnessed.is_none() {
            join::request_join(address, &mut self.cx);
        }
    }
}
