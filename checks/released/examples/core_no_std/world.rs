//! Nodes, and the loop that performs what their machines decide:
//!
//! ```text
//! message, timer ──> Membership ── active members ──> Topology ──> Rendezvous: the owners
//! ```

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use gristmill_core::membership::{self, ContactFailure, Input, Membership};
use gristmill_core::placement::Rendezvous;
use gristmill_core::{Address, Member, Outbox, RequestId, Timestamp};
use gristmill_messages::{ClusterIdentity, MemberId};

/// How long a message travels.
const LATENCY: Duration = Duration::from_millis(1);

struct Node {
    name: &'static str,
    membership: Membership,
    rendezvous: Rendezvous,
    crashed: bool,
}

#[derive(Default)]
pub(crate) struct World {
    now: Timestamp,
    nodes: BTreeMap<MemberId, Node>,
    /// Future inputs by their time; the number keeps the order of those at the same time.
    queue: BTreeMap<(Timestamp, u64), (MemberId, Input)>,
    last_number: u64,
    /// The joiner and the address that it asked, by request.
    joins: BTreeMap<RequestId, (MemberId, Address)>,
}

impl World {
    /// Starts a node. A real one draws its id and seed at random.
    pub(crate) fn start(&mut self, name: &'static str, seeds: &[&str]) -> MemberId {
        let id = MemberId::new(0x9e37_79b9 * (self.nodes.len() as u128 + 1));
        let node = Node {
            name,
            membership: Membership::new(membership::Config::lan(), Member::new(id, name, ["loaf".into()]), 7),
            rendezvous: Rendezvous::default(),
            crashed: false,
        };
        self.nodes.insert(id, node);
        let seeds = seeds.iter().map(|seed| Address::new(seed)).collect();
        self.handle(id, Input::Start { seeds });
        id
    }

    pub(crate) fn crash(&mut self, id: MemberId) {
        self.say(id, format_args!("crashes"));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crashed = true;
        }
    }

    /// The node leaves in order. It has no grains to drain.
    pub(crate) fn leave(&mut self, id: MemberId) {
        self.say(id, format_args!("begins to leave"));
        self.handle(id, Input::Leave);
        self.handle(id, Input::Drained);
    }

    /// Lets time pass until these nodes see exactly each other; gives up after a virtual minute.
    pub(crate) fn agree(&mut self, nodes: &[MemberId]) -> bool {
        let end = self.now + Duration::from_secs(60);
        let sees_all = |world: &Self, node: &MemberId| {
            world.nodes.get(node).is_some_and(|node| {
                let topology = node.rendezvous.topology();
                topology.members().len() == nodes.len() && nodes.iter().all(|id| topology.member(*id).is_some())
            })
        };
        while !nodes.iter().all(|node| sees_all(self, node)) {
            match self.queue.pop_first() {
                Some(((at, _), (id, input))) if at <= end => {
                    self.now = at;
                    self.handle(id, input);
                }
                _ => return false,
            }
        }
        true
    }

    pub(crate) const fn now(&self) -> Timestamp {
        self.now
    }

    pub(crate) fn owner(&self, as_seen_by: MemberId, identity: &ClusterIdentity) -> Option<MemberId> {
        Some(self.nodes.get(&as_seen_by)?.rendezvous.owner(identity)?.id)
    }

    fn running(&mut self, id: MemberId) -> Option<&mut Node> {
        self.nodes.get_mut(&id).filter(|node| !node.crashed)
    }

    fn handle(&mut self, id: MemberId, input: Input) {
        use membership::{Effect, Event};
        let (now, mut out) = (self.now, Outbox::new());
        let Some(node) = self.running(id) else { return };
        node.membership.handle(now, input, &mut out);
        for effect in out.drain_effects() {
            match effect {
                Effect::Join { address, joiner } => {
                    let listens = |node: &&Node| !node.crashed && node.name == address.as_str();
                    let seed = self.nodes.values().find(listens).map(|node| node.membership.me().id());
                    if let Some(seed) = seed {
                        let request = RequestId::new(self.number());
                        self.joins.insert(request, (id, address));
                        self.later(LATENCY, seed, Input::JoinRequested { request, joiner });
                    } else {
                        let answer = Err(ContactFailure::Absent("connection refused".to_string()));
                        self.later(LATENCY, id, Input::JoinAnswered { address, answer });
                    }
                }
                Effect::AnswerJoin { request, answer } => {
                    if let Some((joiner, address)) = self.joins.remove(&request) {
                        self.later(LATENCY, joiner, Input::JoinAnswered { address, answer: Ok(answer) });
                    }
                }
                Effect::Send { to, message, .. } => {
                    self.later(LATENCY, to, Input::Received { from: id, message });
                }
                Effect::SetTimer(timer) => self.later(timer.after, id, Input::Timer(timer.epoch)),
            }
        }
        for event in out.drain_events() {
            match event {
                Event::Joined => self.say(id, format_args!("is up")),
                Event::StatusChanged { member, from: Some(from), to, .. } if member.id != id => {
                    self.say(id, format_args!("knows: {} was {from}, is {to}", member.address));
                }
                Event::TopologyChanged => self.update(id),
                Event::Left => self.say(id, format_args!("has left")),
                _ => {}
            }
        }
    }

    /// The owners of grains follow from the active members.
    fn update(&mut self, id: MemberId) {
        let now = self.now;
        let Some(node) = self.running(id) else { return };
        let blocked = node.membership.quarantined().into_iter().map(|quarantine| quarantine.member.id).collect();
        let updated = node.rendezvous.topology().updated(node.membership.active(), Vec::new(), blocked, now);
        let Some(topology) = updated.map(|updated| updated.topology) else { return };
        node.rendezvous = Rendezvous::new(Arc::clone(&topology));
        let members: Vec<String> = topology.members().iter().map(|member| member.address.to_string()).collect();
        self.say(id, format_args!("sees a topology of {}: {}", members.len(), members.join(", ")));
    }

    fn later(&mut self, after: Duration, id: MemberId, input: Input) {
        let key = (self.now + after, self.number());
        self.queue.insert(key, (id, input));
    }

    const fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn say(&self, id: MemberId, what: fmt::Arguments<'_>) {
        let name = self.nodes.get(&id).map_or("", |node| node.name);
        std::println!("{:6} ms  {name:5}  {what}", self.now.since_origin().as_millis());
    }
}
