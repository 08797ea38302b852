//! Replaces `limits.rs` in the builds before 0.1.5, which lack job queues.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::{ClusterContext, Kind};
use tokio::task::JoinHandle;

use crate::report::Report;

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) fn kinds(_: &Path) -> Vec<Kind> {
    unreachable!("this build has no job queues")
}

pub(crate) fn spawn(_: &ClusterContext, _: u64, _: &Arc<AtomicBool>) -> Vec<JoinHandle<Report>> {
    unreachable!("this build has no job queues")
}

pub(crate) async fn audit(_: &str, _: &Path, _: &str, _: usize) {
    unreachable!("this build has no job queues")
}
