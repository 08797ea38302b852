//! Reads the stored answers to calls with an idempotency key, without their grains.

use std::collections::BTreeSet;

use bytes::Bytes;
use gristmill_core::transaction::{StoredAnswer, keys};
use gristmill_storage::StorageError;
use prost::Message as _;

use crate::node::store::Store;

/// Returns those of the rows that hold a refusal, and the rows of the refusals that have caused them.
pub(crate) async fn stored_refusals(storage: &Store, mut rows: Vec<Bytes>) -> Result<Vec<Bytes>, StorageError> {
    let mut found = BTreeSet::new();
    while !rows.is_empty() {
        let ranges = rows.drain(..).filter(|row| keys::Table::Answers.has(row)).map(keys::only).collect();
        for (row, value) in storage.first_rows_of_each(ranges, 1).await? {
            if let Ok(answer) = StoredAnswer::decode(value)
                && answer.is_refusal()
                && found.insert(row)
            {
                rows.extend(answer.refusals);
            }
        }
    }
    Ok(found.into_iter().collect())
}
