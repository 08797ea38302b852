//! Collects the changes of turns into batches for group commit.

pub(super) mod atomic_keys;
pub(super) mod deletion;
pub(super) mod hook;
pub(super) mod idempotency;
pub(super) mod key_filter;
pub(super) mod key_scope;
pub(super) mod pipeline;
pub(super) mod row_cache;
pub(super) mod turn;
