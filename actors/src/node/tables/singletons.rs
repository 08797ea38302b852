//! The grains that this node keeps active.

use fnv::FnvHashMap;
use gristmill_messages::ClusterIdentity;
use tokio::sync::Notify;

/// The singletons that this node declares, each with the signal that an activation of it has ended.
#[derive(Debug)]
pub(crate) struct Singletons(FnvHashMap<ClusterIdentity, Notify>);

impl Singletons {
    pub(crate) fn new(grains: &[ClusterIdentity]) -> Self {
        Self(grains.iter().map(|grain| (grain.clone(), Notify::new())).collect())
    }

    pub(crate) fn contains(&self, grain: &ClusterIdentity) -> bool {
        self.0.contains_key(grain)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ClusterIdentity, &Notify)> {
        self.0.iter()
    }

    /// Reports the end of any activation, on any member.
    pub(crate) fn activation_ended(&self, grain: &ClusterIdentity) {
        if let Some(ended) = self.0.get(grain) {
            ended.notify_one();
        }
    }
}
