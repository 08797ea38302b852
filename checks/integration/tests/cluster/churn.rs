//! A healthy cluster with a storage backend neither pauses nor discards activations while members come and go.

use std::future::pending;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gristmill::storage::{GrainStorage, MemoryStorage, Record, StorageError};
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterEvent, MemoryNetwork,
    MemoryProvider, OnEviction, Shutdown, Timing,
};
use gristmill_core::ownership::{Owners, record};
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Add, Probe, Total};
use prost::Message;
use tokio::time::{Instant, advance, sleep};

/// Members that start and stop concurrently, on a database with latency.
struct Site {
    network: MemoryNetwork,
    registry: MemoryProvider,
    backend: MemoryStorage,
    storage: FaultyStorage,
    probe: Probe,
    timing: Timing,
    has_witness: bool,
    /// The events and errors that a healthy cluster does not have.
    incidents: Arc<Mutex<Vec<String>>>,
}

type Member = (Cluster, ClusterContext);

impl Site {
    /// Each operation of the database takes up to `latency` milliseconds.
    fn new(has_witness: bool, timing: Timing, latency: u64) -> Self {
        let backend = MemoryStorage::new();
        let storage = FaultyStorage::new(backend.clone());
        let one_way = move |_| async move {
            sleep(Duration::from_micros(rand::random_range(latency * 250..=latency * 500))).await;
            Ok(())
        };
        if latency > 0 {
            storage.before(one_way);
            storage.after(one_way);
        }
        let network = MemoryNetwork::new();
        let registry = MemoryProvider::new();
        let probe = Probe::new();
        Self { network, registry, backend, storage, probe, timing, has_witness, incidents: Arc::default() }
    }

    fn config(&self, host: usize) -> ClusterConfigBuilder {
        let builder = ClusterConfig::builder("test").listen(format!("host{host}:7")).timing(self.timing.clone());
        let builder = builder.network(Arc::new(self.network.host(&format!("host{host}"))));
        let builder = builder.event_buffer(NonZeroUsize::MIN.saturating_add(1 << 14));
        if self.has_witness { builder.witness() } else { builder.provider(self.registry.node()) }
    }

    async fn start(&self, host: usize) -> Option<Member> {
        self.start_with(host, self.config(host).storage(self.storage.clone()).kind(self.probe.kind("test"))).await
    }

    /// Starts a member, which at once activates grains.
    async fn start_with(&self, host: usize, config: ClusterConfigBuilder) -> Option<Member> {
        let config = config.build().unwrap();
        let incidents = Arc::clone(&self.incidents);
        let begin = Instant::now();
        let mut events = config.events();
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                let name = match event {
                    ClusterEvent::ActivationsDiscarded { .. } => "discarded activations",
                    ClusterEvent::Isolated => "paused",
                    ClusterEvent::Fenced { .. } => "was evicted",
                    _ => continue,
                };
                incidents.lock().unwrap().push(format!("{host} {name} after {:?}", begin.elapsed()));
            }
        });
        let started = ClusterActor::start_member(config).await;
        let (cluster, context) = started.map_err(|error| self.report(format!("{host} did not start: {error}"))).ok()?;
        let owns = |name: &String| context.owner(("test", name.as_str())).is_some_and(|it| it.id == context.id());
        if let Some(name) = (0..1_000).map(|number| number.to_string()).find(owns) {
            self.add(&context, &name).await;
        }
        Some((cluster, context))
    }

    async fn start_all(&self, hosts: impl Iterator<Item = usize>) -> Vec<Member> {
        join_all(hosts.map(|host| self.start(host))).await.into_iter().flatten().collect()
    }

    async fn start_in_turn(&self, hosts: impl Iterator<Item = usize>) -> Vec<Member> {
        let mut members = Vec::new();
        for host in hosts {
            await_next_millisecond();
            members.extend(self.start(host).await);
        }
        members
    }

    async fn stop_all(&self, members: impl Iterator<Item = Member>) {
        let stop = async |(cluster, _): Member| cluster.shutdown(Shutdown::graceful(Duration::from_secs(10))).await;
        let results = join_all(members.map(stop)).await;
        results.into_iter().filter_map(Result::err).for_each(|error| self.report(format!("a shutdown: {error}")));
    }

    async fn add(&self, context: &ClusterContext, name: &str) -> i64 {
        let total = context.request::<_, Total>(("test", name), Add { amount: 1 }).await;
        total.map_err(|error| self.report(format!("a call: {error}"))).map_or(0, |total| total.value)
    }

    fn report(&self, incident: String) {
        self.incidents.lock().unwrap().push(incident);
    }

    /// Runs the future while links between these hosts hold their traffic for up to 20 ms at a time.
    async fn with_jitter<T>(&self, hosts: usize, future: impl Future<Output = T>) -> T {
        let host = || format!("host{}", rand::random_range(0..hosts));
        let jitter = async {
            loop {
                (0..hosts * hosts / 2).for_each(|_| self.network.cut(&host(), &host()));
                sleep(Duration::from_millis(rand::random_range(1..20))).await;
                self.network.heal();
                sleep(Duration::from_millis(1)).await;
            }
        };
        let result = tokio::select! { result = future => result, () = jitter => unreachable!() };
        self.network.heal();
        result
    }

    /// Waits until a conflict in the record would have had its effect.
    async fn incidents(&self) -> Vec<String> {
        sleep(self.timing.membership.probe_interval * 8).await;
        self.incidents.lock().unwrap().clone()
    }

    async fn rewrite_owners(&self, change: impl FnOnce(Owners) -> Owners) {
        let stored = self.backend.load(&record()).await.unwrap().unwrap();
        let data = change(Owners::decode(stored.data).unwrap()).encode_to_vec().into();
        let changed = Record { version: stored.version ^ 1, schema: 0, data };
        self.backend.replace(&record(), Some(stored.version), Some(changed)).await.unwrap();
    }
}

const NONE: [&str; 0] = [];

/// Makes the next member younger than all earlier ones, because ids are ordered by the system clock, in milliseconds.
fn await_next_millisecond() {
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let began = now();
    while now() <= began {
        std::thread::yield_now();
    }
}

#[tokio::test(start_paused = true)]
async fn members_start_at_once_on_a_slow_witness() {
    let site = Site::new(true, Timing::lan(), 100);
    let members = site.with_jitter(8, site.start_all(0..8)).await;
    assert_eq!(site.incidents().await, NONE);
    assert!(members.iter().all(|(_, context)| context.topology().members().len() == 8));
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn three_members_are_replaced_at_a_time() {
    for has_witness in [true, false] {
        let site = Site::new(has_witness, Timing::lan(), 10);
        let mut members = site.start_in_turn(0..6).await;
        for first in [6, 9] {
            let replace = async { tokio::join!(site.stop_all(members.drain(..3)), site.start_all(first..first + 3)) };
            let ((), started) = site.with_jitter(12, replace).await;
            members.extend(started);
        }
        assert_eq!(site.incidents().await, NONE);
        site.stop_all(members.into_iter()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_leave_together_during_an_outage() {
    let site = Site::new(true, Timing::lan(), 0);
    let mut members = site.start_in_turn(0..6).await;
    site.storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
    sleep(Duration::from_secs(1)).await;
    site.with_jitter(6, site.stop_all(members.drain(1..5))).await;
    assert_eq!(site.incidents().await, NONE);
    site.storage.heal();
    assert_eq!(site.incidents().await, NONE);
}

/// Versions 0.1.1 and earlier leave a record without a generation.
#[tokio::test(start_paused = true)]
async fn oldest_members_of_an_upgraded_cluster_leave_at_once() {
    let site = Site::new(false, Timing::lan(), 0);
    let mut members = site.start_in_turn(0..5).await;
    site.rewrite_owners(|owners| Owners { generation: 0, ..owners }).await;
    assert_eq!(site.incidents().await, NONE);
    site.stop_all(members.drain(..3)).await;
    assert_eq!(site.incidents().await, NONE);
}

#[tokio::test(start_paused = true)]
async fn members_without_storage_are_replaced_one_by_one() {
    let site = Site::new(false, Timing::lan(), 0);
    let mut gateways = Vec::new();
    for host in 0..6 {
        await_next_millisecond();
        gateways.extend(site.start_with(host, site.config(host)).await);
    }
    let _member = site.start_in_turn(6..7).await;
    for _ in 0..3 {
        site.stop_all(gateways.drain(..1)).await;
        assert_eq!(site.incidents().await, NONE);
    }
}

#[tokio::test(start_paused = true)]
async fn short_stall_in_an_outage_keeps_grains() {
    let site = Site::new(false, Timing::lan(), 0);
    let _member = site.start(0).await;
    site.storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
    // Each stall begins at another point of the poll interval.
    for offset in 0..10 {
        sleep(Duration::from_millis(3_000 + 50 * offset)).await;
        advance(Duration::from_millis(450)).await;
    }
    assert_eq!(site.incidents().await, NONE);
}

#[tokio::test(start_paused = true)]
async fn read_that_hangs_does_not_hide_a_takeover() {
    let site = Site::new(false, Timing::lan(), 0);
    let (_cluster, context) = site.start(0).await.unwrap();
    assert_eq!(site.add(&context, "a").await, 1);
    let has_hung = Arc::new(AtomicBool::new(false));
    site.storage.before(move |operation| {
        let is_poll = matches!(operation, StorageOperation::Load(grain) if grain == record());
        let hangs = is_poll && !has_hung.swap(true, Ordering::SeqCst);
        async move { if hangs { pending().await } else { Ok(()) } }
    });
    sleep(Duration::from_secs(1)).await;
    site.rewrite_owners(|owners| Owners { generation: owners.generation ^ 1, ..owners }).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(site.add(&context, "a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn stall_of_all_members_evicts_and_discards_nothing() {
    let site = Site::new(true, Timing::lan(), 20);
    let members = site.start_in_turn(0..4).await;
    for (round, stall) in (1..).zip([700, 1_200, 3_000, 20_000]) {
        advance(Duration::from_millis(stall)).await;
        let total = site.add(&members[0].1, "a").await;
        assert_eq!(site.incidents().await, NONE);
        assert_eq!(total, round);
    }
}

#[tokio::test(start_paused = true)]
async fn crash_of_the_three_oldest_keeps_the_other_grains() {
    let site = Site::new(true, Timing::lan(), 0);
    let mut members = site.start_in_turn(0..5).await;
    let stop = async |(cluster, _): Member| drop(cluster.shutdown(Shutdown::immediate()).await);
    join_all(members.drain(..3).map(stop)).await;
    assert_eq!(site.incidents().await, NONE);
}

#[tokio::test(start_paused = true)]
async fn partition_that_heals_during_an_outage_ends_the_pause() {
    let site = Site::new(true, Timing::lan(), 0);
    let members = site.start_in_turn(0..3).await;
    site.storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
    for (round, seconds) in (1..).zip([2, 15, 50]) {
        site.network.partition("host0", "host1");
        site.network.partition("host0", "host2");
        sleep(Duration::from_secs(seconds)).await;
        site.network.heal();
        assert_eq!(site.add(&members[1].1, "a").await, round);
        sleep(Duration::from_secs(3)).await;
        assert!(members.iter().all(|(_, context)| context.health().is_ok()));
    }
    site.storage.heal();
    assert!(site.incidents().await.iter().all(|incident| incident.contains("paused")));
}

#[tokio::test(start_paused = true)]
async fn members_that_gave_up_in_an_outage_form_a_cluster_again() {
    let site = Site::new(true, Timing::lan(), 10);
    let config = |host| site.config(host).storage(site.storage.clone()).kind(site.probe.kind("test"));
    let start = |host| site.start_with(host, config(host).on_eviction(OnEviction::Rejoin));
    let members: Vec<_> = join_all((0..3).map(start)).await.into_iter().flatten().collect();
    site.storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
    site.network.partition("host0", "host1");
    sleep(Duration::from_secs(180)).await;
    site.network.heal();
    site.storage.heal();
    sleep(Duration::from_secs(30)).await;
    let sizes: Vec<_> = members.iter().map(|(_, it)| (it.health(), it.topology().members().len())).collect();
    assert_eq!(sizes, vec![(Ok(()), 3); 3]);
}

#[tokio::test(start_paused = true)]
async fn witness_members_start_at_once_beside_others() {
    for has_crashed in [false, true] {
        let old = Site::new(false, Timing::lan(), 20);
        let mut members = old.start_in_turn(0..2).await;
        if has_crashed {
            join_all(members.drain(..).map(async |(cluster, _)| cluster.shutdown(Shutdown::immediate()).await)).await;
        }
        let site = Site { has_witness: true, ..old };
        members.extend(site.with_jitter(7, site.start_all(2..7)).await);
        assert_eq!(site.incidents().await, NONE);
        assert!(members.iter().all(|(_, context)| context.topology().members().len() == members.len()));
    }
}

#[tokio::test(start_paused = true)]
async fn members_with_different_timing_replace_each_other() {
    for (old, new) in
        [(Timing::lan(), Timing::test()), (Timing::test(), Timing::lan()), (Timing::lan(), Timing::fast_lan())]
    {
        let site = Site::new(true, old, 5);
        let mut members = site.start_in_turn(0..3).await;
        let site = Site { timing: new, ..site };
        for host in 3..6 {
            members.extend(site.start_in_turn(host..=host).await);
            site.stop_all(members.drain(..1)).await;
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(site.incidents().await, NONE);
        site.stop_all(members.into_iter()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn clients_start_at_once_beside_a_rolling_restart() {
    let site = Site::new(true, Timing::lan(), 50);
    let mut members = site.start_in_turn(0..2).await;
    let client = async |host: usize| {
        sleep(Duration::from_millis(50) * u32::try_from(host).unwrap()).await;
        ClusterActor::start_client(site.config(host).storage(site.storage.clone()).build().unwrap()).await
    };
    let restart = async {
        for host in 2..5 {
            members.extend(site.start_in_turn(host..=host).await);
            site.stop_all(members.drain(..1)).await;
        }
    };
    let (clients, ()) = tokio::join!(join_all((10..20).map(client)), restart);
    for client in clients {
        site.add(&client.unwrap().1, "a").await;
    }
    assert_eq!(site.incidents().await, NONE);
}

#[tokio::test(start_paused = true)]
async fn witness_member_joins_an_owner_that_answers_late() {
    let old = Site::new(false, Timing::lan(), 0);
    let mut members = old.start_in_turn(0..1).await;
    let until = Instant::now() + Duration::from_secs(3);
    old.storage.before(move |_| tokio::time::sleep_until(until).map(Ok));
    let site = Site { has_witness: true, storage: FaultyStorage::new(old.backend.clone()), ..old };
    let config = site.config(1).seeds(["host0:7"]).storage(site.storage.clone()).kind(site.probe.kind("test"));
    await_next_millisecond();
    members.extend(site.start_with(1, config).await);
    assert_eq!(members[1].1.topology().members().len(), 2, "{:?}", site.incidents().await);
}

#[tokio::test(start_paused = true)]
async fn faster_cluster_does_not_displace_a_running_one() {
    let old = Site::new(false, Timing::lan(), 5);
    let members = old.start_in_turn(0..1).await;
    let faster =
        Site { backend: old.backend.clone(), storage: old.storage.clone(), ..Site::new(false, Timing::test(), 0) };
    let _started = faster.start_in_turn(1..2).await;
    for _ in 0..20 {
        old.add(&members[0].1, "a").await;
        sleep(Duration::from_millis(500)).await;
    }
    assert_eq!(old.incidents().await, NONE);
}
