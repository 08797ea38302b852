//! Finds the workload's changes in the tables of durable calls.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::{self, Table};
use gristmill_core::transaction::subscription::DeferredMessage;
use prost::Message as _;
use serde::Deserialize;

use super::rows::RowVersion;
use crate::change::{Change, Grain};
use crate::recorder::Moment;

const TABLES: [Table; 3] = [Table::Inbox, Table::Schedule, Table::DeadLetters];

/// A change that a commit has stored as a call.
pub(crate) struct StoredChange {
    pub(crate) at: Moment,
    /// The commit that has removed or overwritten this row.
    pub(crate) removed: Option<Moment>,
    pub(crate) table: Table,
    pub(crate) due: SystemTime,
    /// The id by which an operator knows it.
    pub(crate) id: Bytes,
    /// The grain that the row wakes. A scheduled call stays with its sender until it is due.
    pub(crate) owner: Option<Grain>,
    pub(crate) target: Grain,
    pub(crate) change: Change,
    /// It is a message of a topic that its subscriber retries.
    pub(crate) is_deferred: bool,
}

#[derive(Deserialize)]
struct Arguments {
    change: Change,
}

impl StoredChange {
    pub(crate) fn is_pending_at(&self, moment: Moment) -> bool {
        self.table != Table::DeadLetters && self.at < moment && self.removed.is_none_or(|removed| moment < removed)
    }

    pub(super) fn of(row: &RowVersion) -> Option<Self> {
        let table = TABLES.into_iter().find(|table| table.has(&row.key))?;
        let mut call = StoredCall::decode(row.value.clone()).ok()?;
        let deferred = DeferredMessage::of(&call);
        if let Some(message) = &deferred {
            call = message.handler_call(call);
        }
        let target = Grain::of(&call.target())?;
        let change = match (target, &*call.method) {
            (Grain::Tally, "apply") => serde_json::from_str(&String::decode(call.message).unwrap()).unwrap(),
            (_, "apply" | "receive") => serde_json::from_slice::<Arguments>(&call.message).unwrap().change,
            _ => return None,
        };
        Some(Self {
            at: row.written,
            removed: row.removed,
            table,
            due: SystemTime::UNIX_EPOCH + Duration::from_millis(call.due),
            id: call.id,
            owner: keys::classify(&row.key).and_then(|(owner, _)| Grain::of(&owner)),
            target,
            change,
            is_deferred: deferred.is_some(),
        })
    }
}
