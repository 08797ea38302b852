//! Replaces `live.rs` in the builds before 0.1.3, which lack its features.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::{ClusterContext, Kind};
use tokio::task::JoinHandle;

use crate::report::Report;

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) fn kinds(_: &Path) -> Vec<Kind> {
    unreachable!("this build has no live grains")
}

pub(crate) fn memory_kinds(_: &Path) -> Vec<Kind> {
    unreachable!("this build has no live grains")
}

pub(crate) async fn visit_rooms(_: ClusterContext, _: Arc<AtomicBool>) -> Report {
    unreachable!("this build has no rooms")
}

pub(crate) fn spawn(_: &ClusterContext, _: u64, _: &Arc<AtomicBool>) -> Vec<JoinHandle<Report>> {
    unreachable!("this build has no live grains")
}

pub(crate) fn await_singletons(_: &Path) {
    unreachable!("this build has no singletons")
}

pub(crate) fn audit_singletons(_: &str, _: &Path, _: usize) {
    unreachable!("this build has no singletons")
}

pub(crate) fn await_rooms(_: &Path) {
    unreachable!("this build has no rooms")
}

pub(crate) fn record_dropped_states(_: &Path, _: &ClusterContext) {
    unreachable!("this build has no rooms")
}

pub(crate) fn audit_rooms(_: &str, _: &Path) {
    unreachable!("this build has no rooms")
}
