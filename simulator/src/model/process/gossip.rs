//! The gossip state machine of a process, and the defects that are injected around it.

use std::collections::BTreeSet;
use std::sync::Arc;

use gristmill_core::gossip::{DeltaAck, Effect, Event, Gossip, GossipValue, HEARTBEAT, Input, TOPOLOGY};
use gristmill_core::topology::Topology;
use gristmill_core::{Outbox, Timestamp};
use gristmill_messages::{MemberId, TopologyHash, cluster};

use crate::model::bug::Bug;

/// The keys that members write: the two built-in ones, a unique value, one of two values, and one that is set and
/// removed.
pub(crate) const KEYS: [&str; 5] = [HEARTBEAT, TOPOLOGY, "unique", "build", "fleeting"];

/// The gossip state machine and topology of one process, with an optional injected defect.
#[derive(Debug)]
pub(crate) struct GossipState {
    pub(crate) me: MemberId,
    pub(crate) gossip: Gossip,
    pub(crate) topology: Arc<Topology>,
    /// The reported consensus on the topology and on the build.
    pub(crate) agreed: [(&'static str, Option<GossipValue>); 2],
    pub(crate) bug: Option<Bug>,
    /// All members ever seen; recorded only for the defect that needs them.
    pub(crate) known: BTreeSet<MemberId>,
    pub(crate) written: u64,
}

impl GossipState {
    /// Handles one input and returns the resulting events.
    pub(crate) fn handle(&mut self, now: Timestamp, mut input: Input, out: &mut Outbox<Effect, Event>) -> Vec<Event> {
        let has_changed = matches!(input, Input::MembersChanged { .. } | Input::Stop);
        self.inject(now, &mut input, out);
        self.gossip.handle(now, input, out);
        if matches!(self.bug, Some(Bug::TakesSentForReceived | Bug::WritesValuesOfOthers)) {
            self.inject_into_effects(now, out);
        }

        let events: Vec<_> = out.drain_events().collect();
        if has_changed || !events.is_empty() {
            for (key, agreed) in &mut self.agreed {
                if self.bug != Some(Bug::MissesDisagreement) || agreed.is_none() {
                    *agreed = self.gossip.consensus(key).cloned();
                }
            }
        }
        events
    }

    /// Injects the defect by changing an input, or by inserting another input before it.
    fn inject(&mut self, now: Timestamp, input: &mut Input, out: &mut Outbox<Effect, Event>) {
        match (self.bug, input) {
            (Some(Bug::TakesSentForReceived), Input::Requested { delta, .. }) => {
                delta.full_state_wanted = false;
                delta.digest = self.gossip.digest();
            }
            (Some(Bug::KeepsValuesOfTheGone), Input::MembersChanged { members }) => {
                self.known.extend(members.iter().copied());
                *members = self.known.iter().copied().collect();
            }
            (Some(Bug::ForgetsTheLiving), Input::MembersChanged { members }) if members.len() % 3 == 2 => {
                let members = members[1..].to_vec();
                self.gossip.handle(now, Input::MembersChanged { members }, out);
            }
            _ => {}
        }
    }

    fn inject_into_effects(&mut self, now: Timestamp, out: &mut Outbox<Effect, Event>) {
        for mut effect in out.drain_effects().collect::<Vec<_>>() {
            match &mut effect {
                Effect::Send { to, delta } if self.bug == Some(Bug::TakesSentForReceived) => {
                    let ack = DeltaAck { id: delta.id, digest: self.gossip.digest(), full_state_wanted: false };
                    self.gossip.handle(now, Input::Answered { from: *to, ack }, out);
                }
                Effect::Answer { answer: Ok(ack), .. } => ack.full_state_wanted = false,
                Effect::Send { to, delta } => {
                    let others = delta.entries.iter_mut().filter(|entry| ![delta.from, *to].contains(&entry.member));
                    for entry in others {
                        entry.sequence = entry.sequence.next();
                    }
                }
                _ => {}
            }
            out.effect(effect);
        }
    }
}

/// A topology hash as a gossip value.
pub(crate) fn topology_value(hash: TopologyHash) -> GossipValue {
    GossipValue::of(&cluster::ClusterTopology { topology_hash: hash.get(), ..Default::default() })
}
