//! Gossip between a few members on one virtual clock. Messages are lost, duplicated and reordered, members restart and
//! see membership changes at different times, and all states must converge.
#![allow(clippy::indexing_slicing, clippy::unwrap_used)] // a test fails by panicking

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use gristmill_core::gossip::{Config, Effect, Event, Gossip, GossipKey, GossipValue, Input};
use gristmill_core::{Outbox, RequestId, Timestamp};
use gristmill_messages::{MemberId, cluster};
use proptest::collection::vec as many;
use proptest::prelude::*;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// Milliseconds between two rounds of the test profile.
const ROUND: u64 = 10;
const KEYS: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone, Copy)]
struct Faults {
    lost_percent: u32,
    doubled_percent: u32,
    max_latency: u64,
}

const HEALTHY: Faults = Faults { lost_percent: 0, doubled_percent: 0, max_latency: 3 };

struct Node {
    gossip: Gossip,
    /// The values as reconstructed from its events.
    observed: BTreeMap<(MemberId, GossipKey), GossipValue>,
}

struct Network {
    config: Config,
    nodes: BTreeMap<MemberId, Node>,
    /// The member on each host; a restart puts another one there.
    hosts: Vec<MemberId>,
    /// By time and order of sending.
    queue: BTreeMap<(u64, u64), (MemberId, Input)>,
    now: u64,
    scheduled: u64,
    faults: Faults,
    rng: Xoshiro256PlusPlus,
    messages: usize,
    entries: usize,
}

impl Network {
    /// Creates a network of members that do not know each other yet.
    fn new(hosts: usize, config: Config, seed: u64) -> Self {
        let mut network = Self {
            config,
            nodes: BTreeMap::new(),
            hosts: vec![MemberId::new(0); hosts],
            queue: BTreeMap::new(),
            now: 0,
            scheduled: 0,
            faults: HEALTHY,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            messages: 0,
            entries: 0,
        };
        for host in 0..hosts {
            network.restart(host);
        }
        network
    }

    fn restart(&mut self, host: usize) {
        let number = self.hosts.iter().map(|id| id.bits()).max().unwrap_or_default() + 1;
        self.nodes.remove(&self.hosts[host]);
        let id = MemberId::new(number);
        self.hosts[host] = id;
        let gossip = Gossip::new(self.config.clone(), id, self.rng.random());
        self.nodes.insert(id, Node { gossip, observed: BTreeMap::new() });
        self.handle(id, Input::Start);
    }

    fn all_know_all(&mut self) {
        for host in 0..self.hosts.len() {
            self.knows(host, 0..self.hosts.len());
        }
    }

    fn knows(&mut self, host: usize, others: impl IntoIterator<Item = usize>) {
        let members = others.into_iter().map(|other| self.hosts[other]).collect();
        self.handle(self.hosts[host], Input::MembersChanged { members });
    }

    fn set(&mut self, host: usize, key: &str, value: u64) {
        let value = GossipValue { type_name: "test.Text".into(), data: value.to_string().into() };
        self.handle(self.hosts[host], Input::Set { key: key.into(), value });
    }

    fn schedule(&mut self, after: u64, to: MemberId, input: Input) {
        self.scheduled += 1;
        self.queue.insert((self.now + after, self.scheduled), (to, input));
    }

    /// Delivers with a delay, twice, or never.
    fn post(&mut self, to: MemberId, input: &Input) {
        let Faults { lost_percent, doubled_percent, max_latency } = self.faults;
        for _ in 0..=u32::from(self.rng.random_ratio(doubled_percent, 100)) {
            if !self.rng.random_ratio(lost_percent, 100) {
                let latency = self.rng.random_range(1..=max_latency);
                self.schedule(latency, to, input.clone());
            }
        }
    }

    fn handle(&mut self, at: MemberId, input: Input) {
        let mut out = Outbox::new();
        let Some(node) = self.nodes.get_mut(&at) else { return };
        node.gossip.handle(Timestamp::from_millis(self.now), input, &mut out);
        for event in out.drain_events() {
            match event {
                Event::Updated { member, key, value, .. } => drop(node.observed.insert((member, key), value)),
                Event::Removed { member, key, .. } => drop(node.observed.remove(&(member, key))),
                Event::Purged { .. } | Event::Refused { .. } => {}
                Event::SetRefused { key, reason } => panic!("{key}: {reason}"),
            }
        }
        for effect in out.drain_effects() {
            match effect {
                Effect::Send { to, delta } => {
                    self.messages += 1;
                    self.entries += delta.entries.len();
                    let delta = cluster::GossipRequest::from(delta).try_into().unwrap();
                    // Named after the sender, so that the answer finds it.
                    let request = RequestId::new(at.bits() as u64);
                    self.post(to, &Input::Requested { request, delta });
                }
                // A refusal is like a loss: no acknowledgement comes.
                Effect::Answer { request, answer } => {
                    if let Ok(ack) = answer {
                        self.post(MemberId::new(request.get().into()), &Input::Answered { from: at, ack });
                    }
                }
                Effect::SetTimer(timer) => {
                    self.schedule(timer.after.as_millis() as u64, at, Input::Timer(timer.epoch));
                }
            }
        }
    }

    fn run(&mut self, milliseconds: u64) {
        let end = self.now + milliseconds;
        while self.queue.first_key_value().is_some_and(|((at, _), _)| *at <= end) {
            let ((at, _), (to, input)) = self.queue.pop_first().unwrap();
            self.now = at;
            self.handle(to, input);
        }
        self.now = end;
    }

    fn agree(&self) -> bool {
        let digests: BTreeSet<_> = self.nodes.values().map(|node| node.gossip.digest()).collect();
        digests.len() <= 1
    }

    fn texts(&self, host: usize, key: &str) -> BTreeMap<MemberId, String> {
        let text = |value: &GossipValue| String::from_utf8(value.data.to_vec()).unwrap();
        let node = &self.nodes[&self.hosts[host]];
        node.gossip.get(key).map(|(member, value)| (member, text(value))).collect()
    }
}

fn small_messages() -> Config {
    Config { max_entries_per_message: NonZeroUsize::new(2).unwrap(), ..Config::test() }
}

// proves MG-1.3 as far as values go
#[test]
fn update_reaches_all_members_in_few_rounds() {
    for (nodes, most) in [(10, 3), (100, 5)] {
        for seed in 0..3 {
            let mut network = Network::new(nodes, Config::test(), seed);
            network.all_know_all();
            network.run(2 * ROUND);
            network.set(0, "a", 1);
            let rounds = (1..100).find(|_| {
                network.run(ROUND);
                (0..nodes).all(|n| !network.texts(n, "a").is_empty())
            });
            assert!(rounds.is_some_and(|rounds| rounds <= most), "{rounds:?} rounds at {nodes}");
        }
    }
}

#[test]
fn newcomer_gets_everything_without_waiting_for_rounds() {
    let mut network = Network::new(4, small_messages(), 1);
    for n in 0..3 {
        network.knows(n, 0..3);
        for key in 0..20 {
            network.set(n, &key.to_string(), key);
        }
    }
    network.run(20 * ROUND);
    network.all_know_all();
    network.run(8 * ROUND);
    assert!(network.agree());
    assert_eq!(network.texts(3, "19").len(), 3);
}

#[test]
fn update_is_sent_once_then_deltas_are_empty() {
    let mut network = Network::new(5, Config::test(), 1);
    network.all_know_all();
    network.run(20 * ROUND);
    network.set(0, "a", 1);
    network.run(20 * ROUND);
    let messages = network.messages;
    let entries = network.entries;
    assert!(entries <= 5 * 4 - 4, "{entries} copies: at most one each way, and none back to the source");
    network.run(100 * ROUND);
    assert_eq!(network.entries, entries);
    assert!(network.messages - messages <= 5 * 3 * 101, "the fan-out of each member in each round");
}

#[test]
fn members_with_different_views_repair_within_bounds() {
    let mut network = Network::new(4, small_messages(), 1);
    network.faults.max_latency = 1;
    network.knows(0, [1, 2]);
    network.knows(1, [0, 3]);
    network.knows(2, [0]);
    network.knows(3, [1]);
    for n in 0..4 {
        network.set(n, "a", 1);
    }
    network.run(100 * ROUND);
    // The digests of 0 and 1 never match, so each requests the full state once in five rounds.
    assert!(network.entries <= 4 * 3 * 2 * 20, "{} entries", network.entries);
}

// proves MG-2.4
#[test]
fn digests_show_what_is_missing() {
    let mut network = Network::new(3, Config::test(), 1);
    network.knows(0, [1, 2]);
    network.knows(1, [0]);
    network.knows(2, [0]);
    network.set(2, "a", 1);
    network.run(20 * ROUND);
    // Node 1 has acknowledged what it dropped, and its owner sends nothing any more.
    network.handle(network.hosts[2], Input::Stop);
    network.knows(1, [0, 2]);
    network.run(20 * ROUND);
    assert_eq!(network.texts(1, "a").len(), 1);
}

#[test]
fn departed_member_is_forgotten_at_different_times() {
    let mut network = Network::new(4, Config::test(), 1);
    network.all_know_all();
    network.set(3, "a", 1);
    network.run(20 * ROUND);
    network.nodes.remove(&network.hosts[3]);
    for n in 0..3 {
        network.knows(n, 0..3);
        network.run(5 * ROUND);
    }
    network.run(20 * ROUND);
    assert!(network.agree());
    assert!((0..3).all(|n| network.texts(n, "a").is_empty()));
}

#[derive(Debug, Clone)]
enum Step {
    Set {
        host: usize,
        key: usize,
        value: u64,
    },
    Remove {
        host: usize,
        key: usize,
    },
    /// Bit n says whether the host knows host n.
    View {
        host: usize,
        members: u8,
    },
    Restart {
        host: usize,
    },
    Wait {
        milliseconds: u64,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..5_usize, 0..3_usize, 0..5_u64).prop_map(|(host, key, value)| Step::Set { host, key, value }),
        1 => (0..5_usize, 0..3_usize).prop_map(|(host, key)| Step::Remove { host, key }),
        2 => (0..5_usize, any::<u8>()).prop_map(|(host, members)| Step::View { host, members }),
        1 => (0..5_usize).prop_map(|host| Step::Restart { host }),
        4 => (1..60_u64).prop_map(|milliseconds| Step::Wait { milliseconds }),
    ]
}

proptest! {
    // proves MG-2.4
    #[test]
    fn random_histories_converge(
        hosts in 3..=5_usize,
        steps in many(any_step(), 1..60),
        lost_percent in 0..70_u32,
        doubled_percent in 0..40_u32,
        max_latency in 1..80_u64,
        small in any::<bool>(),
        seed in any::<u64>(),
    ) {
        let mut network = Network::new(hosts, if small { small_messages() } else { Config::test() }, seed);
        network.all_know_all();
        network.faults = Faults { lost_percent, doubled_percent, max_latency };
        let mut written: BTreeMap<(&str, MemberId), String> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Set { host, key, value } => {
                    network.set(host % hosts, KEYS[key], value);
                    written.insert((KEYS[key], network.hosts[host % hosts]), value.to_string());
                }
                Step::Remove { host, key } => {
                    let id = network.hosts[host % hosts];
                    network.handle(id, Input::Remove { key: KEYS[key].into() });
                    written.remove(&(KEYS[key], id));
                }
                Step::View { host, members } => {
                    network.knows(host % hosts, (0..hosts).filter(|n| members & (1 << n) != 0));
                }
                Step::Restart { host } => network.restart(host % hosts),
                Step::Wait { milliseconds } => network.run(milliseconds),
            }
        }
        network.faults = HEALTHY;
        network.all_know_all();
        network.run(60 * ROUND);

        prop_assert!(network.agree());
        written.retain(|(_, member), _| network.hosts.contains(member));
        for host in 0..hosts {
            for key in KEYS {
                let expected = written.iter().filter(|((of, _), _)| *of == key);
                let expected = expected.map(|((_, member), text)| (*member, text.clone())).collect();
                prop_assert_eq!(network.texts(host, key), expected);
            }
            let node = &network.nodes[&network.hosts[host]];
            let held = KEYS.iter().flat_map(|key| {
                node.gossip.get(key).map(|(member, value)| ((member, GossipKey::new(key)), value.clone()))
            });
            prop_assert_eq!(&held.collect::<BTreeMap<_, _>>(), &node.observed);
        }
    }
}
