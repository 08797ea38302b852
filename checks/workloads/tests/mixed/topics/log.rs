//! What the history shows of the topics' own grains.

use gristmill::generated::simulation::STORED_TOPIC_KIND;
use gristmill_core::topic::log::{Entry, Subscription, subscriber_rows};
use gristmill_core::transaction::keys::{self, RowKind};
use prost::Message as _;

use crate::change::{Change, ChangeId, Delivery, Grain};
use crate::grains::topic;
use crate::history::{History, RowVersion};

pub(super) struct StoredMessage<'a> {
    pub(super) id: ChangeId,
    pub(super) row: &'a RowVersion,
}

/// All that the log of the durable topic has held, in the topic's order.
pub(super) fn stored_messages(history: &History) -> Vec<StoredMessage<'_>> {
    let mut messages = Vec::new();
    for row in &history.rows {
        if let Some((owner, RowKind::Collection { name: "log" })) = keys::classify(&row.key)
            && owner.kind == STORED_TOPIC_KIND
        {
            let entry = Entry::decode(row.value.clone()).unwrap();
            let change: Change = serde_json::from_slice(&entry.message).unwrap();
            messages.push(StoredMessage { id: change.id, row });
        }
    }
    messages.sort_by_key(|message| &message.row.key);
    messages
}

/// The subscribers that a topic stores at the end.
pub(super) fn stored_subscribers(history: &History, delivery: Delivery) -> Vec<Grain> {
    let owner = (STORED_TOPIC_KIND, format!("typed/{}", topic(delivery).name())).into();
    let keys = subscriber_rows(&owner);
    let rows = history.rows.iter().filter(|row| row.removed.is_none() && keys.contains(&row.key));
    rows.filter_map(|row| Grain::of(&Subscription::decode(row.value.clone()).unwrap().grain)).collect()
}
