//! Background work shares the database with calls, and waits at no cost.

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use gristmill::durable::DurableCallStatus;
use gristmill::report::Wanted;
use gristmill::{CallError, Kind};
use gristmill_support::wait::{Wait, eventually};
use gristmill_testkit::TestCluster;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::database::{CAPACITY, LIMITED, SLOW_LOADS};
use super::grains::{DUE, NEWS, SaverClient, Worker, has_run};
use super::load::{Form, Load};
use super::{Fixture, MILLISECOND, MINUTE, SECOND, prepare};

#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    Jobs,
    Deliveries,
    Flushes,
    ScheduledCalls,
}

impl Work {
    /// Returns when the work of all workers becomes due.
    pub(super) async fn begin(self, fixture: &Fixture, workers: u32) {
        match self {
            Self::Jobs => sleep_until(schedule_jobs(fixture, workers, 10 * MILLISECOND).await).await,
            Self::Deliveries => {
                prepare(workers, async |number| fixture.worker(number).listen().await).await;
                // Subscriptions reach the topic in the background.
                sleep(20 * SECOND).await;
                NEWS.publish(fixture.context(), &true).await.unwrap();
            }
            Self::Flushes => {
                prepare(workers, async |number| fixture.worker(number).is_done().await).await;
                prepare(workers, async |number| fixture.worker(number).finish_in_memory().await).await;
                eventually("a flush has ended", async || fixture.database.done() > 0).await;
            }
            Self::ScheduledCalls => sleep_until(schedule_calls(fixture, workers).await).await,
        }
        fixture.database.begin_measurement();
    }
}

/// Leaves enough time to schedule the work.
fn due_time(workers: u32) -> Instant {
    Instant::now() + 10 * SECOND + 40 * MILLISECOND * workers
}

async fn schedule_jobs(fixture: &Fixture, workers: u32, step: Duration) -> Instant {
    let due = due_time(workers);
    prepare(workers, async |number| fixture.worker(number).schedule_job(due - Instant::now(), step).await).await;
    assert!(Instant::now() < due);
    due
}

/// Leaves the workers inactive, and returns when their calls are due.
async fn schedule_calls(fixture: &Fixture, workers: u32) -> Instant {
    let due = due_time(workers);
    schedule_calls_at(fixture, workers, due).await;
    due
}

async fn schedule_calls_at(fixture: &Fixture, workers: u32, due: Instant) {
    DUE.set(due);
    prepare(workers, async |number| {
        let worker = fixture.worker(number);
        worker.schedule_call().await?;
        worker.as_ref().deactivate().await.unwrap();
        Ok(())
    })
    .await;
    assert!(Instant::now() < due);
    fixture.database.begin_measurement();
}

/// Returns when they are due.
async fn set_reminders(fixture: &Fixture, savers: u32) -> Instant {
    let due = Instant::now() + 20 * SECOND;
    prepare(savers, async |number| {
        let saver = SaverClient::new(fixture.context(), number.to_string());
        saver.remind((due - Instant::now()).as_millis() as u64).await.map_err(CallError::Failed)
    })
    .await;
    due
}

async fn assert_calls_succeed_beside(work: Work, workers: u32) {
    const SHARE: f64 = 0.3;

    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 200).await;
    work.begin(&fixture, workers).await;
    let measure = async {
        let time = fixture.until_done(workers).await;
        let used = (fixture.database.usage().busy.div_duration_f64(time) - SHARE) / (1.0 - SHARE);
        println!("{work:?}: {workers} take {time:?}, and {:.0} % of the spare capacity", 100.0 * used);
        used
    };
    let (outcomes, used) = tokio::join!(load.open_loop(SHARE * CAPACITY, fixture.until_done(workers)), measure);
    outcomes.assert_success(99);
    assert!(used > 0.5, "the database idles while work waits");
}

/// Background work must keep an eighth of the speed that it has alone.
async fn assert_not_starved(workers: u32, schedule: impl AsyncFn(&Fixture, u32) -> Instant) {
    let mut idle = Fixture::start(LIMITED).await;
    sleep_until(schedule(&idle, workers).await).await;
    let alone = idle.until_done(workers).await;
    idle.cluster.crash(0).await;

    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 600).await;
    let due = schedule(&fixture, workers).await;
    sleep_until(due - 3 * SECOND).await;
    let mut done = 0;
    let end = async {
        _ = timeout_at(due + 8 * alone, fixture.until_done(workers)).await;
        done = fixture.database.done();
        println!("{done} of {workers} are done after {:?}; alone, all take {alone:?}", due.elapsed());
    };
    println!("{}", load.open_loop(3.0 * CAPACITY, end).await);
    assert_eq!(done, workers);
}

async fn transactions_of_scheduled_calls(lateness: Duration) -> u32 {
    let mut fixture = Fixture::start(LIMITED).await;
    let due = schedule_calls(&fixture, 1_000).await;
    sleep_until(due - 5 * SECOND).await;
    fixture.cluster.jump(lateness);
    fixture.until_done(1_000).await;
    let usage = fixture.database.usage();
    println!("1,000 calls that are about {lateness:?} late: {usage:?}");
    fixture.cluster.crash(0).await;
    usage.transactions
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_400_jobs() {
    assert_calls_succeed_beside(Work::Jobs, 400).await;
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_1000_subscribers() {
    assert_calls_succeed_beside(Work::Deliveries, 1_000).await;
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_1600_flushes() {
    assert_calls_succeed_beside(Work::Flushes, 1_600).await;
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_1000_scheduled_calls() {
    assert_calls_succeed_beside(Work::ScheduledCalls, 1_000).await;
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_1200_reminders() {
    const REMINDERS: u32 = 1_200;

    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 200).await;
    sleep_until(set_reminders(&fixture, REMINDERS).await - SECOND).await;
    // That outlasts their lease, after which an unfinished one would fire again.
    load.open_loop(0.3 * CAPACITY, sleep(35 * SECOND)).await.assert_success(99);
    assert_eq!(fixture.context().metrics().unwrap().reminders, u64::from(REMINDERS));
}

#[tokio::test(start_paused = true)]
async fn waiting_reminder_does_not_revive_a_deleted_grain() {
    const REMINDERS: u32 = 400;

    let fixture = Fixture::start(LIMITED).await;
    sleep_until(set_reminders(&fixture, REMINDERS).await).await;
    Wait::up_to(2 * SECOND).every(10 * MILLISECOND).until("one has fired", async || (0..REMINDERS).any(has_run)).await;
    let delete = async |number: u32| {
        SaverClient::new(fixture.context(), number.to_string()).grain().delete().await.unwrap();
        (!has_run(number)).then_some(number)
    };
    let deleted = Vec::from_iter(join_all((0..REMINDERS).step_by(50).map(delete)).await.into_iter().flatten());
    assert!(!deleted.is_empty(), "no reminder has waited");

    sleep(10 * SECOND).await;
    let fired = Vec::from_iter((0..REMINDERS).filter(|number| has_run(*number)));
    assert_eq!(deleted.iter().find(|number| fired.contains(number)), None);
    assert_eq!(fired.len() + deleted.len(), REMINDERS as usize);
}

/// All of them begin before the first one commits.
#[tokio::test(start_paused = true)]
async fn calls_succeed_beside_durable_calls_that_await_something() {
    const CALLS: u32 = 800;

    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 200).await;
    let due = due_time(CALLS);
    let target = |number| fixture.counter(1_000 + number);
    prepare(CALLS, async |number| target(number).schedule_slow_call(due - Instant::now(), 3 * SECOND).await).await;
    sleep_until(due).await;
    load.open_loop(0.1 * CAPACITY, sleep(20 * SECOND)).await.assert_success(100);
    for number in 0..CALLS {
        assert_eq!(target(number).count().await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn caller_does_not_wait_for_a_delayed_commit_of_its_grain() {
    const CALLS: u32 = 800;

    let fixture = Fixture::start(LIMITED).await;
    let due = due_time(CALLS);
    let schedule = async |number| fixture.counter(number).schedule_slow_call(due - Instant::now(), 3 * SECOND).await;
    prepare(CALLS, schedule).await;
    sleep_until(due + 7 * SECOND).await;
    for number in 0..12 {
        let counter = fixture.counter(number);
        let began = Instant::now();
        match number % 3 {
            0 => drop(counter.count().await.unwrap()),
            1 => counter.add(0).await.unwrap(),
            _ => counter.as_ref().deactivate().await.unwrap(),
        }
        assert!(began.elapsed() < SECOND, "call {number} has taken {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn flood_does_not_starve_flushes_or_deliveries() {
    const WORKERS: u32 = 200;

    for work in [Work::Flushes, Work::Deliveries] {
        let mut fixture = Fixture::start(LIMITED).await;
        let load = Load::new(&fixture, Form::Keyed, 600).await;
        prepare(WORKERS, async |number| fixture.worker(number).listen().await).await;
        sleep(10 * SECOND).await;
        let background = async {
            sleep(3 * SECOND).await;
            if let Work::Flushes = work {
                prepare(WORKERS, async |number| fixture.worker(number).finish_in_memory().await).await;
            } else {
                NEWS.publish(fixture.context(), &true).await.unwrap();
            }
            let time = fixture.until_done(WORKERS).await;
            println!("{work:?}: {WORKERS} take {time:?}");
            // The database needs up to 2 s for them.
            assert!(time < 8 * 2 * SECOND);
        };
        load.open_loop(3.0 * CAPACITY, background).await;
        fixture.cluster.crash(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn flood_does_not_starve_scheduled_calls() {
    assert_not_starved(200, schedule_calls).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn flood_does_not_starve_jobs() {
    assert_not_starved(50, async |fixture, workers| schedule_jobs(fixture, workers, 10 * MILLISECOND).await).await;
}

/// Two thirds of the grains are on other members than their sweepers.
#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn flood_of_first_reads_does_not_starve_its_own_kind() {
    const WORKERS: u32 = 30;
    /// Three times the capacity, for 16 s.
    const RATE: u32 = 500;
    const READS: u32 = 16 * RATE;

    let builder = TestCluster::builder().kind(Kind::of::<Worker>()).members(3);
    let fixture = Fixture::start_with(SLOW_LOADS, builder, |config| config).await;
    let due = Instant::now() + 15 * SECOND;
    schedule_calls_at(&fixture, WORKERS, due).await;
    let mut reads = JoinSet::new();
    for number in 0..READS {
        sleep_until(due - 3 * SECOND + number * SECOND / RATE).await;
        let worker = fixture.worker(WORKERS + number);
        reads.spawn(async move { worker.is_done().await });
    }
    let done = fixture.database.done();
    let answered = reads.join_all().await.into_iter().flatten().count();
    println!("{done} of {WORKERS} scheduled calls are done, beside {answered} of {READS} reads");
    assert_eq!(done, WORKERS);
    assert!(answered >= READS as usize / 6);
}

#[tokio::test(start_paused = true)]
async fn durable_call_passes_the_backlog_of_another_kind() {
    let fixture = Fixture::start(LIMITED).await;
    Work::ScheduledCalls.begin(&fixture, 1_000).await;
    sleep(2 * SECOND).await;
    let began = Instant::now();
    fixture.counter(0).forward(1).deadline(MINUTE).await.unwrap();
    eventually("the call has committed", async || fixture.database.has_state(&("counter", "1").into())).await;
    println!("the call commits after {:?}, behind {} of 1,000", began.elapsed(), fixture.database.done());
    assert!(began.elapsed() <= 5 * SECOND);
    assert!(fixture.database.done() < 500);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_wait_for_their_limit_cost_no_writes() {
    let workers = Kind::of::<Worker>().max_concurrent_jobs(NonZeroUsize::new(4));
    let fixture = Fixture::start_with(LIMITED, TestCluster::builder().kind(workers), |config| config).await;
    sleep_until(schedule_jobs(&fixture, 400, 10 * SECOND).await + 30 * SECOND).await;
    fixture.database.begin_measurement();
    sleep(MINUTE).await;

    let usage = fixture.database.usage();
    println!("a minute of 4 running jobs among 400: {usage:?}");
    // A minute has 24 steps. Each needs a record, and may need a few writes to claim and release its job.
    assert!((20..=120).contains(&usage.transactions));
    // Late calls would cause an alert.
    let late = fixture.context().durable_calls(DurableCallStatus::Waiting).page(100).await.unwrap();
    assert!(late.calls.len() <= 4, "{late:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn jobs_that_wait_for_their_limit_fit_into_the_memory_budget() {
    const JOBS: u32 = 500;
    const LIMIT: u32 = 2;
    /// Room for a fifth of the jobs.
    const BUDGET: usize = 1 << 20;

    let workers = Kind::of::<Worker>().max_concurrent_jobs(NonZeroUsize::new(LIMIT as usize));
    let fixture =
        Fixture::start_with(LIMITED, TestCluster::builder().kind(workers), |config| config.memory_budget(BUDGET)).await;
    let began = schedule_jobs(&fixture, JOBS, SECOND).await;
    sleep_until(began).await;
    fixture.database.begin_measurement();
    let mut used = Vec::new();
    let is_done = async || {
        used.push(100 * fixture.context().metrics().unwrap().grain_memory_bytes / BUDGET as u64);
        fixture.database.done() == JOBS
    };
    Wait::up_to(60 * MINUTE).every(10 * SECOND).until("all are done", is_done).await;

    let usage = fixture.database.usage();
    println!("done after {:?}, with these percentages of the budget: {used:?}\n{usage:?}", began.elapsed());
    assert!(used.iter().skip(3).all(|percent| (1..150).contains(percent)));
    let time_of_steps = 3 * SECOND * JOBS / LIMIT;
    assert!(began.elapsed() < time_of_steps * 5 / 4, "the permits were unused");
    // A step has its record, and a few writes each time that its job leaves the queue.
    assert!(usage.transactions < 10 * 3 * JOBS);
}

/// Each of these calls causes more background work than its share allows.
#[tokio::test(start_paused = true)]
async fn jobs_that_busy_callers_start_fit_into_the_memory_budget() {
    /// Room for about 90 jobs.
    const BUDGET: usize = 1 << 20;

    let workers = TestCluster::builder().kind(Kind::of::<Worker>());
    let fixture = Fixture::start_with(LIMITED, workers, |config| config.memory_budget(BUDGET)).await;
    let load = Load::new(&fixture, Form::Keyed, 20).await;
    let most = Cell::new(0);
    let start = async |number| {
        fixture.worker(number).start_sleeping_job().await.unwrap();
        most.set(most.get().max(fixture.context().metrics().unwrap().grain_memory_bytes));
    };
    let outcomes = load.open_loop(0.05 * CAPACITY, stream::iter(0..1_000).for_each_concurrent(16, start)).await;

    let percent = 100 * most.get() / BUDGET as u64;
    println!("the grains take up to {percent} % of the budget");
    assert!((90..125).contains(&percent));
    outcomes.assert_success(100);
}

/// The callers wait for the loads of their grains, but not for the flushes.
#[tokio::test(start_paused = true)]
async fn import_that_writes_behind_fits_into_the_memory_budget() {
    /// Room for about 350 grains.
    const BUDGET: usize = 1 << 20;

    let workers = TestCluster::builder().kind(Kind::of::<Worker>());
    let fixture = Fixture::start_with(LIMITED, workers, |config| config.memory_budget(BUDGET)).await;
    let load = Load::new(&fixture, Form::Keyed, 20).await;
    let most = Cell::new(0);
    let import = async |number| {
        fixture.worker(number).finish_in_memory().await.unwrap();
        most.set(most.get().max(fixture.context().metrics().unwrap().grain_memory_bytes));
    };
    let outcomes = load.open_loop(0.05 * CAPACITY, stream::iter(0..2_000).for_each_concurrent(32, import)).await;

    let percent = 100 * most.get() / BUDGET as u64;
    println!("the grains take up to {percent} % of the budget");
    assert!((90..125).contains(&percent));
    outcomes.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn late_calls_cost_as_many_writes_as_punctual_ones() {
    let punctual = transactions_of_scheduled_calls(Duration::ZERO).await;
    let late = transactions_of_scheduled_calls(10 * MINUTE).await;
    assert!(late <= punctual + 50);
    // Their own backlog makes most of the punctual calls late, too.
    assert!(punctual <= 1_100);
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn backlog_activates_a_bounded_number_of_grains() {
    const WORKERS: u32 = 3_000;

    let fixture = Fixture::start(LIMITED).await;
    sleep_until(schedule_calls(&fixture, WORKERS).await).await;
    let mut most = 0;
    let is_done = async || {
        most = most.max(fixture.database.loaded() - fixture.database.done());
        fixture.database.done() == WORKERS
    };
    Wait::up_to(5 * MINUTE).every(SECOND / 10).until("all are done", is_done).await;
    println!("up to {most} of {WORKERS} workers are active and not done");
    assert!(most <= 800);
}

#[tokio::test(start_paused = true)]
async fn erasure_waits_as_background_work() {
    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 50).await;
    prepare(200, async |number| fixture.worker(number).schedule_job(60 * MINUTE, SECOND).await).await;

    let erasure = fixture.context().operator("test").erase_all(["worker"]).whole_kind();
    let erase = async { assert_eq!(erasure.run().await.unwrap().total_grains(), 200) };
    let waits = eventually("deletions wait in the background", async || {
        let report = fixture.context().report(Wanted::default().diagnostics()).await;
        let queues = report.diagnostics.unwrap().admission.unwrap_or_default().queues;
        queues.iter().any(|it| it.kind == "worker" && it.method == "(erasure)" && it.is_background && it.waiting > 0)
    });
    let (outcomes, ()) = tokio::join!(load.open_loop(0.3 * CAPACITY, erase), waits);
    outcomes.assert_success(99);
}
