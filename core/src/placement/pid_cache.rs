//! The lookups behind a PID cache.
//!
//! The cache itself is a concurrent map that every request reads directly; only misses reach this machine. Requests for
//! the same identity share one lookup (single flight). Each is answered once, unless it was
//! [withdrawn](Input::Withdrawn). An answer from an owner that has since left is ignored.
//!
//! Source: protoactor-go `cluster/pid_cache.go` and `cluster/default_context.go`, where each miss makes its own lookup.
//!
//! ```
//! use std::sync::Arc;
//! use gristmill_core::placement::pid_cache::{Config, Input, Lookups};
//! use gristmill_core::placement::Rendezvous;
//! use gristmill_core::topology::Topology;
//! use gristmill_core::{KindName, Member, Outbox, RequestId};
//! use gristmill_messages::{ClusterIdentity, MemberId, TopologyVersion};
//!
//! let owner = Member::new(MemberId::new(1), "127.0.0.1:7701", [KindName::from("greeter")]);
//! let topology = Topology::new(TopologyVersion::new(1), vec![owner], vec![]);
//! let rendezvous = Arc::new(Rendezvous::new(Arc::new(topology)));
//! let mut lookups = Lookups::new(Config::default());
//! let mut out = Outbox::new();
//! lookups.handle(Input::TopologyChanged(rendezvous), &mut out);
//! for request in [1, 2].map(RequestId::new) {
//!     let identity = Arc::new(ClusterIdentity::new("greeter", "alice"));
//!     lookups.handle(Input::Missed(request, identity), &mut out);
//! }
//! assert_eq!(out.drain_effects().count(), 1); // one Resolve for both
//! ```

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;

use fnv::FnvBuildHasher;
use gristmill_messages::{ClusterIdentity, MemberId, TopologyVersion};
use hashbrown::HashMap;

use super::demand::{Demand, Demands};
use super::rendezvous::Rendezvous;
use super::{Location, Unresolved};
use crate::member::Member;
use crate::outbox::{Outbox, RequestId};

#[cfg(test)]
mod tests;

/// Limits on one node's lookups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The maximum number of requests that wait for one lookup; further ones get `Overloaded`. Default 10,000
    /// (estimate), at 8 bytes each.
    pub max_waiters: usize,
    /// The maximum number of lookups in flight; a miss that needs another gets `Overloaded`. Default 100,000 (estimate:
    /// one second of cold starts).
    pub max_lookups: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self { max_waiters: 10_000, max_lookups: 100_000 }
    }
}

/// Distinguishes a lookup from earlier ones for the same identity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupId(u64);

/// An input to [`Lookups`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Owners have changed. Lookups that were sent to a member that has left fail.
    TopologyChanged(Arc<Rendezvous>),
    /// A request found nothing in the cache.
    Missed(RequestId, Arc<ClusterIdentity>),
    /// Cancels a request, which is then not answered.
    Withdrawn(RequestId, Arc<ClusterIdentity>),
    /// The outcome of an [`Effect::Resolve`].
    LookedUp(LookupId, Arc<ClusterIdentity>, Result<Location, Unresolved>),
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Ask the owner for the activation; report `LookedUp`.
    Resolve(LookupId, Arc<ClusterIdentity>, Member),
    /// Insert into the cache, replacing any existing entry.
    Insert(Arc<ClusterIdentity>, Location),
    /// Answer a request.
    Answer(RequestId, Result<Location, Unresolved>),
}

#[derive(Debug)]
struct Lookup {
    id: LookupId,
    owner: MemberId,
    /// Those that the owner has been told.
    demands: Demands,
    waiters: Vec<RequestId>,
}

/// The lookups of one node. See the [module](self).
#[derive(Debug)]
pub struct Lookups {
    config: Config,
    rendezvous: Arc<Rendezvous>,
    pending: HashMap<Arc<ClusterIdentity>, Lookup, FnvBuildHasher>,
    last: LookupId,
}

type LookupsOut = Outbox<Effect, Infallible>;

impl Lookups {
    /// Creates an empty set of lookups. Every miss fails as not started until the first topology.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self { config, rendezvous: Arc::default(), pending: HashMap::default(), last: LookupId::default() }
    }

    /// Processes one input, appending effects to `out`.
    pub fn handle(&mut self, input: Input, out: &mut LookupsOut) {
        match input {
            Input::TopologyChanged(rendezvous) => self.change_topology(rendezvous, out),
            Input::Missed(request, identity) => self.missed(request, identity, Demand::default(), out),
            Input::Withdrawn(request, identity) => {
                if let Some(lookup) = self.pending.get_mut(&identity) {
                    lookup.waiters.retain(|waiter| *waiter != request);
                }
            }
            Input::LookedUp(id, identity, result) => {
                if self.pending.get(&identity).is_some_and(|lookup| lookup.id == id)
                    && let Some(lookup) = self.pending.remove(&identity)
                {
                    if let Ok(location) = result {
                        out.effect(Effect::Insert(identity, location));
                    }
                    answer(lookup, &result, out);
                }
            }
        }
    }

    /// Like [`Input::Missed`]. A request that shares a lookup repeats its [`Effect::Resolve`] if the owner has to learn
    /// of its demand. The first answer counts.
    #[doc(hidden)]
    pub fn missed(&mut self, request: RequestId, identity: Arc<ClusterIdentity>, demand: Demand, out: &mut LookupsOut) {
        if let Err(unresolved) = self.miss(request, identity, demand, out) {
            out.effect(Effect::Answer(request, Err(unresolved)));
        }
    }

    fn change_topology(&mut self, rendezvous: Arc<Rendezvous>, out: &mut LookupsOut) {
        let topology = rendezvous.topology();
        if topology.version() <= self.rendezvous.topology().version() {
            return;
        }
        let orphans = self.pending.extract_if(|_, lookup| topology.member(lookup.owner).is_none());
        let mut orphans: Vec<Lookup> = orphans.map(|(_, lookup)| lookup).collect();
        orphans.sort_unstable_by_key(|lookup| lookup.id);
        for lookup in orphans {
            let gone = Unresolved::Unreachable(format!("the owner {} left", lookup.owner));
            answer(lookup, &Err(gone), out);
        }
        self.rendezvous = rendezvous;
    }

    fn miss(
        &mut self,
        request: RequestId,
        identity: Arc<ClusterIdentity>,
        demand: Demand,
        out: &mut LookupsOut,
    ) -> Result<(), Unresolved> {
        if let Some(lookup) = self.pending.get_mut(&identity) {
            if lookup.waiters.len() >= self.config.max_waiters {
                return Err(Unresolved::Overloaded);
            }
            lookup.waiters.push(request);
            if !lookup.demands.cover(demand)
                && let Some(owner) = self.rendezvous.topology().member(lookup.owner)
            {
                lookup.demands.add(demand);
                out.effect(Effect::Resolve(lookup.id, identity, owner.clone()));
            }
            return Ok(());
        }
        if self.rendezvous.topology().version() == TopologyVersion::default() {
            return Err(Unresolved::NotStarted);
        }
        let Some(owner) = self.rendezvous.owner(&identity) else {
            return Err(Unresolved::UnknownKind);
        };
        if self.pending.len() >= self.config.max_lookups {
            return Err(Unresolved::Overloaded);
        }
        self.last = LookupId(self.last.0.saturating_add(1));
        let lookup =
            Lookup { id: self.last, owner: owner.id, demands: Demands::new(demand), waiters: [request].into() };
        self.pending.insert(Arc::clone(&identity), lookup);
        out.effect(Effect::Resolve(self.last, identity, owner.clone()));
        Ok(())
    }
}

fn answer(lookup: Lookup, result: &Result<Location, Unresolved>, out: &mut LookupsOut) {
    for request in lookup.waiters {
        out.effect(Effect::Answer(request, result.clone()));
    }
}
