//! Typed topics while members move and crash, and while the storage backend fails.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt as _, stream};
use gristmill::storage::{GrainStorage, MemoryStorage, Record, StorageFuture};
use gristmill::{ClusterActor, ClusterConfig, ClusterIdentity};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// The running member that owns the grain of a topic.
fn owner(cluster: &TestCluster, members: usize, topic: &Topic<u32>) -> usize {
    let context = cluster.running().next().unwrap().context();
    let id = context.owner((KIND, format!("typed/{}", topic.name()))).unwrap().id;
    (0..members).find(|member| cluster.member(*member).id() == id).unwrap()
}

// proves PS-5
#[tokio::test(start_paused = true)]
async fn subscription_survives_a_move_and_a_crash() {
    for is_durable in [true, false] {
        let (mut cluster, _) = start(4).await;
        let client = cluster.add_client().await;
        let topic = topic(is_durable);
        let context = cluster.member(client).context().clone();
        let reader = follower(&context, "reader", is_durable).await;
        for number in 0..3 {
            AuthorClient::new(&context, "author").write(is_durable, vec![number]).await.unwrap();
            has(&reader, 0..=number).await;
            match (number, owner(&cluster, 4, &topic)) {
                (0, owner) => cluster.shutdown(owner).await.unwrap(),
                (1, owner) => cluster.restart(owner).await,
                _ => {}
            }
            cluster.eventually("all agree", TestCluster::all_agree).await;
        }
    }
}

// proves PS-5
#[tokio::test(start_paused = true)]
async fn backlog_is_delivered_after_a_crash_without_a_call() {
    let (mut cluster, script) = start(3).await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context().clone();
    let reader = follower(&context, "reader", true).await;
    script.fail(Some(("reader", 1)));
    AuthorClient::new(&context, "author").write(true, vec![0, 1, 2]).await.unwrap();
    cluster.eventually("it is stuck", |_| script.runs("reader", 1).len() > 3).await;
    cluster.crash(owner(&cluster, 3, &NEWS)).await;
    script.fail(None);
    has(&reader, 0..3).await;
}

/// Delays operations, fails some, and loses the answers to some commits.
fn disturb(cluster: &TestCluster, seed: u64) {
    let counter = Arc::new(AtomicU64::new(seed << 32));
    let random = move || StdRng::seed_from_u64(counter.fetch_add(1, Ordering::Relaxed));
    let after = random.clone();
    cluster.storage().before(move |_| {
        let mut random = random();
        let delay = SECOND / 1_000 * random.random_range(0..20);
        let fails = random.random_bool(0.03);
        async move {
            sleep(delay).await;
            if fails { Err(StorageError::Unavailable("injected".into())) } else { Ok(()) }
        }
    });
    cluster.storage().after(move |operation| {
        let is_lost = matches!(operation, StorageOperation::Commit(_)) && after().random_bool(0.05);
        async move { if is_lost { Err(StorageError::Failed("lost".into())) } else { Ok(()) } }
    });
}

// proves PS-4, PS-5
#[tokio::test(start_paused = true)]
async fn each_message_is_handled_once_whatever_fails() {
    const MESSAGES: u32 = 120;
    for seed in 0..2 {
        let (mut cluster, _) = start(3).await;
        let client = cluster.add_client().await;
        let context = cluster.member(client).context().clone();
        let mut readers = Vec::new();
        for name in 0..6 {
            readers.push(follower(&context, &name.to_string(), true).await);
        }
        disturb(&cluster, seed);
        let author = AuthorClient::new(&context, "author");
        let writing = tokio::spawn(async move {
            for first in (0..MESSAGES).step_by(3) {
                while author.write(true, (first..first + 3).collect()).once(first.to_string()).await.is_err() {
                    sleep(SECOND / 10).await;
                }
                sleep(SECOND / 4).await;
            }
        });
        for round in 0..3 {
            sleep(2 * SECOND).await;
            let victim = if round == 1 { 0 } else { owner(&cluster, 3, &NEWS) };
            // A member does not start while the backend fails.
            cluster.crash(victim).await;
            cluster.storage().heal();
            cluster.restart(victim).await;
            cluster.eventually("all agree", TestCluster::all_agree).await;
            disturb(&cluster, seed + 10 * (round + 1));
        }
        writing.await.unwrap();
        cluster.storage().heal();
        for reader in &readers {
            has(reader, 0..MESSAGES).await;
        }
        becomes(|| rows(&cluster, "log"), 0).await;
    }
}

// proves PS-4
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn ten_thousand_subscribers_handle_each_message_once() {
    const READERS: usize = 10_000;
    let (cluster, script) = start(1).await;
    let context = cluster.member(0).context();
    let names = || stream::iter(0..READERS).map(|number| number.to_string());
    names().for_each_concurrent(100, async |name| drop(follower(context, &name, true).await)).await;
    script.fail(Some(("0", 2)));
    AuthorClient::new(context, "author").write(true, vec![1, 2]).await.unwrap();
    becomes(async || script.runs.lock().unwrap().len() >= 2 * READERS, true).await;
    // Each message is stored once, however many subscribers wait for it.
    becomes(|| rows(&cluster, "log"), 1).await;
    // The next activation delivers the second message to all of them again.
    context.grain((KIND, "typed/news")).deactivate().await.unwrap();
    script.fail(None);
    becomes(|| rows(&cluster, "log"), 0).await;
    for name in 0..READERS {
        let state = crate::stored(&cluster, "reader", &name.to_string()).await;
        assert_eq!(state.as_deref(), Some(r#"{"numbers":[1,2],"texts":[]}"#), "reader {name}");
    }

    follower(context, "one too many", true).await;
    becomes(async || calls(context, DurableCallStatus::Refused).await.len(), 1).await;
}

#[derive(Default, Clone)]
pub(crate) struct Fleeting;

#[gristmill::grain(memory)]
impl Fleeting {
    pub(crate) fn follow(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&GOSSIP);
    }

    #[call(subscriber)]
    fn number(&mut self, _number: u32) {}
}

#[tokio::test(start_paused = true)]
async fn subscribing_fails_without_a_storage_backend() {
    for has_storage in [false, true] {
        let network = Arc::new(gristmill::network::MemoryNetwork::new().host("a"));
        let config = ClusterConfig::builder("test").listen("a:1").network(network).kind(Kind::of::<Fleeting>());
        let config = if has_storage { config.storage(MemoryStorage::new()) } else { config };
        let (_cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        let followed = FleetingClient::new(&context, "a").follow().await;
        assert_eq!(followed.is_err_and(|error| error.to_string().contains("no storage backend")), !has_storage);
        assert_eq!(NEWS.publish(&context, &1).await.is_ok(), has_storage);
        assert_eq!(GOSSIP.publish(&context, &1).await, Ok(()));
    }
}

/// A backend without transactions that has a table for each of the application's kinds.
#[derive(Debug)]
struct TablePerKind;

impl GrainStorage for TablePerKind {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        let is_known = grain.kind == "reader";
        Box::pin(async move { if is_known { Ok(None) } else { Err(StorageError::Failed("no such table".into())) } })
    }
}

#[tokio::test(start_paused = true)]
async fn subscribe_grain_works_with_any_custom_backend() {
    let network = Arc::new(gristmill::network::MemoryNetwork::new().host("a"));
    let config = ClusterConfig::builder("test").listen("a:1").network(network).storage(TablePerKind);
    let config = config.kind(Kind::with::<Reader>(Arc::default())).build().unwrap();
    let (_cluster, context) = ClusterActor::start_member(config).await.unwrap();
    context.subscribe_grain("room", ("reader", "a")).await.unwrap();
    assert_eq!(context.publish("room", 1_u64).await.unwrap().delivered, 1);
    context.unsubscribe_grain("room", ("reader", "a")).await.unwrap();
    assert_eq!(context.publish("room", 2_u64).await.unwrap().delivered, 0);
}
