//! Situations in which the callers cause the load.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use gristmill::storage::SqliteStorage;
use gristmill_support::folder::Folder;
use tokio::time::sleep;

use super::{accounts, postgres, sqlite};
use crate::account::{Form, Pair};
use crate::load::{Caller, OpenLoop, closed_loop};
use crate::member::Member;
use crate::tally::{Outcome, Tally};
use crate::{DEADLINE, figure, window};

pub(super) async fn on_postgres(case: &str, form: Form, multiple: f64) {
    let (database, member) = postgres::start(None).await;
    database.throttle().await;
    let began = Instant::now();
    let peak = peak(&member, form).await;
    // A rate is sustainable only if it includes the delivery of the durable calls.
    database.wait_for_durable_calls().await;
    let capacity = Tally { duration: began.elapsed(), ..peak }.goodput();

    let load = steady_load(&member, form, multiple * capacity).await;
    let tally = load.measure(async { database.usage_during(sleep(window(10_000))).await.report(case) }).await;
    tally.report_relative(case, capacity, multiple);
    if form == Form::Durable {
        figure(case, "pending durable calls", "calls", database.pending_durable_calls().await);
    }
    member.stop().await;
}

pub(super) async fn on_sqlite(case: &str, form: Form, multiple: f64) {
    let folder = Folder::new("saturation");
    let storage = SqliteStorage::open(folder.0.join("bench.db")).unwrap();
    let member = Member::start(storage.clone(), accounts(), None).await;
    sqlite::throttle(&storage).await;
    let capacity = peak(&member, form).await.goodput();

    let load = steady_load(&member, form, multiple * capacity).await;
    load.measure(sleep(window(10_000))).await.report_relative(case, capacity, multiple);
    member.stop().await;
}

pub(super) async fn recovery(case: &str) {
    let (database, member) = postgres::start(None).await;
    database.throttle().await;
    let capacity = peak(&member, Form::Atomic).await.goodput();
    let burst = OpenLoop::start(2.0 * capacity, member.caller(Form::Atomic));
    sleep(Duration::from_secs(3)).await;
    drop(burst);

    let began = Instant::now();
    let load = OpenLoop::start(0.7 * capacity, member.caller(Form::Atomic));
    let tally = load.measure(async { database.usage_during(sleep(window(15_000))).await.report(case) }).await;
    tally.report_relative(case, capacity, 0.7);
    let failures = tally.samples.iter().filter(|sample| sample.outcome != Outcome::Success);
    let last = failures.map(|sample| sample.arrival - began).max().unwrap_or_default();
    figure(case, "arrival of the last failure", "s", last.as_secs_f64());
    figure(case, "observed", "s", tally.duration.as_secs_f64());
    member.stop().await;
}

/// Without fences and retries, a call writes four rows, in at most one transaction.
pub(super) async fn slow_commits(case: &str) {
    let (database, member) = postgres::start(None).await;
    database.delay_commits(Duration::from_millis(150)).await;
    let caller = |index: i64| -> Caller {
        let context = member.context.clone();
        Arc::new(move || Form::Atomic.call(context.clone(), Pair { from: 2 * index, to: 2 * index + 1 }).boxed())
    };
    let mut tally = Tally::default();
    let load = async { tally = closed_loop((0..30).map(caller).collect(), window(15_000)).await };
    let usage = database.usage_during(load).await;
    tally.report(case);
    figure(case, "transactions", "per call", usage.transactions / tally.calls());
    figure(case, "written rows", "per call", usage.written_rows / tally.calls());
    member.stop().await;
}

/// For 8 s, each commit takes a second, whatever its size. A connection then carries only one batch in a second, so
/// this needs the default number of them.
pub(super) async fn slow_standby(case: &str) {
    let (database, member) = postgres::start_with(postgres::DEFAULT_CONNECTIONS, None).await;
    let load = OpenLoop::start(150.0, member.caller(Form::Keyed));
    sleep(Duration::from_secs(2)).await;
    let slowness = async {
        database.delay_commits(Duration::from_secs(1)).await;
        sleep(window(8_000)).await;
        database.delay_commits(Duration::ZERO).await;
    };
    load.measure(slowness).await.report(case);
    member.stop().await;
}

/// Keeps the database busy, with a queue that is too short to cause fences or other additional writes.
async fn peak(member: &Member, form: Form) -> Tally {
    let callers = match form {
        Form::Atomic => 6,
        Form::Durable => 16,
        _ => 48,
    };
    closed_loop(vec![member.caller(form); callers], Duration::from_secs(3)).await
}

/// At twice the capacity, a queue takes one deadline to reach its steady state.
async fn steady_load(member: &Member, form: Form, per_second: f64) -> OpenLoop {
    let load = OpenLoop::start(per_second, member.caller(form));
    sleep(DEADLINE).await;
    load
}
