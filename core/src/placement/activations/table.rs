use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::BuildHasher as _;

use fnv::FnvBuildHasher;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, StableHasher};
use hashbrown::HashTable;

use crate::member::KindName;
use crate::placement::rendezvous::{Losses, Rendezvous};
use crate::placement::{DeactivationReason, Location};

/// The lifecycle state of an activation.
///
/// | state | legal next states |
/// | --- | --- |
/// | `Activating` | `Active`, `Draining`, `Parked`, gone |
/// | `Active` | `Draining`, `Parked`, gone |
/// | `Draining` | `Parked`, or gone; a new `Activating` takes the slot if requests are waiting |
/// | `Parked` | gone; on the owner, a new `Activating` takes the slot and its parcel |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlotState {
    Activating,
    Active,
    Draining {
        /// Whether the grain was `Active` before it began to drain.
        started: bool,
        /// The reason that the grain is told.
        reason: DeactivationReason,
    },
    /// The slot has a parcel instead of a grain. It has no epoch unless the grain was active in it.
    Parked {
        /// The reason with which its end is announced.
        reason: DeactivationReason,
    },
}

impl SlotState {
    pub(super) const fn drain_reason(self) -> Option<DeactivationReason> {
        match self {
            Self::Draining { reason, .. } => Some(reason),
            Self::Activating | Self::Active | Self::Parked { .. } => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Slot {
    pub(super) hash: u64,
    pub(super) activation: ActivationId,
    pub(super) identity: Arc<ClusterIdentity>,
    epoch: ActivationEpoch,
    pub(super) kind: u32,
    pub(super) state: SlotState,
}

impl Slot {
    pub(super) const fn location(&self, member: MemberId) -> Location {
        Location { member, activation: self.activation, epoch: self.epoch }
    }

    pub(super) const fn is_parked(&self) -> bool {
        matches!(self.state, SlotState::Parked { .. })
    }

    pub(super) const fn has_started(&self) -> bool {
        matches!(self.state, SlotState::Active | SlotState::Draining { started: true, .. })
    }
}

#[derive(Debug)]
struct KindCount {
    name: KindName,
    started: usize,
}

/// The slots, indexed by activation and by identity.
///
/// The first table maps activations to slots; the second maps identity hashes to activations. The hash is salted with
/// this member's id, so that names cannot be chosen to collide.
#[derive(Debug)]
pub(super) struct SlotTable {
    me: MemberId,
    slots: HashTable<Slot>,
    identities: HashTable<(u64, ActivationId)>,
    kinds: Vec<KindCount>,
}

fn slot_hash(activation: ActivationId) -> u64 {
    FnvBuildHasher::default().hash_one(activation)
}

impl SlotTable {
    pub(super) const fn new(me: MemberId) -> Self {
        Self { me, slots: HashTable::new(), identities: HashTable::new(), kinds: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter()
    }

    /// All activations, oldest first.
    pub(super) fn activations(&self) -> Vec<ActivationId> {
        self.activations_where(|_| true)
    }

    /// The activations whose slot meets a condition, oldest first.
    pub(super) fn activations_where(&self, condition: impl Fn(&Slot) -> bool) -> Vec<ActivationId> {
        let selected = self.slots.iter().filter(|slot| condition(slot));
        let mut activations: Vec<_> = selected.map(|slot| slot.activation).collect();
        activations.sort_unstable();
        activations
    }

    pub(super) fn started(&self) -> impl Iterator<Item = (&KindName, usize)> {
        self.kinds.iter().map(|kind| (&kind.name, kind.started))
    }

    pub(super) fn of_activation(&self, activation: ActivationId) -> Option<&Slot> {
        self.slots.find(slot_hash(activation), |slot| slot.activation == activation)
    }

    /// The kind of an activation; empty if it has no slot.
    pub(super) fn kind_of(&self, activation: ActivationId) -> &str {
        self.of_activation(activation).map_or("", |slot| self.kind_name(slot))
    }

    /// Does not read the slot's identity, which would be a cache miss for each slot of a scan.
    pub(super) fn kind_name(&self, slot: &Slot) -> &str {
        self.kinds.get(slot.kind as usize).map_or("", |kind| kind.name.as_str())
    }

    pub(super) fn of_activation_mut(&mut self, activation: ActivationId) -> Option<&mut Slot> {
        self.slots.find_mut(slot_hash(activation), |slot| slot.activation == activation)
    }

    pub(super) fn of_identity(&self, identity: &ClusterIdentity) -> Option<&Slot> {
        let hash = self.hash(identity);
        let activations = self.identities.iter_hash(hash).filter(|(other, _)| *other == hash);
        let mut slots = activations.filter_map(|(_, activation)| self.of_activation(*activation));
        slots.find(|slot| *slot.identity == *identity)
    }

    fn hash(&self, identity: &ClusterIdentity) -> u64 {
        let hasher = StableHasher::new().u128(self.me.bits()).field(identity.kind.as_bytes());
        StableHasher::mix(hasher.field(identity.identity.as_bytes()).finish())
    }

    /// Adds a slot for an identity that has none.
    pub(super) fn insert(
        &mut self,
        hash: u64,
        activation: ActivationId,
        identity: Arc<ClusterIdentity>,
        epoch: ActivationEpoch,
        state: SlotState,
    ) -> &Slot {
        let kind = self.kind(&identity.kind);
        let identity_hash = self.hash(&identity);
        self.identities.insert_unique(identity_hash, (identity_hash, activation), |(hash, _)| *hash);
        let slot = Slot { hash, activation, identity, epoch, kind, state };
        self.slots.insert_unique(slot_hash(activation), slot, |slot| slot_hash(slot.activation)).into_mut()
    }

    /// Counts an activation of this kind as started until it is removed.
    pub(super) fn count_started(&mut self, kind: u32) {
        if let Some(kind) = self.kinds.get_mut(kind as usize) {
            kind.started += 1;
        }
    }

    pub(super) fn remove(&mut self, activation: ActivationId) -> Option<Slot> {
        let entry = self.slots.find_entry(slot_hash(activation), |slot| slot.activation == activation).ok()?;
        let (slot, _) = entry.remove();
        if let Ok(entry) = self.identities.find_entry(self.hash(&slot.identity), |(_, other)| *other == activation) {
            entry.remove();
        }
        if slot.has_started()
            && let Some(kind) = self.kinds.get_mut(slot.kind as usize)
        {
            kind.started -= 1;
        }
        Some(slot)
    }

    /// The activations whose identity `me` owned in `before` and does not own in `after`, oldest first.
    pub(super) fn lost(&self, before: &Rendezvous, after: &Rendezvous, me: MemberId) -> Vec<ActivationId> {
        let losses: Vec<_> = self.kinds.iter().map(|kind| after.losses(before, kind.name.as_str(), me)).collect();
        if losses.iter().all(Losses::is_none) {
            return Vec::new();
        }
        self.activations_where(|slot| losses.get(slot.kind as usize).is_some_and(|losses| losses.contains(slot.hash)))
    }

    fn kind(&mut self, name: &str) -> u32 {
        // A node hosts only a few kinds, so a linear search is cheaper than hashing.
        let position = self.kinds.iter().position(|kind| kind.name.as_str() == name).unwrap_or_else(|| {
            self.kinds.push(KindCount { name: name.into(), started: 0 });
            self.kinds.len() - 1
        });
        u32::try_from(position).unwrap_or(u32::MAX)
    }

    pub(super) fn check(&self, slot: &Slot) {
        assert_eq!(slot.identity.stable_hash(), slot.hash);
        let of_identity = self.of_identity(&slot.identity).map(|slot| slot.activation);
        assert_eq!(of_identity, Some(slot.activation), "two slots for one identity");
    }

    pub(super) fn check_counts(&self) {
        assert_eq!(self.slots.len(), self.identities.len(), "each slot has one activation");
        for (index, kind) in self.kinds.iter().enumerate() {
            let started = self.slots.iter().filter(|slot| slot.kind as usize == index && slot.has_started());
            assert_eq!(kind.started, started.count(), "count of {}", kind.name);
        }
    }
}
