//! Late networks, foreign addresses and cold starts, mostly without a database. These tests start each member
//! themselves.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::storage::MemoryStorage;
use gristmill::{
    Call, Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, Downing, Grain, GrainContext,
    GrainError, JoinError, Kind, MemoryNetwork, Network, OnEviction, Reply, Shutdown, StartError,
};
use gristmill_support::log::{capture_log, count_logged};
use gristmill_transport::Listener;
use gristmill_transport::network::{BoxFuture, Stream};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{MINUTE, SECOND};

const ROOMS: usize = 60;
const WARM_UP: Duration = Duration::from_secs(10);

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

/// A singleton that counts its activations.
struct Leader(Arc<Leaders>);

#[derive(Default)]
struct Leaders {
    now: AtomicUsize,
    most: AtomicUsize,
}

impl Grain for Leader {
    async fn receive(&mut self, _: Call<'_>, _: &GrainContext) -> Result<Reply, GrainError> {
        Reply::empty()
    }
}

impl Leader {
    fn new(leaders: &Arc<Leaders>) -> Self {
        let now = leaders.now.fetch_add(1, Ordering::Relaxed) + 1;
        leaders.most.fetch_max(now, Ordering::Relaxed);
        Self(Arc::clone(leaders))
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, Ordering::Relaxed);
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
    leaders: Arc<Leaders>,
}

impl Site {
    /// Each letter of `seeds` is a host.
    fn config(&self, host: char, seeds: &str) -> ClusterConfigBuilder {
        self.named("rooms", host, seeds)
    }

    fn named(&self, cluster: &str, host: char, seeds: &str) -> ClusterConfigBuilder {
        let leaders = Arc::clone(&self.leaders);
        ClusterConfig::builder(cluster)
            .network(Arc::new(self.network.host(&host.to_string())))
            .listen(format!("{host}:7"))
            .metrics(true)
            .seeds(seeds.chars().map(|seed| format!("{seed}:7")))
            .kind(Kind::of::<Room>().idle_after(None))
            .kind(Kind::new("leader", move || Leader::new(&leaders)).singleton("main"))
    }

    fn late(&self, host: char, seeds: &str, delay: Duration) -> ClusterConfigBuilder {
        let network = LateNetwork { network: self.network.host(&host.to_string()), up_at: Instant::now() + delay };
        self.config(host, seeds).network(Arc::new(network))
    }

    fn client(&self, seeds: &str) -> ClusterConfig {
        let config = ClusterConfig::builder("rooms").network(Arc::new(self.network.host("client")));
        config.seeds(seeds.chars().map(|seed| format!("{seed}:7"))).build().unwrap()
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
    assert_eq!(visit(&members[0]).await, [3; ROOMS], "the state of the larger cluster remains");
    assert_eq!(lost_states(&members), 10);
}

#[tokio::test(start_paused = true)]
async fn several_late_members_replace_no_room() {
    let site = Site::default();
    let mut members = site.start_all("ab", "ab").await;
    for _ in 0..2 {
        visit(&members[0]).await;
    }
    let late = join_all("cde".chars().map(|host| start(site.late(host, &format!("{host}ab"), 5 * SECOND)))).await;
    for member in &late {
        assert_eq!(visit(member).await, [1; ROOMS]);
    }

    members.extend(late);
    until(|| members.iter().all(|member| size(member) == 5) && lost_states(&members) >= 3 * ROOMS as u64).await;
    assert_eq!(visit(&members[0]).await, [3; ROOMS]);
}

/// The late member is ready, so a deploy ends the only other one.
#[tokio::test(start_paused = true)]
async fn late_member_becomes_the_successor() {
    let site = Site::default();
    let old = start(site.config('a', "a")).await;
    visit(&old).await;
    sleep(WARM_UP).await;
    let new = start(site.late('d', "da", 3 * SECOND).warm_up(WARM_UP)).await;
    assert_eq!(size(&new), 1);

    old.0.shutdown(Shutdown::graceful(2 * WARM_UP).wait_for_successor()).await.unwrap();
    assert_eq!(visit(&new).await, [2; ROOMS]);
}

#[tokio::test(start_paused = true)]
async fn late_successor_outdates_only_the_room_that_it_has_run() {
    let site = Site::default();
    let old = start(site.config('a', "a")).await;
    visit(&old).await;
    let new = start(site.late('d', "da", 3 * SECOND)).await;
    RoomClient::new(&new.1, "0").visit().await.unwrap();
    new.1.grain(("room", "0")).deactivate().await.unwrap();

    old.0.shutdown(Shutdown::graceful(2 * WARM_UP).wait_for_successor()).await.unwrap();
    assert_eq!(visit(&new).await, Vec::from_iter((0..ROOMS).map(|room| if room == 0 { 1 } else { 2 })));
}

/// The member that holds the rooms is younger than the late one, but its cluster is older.
#[tokio::test(start_paused = true)]
async fn deploy_before_a_merge_keeps_the_rooms() {
    let site = Site::default();
    let first = start(site.config('a', "a")).await;
    visit(&first).await;
    let late = start(site.late('d', "db", WARM_UP)).await;
    let second = start(site.config('b', "a")).await;
    first.0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    assert_eq!([visit(&second).await, visit(&late).await], [[2; ROOMS], [1; ROOMS]]);

    let members = [second, late];
    until(|| members.iter().all(|member| size(member) == 2) && lost_states(&members) == ROOMS as u64).await;
    assert_eq!(visit(&members[0]).await, [3; ROOMS]);
}

/// Only its outgoing connections are refused.
#[tokio::test(start_paused = true)]
async fn late_member_does_not_evict_one_that_finds_it() {
    let site = Site::default();
    let old = start(site.config('a', "ad")).await;
    visit(&old).await;
    site.network.partition("a", "d");
    let new = start(site.late('d', "da", WARM_UP)).await;
    site.network.heal();

    until(|| size(&old) == 2 && size(&new) == 2).await;
    sleep(2 * WARM_UP).await;
    assert_eq!([size(&old), size(&new)], [2, 2]);
    assert_eq!(visit(&old).await, [2; ROOMS]);
}

#[tokio::test(start_paused = true)]
async fn late_member_with_a_warm_up_repeats_no_singleton() {
    for seeds in ["dabc", "adbc", "abcd"] {
        let site = Site::default();
        let mut members = site.start_all("abc", "abc").await;
        visit(&members[0]).await;
        until(|| site.leaders.now.load(Ordering::Relaxed) == 1).await;

        members.push(start(site.late('d', seeds, 5 * SECOND).warm_up(WARM_UP)).await);
        assert_eq!(size(&members[3]), 1);
        until(|| members.iter().all(|member| size(member) == 4)).await;
        sleep(WARM_UP).await;
        assert_eq!(visit(&members[3]).await, [2; ROOMS]);
        assert_eq!([&site.leaders.now, &site.leaders.most].map(|count| count.load(Ordering::Relaxed)), [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_singletons_of_a_lone_seed_wait_for_the_others() {
    let cases = [("", WARM_UP, 0), ("a", WARM_UP, 0), ("abc", Duration::ZERO, 0), ("abc", WARM_UP, 10)];
    for (seeds, warm_up, seconds) in cases.into_iter().chain([("abc", Duration::MAX, 30)]) {
        let site = Site::default();
        let member = start(site.config('a', seeds).warm_up(warm_up)).await;
        let began = Instant::now();
        assert_eq!(member.1.health(), Ok(()));
        assert_eq!(visit(&member).await, [1; ROOMS]);
        until(|| site.leaders.now.load(Ordering::Relaxed) == 1).await;
        assert_eq!(began.elapsed().as_secs(), seconds, "{seeds:?}, {warm_up:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_start_together_have_no_warm_up() {
    for (seeds, has_witness) in [("abcd", false), ("c", false), ("", true)] {
        let site = Site::default();
        let storage = MemoryStorage::new();
        let config = |host| {
            let config = site.config(host, seeds).warm_up(10 * MINUTE);
            if has_witness { config.storage(storage.clone()).witness() } else { config }
        };
        let members = join_all("abcd".chars().map(|host| start(config(host)))).await;
        until(|| members.iter().all(|(_, context)| context.health().is_ok())).await;

        let later = join_all("ef".chars().map(|host| start(config(host)))).await;
        sleep(WARM_UP).await;
        assert!(later.iter().all(|(_, context)| context.health().is_err()), "they warm up");
    }
}

#[tokio::test(start_paused = true)]
async fn cold_start_has_no_warm_up_through_any_member() {
    let site = Site::default();
    let configs = [('a', "a"), ('b', "a"), ('c', "b")].map(|(host, seeds)| site.config(host, seeds));
    let members = join_all(configs.map(|config| start(config.warm_up(10 * MINUTE)))).await;
    until(|| members.iter().all(|(_, context)| context.health().is_ok())).await;

    let later = start(site.config('d', "b").warm_up(10 * MINUTE)).await;
    sleep(WARM_UP).await;
    assert!(later.1.health().is_err(), "it warms up");
}

#[tokio::test(start_paused = true)]
async fn member_that_starts_with_a_restarting_seed_warms_up() {
    let site = Site::default();
    let mut members = site.start_all("abc", "a").await;
    members.remove(0).0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();

    let new = join_all("ad".chars().map(|host| start(site.config(host, "a").warm_up(MINUTE)))).await;
    sleep(WARM_UP).await;
    assert!(new.iter().all(|member| size(member) == 4 && member.1.health().is_err()));
}

#[tokio::test(start_paused = true)]
async fn address_that_is_recycled_during_a_join_merges_nothing() {
    let site = Site::default();
    let mut staging = site.start_all("abc", "a").await;
    let mut production = site.start_all("x", "x").await;
    site.network.partition("d", "b");
    let recycle = async {
        sleep(SECOND).await;
        staging.pop().unwrap().0.shutdown(Shutdown::immediate()).await.unwrap();
        sleep(3 * SECOND).await;
        production.push(start(site.config('c', "x")).await);
        sleep(3 * SECOND).await;
        site.network.heal();
    };
    let (joined, ()) = tokio::join!(start(site.config('d', "ac")), recycle);
    staging.push(joined);

    sleep(WARM_UP).await;
    assert_eq!(Vec::from_iter(staging.iter().chain(&production).map(size)), [3, 3, 3, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn seed_that_was_leaving_during_a_join_is_not_trusted() {
    let site = Site::default();
    let mut staging = site.start_all("abc", "a").await;
    let mut production = site.start_all("x", "x").await;
    let leaving = staging.pop().unwrap();
    let join = async {
        until(|| staging.iter().all(|member| size(member) == 2)).await;
        start(site.config('d', "ac")).await
    };
    let (left, joined) = tokio::join!(leaving.0.shutdown(Shutdown::graceful(WARM_UP)), join);
    left.unwrap();
    staging.push(joined);

    production.push(start(site.config('c', "x")).await);
    sleep(WARM_UP).await;
    assert_eq!(Vec::from_iter(staging.iter().chain(&production).map(size)), [3, 3, 3, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn seed_that_has_ended_in_its_join_is_not_trusted() {
    let site = Site::default();
    let mut production = site.start_all("x", "x").await;
    let seed = ClusterActor::start_member(site.config('c', "ac").build().unwrap());
    let (cancelled, staging) = tokio::join!(timeout(SECOND / 2, seed), start(site.config('a', "ac")));
    assert!(cancelled.is_err(), "no cluster has formed by then");
    sleep(SECOND).await;

    production.push(start(site.config('c', "x")).await);
    sleep(WARM_UP).await;
    assert_eq!([size(&staging), size(&production[0])], [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn rejoin_after_a_drain_trusts_no_former_address() {
    let site = Site::default();
    let mut staging = site.start_all("abc", "a").await;
    sleep(WARM_UP).await;
    let ended = staging.pop().unwrap();
    let drained = &staging[1].1;
    let recycle = async {
        // The drained member has left by then, and has yet to rejoin.
        until(|| size(&staging[0]) == 2).await;
        ended.0.shutdown(Shutdown::immediate()).await.unwrap();
        start(site.config('c', "c")).await
    };
    let operator = drained.operator("test");
    let (returned, stranger) = tokio::join!(operator.drain(drained.id()), recycle);
    returned.unwrap();

    sleep(WARM_UP).await;
    assert_eq!([size(&staging[0]), size(&staging[1]), size(&stranger)], [2, 2, 1]);
}

#[tokio::test(start_paused = true)]
async fn seed_that_is_replaced_during_a_join_is_not_trusted() {
    let site = Site::default();
    let mut production = site.start_all("x", "x").await;
    let recycle = async {
        let cancelled = timeout(SECOND / 2, try_start(site.config('c', "ac"))).await;
        assert!(cancelled.is_err(), "no cluster has formed by then");
        sleep(SECOND).await;
        production.push(start(site.config('c', "x")).await);
        start(site.config('a', "a")).await
    };
    let (joined, founder) = tokio::join!(start(site.config('d', "ac")), recycle);

    sleep(WARM_UP).await;
    assert_eq!([size(&joined), size(&founder), size(&production[0])], [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn recycled_address_merges_no_clusters() {
    capture_log();
    // The seeds of the second cluster include the address, as a DNS name would, or do not.
    for (staging_seeds, seeds) in [("abc", "xyc"), ("abc", "xy"), ("a", "x")] {
        for delay in [Duration::ZERO, 30 * SECOND] {
            let site = Site::default();
            let mut staging = site.start_all("abc", staging_seeds).await;
            let mut production = site.start_all("xy", seeds.trim_end_matches('c')).await;
            staging.pop().unwrap().0.shutdown(Shutdown::immediate()).await.unwrap();
            sleep(delay).await;

            let warnings = count_logged("another cluster");
            production.push(start(site.config('c', seeds)).await);
            sleep(WARM_UP).await;
            assert_eq!(Vec::from_iter(staging.iter().chain(&production).map(size)), [2, 2, 3, 3, 3]);
            assert_eq!(count_logged("another cluster") - warnings, 2, "one for each member that asks");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restart_of_the_only_seed_merges_no_clusters() {
    let site = Site::default();
    let mut staging = site.start_all("abc", "abc").await;
    let mut production = site.start_all("xy", "x").await;
    staging.pop().unwrap().0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    production.push(start(site.config('c', "x")).await);
    sleep(WARM_UP).await;

    production.remove(0).0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    sleep(SECOND).await;
    production.push(start(site.config('x', "x")).await);
    sleep(WARM_UP).await;
    assert_eq!(Vec::from_iter(staging.iter().chain(&production).map(size)), [2, 2, 3, 3, 3]);
}

#[tokio::test(start_paused = true)]
async fn rejoin_through_a_recycled_address_merges_no_clusters() {
    let site = Site::default();
    let config = |host| site.config(host, "ab").on_eviction(OnEviction::Rejoin);
    let mut staging = join_all("abcd".chars().map(|host| start(config(host)))).await;
    let mut production = site.start_all("xy", "xy").await;
    sleep(WARM_UP).await;
    for other in ["a", "b", "c"] {
        site.network.partition("d", other);
    }
    let evicted = staging[3].1.id();
    until(|| size(&staging[0]) == 3).await;
    staging.remove(2).0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    production.push(start(site.config('c', "xy")).await);

    site.network.heal();
    until(|| staging[2].1.id() != evicted && size(&staging[2]) >= 3).await;
    sleep(WARM_UP).await;
    assert_eq!(Vec::from_iter(staging.iter().chain(&production).map(size)), [3; 6]);
}

#[tokio::test(start_paused = true)]
async fn member_that_restarts_without_seeds_is_found() {
    // The first is the seed of the others, and the last is not.
    for (position, host) in [(0, 'a'), (2, 'c')] {
        let site = Site::default();
        let mut members = site.start_all("abc", "a").await;
        members.remove(position).0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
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
        sleep(WARM_UP).await;
        assert_eq!(count_logged("check the seeds") - warnings, 1);
        cluster.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn seed_of_another_cluster_blocks_no_client() {
    let site = Site::default();
    let _member = start(site.config('a', "")).await;
    let _other = start(site.named("other", 'x', "")).await;
    // A client picks a seed at random.
    for _ in 0..20 {
        let (_cluster, context) = ClusterActor::start_client(site.client("xa")).await.unwrap();
        assert_eq!(context.topology().members().len(), 1);
    }
    for seeds in ["x", "xb"] {
        let error = ClusterActor::start_client(site.client(seeds)).await.err().unwrap().to_string();
        assert!(error.contains("x:7 refused"), "{error}");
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

/// Each member has other seeds, so only the history of an address can relate two of them.
#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn restarts_split_no_cluster_whose_seeds_differ() {
    for lists in
        [["a", "a", "b"], ["", "a", "b"], ["az", "a", "a"], ["ab", "ab", "a"], ["abc", "a", "b"], ["a", "ab", "bc"]]
    {
        for restarted in ["a", "b", "c", "ab", "ac", "bc"] {
            let site = Site::default();
            let config = |host: char| site.config(host, lists[host as usize - 'a' as usize]);
            let mut members = BTreeMap::new();
            for host in "abc".chars() {
                members.insert(host, start(config(host)).await);
            }
            sleep(WARM_UP).await;
            for host in restarted.chars() {
                members.remove(&host).unwrap().0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
            }
            println!("seeds {lists:?}, restart of {restarted}");
            for host in restarted.chars() {
                members.insert(host, start(config(host)).await);
            }
            until(|| members.values().all(|member| size(member) == 3)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "drill"]
async fn sides_that_have_forgotten_each_other_merge_again() {
    let site = Site::default();
    let mut members = Vec::new();
    for (host, seeds) in [('a', ""), ('b', "a"), ('c', "b")] {
        members.push(start(site.config(host, seeds).downing(Downing::Off)).await);
    }
    for other in ["a", "b"] {
        site.network.partition("c", other);
    }
    sleep(3 * MINUTE).await;
    site.network.heal();
    until(|| members.iter().all(|member| size(member) == 3)).await;
}

/// After its drain, the seed also contacts the addresses of members that are no seeds.
#[tokio::test(start_paused = true)]
async fn seed_that_has_rejoined_accepts_a_member_that_was_cut_off() {
    let site = Site::default();
    let config = |host| site.config(host, "a").on_eviction(OnEviction::Rejoin);
    let mut members = join_all("abc".chars().map(|host| start(config(host)))).await;
    sleep(WARM_UP).await;
    for other in ["a", "b", "d"] {
        site.network.partition("c", other);
    }
    until(|| size(&members[0]) == 2).await;
    members.push(start(config('d')).await);
    members.remove(1).0.shutdown(Shutdown::graceful(WARM_UP)).await.unwrap();
    let before = members[0].1.id();
    members[0].1.operator("test").drain(before).await.unwrap();
    until(|| members[0].1.id() != before && size(&members[0]) == 2).await;
    sleep(WARM_UP).await;

    site.network.heal();
    until(|| members.iter().all(|member| size(member) == 3)).await;
}
