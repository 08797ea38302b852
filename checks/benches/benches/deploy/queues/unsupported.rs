//! Replaces `queues.rs` in the builds before 0.1.4.

pub(crate) const IS_SUPPORTED: bool = false;

pub(crate) fn check_rollback(_: &str, _: &str, _: &str) {
    unreachable!("this build is no target for a rollback with queues")
}

pub(crate) fn check_jobs_from_sql(_: &str, _: &str) {
    unreachable!("this build is no target for a rollback with queues")
}

pub(crate) async fn run_stage(_: &str, _: &str) {
    unreachable!("this build is no target for a rollback with queues")
}
