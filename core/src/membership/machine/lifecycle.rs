//! This node's own lifecycle: joining, admitting others, refuting suspicions, leaving and stopping.

use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use super::Membership;
use crate::member::{Address, Member, MemberStatus};
use crate::membership::context::broadcast_queue::{BroadcastQueue, UpdateKind};
use crate::membership::context::{Phase, Task};
use crate::membership::join::JoinProgress;
use crate::membership::join::admission::Admission;
use crate::membership::join::strangers::Origin;
use crate::membership::protocol::event::{Event, Fence};
use crate::membership::protocol::message::{Body, ContactFailure, Effect, JoinAnswer, ProbeSequence};
use crate::membership::table::record::{Record, Stage, Verdict};
use crate::outbox::RequestId;

impl Membership {
    pub(super) fn begin(&mut self) {
        self.cx.phase = Phase::Joining;
        self.emit_status_change(self.cx.me(), None);
    }

    pub(super) fn join_answered(&mut self, address: &Address, answer: Result<JoinAnswer, ContactFailure>) {
        let answer = match answer {
            Ok(JoinAnswer::Accepted { records })
                if records.first().is_some_and(|by| !self.trusts_acceptance(address, by)) =>
            {
                Ok(JoinAnswer::Undecided)
            }
            answer => answer,
        };

        if answer == Err(ContactFailure::Itself) {
            self.joining.record_contact(address, self.cx.me());
        }
        if self.cx.phase == Phase::Up && self.witnessed.is_none() {
            self.joining.record_connection(address, matches!(answer, Err(ContactFailure::Absent(_))), &self.cx);
        }
        if let Ok(JoinAnswer::Accepted { records }) = &answer {
            self.merge_table(address, records);
        }
        if self.cx.phase == Phase::Joining {
            let progress = match answer {
                Ok(JoinAnswer::Accepted { .. }) => self.joining.accepted(address, &self.cx),
                Ok(answer) => self.joining.refused(address, answer, &self.cx),
                Err(failure) => self.joining.failed(address, failure, &mut self.cx),
            };
            self.progress(progress);
            self.act_on_roster();
        }
    }

    /// Merges the table of the member that has accepted this node.
    fn merge_table(&mut self, address: &Address, records: &[Arc<Record>]) {
        if let Some(answerer) = records.first() {
            self.joining.record_contact(address, answerer.id());
            self.joining.heard(answerer.id(), &self.cx);
        }
        self.cx.table.reserve(records.len());
        for record in records {
            self.merge_update(record, None);
            if self.cx.phase == Phase::Stopped {
                return;
            }
        }
    }

    pub(super) fn progress(&mut self, progress: JoinProgress) {
        match progress {
            JoinProgress::Waiting => {}
            JoinProgress::Joined if !self.unanswered_earlier_entries().is_empty() => {}
            JoinProgress::Joined => self.complete_join(),
            JoinProgress::Failed(error) => {
                self.stop();
                self.cx.out.event(Event::JoinFailed(error));
            }
        }
    }

    fn complete_join(&mut self) {
        if self.cx.table.live().all(|record| record.stage() < Stage::Up) {
            self.formed_at = Some(self.cx.now);
        }
        self.joining.end(&mut self.cx);
        if !self.cx.is_witness_in_charge {
            self.partition.start(&mut self.cx);
            self.lease.begin(&self.detector, &mut self.cx);
        }
        if self.witnessed.is_none() {
            self.cx.timers.schedule(Task::Contact, self.cx.now + self.cx.config.contact_interval);
        }

        self.cx.phase = Phase::Up;
        self.isolation.heard(self.cx.now);
        self.advance(Stage::Up);
        self.announce_stage();

        self.cx.timers.schedule(Task::Gossip, self.cx.now);
        self.cx.timers.schedule(Task::Probe, self.cx.now + self.cx.config.probe_interval);
        self.begin_warm_up();
        self.cx.out.event(Event::Joined);
    }

    /// What a join request to `receiver` has to include, so that an unrelated cluster can reject it.
    #[doc(hidden)]
    #[must_use]
    pub fn origin(&self, receiver: &Address) -> Option<Origin> {
        // The roster keeps other clusters out.
        self.witnessed.is_none().then(|| self.joining.origin(receiver, &self.cx))?
    }

    /// Tells an idle node which members the previous instance in its process has known. Another cluster may have one of
    /// their addresses by the time that it rejoins.
    #[doc(hidden)]
    pub fn remember_members(&mut self, members: &[Member]) {
        debug_assert_eq!(self.cx.phase, Phase::Idle);
        for member in members.iter().filter(|member| member.address != self.cx.table.me().member().address) {
            self.joining.remember(member);
        }
    }

    /// Reports the node of this cluster that has answered a join request. It may end before any table lists it, and
    /// another cluster may then get its address.
    #[doc(hidden)]
    pub fn note_responder(&mut self, address: &Address, node: MemberId) {
        self.joining.record_contact(address, node);
    }

    /// Whether a seed of this node is not known to be the node itself.
    #[doc(hidden)]
    #[must_use]
    pub fn has_other_seeds(&self) -> bool {
        self.witnessed.is_none() && self.joining.has_other_seeds(&self.cx)
    }

    /// Whether a join request comes from an unrelated cluster. The driver then rejects it, instead of passing it on.
    #[doc(hidden)]
    #[must_use]
    pub fn is_stranger(&self, sender: MemberId, origin: &Origin) -> bool {
        self.witnessed.is_none() && !self.joining.is_related(sender, origin, &self.cx)
    }

    pub(super) fn join_requested(&mut self, request: RequestId, joiner: &Record) {
        self.heard();
        if self.cx.phase == Phase::Joining && self.witnessed.is_none() {
            self.joining.asked_by(joiner, &mut self.cx);
        }

        if joiner.stage() >= Stage::Up && self.cx.table.get(joiner.id()).is_none() {
            self.lease.met_cluster();
        }

        let deferred = self.witness_refusal(joiner);
        let Self { cx, joining, partition, tombstones, .. } = self;
        let refusal = (Admission { cx, joining, partition, tombstones }).refusal(joiner).or(deferred);
        let answer = match refusal.or_else(|| self.prepare_merge(joiner)) {
            Some(refusal) => refusal,
            None => {
                self.check_address(joiner);
                self.merge_update(&Arc::new(joiner.own_part()), None);
                let known = self.cx.table.records().filter(|record| record.status() != MemberStatus::Removed);
                JoinAnswer::Accepted { records: known.cloned().collect() }
            }
        };

        let accepted = matches!(answer, JoinAnswer::Accepted { .. });
        self.cx.out.effect(Effect::AnswerJoin { request, answer });
        if accepted {
            // The joiner may belong to a lost part of the cluster, which should get this part's updates immediately.
            self.cx.send(joiner.id(), Body::Ping { sequence: ProbeSequence::POLL });
        }
    }

    /// Applies a record about this node: refutes a suspicion, or stops if it was declared dead.
    pub(super) fn merge_own_record(&mut self, record: &Record) -> bool {
        let me = Arc::clone(self.cx.table.me());
        if me.stage() == Stage::Removed {
            return false;
        }
        let Some(heard) = me.merged(record) else { return false };

        match heard.status() {
            MemberStatus::Dead => self.declared_dead(heard.accusers().first().copied().unwrap_or(me.id())),
            MemberStatus::Suspect => {
                self.set_own_record(me.rewritten(me.stage(), heard.incarnation()));
                // Others could not reach this node, because of a local fault or a partition.
                self.detector.degrade_health(1);
                self.partition.alert(&mut self.cx);
                self.lease.suspected(&self.detector, &mut self.cx);
                self.cx.out.event(Event::SuspicionRefuted { member: me.id() });
            }
            // An incarnation unknown to this node; advance past it.
            _ => self.set_own_record(me.rewritten(me.stage(), heard.incarnation())),
        }
        true
    }

    pub(super) fn declared_dead(&mut self, by: MemberId) {
        if self.cx.phase == Phase::Joining {
            self.progress(self.joining.not_reached(&self.cx));
            return;
        }
        let me = self.cx.table.me().claimed(Verdict::Dead, by);
        let from = self.me().status();
        self.cx.table.set_own_record(me);
        self.emit_status_change(self.cx.me(), Some(from));
        self.cx.out.event(Event::Evicted { by });
        self.stop();
    }

    pub(super) fn fence(&mut self, fence: Fence) {
        self.stop();
        self.cx.out.event(Event::Fenced(fence));
    }

    /// Announces that this node is leaving.
    pub(super) fn leave(&mut self) {
        let joining = self.cx.phase == Phase::Joining;
        if joining || self.cx.phase == Phase::Up {
            self.joining.end(&mut self.cx);
            self.cx.phase = Phase::Leaving;
            self.partition.leave(self.cx.me());
            self.cx.timers.cancel(Task::Confirm);
            // Clients get the topology from this node, which may be gone before the window ends.
            self.cx.timers.cancel(Task::Topology);
            self.advance(Stage::Leaving);
            self.announce_stage();
        }
        // A node that has not joined has nothing to drain.
        if joining {
            self.drained();
        }
    }

    /// Announces that no grains run here any more, so that other members may activate them.
    pub(super) fn drained(&mut self) {
        if self.cx.phase == Phase::Leaving && self.me().stage() == Stage::Leaving {
            if let Some(witnessed) = &mut self.witnessed
                && !witnessed.witness.leave(&self.cx)
            {
                self.stop();
                self.cx.out.event(Event::Left);
                return;
            }
            self.cx.timers.cancel(Task::Probe);
            self.cx.timers.cancel(Task::Contact);
            self.cx.timers.cancel(Task::Lease);
            self.advance(Stage::Removed);
            self.announce_stage();
            self.cx.timers.schedule(Task::Linger, self.cx.now + self.cx.config.leave_linger);
        }
    }

    /// Sends this node's new stage directly to every member, because gossip would take several rounds.
    pub(super) fn announce_stage(&mut self) {
        let members: Vec<_> = self.cx.table.live().map(|record| record.id()).collect();
        for to in members {
            let me = Arc::clone(self.cx.table.me());
            self.cx.send_with(to, Body::Gossip, [me].into());
        }
    }

    /// Moves this node to a later stage.
    fn advance(&mut self, stage: Stage) {
        let me = Arc::clone(self.cx.table.me());
        self.set_own_record(me.rewritten(stage, me.incarnation()));
        self.emit_status_change(me.id(), Some(me.status()));
    }

    pub(super) fn set_own_record(&mut self, me: Record) {
        self.changed = true;
        self.cx.broadcasts.add(me.id(), UpdateKind::Ordinary);
        self.cx.table.set_own_record(me);
    }

    pub(super) fn stop(&mut self) {
        self.cx.phase = Phase::Stopped;
        self.cx.timers.clear();
        self.cx.broadcasts = BroadcastQueue::default();
        self.suspicions.clear();
    }
}
