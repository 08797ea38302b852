//! The network between the hosts, which drops, duplicates and delays messages, and cuts links.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::fault::{Fault, Kind};
use super::host::Host;

/// The links between all hosts.
#[derive(Debug, Default)]
pub(crate) struct Network {
    /// The active network faults, by number.
    pub(crate) faults: BTreeMap<usize, Fault>,
}

impl Network {
    /// The latency within one data centre. Its variation reorders messages.
    const LATENCY: std::ops::RangeInclusive<Duration> = Duration::from_micros(200)..=Duration::from_millis(2);

    /// Whether the link is cut in this direction, for connection attempts too.
    pub(crate) fn is_cut(&self, from: Host, to: Host) -> bool {
        self.faults.values().any(|Fault { kind, hosts, .. }| match kind {
            Kind::Deaf => hosts.contains(&to),
            Kind::Mute => hosts.contains(&from),
            Kind::Cut => *hosts == [from, to],
            Kind::Partition => hosts.contains(&from) != hosts.contains(&to),
            _ => false,
        })
    }

    /// Transmits one message and returns the latency of each copy that arrives.
    pub(crate) fn transmit(&self, rng: &mut Xoshiro256PlusPlus, from: Host, to: Host) -> [Option<Duration>; 2] {
        if self.is_cut(from, to) {
            return [None, None];
        }
        let bad = self.faults.values().filter(|fault| fault.kind == Kind::Bad && fault.hosts.contains(&from));
        let bad = bad.map(|fault| f64::from(fault.amount) / 100.0).fold(0.0, f64::max);
        let loss = 1.0 - (1.0 - self.greatest(Kind::Loss) / 100.0) * (1.0 - bad);
        if loss > 0.0 && rng.random::<f64>() < loss {
            return [None, None];
        }
        let duplication = self.greatest(Kind::Duplicate) / 100.0;
        let first = self.latency(rng);
        let again = duplication > 0.0 && rng.random::<f64>() < duplication;
        [Some(first), again.then(|| self.latency(rng))]
    }

    /// The latency of one message.
    pub(crate) fn latency(&self, rng: &mut Xoshiro256PlusPlus) -> Duration {
        let latency = rng.random_range(Self::LATENCY);
        let delay = Duration::from_millis(self.greatest(Kind::Delay) as u64);
        if delay.is_zero() { latency } else { latency + rng.random_range(Duration::ZERO..=delay) }
    }

    fn greatest(&self, kind: Kind) -> f64 {
        let amounts = self.faults.values().filter(|fault| fault.kind == kind).map(|fault| f64::from(fault.amount));
        amounts.fold(0.0, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    const HOSTS: [Host; 3] = [Host(0), Host(1), Host(2)];

    fn network(kind: Kind, hosts: &[Host], amount: u32) -> Network {
        let fault = Fault { amount, ..Fault::new(kind, hosts, Duration::ZERO) };
        Network { faults: [(0, fault)].into() }
    }

    #[test]
    fn faults_cut_only_the_specified_directions() {
        let cut = |kind, hosts: &[Host]| {
            let network = network(kind, hosts, 0);
            let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
            pairs.map(|(from, to)| u8::from(network.is_cut(Host(from), Host(to))))
        };
        assert_eq!(cut(Kind::Cut, &HOSTS[..2]), [1, 0, 0, 0, 0, 0]);
        assert_eq!(cut(Kind::Deaf, &HOSTS[..1]), [0, 1, 0, 1, 0, 0]);
        assert_eq!(cut(Kind::Mute, &HOSTS[..1]), [1, 0, 1, 0, 0, 0]);
        assert_eq!(cut(Kind::Partition, &HOSTS[..2]), [0, 0, 1, 1, 1, 1]);
    }

    #[test]
    fn loss_has_the_given_rate() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let network = network(Kind::Loss, &[], 20);
        let lost = (0..10_000).filter(|_| network.transmit(&mut rng, HOSTS[0], HOSTS[1]) == [None, None]).count();
        assert!((1_850..2_150).contains(&lost), "{lost}");
    }
}
