//! Measures the membership protocol and compares the results with its targets.

use std::time::{Duration, Instant};

use gristmill_core::Timestamp;
use gristmill_core::membership::{Config, Downing};
use gristmill_testkit::simulation::scenario::{Disturbance, disturbed, some, spread};
use gristmill_testkit::simulation::{Bug, Fault, Host, Kind, Schedule, SimulationConfig, Trial};

const MINUTE: Duration = Duration::from_secs(60);

/// The measurements of one run.
pub(crate) struct Measurements {
    quick: bool,
    is_met: bool,
}

type Group = (&'static str, fn(&mut Measurements));

/// Cheapest first.
pub(crate) const GROUPS: [Group; 8] = [
    ("killed", killed),
    ("crashed", crashed),
    ("changed", changed),
    ("planted", planted),
    ("stalled", stalled),
    ("cut", cut),
    ("scaled", scaled),
    ("lossy", lossy),
];

/// Prints the measurements of one group, or of all, as a table. Returns whether all targets are met.
pub(crate) fn measure(name: &str, quick: bool) -> Result<bool, String> {
    let groups: Vec<_> = GROUPS.into_iter().filter(|(group, _)| name == "figures" || name == *group).collect();
    if groups.is_empty() {
        return Err(format!("unknown scenario {name:?}"));
    }
    let mut table = Measurements { quick, is_met: true };
    println!("| measurement | result | target | met |\n| --- | --- | --- | --- |");
    for (_, measure) in groups {
        measure(&mut table);
    }
    Ok(table.is_met)
}

impl Measurements {
    fn row(&mut self, name: &str, found: &str, target: &str, is_met: bool) {
        println!("| {name} | {found} | {target} | {} |", if is_met { "yes" } else { "NO" });
        self.is_met &= is_met;
    }

    /// Measures how soon all members learn of a death, leave or join.
    fn spread(&mut self, config: &SimulationConfig, trials: u64, kind: Kind, target: Duration) {
        let found = spread(config, if self.quick { trials.div_ceil(10) } else { trials }, kind);
        let is_met = found.incomplete == 0 && found.false_deaths == 0 && found.violation.is_none();
        let is_fast = config.membership.probe_interval < Config::lan().probe_interval;
        let name =
            format!("{kind:?}, {} nodes{}: known to all, p99", config.hosts, if is_fast { ", fast" } else { "" });
        let p99 = found.within(0.99);
        let times = format!("{p99:.2?} (p50 {:.2?})", found.within(0.5));
        self.row(&name, &times, &format!("{target:?}"), is_met && p99 <= target);
    }

    fn disturbed(&mut self, name: &str, config: &SimulationConfig, schedule: &Schedule) -> Disturbance {
        let found = disturbed(config, schedule);
        let healed = found.healed_after.map_or("never".into(), |healed| format!("{healed:.2?}"));
        let killed = format!("{} (faulty {}); converged after {healed}", found.healthy_killed, found.faulty_killed);
        let is_met = found.healthy_killed == 0 && found.healed_after.is_some() && found.violation.is_none();
        self.row(&format!("{name}: healthy nodes declared dead"), &killed, "0, and converges", is_met);
        found
    }
}

fn killed(table: &mut Measurements) {
    for nodes in [3, 10, 100] {
        table.spread(&SimulationConfig::new(nodes, 1), 100, Kind::Kill, Duration::from_secs(1));
    }
}

fn crashed(table: &mut Measurements) {
    for (nodes, trials, lan, fast) in [(10, 300, 9_000, 3_000), (100, 200, 14_000, 4_500), (1000, 30, 16_000, 5_500)] {
        let mut config = SimulationConfig::new(nodes, 1);
        table.spread(&config, trials, Kind::Crash, Duration::from_millis(lan));
        config.membership = Config { downing: Downing::Off, ..Config::fast_lan() };
        table.spread(&config, trials, Kind::Crash, Duration::from_millis(fast));
    }
}

fn changed(table: &mut Measurements) {
    table.spread(&SimulationConfig::new(100, 1), 200, Kind::Leave, Duration::from_secs(1));
    for (nodes, trials) in [(10, 200), (100, 100), (1000, 20)] {
        let config = SimulationConfig::new(nodes, 1);
        // 0.7 log2(n) + 2 gossip rounds.
        let rounds = (0.7 * (nodes as f64).log2()).ceil() as u32 + 2;
        table.spread(&config, trials, Kind::Restart, config.membership.gossip_interval * rounds);
    }

    let fault = |milliseconds: usize, kind, host| {
        (Timestamp::from_millis(milliseconds as u64), Fault::new(kind, [Host(host)], Duration::ZERO))
    };
    let replace = |host| [fault(host * 1000, Kind::Leave, host), fault(host * 1000 + 700, Kind::Restart, host)];
    let schedule = Schedule((0..100).flat_map(replace).collect());
    let outcome = Trial { hosts: 100, schedule, ..Trial::deploys(1, 1) }.run();
    let messages = outcome.grains.questions * 2;
    let bytes = outcome.grains.handover_bytes;
    // The target is twice what the protocol needs if no request is repeated.
    table.row(
        "100 members replaced one by one: handover messages",
        &format!("{messages}, {} KB", bytes / 1000),
        "at most 60,000",
        outcome.violation.is_none() && messages <= 60_000,
    );
}

fn planted(table: &mut Measurements) {
    for (bug, rule, _) in Bug::PLANTED.iter().chain(Bug::PLANTED_WITH_STORAGE).copied() {
        let seed = (0..1000).find(|seed| bug.is_found(rule, *seed));
        let found = seed.map_or("not found".into(), |seed| format!("seed {seed}"));
        table.row(&format!("{bug:?} violates {rule}"), &found, "below 1000", seed.is_some());
    }
}

fn stalled(table: &mut Measurements) {
    let config = SimulationConfig::new(128, 1);
    let once = some(&config, 8, Kind::Stall, Duration::from_secs(16));
    table.disturbed("8 of 128 stalled for 16 s", &config, &once);

    let mut schedule = Schedule(Vec::new());
    for round in 0..19 {
        let offset = Duration::from_millis(16_001) * round;
        schedule.0.extend(once.0.iter().map(|(at, fault)| (*at + offset, fault.clone())));
    }
    table.disturbed("8 of 128 stalled repeatedly for 5 min", &config, &schedule);
}

fn cut(table: &mut Measurements) {
    for (nodes, part) in [(10, 5), (10, 3), (100, 50), (100, 30), (1000, 300)] {
        if table.quick && nodes > 100 {
            continue;
        }
        let mut config = SimulationConfig::new(nodes, 1);
        config.membership.downing = Downing::KeepMajority;
        let found = disturbed(&config, &some(&config, part, Kind::Partition, MINUTE));
        let fenced = found.fenced_after;
        let taken = found.taken_over_after;
        let name = format!("{part} of {nodes} partitioned for 1 min");
        let serving_sides = found.serving.iter().filter(|serving| **serving > 0).count();
        let is_met = serving_sides == 1 && fenced.is_some() && fenced < taken && found.violation.is_none();
        let times = format!("{:.2?}, {:.2?}", fenced.unwrap_or_default(), taken.unwrap_or_default());
        table.row(&format!("{name}: last fenced, first keys taken over"), &times, "in this order, 1 side", is_met);

        let healed = found.healed_after.unwrap_or(Duration::MAX);
        let is_met = healed <= Duration::from_secs(30);
        table.row(&format!("{name}: convergence after healing"), &format!("{healed:.2?}"), "30 s", is_met);
    }

    let config = SimulationConfig::new(100, 1);
    table.disturbed("1 of 100 receives nothing for 1 min", &config, &some(&config, 1, Kind::Deaf, MINUTE));

    let config = SimulationConfig::new(200, 1);
    let mut schedule = some(&config, 2, Kind::Bad, MINUTE * 5);
    for (_, fault) in &mut schedule.0 {
        fault.amount = 80;
    }
    table.disturbed("2 of 200 lose 80 % of outgoing messages for 5 min", &config, &schedule);
}

fn scaled(table: &mut Measurements) {
    let config = SimulationConfig::new(5000, 1);
    let begin = Instant::now();
    table.disturbed("50 of 5000 crash", &config, &some(&config, 50, Kind::Crash, Duration::ZERO));
    println!("| 5000 nodes: wall time | {:.0?} | | |", begin.elapsed());
}

fn lossy(table: &mut Measurements) {
    // Nodes, simulated hours, and message loss in percent.
    let runs = [(1000, 0.1, 0), (200, 0.2, 20), (1000, 0.02, 25), (1000, 0.5, 10), (200, 25.0, 5), (1000, 5.0, 5)];
    for (nodes, hours, percent) in runs {
        let lasts = Duration::from_secs_f64(3600.0 * hours / if table.quick { 10.0 } else { 1.0 });
        let fault = Fault { amount: percent, ..Fault::new(Kind::Loss, [], lasts) };
        let config = SimulationConfig::new(nodes, 1);
        let name =
            format!("{percent} % loss, {:.0} node-hours of {nodes} nodes", nodes as f64 * lasts.as_secs_f64() / 3600.0);
        let found = table.disturbed(&name, &config, &Schedule(vec![(Timestamp::ZERO, fault)]));
        let refuted = found.refutations;
        let halted = found.halted;
        let bytes = found.bytes_per_second;
        println!("| suspicions refuted, halts, bytes per node and second | {refuted}, {halted}, {bytes:.0} | | |");
    }
}
