//! The actions of a run, and their random generation.

use std::time::Duration;

use gristmill_core::Timestamp;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::model::fault::{Fault, Kind};
use crate::model::host::Host;

/// What happens in one run. The same plan always has the same history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Seeds the latencies, the clocks and the machines. With an odd seed, a long pause stops no member.
    pub seed: u64,
    /// Selects the rules that apply, and whether the first processes use the witness.
    pub family: Family,
    /// The number of hosts that start a process at once. The hosts up to [`Plan::DATABASE`] are spare.
    pub members: usize,
    /// The actions and their times.
    pub actions: Vec<(Timestamp, Action)>,
    /// One side of a partition that begins after the last action, and lasts until rule W4 holds.
    pub lasting_partition: Option<Vec<Host>>,
}

/// A kind of random plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// Any faults of processes, the network and the database, close together.
    Faults,
    /// The same, and a failover that loses writes.
    Failover,
    /// The same, and processes that start on a copy of the database.
    Copy,
    /// The coincidences that the rules were designed for, which are rare among random faults.
    Races,
    /// Outages, graceful leaves and joins.
    Routine,
    /// A rolling restart that turns the witness on, and one that turns it off, with crashes and partitions.
    Switch,
}

/// A fault or an operator's action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A fault of the parent module. It may name [`Plan::DATABASE`].
    Fault(Fault),
    /// A firewall refuses connections between these hosts and the others. The database stays reachable.
    Reject(Vec<Host>, Duration),
    /// Each storage operation of this host takes up to the first duration in each direction, for the second.
    SlowDatabase(Host, Duration, Duration),
    /// The database loses up to this many of its latest writes.
    Failover(usize),
    /// A process starts on this host with a copy of the database, which the first such action makes.
    StartOnCopy(Host),
    /// From now on, the processes that start on this host use the witness, or do not.
    Configure(Host, bool),
}

impl Family {
    /// All families.
    pub const ALL: [Self; 6] = [Self::Faults, Self::Failover, Self::Copy, Self::Races, Self::Routine, Self::Switch];
}

impl Plan {
    /// The host of the database.
    pub const DATABASE: Host = Host(9);
    /// By this time, the first processes have formed their cluster.
    pub const WARM_UP: Duration = Duration::from_secs(8);
    const MAX_MEMBERS: usize = 5;

    /// A plan in which these faults begin together, at a random time after the warm-up.
    #[must_use]
    pub fn of(seed: u64, members: usize, actions: impl IntoIterator<Item = Action>) -> Self {
        let at = Timestamp::new(Self::WARM_UP + Dice::new(seed).time(0.0, 2.0));
        let actions = actions.into_iter().map(|action| (at, action)).collect();
        Self { seed, family: Family::Faults, members, actions, lasting_partition: None }
    }

    /// Generates a plan.
    #[must_use]
    pub fn random(family: Family, seed: u64) -> Self {
        let mut dice = Dice::new(seed);
        let members = dice.0.random_range(1..=Self::MAX_MEMBERS);
        let mut plan = Self { seed, family, members, actions: Vec::new(), lasting_partition: None };
        match family {
            Family::Faults | Family::Failover | Family::Copy => plan.add_faults(&mut dice),
            Family::Races => plan.add_race(&mut dice),
            Family::Routine => plan.add_routine(&mut dice),
            Family::Switch => plan.add_switch(&mut dice),
        }
        plan.actions.sort_by_key(|(at, _)| *at);
        plan
    }

    /// The time at which the last fault ends.
    pub(super) fn end(&self) -> Timestamp {
        let lasts = |action: &Action| match action {
            Action::Fault(Fault { lasts, .. }) | Action::Reject(_, lasts) | Action::SlowDatabase(_, _, lasts) => *lasts,
            Action::Failover(_) | Action::StartOnCopy(_) | Action::Configure(..) => Duration::ZERO,
        };
        let ends = self.actions.iter().map(|(at, action)| *at + lasts(action));
        ends.max().unwrap_or_default().max(Timestamp::new(Self::WARM_UP))
    }

    fn add(&mut self, after: Duration, action: Action) {
        self.actions.push((Timestamp::new(Self::WARM_UP + after), action));
    }

    fn add_fault(&mut self, after: Duration, kind: Kind, hosts: impl Into<Vec<Host>>, lasts: Duration) {
        self.add(after, Action::Fault(Fault::new(kind, hosts, lasts)));
    }

    /// Each plan draws from a random subset of the faults, as in swarm testing.
    fn add_faults(&mut self, dice: &mut Dice) {
        let enabled: Vec<_> = (0..16).filter(|_| dice.0.random_ratio(2, 5)).collect();
        let hosts = self.members + 2;
        let span = dice.0.random_range(1.0..15.0);
        for _ in 0..dice.0.random_range(1..=10) {
            let Some(choice) = enabled.choose(&mut dice.0).copied() else { break };
            let at = dice.time(0.0, span);
            self.add_chosen_fault(choice, at, hosts, dice);
        }

        let at = dice.time(0.0, span + 5.0);
        match self.family {
            Family::Failover => self.add(at, Action::Failover(dice.0.random_range(1..=6))),
            Family::Copy => {
                for host in 7..=8 {
                    self.add(at + dice.time(0.0, 2.0), Action::StartOnCopy(Host(host)));
                }
            }
            _ => self.lasting_partition = dice.0.random::<bool>().then(|| dice.side(hosts)),
        }
        if dice.0.random_ratio(1, 8) {
            self.add_long_outage(dice.time(0.0, span), hosts, dice);
        }
    }

    /// Most hosts lose the database for longer than the dead are remembered, and one member is silent meanwhile.
    fn add_long_outage(&mut self, at: Duration, hosts: usize, dice: &mut Dice) {
        for host in (0..hosts).map(Host) {
            if dice.0.random_ratio(3, 4) {
                self.add_fault(at, Kind::Cut, [host, Self::DATABASE], dice.time(65.0, 130.0));
            }
        }
        let kind = if dice.0.random() { Kind::Stall } else { Kind::Partition };
        self.add_fault(at, kind, [dice.host(self.members)], dice.time(65.0, 130.0));
    }

    /// Adds the fault with the number `choice`, among this many hosts.
    fn add_chosen_fault(&mut self, choice: usize, at: Duration, hosts: usize, dice: &mut Dice) {
        let lasts = dice.time(0.3, 12.0);
        let one = dice.host(self.members);
        let other = dice.host(hosts);
        let amount = |kind, amount| Action::Fault(Fault { amount, ..Fault::new(kind, [], lasts) });
        match choice {
            0..=2 => {
                self.add_fault(at, [Kind::Crash, Kind::Kill, Kind::Leave][choice], [one], Duration::ZERO);
                if dice.0.random() {
                    self.add_fault(at + lasts, Kind::Restart, [one], Duration::ZERO);
                }
            }
            3 => {
                for host in dice.side(hosts) {
                    self.add_fault(at, Kind::Restart, [host], Duration::ZERO);
                }
            }
            4 => self.add_fault(at, Kind::Stall, [one], lasts / 2),
            5 => self.add_fault(at, Kind::Stall, [Self::DATABASE], lasts / 2),
            6 => {
                let rate = *[900, 1100].choose(&mut dice.0).unwrap_or(&1000);
                let drift = Fault { amount: rate, ..Fault::new(Kind::Drift, [one], Duration::ZERO) };
                self.add(at, Action::Fault(drift));
            }
            7 => {
                // One way, and only between members.
                let is_mute = dice.0.random();
                for peer in (0..hosts).map(Host).filter(|peer| *peer != one) {
                    self.add_fault(at, Kind::Cut, if is_mute { [one, peer] } else { [peer, one] }, lasts);
                }
            }
            8 => self.add_fault(at, Kind::Cut, [one, other], lasts),
            9 => self.add_fault(at, Kind::Cut, [one, Self::DATABASE], lasts),
            10 => self.add_fault(at, Kind::Partition, [Self::DATABASE], lasts),
            11 => self.add_fault(at, Kind::Partition, dice.side(hosts), lasts),
            12 => self.add(at, Action::Reject(dice.side(hosts), lasts)),
            13 => self.add(at, Action::SlowDatabase(one, dice.time(0.1, 3.0), lasts)),
            14 => self.add(at, amount(Kind::Loss, dice.0.random_range(1..=60))),
            _ => self.add(at, amount(Kind::Delay, dice.0.random_range(10..=800))),
        }
    }

    fn add_race(&mut self, dice: &mut Dice) {
        let now = Duration::ZERO;
        let lasts = dice.time(6.0, 15.0);
        let [first, second, third] = [0, 1, 2].map(Host);
        self.members = dice.0.random_range(2..=3);
        for (host, amount) in [(first, 1100), (second, 900)] {
            self.add(now, Action::Fault(Fault { amount, ..Fault::new(Kind::Drift, [host], now) }));
        }
        match dice.0.random_range(0..5) {
            // The shortest wait, against a member that still runs.
            0 => {
                self.add(dice.time(0.0, 0.2), Action::Reject(vec![second], lasts));
                let delay = dice.time(0.0, 0.6);
                for host in [first, third] {
                    self.add(now, Action::SlowDatabase(host, delay, lasts));
                }
            }
            // A member without the database wakes up while the verdict against it is in flight.
            1 => {
                self.add_fault(now, Kind::Cut, [second, Self::DATABASE], lasts);
                self.add_fault(now, Kind::Stall, [second], dice.time(3.0, 5.0));
                self.add_fault(dice.time(3.0, 4.2), Kind::Stall, [Self::DATABASE], dice.time(1.0, 5.0));
            }
            // A member evicts another and leaves, and the two that remain do not know of the eviction.
            2 => {
                self.members = 3;
                self.add_fault(now, Kind::Cut, [second, Self::DATABASE], lasts * 2);
                self.add_fault(now, Kind::Cut, [third, Self::DATABASE], lasts);
                self.add_fault(now, Kind::Stall, [second], dice.time(4.0, 7.0));
                self.add_fault(dice.time(3.5, 5.0), Kind::Leave, [first], now);
            }
            // A node starts while the members have no database.
            3 => {
                for host in 0..self.members {
                    self.add_fault(now, Kind::Cut, [Host(host), Self::DATABASE], lasts);
                }
                self.add_fault(dice.time(0.0, 3.0), Kind::Restart, [Host(3)], now);
            }
            // Nodes join at once, and the network splits just then.
            _ => {
                self.add(now, Action::Fault(Fault { amount: 40, ..Fault::new(Kind::Loss, [], dice.time(0.0, 2.0)) }));
                for host in 3..6 {
                    self.add_fault(dice.time(0.0, 0.05), Kind::Restart, [Host(host)], now);
                }
                for _ in 0..6 {
                    self.add_fault(dice.time(0.0, 0.5), Kind::Cut, [dice.host(6), dice.host(6)], lasts);
                }
                self.add_fault(dice.time(0.0, 5.0), Kind::Cut, [dice.host(6), Self::DATABASE], lasts);
                self.add_fault(dice.time(0.0, 6.0), Kind::Leave, [dice.host(6)], now);
            }
        }
    }

    /// An outage that begins while a node is joining pauses the members, so the two are kept apart.
    fn add_routine(&mut self, dice: &mut Dice) {
        let mut at = Duration::ZERO;
        for _ in 0..dice.0.random_range(1..=8) {
            at += dice.time(0.0, 1.0);
            let host = dice.host(self.members + 2);
            let lasts = dice.time(0.3, 20.0);
            match dice.0.random_range(0..4) {
                0 => self.add_fault(at, Kind::Partition, [Self::DATABASE], lasts),
                1 => self.add_fault(at, Kind::Stall, [Self::DATABASE], lasts),
                2 => self.add_fault(at, Kind::Leave, [host], Duration::ZERO),
                _ => {
                    at = at.max(self.end().since_origin().saturating_sub(Self::WARM_UP));
                    self.add_fault(at, Kind::Leave, [host], Duration::ZERO);
                    self.add_fault(at + Duration::from_secs(4), Kind::Restart, [host], Duration::ZERO);
                    at += Duration::from_secs(12);
                }
            }
        }
    }

    /// The faults are those under which members without the witness prevent a split brain.
    fn add_switch(&mut self, dice: &mut Dice) {
        let mut at = Duration::ZERO;
        for uses_witness in [true, false].into_iter().take(dice.0.random_range(1..=2)) {
            let mut hosts: Vec<_> = (0..self.members).map(Host).collect();
            hosts.shuffle(&mut dice.0);
            for host in hosts {
                self.add(at, Action::Configure(host, uses_witness));
                self.add_fault(at, Kind::Leave, [host], Duration::ZERO);
                self.add_fault(at + dice.time(1.2, 2.0), Kind::Restart, [host], Duration::ZERO);
                at += dice.time(2.0, 5.0);
            }
        }
        for _ in 0..dice.0.random_range(0..=2) {
            let at = dice.time(0.0, at.as_secs_f64());
            let lasts = dice.time(1.0, 20.0);
            let one = dice.host(self.members);
            match dice.0.random_range(0..5) {
                0 => self.add_fault(at, Kind::Partition, [Self::DATABASE], lasts),
                1 => self.add_fault(at, Kind::Partition, dice.side(self.members), lasts),
                2 => {
                    // Both sides reach the database.
                    let side = dice.side(self.members);
                    for &here in &side {
                        for there in (0..Self::MAX_MEMBERS).map(Host).filter(|host| !side.contains(host)) {
                            self.add_fault(at, Kind::Cut, [here, there], lasts);
                            self.add_fault(at, Kind::Cut, [there, here], lasts);
                        }
                    }
                }
                how => {
                    self.add_fault(at, if how == 3 { Kind::Crash } else { Kind::Kill }, [one], Duration::ZERO);
                    self.add_fault(at + lasts, Kind::Restart, [one], Duration::ZERO);
                }
            }
        }
    }
}

struct Dice(Xoshiro256PlusPlus);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed ^ 0x0077_6974_6e65_7373))
    }

    /// A time between two numbers of seconds, in whole milliseconds.
    fn time(&mut self, min: f64, max: f64) -> Duration {
        Duration::from_millis((self.0.random_range(min..=max) * 1000.0) as u64)
    }

    fn host(&mut self, hosts: usize) -> Host {
        Host(self.0.random_range(0..hosts))
    }

    fn side(&mut self, hosts: usize) -> Vec<Host> {
        (0..hosts).filter(|_| self.0.random()).map(Host).collect()
    }
}
