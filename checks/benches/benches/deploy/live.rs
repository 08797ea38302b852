//! The load that needs 0.1.3: write-behind, a live topic, singletons, recurring calls and hooks. For earlier versions
//! `.ci/update` replaces this file with `live/unsupported.rs`. These modules may use only the API of 0.1.3.
//!
//! Every member shuts down gracefully, so nothing may be lost, even if it was only in memory. The exception is a
//! room that moves from or to a build in which it is not movable.

mod meters;
mod rooms;
mod series;
mod singletons;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::{ClusterContext, Kind};
use tokio::task::JoinHandle;

pub(crate) use self::rooms::{audit_rooms, await_rooms, record_dropped_states, visit_rooms};
pub(crate) use self::singletons::{audit_singletons, await_singletons};
use crate::report::Report;

pub(crate) const IS_SUPPORTED: bool = true;

pub(crate) fn kinds(directory: &Path) -> Vec<Kind> {
    let mut kinds = memory_kinds(directory);
    kinds.push(series::kind());
    kinds.extend(meters::kinds());
    kinds
}

/// Those that need no database.
pub(crate) fn memory_kinds(directory: &Path) -> Vec<Kind> {
    vec![rooms::kind(directory), singletons::kind(directory)]
}

/// Starts the load of a client. Each task checks its results after it is stopped.
pub(crate) fn spawn(context: &ClusterContext, client: u64, stopped: &Arc<AtomicBool>) -> Vec<JoinHandle<Report>> {
    vec![
        tokio::spawn(meters::run(context.clone(), client, Arc::clone(stopped))),
        tokio::spawn(visit_rooms(context.clone(), Arc::clone(stopped))),
        tokio::spawn(series::run(context.clone(), client, Arc::clone(stopped))),
    ]
}
