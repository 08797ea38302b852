//! The invariants that must hold after every step, and at quiescence.
//!
//! | rule | invariant | checked |
//! | --- | --- | --- |
//! | M1 | a process's record of a member never reverts to an older version | after every step, if strict |
//! | M2 | a known member exists, and has written the known version | after every step, if strict |
//! | M4 | a running member is not declared dead, unless a fault affected it within the suspicion timeout | at every death, if strict |
//! | M5 | membership converges within a bound after the last fault | at quiescence |
//! | M6 | a member that is dead or has left is never resurrected in a view that remembers its departure | at every view change |
//! | M8 | members that departed long ago are forgotten | at quiescence |
//! | P2 | a member that is declared dead has stopped serving, and a node that was cut off forms no second cluster; except after a stall, drift, loss, delay or faulty network card, or with islands | at every death and join, with `Downing::KeepMajority` |
//! | P3 | a member that is declared dead starts no more turns, even after a stall; except after drift, loss, delay or one-way faults, a partition with `Downing::Off`, with islands, or if it has drained and left the roster of the witness | at every death |
//! | G1 | every value held for a member was written by that member | after every gossip step |
//! | G2 | a value never reverts while its member is in the topology, and matches the last event | as G1 |
//! | G3 | only members of the topology have values; at quiescence all processes hold the same values | as G1; at quiescence |
//! | G4 | a topology update lists its changes: each member has joined, left or died, and left only if it announced that | at every topology update; at quiescence |
//! | G5 | a consensus is reported exactly while all members have the same value | as G1; at quiescence |
//! | A1 | no two members run the same identity; except after one was declared dead, or with islands | at every activation |
//! | A2 | an identity that runs on a member, and stays with that owner, never waits for other members | at every request |
//! | A3 | every call gets a reply within a bound after the last fault | at quiescence |
//! | A4 | each activation of an identity has a greater epoch than all earlier ones; except with islands, after clock drift, or when no member was serving | at every activation; with the witness, at its first reply |
//! | S1 to S3 | an activation does not reply with outdated state: see [`staleness`](super::staleness) | at every turn, with a storage backend |
//! | S4 to S6 | the witness prevents outdated replies and the loss of memory: see [`witnessed`](super::witnessed) | at every turn, discard and stop, with the witness |
//! | machine | the state machines' own invariants | after every step in debug builds, otherwise sampled |
//!
//! An island is a separate cluster, formed by a seed node that starts while it cannot reach any member.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill_core::membership::{Config, Downing, Event, Phase, QuarantineReason};
use gristmill_core::{MemberStatus, Timestamp};

use super::values::Values;
use super::violation::Violation;
use crate::model::bug::Bug;
use crate::model::history::ProcessId;
use crate::model::process::membership::MemberView;
use crate::model::view::ClusterView;

/// Checks each step of a simulation.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    violation: Option<Violation>,
    /// For each observer and member: until when the observer must remember that the member has departed.
    gone: BTreeMap<(ProcessId, ProcessId), Timestamp>,
    memory: Duration,
    /// Each process's view after its last step.
    known: Vec<Vec<MemberView>>,
    checks: u64,
    /// A seed node has formed a separate cluster.
    has_island: bool,
    /// Two clusters have formed, whether or not a fault permits it.
    has_split_brain: bool,
    /// Deaths for which P2 was checked.
    pub(crate) armed: u64,
    pub(crate) values: Values,
}

impl Checker {
    pub(crate) fn new(config: &Config) -> Self {
        // Nine tenths of the time that the machine guarantees, because clocks may drift by a tenth.
        Self { memory: config.quarantine_ttl.mul_f64(1.35), ..Self::default() }
    }

    pub(crate) fn result(&self) -> Result<(), Violation> {
        self.violation.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn report(&mut self, at: Timestamp, rule: &'static str, what: String) {
        self.violation.get_or_insert(Violation { at, rule, what });
    }

    /// M4, M6 and P2.
    pub(crate) fn observe(&mut self, cluster: &ClusterView<'_>, observer: ProcessId, event: &Event) {
        match event {
            Event::StatusChanged { member, from, to, .. } => {
                if let Some(subject) = cluster.process_of(member.id) {
                    self.status_changed(cluster, observer, subject, *from, *to);
                }
            }
            // A death that another member declared was checked on that member.
            Event::Quarantined(quarantine) if !matches!(quarantine.reason, QuarantineReason::Declared { .. }) => {
                if let Some(subject) = cluster.process_of(quarantine.member.id) {
                    self.declared_dead(cluster, observer, subject);
                }
            }
            Event::Joined => self.joined(cluster, observer),
            _ => {}
        }
    }

    fn joined(&mut self, cluster: &ClusterView<'_>, id: ProcessId) {
        let process = &cluster.processes[id.0];
        let others = cluster.running_processes().map(|(other, _)| other).filter(|other| *other != id);
        let serving: Vec<_> = others.filter(|other| is_serving(cluster, *other)).collect();
        let status = |other: ProcessId| cluster.processes[other.0].node.machine().status(process.id);
        // A seed node that is cut off from the members forms its own cluster. A former member does not.
        let reaches = |other: ProcessId| {
            let here = process.host;
            let there = cluster.processes[other.0].host;
            let is_cut = cluster.network.is_cut(here, there) || cluster.network.is_cut(there, here);
            !is_cut || cluster.cut_off(here).is_some()
        };
        let is_member_of = |other| status(other).is_some_and(|status| status < MemberStatus::Dead) && reaches(other);
        let knows_others = process.node.machine().active().len() > 1;
        if knows_others && serving.iter().copied().any(is_member_of) {
            return;
        }

        // A leaving member may still run grains.
        self.has_split_brain |= cluster.running_processes().any(|(other, process)| {
            other != id && matches!(process.node.machine().phase(), Phase::Up | Phase::Leaving)
        });
        if self.is_split_brain_permitted(cluster) {
            return;
        }

        match cluster.cut_off(process.host) {
            // A seed node that cannot reach any member at start forms an island, which has no guarantees.
            None => self.has_island |= !serving.is_empty(),
            Some(members) => {
                if let Some(other) = serving.into_iter().find(|other| members.contains(&cluster.processes[other.0].id))
                {
                    let name = cluster.name(id);
                    let other = cluster.name(other);
                    self.report(cluster.now, "P2", format!("{name} forms a cluster while {other} is still serving"));
                }
            }
        }
    }

    /// Whether two processes may run the same grain: one was declared dead and does not know it yet, or they belong to
    /// separate clusters.
    pub(crate) fn may_overlap(&self, cluster: &ClusterView<'_>, one: ProcessId, other: ProcessId) -> bool {
        let is_dead = |id: ProcessId| cluster.history.lives[id.0].dead.is_some();
        one != other && (is_dead(one) || is_dead(other) || self.has_split_brain)
    }

    /// Whether an activation may have a smaller epoch than an earlier one.
    pub(crate) fn may_regress_epoch(&self, cluster: &ClusterView<'_>) -> bool {
        self.has_split_brain || cluster.have_clocks_drifted()
    }

    fn is_split_brain_permitted(&self, cluster: &ClusterView<'_>) -> bool {
        self.has_island || cluster.is_split_brain_permitted()
    }

    fn status_changed(
        &mut self,
        cluster: &ClusterView<'_>,
        observer: ProcessId,
        subject: ProcessId,
        from: Option<MemberStatus>,
        to: MemberStatus,
    ) {
        let now = cluster.now;
        let key = (observer, subject);
        if to >= MemberStatus::Dead {
            self.gone.entry(key).or_insert(now + self.memory);
        } else if from.is_some_and(|from| from >= MemberStatus::Dead)
            || self.gone.remove(&key).is_some_and(|until| now < until)
        {
            let observer = cluster.name(observer);
            let subject = cluster.name(subject);
            self.report(now, "M6", format!("{observer} sees {subject} as {to} after its departure"));
        }
    }

    fn declared_dead(&mut self, cluster: &ClusterView<'_>, by: ProcessId, subject: ProcessId) {
        let observer = &cluster.processes[by.0];
        let process = &cluster.processes[subject.0];
        let by_life = &cluster.history.lives[by.0];
        let life = &cluster.history.lives[subject.0];
        let describe = |state| format!("{} declares {} dead, which {state}", cluster.name(by), cluster.name(subject));

        let healthy_since = cluster.healthy_since(observer.host).max(cluster.healthy_since(process.host));
        // An observer that was itself declared dead is about to learn that.
        let is_false = process.runs && by_life.dead.is_none() && is_long_ago(cluster, healthy_since);
        if is_false && cluster.config.strict {
            self.report(cluster.now, "M4", describe("is running and healthy"));
        }

        let holds = |end| cluster.config.bug == Some(Bug::IgnoresLease) || process.clock.at(cluster.now) < end;
        // A member that has drained removes itself from the roster. One that missed its farewell takes it for dead.
        let has_drained = cluster.has_witness() && process.ownership_state.as_ref().is_some_and(|it| it.is_released);
        let begins = !has_drained && process.node.machine().lease().is_some_and(holds);
        if process.runs && begins && !self.has_island && !self.has_split_brain && !cluster.may_miss_suspicion() {
            self.report(cluster.now, "P3", describe("can still start turns"));
        }

        // A member that was never up in this view has owned no keys here.
        let was_up = subject.0 < cluster.config.hosts || life.up_at.iter().any(|(id, _)| *id == by);
        let is_judged = cluster.config.membership.downing == Downing::KeepMajority;
        if !is_judged || !was_up || !is_serving(cluster, by) || self.is_split_brain_permitted(cluster) {
            return;
        }
        self.armed += 1;
        // Islands that have just met have never shared keys.
        let met_at = by_life.up_at.iter().find(|(id, _)| *id == subject).map(|(_, at)| *at);
        let have_met =
            process.node.machine().status(observer.id).is_some() && met_at.is_none_or(|at| is_long_ago(cluster, at));
        if have_met && is_serving(cluster, subject) {
            self.report(cluster.now, "P2", describe("is still serving"));
        }
    }

    /// M1, M2 and the machine's own invariants.
    pub(crate) fn check_view(&mut self, cluster: &ClusterView<'_>, observer: ProcessId) {
        let node = &cluster.processes[observer.0].node;
        self.checks += 1;
        if !cfg!(debug_assertions) && self.checks.is_multiple_of(8) {
            node.machine().check_invariants();
        }

        let views = node.views();
        if self.known.len() <= observer.0 {
            self.known.resize(observer.0 + 1, Vec::new());
        }
        let before = std::mem::take(&mut self.known[observer.0]);
        for (index, view) in views.iter().enumerate() {
            // Usually at the same index.
            let same = |known: &&MemberView| known.member == view.member;
            let known = before.get(index).filter(same).or_else(|| before.iter().find(same));
            if known == Some(view) {
                continue;
            }
            let name = cluster.name(observer);
            if let Some(known) = known.filter(|known| is_older(view, known)) {
                self.report(cluster.now, "M1", format!("{name}: {known:?} became {view:?}"));
            }
            let written = cluster.process_of(view.member);
            let written = written.map(|id| cluster.processes[id.0].node.machine().me().incarnation());
            if written.is_none_or(|written| view.incarnation > written) {
                self.report(cluster.now, "M2", format!("{name} has {view:?}, but the member wrote {written:?}"));
            }
        }
        self.known[observer.0] = views;
    }

    /// M8. Call it once no process has started or stopped for longer than any record is retained.
    pub(crate) fn check_quiescent(&self, cluster: &ClusterView<'_>) -> Result<(), Violation> {
        let is_running = |member| cluster.process_of(member).is_some_and(|id| cluster.processes[id.0].runs);
        for (observer, process) in cluster.running_processes() {
            let forgets = !process.node.machine().is_isolated();
            let old = process.node.views().into_iter().find(|view| forgets && !is_running(view.member));
            if let Some(old) = old {
                let what = format!("{} still remembers {old:?}", cluster.name(observer));
                return Err(Violation { at: cluster.now, rule: "M8", what });
            }
        }
        Ok(())
    }
}

fn is_serving(cluster: &ClusterView<'_>, id: ProcessId) -> bool {
    let process = &cluster.processes[id.0];
    let ignores_fence = cluster.config.bug == Some(Bug::NeverFences);
    let machine = process.node.machine();
    // With the witness, a member that is cut off pauses instead of fencing itself.
    let is_paused =
        machine.is_witness_in_charge() && machine.lease().is_none_or(|end| end <= process.clock.at(cluster.now));
    process.runs && !is_paused && (ignores_fence || machine.phase() == Phase::Up)
}

/// Whether `at` is longer ago than the minimum suspicion timeout plus two probe intervals.
fn is_long_ago(cluster: &ClusterView<'_>, at: Timestamp) -> bool {
    let timing = &cluster.config.membership;
    let spread = (cluster.config.hosts + cluster.config.spare).max(10) as f64;
    let max = timing.probe_interval.mul_f64(f64::from(timing.suspicion_multiplier) * spread.log10() + 2.0);
    cluster.now.since(at) > max
}

fn is_older(view: &MemberView, known: &MemberView) -> bool {
    (view.stage, view.incarnation) < (known.stage, known.incarnation)
        || known.status >= MemberStatus::Dead && view.status < MemberStatus::Dead
}
