//! What is stored: keys, row formats, canonical message encoding, commits and record versions.

pub(super) mod canonical;
pub(super) mod child;
pub(super) mod commit;
pub mod encoded;
pub(super) mod format;
pub(super) mod index_scan;
pub mod keys;
pub(super) mod schema;
pub mod subscription;
pub(super) mod topic_backlog;
pub(super) mod version;
