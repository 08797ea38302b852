//! A client reads the streams of a generated service from another node. Time is paused.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ErrorCode, GrainContext, GrainError, MemoryNetwork, ProtoService,
    RequestError,
};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::packages::streams::{Feed, FeedClient, OddClient, Send as Range, Stream as Item};

#[derive(Default)]
struct Latest(watch::Sender<Item>);

impl Feed for Latest {
    async fn publish(&mut self, item: Item, _: &GrainContext) -> Result<(), GrainError> {
        self.0.send_replace(item);
        Ok(())
    }

    async fn count(
        &mut self,
        range: Range,
        _: &GrainContext,
    ) -> Result<impl Stream<Item = Result<Item, GrainError>> + 'static, GrainError> {
        if range.count == 0 {
            return Err(GrainError::new(ErrorCode::InvalidArgument, "nothing to count"));
        }
        let error = range.fails.then(|| Err(GrainError::new(ErrorCode::NotFound, "no more")));
        Ok(stream::iter((0..range.count).map(|number| Ok(Item { number })).chain(error)))
    }

    async fn watch(
        &mut self,
        _: &GrainContext,
    ) -> Result<impl Stream<Item = Result<Item, GrainError>> + 'static, GrainError> {
        Ok(stream::unfold(self.0.subscribe(), |mut latest| async move {
            latest.changed().await.ok()?;
            let item = *latest.borrow_and_update();
            Some((Ok(item), latest))
        }))
    }
}

/// Another version of the service, whose items cannot be decoded as an [`Item`] or the other way round.
#[gristmill::grain(kind = "feed")]
trait TextFeed {
    async fn count(&self, range: Range) -> Result<impl Stream<Item = Result<String, GrainError>>, GrainError>;
}

async fn start() -> ([Cluster; 2], FeedClient) {
    let network = MemoryNetwork::new();
    let config = |host| ClusterConfig::builder("streams").network(Arc::new(network.host(host)));
    let member = config("a").listen("a:7").kind(Latest::kind(Latest::default));
    let (member, _) = ClusterActor::start_member(member.build().unwrap()).await.unwrap();
    let (client, context) = ClusterActor::start_client(config("b").seeds(["a:7"]).build().unwrap()).await.unwrap();
    ([member, client], FeedClient::new(&context, "news"))
}

fn code(error: RequestError) -> ErrorCode {
    match error {
        RequestError::Rejected(error) => error.code,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn items_arrive_in_order_and_the_stream_ends() {
    let (_nodes, feed) = start().await;
    let items: Vec<_> = feed.count(Range { count: 5_000, fails: false }).await.unwrap().try_collect().await.unwrap();
    assert!(items.iter().map(|item| item.number).eq(0..5_000));
}

#[tokio::test(start_paused = true)]
async fn an_error_rejects_the_call_or_is_the_last_item() {
    let (_nodes, feed) = start().await;
    assert_eq!(code(feed.count(Range::default()).await.unwrap_err()), ErrorCode::InvalidArgument);
    let items = feed.count(Range { count: 2, fails: true }).await.unwrap();
    let items: Vec<_> = items.map(|item| item.map(|item| item.number).map_err(code)).collect().await;
    assert_eq!(items, [Ok(0), Ok(1), Err(ErrorCode::NotFound)]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_runs_beside_the_turns_and_past_the_deadline() {
    let (_nodes, feed) = start().await;
    let mut items = feed.deadline(Duration::from_secs(1)).watch().await.unwrap();
    for number in 1..=3 {
        sleep(Duration::from_secs(100)).await;
        feed.publish(Item { number }).await.unwrap();
        assert_eq!(items.next().await, Some(Ok(Item { number })));
    }
}

/// The sender is dropped with the grain, which must not make the stream look complete.
#[tokio::test(start_paused = true)]
async fn a_deactivation_interrupts_the_stream() {
    let (_nodes, feed) = start().await;
    let mut items = feed.watch().await.unwrap();
    feed.grain().deactivate().await.unwrap();
    assert!(matches!(items.next().await, Some(Err(RequestError::StreamInterrupted { .. }))));
    assert_eq!(items.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn an_item_of_another_type_ends_the_stream() {
    let (_nodes, feed) = start().await;
    let feed = <TextFeedClient as gristmill::GrainClient>::from_grain(feed.grain().clone());
    let items: Vec<_> = feed.count(Range { count: 5, fails: false }).await.unwrap().collect().await;
    // The first item has only default values, so it is empty.
    assert!(matches!(items[..], [Ok(_), Err(RequestError::UnexpectedReply { .. })]), "{items:?}");
}

#[test]
fn streaming_methods_are_listed_separately() {
    assert_eq!(FeedClient::METHODS, [("Publish", "publish", false)]);
    assert_eq!(FeedClient::STREAMING_METHODS, [("Count", "count", true), ("Watch", "watch", false)]);
    let odd = [("New", "new_", false), ("Type", "r#type", false), ("Next", "next", false)];
    assert_eq!(OddClient::STREAMING_METHODS, odd);
}
