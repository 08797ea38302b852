//! The stored data of a grain.

use gristmill::ClusterIdentity;
use gristmill::report::internal::{CallPage, CollectionData, GrainData, RowData, hex, wall_clock};
use serde_json::{Value, json};

use super::calls::call;
use super::format::{extended, time};
use super::value::{key_text, value};

pub(crate) fn data(grain: &ClusterIdentity, data: &GrainData, calls: &CallPage) -> Value {
    json!({
        "at": time(wall_clock()),
        "kind": grain.kind,
        "name": grain.identity,
        "state": data.state.as_ref().map(|state| extended(value(state), json!({ "schema": data.schema }))),
        "collections": data.collections.iter().map(collection).collect::<Value>(),
        "more_collections": data.has_more_collections,
        "counts": counts(data),
        "calls": calls.items.iter().map(call).collect::<Value>(),
        "more_calls": calls.next.is_some(),
    })
}

pub(crate) fn counts(GrainData { waiting, scheduled, refused, jobs, replies, reminders, .. }: &GrainData) -> Value {
    json!({
        "waiting": waiting,
        "scheduled": scheduled,
        "refused": refused,
        "jobs": jobs,
        "replies": replies,
        "reminders": reminders,
    })
}

fn collection(CollectionData { name, count, rows, has_more }: &CollectionData) -> Value {
    let row =
        |row: &RowData| json!({ "key": key_text(&row.key), "key_hex": hex(&row.key), "value": value(&row.value) });
    let next = rows.last().filter(|_| *has_more).map(|last| hex(&last.key));
    json!({ "name": name, "count": count, "rows": rows.iter().map(row).collect::<Value>(), "next": next })
}
