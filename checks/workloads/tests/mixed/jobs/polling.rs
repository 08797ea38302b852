//! Waits for the end of a job. It reads the database, because a call would activate the grain.

use std::time::Duration;

use gristmill::storage::Order;
use gristmill_core::transaction::{Entry, keys};
use gristmill_testkit::internal::Internals as _;
use tokio::time::{sleep, timeout};

use crate::change::job::PlannedJob;
use crate::recorder::Recorder;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn ends_within(recorder: &Recorder, job: &PlannedJob, limit: Duration) -> bool {
    let ended = async {
        while is_running(recorder, job).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, ended).await.is_ok()
}

async fn is_running(recorder: &Recorder, job: &PlannedJob) -> bool {
    let database = recorder.world.database().unwrap();
    let calls = keys::prefixed(keys::jobs(&job.target.identity(), &[b"C"]));
    let rows = database.scan(&calls.start..&calls.end, Order::Ascending, 100).await.unwrap();
    Entry::all(rows).any(|entry| job.program.number.is_in(&entry.call.message))
}
