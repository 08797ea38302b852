//! The state that all parts of the machine share, and the sending of messages.

pub(super) mod broadcast_queue;
mod timer_queue;

use alloc::sync::Arc;
use alloc::vec::Vec;

use gristmill_messages::MemberId;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::config::Config;
use super::protocol::event::Event;
use super::protocol::message::{Body, Effect, Message, ProbeSequence};
use super::protocol::stats::Stats;
use super::table::MemberTable;
use super::table::record::{Record, Stage};
use crate::outbox::Outbox;
use crate::time::Timestamp;
use broadcast_queue::BroadcastQueue;
use timer_queue::TimerQueue;

/// The lifecycle phase of this node. A stopped machine cannot be restarted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// Not started yet.
    Idle,
    /// Contacting the seeds.
    Joining,
    /// A full member.
    Up,
    /// Draining, then gossiping that it has left.
    Leaving,
    /// Left, fenced, declared dead, or never joined.
    Stopped,
}

/// A scheduled task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    ProbeTimeout(ProbeSequence),
    ProbeEnd(ProbeSequence),
    RelayTimeout(ProbeSequence),
    Suspicion(MemberId),
    /// The next step in expiring a member that is gone.
    Expire(MemberId),
    Probe,
    Watch,
    /// Asks all members to confirm that they have the same view.
    Confirm,
    Lease,
    /// The end of the pause after a stall, in which a member without a storage backend waits for a merge.
    Resume,
    Gossip,
    /// The end of the window in which topology changes are batched.
    Topology,
    JoinRetry,
    JoinDeadline,
    Form,
    Contact,
    /// Reads the roster of the witness.
    Witness,
    /// A motion or its verdict may be due.
    Motion,
    Linger,
    /// The end of the warm-up.
    WarmUp,
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) now: Timestamp,
    pub(super) phase: Phase,
    /// Grains of this node have state that exists nowhere else.
    pub(super) keeps_memory: bool,
    /// See [`Membership::run_without_storage`](super::Membership::run_without_storage).
    pub(super) lacks_storage: bool,
    /// The lease of the majority rules has expired, so this node must not merge with another cluster.
    pub(super) may_be_evicted: bool,
    /// This node may have been dead for so long that others have forgotten it. It must not introduce itself again.
    pub(super) may_be_forgotten: bool,
    /// All members use the witness, so the majority rules do not apply.
    pub(super) is_witness_in_charge: bool,
    pub(super) table: MemberTable,
    pub(super) broadcasts: BroadcastQueue,
    pub(super) timers: TimerQueue<Task>,
    pub(super) stats: Stats,
    pub(super) rng: Xoshiro256PlusPlus,
    /// The public effects and events of the current input.
    pub(super) out: Outbox<Effect, Event>,
}

impl Context {
    pub(super) fn new(config: Config, me: Record, seed: u64) -> Self {
        Self {
            now: Timestamp::ZERO,
            phase: Phase::Idle,
            keeps_memory: false,
            lacks_storage: false,
            may_be_evicted: false,
            may_be_forgotten: false,
            is_witness_in_charge: false,
            table: MemberTable::new(me, config.max_members),
            broadcasts: BroadcastQueue::default(),
            timers: TimerQueue::new(),
            stats: Stats::default(),
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            out: Outbox::new(),
            config,
        }
    }

    pub(super) fn me(&self) -> MemberId {
        self.table.me().id()
    }

    /// Whether this node may run grains. A leaving node does until it is drained.
    pub(super) fn may_run_grains(&self) -> bool {
        matches!(self.phase, Phase::Up | Phase::Leaving) && self.table.me().stage() < Stage::Removed
    }

    /// Sends to a member that is neither dead nor removed, piggybacking as many updates as fit.
    pub(super) fn send(&mut self, to: MemberId, body: Body) {
        let updates = self.updates_for(to, &body);
        self.send_with(to, body, updates);
    }

    /// Omits the record that would introduce a node that [may be forgotten](Self::may_be_forgotten) as a new member.
    pub(super) fn send_with(&mut self, to: MemberId, body: Body, mut updates: Vec<Arc<Record>>) {
        if self.may_be_forgotten && !updates.is_empty() {
            updates.retain(|record| record.id() != self.me() || record.is_gone());
            // These only carry updates. Without any, the second would confirm a view.
            if updates.is_empty() && matches!(body, Body::Gossip | Body::Sync { complete: 0 }) {
                return;
            }
        }
        if let Some(record) = self.table.get_live(to) {
            let address = record.member().address.clone();
            let message = Message { updates, digest: self.table.digest(), body };
            self.out.effect(Effect::Send { to, address, message });
        }
    }

    /// Notifies a member that it was declared dead. It may still be running, cut off from gossip.
    pub(super) fn notify_dead(&mut self, dead: &Arc<Record>) {
        let to = dead.id();
        let address = dead.member().address.clone();
        let message = Message { updates: [Arc::clone(dead)].into(), digest: self.table.digest(), body: Body::Gossip };
        self.out.effect(Effect::Send { to, address, message });
    }

    /// Sends pending updates to a few random members.
    pub(super) fn gossip(&mut self) {
        for to in self.random_members(self.config.gossip_fanout, |_| true) {
            let updates = self.updates_for(to, &Body::Gossip);
            if !updates.is_empty() {
                self.send_with(to, Body::Gossip, updates);
            }
        }
    }

    /// Up to `count` random live members that satisfy `chosen`.
    pub(super) fn random_members(&mut self, count: usize, chosen: impl Fn(&Record) -> bool) -> Vec<MemberId> {
        let others = self.table.others();
        let fits = |record: &&Arc<Record>| !record.is_gone() && chosen(record);
        if others.len() > 16 * count {
            // Sample a large table, because a full scan would cost more than the message.
            let mut ids: Vec<_> = (0..4 * count)
                .filter_map(|_| others.get(self.rng.random_range(0..others.len())).filter(fits))
                .map(|record| record.id())
                .collect();
            ids.sort_unstable();
            ids.dedup();
            ids.shuffle(&mut self.rng);
            ids.truncate(count);
            return ids;
        }
        let mut ids: Vec<_> = others.iter().filter(fits).map(|record| record.id()).collect();
        ids.partial_shuffle(&mut self.rng, count).0.to_vec()
    }

    /// Selects the updates to piggyback. A claim about the receiver comes first, so that it can refute immediately.
    fn updates_for(&mut self, to: MemberId, body: &Body) -> Vec<Arc<Record>> {
        let me = self.me();
        let mut ids = Vec::new();
        if self.table.get(to).is_some_and(|record| record.claim().is_some()) {
            ids.push(to);
        }
        match *body {
            Body::Ping { .. } | Body::Compare { .. } => ids.push(me),
            Body::PingRequest { target, .. } | Body::PingReport { target, .. } => ids.push(target),
            // A leaving member includes its own record in every ack.
            Body::PingAck { .. } if self.phase == Phase::Leaving => ids.push(me),
            Body::PingAck { .. } | Body::Gossip | Body::Sync { .. } => {}
        }

        // Polls go to members that may be cut off, so piggybacked updates would waste their retransmissions.
        let is_poll = matches!(body, Body::Ping { sequence: ProbeSequence::POLL });
        if !is_poll {
            let room = self.config.max_updates_per_message.saturating_sub(ids.len());
            let retransmits = self.config.retransmits(self.table.size());
            ids.extend(self.broadcasts.pick(room, retransmits, &ids));
        }

        ids.iter().filter_map(|id| self.table.get(*id)).cloned().collect()
    }
}
