//! Replaces `structs.rs` in the builds of 0.1.0 and 0.1.1, which have no struct grains.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::{ClusterContext, Kind};

use crate::report::Report;

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) fn kinds(_: &Path) -> Vec<Kind> {
    unreachable!("this build has no struct grains")
}

pub(crate) async fn order(_: ClusterContext, _: PathBuf, _: Arc<AtomicBool>) -> Report {
    unreachable!("this build has no struct grains")
}

pub(crate) async fn audit(_: &str, _: &Path, _: &str, _: usize) {
    unreachable!("this build has no struct grains")
}
