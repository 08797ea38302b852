//! What cannot take part fails with a final error that names the remedy, and changes nothing.

use std::fmt::Debug;
use std::ops::Range;

use bytes::Bytes;
use gristmill::storage::{Commit, GrainStorage, MemoryStorage, Order, Record, StorageFuture};
use gristmill::{CallError, ClusterIdentity, ErrorCode, GrainError, Kind, RequestError, TransportConfig, Turn};
use serde::{Deserialize, Serialize};

use super::{CardClient, NEWS, Shop};
use crate::account::account;
use crate::{builder, failure};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Odd {
    text: String,
}

#[gristmill::grain]
impl Odd {
    async fn ask(&mut self, turn: &Turn<Self>) {
        // Ignoring the error does not help.
        drop(CardClient::new(turn, "b").add(1).await);
    }

    async fn notify(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        CardClient::new(turn, "b").add(1).one_way().await
    }

    async fn publish(&mut self, turn: &Turn<Self>, topic: usize) {
        drop(NEWS[topic].publish(turn.cluster(), &1).await);
    }

    async fn nest(&mut self, turn: &Turn<Self>) -> Result<u64, CallError> {
        turn.cluster().atomically(CardClient::new(turn, "b").add(1)).await
    }

    fn fill(&mut self, bytes: usize) {
        self.text = "x".repeat(bytes);
    }
}

#[derive(Default, Clone)]
struct Cache(u64);

#[gristmill::grain(memory)]
impl Cache {
    fn touch(&mut self) {
        self.0 += 1;
    }

    fn touches(&self) -> u64 {
        self.0
    }
}

#[gristmill::grain]
trait Legacy {
    async fn touch(&mut self) -> Result<(), GrainError>;
}

struct LegacyGrain;

impl Legacy for LegacyGrain {
    async fn touch(&mut self) -> Result<(), GrainError> {
        panic!("it must not run")
    }
}

/// The callers' version of that kind.
#[allow(dead_code, reason = "only its client is used")]
mod next {
    #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
    pub(super) struct Legacy(u64);

    #[gristmill::grain]
    impl Legacy {
        pub(super) fn touch(&mut self) {
            self.0 += 1;
        }
    }
}

/// A wrapper that forwards the methods which version 0.1.3 needs.
#[derive(Debug, Default)]
struct OldWrapper(MemoryStorage);

impl GrainStorage for OldWrapper {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.0.load(grain)
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        self.0.replace(grain, old, new)
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        self.0.commit(commit)
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        self.0.scan(keys, order, limit)
    }
}

async fn start(kind: Kind) -> Shop {
    Shop::start_with(builder().members(2).kind(kind), |cards| cards).await
}

#[track_caller]
fn assert_rejected<T: Debug, E: Debug>(result: Result<T, CallError<E>>, remedy: &str) {
    let error = failure(result, ErrorCode::FailedPrecondition);
    assert!(error.message.contains(remedy), "{error}");
}

#[tokio::test(start_paused = true)]
async fn invalid_parts_are_not_sent() {
    let shop = Shop::start(1).await;
    let [a, b] = shop.pair().await;
    let many = (0..17).map(|number| shop.card(&number.to_string()).add(1)).collect();
    for (parts, remedy) in [
        (vec![a.add(1), b.add(1), a.add(1)], "one method"),
        (vec![a.add(1), b.add(1).once("key")], "set it on the atomic call"),
        (many, "durable calls"),
    ] {
        let error = shop.context.atomically(parts).await.unwrap_err();
        assert!(matches!(error, CallError::Failed(RequestError::InvalidArguments { .. })), "{error}");
        assert!(error.is_final() && error.to_string().contains(remedy), "{error}");
    }
    shop.assert_points([&a, &b], [10, 0]).await;

    let most: Vec<_> = (0..16).map(|number| shop.card(&number.to_string()).add(1)).collect();
    assert_eq!(shop.context.atomically(most).await, Ok(vec![1; 16]));
}

#[tokio::test(start_paused = true)]
async fn part_cannot_call_or_delete() {
    let shop = start(Kind::of::<Odd>()).await;
    let [a, b] = shop.pair().await;
    let odd = OddClient::new(&shop.context, "odd");
    for part in [odd.ask(), odd.notify(), odd.publish(0), odd.publish(1), account(&shop.cluster, "alice").delete()] {
        assert_rejected(shop.context.atomically((a.spend(1), part)).once("key").await, "turn.send");
    }
    shop.assert_points([&a, &b], [10, 0]).await;
}

#[tokio::test(start_paused = true)]
async fn change_cannot_make_an_atomic_call() {
    let shop = start(Kind::of::<Odd>()).await;
    let error = OddClient::new(&shop.context, "odd").nest().await.unwrap_err();
    assert!(error.to_string().contains("job.atomically"), "{error}");
    shop.assert_points([&shop.card("b")], [0]).await;
}

#[tokio::test(start_paused = true)]
async fn memory_and_local_grains_cannot_take_part() {
    for (kind, remedy) in [(Kind::of::<Cache>(), "remove `memory`"), (Kind::of::<Cache>().local(), "local")] {
        let shop = start(kind).await;
        let alice = account(&shop.cluster, "alice");
        let cache = CacheClient::new(&shop.context, "cache");
        assert_rejected(shop.context.atomically((alice.deposit(1), cache.touch())).await, remedy);
        assert_rejected(shop.context.atomically((alice.balance(), cache.touches())).await, remedy);
        assert_eq!((alice.balance().await, cache.touches().await), (Ok(0), Ok(0)));
    }
}

#[tokio::test(start_paused = true)]
async fn trait_grain_cannot_take_part() {
    let shop = start(LegacyGrain::kind(|| LegacyGrain)).await;
    let [a, _] = shop.pair().await;
    let legacy = next::LegacyClient::new(&shop.context, "old");
    assert_rejected(shop.context.atomically((a.spend(1), legacy.touch())).await, "make that a struct grain");
    shop.assert_points([&a], [10]).await;
}

#[tokio::test(start_paused = true)]
async fn writes_must_fit_into_a_frame() {
    let transport = || TransportConfig { frame_limit: 100_000, ..TransportConfig::lan() };
    let small = builder().members(1).kind(Kind::of::<Odd>()).configure(move |config| config.transport(transport()));
    let shop = Shop::start_with(small, |cards| cards).await;
    let fill =
        |bytes| shop.context.atomically(["a", "b", "c"].map(|name| OddClient::new(&shop.context, name).fill(bytes)));
    assert_rejected(fill(60_000).await, "collection");
    assert_eq!(crate::stored(&shop.cluster, "odd", "a").await, None);
    fill(30_000).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn backend_of_an_earlier_version_stores_nothing() {
    let data = MemoryStorage::new();
    let shared = data.clone();
    let old = builder().members(1).configure(move |config| config.storage(OldWrapper(shared.clone())));
    let shop = Shop::start_with(old, |cards| cards).await;
    let [a, b] = shop.pair().await;
    let before = data.load(&("card", "a").into()).await;

    assert_rejected(shop.context.atomically((a.spend(1), b.add(1))).once("key").await, "commit_all");
    assert_eq!(data.load(&("card", "a").into()).await, before);
    assert_eq!(data.load(&("card", "b").into()).await, Ok(None));
    assert_eq!(shop.context.atomically((a.points(), b.points())).await, Ok((10, 0)));
}
