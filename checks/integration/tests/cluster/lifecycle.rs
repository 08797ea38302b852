use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use gristmill::{
    Cluster, ClusterActor, ClusterConfigBuilder, ClusterContext, ClusterEvent, ClusterProvider, Discovery, Member,
    MemoryNetwork, MemoryStorage, Network, NotRunning, ProviderError, ProviderFuture, RequestError, Shutdown,
    ShutdownError, StartError, StaticList, Timing,
};
use gristmill_support::wait;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use gristmill_testkit::{Probe, Said, Say, TestCluster, Wait};
use tokio::time::{Instant, sleep, timeout};

const WAIT: wait::Wait = wait::Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(2));

const GRACE_PERIOD: Duration = Duration::from_secs(10);

fn config(network: &MemoryNetwork, host: &str) -> ClusterConfigBuilder {
    gristmill::ClusterConfig::builder("test")
        .listen(format!("{host}:7"))
        .network(Arc::new(network.host(host)))
        .timing(Timing::test())
}

async fn start(builder: ClusterConfigBuilder) -> (Cluster, ClusterContext) {
    ClusterActor::start_member(builder.build().unwrap()).await.unwrap()
}

fn tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

// proves MG-1.1
#[tokio::test(start_paused = true)]
async fn a_stopped_node_leaves_nothing_behind() {
    let network = MemoryNetwork::new();
    let idle = tasks();
    for how in [Shutdown::graceful(GRACE_PERIOD), Shutdown::immediate(), Shutdown::graceful(GRACE_PERIOD)] {
        let probe = Probe::new();
        let (first, context) = start(config(&network, "a").kind(probe.kind("test"))).await;
        let seeds = [context.address().clone()];
        let (second, other) = start(config(&network, "b").seeds(seeds.clone()).kind(probe.kind("test"))).await;
        let wire: Arc<dyn Network> = Arc::new(network.host("c"));
        let held: Weak<dyn Network> = Arc::downgrade(&wire);
        let client = gristmill::ClusterConfig::builder("test").seeds(seeds).network(wire).timing(Timing::test());
        let (client, outside) = ClusterActor::start_client(client.build().unwrap()).await.unwrap();
        let room = outside.subscribe::<Say>("room").await.unwrap();
        for number in 0..20 {
            for context in [&context, &other, &outside] {
                let _: Said = context.request(("test", format!("{number}")), Say::new("")).await.unwrap();
            }
        }
        let _ = other.publish("room", Say::new("")).await.unwrap();
        for cluster in [client, second, first] {
            let stopped = cluster.shutdown(how).await;
            assert_eq!(stopped, Ok(()));
            cluster.shutdown(how).await.expect("the second time does nothing");
        }
        drop((context, other, outside, room));
        WAIT.until("all tasks have ended", async || tasks() <= idle).await;
        assert_eq!(held.strong_count(), 0, "the node is still in memory");
        for number in 0..20 {
            assert_eq!(probe.alive(("test", format!("{number}"))), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_may_take_forever() {
    let probe = Probe::new();
    let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(probe.kind("test"))).await;
    let mut events = context.events();
    let _: Said = context.request(("test", "a"), Say::new("")).await.unwrap();
    assert_eq!(cluster.shutdown(Shutdown::graceful(Duration::MAX)).await, Ok(()));
    assert_eq!(probe.deactivations(("test", "a")).len(), 1);
    let ended = async { while events.next().await.expect("an event") != ClusterEvent::Shutdown {} };
    timeout(GRACE_PERIOD, ended).await.expect("no Shutdown event");
}

#[tokio::test]
async fn an_immediate_shutdown_activates_no_grain() {
    const GRAINS: u64 = 10_000;
    let probe = Probe::new();
    let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(probe.kind("test"))).await;
    let activated = {
        let probe = probe.clone();
        move || (0..GRAINS).take_while(|number| probe.activations(("test", number.to_string())) > 0).count()
    };
    let hangs = tokio::spawn({
        let grain = context.grain(("test", "hangs"));
        let activated = activated.clone();
        async move { (grain.request::<_, Said>(Wait {}).await, activated()) }
    });
    WAIT.until("it hangs", async || probe.waiting(("test", "hangs")) == 1).await;
    let calls = tokio::spawn(async move {
        for number in 0..GRAINS {
            if let Err(error) = context.request::<_, Said>(("test", number.to_string()), Say::new("")).await {
                return error;
            }
        }
        panic!("the node is still running");
    });
    WAIT.until("grains are activated", async || activated() > 10).await;
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
    let (outcome, activated_by_then) = hangs.await.unwrap();
    assert!(matches!(outcome, Err(RequestError::UnknownOutcome { .. })), "{outcome:?}");
    assert_eq!(calls.await.unwrap(), RequestError::NotRunning);
    assert_eq!(activated(), activated_by_then, "since its grains were stopped");
}

// proves MG-1.2
#[tokio::test(start_paused = true)]
async fn a_stopped_node_refuses_everything() {
    for how in [Shutdown::graceful(GRACE_PERIOD), Shutdown::immediate()] {
        let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(Probe::new().kind("test"))).await;
        let grain = context.grain(("test", "a"));
        let _: Said = grain.request(Say::new("")).await.unwrap();
        cluster.shutdown(how).await.unwrap();
        let refused = RequestError::NotRunning;
        assert_eq!(grain.request::<_, Said>(Say::new("")).await.unwrap_err(), refused);
        assert_eq!(grain.notify(Say::new("")).await.unwrap_err(), refused);
        assert_eq!(context.publish("room", Say::new("")).await.unwrap_err(), refused);
        assert_eq!(context.subscribe::<Say>("room").await.unwrap_err(), refused);
        assert_eq!(context.members().await.unwrap_err(), NotRunning);
        assert_eq!(context.grain_counts().await.unwrap_err(), NotRunning);
        cluster.ended().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_graceful_shutdown_waits_for_running_calls() {
    let probe = Probe::new();
    let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(probe.kind("test"))).await;
    let call = |identity: &str| {
        let grain = context.grain(("test", identity)).deadline(Duration::from_secs(60));
        tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await })
    };
    let runs = call("a");
    WAIT.until("it runs", async || probe.waiting(("test", "a")) == 1).await;
    let shutdown = tokio::spawn(async move { cluster.shutdown(Shutdown::graceful(GRACE_PERIOD)).await });
    probe.release(1);
    runs.await.unwrap().unwrap();
    assert_eq!(shutdown.await.unwrap(), Ok(()));
    assert_eq!(probe.deactivations(("test", "a")).len(), 1);

    let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(probe.kind("test"))).await;
    let grain = context.grain(("test", "b")).deadline(Duration::from_secs(60));
    let stuck = tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await });
    WAIT.until("it runs", async || probe.waiting(("test", "b")) == 1).await;
    let shutdown = cluster.shutdown(Shutdown::graceful(Duration::from_millis(200))).await;
    assert_eq!(shutdown, Err(ShutdownError::CutOff { grains: 1 }));
    assert!(matches!(stuck.await.unwrap().unwrap_err(), RequestError::UnknownOutcome { .. }));
    assert_eq!(probe.alive(("test", "b")), 0);
}

#[tokio::test(start_paused = true)]
async fn immediate_shutdown_interrupts_a_graceful_one() {
    let probe = Probe::new();
    let (cluster, context) = start(config(&MemoryNetwork::new(), "a").kind(probe.kind("test"))).await;
    let grain = context.grain(("test", "a")).deadline(Duration::MAX);
    let stuck = tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await });
    WAIT.until("it runs", async || probe.waiting(("test", "a")) == 1).await;
    let _: Said = context.request(("test", "b"), Say::new("")).await.unwrap();
    let begun = Instant::now();
    let (graceful, immediate) = tokio::join!(cluster.shutdown(Shutdown::graceful(GRACE_PERIOD)), async {
        WAIT.until("it drains", async || probe.deactivations(("test", "b")).len() == 1).await;
        cluster.shutdown(Shutdown::immediate()).await
    });
    assert!(begun.elapsed() < GRACE_PERIOD / 2, "{:?}", begun.elapsed());
    let cut_off = Err(ShutdownError::CutOff { grains: 1 });
    assert_eq!([graceful, immediate], [cut_off.clone(), cut_off]);
    assert!(stuck.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn moving_grain_gets_the_full_grace_period() {
    let probe = Probe::new();
    let network = MemoryNetwork::new();
    let (first, context) = start(config(&network, "a").kind(probe.kind("test"))).await;
    let (second, leaver) = start(config(&network, "b").seeds(["a:7"]).kind(probe.kind("test"))).await;
    let owned = |name: &String| leaver.owner(("test", name.as_str())).is_some_and(|owner| owner.id == leaver.id());
    let identity = ("test", (0..).map(|number: u32| number.to_string()).find(owned).unwrap());
    let grain = leaver.grain(identity.clone()).deadline(Duration::from_secs(60));
    let runs = tokio::spawn(async move { grain.request::<_, Said>(Wait {}).await });
    WAIT.until("it runs", async || probe.waiting(identity.clone()) == 1).await;
    let shutdown = tokio::spawn(async move { second.shutdown(Shutdown::graceful(Duration::from_secs(30))).await });
    sleep(Duration::from_secs(25)).await;
    probe.release(1);
    runs.await.unwrap().unwrap();
    assert_eq!(shutdown.await.unwrap(), Ok(()));
    assert_eq!(probe.deactivations(identity).len(), 1);
    drop(context);
    first.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_only_seed_joins_again_after_a_restart() {
    let network = MemoryNetwork::new();
    let member = |host| start(config(&network, host).seeds(["a:7"]));
    let (mut seed, _) = member("a").await;
    let others = [member("b").await, member("c").await];
    for how in [Shutdown::graceful(GRACE_PERIOD), Shutdown::immediate()] {
        seed.shutdown(how).await.unwrap();
        let (restarted, context) = member("a").await;
        assert_eq!(context.topology().members().len(), 3, "it has formed a cluster of its own");
        seed = restarted;
    }
    for cluster in [seed].into_iter().chain(others.map(|(cluster, _)| cluster)) {
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
    }
}

/// A provider that fails to start with the given error, or starts and never reports any address.
#[derive(Debug)]
struct BrokenProvider(Option<ProviderError>);

impl ClusterProvider for BrokenProvider {
    fn start_member<'a>(&'a self, _: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        self.start_client(discovery)
    }

    fn start_client(&self, _: Discovery) -> ProviderFuture<'_> {
        let error = self.0.clone();
        Box::pin(async { error.map_or(Ok(()), Err) })
    }

    fn shutdown(&self, _: bool) -> ProviderFuture<'_> {
        Box::pin(async { Ok(()) })
    }
}

// proves CX-2.4, CX-3.2, CX-5.1
#[tokio::test(start_paused = true)]
async fn a_failed_start_leaves_nothing_behind() {
    type Expected = fn(&StartError) -> bool;
    let network = MemoryNetwork::new();
    let (running, _) = start(config(&network, "taken")).await;
    let idle = tasks();
    let backend = ProviderError::Backend("down".into());
    let starts: [(&str, ClusterConfigBuilder, Expected); 6] = [
        ("taken", config(&network, "taken"), |error| matches!(error, StartError::Listen { .. })),
        ("a", config(&network, "a").seeds(["nowhere:1"]), |error| matches!(error, StartError::Join(_))),
        ("a", config(&network, "a").seeds(["taken:7"]).secret("another"), |error| {
            matches!(error, StartError::Join(_)) && error.to_string().contains("secret")
        }),
        ("a", config(&network, "a").provider(StaticList::new(["b:7"])), |error| {
            matches!(error, StartError::Provider(ProviderError::NotListed { .. }))
        }),
        (
            "a",
            config(&network, "a").provider(BrokenProvider(Some(backend))),
            |error| matches!(error, StartError::Provider(ProviderError::Backend(why)) if why == "down"),
        ),
        (
            "a",
            config(&network, "a").provider(BrokenProvider(None)),
            |error| matches!(error, StartError::Provider(ProviderError::Backend(why)) if why.contains("stopped")),
        ),
    ];
    for (host, builder, expected) in starts {
        let config = builder.build().unwrap();
        let mut events = config.events();
        let error = ClusterActor::start_member(config).await.unwrap_err();
        assert!(expected(&error), "{error:?}");
        let mut seen = Vec::new();
        while let Some(event) = events.next().await {
            seen.push(event);
        }
        let failed = ClusterEvent::StartupFailed { reason: error.to_string() };
        assert_eq!(seen.iter().filter(|event| **event == failed).count(), 1, "{seen:?}");
        assert_eq!(seen.last(), Some(&failed), "it is the last event");
        WAIT.until("its tasks have ended", async || tasks() <= idle).await;
        if host != "taken" {
            network.host(host).listen(&format!("{host}:7")).await.expect("its port is free");
        }
    }
    let client = config(&network, "a").seeds(["nowhere:1"]).build().unwrap();
    let error = ClusterActor::start_client(client).await.unwrap_err();
    assert!(error.to_string().starts_with("no member answered: "), "{error}");
    running.shutdown(Shutdown::graceful(GRACE_PERIOD)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_misconfigured_client_fails_at_once() {
    let network = MemoryNetwork::new();
    let (cluster, _) = start(config(&network, "a")).await;
    let client = |name: &str, seeds: &[&str]| {
        let builder = gristmill::ClusterConfig::builder(name).seeds(seeds.iter().copied());
        ClusterActor::start_client(builder.network(Arc::new(network.host("c"))).build().unwrap())
    };
    let begun = Instant::now();
    let error = client("test", &[]).await.unwrap_err();
    assert!(matches!(error, StartError::Provider(ProviderError::NoSeeds)), "{error}");
    let error = client("another", &["a:7"]).await.unwrap_err();
    assert!(error.to_string().contains(r#"a:7 refused: another cluster: this is "test""#), "{error}");
    assert!(begun.elapsed() < Timing::lan().membership.join_timeout / 10, "{:?}", begun.elapsed());
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

// proves CX-2.4
#[tokio::test(start_paused = true)]
async fn an_abandoned_start_leaves_nothing_behind() {
    let network = MemoryNetwork::new();
    let idle = tasks();
    for round in 0..20 {
        let start = ClusterActor::start_member(config(&network, "a").seeds(["nowhere:1"]).build().unwrap());
        timeout(Duration::from_millis(round * 2), start).await.expect_err("no seed");
        WAIT.until("its tasks have ended", async || tasks() <= idle).await;
        network.host("a").listen("a:7").await.expect("its port is free");
    }
}

// proves CX-5.1, CX-4.1
#[tokio::test(start_paused = true)]
async fn start_and_shutdown_emit_one_event_each() {
    let mut cluster = TestCluster::builder().members(2).start().await;
    for node in cluster.running() {
        let started = |event: &ClusterEvent| *event == ClusterEvent::Started { member: node.id() };
        cluster.eventually("the start is recorded", |_| node.saw(started)).await;
        assert_eq!(node.count(started), 1);
        let topology = node.context().topology();
        assert!(topology.members().iter().all(|member| member.kinds.iter().any(|kind| kind.as_str() == "topic")));
    }
    let third = cluster.add_member().await;
    let newest = |cluster: &TestCluster| {
        cluster.all_agree()
            && cluster.running().all(|node| {
                let metrics = node.context().metrics().unwrap();
                let topology = node.context().topology();
                metrics.members == topology.members().len() as u64
                    && metrics.topology_version == topology.version().get()
            })
    };
    cluster.eventually("the metrics match the topology", newest).await;
    cluster.shutdown(third).await.unwrap();
    cluster.eventually("the metrics match the topology", newest).await;
    for node in [2, 1, 0] {
        cluster.shutdown(node).await.unwrap();
        cluster.shutdown(node).await.unwrap();
        let down = |cluster: &TestCluster| cluster.member(node).saw(|event| *event == ClusterEvent::Shutdown);
        cluster.eventually("it is down", down).await;
        let events = cluster.member(node).events();
        assert_eq!(events.iter().filter(|event| **event == ClusterEvent::Shutdown).count(), 1);
        assert_eq!(events.last(), Some(&ClusterEvent::Shutdown), "the last event");
        assert_eq!(cluster.member(node).count(|event| matches!(event, ClusterEvent::Started { .. })), 1);
    }
}

/// Returns a storage backend, and a reference that is alive for as long as a handle of the backend exists.
fn tracked_storage(backend: MemoryStorage) -> (FaultyStorage, Weak<()>) {
    let storage = FaultyStorage::new(backend);
    let token = Arc::new(());
    let held = Arc::downgrade(&token);
    storage.after(move |_| {
        let _token = &token;
        async { Ok(()) }
    });
    (storage, held)
}

#[tokio::test(start_paused = true)]
async fn a_node_stopped_during_a_drain_leaves_nothing_behind() {
    let idle = tasks();
    let ways = ["kill", "stop", "immediate shutdown", "graceful shutdown"];
    for (way, milliseconds) in ways.into_iter().flat_map(|way| [1, 8, 20, 50, 500].map(|delay| (way, delay))) {
        let network = MemoryNetwork::new();
        let backend = MemoryStorage::new();
        let probe = Probe::new();
        let (first, other) = start(config(&network, "a").storage(backend.clone()).kind(probe.kind("test"))).await;
        let (storage, held) = tracked_storage(backend);
        storage.before(async |_| {
            sleep(Duration::from_millis(5)).await;
            Ok(())
        });
        let (second, context) =
            start(config(&network, "b").seeds(["a:7"]).storage(storage).kind(probe.kind("test"))).await;
        for number in 0..8 {
            let _: Said = context.request(("test", number.to_string()), Say::new("")).await.unwrap();
        }
        let operator = other.operator("oncall");
        let id = context.id();
        let drain = tokio::spawn(async move { operator.drain(id).await });
        sleep(Duration::from_millis(milliseconds)).await;
        match way {
            "kill" => second.actor().kill(),
            "stop" => second.actor().stop(None),
            "immediate shutdown" => drop(second.shutdown(Shutdown::immediate()).await),
            _ => drop(second.shutdown(Shutdown::graceful(GRACE_PERIOD)).await),
        }
        let case = format!("{way} after {milliseconds} ms");
        let ended = second.ended().await;
        assert!(
            !matches!(ended, Err(ShutdownError::Stuck { .. } | ShutdownError::PartFailed { .. })),
            "{case}: {ended:?}"
        );
        if ended == Err(ShutdownError::Aborted) {
            sleep(Duration::from_secs(1)).await;
        }
        assert!(network.host("b").listen("b:7").await.is_ok(), "{case}: the port is in use");
        drop(context);
        WAIT.until(&format!("the backend is dropped: {case}"), async || held.strong_count() == 0).await;
        drain.abort();
        drop(first.shutdown(Shutdown::immediate()).await);
        drop(other);
        WAIT.until(&format!("all tasks have ended: {case}"), async || tasks() <= idle).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_abandoned_in_storage_leaves_nothing_behind() {
    let network = MemoryNetwork::new();
    let idle = tasks();
    let (storage, held) = tracked_storage(MemoryStorage::new());
    let waiting = Arc::new(tokio::sync::Notify::new());
    let notify = Arc::clone(&waiting);
    storage.before(move |_| {
        notify.notify_one();
        std::future::pending()
    });
    tokio::select! {
        started = start(config(&network, "a").storage(storage)) => panic!("{started:?}"),
        () = waiting.notified() => {}
    }
    WAIT.until("its tasks have ended", async || tasks() <= idle).await;
    assert_eq!(held.strong_count(), 0, "the backend is still in memory");
    network.host("a").listen("a:7").await.expect("its port is free");
}

#[test]
fn a_dropped_runtime_drops_the_storage_backend() {
    for _ in 0..3 {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
        let (storage, held) = tracked_storage(MemoryStorage::new());
        let cluster = runtime.block_on(async {
            let builder = config(&MemoryNetwork::new(), "a").storage(storage).kind(Probe::new().kind("test"));
            let (cluster, context) = start(builder).await;
            let _: Said = context.request(("test", "a"), Say::new("")).await.unwrap();
            cluster
        });
        drop(runtime);
        assert_eq!(futures_util::FutureExt::now_or_never(cluster.ended()), Some(Err(ShutdownError::Aborted)));
        assert_eq!(held.strong_count(), 0, "the backend is still in memory");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hanging_backend_does_not_fail_a_shutdown() {
    let storage = FaultyStorage::new(MemoryStorage::new());
    let (cluster, _context) = start(config(&MemoryNetwork::new(), "a").storage(storage.clone())).await;
    storage.before(|_| std::future::pending());
    sleep(Duration::from_secs(2)).await;
    let stopped = timeout(Duration::from_secs(10), cluster.shutdown(Shutdown::graceful(Duration::from_secs(1)))).await;
    assert_eq!(stopped, Ok(Ok(())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocking_backend_does_not_fail_a_shutdown() {
    let storage = FaultyStorage::new(MemoryStorage::new());
    let (cluster, _context) = start(config(&MemoryNetwork::new(), "a").storage(storage.clone())).await;
    let blocked = Arc::new(AtomicUsize::new(0));
    let is_released = Arc::new(AtomicBool::new(false));
    let shared = (Arc::clone(&blocked), Arc::clone(&is_released));
    storage.before(move |operation| {
        if matches!(operation, StorageOperation::Scan { .. }) {
            shared.0.fetch_add(1, Ordering::SeqCst);
            tokio::task::block_in_place(|| {
                while !shared.1.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
        async { Ok(()) }
    });
    WAIT.until("the sweeper is blocked", async || blocked.load(Ordering::SeqCst) > 0).await;
    let stopped = cluster.shutdown(Shutdown::immediate()).await;
    is_released.store(true, Ordering::SeqCst);
    assert_eq!(stopped, Ok(()));
}
