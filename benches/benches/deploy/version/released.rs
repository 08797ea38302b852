//! Takes the place of `version.rs` in the first released version, which has no turns. That build runs members and
//! clients; today's starts them.

use std::path::Path;

use gristmill::{ClusterContext, GrainError, Kind};

pub(crate) const PROTOCOL: u32 = 4;

pub(crate) async fn database() -> Option<((), String)> {
    None
}

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Receiver::kind(|| Receiver)]
}

pub(crate) async fn pay(_: &Path, _: &ClusterContext) {
    crate::end_of_input().await;
}

pub(crate) async fn audit(_: &str, _: &Path, _: &str, _: &str) -> u64 {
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
