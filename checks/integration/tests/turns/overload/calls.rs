//! More calls than the database can serve. *Goodput* is the rate of answers within the deadline.

use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::Wanted;
use gristmill::{ClusterConfigBuilder, ClusterEvent};
use gristmill_testkit::{TestCluster, TestNode};
use tokio::time::{Instant, sleep};

use super::database::{CAPACITY, LIMITED, Model, SLOW_LOADS};
use super::grains::{CounterClient, has_run};
use super::load::{Form, Load, median_latency};
use super::{Configure, Fixture, MILLISECOND, SECOND};

/// So many that one commit for each takes longer than the deadline. With fewer, group commit would absorb the load.
const GRAINS: u32 = 1_200;

/// After this time at twice its peak, a member that sheds nothing misses every deadline.
const RAMP: Duration = Duration::from_secs(10);

const MEASUREMENT: Duration = Duration::from_secs(8);

/// The rate of a fixed number of callers, on a cluster of its own. The time includes the durable calls that they send.
async fn peak(form: Form) -> f64 {
    const CALLERS: u32 = 20;
    const CALLS: u32 = 400;

    let mut fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, form, 2 * CALLERS).await;
    fixture.database.begin_measurement();
    let began = Instant::now();
    let successes = load.closed_loop(CALLERS, CALLS / CALLERS).await.successes().count() as u32;
    if form == Form::Durable {
        fixture.until_done(successes).await;
    }
    let elapsed = began.elapsed();
    let peak = f64::from(successes) / elapsed.as_secs_f64();
    let utilization = fixture.database.usage().busy.div_duration_f64(elapsed);
    println!("{form:?}: the peak is {peak:.0}/s, with the database {:.0} % busy", 100.0 * utilization);
    assert!(utilization >= 0.85, "the callers do not saturate the database");
    fixture.cluster.crash(0).await;
    peak
}

async fn assert_goodput(form: Form, factor: f64) {
    let peak = peak(form).await;
    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, form, GRAINS).await;
    let began = Instant::now();
    let outcomes = load.open_loop(factor * peak, sleep(RAMP + MEASUREMENT)).await;
    // A shed call must not run later either.
    sleep(5 * SECOND).await;

    let early = outcomes.goodput(began, RAMP) / peak;
    let steady = outcomes.goodput(began + RAMP, MEASUREMENT) / peak;
    println!("goodput is {:.0} %, then {:.0} % at {factor} times the peak: {outcomes}", 100.0 * early, 100.0 * steady);
    assert!(early >= 0.8 && steady >= 0.8, "goodput has collapsed");
    assert!(100 * outcomes.shed().count() >= 95 * outcomes.failures().count(), "too few failures are `Overloaded`");
    assert!(median_latency(outcomes.shed()) < SECOND, "calls are shed too late");
    assert_eq!(outcomes.shed().filter(|it| has_run(it.id)).count(), 0, "shed calls have run");

    let report = fixture.context().report(Wanted::default().diagnostics()).await;
    let admission = report.diagnostics.unwrap().admission.unwrap();
    assert!(admission.shed_calls > 0 && admission.overloaded_since.is_some(), "the overload is not reported");
}

/// Offers a multiple of the peak for 3 s, and then 70 % of it.
async fn assert_recovery(form: Form, factor: f64) {
    let peak = peak(form).await;
    let fixture = Fixture::start(LIMITED).await;
    let load = Load::new(&fixture, form, GRAINS).await;
    let recovered = Instant::now() + 13 * SECOND;
    let afterwards = async {
        sleep(3 * SECOND).await;
        load.open_loop(0.7 * peak, sleep(15 * SECOND)).await
    };
    let (_, outcomes) = tokio::join!(load.open_loop(factor * peak, sleep(3 * SECOND)), afterwards);
    outcomes.only(|it| it.sent >= recovered).assert_success(99);
}

/// Offers a multiple of the loads that the database can serve, from the member or from a client.
async fn assert_first_calls_are_shed(form: Form, is_remote: bool, factor: f64) {
    const CALLERS: u32 = 20;

    let mut fixture = Fixture::start(SLOW_LOADS).await;
    let caller = if is_remote { fixture.cluster.add_client().await } else { 0 };
    sleep(5 * SECOND).await;
    let load = Load::new(&fixture, form, 1).await.on(fixture.cluster.member(caller).context());
    let began = Instant::now();
    let peak = load.closed_loop(CALLERS, 20).await.successes().count() as f64 / began.elapsed().as_secs_f64();

    let began = Instant::now();
    let outcomes = load.open_loop(factor * peak, sleep(RAMP + MEASUREMENT)).await;
    let goodput = outcomes.goodput(began + RAMP, MEASUREMENT) / peak;
    println!("{form:?}: goodput is {:.0} % at {factor} times the peak of {peak:.0}/s: {outcomes}", 100.0 * goodput);
    assert!(goodput >= 0.8, "goodput has collapsed");
    assert!(100 * outcomes.shed().count() >= 95 * outcomes.failures().count(), "too few failures are `Overloaded`");
    assert!(median_latency(outcomes.shed()) < SECOND, "calls are shed too late");
}

#[tokio::test(start_paused = true)]
async fn first_reads_are_shed_at_2x() {
    assert_first_calls_are_shed(Form::FirstRead, false, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn remote_first_calls_without_a_key_are_shed_at_10x() {
    assert_first_calls_are_shed(Form::FirstPlain, true, 10.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn first_calls_that_only_load_are_shed_at_10x() {
    assert_first_calls_are_shed(Form::FirstRead, false, 10.0).await;
    assert_first_calls_are_shed(Form::FirstRead, true, 10.0).await;
    assert_first_calls_are_shed(Form::FirstInMailbox, true, 10.0).await;
}

/// Timeouts of 3 s and 5 s share a queue. But a load takes over a second, and less than 2.1 s would select another one.
#[tokio::test(start_paused = true)]
async fn remote_first_calls_share_the_queue_of_a_flood() {
    let mut fixture = Fixture::start(SLOW_LOADS).await;
    let client = fixture.cluster.add_client().await;
    sleep(5 * SECOND).await;
    let flood = Load::new(&fixture, Form::Plain, 300).await;
    let first_calls = join_all((0..8).map(async |number| {
        sleep(4 * SECOND + number * SECOND / 4).await;
        let counter = CounterClient::new(fixture.cluster.member(client).context(), (1_000 + number).to_string());
        counter.add(0).deadline(3 * SECOND).await
    }));
    let watch_queues = async {
        for _ in 0..16 {
            sleep(SECOND / 2).await;
            let report = fixture.context().report(Wanted::default().diagnostics()).await;
            let queues = report.diagnostics.unwrap().admission.unwrap().queues;
            assert_eq!(queues.iter().filter(|queue| queue.method == "add").count(), 1, "{queues:?}");
        }
    };
    tokio::join!(flood.open_loop(35.0, watch_queues), first_calls);
}

#[tokio::test(start_paused = true)]
async fn first_read_passes_a_batch_with_a_long_timeout() {
    let fixture = Fixture::start(SLOW_LOADS).await;
    let batch = join_all((0..2_000).map(async |number| fixture.counter(number).count().deadline(60 * SECOND).await));
    let interactive = async {
        sleep(SECOND).await;
        // The second grain already waits in the batch's queue.
        tokio::try_join!(
            fixture.counter(5_000).count().deadline(3 * SECOND).into_future(),
            fixture.counter(1_500).count().deadline(3 * SECOND).into_future(),
        )
    };
    let (batch, interactive) = tokio::join!(batch, interactive);
    assert_eq!(interactive, Ok((0, 0)));
    assert_eq!(batch.iter().flatten().count(), 2_000);
}

#[tokio::test(start_paused = true)]
async fn first_read_with_a_short_timeout_passes_a_burst() {
    let fixture = Fixture::start(SLOW_LOADS).await;
    let burst = join_all((0..1_100).map(async |number| fixture.counter(number).count().await));
    let urgent = join_all((0..20).map(async |number| {
        sleep((6 + number) * SECOND / 20).await;
        fixture.counter(5_000 + number).count().deadline(SECOND).await
    }));
    let (burst, urgent) = tokio::join!(burst, urgent);
    assert_eq!([burst.iter().flatten().count(), urgent.iter().flatten().count()], [1_100, 20]);
}

/// The callers of a burst have gone.
#[tokio::test(start_paused = true)]
async fn retry_does_not_wait_behind_abandoned_activations() {
    const READS: u32 = 4_000;

    let mut fixture = Fixture::start(SLOW_LOADS).await;
    let client = fixture.cluster.add_client().await;
    sleep(5 * SECOND).await;
    let read = async |node, number: u32| {
        CounterClient::new(fixture.cluster.member(node).context(), number.to_string()).count().await
    };
    let answers = join_all((0..READS).map(|number| read(0, number))).await;
    let mut failed = (0..READS).zip(answers).filter(|(_, answer)| answer.is_err()).map(|(number, _)| number);
    for node in [0, client] {
        let began = Instant::now();
        let answer = read(node, failed.next().unwrap()).await;
        println!("node {node} gets {answer:?} after {:?}", began.elapsed());
        assert!(answer.is_ok() && began.elapsed() < 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn new_member_admits_its_first_activations() {
    let fixture = Fixture::start(SLOW_LOADS).await;
    let answers = join_all((0..2_000).map(async |number| fixture.counter(number).count().await)).await;
    let successes = answers.iter().flatten().count();
    assert!(successes > 400, "{successes} reads have succeeded");
}

#[tokio::test(start_paused = true)]
async fn keyed_changes_keep_goodput_at_2x() {
    assert_goodput(Form::Keyed, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn keyed_changes_keep_goodput_at_10x() {
    assert_goodput(Form::Keyed, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn plain_changes_keep_goodput_at_2x() {
    assert_goodput(Form::Plain, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn plain_changes_keep_goodput_at_10x() {
    assert_goodput(Form::Plain, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn write_behind_kind_keeps_goodput_at_2x() {
    assert_goodput(Form::Worker, 2.0).await;
}

#[tokio::test(start_paused = true)]
async fn calls_with_a_short_timeout_keep_goodput_at_2x() {
    assert_goodput(Form::UrgentFirst, 2.0).await;
}

#[tokio::test(start_paused = true)]
async fn saves_keep_goodput_at_2x() {
    assert_goodput(Form::Save, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn saves_keep_goodput_at_10x() {
    assert_goodput(Form::Save, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn slow_changes_keep_goodput_at_2x() {
    assert_goodput(Form::Slow(20 * MILLISECOND), 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn slow_changes_keep_goodput_at_10x() {
    assert_goodput(Form::Slow(20 * MILLISECOND), 10.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn pairs_of_first_calls_keep_goodput_at_10x() {
    assert_goodput(Form::FirstPair, 10.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn first_atomic_calls_keep_goodput_at_10x() {
    assert_goodput(Form::FirstAtomic, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn first_calls_keep_goodput_at_2x() {
    assert_goodput(Form::First, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn first_calls_keep_goodput_at_10x() {
    assert_goodput(Form::First, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn durable_senders_keep_goodput_at_2x() {
    assert_goodput(Form::Durable, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn durable_senders_keep_goodput_at_10x() {
    assert_goodput(Form::Durable, 10.0).await;
}

/// The limit is the time for which calls hold their accounts.
#[tokio::test(start_paused = true)]
async fn transfers_that_wait_for_each_other_keep_their_goodput() {
    const ACCOUNTS: u32 = 200;
    const PEAK: f64 = 400.0;

    let fixture = Fixture::start(Model::Distant(100 * MILLISECOND)).await;
    let load = Load::new(&fixture, Form::Transfer(ACCOUNTS), ACCOUNTS).await;
    let began = Instant::now();
    let outcomes = load.open_loop(2.0 * PEAK, sleep(5 * SECOND)).await;
    let goodput = outcomes.goodput(began + 2 * SECOND, 3 * SECOND) / PEAK;
    println!("goodput is {:.0} % at twice the peak: {outcomes}", 100.0 * goodput);
    assert!(goodput >= 0.9, "goodput has collapsed");
}

#[tokio::test(start_paused = true)]
async fn atomic_calls_keep_goodput_at_2x() {
    assert_goodput(Form::Atomic, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn atomic_calls_keep_goodput_at_10x() {
    assert_goodput(Form::Atomic, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn hot_grain_calls_keep_goodput_at_2x() {
    assert_goodput(Form::Hot, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn hot_grain_calls_keep_goodput_at_10x() {
    assert_goodput(Form::Hot, 10.0).await;
}

#[tokio::test(start_paused = true)]
async fn atomic_calls_recover_from_2x() {
    assert_recovery(Form::Atomic, 2.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn every_form_recovers_from_10x() {
    for form in [
        Form::Keyed,
        Form::Plain,
        Form::Save,
        Form::Slow(20 * MILLISECOND),
        Form::Worker,
        Form::First,
        Form::FirstPair,
        Form::FirstAtomic,
        Form::Durable,
        Form::Atomic,
        Form::Hot,
    ] {
        assert_recovery(form, 10.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn overload_causes_no_eviction_or_withdrawal() {
    assert_stable_membership(|config| config).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn overload_causes_no_eviction_with_the_witness() {
    assert_stable_membership(ClusterConfigBuilder::witness).await;
}

async fn assert_stable_membership(configure: Configure) {
    let fixture = Fixture::start_with(LIMITED, TestCluster::builder().members(3), configure).await;
    let load = Load::new(&fixture, Form::Keyed, GRAINS).await;
    let is_change =
        |event: &ClusterEvent| matches!(event, ClusterEvent::TopologyUpdated(_) | ClusterEvent::Fenced { .. });
    let changes = || fixture.cluster.running().flat_map(TestNode::events).filter(is_change).count();
    let before = changes();
    let began = Instant::now();
    let outcomes = load.open_loop(3.0 * CAPACITY, sleep(2 * RAMP)).await;
    sleep(15 * SECOND).await;

    println!("{} changes of membership: {outcomes}", changes() - before);
    assert!(changes() == before && fixture.cluster.all_agree(), "{}", fixture.cluster.describe());
    for start in [began, began + RAMP] {
        assert!(outcomes.goodput(start, RAMP) >= 0.8 * CAPACITY, "goodput has collapsed");
    }
}
