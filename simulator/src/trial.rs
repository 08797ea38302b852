//! Runs one random history to quiescence, and shrinks a failing schedule.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use gristmill_core::Timestamp;
use gristmill_core::membership::{Config, Downing};

use crate::check::violation::Violation;
use crate::engine::{GrainCounts, Simulation};
use crate::model::bug::Bug;
use crate::model::config::SimulationConfig;
use crate::model::fault::{Fault, Faults, Kind, SPARE_HOSTS, Schedule, deploys, random, takeovers};
use crate::model::history::{End, Life};
use crate::model::host::Host;

/// One deterministic run: the same trial always has the same outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trial {
    /// Seeds all random choices.
    pub seed: u64,
    /// The initial number of hosts.
    pub hosts: usize,
    /// The faults.
    pub schedule: Schedule,
    /// A defect injected into every process.
    pub bug: Option<Bug>,
    /// The downing strategy for partitions.
    pub downing: Downing,
    /// Simulates grains instead of gossip values, and finishes when every grain has replied.
    pub grains: bool,
}

/// The result of a trial.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The first violation.
    pub violation: Option<Violation>,
    /// The time from the last fault until membership converged.
    pub settled_after: Duration,
    /// The time from membership convergence until topology and values converged.
    pub shared_after: Duration,
    /// A hash of all steps.
    pub trace: u64,
    /// Deaths for which rule P2 was checked.
    pub armed: u64,
    /// The time from membership convergence until every grain had replied to a call.
    pub answered_after: Duration,
    /// Grain statistics.
    pub grains: GrainCounts,
}

impl Trial {
    /// Generates a trial with any kinds of faults.
    #[must_use]
    pub fn random(seed: u64, most_hosts: usize) -> Self {
        Self::new(seed, random(seed, most_hosts, &Self::timing(), Faults::Any))
    }

    /// Generates a trial with partitions, and without faults that permit split brain.
    #[must_use]
    pub fn splits(seed: u64, most_hosts: usize) -> Self {
        Self::new(seed, random(seed, most_hosts, &Self::timing(), Faults::Splits))
    }

    /// Generates a trial in which members join and leave, without faults that permit duplicate activations.
    #[must_use]
    pub fn deploys(seed: u64, most_hosts: usize) -> Self {
        Self { grains: true, ..Self::new(seed, deploys(seed, most_hosts, &Self::timing())) }
    }

    /// Like [`random`](Self::random), with grains.
    #[must_use]
    pub fn overlaps(seed: u64, most_hosts: usize) -> Self {
        Self { grains: true, ..Self::random(seed, most_hosts) }
    }

    /// Generates a trial with grains and a storage backend, in which a second cluster may come to use the backend.
    #[must_use]
    pub fn takeovers(seed: u64, most_hosts: usize) -> Self {
        Self { grains: true, ..Self::new(seed, takeovers(seed, most_hosts, &Self::timing())) }
    }

    /// Like [`takeovers`](Self::takeovers), with the storage backend as the witness. The trial's `downing` must stay
    /// [`Downing::KeepMajority`], as on real nodes.
    #[must_use]
    pub fn witnessed(seed: u64, most_hosts: usize) -> Self {
        let mut trial = Self::takeovers(seed, most_hosts);
        for (_, fault) in trial.schedule.0.iter_mut().filter(|(_, fault)| fault.kind == Kind::Storage) {
            fault.amount = Fault::WITH_WITNESS;
        }
        trial
    }

    fn new(seed: u64, (hosts, schedule): (usize, Schedule)) -> Self {
        Self { seed, hosts, schedule, bug: None, downing: Downing::KeepMajority, grains: false }
    }

    /// Short enough that departed members are forgotten within a trial.
    fn timing() -> Config {
        Config::test()
    }

    /// The bound on membership convergence after the last fault: the longest suspicion, forgetting the other side of a
    /// partition, two rounds of contacts, and the last seed node forming a new cluster.
    fn bound(&self) -> Duration {
        let config = Self::timing();
        let hosts = (self.hosts + SPARE_HOSTS) as u32;
        config.probe_interval * hosts
            + config.probe_interval * config.suspicion_multiplier * 6
            + config.quarantine_ttl * 3 / 2
            + config.contact_interval * 2
            + config.form_after * hosts
            + config.join_timeout
    }

    /// The bound on value convergence once membership has converged: a lost delta, a full state request, and two rounds
    /// through all peers, with clocks that drift by a tenth.
    fn values_bound(&self) -> Duration {
        let gossip = Simulation::gossip_config(Self::timing().probe_interval);
        let turn = (self.hosts + SPARE_HOSTS).div_ceil(gossip.fanout.get()) as u32;
        (gossip.request_timeout + gossip.full_state_interval + gossip.interval * turn * 2) * 5 / 4
    }

    /// The bound on a grain's reply once membership has converged: a slow drain, and lost confirmation requests.
    const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

    fn simulation(&self) -> Simulation {
        // In some trials the only seed node restarts while the other members keep running.
        let has_one_seed = self.grains && self.seed.is_multiple_of(4);
        let mut simulation = Simulation::new(SimulationConfig {
            spare: SPARE_HOSTS,
            seeds: if has_one_seed { 1 } else { self.hosts + SPARE_HOSTS },
            membership: Config { downing: self.downing, ..Self::timing() },
            strict: !self.grains,
            gossip_until: (!self.grains).then(|| self.schedule.end()),
            grains: self.grains,
            bug: self.bug,
            ..SimulationConfig::new(self.hosts, self.seed)
        });
        simulation.schedule(&self.schedule);
        if has_one_seed {
            // No other host can join without the seed node.
            let restart = Fault::new(Kind::Restart, [Host(0)], Duration::ZERO);
            simulation.schedule(&Schedule(vec![(self.schedule.end(), restart)]));
        }
        simulation
    }

    /// Runs the trial. A panic in a state machine counts as a violation of its own invariants.
    #[must_use]
    pub fn run(&self) -> Outcome {
        let run = || {
            let mut simulation = self.simulation();
            let mut outcome = Outcome::default();
            outcome.violation = self.drive(&mut simulation, &mut outcome).err();
            Outcome {
                trace: simulation.trace,
                armed: simulation.checker.armed,
                grains: simulation.placement.counts,
                ..outcome
            }
        };
        catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let what = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "a panic".into());
            let violation = Some(Violation { at: Timestamp::ZERO, rule: "machine", what });
            Outcome { violation, ..Outcome::default() }
        })
    }

    /// Runs the trial and returns its log: one line for each fault, process start, process stop and view change.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        let mut simulation = self.simulation();
        simulation.log = Some(Vec::new());
        let broken = self.drive(&mut simulation, &mut Outcome::default()).err();
        let mut log = simulation.log.take().unwrap_or_default();
        if let Some(violation) = broken {
            log.push(violation.to_string());
        }
        log
    }

    fn drive(&self, simulation: &mut Simulation, outcome: &mut Outcome) -> Result<(), Violation> {
        let broken = |simulation: &Simulation, rule, what| Violation { at: simulation.now(), rule, what };
        let end = self.schedule.end();
        simulation.run_until(end)?;

        // If no side has a majority, all members agree on who is missing, are fenced, and rejoin.
        for round in 0..3 {
            let Some(agreed) = simulation.run_until_agreed(simulation.now() + self.bound())? else {
                return Err(broken(simulation, "M5", simulation.agreed().err().unwrap_or_default()));
            };
            let is_fenced = |life: &Life| life.ended.is_some_and(|(at, how)| how == End::Fenced && at >= agreed);

            if self.grains {
                while simulation.all_answered(agreed).is_err() && simulation.now().since(agreed) < Self::REPLY_TIMEOUT {
                    simulation.run_until(simulation.now() + Self::timing().gossip_interval)?;
                }
                if simulation.history().lives.iter().any(is_fenced) {
                    continue;
                }
                outcome.settled_after = agreed.since(end);
                outcome.answered_after = simulation.now().since(agreed);
                return simulation.all_answered(agreed).map_err(|what| broken(simulation, "A3", what));
            }

            let limit = agreed + self.values_bound();
            while simulation.values_agreed().is_err() && simulation.now() < limit {
                simulation.run_until(simulation.now() + Self::timing().gossip_interval)?;
            }
            if round == 0 {
                outcome.settled_after = agreed.since(end);
                outcome.shared_after = simulation.now().since(agreed);
            }
            let values_agreed = simulation.values_agreed();

            // After the longest retention time, which a stall extends, nothing may have changed or be left over.
            simulation.run_until(simulation.now() + Self::timing().quarantine_ttl * 3)?;
            if !simulation.history().lives.iter().any(is_fenced) {
                values_agreed.map_err(|what| broken(simulation, "G3", what))?;
                simulation.agreed().map_err(|what| broken(simulation, "M5", format!("diverged again: {what}")))?;
                simulation
                    .values_agreed()
                    .map_err(|what| broken(simulation, "G3", format!("diverged again: {what}")))?;
                return simulation.checker.check_quiescent(&simulation.view());
            }
        }
        Err(broken(simulation, "M5", "members are fenced repeatedly".into()))
    }

    /// Shrinks to the smallest trial found that violates the same rule: fewer and shorter faults, and fewer hosts.
    #[must_use]
    pub fn shrink(&self) -> Self {
        let rule = |trial: &Self| trial.run().violation.map(|violation| violation.rule);
        let mut best = self.clone();
        let broken = rule(self);
        while let Some(smaller) = best.smaller().into_iter().find(|trial| broken.is_some() && rule(trial) == broken) {
            best = smaller;
        }
        best
    }

    fn smaller(&self) -> Vec<Self> {
        let faults = &self.schedule.0;
        let with = |faults: Vec<_>| Self { schedule: Schedule(faults), ..self.clone() };
        let without = |range: std::ops::Range<usize>| with([&faults[..range.start], &faults[range.end..]].concat());
        let half = faults.len() / 2;
        let count = faults.len();
        let mut smaller = if count > 3 { vec![without(0..half), without(half..count)] } else { Vec::new() };
        smaller.extend((0..count).map(|index| without(index..index + 1)));
        let highest = faults.iter().flat_map(|(_, fault)| &fault.hosts).max().map_or(0, |host| host.0);
        if self.hosts > 2 && highest + 1 < self.hosts {
            smaller.push(Self { hosts: self.hosts - 1, ..self.clone() });
        }
        for (index, (_, fault)) in faults.iter().enumerate() {
            let lasts = Duration::from_millis(fault.lasts.as_millis() as u64 / 2);
            if lasts > Self::timing().probe_timeout {
                let mut faults = faults.clone();
                faults[index].1.lasts = lasts;
                smaller.push(with(faults));
            }
        }
        smaller
    }
}

impl Bug {
    /// Whether this seed violates the rule with the defect, and no rule without it.
    #[must_use]
    pub fn is_found(self, rule: &str, seed: u64) -> bool {
        // Without partitions, gossip reaches every member and anti-entropy has nothing to repair.
        let trial = match self {
            Self::NeverCompares => Trial::splits(seed, 12),
            Self::HidesConflicts | Self::IgnoresMerge | Self::SkipsMergeHandover => {
                Trial { downing: Downing::Off, ..Trial::takeovers(seed, 4) }
            }
            _ if rule.starts_with('S') => Trial::takeovers(seed, 4),
            _ if rule.starts_with('A') => Trial::deploys(seed, 5),
            _ => Trial::random(seed, 8),
        };
        let broken = Trial { bug: Some(self), ..trial.clone() }.run().violation;
        broken.is_some_and(|violation| violation.rule == rule) && trial.run().violation.is_none()
    }
}
