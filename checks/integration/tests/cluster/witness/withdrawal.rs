//! A member that alone cannot read the storage backend.

use std::future::pending;

use futures_util::FutureExt as _;
use gristmill::durable::Job;
use gristmill::{GossipUpdate, Kind, Turn};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::*;

/// Two members, each with its own connection to the backend.
struct Pair {
    cluster: TestCluster,
    probe: Probe,
    storages: [FaultyStorage; 2],
}

async fn pair() -> Pair {
    let probe = Probe::new();
    let database = MemoryStorage::new();
    let storages = [database.clone(), database].map(FaultyStorage::new);
    let mut cluster = builder(1, &probe, &storages[0]).kind(Kind::of::<Ticker>()).start().await;
    cluster.add_member_with(|builder| builder.storage(storages[1].clone())).await;
    Pair { cluster, probe, storages }
}

fn hang(storage: &FaultyStorage) {
    storage.before(async |_| pending().await);
}

async fn until_withdrawn(cluster: &TestCluster) {
    let has_left = |cluster: &TestCluster| cluster.member(1).context().address().as_str().is_empty();
    cluster.eventually("the second member runs as a client", has_left).await;
}

async fn until_rejoined(cluster: &TestCluster) {
    cluster.eventually("it has rejoined", |it| it.member(1).context().health().is_ok() && it.all_agree()).await;
}

#[tokio::test(start_paused = true)]
async fn its_grains_move_and_it_rejoins_afterwards() {
    let Pair { cluster, probe, storages } = pair().await;
    for fault in [fail, hang] {
        let grain = cluster.owned_by(1, "test").next().unwrap();
        let began = Instant::now();
        fault(&storages[1]);
        // Every call through the member succeeds, during all of its changes of role.
        while began.elapsed() < Duration::from_secs(90) {
            let has_moved = call(cluster.member(1), &grain).await == cluster.member(0).id().to_string();
            assert!(has_moved || began.elapsed() < Duration::from_secs(10));
            sleep(Duration::from_millis(100)).await;
        }
        assert!(matches!(cluster.member(1).context().health(), Err(Unhealthy::Withdrawn(_))));
        assert_eq!(roster(&storages[0]).await.members.len(), 1);
        assert_eq!(probe.most_alive(grain), 1);

        storages[1].heal();
        until_rejoined(&cluster).await;
    }
    assert!(!cluster.running().any(is_fenced));
}

#[tokio::test(start_paused = true)]
async fn it_keeps_its_subscriptions_and_shared_values() {
    let Pair { cluster, storages, .. } = pair().await;
    let healthy = cluster.member(0).context();
    let context = cluster.member(1).context();
    let old = context.id();
    let mut news = context.subscribe::<String>("news").await.unwrap();
    context.gossip().set("build", &7_u32).await.unwrap();
    let consensus = context.gossip().consensus::<u32>("build").await.unwrap();
    let mut flags = context.gossip().subscribe::<u32>("flag").await.unwrap();
    let mut assert_receives = async |text: &str| {
        sleep(Duration::from_secs(1)).await;
        healthy.publish("news", text.to_owned()).await.unwrap();
        assert_eq!(timeout(Duration::from_secs(5), news.next()).await.unwrap().unwrap().unwrap(), text);
    };

    fail(&storages[1]);
    until_withdrawn(&cluster).await;
    assert_receives("as a client").await;
    healthy.gossip().set("flag", &1_u32).await.unwrap();
    healthy.gossip().set("build", &7_u32).await.unwrap();

    storages[1].heal();
    until_rejoined(&cluster).await;
    assert_receives("as a member").await;
    assert_eq!(consensus.wait(Duration::from_secs(5)).await, Ok(7));
    assert_eq!(flags.next().await, Some(GossipUpdate::Set { member: healthy.id(), value: 1 }));

    let ended = ClusterEvent::WithdrawalEnded { old, new: context.id() };
    assert!(cluster.member(1).saw(|event| *event == ended));
    assert!(!cluster.member(1).saw(|event| matches!(event, ClusterEvent::Rejoined { .. })));
}

#[tokio::test(start_paused = true)]
async fn it_lets_others_join_and_can_shut_down() {
    let Pair { mut cluster, storages, .. } = pair().await;
    hang(&storages[1]);
    until_withdrawn(&cluster).await;
    let _third = ClusterActor::start_member(outsider(&cluster, "third", &storages[0]).build().unwrap()).await.unwrap();
    assert_eq!(cluster.shutdown(1).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn it_forms_the_cluster_if_the_others_fail_meanwhile() {
    let Pair { mut cluster, storages, .. } = pair().await;
    fail(&storages[1]);
    until_withdrawn(&cluster).await;
    cluster.crash(0).await;
    storages[1].heal();
    until_rejoined(&cluster).await;
    call(cluster.member(1), &ClusterIdentity::new("test", "any")).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_host_of_a_kind_stays() {
    let Pair { mut cluster, probe, storages } = pair().await;
    cluster.shutdown(1).await.unwrap();
    let sole = cluster.add_member_with(|builder| builder.storage(storages[1].clone()).kind(probe.kind("own"))).await;
    fail(&storages[1]);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(
        call(cluster.member(0), &ClusterIdentity::new("own", "any")).await,
        cluster.member(sole).id().to_string()
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_ends_unevenly_moves_nothing() {
    let Pair { cluster, storages, .. } = pair().await;
    let before = cluster.member(0).context().topology().hash();
    for fault in [fail, hang] {
        fail(&storages[1]);
        fault(&storages[0]);
        sleep(Duration::from_secs(30)).await;
        storages[0].heal();
        sleep(Duration::from_secs(2)).await;
        storages[1].heal();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(cluster.member(0).context().topology().hash(), before);
    }
}

/// A program that propagates these errors would exit, and could not start again.
#[tokio::test(start_paused = true)]
async fn its_context_works_at_every_step() {
    let Pair { cluster, storages, .. } = pair().await;
    let healthy = cluster.member(0).context();
    let context = cluster.member(1).context();
    let consensus = context.gossip().consensus::<u32>("load").await.unwrap();
    let mut events = context.events();
    hang(&storages[1]);
    while context.health().is_ok() {
        events.next().await;
    }
    let gossip = context.gossip();
    let (news, written) = tokio::join!(context.subscribe::<String>("news"), gossip.set("build", &7_u32));
    assert_eq!(written, Ok(()));

    until_withdrawn(&cluster).await;
    gossip.set("load", &1_u32).await.unwrap();
    assert!(consensus.wait(Duration::from_secs(1)).await.is_err(), "it agrees only with itself");

    storages[1].heal();
    until_rejoined(&cluster).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(healthy.gossip().get::<u32>("build").await.unwrap()[&context.id()], 7);
    assert_eq!(healthy.gossip().get::<u32>("load").await.unwrap()[&context.id()], 1);
    healthy.publish("news", "back".to_owned()).await.unwrap();
    assert_eq!(timeout(Duration::from_secs(5), news.unwrap().next()).await.unwrap().unwrap().unwrap(), "back");
}

#[tokio::test(start_paused = true)]
async fn brief_access_brings_no_grain_back() {
    let Pair { cluster, storages, .. } = pair().await;
    fail(&storages[1]);
    until_withdrawn(&cluster).await;
    let before = cluster.member(0).context().topology().version();
    for _ in 0..5 {
        storages[1].heal();
        sleep(Duration::from_secs(2)).await;
        fail(&storages[1]);
        sleep(Duration::from_secs(8)).await;
    }
    assert_eq!(cluster.member(0).context().topology().version(), before);
}

#[tokio::test(start_paused = true)]
async fn it_calls_a_peer_that_was_unreachable_when_it_left() {
    let Pair { cluster, storages, .. } = pair().await;
    let context = cluster.member(1).context();
    let mut events = context.events();
    fail(&storages[1]);
    while context.health().is_ok() {
        events.next().await;
    }
    cluster.partition([0], [1]);
    sleep(Duration::from_secs(60)).await;
    cluster.heal();
    sleep(Duration::from_secs(5)).await;
    call(cluster.member(1), &ClusterIdentity::new("test", "any")).await;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Ticker {
    ticks: u32,
}

#[gristmill::grain]
impl Ticker {
    fn start(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().run());
    }

    fn tick(&mut self) {
        self.ticks += 1;
    }

    fn ticks(&self) -> u32 {
        self.ticks
    }

    async fn run(job: &Job<Self>) {
        for _ in 0..100 {
            job.step("work", |_| sleep(Duration::from_millis(500)).map(Ok)).await;
            job.update("tick", |ticker, _| ticker.ticks += 1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn its_jobs_continue_within_ten_seconds() {
    for fault in [fail, hang] {
        let Pair { cluster, storages, .. } = pair().await;
        let name = cluster.owned_by(1, "ticker").next().unwrap().identity;
        let ticker = TickerClient::new(cluster.member(0).context(), name);
        ticker.start().await.unwrap();
        sleep(Duration::from_millis(5_250)).await;
        let before = ticker.ticks().await.unwrap();
        fault(&storages[1]);
        sleep(Duration::from_secs(10)).await;
        assert!(ticker.ticks().await.unwrap() > before);
    }
}

#[tokio::test(start_paused = true)]
async fn other_members_answer_its_queries() {
    let Pair { cluster, storages, .. } = pair().await;
    let context = cluster.member(1).context();
    TickerClient::new(context, "any").start().await.unwrap();
    sleep(Duration::from_secs(1)).await;
    fail(&storages[1]);
    until_withdrawn(&cluster).await;
    assert_eq!(context.find_all::<TickerClient>().count().await, Ok(1));
}

/// The next owner would not notice such a commit at once, and would answer reads without it.
#[tokio::test(start_paused = true)]
async fn its_waiting_commits_are_not_sent_after_the_outage() {
    let Pair { cluster, storages, .. } = pair().await;
    let name = cluster.owned_by(1, "ticker").next().unwrap().identity;
    let ticker = TickerClient::new(cluster.member(0).context(), name);
    ticker.tick().await.unwrap();
    let end_of_outage = Instant::now() + Duration::from_secs(20);
    storages[1].before(move |_| tokio::time::sleep_until(end_of_outage).map(Ok));
    ticker.tick().deadline(Duration::from_secs(60)).await.unwrap_err();
    until_withdrawn(&cluster).await;
    assert_eq!(ticker.ticks().await, Ok(1));

    until_rejoined(&cluster).await;
    ticker.as_ref().deactivate().await.unwrap();
    assert_eq!(ticker.ticks().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn it_reports_its_current_error() {
    let Pair { cluster, storages, .. } = pair().await;
    fail(&storages[1]);
    until_withdrawn(&cluster).await;
    let reports = |text: &'static str| {
        move |cluster: &TestCluster| cluster.member(1).context().health().unwrap_err().to_string().contains(text)
    };
    storages[1].before(async |_| Err(StorageError::Unavailable("wrong password".into())));
    cluster.eventually("the new error is reported", reports("wrong password")).await;
    hang(&storages[1]);
    cluster.eventually("the timeout is reported", reports("no response")).await;
}

/// A rolling upgrade replaces the healthy member just after the other has lost the database.
#[tokio::test(start_paused = true)]
async fn a_new_node_replaces_it_once_its_peer_has_left() {
    let Pair { mut cluster, storages, .. } = pair().await;
    let name = cluster.owned_by(1, "ticker").next().unwrap().identity;
    let ticker = TickerClient::new(cluster.member(0).context(), name);
    ticker.tick().await.unwrap();
    hang(&storages[1]);
    // This call keeps the leaving member running, so that it answers the first challenges of the new node.
    tokio::spawn(ticker.tick().deadline(Duration::from_secs(8)));
    sleep(Duration::from_millis(500)).await;
    let config = outsider(&cluster, "third", &storages[0]).build().unwrap();
    let start = sleep(Duration::from_millis(500)).then(|()| ClusterActor::start_member(config));
    let (_, started) = tokio::join!(cluster.shutdown(0), start);
    assert_eq!(started.unwrap().1.topology().members().len(), 1);
}
