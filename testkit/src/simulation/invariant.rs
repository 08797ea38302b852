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
//! | P3 | a member that is declared dead starts no more turns, even after a stall; except after drift, loss, delay or one-way faults, or with islands | at every death |
//! | G1 | every value held for a member was written by that member | after every gossip step |
//! | G2 | a value never reverts while its member is in the topology, and matches the last event | as G1 |
//! | G3 | only members of the topology have values; at quiescence all processes hold the same values | as G1; at quiescence |
//! | G4 | a topology update lists its changes: each member has joined, left or died, and left only if it announced that | at every topology update; at quiescence |
//! | G5 | a consensus is reported exactly while all members have the same value | as G1; at quiescence |
//! | A1 | no two members run the same identity; except after one was declared dead, or with islands | at every activation |
//! | A2 | an identity that runs on a member, and stays with that owner, never waits for other members | at every request |
//! | A3 | every call gets a reply within a bound after the last fault | at quiescence |
//! | A4 | each activation of an identity has a greater epoch than all earlier ones; except with islands, after clock drift, or when no member was serving | at every activation |
//! | machine | the state machines' own invariants | after every step in debug builds, otherwise sampled |
//!
//! An island is a separate cluster, formed by a seed node that starts while it cannot reach any member.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use gristmill_core::membership::{Config, Downing, Event, Phase, QuarantineReason};
use gristmill_core::{MemberStatus, Timestamp};

use super::engine::Simulation;
use super::history::ProcessId;
use super::node::{Bug, MemberView};
use super::values::Values;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The simulated time of the violation.
    pub at: Timestamp,
    /// The name of the rule.
    pub rule: &'static str,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} violated at {:?}: {}", self.rule, self.at, self.what)
    }
}

impl std::error::Error for Violation {}

/// Checks each step of a simulation.
#[derive(Debug, Default)]
pub(super) struct Checker {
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
    pub(super) armed: u64,
    pub(super) values: Values,
}

impl Checker {
    pub(super) fn new(config: &Config) -> Self {
        // Nine tenths of the time that the machine guarantees, because clocks may drift by a tenth.
        Self { memory: config.quarantine_ttl.mul_f64(1.35), ..Self::default() }
    }

    pub(super) fn result(&self) -> Result<(), Violation> {
        self.violation.clone().map_or(Ok(()), Err)
    }

    pub(super) fn report(&mut self, at: Timestamp, rule: &'static str, what: String) {
        self.violation.get_or_insert(Violation { at, rule, what });
    }

    /// M4, M6 and P2.
    pub(super) fn observe(&mut self, simulation: &Simulation, observer: ProcessId, event: &Event) {
        match event {
            Event::StatusChanged { member, from, to, .. } => {
                if let Some(subject) = simulation.process_of(member.id) {
                    self.status_changed(simulation, (observer, subject), *from, *to);
                }
            }
            // A death that another member declared was checked on that member.
            Event::Quarantined(quarantine) if !matches!(quarantine.reason, QuarantineReason::Declared { .. }) => {
                if let Some(subject) = simulation.process_of(quarantine.member.id) {
                    self.declared_dead(simulation, observer, subject);
                }
            }
            Event::Joined => self.joined(simulation, observer),
            _ => {}
        }
    }

    fn joined(&mut self, simulation: &Simulation, id: ProcessId) {
        let process = &simulation.processes[id.0];
        let others = simulation.running_processes().map(|(other, _)| other).filter(|other| *other != id);
        let serving: Vec<_> = others.filter(|other| is_serving(simulation, *other)).collect();
        let status = |other: ProcessId| simulation.processes[other.0].node.machine().status(process.id);
        // A seed node that is cut off from the members forms its own cluster. A former member does not.
        let reaches = |other: ProcessId| {
            let (here, there) = (process.host, simulation.processes[other.0].host);
            let is_cut = simulation.network.is_cut(here, there) || simulation.network.is_cut(there, here);
            !is_cut || simulation.cut_off(here).is_some()
        };
        let is_member_of = |other| status(other).is_some_and(|status| status < MemberStatus::Dead) && reaches(other);
        let knows_others = process.node.machine().active().len() > 1;
        if knows_others && serving.iter().copied().any(is_member_of) {
            return;
        }
        // A leaving member may still run grains.
        self.has_split_brain |= simulation.running_processes().any(|(other, process)| {
            other != id && matches!(process.node.machine().phase(), Phase::Up | Phase::Leaving)
        });
        if self.is_split_brain_permitted(simulation) {
            return;
        }
        match simulation.cut_off(process.host) {
            // A seed node that cannot reach any member at start forms an island, which has no guarantees.
            None => self.has_island |= !serving.is_empty(),
            Some(members) => {
                if let Some(other) =
                    serving.into_iter().find(|other| members.contains(&simulation.processes[other.0].id))
                {
                    let (name, other) = (simulation.name(id), simulation.name(other));
                    self.report(simulation.now, "P2", format!("{name} forms a cluster while {other} is still serving"));
                }
            }
        }
    }

    /// Whether two processes may run the same grain: one was declared dead and does not know it yet, or they belong to
    /// separate clusters.
    pub(super) fn may_overlap(&self, simulation: &Simulation, one: ProcessId, other: ProcessId) -> bool {
        let is_dead = |id: ProcessId| simulation.history.lives[id.0].dead.is_some();
        one != other && (is_dead(one) || is_dead(other) || self.has_split_brain)
    }

    /// Whether an activation may have a smaller epoch than an earlier one.
    pub(super) fn may_regress_epoch(&self, simulation: &Simulation) -> bool {
        self.has_split_brain || simulation.have_clocks_drifted()
    }

    fn is_split_brain_permitted(&self, simulation: &Simulation) -> bool {
        self.has_island || simulation.is_split_brain_permitted()
    }

    fn status_changed(
        &mut self,
        simulation: &Simulation,
        key: (ProcessId, ProcessId),
        from: Option<MemberStatus>,
        to: MemberStatus,
    ) {
        let now = simulation.now;
        if to >= MemberStatus::Dead {
            self.gone.entry(key).or_insert(now + self.memory);
        } else if from.is_some_and(|from| from >= MemberStatus::Dead)
            || self.gone.remove(&key).is_some_and(|until| now < until)
        {
            let (observer, subject) = (simulation.name(key.0), simulation.name(key.1));
            self.report(now, "M6", format!("{observer} sees {subject} as {to} after its departure"));
        }
    }

    fn declared_dead(&mut self, simulation: &Simulation, by: ProcessId, subject: ProcessId) {
        let [observer, process] = [by, subject].map(|id| &simulation.processes[id.0]);
        let [by_life, life] = [by, subject].map(|id| &simulation.history.lives[id.0]);
        let names = || (simulation.name(by), simulation.name(subject));
        let healthy_since = simulation.healthy_since(observer.host).max(simulation.healthy_since(process.host));
        // An observer that was itself declared dead is about to learn that.
        let is_false = process.runs && by_life.dead.is_none() && is_long_ago(simulation, healthy_since);
        if is_false && simulation.config.strict {
            let (by, subject) = names();
            self.report(simulation.now, "M4", format!("{by} declares {subject} dead, which is running and healthy"));
        }
        let holds = |end| simulation.config.bug == Some(Bug::IgnoresLease) || process.clock.at(simulation.now) < end;
        let begins = process.node.machine().lease().is_some_and(holds);
        if process.runs && begins && !self.has_island && !self.has_split_brain && !simulation.may_miss_suspicion() {
            let (by, subject) = names();
            self.report(simulation.now, "P3", format!("{by} declares {subject} dead, which can still start turns"));
        }
        // A member that was never up in this view has owned no keys here.
        let was_up = subject.0 < simulation.config.hosts || life.up_at.iter().any(|(id, _)| *id == by);
        let is_judged = simulation.config.membership.downing == Downing::KeepMajority;
        if !is_judged || !was_up || !is_serving(simulation, by) || self.is_split_brain_permitted(simulation) {
            return;
        }
        self.armed += 1;
        // Islands that have just met have never shared keys.
        let met_at = by_life.up_at.iter().find(|(id, _)| *id == subject).map(|(_, at)| *at);
        let have_met =
            process.node.machine().status(observer.id).is_some() && met_at.is_none_or(|at| is_long_ago(simulation, at));
        if have_met && is_serving(simulation, subject) {
            let (by, subject) = names();
            self.report(simulation.now, "P2", format!("{by} declares {subject} dead, which is still serving"));
        }
    }

    /// M1, M2 and the machine's own invariants.
    pub(super) fn check_view(&mut self, simulation: &Simulation, observer: ProcessId) {
        let node = &simulation.processes[observer.0].node;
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
            let name = simulation.name(observer);
            if let Some(known) = known.filter(|known| is_older(view, known)) {
                self.report(simulation.now, "M1", format!("{name}: {known:?} became {view:?}"));
            }
            let written = simulation.process_of(view.member);
            let written = written.map(|id| simulation.processes[id.0].node.machine().me().incarnation());
            if written.is_none_or(|written| view.incarnation > written) {
                self.report(simulation.now, "M2", format!("{name} has {view:?}, but the member wrote {written:?}"));
            }
        }
        self.known[observer.0] = views;
    }

    /// M8. Call it once no process has started or stopped for longer than any record is retained.
    pub(super) fn check_quiescent(&self, simulation: &Simulation) -> Result<(), Violation> {
        let is_running = |member| simulation.process_of(member).is_some_and(|id| simulation.processes[id.0].runs);
        for (observer, process) in simulation.running_processes() {
            let forgets = !process.node.machine().is_isolated();
            let old = process.node.views().into_iter().find(|view| forgets && !is_running(view.member));
            if let Some(old) = old {
                let what = format!("{} still remembers {old:?}", simulation.name(observer));
                return Err(Violation { at: simulation.now, rule: "M8", what });
            }
        }
        Ok(())
    }
}

fn is_serving(simulation: &Simulation, id: ProcessId) -> bool {
    let process = &simulation.processes[id.0];
    let ignores_fence = simulation.config.bug == Some(Bug::NeverFences);
    process.runs && (ignores_fence || process.node.machine().phase() == Phase::Up)
}

/// Whether `at` is longer ago than the minimum suspicion timeout plus two probe intervals.
fn is_long_ago(simulation: &Simulation, at: Timestamp) -> bool {
    let timing = &simulation.config.membership;
    let spread = (simulation.config.hosts + simulation.config.spare).max(10) as f64;
    let max = timing.probe_interval.mul_f64(f64::from(timing.suspicion_multiplier) * spread.log10() + 2.0);
    simulation.now.since(at) > max
}

fn is_older(view: &MemberView, known: &MemberView) -> bool {
    (view.stage, view.incarnation) < (known.stage, known.incarnation)
        || known.status >= MemberStatus::Dead && view.status < MemberStatus::Dead
}
