use fnv::FnvHashMap;
use gristmill_core::gossip::{Event, Gossip, GossipKey, GossipValue};
use gristmill_transport::watch;
use tokio::sync::broadcast;

use crate::node::{GossipExport, Update};

/// The number of updates of one key by which a subscriber may lag.
pub(crate) const UPDATE_BUFFER: usize = 256;

/// The subscribers of each key. Those whose receivers were dropped are removed on the next change.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    /// The consensus handles, each with the value on which all active members agree.
    pub(super) agreed: Vec<(GossipKey, watch::Sender<Option<GossipValue>>)>,
    pub(super) subscribers: FnvHashMap<GossipKey, broadcast::Sender<Update>>,
    /// A member that has withdrawn knows only its own values, which are no consensus.
    pub(super) is_client: bool,
}

impl Watchers {
    /// Tracks the consensus on a key.
    pub(super) fn watch(&mut self, key: GossipKey, gossip: &Gossip) -> watch::Receiver<Option<GossipValue>> {
        let sender = watch::Sender::new(gossip.consensus(key.as_str()).filter(|_| !self.is_client).cloned());
        let receiver = sender.subscribe();
        self.agreed.push((key, sender));
        receiver
    }

    /// Compares the members' values after a change.
    pub(super) fn check_consensus(&mut self, gossip: &Gossip) {
        self.agreed.retain(|(_, sender)| !sender.is_closed());
        for (key, sender) in &self.agreed {
            let agreed = gossip.consensus(key.as_str()).filter(|_| !self.is_client);
            if sender.borrow().as_ref() != agreed {
                sender.send_replace(agreed.cloned());
            }
        }
    }

    pub(super) fn subscribe(&mut self, key: GossipKey) -> broadcast::Receiver<Update> {
        self.subscribers.retain(|_, sender| sender.receiver_count() > 0);
        self.subscribers.entry(key).or_insert_with(|| broadcast::Sender::new(UPDATE_BUFFER)).subscribe()
    }

    /// Gives up the watchers of the application. Until they are imported, they see no values and no consensus.
    pub(super) fn export(&mut self, gossip: &Gossip) -> GossipExport {
        let subscribers: Vec<_> = self.subscribers.extract_if(|key, _| !key.is_reserved()).collect();
        for (key, sender) in &subscribers {
            for (member, _) in gossip.get(key.as_str()) {
                drop(sender.send((member, None)));
            }
        }
        let agreed = std::mem::take(&mut self.agreed);
        for (_, sender) in &agreed {
            sender.send_if_modified(|value| value.take().is_some());
        }
        GossipExport { subscribers, agreed, ..GossipExport::default() }
    }

    /// Continues the watchers of the previous node instance. The application cannot have added any yet.
    pub(super) fn import(&mut self, export: GossipExport, gossip: &Gossip) {
        for (key, sender) in export.subscribers {
            for (member, value) in gossip.get(key.as_str()) {
                drop(sender.send((member, Some(value.clone()))));
            }
            self.subscribers.insert(key, sender);
        }
        self.agreed.extend(export.agreed);
        self.check_consensus(gossip);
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
