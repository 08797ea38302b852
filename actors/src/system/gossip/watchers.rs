use std::collections::HashMap;

use fnv::FnvBuildHasher;
use gristmill_core::gossip::{Event, Gossip, GossipKey, GossipValue};
use tokio::sync::{broadcast, watch};

use crate::node::Update;

/// The number of updates of one key by which a subscriber may lag.
pub(crate) const UPDATE_BUFFER: usize = 256;

/// The subscribers of each key. Those whose receivers were dropped are removed on the next change.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    /// The consensus handles, each with the value on which all active members agree.
    pub(super) agreed: Vec<(GossipKey, watch::Sender<Option<GossipValue>>)>,
    pub(super) subscribers: HashMap<GossipKey, broadcast::Sender<Update>, FnvBuildHasher>,
}

impl Watchers {
    /// Tracks the consensus on a key.
    pub(super) fn watch(&mut self, key: GossipKey, gossip: &Gossip) -> watch::Receiver<Option<GossipValue>> {
        let (sender, receiver) = watch::channel(gossip.consensus(key.as_str()).cloned());
        self.agreed.push((key, sender));
        receiver
    }

    /// Compares the members' values after a change.
    pub(super) fn check_consensus(&mut self, gossip: &Gossip) {
        self.agreed.retain(|(_, sender)| !sender.is_closed());
        for (key, sender) in &self.agreed {
            let agreed = gossip.consensus(key.as_str());
            if sender.borrow().as_ref() != agreed {
                sender.send_replace(agreed.cloned());
            }
        }
    }

    pub(super) fn subscribe(&mut self, key: GossipKey) -> broadcast::Receiver<Update> {
        self.subscribers.retain(|_, sender| sender.receiver_count() > 0);
        self.subscribers.entry(key).or_insert_with(|| broadcast::Sender::new(UPDATE_BUFFER)).subscribe()
    }

    /// Sends a change to the subscribers of its key.
    pub(super) fn notify(&mut self, event: &Event) {
        let (key, member, value) = match event {
            Event::Updated { member, key, value, .. } => (key, *member, Some(value)),
            Event::Removed { member, key, .. } => (key, *member, None),
            Event::Purged { .. } | Event::Refused { .. } | Event::SetRefused { .. } => return,
        };
        if let Some(sender) = self.subscribers.get(key)
            && sender.send((member, value.cloned())).is_err()
        {
            self.subscribers.remove(key);
        }
    }
}
