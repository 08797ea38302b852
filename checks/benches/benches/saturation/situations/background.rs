//! Situations in which background work causes the load. Its progress is read from the database.

use std::future::pending;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use gristmill::Kind;
use gristmill_support::wait::{Wait, eventually_ok};
use tokio::time::sleep;

use super::postgres::{self, Database};
use super::worker::{NEWS, UPDATES, Worker, WorkerClient};
use crate::account::{AccountClient, Form};
use crate::load::OpenLoop;
use crate::member::{Member, prepare};
use crate::{figure, window};

const JOBS: i64 = 400;
const CALLS_PER_SECOND: f64 = 30.0;
const ROWS_PER_CALL: f64 = 2.0;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// An import starts the jobs with durable calls, while the calls are measured.
pub(super) async fn beside_jobs(case: &str) {
    const BATCH: i64 = 20;
    let (database, member) = postgres::start(Some(Kind::of::<Worker>())).await;
    database.throttle().await;
    let importer = WorkerClient::new(&member.context, -1);
    let import = async move {
        for first in (0..JOBS).step_by(BATCH as usize) {
            let send = async || importer.import(first, BATCH).once(first.to_string()).await;
            eventually_ok("a batch is imported", send).await;
        }
        pending::<()>().await;
    };
    tokio::select! {
        () = import => {}
        () = call_beside(case, &database, member, JOBS * UPDATES, window(60_000)) => {}
    }
}

pub(super) async fn beside_topic(case: &str) {
    const SUBSCRIBERS: i64 = 1_000;
    let (database, member) = postgres::start(Some(Kind::of::<Worker>())).await;
    prepare(SUBSCRIBERS, |name| WorkerClient::new(&member.context, name).subscribe()).await;
    database.wait_for_durable_calls().await;
    database.throttle().await;
    NEWS.publish(&member.context, &1).await.unwrap();
    call_beside(case, &database, member, SUBSCRIBERS, window(18_000)).await;
}

pub(super) async fn beside_flush(case: &str) {
    const GRAINS: i64 = 1_600;
    let (database, member) = postgres::start(Some(Kind::of::<Worker>())).await;
    prepare(GRAINS, |name| WorkerClient::new(&member.context, name).changes()).await;
    database.throttle().await;
    prepare(GRAINS, |name| WorkerClient::new(&member.context, name).change_behind()).await;
    wait_for_changes(&database, 1, window(18_000)).await;
    call_beside(case, &database, member, GRAINS, window(18_000)).await;
}

pub(super) async fn behind_backlog(case: &str) {
    const BACKLOG: i64 = 1_000;
    let (database, member) = postgres::start(Some(Kind::of::<Worker>())).await;
    WorkerClient::new(&member.context, -1).fan_out(BACKLOG).await.unwrap();
    database.throttle().await;
    // The backlog reaches the member's queues first.
    sleep(Duration::from_secs(1)).await;

    let began = Instant::now();
    let earlier = changes(&database).await;
    prepare(1, |name| AccountClient::new(&member.context, name).pay(-1).once("payment")).await;
    figure(case, "sender committed after", "s", began.elapsed().as_secs_f64());
    let is_paid = async || database.stored("cents", "kind = 'account' AND identity = '-1'").await > 0.0;
    let is_paid = Wait::up_to(window(25_000)).every(POLL_INTERVAL).poll(is_paid, |is_paid| *is_paid).await;
    let metric = if is_paid { "durable call committed after" } else { "durable call still pending after" };
    figure(case, metric, "s", began.elapsed().as_secs_f64());
    figure(case, "backlog before", "calls", BACKLOG as f64 - earlier);
    figure(case, "backlog after", "calls", BACKLOG as f64 - changes(&database).await);
    member.stop().await;
}

/// No step ends, so every write is a cost of waiting.
pub(super) async fn waiting_jobs(case: &str) {
    let kind = Kind::of::<Worker>().max_concurrent_jobs(NonZeroUsize::new(4));
    let (database, member) = postgres::start(Some(kind)).await;
    prepare(JOBS, |name| WorkerClient::new(&member.context, name).start_endless_job().once("start")).await;
    database.throttle().await;
    sleep(Duration::from_secs(5)).await;
    let usage = database.usage_during(sleep(window(20_000))).await;
    usage.report(case);
    figure(case, "rows per job", "rows", usage.written_rows / JOBS as f64);
    member.stop().await;
}

/// Offers keyed changes until the workers have stored `total` changes, or the window ends.
async fn call_beside(case: &str, database: &Database, member: Member, total: i64, window: Duration) {
    let cents = || database.stored("cents", "kind = 'account'");
    let earlier_cents = cents().await;
    let earlier_changes = changes(database).await;
    let observe = async {
        let began = Instant::now();
        let usage = database.usage_during(wait_for_changes(database, total, window)).await;
        let seconds = began.elapsed().as_secs_f64();
        let changes = changes(database).await;
        let call_rows = ROWS_PER_CALL * (cents().await - earlier_cents);
        let share = (usage.committed_rows - call_rows) / (usage.capacity - call_rows);
        usage.report(case);
        figure(case, "observed", "s", seconds);
        figure(case, "background done", "%", 100.0 * changes / total as f64);
        figure(case, "background throughput", "changes/s", (changes - earlier_changes) / seconds);
        figure(case, "background rows", "% of spare capacity", 100.0 * share);
    };
    OpenLoop::start(CALLS_PER_SECOND, member.caller(Form::Keyed)).measure(observe).await.report(case);
    member.stop().await;
}

async fn wait_for_changes(database: &Database, total: i64, window: Duration) {
    let wait = Wait::up_to(window).every(POLL_INTERVAL);
    wait.poll(async || changes(database).await, |changes| *changes >= total as f64).await;
}

async fn changes(database: &Database) -> f64 {
    database.stored("changes", "kind = 'worker'").await
}
