//! Bursts, slow calls and faults that resemble overload, but must cause no load shedding.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{CallError, Kind, SqliteStorage};
use gristmill_support::folder::Folder;
use gristmill_testkit::TestCluster;
use tokio::time::{Instant, sleep};

use super::background::Work;
use super::database::{CAPACITY, LIMITED, Model};
use super::grains::{Counter, CounterClient, PAUSED};
use super::load::{Form, Load, median_latency};
use super::{Fixture, MILLISECOND, MINUTE, SECOND, prepare};

const DISTANT: Model = Model::Distant(Duration::from_millis(100));

async fn assert_no_fence(model: Model) {
    let fixture = Fixture::start(model).await;
    let load = Load::new(&fixture, Form::Atomic, 60).await;
    fixture.database.begin_measurement();
    let outcomes = load.closed_loop(30, 10).await;
    let fences = fixture.context().metrics().unwrap().atomic_fences;
    println!("{fences} fences, {} transactions", fixture.database.usage().transactions);
    outcomes.assert_success(100);
    assert_eq!(fences, 0);
}

async fn assert_burst_is_served(model: Model, form: Form, calls: u32) {
    let fixture = Fixture::start(model).await;
    Load::new(&fixture, form, calls).await.burst(calls).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn failed_keyed_calls_do_not_count_as_fast_commits() {
    let fixture = Fixture::start(Model::Batches(400 * MILLISECOND)).await;
    let load = Load::new(&fixture, Form::Plain, 200).await;
    let failures = async {
        for _ in 0..60 {
            fixture.counter(1_000).fail().once("key").await.unwrap_err();
            sleep(200 * MILLISECOND).await;
        }
    };
    load.open_loop(100.0, failures).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn batched_commits_of_150_ms_cause_no_fence() {
    assert_no_fence(Model::Batches(150 * MILLISECOND)).await;
}

#[tokio::test(start_paused = true)]
async fn commits_of_400_ms_cause_no_fence() {
    assert_no_fence(Model::Distant(400 * MILLISECOND)).await;
}

#[tokio::test(start_paused = true)]
async fn burst_of_slow_calls_to_one_grain_is_served() {
    let fixture = Fixture::start(LIMITED).await;
    Load::new(&fixture, Form::Slow(300 * MILLISECOND), 1).await.burst(15).await.assert_success(100);
}

/// The database needs 3.5 s for it.
#[tokio::test(start_paused = true)]
async fn burst_of_350_calls_is_served() {
    assert_burst_is_served(LIMITED, Form::Keyed, 350).await;
}

/// The database needs 3.5 s for it.
#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn burst_of_10000_calls_is_served() {
    assert_burst_is_served(Model::Fifo { per_row: Duration::from_micros(350) }, Form::Plain, 10_000).await;
}

#[tokio::test(start_paused = true)]
async fn callers_who_wait_3_s_for_the_database_are_served() {
    let fixture = Fixture::start(LIMITED).await;
    Load::new(&fixture, Form::Keyed, 300).await.closed_loop(300, 5).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn callers_whose_methods_take_3_s_are_served() {
    let fixture = Fixture::start(Model::Fifo { per_row: MILLISECOND }).await;
    Load::new(&fixture, Form::Slow(3 * SECOND), 300).await.closed_loop(300, 5).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_out_a_failover() {
    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 300).await;
    let failover = async {
        sleep(3 * SECOND).await;
        fixture.database.pause(3 * SECOND);
        sleep(10 * SECOND).await;
    };
    load.open_loop(0.5 * CAPACITY, failover).await.assert_success(100);
}

/// They need more attempts than the retry budget of a node has.
#[tokio::test(start_paused = true)]
async fn atomic_calls_are_retried_until_an_outage_ends() {
    let fixture = Fixture::start(Model::Distant(MILLISECOND)).await;
    let load = Load::new(&fixture, Form::Atomic, 400).await;
    load.burst(200).await.assert_success(100);
    fixture.database.refuse(SECOND);
    load.burst(200).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn grains_that_await_each_other_are_served() {
    let fixture = Fixture::start(LIMITED).await;
    Load::new(&fixture, Form::Nested, 150).await.closed_loop(150, 4).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn distant_database_serves_a_burst_of_calls() {
    assert_burst_is_served(DISTANT, Form::First, 2_000).await;
}

#[tokio::test(start_paused = true)]
async fn distant_database_serves_a_high_rate_of_calls() {
    let fixture = Fixture::start(DISTANT).await;
    let load = Load::new(&fixture, Form::Keyed, 500).await;
    load.open_loop(1_000.0, sleep(4 * SECOND)).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn distant_database_serves_bursts_of_background_work() {
    for work in [Work::ScheduledCalls, Work::Flushes, Work::Deliveries, Work::Jobs] {
        let mut fixture = Fixture::start(DISTANT).await;
        work.begin(&fixture, 500).await;
        let time = fixture.until_done(500).await;
        println!("{work:?}: 500 take {time:?}");
        assert!(time <= 5 * SECOND);
        fixture.cluster.crash(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn mass_activation_after_a_restart_is_served() {
    let mut fixture = Fixture::start(Model::Fifo { per_row: MILLISECOND / 2 }).await;
    prepare(2_000, async |number| fixture.counter(number).add(number).await).await;
    fixture.cluster.shutdown(0).await.unwrap();
    fixture.cluster.restart(0).await;
    Load::new(&fixture, Form::First, 2_000).await.burst(2_000).await.assert_success(100);
}

#[tokio::test(start_paused = true)]
async fn hanging_commits_do_not_affect_healthy_grains() {
    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, Form::Keyed, 1_000).await;
    let hangs = |number: u32| number.is_multiple_of(4);
    fixture.database.hang(hangs);
    let healthy = load.open_loop(0.6 * CAPACITY, sleep(20 * SECOND)).await.only(|it| !hangs(it.id));
    healthy.assert_success(100);
    assert!(median_latency(healthy.successes()) < SECOND / 2);
}

#[tokio::test(start_paused = true)]
async fn distant_database_serves_a_burst_of_calls_to_one_grain() {
    let fixture = Fixture::start(Model::Distant(300 * MILLISECOND)).await;
    fixture.counter(0).add(0).await.unwrap();
    Load::new(&fixture, Form::Plain, 1).await.burst(1_000).await.assert_success(100);
}

/// The plain call needs a permit, and the atomic calls behind it hold all of them.
#[tokio::test(start_paused = true)]
async fn atomic_calls_do_not_wait_for_the_admission_of_another_call() {
    let fixture = Fixture::start(Model::Distant(2 * MILLISECOND)).await;
    prepare(201, async |number| fixture.counter(number).count().await).await;
    sleep(5 * SECOND).await;
    let hub = fixture.counter(200);
    let transfer = async |number| {
        let result: Result<_, CallError> =
            fixture.context().atomically((fixture.counter(number).add(0), hub.add(0))).await;
        result.unwrap();
    };
    let plain = async {
        for _ in 0..5 {
            hub.add(0).await.unwrap();
        }
    };
    let began = Instant::now();
    tokio::join!(join_all((100..200).map(transfer)), plain);
    assert!(began.elapsed() < SECOND / 2, "{:?}", began.elapsed());
    assert_eq!(fixture.context().metrics().unwrap().atomic_fences, 0);
}

#[tokio::test(start_paused = true)]
async fn subscribers_that_store_nothing_keep_up() {
    let fixture = Fixture::start(Model::Distant(2 * MILLISECOND)).await;
    prepare(300, async |number| fixture.counter(number).listen().await).await;
    sleep(3 * SECOND).await;
    PAUSED.set(0);
    for _ in 0..20 {
        fixture.counter(300).announce_pause(30 * MILLISECOND).await.unwrap();
        sleep(200 * MILLISECOND).await;
    }
    assert_eq!(PAUSED.get(), 20 * 300);
}

#[tokio::test(start_paused = true)]
async fn write_behind_calls_do_not_wait_behind_keyed_ones() {
    let fixture = Fixture::start(LIMITED).await;
    prepare(301, async |number| fixture.worker(number).is_done().await).await;
    let keyed = async |number| fixture.worker(number).finish_in_memory().once("key").await.unwrap();
    let in_memory = async {
        sleep(100 * MILLISECOND).await;
        let began = Instant::now();
        fixture.worker(300).finish_in_memory().await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
    };
    tokio::join!(join_all((0..300).map(keyed)), in_memory);
}

#[tokio::test]
async fn late_commit_does_not_block_its_grain_for_a_minute() {
    let folder = Folder::new("late-commit");
    let path = folder.0.join("state");
    let storage = SqliteStorage::open(&path).unwrap();
    let builder = TestCluster::builder().kind(Kind::of::<Counter>());
    let cluster = builder.configure(move |config| config.storage(storage.clone())).start().await;
    let counter = CounterClient::new(cluster.member(0).context(), "0");
    counter.add(0).await.unwrap();

    let other_program = rusqlite::Connection::open(&path).unwrap();
    other_program.execute_batch("BEGIN IMMEDIATE").unwrap();
    counter.add_slowly(1, SECOND + SECOND / 10).deadline(SECOND).await.unwrap_err();
    // Once the turn has ended, a read waits for its commit.
    sleep(SECOND).await;
    assert_eq!(counter.count().deadline(MINUTE / 2).await, Ok(1));
}
