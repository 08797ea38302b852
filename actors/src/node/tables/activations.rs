//! The handles of this node's activations. Only the directory writes the table, until the node has stopped.

use std::collections::BTreeSet;
use std::sync::Arc;

use gristmill_core::placement::memory::MemoryUse;
use gristmill_messages::ActivationId;
use rustc_hash::FxBuildHasher;

use crate::call::ActivationHandle;
use crate::runtime::hash::ConcurrentMap;

/// No method runs its caller's code under a lock of the table.
#[derive(Default)]
pub(crate) struct LocalActivations(ConcurrentMap<ActivationId, Arc<dyn ActivationHandle>, FxBuildHasher>);

impl LocalActivations {
    pub(crate) fn get(&self, activation: ActivationId) -> Option<Arc<dyn ActivationHandle>> {
        Some(Arc::clone(&*self.0.get(&activation)?))
    }

    pub(crate) fn contains(&self, activation: ActivationId) -> bool {
        self.0.contains_key(&activation)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In no particular order.
    pub(crate) fn ids(&self) -> Vec<ActivationId> {
        self.0.iter().map(|handle| *handle.key()).collect()
    }

    /// Those that meet a condition, in an order that a simulation can repeat.
    pub(crate) fn matching(&self, condition: impl Fn(&dyn ActivationHandle) -> bool) -> Vec<ActivationId> {
        let mut activations = self.ids();
        activations.retain(|id| self.get(*id).is_some_and(|handle| condition(&*handle)));
        activations.sort_unstable();
        activations
    }

    pub(crate) fn memory_uses(&self) -> Vec<(ActivationId, MemoryUse)> {
        self.0.iter().map(|handle| (*handle.key(), handle.memory_use())).collect()
    }

    /// The kinds that have a matching activation.
    pub(crate) fn kinds_where(&self, condition: impl Fn(&dyn ActivationHandle) -> bool) -> BTreeSet<String> {
        let handles = self.matching(condition).into_iter().filter_map(|activation| self.get(activation));
        handles.map(|handle| handle.identity().kind.clone()).collect()
    }

    pub(crate) fn insert(&self, activation: ActivationId, handle: Arc<dyn ActivationHandle>) {
        self.0.insert(activation, handle);
    }

    pub(crate) fn remove(&self, activation: ActivationId) {
        self.0.remove(&activation);
    }

    #[cfg(test)]
    pub(crate) fn is_unlocked(&self, activation: ActivationId) -> bool {
        self.0.try_get_mut(&activation).is_present()
    }

    pub(crate) fn clear(&self) {
        self.0.clear();
    }
}
