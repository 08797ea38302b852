//! Streaming replies and `View::changes`.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use gristmill::calls::{Refusal, ReplyStream};
use gristmill::network::TransportConfig;
use gristmill::storage::StorageError;
use gristmill::{CallError, ErrorCode, Kind, RequestError, View};
use gristmill_testkit::storage::StorageOperation;
use gristmill_testkit::{TestCluster, TestClusterBuilder};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::{SECOND, becomes, builder, deploy, failure};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Feed {
    value: u64,
    #[serde(skip)]
    draft: u64,
}

/// The number of items that `count` has produced. Each of its open streams holds a reference.
type Produced = Arc<AtomicUsize>;

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("{0} is too many")]
struct TooMany(u64);

#[gristmill::grain]
impl Feed {
    fn set(&mut self, value: u64) -> Result<(), TooMany> {
        self.value = value;
        if value < 1_000_000 { Ok(()) } else { Err(TooMany(value)) }
    }

    fn draft(&mut self, draft: u64) {
        self.draft = draft;
    }

    async fn hang(&mut self) {
        sleep(60 * SECOND).await;
    }

    fn watch(&self, view: &View<Self>) -> impl Stream<Item = (u64, u64)> {
        view.changes().map(|feed| (feed.value, feed.draft))
    }

    /// The value is 1 while the reader is present.
    fn attend(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.track_presence(view.me().set(1), view.me().set(0));
        stream::pending()
    }

    fn count(&self, produced: &Produced, end: u64, padding: usize) -> impl Stream<Item = (u64, String)> {
        let open = Arc::clone(produced);
        stream::iter(0..end).map(move |number| {
            open.fetch_add(1, SeqCst);
            (number + self.value, "x".repeat(padding))
        })
    }

    async fn slowly(&self, delay: Duration, end: u64) -> Result<impl Stream<Item = Result<u64, TooMany>>, TooMany> {
        sleep(delay).await;
        let item = async |number| {
            sleep(20 * SECOND).await;
            assert_ne!(self.value, 13, "told to panic");
            if number == 2 { Err(TooMany(number)) } else { Ok(number) }
        };
        if end > 9 { Err(TooMany(end)) } else { Ok(stream::iter(0..end).then(item)) }
    }

    fn relay(&self, view: &View<Self>, of: String) -> impl Stream<Item = Result<u64, CallError>> {
        let other = FeedClient::new(view, of);
        stream::repeat(other).then(async |other| {
            sleep(20 * SECOND).await;
            other.value().await
        })
    }

    fn value(&self) -> u64 {
        self.value
    }
}

/// Member 1 hosts the grain, and member 0 reads.
async fn start(builder: TestClusterBuilder) -> (TestCluster, FeedClient, Produced) {
    let mut cluster = builder.start().await;
    let produced = Produced::default();
    deploy(&mut cluster, Kind::with::<Feed>(Arc::clone(&produced)).idle_after(20 * SECOND)).await;
    let feed = FeedClient::new(cluster.member(0).context(), "a");
    feed.value().await.unwrap();
    (cluster, feed, produced)
}

async fn assert_interrupted<T, E>(stream: &mut ReplyStream<T, E>)
where
    T: Serialize + for<'a> Deserialize<'a> + Send + std::fmt::Debug + 'static,
    E: Refusal + std::fmt::Debug,
{
    let last = stream.next().await;
    assert!(matches!(last, Some(Err(CallError::Failed(RequestError::StreamInterrupted { .. })))), "{last:?}");
    assert!(stream.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn items_arrive_in_order_and_the_stream_ends() {
    let (cluster, remote, produced) = start(builder()).await;
    let closed = Arc::strong_count(&produced);
    for feed in [remote, FeedClient::new(cluster.member(1).context(), "a")] {
        let items: Vec<_> = feed.count(5_000, 0).await.unwrap().map(|item| item.unwrap().0).collect().await;
        assert!(items.into_iter().eq(0..5_000));
        assert_eq!(feed.count(0, 0).await.unwrap().next().await, None);
    }
    assert_eq!(Arc::strong_count(&produced), closed);
}

#[tokio::test(start_paused = true)]
async fn lost_batches_leave_no_gap_and_no_duplicate() {
    let (cluster, feed, _) = start(builder()).await;
    let mut stream = feed.count(50_000, 0).await.unwrap();
    for number in 0..50_000 {
        if number % 4_099 == 0 {
            // The pull that the last batch has triggered is then in flight.
            tokio::task::yield_now().await;
            cluster.network().reset();
        }
        assert_eq!(stream.next().await.unwrap().unwrap().0, number);
    }
    assert_eq!(stream.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_covers_only_the_opening() {
    let (_cluster, feed, _) = start(builder()).await;
    let late = feed.slowly(2 * SECOND, 2).deadline(SECOND).await;
    assert!(matches!(late, Err(CallError::Failed(RequestError::DeadlineExceeded { .. }))), "{late:?}");
    let stream = feed.slowly(SECOND / 2, 2).deadline(SECOND).await.unwrap();
    assert_eq!(stream.collect::<Vec<_>>().await, [Ok(0), Ok(1)]);
    let mut calling = feed.relay("b".into()).deadline(SECOND).await.unwrap();
    assert_eq!(calling.next().await, Some(Ok(0)), "its calls do not inherit the deadline");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_or_a_panic_is_the_last_item() {
    let (_cluster, feed, _) = start(builder()).await;
    assert_eq!(feed.slowly(Duration::ZERO, 10).await.unwrap_err(), CallError::Refused(TooMany(10)));
    let stream = feed.slowly(Duration::ZERO, 9).await.unwrap();
    assert_eq!(stream.collect::<Vec<_>>().await, [Ok(0), Ok(1), Err(CallError::Refused(TooMany(2)))]);
    feed.set(13).await.unwrap();
    let mut stream = feed.slowly(Duration::ZERO, 9).await.unwrap();
    failure(stream.next().await.unwrap(), ErrorCode::Panicked);
    assert_eq!((stream.next().await, feed.value().await), (None, Ok(13)));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_reader_costs_four_batches_and_delays_no_call() {
    let (_cluster, feed, produced) = start(builder()).await;
    let closed = Arc::strong_count(&produced);
    for (padding, batch) in [(0, 4_096), (8 * 1_024, 8)] {
        // The last pull of the previous stream may still be in flight.
        becomes(async || Arc::strong_count(&produced), closed).await;
        produced.store(0, SeqCst);
        let mut stream = feed.count(u64::MAX, padding).await.unwrap();
        stream.next().await.unwrap().unwrap();
        // Longer than the expiry of a stream, and than the idle timeout.
        sleep(100 * SECOND).await;
        assert_eq!(produced.load(SeqCst), 4 * batch);
        assert_eq!((feed.set(0).await, feed.value().await), (Ok(()), Ok(0)));
        for number in 1..6 * batch {
            assert_eq!(stream.next().await.unwrap().unwrap().0, number as u64);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_or_vanished_reader_frees_its_stream() {
    let (mut cluster, feed, produced) = start(builder()).await;
    let closed = Arc::strong_count(&produced);
    let stream = feed.count(u64::MAX, 0).await.unwrap();
    assert_eq!(Arc::strong_count(&produced), closed + 1);
    drop(stream);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&produced), closed);

    let client = cluster.add_client().await;
    let _stream = FeedClient::new(cluster.member(client).context(), "a").count(u64::MAX, 0).await.unwrap();
    cluster.crash(client).await;
    sleep(25 * SECOND).await;
    assert_eq!(Arc::strong_count(&produced), closed + 1);
    sleep(10 * SECOND).await;
    assert_eq!(Arc::strong_count(&produced), closed);
}

#[tokio::test(start_paused = true)]
async fn presence_ends_within_four_seconds_of_a_client_crash() {
    let (mut cluster, feed, _) = start(builder()).await;
    let client = cluster.add_client().await;
    let _stream = FeedClient::new(cluster.member(client).context(), "a").attend().await.unwrap();
    sleep(SECOND / 2).await;
    cluster.crash(client).await;
    sleep(3 * SECOND / 2).await;
    assert_eq!(feed.value().await, Ok(1));
    sleep(5 * SECOND / 2).await;
    assert_eq!(feed.value().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_loses_only_its_stream_with_presence() {
    let (mut cluster, feed, produced) = start(builder()).await;
    let closed = Arc::strong_count(&produced);
    let client = cluster.add_client().await;
    let reader = FeedClient::new(cluster.member(client).context(), "a");
    let _with_presence = reader.attend().await.unwrap();
    let _ordinary = reader.count(u64::MAX, 0).await.unwrap();
    sleep(SECOND / 2).await;
    cluster.stall(client);
    sleep(6 * SECOND).await;
    assert_eq!(feed.value().await, Ok(1));
    sleep(3 * SECOND).await;
    assert_eq!(feed.value().await, Ok(0));
    sleep(15 * SECOND).await;
    assert_eq!(Arc::strong_count(&produced), closed + 1);
}

#[tokio::test(start_paused = true)]
async fn changes_yields_the_current_state_and_then_later_ones() {
    let (_cluster, feed, _) = start(builder()).await;
    feed.set(1).await.unwrap();
    let mut stream = feed.watch().await.unwrap();
    assert_eq!(stream.next().await, Some(Ok((1, 0))));
    feed.set(1_000_000).await.unwrap_err();
    assert!(timeout(100 * SECOND, stream.next()).await.is_err(), "a refusal changes nothing");
    feed.draft(7).await.unwrap();
    assert_eq!(stream.next().await, Some(Ok((1, 7))));
    feed.set(2).await.unwrap();
    assert_eq!(stream.next().await, Some(Ok((2, 7))), "a grain with a stream is not idle");
    drop(stream);
    sleep(60 * SECOND).await;
    assert_eq!(feed.watch().await.unwrap().next().await, Some(Ok((2, 0))));
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_of_changes_skips_to_the_newest() {
    let (_cluster, feed, _) = start(builder()).await;
    let mut stream = feed.watch().await.unwrap();
    for draft in 1..=3_000 {
        feed.draft(draft).await.unwrap();
    }
    let mut seen = Vec::new();
    while seen.last() != Some(&3_000) {
        seen.push(stream.next().await.unwrap().unwrap().1);
    }
    assert!(seen.len() < 1_100 && seen.is_sorted_by(|one, other| one < other), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn changes_never_shows_a_state_whose_commit_fails() {
    let (cluster, feed, _) = start(builder()).await;
    let mut stream = feed.watch().await.unwrap();
    assert_eq!(stream.next().await, Some(Ok((0, 0))));
    cluster.storage().before(async |operation| match operation {
        StorageOperation::Commit(commit) if commit.state.as_ref().is_some_and(|state| state.grain.kind == "feed") => {
            sleep(SECOND).await;
            Err(StorageError::Failed("injected".into()))
        }
        _ => Ok(()),
    });
    let (set, drafted) = tokio::join!(feed.set(1), feed.draft(1));
    assert!(set.is_err() && drafted.is_err());
    assert_interrupted(&mut stream).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_opens_and_runs_while_a_change_hangs() {
    let (_cluster, feed, _) = start(builder()).await;
    let hanging = tokio::spawn(feed.hang().deadline(100 * SECOND));
    sleep(SECOND).await;
    assert_eq!(feed.count(3_000, 0).await.unwrap().count().await, 3_000);
    assert!(!hanging.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_move_or_a_crash_interrupts_and_does_not_wait() {
    let (mut cluster, feed, produced) = start(builder()).await;
    let mut idle = feed.watch().await.unwrap();
    let mut stopped = feed.count(u64::MAX, 0).await.unwrap();
    idle.next().await.unwrap().unwrap();
    let begin = Instant::now();
    deploy(&mut cluster, Kind::with::<Feed>(Arc::clone(&produced))).await;
    assert_interrupted(&mut idle).await;
    assert!(begin.elapsed() < 10 * SECOND, "the move has waited for a pull");
    let end = (&mut stopped).filter_map(async |item| item.err()).boxed().next().await;
    assert!(matches!(end, Some(CallError::Failed(RequestError::StreamInterrupted { .. }))), "{end:?}");

    let mut again = feed.watch().await.unwrap();
    again.next().await.unwrap().unwrap();
    cluster.crash(2).await;
    assert_interrupted(&mut again).await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_member_freezes_only_its_own_streams() {
    let (mut cluster, feed, _) = start(builder()).await;
    let unrelated = cluster.add_member().await;
    cluster.settled().await;
    let mut stream = feed.watch().await.unwrap();
    stream.next().await.unwrap().unwrap();
    cluster.stall(unrelated);
    for value in 1..30 {
        feed.set(value).await.unwrap();
        assert_eq!(timeout(SECOND / 10, stream.next()).await, Ok(Some(Ok((value, 0)))));
        sleep(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_a_reader_does_not_wait_for_its_streams() {
    let (mut cluster, ..) = start(builder()).await;
    let client = cluster.add_client().await;
    let mut stream = FeedClient::new(cluster.member(client).context(), "a").watch().await.unwrap();
    stream.next().await.unwrap().unwrap();
    timeout(5 * SECOND, cluster.shutdown(client)).await.unwrap().unwrap();
    assert_interrupted(&mut stream).await;
}

#[tokio::test(start_paused = true)]
async fn streams_leave_room_for_calls_on_their_connection() {
    let transport = || TransportConfig { window: 8, ..TransportConfig::lan() };
    let (_cluster, feed, _) = start(builder().configure(move |config| config.transport(transport()))).await;
    let mut streams: Vec<_> = stream::iter(0..6).then(async |_| feed.watch().await.unwrap()).collect().await;
    assert_eq!(feed.watch().await.unwrap_err(), CallError::Failed(RequestError::Overloaded));
    assert_eq!(feed.set(1).await, Ok(()));
    streams.pop();
    becomes(|| feed.watch().map(|opened| opened.is_ok()), true).await;
}

#[tokio::test(start_paused = true)]
async fn batches_fit_a_small_frame_and_a_large_item_is_an_error() {
    let transport = || TransportConfig { frame_limit: 8 * 1_024, ..TransportConfig::lan() };
    let (_cluster, feed, _) = start(builder().configure(move |config| config.transport(transport()))).await;
    assert_eq!(feed.count(2_000, 100).await.unwrap().filter(|item| ready(item.is_ok())).count().await, 2_000);
    failure(feed.count(1, 10_000).await.unwrap().next().await.unwrap(), ErrorCode::ReplyTooLarge);
}

#[tokio::test(start_paused = true)]
async fn an_untyped_caller_cannot_mistake_a_read_for_a_stream() {
    let (_cluster, feed, _) = start(builder()).await;
    let grain = feed.as_ref();
    let mut stream = grain.clone().once("ignored").stream_encoded("watch", "{}".into()).await.unwrap();
    assert_eq!(stream.next().await, Some(Ok("[0,0]".into())));
    let single = grain.stream_encoded("value", "{}".into()).await;
    assert!(matches!(single, Err(RequestError::UnexpectedReply { .. })), "{single:?}");
}
