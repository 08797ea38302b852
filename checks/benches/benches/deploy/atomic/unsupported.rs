//! Replaces `atomic.rs` in the builds before 0.1.4, whose clients make no atomic calls.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::ClusterContext;

use crate::report::Report;

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) async fn run(_: ClusterContext, _: usize, _: Arc<AtomicBool>) -> Report {
    Report::default()
}
