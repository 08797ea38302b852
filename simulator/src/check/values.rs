//! Rules G1 to G5: compares gossip events with the writes, and both with the state of the gossip machines.

use std::collections::{BTreeMap, BTreeSet};

use gristmill_core::gossip::{Event, GossipValue, Sequence, TOPOLOGY};
use gristmill_core::topology::{Topology, TopologyUpdated};
use gristmill_messages::MemberId;

use crate::model::history::ProcessId;
use crate::model::process::gossip::{GossipState, KEYS, topology_value};

/// One write by a member. `None` is a removal.
type Version = (Sequence, Option<GossipValue>);
type RuleFailure = (&'static str, String);

/// The writes of all members, and the values that each process has reported.
#[derive(Debug, Default)]
pub(crate) struct Values {
    /// The writes to each key, oldest first.
    written: [BTreeMap<MemberId, Vec<Version>>; KEYS.len()],
    seen: BTreeMap<ProcessId, Seen>,
    steps: u64,
}

#[derive(Debug, Default)]
struct Seen {
    values: [BTreeMap<MemberId, Version>; KEYS.len()],
    topology: Topology,
}

impl Values {
    /// Checks one step of a process. `writes`: the step wrote one of its own values. `stops`: the step was its last.
    pub(crate) fn check(
        &mut self,
        observer: ProcessId,
        gossip_state: &GossipState,
        events: &[Event],
        writes: bool,
        stops: bool,
    ) -> Result<(), RuleFailure> {
        for event in events {
            self.check_event(observer, gossip_state, event, writes)?;
        }
        let seen = self.seen.entry(observer).or_default();
        if stops {
            seen.values = Default::default();
        }
        self.steps += 1;
        if !cfg!(debug_assertions) && self.steps.is_multiple_of(16) {
            gossip_state.gossip.check_invariants();
        }
        if events.is_empty() && !self.steps.is_multiple_of(8) { Ok(()) } else { held(gossip_state, seen) }
    }

    /// G1 and G2.
    fn check_event(
        &mut self,
        observer: ProcessId,
        gossip_state: &GossipState,
        event: &Event,
        writes: bool,
    ) -> Result<(), RuleFailure> {
        let seen = self.seen.entry(observer).or_default();
        let (member, key, version) = match event {
            Event::Updated { member, key, value, sequence } => (*member, key, (*sequence, Some(value.clone()))),
            Event::Removed { member, key, sequence } => (*member, key, (*sequence, None)),
            Event::Purged { member } => {
                for values in &mut seen.values {
                    values.remove(member);
                }
                let is_member = gossip_state.topology.member(*member).is_some();
                return if is_member { Err(("G2", format!("purges {member}, which is a member"))) } else { Ok(()) };
            }
            Event::Refused { .. } | Event::SetRefused { .. } => return Ok(()),
        };
        let Some(index) = KEYS.iter().position(|one| *one == key.as_str()) else {
            return Err(("G1", format!("holds {key} of {member}, which no member writes")));
        };

        let written = self.written[index].entry(member).or_default();
        // A member may write its last value again, under a newer sequence.
        let is_last = written.last().and_then(|last| last.1.as_ref()) == version.1.as_ref();
        if member == gossip_state.me && (writes || is_last) {
            written.push(version.clone());
        }

        let known = seen.values[index].get(&member);
        // The values of a departed member are removed without a new sequence, and the member is purged.
        let is_gone = gossip_state.topology.member(member).is_none() && member != gossip_state.me;
        if version.1.is_none() && is_gone && known.is_some_and(|known| known.0 == version.0) {
            return Ok(());
        }
        if let Some(known) = known.filter(|known| version.0 <= known.0) {
            return Err(("G2", format!("held {known:?} of {member} {key}, but accepts {version:?}")));
        }
        if !written.contains(&version) {
            return Err(("G1", format!("holds {version:?} of {member} {key}, which that member never wrote")));
        }
        seen.values[index].insert(member, version);
        Ok(())
    }

    /// G4. `has_announced`: every member reported as having left has announced its leave.
    pub(crate) fn topology_updated(
        &mut self,
        observer: ProcessId,
        updated: &TopologyUpdated,
        has_announced: bool,
    ) -> Result<(), &'static str> {
        let now = &updated.topology;
        let seen = self.seen.entry(observer).or_default();
        let before = std::mem::replace(&mut seen.topology, (**now).clone());

        let ids = |members: &[gristmill_core::Member]| members.iter().map(|member| member.id).collect::<BTreeSet<_>>();
        let joined = ids(&updated.joined);
        let left = ids(&updated.left);
        let dead = ids(&updated.dead);
        let old = ids(before.members());
        let new = ids(now.members());

        let content = |topology: &Topology| (topology.content_hash(), ids(topology.leaving()));
        if content(now) == content(&before) || now.version() <= before.version() {
            Err("it is not newer")
        } else if joined != &new - &old || &left | &dead != &old - &new || !left.is_disjoint(&dead) {
            Err("its changes do not match the difference from the previous one")
        } else if !has_announced {
            Err("a member is reported as having left without announcing it")
        } else {
            Ok(())
        }
    }

    /// G3, G4 and G5 for one process at quiescence.
    pub(crate) fn check_quiescent(
        &self,
        observer: ProcessId,
        gossip_state: &GossipState,
        members: &BTreeSet<MemberId>,
    ) -> Result<(), String> {
        let topology = &gossip_state.topology;
        if !topology.members().iter().map(|member| &member.id).eq(members) {
            return Err(format!("has a topology of {} members, not {}", topology.members().len(), members.len()));
        }
        // A removal is not sent to a process that never had the value.
        let visible = |version: &&Version| version.1.is_some();
        for (index, key) in KEYS.into_iter().enumerate() {
            for member in members {
                let newest = self.written[index].get(member).and_then(|written| written.last()).filter(visible);
                let held = self.seen.get(&observer).and_then(|seen| seen.values[index].get(member)).filter(visible);
                if held != newest {
                    return Err(format!("holds {held:?} of {member} {key}, not {newest:?}"));
                }
            }
        }
        if !gossip_state.agreed.contains(&(TOPOLOGY, Some(topology_value(topology.hash())))) {
            return Err(format!("reports no consensus on topology {}", topology.hash()));
        }
        Ok(())
    }
}

/// G2, G3 and G5 for the values that one process holds.
fn held(gossip_state: &GossipState, seen: &Seen) -> Result<(), RuleFailure> {
    let GossipState { me, gossip, topology, agreed: all_agreed, .. } = gossip_state;
    for (key, reported) in KEYS.into_iter().zip(&seen.values) {
        if let Some((gone, _)) = gossip.get(key).find(|(member, _)| member != me && topology.member(*member).is_none())
        {
            return Err(("G3", format!("holds {key} of {gone}, which is not a member")));
        }
        let reported = reported.iter().filter_map(|(member, (_, value))| Some((*member, value.as_ref()?)));
        let reported: BTreeMap<_, _> = reported.collect();
        if !gossip.get(key).eq(reported.iter().map(|(member, value)| (*member, *value))) {
            return Err(("G2", format!("holds values of {key} that differ from those it reported")));
        }

        let Some((_, found)) = all_agreed.iter().find(|(of, _)| *of == key) else { continue };
        let others = topology.members().iter().map(|member| member.id).filter(|id| id != me);
        let mut values = others.chain([*me]).map(|member| reported.get(&member).copied());
        let first = values.next().flatten();
        let agreed = first.filter(|first| values.all(|value| value == Some(first)));
        if found.as_ref() != agreed {
            return Err(("G5", format!("reports {found:?} as the consensus on {key}, not {agreed:?}")));
        }
    }
    Ok(())
}
