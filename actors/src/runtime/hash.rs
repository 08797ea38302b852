//! Hash tables whose order repeats in a simulation. The order matters even without iteration: dropping a table drops
//! its values, which may wake tasks.
//!
//! For keys that the node chooses itself, `FnvHashMap` and `FxHashMap` are faster.
#![expect(clippy::disallowed_types, reason = "these are their replacements")]

use std::hash::{BuildHasher, DefaultHasher, Hash, RandomState};
use std::ops::Deref;

use dashmap::DashMap;

use crate::runtime::environment::is_simulated;

/// By default, the number of shards depends on the number of cores.
const SIMULATED_SHARDS: usize = 4;

pub(crate) type HashMap<K, V> = std::collections::HashMap<K, V, SipState>;
pub(crate) type HashSet<T> = std::collections::HashSet<T, SipState>;

/// The hasher of the standard library. Its keys are random, to resist HashDoS, except in a simulation.
#[derive(Debug, Clone)]
pub(crate) struct SipState(Option<RandomState>);

/// A `DashMap` whose order in a simulation is the same on every host.
#[derive(Debug)]
pub(crate) struct ConcurrentMap<K: Eq + Hash, V, S: BuildHasher + Clone = SipState>(DashMap<K, V, S>);

impl Default for SipState {
    fn default() -> Self {
        Self(if is_simulated() { None } else { Some(RandomState::new()) })
    }
}

impl BuildHasher for SipState {
    type Hasher = DefaultHasher;

    #[inline]
    fn build_hasher(&self) -> DefaultHasher {
        self.0.as_ref().map_or_else(DefaultHasher::new, RandomState::build_hasher)
    }
}

impl<K: Eq + Hash, V, S: BuildHasher + Clone + Default> Default for ConcurrentMap<K, V, S> {
    fn default() -> Self {
        if is_simulated() {
            Self(DashMap::with_hasher_and_shard_amount(S::default(), SIMULATED_SHARDS))
        } else {
            Self(DashMap::default())
        }
    }
}

impl<K: Eq + Hash, V, S: BuildHasher + Clone> Deref for ConcurrentMap<K, V, S> {
    type Target = DashMap<K, V, S>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gristmill_storage::internal::Environment;
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn keys_are_fixed_only_in_a_simulation() {
        let hash = || SipState::default().hash_one("alice");
        let mut environment = Environment::new(1, Duration::ZERO, Instant::now());
        assert_eq!(environment.scope(hash), environment.scope(hash));
        assert_ne!(hash(), hash());
    }
}
