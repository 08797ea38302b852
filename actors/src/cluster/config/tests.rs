use gristmill_core::gossip;
use gristmill_core::placement::{activations, pid_cache};
use gristmill_core::{Timestamp, admission};

use super::*;
use crate::node::Backlog;
use crate::{Call, Grain, GrainContext, GrainError, Reply};

#[derive(Default)]
struct Nothing;
impl Grain for Nothing {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

fn field(builder: ClusterConfigBuilder) -> &'static str {
    builder.build().expect_err("must be refused").field
}

#[test]
fn an_invalid_field_is_named() {
    let good = || ClusterConfig::builder("shop");
    assert!(good().build().is_ok());
    assert_eq!(field(ClusterConfig::builder("")), "name");
    assert_eq!(field(good().listen("nowhere")), "listen");
    assert_eq!(field(good().advertise("127.0.0.1")), "advertise");
    let error = good().seeds(["127.0.0.1:1", "127.0.0.1"]).build().unwrap_err().to_string();
    assert_eq!(error, r#"seeds is "127.0.0.1": it must be host:port, such as 127.0.0.1:7711"#);
    assert_eq!(field(good().kind(Kind::new("topic", Nothing::default))), "kind");
    assert_eq!(field(good().kind(Kind::new("a", Nothing::default)).kind(Kind::new("a", Nothing::default))), "kind");
    assert_eq!(field(good().request_timeout(Duration::ZERO)), "request_timeout");
    assert_eq!(field(good().idempotency_retention(Duration::ZERO)), "idempotency_retention");
}

#[test]
fn unreachable_addresses_are_rejected() {
    let secure = || ClusterConfig::builder("shop").secret("s3cret");
    for address in ["10.1.2.3:0", "0.0.0.0:7711", "tcp://0.0.0.0:7711", "[::]:7711", "https://shop:7711", "shop"] {
        assert_eq!(field(secure().advertise(address)), "advertise");
        assert_eq!(field(secure().seeds([address])), "seeds");
    }
}

#[test]
fn addresses_are_normalized() {
    let config = ClusterConfig::builder("shop")
        .listen(" [::1]:0\n")
        .advertise("tcp://localhost:7711")
        .seeds(["tcp://localhost:7711, localhost:7712,", ""])
        .build()
        .unwrap();
    assert_eq!((config.listen.as_str(), config.advertise), ("[::1]:0", Some("localhost:7711".into())));
    assert_eq!(format!("{:?}", config.provider), format!("{:?}", SeedNodes::new(["localhost:7711", "localhost:7712"])));
}

#[test]
fn a_blank_secret_is_refused() {
    assert_eq!(field(ClusterConfig::builder("shop").secret("\n")), "secret");
    assert_eq!(field(ClusterConfig::builder("shop").listen("0.0.0.0:0").secret(" \r\n")), "secret");
}

#[test]
fn off_loopback_a_secret_is_required() {
    let open = || ClusterConfig::builder("shop").listen("0.0.0.0:0");
    assert_eq!(field(open()), "secret");
    assert!(open().insecure().build().is_ok());
    assert!(open().secret("s3cret").build().is_ok());
    assert_eq!(field(open().secret("")), "secret");
    assert_eq!(field(ClusterConfig::builder("shop").advertise("10.1.2.3:70")), "secret");
    assert!(ClusterConfig::builder("shop").listen("[::1]:0").build().is_ok());
}

/// Parses the numbers in a table cell: "16 MiB, 8,192" has two.
fn numbers(cell: &str) -> Vec<u64> {
    let words: Vec<&str> = cell.split_whitespace().map(|word| word.trim_end_matches([',', ';'])).collect();
    let number = |(at, word): (usize, &&str)| {
        let unit = match words.get(at + 1) {
            Some(&"KiB") => 1024,
            Some(&"MiB") => 1024 * 1024,
            _ => 1,
        };
        word.replace(',', "").parse::<u64>().ok().map(|number| number * unit)
    };
    words.iter().enumerate().filter_map(number).collect()
}

#[test]
fn documented_limits_match_the_code() {
    use gristmill_core::topic::live;
    use gristmill_core::transaction::job;

    let config = ClusterConfig::builder("shop").kind(Kind::new("nothing", Nothing::default)).build().unwrap();
    let transport = &config.transport;
    let topics = crate::system::topic::CONFIG;
    let activations = activations::Config::lan();
    let lookups = pid_cache::Config::default();
    let [changes, turns, bytes, calls, key, window_size] = {
        use gristmill_core::transaction::{MAX_BYTES, MAX_CALLS, MAX_CHANGES, MAX_KEY_BYTES, MAX_TURNS, MAX_WINDOW};
        [MAX_CHANGES, MAX_TURNS, MAX_BYTES, MAX_CALLS, MAX_KEY_BYTES, MAX_WINDOW]
    };
    let idle_window = admission::Admission::<()>::default().report(Timestamp::from_millis(0)).window;
    let expected: [(&str, &[usize]); 29] = [
        ("a grain's mailbox", &[config.kinds[0].settings().mailbox]),
        ("work that uses the storage backend", &[admission::TARGET.as_millis() as usize, idle_window]),
        ("calls in flight on one connection", &[transport.window]),
        ("bytes and frames queued on one connection", &[transport.queue_bytes, transport.queue_frames]),
        ("a frame", &[transport.frame_limit]),
        ("a peer that accepts no data", &[usize::try_from(transport.stall_timeout.as_secs()).unwrap()]),
        ("inbound handshakes", &[transport.max_handshakes, transport.max_connections]),
        ("messages from peers queued", &[crate::node::MAX_PEER_MESSAGES]),
        ("messages waiting on one node", &[Backlog::MESSAGES, Backlog::BYTES]),
        ("activations of one node", &[activations.max_activations, activations.max_waiters]),
        ("lookups in flight", &[lookups.max_lookups, lookups.max_waiters]),
        ("the state of a grain", &[config.settings.max_state_size]),
        ("turns of a grain that wait", &[turns, gristmill_core::transaction::MAX_ROWS, bytes]),
        ("durable calls sent by one turn", &[calls, crate::grain::durable::outgoing::MAX_CALL_BYTES, key]),
        ("rows and statements of a turn", &[changes, bytes, crate::grain::durable::rows::MAX_ROW_KEY_BYTES]),
        ("grains on a page", &[crate::persistence::query::MAX_PAGE_SIZE]),
        ("durable calls that wait", &[window_size]),
        ("streams that a member serves", &[crate::grain::stream::MAX_STREAMS, transport.window / 4 * 3]),
        ("jobs of a grain", &[job::MAX_JOBS, job::MAX_STEPS as usize, job::MAX_JOURNAL_BYTES]),
        ("nested jobs", &[job::MAX_JOBS, gristmill_core::work::concurrency::MAX_TOTAL_JOBS]),
        ("the metadata of a call", &[crate::call::metadata::MAX_METADATA_BYTES]),
        ("PID cache", &[config.settings.pid_cache.get()]),
        (
            "subscribers, publications",
            &[topics.max_subscribers, topics.max_publications, crate::system::topic::MAX_BYTES],
        ),
        ("messages of a typed topic in memory", &[live::MAX_MESSAGES, live::MAX_BYTES]),
        ("messages in a stream of an untyped topic", &[crate::system::topic::SUBSCRIBER_BUFFER]),
        ("events that a subscriber", &[DEFAULT_EVENT_BUFFER]),
        ("known members", &[config.settings.timing.membership.max_members]),
        (
            "keys of a member in gossip",
            &[
                gossip::Gossip::MAX_KEYS,
                gossip::GossipValue::MAX_BYTES,
                config.settings.timing.gossip.max_bytes_per_message,
            ],
        ),
        ("updates that a gossip subscriber", &[crate::system::gossip::UPDATE_BUFFER]),
    ];
    let document = include_str!("../../../configuration.md");
    let (_, bounds) = document.split_once("## Limits").unwrap();
    let rows: Vec<&str> = bounds.lines().skip(4).take_while(|line| line.starts_with("| ")).collect();
    assert_eq!(rows.len(), expected.len());
    for (row, (what, values)) in rows.into_iter().zip(expected) {
        let mut cells = row.split('|').skip(1).map(str::trim);
        let name = cells.next().unwrap();
        let bound = cells.next().unwrap();
        assert!(name.starts_with(what), "{name} instead of {what}");
        assert_eq!(numbers(bound), values.iter().map(|value| *value as u64).collect::<Vec<_>>(), "{name}");
    }
}
