//! Late networks and foreign seeds, without a database. These tests start each member themselves.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, JoinError, Kind, MemoryNetwork,
    Network, Shutdown, StartError,
};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_transport::Listener;
use gristmill_transport::network::{BoxFuture, Stream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{MINUTE, SECOND};

const ROOMS: usize = 60;
const GRACE_PERIOD: Duration = Duration::from_secs(10);

type Member = (Cluster, ClusterContext);

#[derive(Default, Clone, Serialize, Deserialize)]
struct Room {
    visits: u32,
}

#[gristmill::grain(memory, movable)]
impl Room {
    fn visit(&mut self) -> u32 {
        self.visits += 1;
        self.visits
    }
}

/// Refuses all outgoing connections at first, like a pod whose sidecar is not up yet.
#[derive(Debug)]
struct LateNetwork<N> {
    network: N,
    up_at: Instant,
}

impl<N: Network> Network for LateNetwork<N> {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.network.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        if Instant::now() < self.up_at {
            return Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) });
        }
        self.network.connect(address)
    }
}

#[derive(Default)]
struct Site {
    network: MemoryNetwork,
}

impl Site {
    /// Each letter of `seeds` is a host.
    fn config(&self, host: char, seeds: &str) -> ClusterConfigBuilder {
        self.named("rooms", host, seeds)
    }

    fn named(&self, cluster: &str, host: char, seeds: &str) -> ClusterConfigBuilder {
        ClusterConfig::builder(cluster)
            .network(Arc::new(self.network.host(&host.to_string())))
            .listen(format!("{host}:7"))
            .metrics(true)
            .seeds(seeds.chars().map(|seed| format!("{seed}:7")))
            .kind(Kind::of::<Room>().idle_after(None))
    }

    fn late(&self, host: char, seeds: &str, delay: Duration) -> ClusterConfigBuilder {
        let network = LateNetwork { network: self.network.host(&host.to_string()), up_at: Instant::now() + delay };
        self.config(host, seeds).network(Arc::new(network))
    }

    async fn start_all(&self, hosts: &str, seeds: &str) -> Vec<Member> {
        let members = join_all(hosts.chars().map(|host| start(self.config(host, seeds)))).await;
        until(|| members.iter().all(|member| size(member) == members.len())).await;
        members
    }
}

async fn try_start(config: ClusterConfigBuilder) -> Result<Member, StartError> {
    ClusterActor::start_member(config.build().unwrap()).await
}

async fn start(config: ClusterConfigBuilder) -> Member {
    try_start(config).await.unwrap()
}

async fn until(condition: impl Fn() -> bool) {
    let reached = async {
        while !condition() {
            sleep(SECOND / 20).await;
        }
    };
    timeout(MINUTE, reached).await.unwrap();
}

fn size((_, context): &Member) -> usize {
    context.topology().members().len()
}

/// Visits each room, and returns their counts.
async fn visit((_, context): &Member) -> Vec<u32> {
    join_all((0..ROOMS).map(async |room| RoomClient::new(context, room.to_string()).visit().await.unwrap())).await
}

fn lost_states(members: &[Member]) -> u64 {
    members.iter().map(|(_, context)| context.metrics().unwrap().lost_moved_states).sum()
}

#[tokio::test(start_paused = true)]
async fn merge_hands_the_rooms_over() {
    capture_log();
    let site = Site::default();
    let mut members = site.start_all("abc", "abc").await;
    visit(&members[0]).await;
    assert_eq!(count_logged("has merged"), 0);

    members.push(start(site.late('d', "dabc", 3 * SECOND)).await);
    assert_eq!(size(&members[3]), 1);
    until(|| members.iter().all(|member| size(member) == 4)).await;
    assert_eq!(visit(&members[0]).await, [2; ROOMS]);
    assert_eq!(lost_states(&members), 0);
    assert!(count_logged("has merged") >= 4);
}

#[tokio::test(start_paused = true)]
async fn merge_counts_each_room_that_both_sides_have_run() {
    let site = Site::default();
    let mut members = site.start_all("abc", "abc").await;
    for _ in 0..2 {
        visit(&members[0]).await;
    }
    members.push(start(site.late('d', "dabc", 3 * SECOND)).await);
    for room in 0..10 {
        assert_eq!(RoomClient::new(&members[3].1, room.to_string()).visit().await, Ok(1));
    }

    until(|| members.iter().all(|member| size(member) == 4) && lost_states(&members) == 10).await;
    assert_eq!(visit(&members[0]).await[10..], [3; ROOMS - 10]);
    assert_eq!(lost_states(&members), 10);
}

#[tokio::test(start_paused = true)]
async fn member_that_restarts_without_seeds_is_found() {
    // The first is the seed of the others, and the last is not.
    for (position, host) in [(0, 'a'), (2, 'c')] {
        let site = Site::default();
        let mut members = site.start_all("abc", "a").await;
        members.remove(position).0.shutdown(Shutdown::graceful(GRACE_PERIOD)).await.unwrap();
        visit(&members[0]).await;
        sleep(30 * SECOND).await;

        members.push(start(site.config(host, "")).await);
        until(|| members.iter().all(|member| size(member) == 3)).await;
        assert_eq!(visit(&members[0]).await, [2; ROOMS]);
    }
}

#[tokio::test(start_paused = true)]
async fn seed_of_another_cluster_blocks_no_start() {
    capture_log();
    let site = Site::default();
    let _members = site.start_all("abc", "abc").await;
    let _other = start(site.named("other", 'x', "")).await;
    for (host, seeds) in [('d', "xabcd"), ('e', "abcx")] {
        let warnings = count_logged("check the seeds");
        let (cluster, context) = start(site.config(host, seeds)).await;
        assert_eq!(context.topology().members().len(), 4);
        sleep(10 * SECOND).await;
        assert_eq!(count_logged("check the seeds") - warnings, 1);
        cluster.shutdown(Shutdown::graceful(GRACE_PERIOD)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_seed_forms_no_cluster() {
    let site = Site::default();
    let _other = start(site.named("other", 'x', "")).await;
    for seeds in ["x", "ax", "abx", "bxa", "bx"] {
        let error = try_start(site.config('a', seeds)).await.err();
        let Some(StartError::Join(JoinError::Refused { address, .. })) = &error else { panic!("{seeds}: {error:?}") };
        assert_eq!(address.as_str(), "x:7");
    }
}
