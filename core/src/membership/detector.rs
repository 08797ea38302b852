//! The failure detector: probes members round-robin, first directly, then indirectly through helpers.
//!
//! SWIM (DSN 2002), section 3.1: a member that misses a ping is probed indirectly before it is suspected. Lifeguard
//! (arXiv 1707.00788), section IV-A: a node whose probes fail slows its probing down.
//!
//! A refused connection is stronger evidence than a timeout, because the host is up and the process is not. A firewall
//! can also refuse connections, so two members must observe it.

mod breaker;
pub(super) mod isolation;
pub(super) mod suspicion;
pub(super) mod tombstones;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use gristmill_messages::{Incarnation, MemberId};

use super::context::{Context, Task};
use super::protocol::event::{Evidence, QuarantineReason};
use super::protocol::message::{Body, PingOutcome, ProbeSequence};
use super::table::record::{Record, Stage};
use crate::member::MemberStatus;
use crate::time::Timestamp;

/// The conclusion that the detector draws from a probe or a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// An indirect probe reached the member.
    Reached(MemberId),
    Suspect(MemberId, Evidence),
    Dead(MemberId, QuarantineReason),
}

#[derive(Debug)]
struct Probe {
    member: MemberId,
    /// The member's incarnation when the probe started.
    version: Incarnation,
    started: Timestamp,
    /// Helpers that have not reported yet; `None` during the direct phase.
    helpers: Option<Vec<MemberId>>,
}

/// A ping sent on behalf of another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Relay {
    pub(super) target: MemberId,
    pub(super) origin: MemberId,
    /// The origin's sequence number.
    pub(super) sequence: ProbeSequence,
}

/// The latest connection refusals by a member's host.
#[derive(Debug, Default)]
struct Refusals {
    by_me: Option<Timestamp>,
    by_another: Option<Timestamp>,
    /// Another member has reached it, so the fault is on the path from this node.
    reached_by_others: bool,
}

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// The last member that was probed in round-robin order.
    cursor: Option<MemberId>,
    urgent: VecDeque<MemberId>,
    was_urgent: bool,
    /// The members that pinged this node recently, and when.
    heard: VecDeque<(MemberId, Timestamp)>,
    probes: BTreeMap<ProbeSequence, Probe>,
    relays: BTreeMap<ProbeSequence, Relay>,
    refusals: BTreeMap<MemberId, Refusals>,
    last: ProbeSequence,
    /// Lifeguard's local health multiplier; 0 is healthy.
    health: u32,
}

impl Detector {
    /// Lifeguard's maximum.
    const MAX_HEALTH_SCORE: u32 = 8;
    /// Beyond this limit, members wait for their round-robin turn.
    const MAX_URGENT: usize = 32;
    /// The capacity of `heard`.
    const MAX_HEARD: usize = 8;
    /// The number of probe intervals for which an entry stays in `heard`.
    const HEARD_TTL_INTERVALS: u32 = 4;
    /// Beyond this limit, requests for indirect probes are ignored.
    const MAX_RELAYS: usize = 256;
    /// The number of probe intervals for which a refusal counts as evidence.
    const REFUSAL_TTL_INTERVALS: u32 = 5;

    pub(super) const fn health(&self) -> u32 {
        self.health
    }

    /// The sequence number of the latest ping.
    pub(super) const fn last(&self) -> ProbeSequence {
        self.last
    }

    /// Pings a member outside the probe cycle. A missing ack has no effect.
    pub(super) fn ping(&mut self, member: MemberId, cx: &mut Context) {
        self.last = self.last.next();
        cx.send(member, Body::Ping { sequence: self.last });
    }

    pub(super) fn degrade_health(&mut self, by: u32) {
        self.health = self.health.saturating_add(by).min(Self::MAX_HEALTH_SCORE);
    }

    fn scaled(&self, time: Duration) -> Duration {
        time.saturating_mul(1 + self.health)
    }

    /// Schedules a member to be probed before the others.
    pub(super) fn prioritize(&mut self, member: MemberId) {
        if self.urgent.len() < Self::MAX_URGENT && !self.urgent.contains(&member) {
            self.urgent.push_back(member);
        }
    }

    /// Records a ping from a member. That member is alive, so others are probed first, which detects a crash in a small
    /// cluster sooner.
    pub(super) fn heard(&mut self, member: MemberId, cx: &Context) {
        let ttl = cx.config.probe_interval * Self::HEARD_TTL_INTERVALS;
        self.heard.retain(|(id, at)| *id != member && cx.now.since(*at) < ttl);
        self.heard.push_back((member, cx.now));
        // Always probe at least half of the members, because a ping proves only one direction.
        while self.heard.len() > Self::MAX_HEARD.min(cx.table.size() / 2) {
            self.heard.pop_front();
        }
    }

    /// Probes the next member. Urgent members come first, but at least every second probe is round-robin, so that
    /// unreachable members cannot starve the others.
    pub(super) fn probe_next(&mut self, cx: &mut Context) {
        cx.timers.schedule(Task::Probe, cx.now + self.scaled(cx.config.probe_interval));

        let urgent = if self.was_urgent { None } else { self.next_urgent(cx) };
        self.was_urgent = urgent.is_some();
        if let Some(member) = urgent.or_else(|| self.next_round_robin(cx)) {
            self.probe(member, cx);
        }
    }

    fn next_urgent(&mut self, cx: &Context) -> Option<MemberId> {
        while let Some(member) = self.urgent.pop_front() {
            if cx.table.get_live(member).is_some() {
                return Some(member);
            }
        }
        None
    }

    /// Advances the cursor, skipping the members that have pinged this node recently.
    fn next_round_robin(&mut self, cx: &mut Context) -> Option<MemberId> {
        if self.cursor.is_none() {
            // Start at a random member, so that nodes do not all probe the same one at once.
            self.cursor = cx.random_members(1, |_| true).first().copied();
        }
        for _ in 0..=self.heard.len() {
            self.cursor = cx.table.next_live(self.cursor).map(|record| record.id());
            if self.heard.iter().all(|(id, _)| Some(*id) != self.cursor) {
                break;
            }
        }
        self.cursor
    }

    /// Probes a member outside the round-robin order, unless a probe of it is in flight.
    pub(super) fn probe_unless_pending(&mut self, member: MemberId, cx: &mut Context) {
        if self.probes.values().all(|probe| probe.member != member) {
            self.probe(member, cx);
        }
    }

    fn probe(&mut self, member: MemberId, cx: &mut Context) {
        let sequence = self.begin(member, cx);
        cx.stats.probes += 1;
        cx.timers.schedule(Task::ProbeTimeout(sequence), cx.now + self.scaled(cx.config.probe_timeout));
        cx.send(member, Body::Ping { sequence });
    }

    /// Starts an indirect probe immediately, unless one is in flight.
    pub(super) fn probe_indirectly(
        &mut self,
        member: MemberId,
        evidence: Evidence,
        cx: &mut Context,
    ) -> Option<Finding> {
        if self.probes.values().any(|probe| probe.member == member && probe.helpers.is_some()) {
            return None;
        }
        let sequence = self.begin(member, cx);
        self.ask_helpers(sequence, evidence, cx)
    }

    /// Ends a probe in which neither this node nor its helpers reached the member.
    pub(super) fn failed(&mut self, sequence: ProbeSequence, cx: &mut Context) -> Option<Finding> {
        let probe = self.probes.remove(&sequence)?;
        // Refuted while the probe was in flight, so others can reach it; ignore.
        if version(probe.member, cx) > probe.version {
            return None;
        }
        cx.stats.failed += 1;

        // Each helper that did not report suggests a local fault.
        let is_up = |id: &&MemberId| cx.table.get(**id).is_some_and(|record| record.status() == MemberStatus::Up);
        let silent = probe.helpers.map_or(1, |helpers| helpers.iter().filter(is_up).count());
        self.degrade_health(u32::try_from(silent).unwrap_or(u32::MAX));

        let refused = self.refused_recently(probe.member, cx);
        let evidence = if refused { Evidence::ConnectionRefused } else { Evidence::ProbeUnanswered };
        Some(Finding::Suspect(probe.member, evidence))
    }

    pub(super) fn acknowledged(&mut self, from: MemberId, sequence: ProbeSequence, cx: &mut Context) {
        self.refusals.remove(&from);
        if let Some(probe) = self.probes.get(&sequence).filter(|probe| probe.member == from) {
            cx.stats.round_trip = Some(cx.now.since(probe.started));
            self.succeeded(sequence, cx);
        } else if let Some(relay) = self.relays.get(&sequence).copied().filter(|relay| relay.target == from) {
            self.end_relay(sequence, relay, PingOutcome::Reached, cx);
        }
    }

    /// Pings a member on behalf of another. `refused` means that the target's host refused the requester's connection.
    pub(super) fn requested(&mut self, relay: Relay, refused: bool, cx: &mut Context) -> Option<Finding> {
        if cx.table.get_live(relay.target).is_none() {
            Self::report(relay, PingOutcome::Silent, cx);
            return None;
        }
        if refused {
            self.refusals.entry(relay.target).or_default().by_another = Some(cx.now);
            if self.refused_recently(relay.target, cx) {
                Self::report(relay, PingOutcome::Refused, cx);
                return self.evaluate_refusals(relay.target, cx);
            }
        }
        if self.relays.len() < Self::MAX_RELAYS {
            self.last = self.last.next();
            self.relays.insert(self.last, relay);
            // Time out early enough for the report to reach the origin before its own timeout.
            cx.timers.schedule(Task::RelayTimeout(self.last), cx.now + cx.config.probe_timeout * 4 / 5);
            cx.send(relay.target, Body::Ping { sequence: self.last });
        }
        None
    }

    pub(super) fn relay_timed_out(&mut self, sequence: ProbeSequence, cx: &mut Context) {
        if let Some(relay) = self.relays.get(&sequence).copied() {
            self.end_relay(sequence, relay, PingOutcome::Silent, cx);
        }
    }

    /// Handles a helper's report of an indirect probe.
    pub(super) fn reported(
        &mut self,
        by: MemberId,
        sequence: ProbeSequence,
        outcome: PingOutcome,
        cx: &mut Context,
    ) -> Option<Finding> {
        let probe = self.probes.get_mut(&sequence)?;
        let helpers = probe.helpers.as_mut()?;
        helpers.swap_remove(helpers.iter().position(|helper| *helper == by)?);
        let target = probe.member;

        match outcome {
            PingOutcome::Reached => {
                if let Some(refusals) = self.refusals.get_mut(&target) {
                    refusals.reached_by_others = true;
                }
                self.succeeded(sequence, cx);
                Some(Finding::Reached(target))
            }
            PingOutcome::Silent => None,
            PingOutcome::Refused => {
                self.refusals.entry(target).or_default().by_another = Some(cx.now);
                // Verify the refusal with this node's own connection.
                self.prioritize(target);
                self.evaluate_refusals(target, cx)
            }
        }
    }

    /// Handles a connection of this node that the member's host refused.
    pub(super) fn refused(&mut self, member: MemberId, cx: &mut Context) -> Option<Finding> {
        if member == cx.me() || cx.table.get_live(member).is_none() {
            return None;
        }

        self.drop_probes(|probe| probe.member == member && probe.helpers.is_none(), cx);
        for (sequence, relay) in self.relays_to(member) {
            self.end_relay(sequence, relay, PingOutcome::Refused, cx);
        }

        let refusals = self.refusals.entry(member).or_default();
        refusals.by_me = Some(cx.now);
        let reached_by_others = refusals.reached_by_others;
        if let Some(dead) = self.evaluate_refusals(member, cx) {
            return Some(dead);
        }

        let finding = self.probe_indirectly(member, Evidence::ConnectionRefused, cx);
        // If others could reach the member before, wait for the indirect probe.
        if reached_by_others { finding } else { Some(Finding::Suspect(member, Evidence::ConnectionRefused)) }
    }

    /// Discards earlier refusals after the member has refuted a suspicion.
    pub(super) fn refuted(&mut self, member: MemberId) {
        if let Some(refusals) = self.refusals.get_mut(&member) {
            refusals.by_me = None;
            refusals.by_another = None;
        }
    }

    /// Drops all state of a member that is dead or has left.
    pub(super) fn forget(&mut self, member: MemberId, cx: &mut Context) {
        self.refusals.remove(&member);
        self.drop_probes(|probe| probe.member == member, cx);
        for (sequence, _) in self.relays_to(member) {
            self.relays.remove(&sequence);
            cx.timers.cancel(Task::RelayTimeout(sequence));
        }
    }

    /// Whether the member's host recently refused a connection from this node.
    pub(super) fn refused_recently(&self, member: MemberId, cx: &Context) -> bool {
        // Scaled by local health, because failing probes are sent less often.
        let window = self.scaled(cx.config.probe_interval * Self::REFUSAL_TTL_INTERVALS);
        let refused_at = self.refusals.get(&member).and_then(|refusals| refusals.by_me);
        refused_at.is_some_and(|at| cx.now.since(at) <= window)
    }

    pub(super) fn check_invariants(&self, cx: &Context) {
        let is_live = |id: MemberId| cx.table.get_live(id).is_some();
        assert!(self.probes.values().all(|probe| is_live(probe.member)), "only live members are probed");
        assert!(self.relays.values().all(|relay| is_live(relay.target)), "only live members are pinged");
        assert!(self.refusals.keys().all(|id| is_live(*id)), "refusals are from live members");
        let due = |task| cx.timers.deadline(task).is_some();
        let ends = |sequence: &ProbeSequence| due(Task::ProbeTimeout(*sequence)) || due(Task::ProbeEnd(*sequence));
        assert!(self.probes.keys().all(ends), "every probe ends");
        assert!(self.relays.keys().all(|sequence| due(Task::RelayTimeout(*sequence))), "every relay ends");
    }

    fn begin(&mut self, member: MemberId, cx: &Context) -> ProbeSequence {
        self.last = self.last.next();
        let probe = Probe { member, version: version(member, cx), started: cx.now, helpers: None };
        self.probes.insert(self.last, probe);
        self.last
    }

    pub(super) fn ask_helpers(
        &mut self,
        sequence: ProbeSequence,
        evidence: Evidence,
        cx: &mut Context,
    ) -> Option<Finding> {
        let probe = self.probes.get_mut(&sequence)?;
        let target = probe.member;
        let started = probe.started;
        let able = |record: &Record| record.id() != target && record.status() == MemberStatus::Up;
        let helpers = cx.random_members(cx.config.indirect_probes, able);
        if helpers.is_empty() {
            return self.failed(sequence, cx);
        }

        probe.helpers = Some(helpers.clone());
        let end = started + self.scaled(cx.config.probe_interval);
        cx.timers.schedule(Task::ProbeEnd(sequence), end.max(cx.now + cx.config.probe_timeout));

        let refused = evidence == Evidence::ConnectionRefused;
        for helper in helpers {
            cx.send(helper, Body::PingRequest { sequence, target, refused });
        }
        None
    }

    /// Declares a member dead if its host refused both this node and another member. In a cluster of two, this node
    /// alone is enough.
    fn evaluate_refusals(&self, member: MemberId, cx: &Context) -> Option<Finding> {
        cx.table.get(member).filter(|record| record.stage() < Stage::Removed)?;
        let refusals = self.refusals.get(&member)?;
        let enough = counts(refusals.by_another, cx) || cx.table.size() == 2;
        (counts(refusals.by_me, cx) && enough).then_some(Finding::Dead(member, QuarantineReason::ConnectionRefused))
    }

    fn succeeded(&mut self, sequence: ProbeSequence, cx: &mut Context) {
        self.probes.remove(&sequence);
        cx.timers.cancel(Task::ProbeTimeout(sequence));
        cx.timers.cancel(Task::ProbeEnd(sequence));
        self.health = self.health.saturating_sub(1);
    }

    fn drop_probes(&mut self, chosen: impl Fn(&Probe) -> bool, cx: &mut Context) {
        for (sequence, _) in self.probes.extract_if(.., |_, probe| chosen(probe)) {
            cx.timers.cancel(Task::ProbeTimeout(sequence));
            cx.timers.cancel(Task::ProbeEnd(sequence));
        }
    }

    fn relays_to(&self, member: MemberId) -> Vec<(ProbeSequence, Relay)> {
        let to_member = self.relays.iter().filter(|(_, relay)| relay.target == member);
        to_member.map(|(sequence, relay)| (*sequence, *relay)).collect()
    }

    fn end_relay(&mut self, sequence: ProbeSequence, relay: Relay, outcome: PingOutcome, cx: &mut Context) {
        self.relays.remove(&sequence);
        cx.timers.cancel(Task::RelayTimeout(sequence));
        Self::report(relay, outcome, cx);
    }

    pub(super) fn report(relay: Relay, outcome: PingOutcome, cx: &mut Context) {
        let Relay { target, origin, sequence } = relay;
        cx.send(origin, Body::PingReport { sequence, target, outcome });
    }
}

fn version(member: MemberId, cx: &Context) -> Incarnation {
    cx.table.get(member).map_or(Incarnation::default(), |record| record.incarnation())
}

fn counts(refusal: Option<Timestamp>, cx: &Context) -> bool {
    refusal.is_some_and(|at| cx.now.since(at) <= cx.config.probe_interval * Detector::REFUSAL_TTL_INTERVALS)
}
