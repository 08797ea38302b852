//! Calls to a kind between the end of its only host and the start of the next.

use futures_util::future::try_join_all;
use futures_util::{Stream, StreamExt as _, stream};
use gristmill::durable::Job;
use gristmill::{RequestError, Turn};

use super::grains::LedgerClient;
use super::*;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Shelf {
    items: Vec<u32>,
}

#[gristmill::grain]
impl Shelf {
    fn put(&mut self, item: u32) {
        self.items.push(item);
    }

    fn items(&self) -> impl Stream<Item = u32> {
        stream::iter(self.items.clone())
    }

    async fn count_slowly(&mut self) {
        sleep(2 * MINUTE).await;
    }

    fn order(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().restock());
    }

    async fn restock(job: &Job<Self>) {
        job.sleep("delivery", 60 * MINUTE).await;
    }
}

struct Shop {
    site: Site,
    /// A member that hosts only the ledger, and a client.
    callers: [(Cluster, ClusterContext); 2],
}

impl Shop {
    /// The only host of the shelves has just left. The shelf `ordered` has a job.
    async fn without_host() -> Self {
        let site = Site::new(Form::Struct, Hook::CallLedger);
        let member = start(site.without_kinds("a").kind(Kind::with::<Ledger>(site.store.clone()))).await;
        let client = ClusterActor::start_client(site.without_kinds("c").build().unwrap()).await.unwrap();
        let shop = Self { site, callers: [member, client] };
        let host = shop.start_host().await;
        ShelfClient::new(&shop.callers[0].1, "ordered").order().await.unwrap();
        sleep(SECOND).await;
        shut_down(&host).await;
        shop
    }

    async fn start_host(&self) -> Cluster {
        sleep(SECOND / 2).await;
        start(self.site.without_kinds("b").kind(Kind::of::<Shelf>())).await.0
    }
}

async fn time_until_unknown(context: &ClusterContext, kind: &str) -> Duration {
    let began = Instant::now();
    let error = context.grain((kind, "a")).request_encoded("order", "{}".into()).await.unwrap_err();
    assert_eq!(error, RequestError::UnknownKind { kind: kind.into() });
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn calls_messages_and_streams_wait_for_the_next_host() {
    for caller in 0..2 {
        let shop = Shop::without_host().await;
        let shelf = ShelfClient::new(&shop.callers[caller].1, "a");
        let (sent, called, opened, _host) =
            tokio::join!(biased; shelf.put(1).one_way(), shelf.put(2), shelf.items(), shop.start_host());
        sent.unwrap();
        called.unwrap();
        drop(opened.unwrap());
        assert_eq!(shelf.items().await.unwrap().map(Result::unwrap).collect::<Vec<_>>().await, [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_the_next_host_keep_their_order() {
    for caller in 0..2 {
        let shop = Shop::without_host().await;
        let shelf = ShelfClient::new(&shop.callers[caller].1, "a");
        let put = async |item: u32| {
            sleep(SECOND * item / 30).await;
            if item.is_multiple_of(3) { shelf.put(item).one_way().await } else { shelf.put(item).await }
        };
        let (sent, _host) = tokio::join!(try_join_all((0..30).map(put)), shop.start_host());
        sent.unwrap();
        let items: Vec<_> = shelf.items().await.unwrap().map(Result::unwrap).collect().await;
        assert_eq!(items, Vec::from_iter(0..30));
    }
}

#[tokio::test(start_paused = true)]
async fn atomic_call_waits_for_the_next_host() {
    let shop = Shop::without_host().await;
    let context = &shop.callers[1].1;
    let parts = (LedgerClient::new(context, "a").record(1), ShelfClient::new(context, "a").put(1));
    tokio::join!(context.atomically(parts), shop.start_host()).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_kind_with_a_recent_host_is_awaited() {
    let shop = Shop::without_host().await;
    for (_, context) in &shop.callers {
        assert_eq!(time_until_unknown(context, "shelv").await, Duration::ZERO);
        assert!((4 * SECOND..=5 * SECOND).contains(&time_until_unknown(context, "shelf").await));
    }
    sleep(MINUTE).await;
    for (_, context) in &shop.callers {
        assert_eq!(time_until_unknown(context, "shelf").await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_of_the_caller_ends_the_wait() {
    for shutdown in [Shutdown::graceful(MINUTE), Shutdown::graceful(MINUTE).wait_for_successor()] {
        let shop = Shop::without_host().await;
        for (cluster, context) in shop.callers.iter().rev() {
            let stop = async {
                sleep(3 * SECOND).await;
                cluster.shutdown(shutdown).await.unwrap();
            };
            assert_eq!(tokio::join!(time_until_unknown(context, "shelf"), stop).0, 3 * SECOND);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_bypasses_no_grain_on_a_leaving_host() {
    let shop = Shop::without_host().await;
    let host = shop.start_host().await;
    let context = &shop.callers[0].1;
    ShelfClient::new(context, "ordered").count_slowly().one_way().await.unwrap();
    sleep(SECOND).await;

    let shelf = context.grain(("shelf", "ordered")).deadline(SECOND / 2);
    let delete_while_leaving = async {
        while context.owner(("shelf", "ordered")).is_some() {
            sleep(SECOND / 10).await;
        }
        shelf.delete().await
    };
    let (_, deleted) = tokio::join!(host.shutdown(Shutdown::graceful(MINUTE)), delete_while_leaving);
    assert_eq!(deleted, Err(RequestError::UnknownKind { kind: "shelf".into() }));
    assert_eq!(shelf.delete().await, Ok(()));
}
