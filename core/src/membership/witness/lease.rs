//! The lease of a member that uses the witness. Either of two things renews it:
//!
//! - A read that lists the member and shows no motion against it, from the beginning of that read.
//! - Acks from every node that could have moved against it, from the time of the ping. A mover does not answer those
//!   that it names, so these acks prove the same as the read. They keep the cluster running during an outage.
//!
//! A node stops being required only by its own farewell, or by a read that renews the lease and does not list it.
//! Gossip is not enough: a mover that has since left or died may have evicted this member first.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use gristmill_messages::MemberId;

use super::roster::Roster;
use crate::membership::context::Context;
use crate::membership::detector::Detector;
use crate::membership::protocol::message::ProbeSequence;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct WitnessLease {
    until: Timestamp,
    /// The end of the lease from the last read.
    read_until: Timestamp,
    /// The nodes whose acks are required, and when this node learned of each.
    required: BTreeMap<MemberId, Timestamp>,
    /// The mover of a motion against this node. Its acks are required too, although a challenger may be unknown.
    accuser: Option<MemberId>,
    /// The time of the latest ping that each member has acknowledged.
    acked: BTreeMap<MemberId, Timestamp>,
    /// The recent rounds of pings, oldest first.
    rounds: VecDeque<PingRound>,
    /// The end of a stall during which the whole cluster may have been replaced. Acks renew nothing until the backend
    /// has been tried again.
    stalled_until: Option<Timestamp>,
}

#[derive(Debug)]
struct PingRound {
    /// The last ping before the round.
    after: ProbeSequence,
    sent_at: Timestamp,
}

impl WitnessLease {
    /// Acks for earlier rounds are too old to matter.
    const MAX_ROUNDS: usize = 8;

    pub(super) const fn until(&self) -> Timestamp {
        self.until
    }

    pub(super) fn require(&mut self, node: MemberId, cx: &Context) {
        if self.required.len() < cx.config.max_members {
            self.required.entry(node).or_insert(cx.now);
        }
    }

    pub(super) fn release(&mut self, member: MemberId) {
        self.required.remove(&member);
        self.accuser.take_if(|accuser| *accuser == member);
    }

    /// The nodes that were removed from the roster: this node knew them before it began to read it.
    pub(super) fn unlisted(&self, roster: &Roster, began: Timestamp) -> impl Iterator<Item = MemberId> {
        self.required.iter().filter(move |(node, met)| **met < began && !roster.lists(**node)).map(|(node, _)| *node)
    }

    /// Renews the lease from a roster that lists this node, unless a motion names it.
    pub(super) fn observe(&mut self, roster: &Roster, began: Timestamp, cx: &Context) {
        self.accuser = roster.motion.as_ref().filter(|_| roster.accuses(cx.me())).map(|motion| motion.by);
        if self.accuser.is_some() {
            return;
        }
        self.read_until = began + cx.config.witness_lease();
        self.until = self.until.max(self.read_until);
        for node in self.unlisted(roster, began).collect::<Vec<_>>() {
            self.required.remove(&node);
        }
        self.acked.retain(|member, _| cx.table.get_live(*member).is_some());
    }

    pub(super) const fn stalled(&mut self, now: Timestamp) {
        self.stalled_until = Some(now);
    }

    pub(super) fn operation_ended(&mut self, began: Timestamp) {
        self.stalled_until.take_if(|until| *until <= began);
    }

    /// Whether the last read is overdue, so that acks have to renew the lease.
    pub(super) fn is_running_out(&self, cx: &Context) -> bool {
        self.read_until.since(cx.now) < cx.config.witness_lease() / 2
    }

    pub(super) fn ping_all(&mut self, detector: &mut Detector, cx: &mut Context) {
        if self.rounds.len() == Self::MAX_ROUNDS {
            self.rounds.pop_front();
        }
        self.rounds.push_back(PingRound { after: detector.last(), sent_at: cx.now });
        for member in cx.table.live().map(|record| record.id()).collect::<Vec<_>>() {
            detector.ping(member, cx);
        }
        self.renew_from_acks(cx);
    }

    pub(super) fn acknowledged(&mut self, from: MemberId, ping: ProbeSequence, cx: &Context) {
        if let Some(PingRound { sent_at, .. }) = self.rounds.iter().rev().find(|round| round.after < ping) {
            let acked = self.acked.entry(from).or_default();
            if *sent_at > *acked {
                *acked = *sent_at;
                self.renew_from_acks(cx);
            }
        }
    }

    /// Whether the member has acknowledged a ping that was sent at this time or later.
    pub(super) fn has_acked(&self, member: MemberId, since: Timestamp) -> bool {
        self.acked.get(&member).is_some_and(|sent_at| *sent_at >= since)
    }

    /// The required nodes without an ack that could still renew the lease.
    pub(super) fn silent(&self, cx: &Context) -> impl Iterator<Item = MemberId> {
        let is_recent = |sent_at: &Timestamp| cx.now.since(*sent_at) < cx.config.witness_lease();
        self.required.keys().copied().filter(move |node| !self.acked.get(node).is_some_and(is_recent))
    }

    fn renew_from_acks(&mut self, cx: &Context) {
        if self.stalled_until.is_some() {
            return;
        }
        let Some(last_round) = self.rounds.back() else { return };

        let mut oldest = last_round.sent_at;
        for node in self.required.keys().chain(&self.accuser) {
            let Some(sent_at) = self.acked.get(node) else { return };
            oldest = oldest.min(*sent_at);
        }
        self.until = self.until.max(oldest + cx.config.witness_lease());
    }
}
