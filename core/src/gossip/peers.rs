use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use gristmill_messages::MemberId;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::message::DeltaId;
use super::state::{Revision, Watermark};
use crate::time::Timestamp;

/// The replication state of one peer.
#[derive(Debug)]
pub(super) struct PeerState {
    /// The entries that the peer has, known from its acknowledgements or from an equal digest.
    pub(super) acknowledged: Watermark,
    /// The delta in flight, if any.
    pub(super) outstanding: Option<Outstanding>,
    /// The peer is new or has returned, and has not acknowledged a delta since. Any earlier state from it was purged.
    pub(super) full_state_wanted: bool,
    /// When a digest mismatch last caused a full-state request.
    pub(super) full_state_asked_at: Option<Timestamp>,
}

#[derive(Debug)]
pub(super) struct Outstanding {
    pub(super) id: DeltaId,
    pub(super) up_to: Watermark,
    /// Send the next delta as soon as this one is acknowledged.
    pub(super) truncated: bool,
    pub(super) lost_at: Timestamp,
}

impl PeerState {
    /// Resets the watermark. A delta in flight no longer advances it, and the next one follows its acknowledgement.
    /// Returns whether no delta is in flight.
    pub(super) fn resync(&mut self, now: Timestamp) -> bool {
        self.acknowledged = Watermark::default();
        if let Some(outstanding) = &mut self.outstanding {
            outstanding.up_to = Watermark::default();
            outstanding.truncated = true;
        }
        self.is_idle(now)
    }

    fn is_idle(&self, now: Timestamp) -> bool {
        self.outstanding.as_ref().is_none_or(|outstanding| outstanding.lost_at <= now)
    }
}

/// The other members, and the order in which to visit them.
///
/// Each pass visits every peer once, in a newly shuffled order, so updates reach all of them in a bounded number of
/// rounds.
#[derive(Debug)]
pub(super) struct Peers {
    peers: BTreeMap<MemberId, PeerState>,
    /// A stack: the next peer is last.
    to_visit: Vec<MemberId>,
    rng: Xoshiro256PlusPlus,
}

impl Peers {
    pub(super) fn new(seed: u64) -> Self {
        Self { peers: BTreeMap::new(), to_visit: Vec::new(), rng: Xoshiro256PlusPlus::seed_from_u64(seed) }
    }

    pub(super) fn contains(&self, member: MemberId) -> bool {
        self.peers.contains_key(&member)
    }

    pub(super) fn get_mut(&mut self, member: MemberId) -> Option<&mut PeerState> {
        self.peers.get_mut(&member)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.peers.keys().copied()
    }

    /// Replaces the peers with `members`. Returns the removed ones.
    pub(super) fn replace(&mut self, members: &BTreeSet<MemberId>) -> Vec<MemberId> {
        let gone: Vec<_> = self.peers.extract_if(.., |id, _| !members.contains(id)).map(|(id, _)| id).collect();
        self.to_visit.retain(|id| members.contains(id));
        for &id in members {
            if self.contains(id) {
                continue;
            }
            let position = self.rng.random_range(0..=self.to_visit.len());
            self.to_visit.insert(position, id);
            let peer = PeerState {
                acknowledged: Watermark::default(),
                outstanding: None,
                full_state_wanted: true,
                full_state_asked_at: None,
            };
            self.peers.insert(id, peer);
        }
        gone
    }

    /// The next peer with no delta in flight.
    pub(super) fn next(&mut self, now: Timestamp) -> Option<MemberId> {
        if let Some(peer) = self.next_in_turn(now) {
            return Some(peer);
        }
        self.to_visit.extend(self.peers.keys());
        self.to_visit.shuffle(&mut self.rng);
        self.next_in_turn(now)
    }

    fn next_in_turn(&mut self, now: Timestamp) -> Option<MemberId> {
        while let Some(id) = self.to_visit.pop() {
            if self.peers.get(&id).is_some_and(|peer| peer.is_idle(now)) {
                return Some(id);
            }
        }
        None
    }

    pub(super) fn check_invariants(&self, newest: Revision) {
        let visits: BTreeSet<_> = self.to_visit.iter().collect();
        assert_eq!(visits.len(), self.to_visit.len(), "no peer is visited twice in one turn");
        assert!(visits.into_iter().all(|id| self.peers.contains_key(id)), "only peers are visited");
        let acknowledged = self.peers.values().map(|peer| peer.acknowledged.max(Watermark::at(newest)));
        assert!(acknowledged.into_iter().all(|most| most == Watermark::at(newest)), "no watermark is ahead of the log");
    }
}
