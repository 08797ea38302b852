//! What the SQL function `gristmill_send_encoded` does, on any storage backend.

use gristmill::durable::EncodedCall;
use gristmill::storage::{Commit, StorageError};
use gristmill_core::transaction::encoded::changes;

/// Panics where the function would raise an error.
pub(crate) fn commit(call: &EncodedCall, id: u128, now: u64) -> Commit {
    let Some(rows) = changes(call.as_bytes(), id, now) else {
        panic!("the key and the method of {call:?} have more than 1,000 bytes together")
    };
    Commit::new(None, rows)
}

/// Returns what the function would, from the result of that commit.
pub(crate) fn is_sent(result: Result<(), StorageError>) -> bool {
    match result {
        Ok(()) => true,
        Err(StorageError::StaleWriter) => false,
        Err(error) => panic!("cannot store the call: {error}"),
    }
}
