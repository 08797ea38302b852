//! A configuration that cannot work is rejected, and one that works only in part logs a warning.

use std::num::NonZeroUsize;
use std::time::Duration;

use gristmill::discovery::SeedNodes;
use gristmill::durable::Job;
use gristmill::query::Index;
use gristmill::{
    Call, ClusterConfig, ClusterConfigBuilder, Downing, Grain, GrainContext, GrainError, Kind, MemoryStorage, Reply,
    Timing, TransportConfig,
};
use gristmill_support::log::{capture_log, take_log};
use gristmill_testkit::{TestCluster, World};
use serde::{Deserialize, Serialize};

use crate::harness::{SECOND, run_with};

struct Nothing;

impl Grain for Nothing {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Busy {
    count: u32,
}

#[gristmill::grain]
impl Busy {
    #[call(write_behind)]
    fn add(&mut self) {
        self.count += 1;
    }

    async fn rest(job: &Job<Self>) {
        job.update("reset", |busy, _| busy.count = 0).await;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Indexed {
    count: u64,
}

#[gristmill::grain]
impl Indexed {
    const BY_COUNT: Index<IndexedClient, Self, u64> = Index::new("by_count", |indexed| Some(indexed.count));

    fn count(&self) -> u64 {
        self.count
    }
}

fn kind(name: &str) -> Kind {
    Kind::new(name.to_owned(), || Nothing)
}

fn node() -> ClusterConfigBuilder {
    ClusterConfig::builder("shop").insecure()
}

fn stored() -> ClusterConfigBuilder {
    node().storage(MemoryStorage::default())
}

fn with_kinds(builder: ClusterConfigBuilder, count: usize) -> ClusterConfigBuilder {
    (0..count).fold(builder, |builder, number| builder.kind(kind(&format!("kind-{number:04}"))))
}

fn small_frames() -> ClusterConfigBuilder {
    node().transport(TransportConfig { frame_limit: 4_096, ..TransportConfig::lan() })
}

fn warnings(builder: ClusterConfigBuilder) -> String {
    capture_log();
    take_log();
    builder.build().unwrap();
    take_log()
}

#[tokio::test(start_paused = true)]
async fn kinds_of_the_library_are_rejected() {
    let cluster = TestCluster::builder().members(1).configure(ClusterConfigBuilder::witness).start().await;
    let topology = cluster.member(0).context().topology();
    let hosted = topology.members()[0].kinds.iter().map(gristmill_core::KindName::as_str);
    for name in hosted.chain(["gristmill/drained", "gristmill/index/a/b"]) {
        let error = node().kind(kind(name)).build().expect_err(name);
        assert!(error.rule.contains("reserved"), "{error}");
    }
    assert!(warnings(node().kind(kind("gristmill"))).contains("reserved"));
    let indexed = stored().kind(Kind::of::<Indexed>()).kind(kind("gristmill"));
    assert!(indexed.build().unwrap_err().rule.contains("reserved"));
    node().kind(kind("gristmill-shop")).build().unwrap();
}

#[test]
fn kind_that_cannot_be_called_is_rejected() {
    assert_eq!(node().kind(kind("a\0b")).build().unwrap_err().field, "kind");
}

#[test]
fn event_buffer_that_cannot_be_allocated_is_rejected() {
    assert_eq!(node().event_buffer(NonZeroUsize::MAX).build().unwrap_err().field, "event_buffer");
}

#[test]
fn member_that_peers_refuse_may_only_run_alone() {
    let cases = [
        ("kind", with_kinds(stored(), 1_023)),
        ("transport", with_kinds(small_frames(), 400)),
        ("advertise", node().advertise(format!("{}:7711", "a".repeat(508)))),
    ];
    for (field, builder) in cases {
        let error = builder.clone().seeds(["other:7711"]).build().expect_err(field);
        assert_eq!(error.field, field);
        assert_eq!(builder.clone().provider(SeedNodes::new(["other:7711"])).build().expect_err(field).field, field);
        builder.clone().storage(MemoryStorage::default()).witness().build().expect_err(field);
        assert!(warnings(builder.listen("me:7711").seeds(["me:7711"])).contains(error.rule));
    }
}

#[test]
fn unlimited_gossip_timeout_causes_no_panic() {
    let configure = |config: ClusterConfigBuilder| {
        let mut timing = Timing::lan();
        timing.gossip.request_timeout = Duration::MAX;
        config.timing(timing)
    };
    // A panic of any task fails the run.
    run_with(
        || World::builder().configure(configure),
        async |world| {
            world.start(2, [kind("a")]).await;
            tokio::time::sleep(SECOND).await;
        },
    );
}

#[test]
fn most_kinds_of_the_last_release_still_build() {
    for (builder, most, with_markers) in
        [(node(), 1_023, 1_020), (stored(), 1_022, 1_017), (stored().witness(), 1_021, 1_016)]
    {
        let log = |count| warnings(with_kinds(builder.clone().seeds(["other:7711"]), count));
        assert!(log(most).contains("no room"));
        assert!(log(with_markers + 1).contains("no room"));
        assert_eq!(log(with_markers), "");
    }
}

#[test]
fn setting_that_is_ignored_or_harmful_is_named() {
    let mut timing = Timing::lan();
    timing.membership.downing = Downing::Off;
    let hosting = |kind| node().kind(kind);
    let cases = [
        ("timing.membership.downing", node().timing(timing)),
        ("intercept", node().intercept(|_| Ok(()))),
        ("seeds", node().seeds(["a:1"]).seeds(["b:1"])),
        ("advertise", node().advertise("me:7711")),
        ("max_bytes_per_message", small_frames()),
        ("max_connections", node().transport(TransportConfig { max_connections: 1, ..TransportConfig::lan() })),
        ("idempotency_retention", stored().idempotency_retention(SECOND)),
        ("step_timeout", hosting(kind("a").step_timeout(SECOND))),
        ("max_concurrent_jobs", hosting(kind("a").max_concurrent_jobs(NonZeroUsize::MIN))),
        ("hold_diverged_jobs", hosting(kind("a").hold_diverged_jobs(true))),
        ("create_on_read", hosting(kind("a").create_on_read(false))),
        ("write_behind_delay", hosting(kind("a").write_behind_delay(SECOND))),
        ("step_timeout is zero", stored().kind(Kind::of::<Busy>().step_timeout(Duration::ZERO))),
        ("turn_timeout", hosting(kind("a").turn_timeout(Duration::ZERO))),
        ("activation_timeout", hosting(kind("a").activation_timeout(Duration::ZERO))),
    ];
    for (setting, builder) in cases {
        let log = warnings(builder);
        assert!(log.contains(setting) && log.lines().count() == 1, "{setting}: {log}");
    }
}

#[test]
fn settings_that_take_effect_cause_no_warning() {
    let kind = Kind::of::<Busy>().write_behind_delay(SECOND).step_timeout(SECOND).hold_diverged_jobs(true);
    let builder = stored().kind(kind).intercept(|_| Ok(())).downing(Downing::Off);
    assert_eq!(warnings(builder.listen("0.0.0.0:7711").advertise("me:7711").seeds(["other:7711"])), "");
}

#[test]
fn budget_in_mebibytes_is_a_warning() {
    assert!(warnings(stored().memory_budget(256)).contains("pass it in bytes"));
}
