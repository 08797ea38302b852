//! Replaces `version.rs` in the build of 0.1.0, which has no transactional turns. That build only runs members and
//! clients; the current one starts them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use gristmill::{ClusterContext, GrainError, Kind};

use crate::node::end_of_input;
use crate::report::Report;

pub(crate) const PROTOCOL: u32 = 4;

pub(crate) async fn database() -> Option<((), String)> {
    None
}

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Receiver::kind(|| Receiver)]
}

pub(crate) async fn pay(_: &Path, _: &ClusterContext) {
    end_of_input().await;
}

pub(crate) async fn pay_with_keys(_: ClusterContext, _: PathBuf, _: usize, _: Arc<AtomicBool>) -> Report {
    unreachable!("this build has no idempotency keys")
}

pub(crate) async fn audit(_: &str, _: &Path, _: &str, _: &str) {
    unreachable!("this build starts no database")
}

/// As it was before it took payments.
#[gristmill::grain]
trait Payee {
    async fn greet(&mut self) -> Result<(), GrainError>;
}

struct Receiver;

impl Payee for Receiver {
    async fn greet(&mut self) -> Result<(), GrainError> {
        Ok(())
    }
}
