//! The nodes, and the event loop that performs the effects of their state machines:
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

/// The one-way latency of the simulated network.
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
    /// Scheduled inputs, ordered by time and then by sequence number.
    queue: BTreeMap<(Timestamp, u64), (MemberId, Input)>,
    last_number: u64,
    /// The joiner and the address that it contacted, by request.
    joins: BTreeMap<RequestId, (MemberId, Address)>,
}

impl World {
    /// Starts a node. A real node generates a random id and seed.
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
        self.log(id, format_args!("crashes"));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.crashed = true;
        }
    }

    /// Makes a node leave gracefully. It has no grains to drain.
    pub(crate) fn leave(&mut self, id: MemberId) {
        self.log(id, format_args!("starts to leave"));
        self.handle(id, Input::Leave);
        self.handle(id, Input::Drained);
    }

    /// Advances time until each of these nodes has exactly these members. Returns `false` after a virtual minute.
    pub(crate) fn converge(&mut self, nodes: &[MemberId]) -> bool {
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
        let now = self.now;
        let mut out = Outbox::new();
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
                        self.schedule(LATENCY, seed, Input::JoinRequested { request, joiner });
                    } else {
                        let answer = Err(ContactFailure::Absent("connection refused".to_string()));
                        self.schedule(LATENCY, id, Input::JoinAnswered { address, answer });
                    }
                }
                Effect::AnswerJoin { request, answer } => {
                    if let Some((joiner, address)) = self.joins.remove(&request) {
                        self.schedule(LATENCY, joiner, Input::JoinAnswered { address, answer: Ok(answer) });
                    }
                }
                Effect::Send { to, message, .. } => {
                    self.schedule(LATENCY, to, Input::Received { from: id, message });
                }
                Effect::SetTimer(timer) => self.schedule(timer.after, id, Input::Timer(timer.epoch)),
            }
        }
        for event in out.drain_events() {
            match event {
                Event::Joined => self.log(id, format_args!("is up")),
                Event::StatusChanged { member, from: Some(from), to, .. } if member.id != id => {
                    self.log(id, format_args!("sees {} change from {from} to {to}", member.address));
                }
                Event::TopologyChanged => self.update(id),
                Event::Left => self.log(id, format_args!("has left")),
                _ => {}
            }
        }
    }

    /// Recomputes the owners of grains from the active members.
    fn update(&mut self, id: MemberId) {
        let now = self.now;
        let Some(node) = self.running(id) else { return };
        let updated = node.membership.topology_after(node.rendezvous.topology(), now);
        let Some(topology) = updated.map(|updated| updated.topology) else { return };
        node.rendezvous = Rendezvous::new(Arc::clone(&topology));
        let members: Vec<String> = topology.members().iter().map(|member| member.address.to_string()).collect();
        self.log(id, format_args!("sees a topology of {}: {}", members.len(), members.join(", ")));
    }

    fn schedule(&mut self, after: Duration, id: MemberId, input: Input) {
        let key = (self.now + after, self.number());
        self.queue.insert(key, (id, input));
    }

    const fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn log(&self, id: MemberId, what: fmt::Arguments<'_>) {
        let name = self.nodes.get(&id).map_or("", |node| node.name);
        std::println!("{:6} ms  {name:5}  {what}", self.now.since_origin().as_millis());
    }
}
