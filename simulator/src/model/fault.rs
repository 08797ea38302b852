//! Faults and fault schedules, their text format, and random schedules.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use gristmill_core::Timestamp;
use gristmill_core::membership::Config;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::host::Host;

/// The kind of a fault. A fault on a host without a process has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The host goes down with its process: connections to it time out.
    Crash,
    /// The process is killed; its host refuses connections.
    Kill,
    /// A new process replaces the one on the host, if there is one.
    Restart,
    /// The process leaves gracefully.
    Leave,
    /// The process is paused: its messages and timers wait until the fault ends.
    Stall,
    /// From now on the host's clock runs at `amount` thousandths of the true rate.
    Drift,
    /// The host receives nothing.
    Deaf,
    /// The host sends nothing.
    Mute,
    /// The link from the first host to the second is cut.
    Cut,
    /// These hosts are partitioned from the others.
    Partition,
    /// `amount` percent of all messages are lost.
    Loss,
    /// `amount` percent of all messages arrive twice.
    Duplicate,
    /// Each message is delayed by up to `amount` milliseconds, which reorders messages.
    Delay,
    /// A faulty network card: `amount` percent of the host's outgoing messages are lost.
    Bad,
    /// Not a fault: from now on, the members keep the state of their grains in one storage backend.
    ///
    /// With an `amount` of 1, all processes also restart, and use that backend as their witness. As on real nodes,
    /// that requires [`Downing::KeepMajority`](gristmill_core::membership::Downing).
    Storage,
    /// These hosts cannot reach the storage backend.
    Outage,
}

impl Kind {
    const ALL: [Self; 16] = [
        Self::Crash,
        Self::Kill,
        Self::Restart,
        Self::Leave,
        Self::Stall,
        Self::Drift,
        Self::Deaf,
        Self::Mute,
        Self::Cut,
        Self::Partition,
        Self::Loss,
        Self::Duplicate,
        Self::Delay,
        Self::Bad,
        Self::Storage,
        Self::Outage,
    ];

    const fn lasts(self) -> bool {
        !matches!(self, Self::Crash | Self::Kill | Self::Restart | Self::Leave | Self::Drift | Self::Storage)
    }
}

/// One fault. It includes its duration, so a schedule stays valid when any fault is removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The kind of fault.
    pub kind: Kind,
    /// The affected hosts; empty means all.
    pub hosts: Vec<Host>,
    /// The severity; see [`Kind`].
    pub amount: u32,
    /// The duration.
    pub lasts: Duration,
}

impl Fault {
    /// The `amount` of [`Kind::Storage`] that makes the backend the witness. A new kind would break exhaustive matches.
    pub(crate) const WITH_WITNESS: u32 = 1;

    /// Creates a fault on these hosts with this duration.
    pub fn new(kind: Kind, hosts: impl Into<Vec<Host>>, lasts: Duration) -> Self {
        Self { kind, hosts: hosts.into(), amount: 0, lasts }
    }

    pub(crate) fn starts_witness(&self) -> bool {
        self.kind == Kind::Storage && self.amount == Self::WITH_WITNESS
    }

    /// Whether this is an outage of the storage backend that affects the host.
    pub(crate) fn cuts_storage(&self, host: Host) -> bool {
        self.kind == Kind::Outage && (self.hosts.is_empty() || self.hosts.contains(&host))
    }

    /// Whether this fault voids the protection against split brain, which assumes that processes do not stall, clocks
    /// run at the same rate, and messages arrive within each side of a partition.
    pub(crate) const fn permits_split_brain(&self) -> bool {
        matches!(self.kind, Kind::Stall | Kind::Drift | Kind::Loss | Kind::Delay | Kind::Bad)
    }

    /// Whether this fault can keep a member from learning for a long time that it is suspected.
    pub(crate) const fn hides_suspicion(&self) -> bool {
        self.permits_split_brain() && !matches!(self.kind, Kind::Stall)
            || matches!(self.kind, Kind::Deaf | Kind::Mute | Kind::Cut)
    }

    /// Whether a healthy process on this host may be declared dead during this fault.
    pub(crate) fn disturbs(&self, host: Host) -> bool {
        match self.kind {
            Kind::Partition | Kind::Loss | Kind::Delay => true,
            Kind::Stall | Kind::Deaf | Kind::Mute | Kind::Cut | Kind::Bad => self.hosts.contains(&host),
            _ => false,
        }
    }
}

/// Faults and their start times, in any order. The text format has one fault per line: `@1500ms partition n0,n2 for
/// 3000ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule(pub Vec<(Timestamp, Fault)>);

impl Schedule {
    /// The time at which the last fault ends.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        self.0.iter().map(|(at, fault)| *at + fault.lasts).max().unwrap_or_default()
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(at, fault)| writeln!(f, "@{}ms {fault}", at.since_origin().as_millis()))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", format!("{:?}", self.kind).to_lowercase())?;
        let hosts: Vec<_> = self.hosts.iter().map(ToString::to_string).collect();
        if !hosts.is_empty() {
            write!(f, " {}", hosts.join(","))?;
        }
        if self.amount > 0 {
            write!(f, " {}", self.amount)?;
        }
        if self.lasts.is_zero() { Ok(()) } else { write!(f, " for {}ms", self.lasts.as_millis()) }
    }
}

impl FromStr for Schedule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        lines
            .map(|line| parse(line).ok_or_else(|| format!("invalid fault: {line}")))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

fn parse(line: &str) -> Option<(Timestamp, Fault)> {
    let milliseconds = |word: &str| word.strip_suffix("ms")?.parse().ok().map(Duration::from_millis);
    let mut words = line.split_whitespace();
    let at = Timestamp::new(milliseconds(words.next()?.strip_prefix('@')?)?);
    let kind = words.next()?;
    let kind = Kind::ALL.into_iter().find(|one| format!("{one:?}").to_lowercase() == kind)?;
    let mut fault = Fault::new(kind, [], Duration::ZERO);
    while let Some(word) = words.next() {
        if word == "for" {
            fault.lasts = milliseconds(words.next()?)?;
        } else if word.starts_with('n') {
            let hosts = word.split(',').map(|host| host.strip_prefix('n')?.parse().ok().map(Host));
            fault.hosts = hosts.collect::<Option<_>>()?;
        } else {
            fault.amount = word.parse().ok()?;
        }
    }
    Some((at, fault))
}

/// The number of spare hosts on which a random schedule may start processes.
pub(crate) const SPARE_HOSTS: usize = 2;

/// The faults that a [`random`] schedule may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Faults {
    Any,
    /// Partitions, and no fault that permits split brain.
    Splits,
}

/// Generates a cluster size and a fault schedule from a seed.
///
/// Swarm testing (Groce et al., ISSTA 2012): each schedule draws from a random subset of the fault kinds, because some
/// failures occur only when other faults are absent. Two thirds of the stopped processes restart on the same host.
pub(crate) fn random(seed: u64, max_hosts: usize, config: &Config, faults: Faults) -> (usize, Schedule) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x7363_6865_6475_6c65);
    let hosts = rng.random_range(2..=max_hosts.max(2));
    let enabled = enabled_kinds(&mut rng, faults);

    // Truncated to milliseconds, so that the printed schedule is exactly the one that ran.
    let time = |intervals: f64| Duration::from_millis(config.probe_interval.mul_f64(intervals).as_millis() as u64);
    let mut schedule = Schedule::default();
    for _ in 0..rng.random_range(1..=12) {
        let Some(kind) = enabled.choose(&mut rng).copied() else { break };
        let at = Timestamp::new(time(rng.random_range(1.0..40.0)));
        let lasts = time(rng.random_range(0.5_f64..5.0).powi(2));
        let one = Host(rng.random_range(0..hosts));
        let other = Host(rng.random_range(0..hosts));
        let returns = rng.random_range(0..3) < 2;
        let Some(kind) = kind else {
            let spare = Host(hosts + usize::from(returns));
            schedule.0.push((at, Fault::new(Kind::Restart, [spare], Duration::ZERO)));
            continue;
        };

        let mut fault = Fault::new(kind, [one], if kind.lasts() { lasts } else { Duration::ZERO });
        match kind {
            Kind::Drift => fault.amount = rng.random_range(900..=1100),
            Kind::Cut if one == other => continue,
            Kind::Cut => fault.hosts.push(other),
            Kind::Partition => {
                fault.hosts = (0..hosts).filter(|_| rng.random()).map(Host).collect();
                if fault.hosts.is_empty() || fault.hosts.len() == hosts {
                    continue;
                }
            }
            Kind::Loss | Kind::Duplicate | Kind::Delay => {
                fault.hosts.clear();
                fault.amount = match kind {
                    Kind::Loss => rng.random_range(1..=40),
                    Kind::Duplicate => rng.random_range(1..=50),
                    _ => time(rng.random_range(0.05..0.5)).as_millis() as u32,
                };
            }
            _ => {}
        }
        schedule.0.push((at, fault));
        if returns && matches!(kind, Kind::Crash | Kind::Kill | Kind::Leave) {
            schedule.0.push((at + lasts, Fault::new(Kind::Restart, [one], Duration::ZERO)));
        }
    }
    schedule.0.sort_by_key(|(at, _)| *at);
    (hosts, schedule)
}

/// Draws the kinds of faults for one schedule.
fn enabled_kinds(rng: &mut Xoshiro256PlusPlus, faults: Faults) -> Vec<Option<Kind>> {
    // `None`: a process starts on a spare host.
    const KINDS: [Option<Kind>; 14] = [
        Some(Kind::Crash),
        Some(Kind::Kill),
        Some(Kind::Restart),
        Some(Kind::Leave),
        None,
        Some(Kind::Stall),
        Some(Kind::Drift),
        Some(Kind::Deaf),
        Some(Kind::Mute),
        Some(Kind::Cut),
        Some(Kind::Partition),
        Some(Kind::Loss),
        Some(Kind::Duplicate),
        Some(Kind::Delay),
    ];
    let mut enabled: Vec<_> = KINDS.into_iter().filter(|_| rng.random::<bool>()).collect();
    if faults == Faults::Splits {
        let excuses = |kind: Kind| Fault::new(kind, [], Duration::ZERO).permits_split_brain();
        enabled.retain(|kind| kind.is_none_or(|kind| kind != Kind::Partition && !excuses(kind)));
        enabled.push(Some(Kind::Partition));
    }
    enabled
}

/// Generates a schedule in which members join and leave, several at a time, with little message loss and delay.
pub(crate) fn deploys(seed: u64, max_hosts: usize, config: &Config) -> (usize, Schedule) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x6465_706c_6f79_7300);
    let hosts = rng.random_range(1..=max_hosts.max(1));
    let mut schedule = Schedule::default();
    let mut add = |at, kind, host: Option<usize>, amount, lasts| {
        let hosts: Vec<_> = host.into_iter().map(Host).collect();
        schedule.0.push((Timestamp::new(at), Fault { amount, ..Fault::new(kind, hosts, lasts) }));
    };
    let time = |rng: &mut Xoshiro256PlusPlus, max: u32| {
        let max = config.probe_interval * max;
        Duration::from_millis(rng.random_range(0..=max.as_millis() as u64))
    };

    let all = config.probe_interval * 20;
    for (kind, max) in [(Kind::Loss, 10), (Kind::Duplicate, 50), (Kind::Delay, 50)] {
        if rng.random_ratio(1, 3) {
            add(Duration::ZERO, kind, None, rng.random_range(1..=max), all);
        }
    }

    for _ in 0..rng.random_range(1..=4) {
        let at = time(&mut rng, 15);
        let pause = time(&mut rng, 5);
        let host = rng.random_range(0..hosts);
        match rng.random_range(0..8) {
            0 => add(at, Kind::Stall, Some(host), 0, config.probe_timeout),
            1 => add(at, Kind::Restart, Some(host), 0, Duration::ZERO),
            2 | 3 => {
                let apart = if rng.random() { Duration::ZERO } else { pause };
                add(at, Kind::Restart, Some(hosts), 0, Duration::ZERO);
                add(at + apart, Kind::Restart, Some(hosts + 1), 0, Duration::ZERO);
            }
            how => {
                let kind = [Kind::Crash, Kind::Kill, Kind::Leave, Kind::Leave][how - 4];
                add(at, kind, Some(host), 0, Duration::ZERO);
                if rng.random() {
                    add(at + pause, Kind::Restart, Some(host), 0, Duration::ZERO);
                }
            }
        }
    }
    schedule.0.sort_by_key(|(at, _)| *at);
    (hosts, schedule)
}

/// Generates a schedule in which a second cluster comes to use the storage backend: members stall or are cut off, while
/// others restart and form a new cluster, and the backend is sometimes unreachable.
pub(crate) fn takeovers(seed: u64, max_hosts: usize, config: &Config) -> (usize, Schedule) {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x7461_6b65_6f76_6572);
    let hosts = rng.random_range(1..=max_hosts.max(1));
    let mut schedule = Schedule(vec![(Timestamp::ZERO, Fault::new(Kind::Storage, [], Duration::ZERO))]);
    let mut add =
        |at, kind, hosts: &[Host], lasts| schedule.0.push((Timestamp::new(at), Fault::new(kind, hosts, lasts)));
    let time = |rng: &mut Xoshiro256PlusPlus, max: Duration| {
        Duration::from_millis(rng.random_range(1..=max.as_millis().max(1) as u64))
    };

    let mut at = config.probe_interval * 5;
    for _ in 0..rng.random_range(1..=2) {
        let first = Host(rng.random_range(0..hosts));
        let (away, others): (Vec<_>, Vec<_>) =
            (0..=hosts).map(Host).partition(|host| *host == first || host.0 < hosts && rng.random());
        // Long enough, at times, for the sides to forget each other.
        let lasts = time(&mut rng, config.quarantine_ttl * 3);
        if rng.random() {
            for host in &away {
                add(at, Kind::Stall, &[*host], lasts);
            }
        } else {
            add(at, Kind::Partition, &away, lasts);
        }
        if rng.random_ratio(1, 3) {
            let cut_off = if rng.random() { away.as_slice() } else { &[] };
            add(at + time(&mut rng, lasts) / 8, Kind::Outage, cut_off, time(&mut rng, lasts * 3 / 2));
        }
        for kinds in [[Kind::Restart; 2], [Kind::Kill, Kind::Leave]] {
            let happens = rng.random();
            let kind = kinds[rng.random_range(0..2)];
            let when = at + time(&mut rng, if kind == Kind::Restart { lasts / 4 } else { lasts });
            if happens {
                for host in &others {
                    add(when, kind, &[*host], Duration::ZERO);
                }
            }
        }
        at += lasts + time(&mut rng, config.quarantine_ttl);
    }
    schedule.0.sort_by_key(|(at, _)| *at);
    (hosts, schedule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_round_trips_through_text() {
        for seed in 0..200 {
            let (_, schedule) = random(seed, 12, &Config::test(), Faults::Any);
            assert_eq!(schedule.to_string().parse(), Ok(schedule));
        }
        assert!("@1ms explode n1".parse::<Schedule>().is_err());
    }
}
