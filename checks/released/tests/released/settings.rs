//! Every setting with its default. Literals name all fields: none was added, and none has another type.

use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::Arc;
use std::time::Duration;

use gristmill::timing::{GossipConfig, MembershipConfig, RetryPolicy};
use gristmill::{
    ClusterActor, ClusterConfig, ClusterConfigBuilder, ConfigError, Downing, EventStream, MemoryNetwork, MemoryStorage,
    OnEviction, SeedNodes, Shutdown, Timing, TransportConfig,
};
use gristmill_testkit::Probe;

const fn milliseconds(number: u64) -> Duration {
    Duration::from_millis(number)
}

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

#[test]
fn timings_have_their_defaults() {
    let membership: MembershipConfig = MembershipConfig {
        downing: Downing::KeepMajority,
        probe_interval: seconds(1),
        probe_timeout: milliseconds(500),
        indirect_probes: 3,
        suspicion_multiplier: 4,
        suspicion_stretch: 6,
        isolated_after: seconds(5),
        halt_at_one_in: 3,
        halt_above: 3,
        gossip_interval: milliseconds(200),
        gossip_fanout: 3,
        retransmit_multiplier: 4,
        max_updates_per_message: 32,
        sync_interval: seconds(1),
        quarantine_ttl: seconds(60),
        topology_window: milliseconds(100),
        join_retry_min: milliseconds(100),
        join_retry_max: seconds(2),
        join_timeout: seconds(10),
        form_after: seconds(5),
        contact_interval: milliseconds(500),
        leave_linger: seconds(1),
        max_quarantined: 1024,
        max_members: 10_000,
    };
    assert_eq!(membership, MembershipConfig::lan());
    let gossip: GossipConfig = GossipConfig {
        interval: milliseconds(300),
        fanout: NonZeroUsize::new(3).unwrap(),
        request_timeout: milliseconds(500),
        max_entries_per_message: NonZeroUsize::new(1_000).unwrap(),
        max_bytes_per_message: 256 * 1024,
        full_state_interval: seconds(5),
    };
    assert_eq!(gossip, GossipConfig::lan());
    let retry: RetryPolicy = RetryPolicy { min: milliseconds(50), max: seconds(2) };
    assert_eq!(retry, RetryPolicy::lan());
    let timing: Timing = Timing { membership, gossip, retry, rediscovery: seconds(5), sweep: seconds(5) };
    assert_eq!(format!("{timing:?}"), format!("{:?}", Timing::lan()));

    let fast: Timing = Timing::fast_lan();
    let membership = MembershipConfig {
        probe_interval: milliseconds(300),
        probe_timeout: milliseconds(150),
        isolated_after: milliseconds(1500),
        gossip_interval: milliseconds(100),
        sync_interval: milliseconds(500),
        ..MembershipConfig::lan()
    };
    assert_eq!(membership, MembershipConfig::fast_lan());
    assert_eq!((fast.membership, fast.sweep), (membership, seconds(5)));
    let test: Timing = Timing::test();
    assert_eq!(test.membership, MembershipConfig::test());
    assert_eq!((test.gossip, test.retry), (GossipConfig::test(), RetryPolicy::test()));
}

#[test]
fn connections_have_their_defaults() {
    let transport: TransportConfig = TransportConfig {
        frame_limit: 16 << 20,
        queue_frames: 8192,
        queue_bytes: 16 << 20,
        window: 16 << 10,
        stall_timeout: seconds(10),
        handshake_timeout: seconds(5),
        max_handshakes: 512,
        max_connections: 16 << 10,
        linger: seconds(1),
        sweep_interval: milliseconds(10),
    };
    assert_eq!(transport, TransportConfig::lan());
    assert!(transport.validate().is_ok() && TransportConfig::test().validate().is_ok());
    assert!(TransportConfig { window: 0, ..transport }.validate().is_err());
}

#[test]
fn invalid_timings_are_refused() {
    assert!(MembershipConfig::lan().validate().is_ok());
    assert!(MembershipConfig { gossip_fanout: 0, ..MembershipConfig::lan() }.validate().is_err());
    assert!(GossipConfig::lan().validate().is_ok());
    assert!(GossipConfig { interval: Duration::ZERO, ..GossipConfig::lan() }.validate().is_err());
    assert!(RetryPolicy::lan().validate().is_ok());
    assert!(RetryPolicy { min: Duration::ZERO, ..RetryPolicy::lan() }.validate().is_err());
}

#[tokio::test]
async fn every_setting_of_a_node_can_be_set() {
    let network = MemoryNetwork::new();
    let builder: ClusterConfigBuilder = ClusterConfig::builder("shop")
        .listen(String::from("one:7711"))
        .advertise("one:7711")
        .seeds(["one:7711", "two:7711"])
        .provider(SeedNodes::new(["one:7711"]))
        .kind(Probe::new().kind("echo"))
        .weight(NonZeroU32::new(2).unwrap())
        .secret("secret")
        .secret(b"secret")
        .insecure()
        .timing(Timing::test())
        .downing(Downing::Off)
        .downing(Downing::default())
        .on_eviction(OnEviction::Rejoin)
        .on_eviction(OnEviction::default())
        .transport(TransportConfig::test())
        .request_timeout(seconds(3))
        .pid_cache(NonZeroUsize::MIN)
        .storage(MemoryStorage::new())
        .event_buffer(NonZeroUsize::new(64).unwrap())
        .metrics(true)
        .network(Arc::new(network.host("one")));
    let config: ClusterConfig = builder.build().unwrap();
    let _events: EventStream = config.events();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    assert_eq!(context.address().as_str(), "one:7711");
    assert_eq!(context.topology().members()[0].weight.get(), 2);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

#[test]
fn an_invalid_setting_is_named() {
    let error: ConfigError = ClusterConfig::builder("").build().unwrap_err();
    let (field, value, _rule): (&'static str, String, &'static str) = (error.field, error.value, error.rule);
    assert_eq!((field, &*value), ("name", ""));
    let open = ClusterConfig::builder("shop").listen("0.0.0.0:7711");
    assert_eq!(open.clone().build().unwrap_err().field, "secret");
    assert!(open.clone().insecure().build().is_ok() && open.secret("secret").build().is_ok());
}

#[test]
fn a_choice_has_only_these_values() {
    match Downing::default() {
        Downing::KeepMajority | Downing::Off => {}
    }
    assert!(matches!(OnEviction::default(), OnEviction::Stop));
}
