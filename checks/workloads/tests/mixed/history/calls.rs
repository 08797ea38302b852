//! Finds the workload's changes in the tables of durable calls.

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::keys::Table;
use prost::Message as _;
use serde::Deserialize;

use super::commits::AppliedCommit;
use crate::change::{Change, Grain};
use crate::recorder::Moment;

const TABLES: [Table; 3] = [Table::Inbox, Table::Schedule, Table::DeadLetters];

/// A change that a commit has stored as a call.
#[derive(Clone)]
pub(crate) struct StoredChange {
    pub(crate) at: Moment,
    pub(crate) table: Table,
    /// The id by which an operator knows it.
    pub(crate) id: Bytes,
    pub(crate) target: Grain,
    pub(crate) change: Change,
}

#[derive(Deserialize)]
struct Arguments {
    change: Change,
}

impl StoredChange {
    pub(super) fn all_of(commit: &AppliedCommit) -> impl Iterator<Item = Self> {
        TABLES
            .into_iter()
            .flat_map(move |table| commit.calls(table).filter_map(move |call| Self::new(commit.at, table, call)))
    }

    /// The last write of a row.
    pub(super) fn find<'a>(all: &'a [Self], key: &[u8], row: &[u8]) -> Option<&'a Self> {
        let table = TABLES.into_iter().find(|table| table.has(key))?;
        let call = StoredCall::decode(row).ok()?;
        let target = Grain::of(&call.target())?;
        all.iter().rfind(|stored| stored.table == table && stored.id == call.id && stored.target == target)
    }

    fn new(at: Moment, table: Table, call: StoredCall) -> Option<Self> {
        let target = Grain::of(&call.target())?;
        let change = match (target, &*call.method) {
            (Grain::Tally, "apply") => serde_json::from_str(&String::decode(call.message).unwrap()).unwrap(),
            (_, "apply" | "receive") => serde_json::from_slice::<Arguments>(&call.message).unwrap().change,
            _ => return None,
        };
        Some(Self { at, table, id: call.id, target, change })
    }
}
