//! A circuit breaker that suspends evictions while suspicions point to a fault in the network or in this node, rather
//! than in the suspects.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use crate::member::Address;
use crate::membership::config::Config;
use crate::time::Timestamp;

/// Trips when too large a share of the members became suspect within eight probe intervals, or when suspicions and
/// refutations exceed the capacity of gossip, so that refutations arrive too late. Resets when both have fallen to half
/// their thresholds.
#[derive(Debug, Default)]
pub(super) struct Breaker {
    /// The times of recent suspicions (with the suspect's address) and refutations (`None`).
    recent: VecDeque<(Timestamp, Option<Address>)>,
    /// Counts `recent` by address, because a process in a crash loop has a new id each time.
    suspects: BTreeMap<Address, u32>,
    halted: bool,
}

impl Breaker {
    const INTERVALS: u32 = 8;

    pub(super) fn suspected(&mut self, now: Timestamp, address: Address) {
        self.recent.push_back((now, Some(address.clone())));
        *self.suspects.entry(address).or_default() += 1;
    }

    pub(super) fn refuted(&mut self, now: Timestamp) {
        self.recent.push_back((now, None));
    }

    /// Re-evaluates the thresholds. Returns whether the breaker tripped or reset.
    pub(super) fn review(&mut self, now: Timestamp, config: &Config, members: usize) -> bool {
        let window = config.probe_interval * Self::INTERVALS;
        self.expire(now, window);

        let factor = if self.halted { 2 } else { 1 };
        let too_many_suspects = factor * self.suspects.len() > config.halt_above.max(members / config.halt_at_one_in);
        let updates = factor * self.recent.len() * config.retransmits(members) as usize;
        let gossip_overloaded = updates as f64 > Self::gossip_capacity(config, window);

        let was_halted = self.halted;
        self.halted = too_many_suspects || gossip_overloaded;
        self.halted != was_halted
    }

    fn expire(&mut self, now: Timestamp, window: Duration) {
        while let Some((_, suspect)) = self.recent.pop_front_if(|(at, _)| now.since(*at) >= window) {
            if let Some(address) = suspect
                && let Some(times) = self.suspects.get_mut(&address)
            {
                *times -= 1;
                if *times == 0 {
                    self.suspects.remove(&address);
                }
            }
        }
    }

    pub(super) const fn is_halted(&self) -> bool {
        self.halted
    }

    /// The number of updates that a member can send within `window`: by gossip, plus one ping and one ack per interval.
    fn gossip_capacity(config: &Config, window: Duration) -> f64 {
        let gossip = config.gossip_fanout as f64 / config.gossip_interval.as_secs_f64();
        let probes = 2.0 / config.probe_interval.as_secs_f64();
        (gossip + probes) * config.max_updates_per_message as f64 * window.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_millis(1000 * seconds)
    }

    fn address(number: u64) -> Address {
        alloc::format!("host:{number}").into()
    }

    #[test]
    fn suspecting_a_third_of_the_members_trips() {
        let config = Config::lan();
        let mut breaker = Breaker::default();
        for second in 1..=4 {
            breaker.suspected(at(second), address(second));
            assert_eq!(breaker.review(at(second), &config, 10), second == 4, "at {second} s");
        }
        assert!(!breaker.review(at(10), &config, 10), "two of them are recent");
        assert!(breaker.review(at(11), &config, 10) && !breaker.is_halted());
    }

    #[test]
    fn suspicions_spread_over_time_do_not_trip() {
        let config = Config::lan();
        let mut breaker = Breaker::default();
        for round in 0..20 {
            breaker.suspected(at(3 * round), address(round));
            assert!(!breaker.review(at(3 * round), &config, 10));
        }
    }

    #[test]
    fn crash_loop_at_one_address_does_not_trip() {
        let config = Config::lan();
        let mut breaker = Breaker::default();
        for second in 0..20 {
            breaker.suspected(at(second), address(1));
            breaker.refuted(at(second));
            assert!(!breaker.review(at(second), &config, 10));
        }
    }

    #[test]
    fn exceeding_gossip_capacity_trips() {
        let config = Config::lan();
        let mut breaker = Breaker::default();
        // 17 messages of 32 updates per second, each update sent 16 times: 34 events per second.
        for member in 0..4 * 34 {
            breaker.suspected(at(1), address(member));
            breaker.refuted(at(1));
        }
        assert!(!breaker.review(at(1), &config, 5000));
        breaker.refuted(at(1));
        assert!(breaker.review(at(1), &config, 5000));
    }
}
