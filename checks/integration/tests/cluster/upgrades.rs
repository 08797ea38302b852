//! Rolling upgrades that change secrets, certificates, settings and schemas.
#![cfg_attr(not(unix), allow(unused_imports, reason = "the test with processes needs signals"))]

use std::fs;
use std::path::Path;
use std::time::Duration;

use gristmill::{
    Certificates, ClusterConfigBuilder, ClusterContext, ClusterEvent, GrainContext, GrainError, Kind, SqliteStorage,
    State, TransportConfig,
};
use gristmill_testkit::{ProcessCluster, TestCluster};
use tokio::time::{sleep, timeout};

#[gristmill::grain]
trait Counter {
    async fn add(&mut self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Sum<const SCHEMA: u32, const READS: u32>(State<u64, SCHEMA, READS>);

impl<const SCHEMA: u32, const READS: u32> Counter for Sum<SCHEMA, READS> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self) -> Result<u64, GrainError> {
        self.0.save(|sum| *sum += 1).await?;
        Ok(*self.0)
    }
}

fn counter<const SCHEMA: u32, const READS: u32>() -> Kind {
    Sum::<SCHEMA, READS>::kind(Sum::default)
}

type Program<'a> = &'a dyn Fn(ClusterConfigBuilder) -> ClusterConfigBuilder;

/// Rolls three members through each configuration in turn, and calls all grains after each step.
async fn roll(programs: &[Program<'_>]) -> TestCluster {
    let mut cluster = TestCluster::builder().members(0).start().await;
    for (program, sum) in programs.iter().flat_map(|program| [program; 3]).zip(1..) {
        let newest = cluster.add_member_with(program).await;
        if let Some(oldest) = newest.checked_sub(3) {
            cluster.shutdown(oldest).await.unwrap();
        }
        cluster.eventually("all agree", TestCluster::all_agree).await;
        for name in 0..30 {
            assert_eq!(CounterClient::new(cluster.member(newest).context(), name.to_string()).add().await, Ok(sum));
        }
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn credentials_rotate_in_two_rolling_restarts() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../transport/tests/certificates");
    let certificates = || Certificates::new(folder, "shop.internal");
    let member = |config: ClusterConfigBuilder| config.kind(counter::<1, 1>());
    roll(&[
        &|config| member(config).secret("old"),
        &|config| member(config).secret("new").former_secret("old").require_encryption(),
        &|config| member(config).secret("new"),
        &|config| member(config).secret("new").certificates(certificates()),
        &|config| member(config).certificates(certificates()),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn two_phase_schema_upgrade_fails_no_call() {
    let reads = |config: ClusterConfigBuilder| config.kind(counter::<1, 2>());
    let old = |config: ClusterConfigBuilder| config.kind(counter::<1, 1>());
    let mut cluster = roll(&[&old, &reads, &|config| config.kind(counter::<2, 2>()), &reads]).await;
    let last = cluster.add_member_with(old).await;
    for node in last - 3..last {
        cluster.shutdown(node).await.unwrap();
    }
    let error = CounterClient::new(cluster.member(last).context(), "0").add().await.unwrap_err();
    assert!(error.to_string().contains("the state has schema 2"), "the stored schema was downgraded: {error}");
}

#[tokio::test(start_paused = true)]
async fn settings_mismatch_is_reported_while_it_lasts() {
    let mut cluster = TestCluster::builder().start().await;
    let config = gristmill::ClusterConfig::builder("test").timing(gristmill::Timing::test()).listen("other:0");
    let config = config.network(std::sync::Arc::new(cluster.network().host("other")));
    let config = config.transport(TransportConfig { window: 7, ..TransportConfig::lan() });
    let config = config.seeds([cluster.member(0).context().address().clone()]).build().unwrap();
    let health = config.health();
    let mut events = config.events();
    let _other = gristmill::ClusterActor::start_member(config).await.unwrap();
    let member = cluster.member(0).id();
    let differences = "window is 16384 there and 7 here".to_owned();
    let warning = format!("{}: {differences}", cluster.member(0).context().address());
    cluster.eventually("the warning appears", |_| health.warnings() == [&*warning]).await;
    assert_eq!(health.ready(), Ok(()));
    let event = ClusterEvent::OtherSettings { member, differences };
    while timeout(Duration::ZERO, events.next()).await.unwrap().unwrap() != event {}
    cluster.shutdown(0).await.unwrap();
    cluster.eventually("the warning is cleared", |_| health.warnings().is_empty()).await;
}

/// Runs in each member process, and creates a file in `settled/` once the member counts all three for the majority.
#[cfg(unix)]
async fn report_settled(context: ClusterContext, folder: &Path) {
    while !context.metrics().is_ok_and(|metrics| metrics.settled_members == 3) {
        sleep(Duration::from_millis(10)).await;
    }
    let folder = folder.join("settled");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(std::process::id().to_string()), "").unwrap();
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "drill"]
async fn state_survives_stall_shutdown_and_kill() {
    let configure = async |config: ClusterConfigBuilder, folder: &Path| {
        config.kind(counter::<1, 1>()).storage(SqliteStorage::open(folder.join("state")).unwrap())
    };
    let mut cluster = ProcessCluster::start_with(3, configure, report_settled).await;
    // A stall before all members have settled may leave the other two without a majority.
    let all_settled = async {
        while fs::read_dir(cluster.folder().join("settled")).map_or(0, Iterator::count) < 3 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), all_settled).await.expect("the members have not settled");
    let counter = CounterClient::new(cluster.context(), "a").deadline(Duration::from_secs(60));
    assert_eq!(counter.add().await, Ok(1));
    let stalled = cluster.owner(("counter", "a"));
    cluster.stall(stalled);
    cluster.gone(stalled).await;
    cluster.resume(stalled);
    assert_eq!(counter.once("2").add().await, Ok(2));
    cluster.restart(stalled).await;
    cluster.shutdown(cluster.owner(("counter", "a"))).await;
    assert_eq!(counter.once("3").add().await, Ok(3));
    cluster.kill_all();
    cluster.restart(0).await;
    assert_eq!(counter.once("4").add().await, Ok(4));
    let folder = cluster.folder().to_owned();
    drop(cluster);
    assert!(!folder.exists());
}
