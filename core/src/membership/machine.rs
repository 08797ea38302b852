//! The [`Membership`] state machine: its state, its queries, and the dispatch of inputs.

mod anti_entropy;
mod lifecycle;
mod merges;
mod receive;
mod tasks;
mod updates;
mod warm_up;
mod witnessed;

use alloc::vec::Vec;
use core::mem;

use gristmill_messages::{Incarnation, MemberId};
use rand::RngExt;

use super::config::Config;
use super::context::broadcast_queue::BroadcastQueue;
use super::context::{Context, Phase, Task};
use super::detector::Detector;
use super::detector::isolation::Isolation;
use super::detector::suspicion::{Explanation, Suspicions};
use super::detector::tombstones::Tombstones;
use super::internal::{InternalEffect, InternalEvent, InternalInput, MembershipOut};
use super::join::Joining;
use super::partition::Partition;
use super::partition::lease::{Lease, awaits_merge};
use super::protocol::event::{Event, Quarantine};
use super::protocol::message::{Effect, Input, JoinAnswer};
use super::protocol::stats::Stats;
use super::table::TableDigest;
use super::table::record::{Record, Stage};
use super::witness::uses_witness;
use crate::member::{Member, MemberStatus};
use crate::outbox::Outbox;
use crate::time::Timestamp;
use crate::topology::{Topology, TopologyUpdated};
use anti_entropy::AntiEntropy;
use warm_up::WarmUp;
use witnessed::Witnessed;

/// The membership state machine of one node. See the [module](crate::membership).
#[derive(Debug)]
pub struct Membership {
    pub(super) cx: Context,
    joining: Joining,
    pub(super) detector: Detector,
    suspicions: Suspicions,
    pub(super) partition: Partition,
    lease: Lease,
    anti_entropy: AntiEntropy,
    isolation: Isolation,
    tombstones: Tombstones,
    warm_up: WarmUp,
    /// Set if this node uses the witness.
    witnessed: Option<Witnessed>,
    /// The active or quarantined members may have changed since the last [`Event::TopologyChanged`].
    changed: bool,
    /// The next topology is published as [`InternalEvent::ClustersMerged`].
    has_merged: bool,
    /// Set if this process was running when its cluster was formed, until a merge.
    formed_at: Option<Timestamp>,
}

impl Membership {
    /// The expected number of members that volunteer for a task that any of them could do: probing another member's
    /// suspect, or contacting the addresses of lost members.
    const VOLUNTEERS: u32 = 6;

    /// Creates an idle node. `config` must pass [`Config::validate`]; `me.id` must be new for each process and each
    /// state machine; `seed` is random and determines the probe order and the gossip targets.
    #[must_use]
    pub fn new(config: Config, me: Member, seed: u64) -> Self {
        debug_assert_eq!(config.validate(), Ok(()));
        let witnessed = uses_witness(&me).then(Witnessed::default);
        let me = Record::new(me, Incarnation::default(), Stage::Joining);
        Self {
            cx: Context { is_witness_in_charge: witnessed.is_some(), ..Context::new(config, me, seed) },
            witnessed,
            joining: Joining::default(),
            detector: Detector::default(),
            suspicions: Suspicions::default(),
            partition: Partition::default(),
            lease: Lease::default(),
            anti_entropy: AntiEntropy::default(),
            isolation: Isolation::default(),
            tombstones: Tombstones::default(),
            warm_up: WarmUp::default(),
            changed: false,
            has_merged: false,
            formed_at: None,
        }
    }

    /// Processes one input.
    pub fn handle(&mut self, now: Timestamp, input: Input, out: &mut Outbox<Effect, Event>) {
        let mut internal = Outbox::new();
        self.handle_internal(now, input.into(), &mut internal);

        for effect in internal.drain_effects() {
            match effect {
                InternalEffect::Public(effect) => out.effect(effect),
                // The public API has no witness.
                InternalEffect::StartOperation(_) => {}
            }
        }
        for event in internal.drain_events() {
            match event {
                InternalEvent::Public(event) => out.event(event),
                InternalEvent::ClustersMerged => out.event(Event::TopologyChanged),
            }
        }
    }

    /// Like [`handle`](Self::handle), with the [complete enums](super::internal).
    #[doc(hidden)]
    pub fn handle_internal(&mut self, now: Timestamp, input: InternalInput, out: &mut MembershipOut) {
        self.cx.now = now;
        self.cx.may_be_forgotten = self.may_be_forgotten(now);
        let needs_lease = !self.cx.is_witness_in_charge && self.cx.may_run_grains();
        let has_expired = needs_lease && self.lease.check_expiry(&self.partition, &self.detector, &mut self.cx);
        self.cx.may_be_evicted = has_expired || self.cx.may_be_forgotten;

        match input {
            InternalInput::Public(input) => self.input(input),
            InternalInput::PeerDeparts(member) => self.peer_departs(member),
            InternalInput::OperationCompleted(_) if self.cx.phase == Phase::Stopped => return,
            InternalInput::OperationCompleted(outcome) => self.apply_outcome(outcome),
        }
        self.let_witness_take_charge();
        self.announce_due_kinds();

        self.request_operation(out);
        self.flush(out);
        self.publish_topology(out);
        self.set_timer(out);

        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Declares that grains of this node have state that exists nowhere else. While the witness is in charge, the node
    /// then stays paused until it regains its lease or learns of its eviction. Otherwise, it stops if a new cluster
    /// contacts it after a stall.
    #[doc(hidden)]
    pub const fn keep_memory(&mut self) {
        self.cx.keeps_memory = true;
    }

    /// Declares that only a merge can show that another cluster has run this node's grains. After a stall, the node
    /// then [waits](Self::awaits_merge) for one.
    #[doc(hidden)]
    pub const fn run_without_storage(&mut self) {
        self.cx.lacks_storage = true;
    }

    /// Whether this node withholds its lease after a stall, so that it has started no turn since.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_merge(&self) -> bool {
        awaits_merge(&self.cx)
    }

    /// Reports that a seed accepts connections but does not answer in time. This happens when many nodes start at once,
    /// and extends the wait beyond the [`join_timeout`](Config::join_timeout).
    pub fn seed_is_busy(&mut self, now: Timestamp) {
        self.joining.busy(now, &self.cx.config);
    }

    /// All known records, including dead and removed members. This node's own record comes first.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.cx.table.records().map(|record| &**record)
    }

    /// The status of one member, if it is known.
    #[must_use]
    pub fn status(&self, member: MemberId) -> Option<MemberStatus> {
        self.cx.table.get(member).map(|record| record.status())
    }

    /// The members that own keys, sorted by id: those that are up, including suspects.
    #[must_use]
    pub fn active(&self) -> Vec<Member> {
        let active = self.records().filter(|record| record.is_active());
        let mut members: Vec<_> = active.map(|record| record.member().clone()).collect();
        members.sort_unstable_by_key(|member| member.id);
        members
    }

    /// The members that are leaving and may still run grains, sorted by id, including suspects.
    #[must_use]
    pub fn leaving(&self) -> Vec<Member> {
        let leaving = self.records().filter(|record| record.stage() == Stage::Leaving && !record.is_gone());
        let mut members: Vec<_> = leaving.map(|record| record.member().clone()).collect();
        members.sort_unstable_by_key(|member| member.id);
        members
    }

    /// The successor of the topology `last`; `None` if nothing has changed.
    #[must_use]
    pub fn topology_after(&self, last: &Topology, now: Timestamp) -> Option<TopologyUpdated> {
        let blocked = self.quarantined().into_iter().map(|quarantine| quarantine.member.id).collect();
        last.updated(self.active(), self.leaving(), blocked, now)
    }

    /// The dead members whose ids are blocked, sorted by id.
    #[must_use]
    pub fn quarantined(&self) -> Vec<Quarantine> {
        self.tombstones.quarantined(&self.cx)
    }

    /// The current or most recent suspicion of a member, if it is still remembered.
    #[must_use]
    pub fn explain(&self, member: MemberId) -> Option<&Explanation> {
        self.suspicions.explain(member)
    }

    /// The protocol's counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let active = || self.records().filter(|record| record.is_active()).count();
        let settled = if self.cx.is_witness_in_charge { active() } else { self.partition.settled() };
        Stats { health: self.detector.health(), settled, ..self.cx.stats }
    }

    /// Whether this node hears from no other member: [`Event::Isolated`].
    #[must_use]
    pub const fn is_isolated(&self) -> bool {
        self.isolation.is_isolated()
    }

    /// The time, on this node's clock, until which no other member can have declared it dead. After that time the node
    /// must not start new work until the lease is renewed. `None` unless the node is up or leaving.
    #[must_use]
    pub fn lease(&self) -> Option<Timestamp> {
        if !matches!(self.cx.phase, Phase::Up | Phase::Leaving) {
            return None;
        }
        Some(match &self.witnessed {
            None if self.awaits_merge() => self.lease.until().min(self.cx.now),
            None => self.lease.until(),
            Some(Witnessed { witness, .. }) if self.cx.is_witness_in_charge => witness.lease(),
            Some(Witnessed { witness, .. }) => witness.lease().min(self.lease.until()),
        })
    }

    /// Whether this node may have been dead for so long that others have forgotten it. Until that is resolved it must
    /// not send join requests, because the others would treat it as a new member.
    #[must_use]
    pub fn may_be_forgotten(&self, now: Timestamp) -> bool {
        // The roster keeps an evicted node out for good.
        !self.cx.is_witness_in_charge
            && self.lease().is_some_and(|ended_at| now.since(ended_at) >= self.cx.config.quarantine_ttl)
    }

    /// This node's own record.
    #[must_use]
    pub fn me(&self) -> &Record {
        self.cx.table.me()
    }

    /// The digest of the table. Nodes whose tables agree have equal digests.
    #[must_use]
    pub fn digest(&self) -> TableDigest {
        self.cx.table.digest()
    }

    /// The lifecycle phase of this node.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.cx.phase
    }

    /// Drops all pending broadcasts and marks all members as settled, for simulations that start from a long-running
    /// cluster.
    pub fn assume_settled(&mut self) {
        self.cx.broadcasts = BroadcastQueue::default();
        self.partition.assume_settled();
        self.has_merged = false;
    }

    /// Panics if the state is inconsistent. `handle` calls it in debug builds.
    #[allow(clippy::missing_panics_doc)] // the summary says it
    pub fn check_invariants(&self) {
        let cx = &self.cx;
        cx.table.check_invariants();
        let stage_fits = match cx.phase {
            Phase::Idle | Phase::Joining => self.me().stage() == Stage::Joining,
            Phase::Up => self.me().stage() == Stage::Up,
            Phase::Leaving => self.me().stage() >= Stage::Leaving,
            Phase::Stopped => cx.broadcasts.is_empty() && cx.timers.is_empty(),
        };
        assert!(stage_fits, "{:?} does not fit {:?}", self.me(), cx.phase);
        if cx.phase == Phase::Stopped {
            return;
        }
        assert_eq!(self.me().claim(), None, "a running node has refuted every claim");
        for record in cx.table.others() {
            let id = record.id();
            let is_suspect = record.status() == MemberStatus::Suspect;
            let ends = cx.timers.deadline(Task::Suspicion(id)).is_some();
            assert!(ends == is_suspect && self.suspicions.contains(id) == is_suspect, "suspicions end: {record:?}");
            let expires = cx.timers.deadline(Task::Expire(id)).is_some();
            assert_eq!(expires, record.is_gone(), "members that are gone are forgotten: {record:?}");
        }
        assert!(cx.broadcasts.members().all(|id| cx.table.get(id).is_some()), "broadcasts are about known members");
        self.detector.check_invariants(cx);
        self.tombstones.check_invariants(cx);
    }

    fn input(&mut self, input: Input) {
        match (self.cx.phase, input) {
            (Phase::Idle, Input::Start { seeds } | Input::Return { through: seeds, .. })
                if self.witnessed.is_some() =>
            {
                self.begin();
                self.start_with_witness(seeds);
            }
            (Phase::Idle, Input::Start { seeds }) => {
                self.begin();
                let progress = self.joining.start(seeds, &mut self.cx);
                self.progress(progress);
            }
            (Phase::Idle, Input::Return { through, was, members }) => {
                self.begin();
                self.joining.restart(through, was, members, &mut self.cx);
            }
            // A timer may still be pending when the machine stops.
            (Phase::Idle | Phase::Stopped, Input::Timer(_)) => {}
            (phase @ (Phase::Idle | Phase::Stopped), input) => {
                self.cx.out.event(Event::NotStarted);
                if let Input::JoinRequested { request, .. } = input {
                    let idle = phase == Phase::Idle;
                    let answer = if idle { JoinAnswer::NotReady } else { JoinAnswer::ShuttingDown };
                    self.cx.out.effect(Effect::AnswerJoin { request, answer });
                }
            }
            // A second start changes nothing.
            (_, Input::Start { .. } | Input::Return { .. }) => {}
            // The roster lists all members.
            (_, Input::Discovered { .. }) if self.witnessed.is_some() => {}
            (_, Input::Discovered { addresses }) => self.joining.discovered(addresses, &mut self.cx),
            (_, Input::JoinAnswered { address, answer }) => self.join_answered(&address, answer),
            (_, Input::JoinRequested { request, joiner }) => self.join_requested(request, &joiner),
            (_, Input::Received { from, message }) => self.received(from, message),
            (_, Input::SendFailed { member, failure }) => self.send_failed(member, failure),
            (_, Input::Timer(epoch)) => {
                if self.cx.timers.fired(epoch) {
                    self.run_due_tasks();
                }
            }
            (_, Input::Leave) => self.leave(),
            (_, Input::Drained) => self.drained(),
        }
    }

    /// Passes on what the parts of the machine have emitted during this input.
    fn flush(&mut self, out: &mut MembershipOut) {
        let mut emitted = mem::take(&mut self.cx.out);
        for effect in emitted.drain_effects() {
            if !self.withholds_farewell(&effect) {
                out.effect(effect.into());
            }
        }
        for event in emitted.drain_events() {
            out.event(event.into());
        }
    }

    /// Schedules a round of gossip if updates are pending, and sets the timer for the earliest task.
    fn set_timer(&mut self, out: &mut MembershipOut) {
        let cx = &mut self.cx;
        if !cx.broadcasts.is_empty() && cx.timers.deadline(Task::Gossip).is_none() {
            cx.timers.schedule(Task::Gossip, cx.now + cx.config.gossip_interval);
        }
        if let Some(timer) = cx.timers.arm(cx.now) {
            out.effect(Effect::SetTimer(timer).into());
        }
    }

    fn volunteers(&mut self) -> bool {
        let size = u32::try_from(self.cx.table.size()).unwrap_or(u32::MAX);
        self.cx.rng.random_ratio(size.min(Self::VOLUNTEERS), size)
    }
}
