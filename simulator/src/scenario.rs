//! Scenarios that measure how a cluster responds to faults.

use std::time::Duration;

use gristmill_core::Timestamp;
use gristmill_core::membership::Phase;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::check::violation::Violation;
use crate::engine::Simulation;
use crate::model::config::SimulationConfig;
use crate::model::fault::{Fault, Kind, Schedule};
use crate::model::history::{End, Life, ProcessId};
use crate::model::host::Host;

/// How long each cluster runs before the first fault.
const WARM_UP: Duration = Duration::from_secs(3);

/// The dissemination latency of a membership change: how soon all members learn of a death, leave or join.
#[doc(alias = "dissemination")]
#[derive(Debug, Default)]
pub struct Spread {
    /// For each trial, the time until the last member learned of the change.
    pub all: Vec<Duration>,
    /// Trials in which some member had not learned of it after two minutes.
    pub incomplete: usize,
    /// Other members that were declared dead.
    pub false_deaths: usize,
    /// The first violation.
    pub violation: Option<Violation>,
}

impl Spread {
    /// A percentile of the latency; `part` is between 0 and 1.
    #[must_use]
    pub fn within(&self, part: f64) -> Duration {
        percentile(&self.all, part)
    }
}

/// A percentile of the values; `part` is between 0 and 1.
#[must_use]
pub fn percentile(values: &[Duration], part: f64) -> Duration {
    let mut values = values.to_vec();
    values.sort_unstable();
    let index = (values.len().saturating_sub(1) as f64 * part).ceil() as usize;
    values.get(index).copied().unwrap_or_default()
}

/// Measures dissemination after a random member stops as `kind` specifies. With [`Kind::Restart`] a new member joins
/// instead.
#[must_use]
pub fn spread(config: &SimulationConfig, trials: u64, kind: Kind) -> Spread {
    let mut spread = Spread::default();
    let joins = kind == Kind::Restart;
    for seed in config.seed..config.seed + trials {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x676f_696e_6700);
        let host = if joins { config.hosts } else { rng.random_range(0..config.hosts) };
        let at = Timestamp::new(WARM_UP + Duration::from_millis(rng.random_range(0..2000)));
        let mut simulation = Simulation::new(SimulationConfig { seed, spare: 1, ..config.clone() });
        let ends = simulation.process_on(Host(host));
        simulation.schedule(&Schedule(vec![(at, Fault::new(kind, [Host(host)], Duration::ZERO))]));

        let observers = config.hosts - usize::from(!joins);
        let known = loop {
            let broken = simulation.run_until(simulation.now() + Duration::from_millis(20)).err();
            let subject = ends.or_else(|| simulation.process_on(Host(host)));
            let life = subject.map(|subject| &simulation.history().lives[subject.0]);
            let known = life.map_or(&[][..], |life| if joins { &life.up_at } else { &life.gone_at });
            if broken.is_some() || known.len() >= observers || simulation.now() > at + Duration::from_secs(120) {
                spread.violation = spread.violation.or(broken);
                break known;
            }
        };

        spread.incomplete += usize::from(known.len() < observers);
        if let Some(latency) = known.iter().map(|(_, known)| known.since(at)).max() {
            spread.all.push(latency);
        }
        spread.false_deaths += simulation.history().lives.iter().filter(|life| life.is_false_death()).count();
    }
    spread
}

/// The effect of a fault schedule on a cluster.
#[derive(Debug, Default)]
pub struct Disturbance {
    /// Healthy members that were declared dead.
    pub healthy_killed: usize,
    /// Faulty members that were declared dead while still running.
    pub faulty_killed: usize,
    /// The time from the end of the last fault until membership converged, if it did within ten minutes.
    pub healed_after: Option<Duration>,
    /// The numbers of faulty and of healthy members that were up when the last fault ended.
    pub serving: [usize; 2],
    /// The time from the first fault until the last member was fenced.
    pub fenced_after: Option<Duration>,
    /// The time from the first fault until a surviving member saw a fenced one as dead and took over its keys.
    pub taken_over_after: Option<Duration>,
    /// How often a node halted its evictions.
    pub halted: u64,
    /// How often a member refuted a false suspicion.
    pub refutations: u64,
    /// Bytes sent per node and second.
    pub bytes_per_second: f64,
    /// The first violation.
    pub violation: Option<Violation>,
}

/// Runs `schedule`, then continues until membership has converged.
#[must_use]
pub fn disturbed(config: &SimulationConfig, schedule: &Schedule) -> Disturbance {
    let mut simulation = Simulation::new(config.clone());
    simulation.schedule(schedule);
    let end = schedule.end();
    let faulty = |host: Host| schedule.0.iter().any(|(_, fault)| fault.hosts.contains(&host));

    let mut violation = simulation.run_until(end).err();
    let bytes = simulation.history().bytes as f64;
    let mut serving = [0; 2];
    for (host, _) in simulation.running().filter(|(_, machine)| machine.phase() == Phase::Up) {
        serving[usize::from(!faulty(host))] += 1;
    }

    let healed = simulation.run_until_agreed(end + Duration::from_secs(600));
    violation = violation.or(healed.as_ref().err().cloned());

    let history = simulation.history();
    let fenced = || history.lives.iter().filter(|life| life.ended.is_some_and(|(_, how)| how == End::Fenced));
    let begin = schedule.0.iter().map(|(at, _)| *at).min().unwrap_or_default();
    let survives = |(observer, _): &&(ProcessId, Timestamp)| history.lives[observer.0].ended.is_none();
    let taken_over = |life: &Life| life.gone_at.iter().filter(survives).map(|(_, at)| at.since(begin)).min();
    let killed = |is_faulty: bool| {
        let lives = history.lives.iter().enumerate().filter(|(_, life)| life.is_false_death());
        lives.filter(|(process, _)| faulty(simulation.processes[*process].host) == is_faulty).count()
    };
    Disturbance {
        healthy_killed: killed(false),
        faulty_killed: killed(true),
        healed_after: healed.ok().flatten().map(|at| at.since(end)),
        serving,
        fenced_after: fenced().filter_map(|life| Some(life.ended?.0.since(begin))).max(),
        taken_over_after: fenced().flat_map(taken_over).min(),
        halted: history.halted,
        refutations: history.refutations,
        bytes_per_second: bytes / end.since_origin().as_secs_f64() / config.hosts as f64,
        violation,
    }
}

/// Creates a schedule in which `count` random hosts have a fault of this kind and duration.
#[must_use]
pub fn some(config: &SimulationConfig, count: usize, kind: Kind, lasts: Duration) -> Schedule {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(config.seed ^ 0x7069_636b);
    let mut hosts: Vec<_> = (0..config.hosts).map(Host).collect();
    let hosts = hosts.partial_shuffle(&mut rng, count).0.to_vec();
    let at = Timestamp::new(WARM_UP);
    if kind == Kind::Partition {
        return Schedule(vec![(at, Fault::new(kind, hosts, lasts))]);
    }
    Schedule(hosts.into_iter().map(|host| (at, Fault::new(kind, [host], lasts))).collect())
}
