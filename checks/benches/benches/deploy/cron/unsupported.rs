//! Replaces `cron.rs` in the builds before 0.1.4, which lack cron rules.

use gristmill::{ClusterContext, Kind};

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) fn kind() -> Kind {
    unreachable!("this build has no cron rules")
}

pub(crate) async fn start(_: String) {
    unreachable!("this build has no cron rules")
}

pub(crate) async fn run_early(_: ClusterContext) {
    unreachable!("this build has no cron rules")
}

pub(crate) async fn audit(_: String, _: String, _: usize) {
    unreachable!("this build has no cron rules")
}
