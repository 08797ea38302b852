//! Background maintenance depends neither on the uptime of a member nor on page sizes, and does not stop silently.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use gristmill::{
    ClusterEvent, ClusterIdentity, Downing, FindError, GrainContext, GrainError, GrainStorage as _, Index, Record,
    State,
};
use gristmill_support::wait::poll;
use gristmill_testkit::TestCluster;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message as _};
use tokio::time::sleep;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::journal::{Batch, DAY, Fixture, HOUR, MINUTE, becomes};
use crate::scripted::{Fault, Scripted};
use crate::stored::GARBAGE;

#[tokio::test(start_paused = true)]
async fn old_answers_are_removed_despite_frequent_restarts() {
    let mut fixture = Fixture::start().await;
    assert_eq!(fixture.journal("alice").once("old").append(0).await, Ok(1));
    fixture.cluster.jump(DAY + HOUR);
    assert_eq!(fixture.journal("alice").once("new").append(1).await, Ok(2));
    let has_old = async |storage: &Scripted| storage.keys(b"A").await.iter().any(|key| key.ends_with(b"old"));
    for _ in 0..12 {
        fixture.cluster.shutdown(0).await.unwrap();
        fixture.cluster.restart(0).await;
        if !poll(5 * MINUTE, async || has_old(&fixture.storage).await, |has_old| !has_old).await {
            break;
        }
    }
    assert!(!has_old(&fixture.storage).await, "the answer is still stored after an hour");
    assert_eq!(fixture.journal("alice").once("new").append(1).await, Ok(2));
}

#[gristmill::grain]
trait Item {
    async fn price(&self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Shelf(State<u64>);

impl Item for Shelf {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn price(&self) -> Result<u64, GrainError> {
        Ok(*self.0)
    }
}

const PRICES: Index<ItemClient, u64, u64> = Index::new("prices", |price| Some(*price));

async fn start_with_index(storage: &Scripted) -> TestCluster {
    storage.start(Shelf::kind(Shelf::default).index(PRICES)).await
}

/// Counts the entries of an index over `states` states, of which those in `undecodable` do not decode.
async fn count_indexed(states: u64, undecodable: Range<u64>) -> Result<u64, FindError> {
    let storage = Scripted::new();
    for number in 0..states {
        let data = if undecodable.contains(&number) { GARBAGE } else { Bytes::from(number.encode_to_vec()) };
        let grain = ClusterIdentity::new("item", format!("{number:04}"));
        storage.backend.replace(&grain, None, Some(Record { version: 1, schema: 1, data })).await.unwrap();
    }
    start_with_index(&storage).await.member(0).context().find(PRICES).count().await
}

#[tokio::test(start_paused = true)]
async fn undecodable_last_state_does_not_block_an_index() {
    for good in [499, 500, 501] {
        assert_eq!(count_indexed(good + 1, good..good + 1).await, Ok(good));
    }
}

#[tokio::test(start_paused = true)]
async fn undecodable_pages_do_not_block_an_index() {
    assert_eq!(count_indexed(501, 0..500).await, Ok(1));
    assert_eq!(count_indexed(1_001, 500..1_000).await, Ok(501));
}

#[tokio::test(start_paused = true)]
async fn index_that_decodes_no_state_stays_incomplete() {
    for states in [1, 500, 501] {
        let count = count_indexed(states, 0..states).await;
        assert!(matches!(count, Err(FindError::Incomplete(_))), "{states} states: {count:?}");
    }
    assert_eq!(count_indexed(0, 0..0).await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn index_is_built_despite_frequent_restarts() {
    let storage = Scripted::new();
    let price = |price: u64| Some(Record { version: price, schema: 1, data: price.encode_to_vec().into() });
    let item = |number| ClusterIdentity::new("item", format!("{number:04}"));
    for number in 0..3_000 {
        storage.backend.replace(&item(number), None, price(1)).await.unwrap();
    }
    // No member lives long enough to write all entries.
    storage.delay_commits(Duration::from_secs(1));
    let mut cluster = start_with_index(&storage).await;
    for _ in 0..12 {
        sleep(Duration::from_secs(5)).await;
        cluster.crash(0).await;
        cluster.restart(0).await;
    }
    storage.fail_all(Fault::Unavailable, |commit| commit.rows.iter().any(|(key, _)| key.starts_with(b"I")));
    assert_eq!(cluster.member(0).context().find(PRICES).count().await, Ok(3_000));
}

fn has_reported_panic(cluster: &TestCluster) -> bool {
    let is_panic = |event: &_| matches!(event, ClusterEvent::PartFailed { reason, .. } if reason.contains("scripted"));
    cluster.running().any(|node| node.saw(is_panic))
}

/// A state whose decoder panics.
#[derive(Debug, Default)]
struct Explosive;

impl prost::Message for Explosive {
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn merge_field(&mut self, _: u32, _: WireType, _: &mut impl Buf, _: DecodeContext) -> Result<(), DecodeError> {
        panic!("scripted panic")
    }

    fn encoded_len(&self) -> usize {
        0
    }

    fn clear(&mut self) {}
}

async fn storage_with_one_item() -> Scripted {
    let storage = Scripted::new();
    let record = Record { version: 1, schema: 1, data: 7_u64.encode_to_vec().into() };
    storage.backend.replace(&ClusterIdentity::new("item", "vase"), None, Some(record)).await.unwrap();
    storage
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_index_builder_is_part_failed() {
    let index = Index::<ItemClient, Explosive, u64>::new("explosive", |_| None);
    let cluster = storage_with_one_item().await.start(Shelf::kind(Shelf::default).index(index)).await;
    becomes("PartFailed is published", true, async || has_reported_panic(&cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn index_build_is_retried_after_a_panic_of_the_backend() {
    let storage = storage_with_one_item().await;
    storage.panic_on_list("item");
    let cluster = start_with_index(&storage).await;
    let query = cluster.member(0).context().find(PRICES);
    sleep(MINUTE).await;
    assert!(query.count().await.is_err());
    storage.panic_on_list("another kind");
    becomes("the index is built", Ok(1), async || query.count().await).await;
}

/// A log that panics on the first warning about different settings, which a background task of the node writes.
struct BrokenLog;

impl Write for BrokenLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
        let is_warning = String::from_utf8_lossy(line).contains("has different settings");
        assert!(!is_warning || HAS_PANICKED.swap(true, Ordering::Relaxed), "scripted panic");
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_node_task_is_part_failed() {
    let _log = tracing_subscriber::fmt().with_env_filter("warn").with_writer(|| BrokenLog).set_default();
    let mut cluster = TestCluster::builder().start().await;
    cluster.add_member_with(|config| config.downing(Downing::Off)).await;
    becomes("PartFailed is published", true, async || has_reported_panic(&cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn sweeper_continues_after_a_panic_of_the_backend() {
    let fixture = Fixture::start().await;
    fixture.journal("alice").once("old").append(0).await.unwrap();
    fixture.journal("bob").post(Batch::new("bob", 0..1).at(fixture.now() + 7 * DAY)).await.unwrap();
    fixture.storage.fail_next(Fault::Panic, |commit| commit.rows.iter().any(|(key, _)| key.starts_with(b"A")));
    fixture.cluster.jump(DAY + HOUR);
    assert_eq!(poll(HOUR, async || fixture.storage.injected(), |panics| *panics > 0).await, 1);
    sleep(MINUTE).await;
    fixture.cluster.jump(7 * DAY);
    becomes("the scheduled call runs", 2, async || fixture.controls().attempts).await;
    assert!(!has_reported_panic(&fixture.cluster));
}
