//! Aliases, shared names and wrong addresses in the configuration of members.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill::{Address, ClusterActor, ClusterConfig, ClusterContext, MemoryHost, MemoryNetwork, Network, Timing};
use gristmill_testkit::TestCluster;
use gristmill_transport::network::BoxFuture;
use gristmill_transport::{Listener, Stream};
use tokio::time::Instant;

/// A host's network that also accepts fully qualified host names.
#[derive(Debug)]
struct Domain(MemoryHost);

impl Network for Domain {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let address = address.replace(".shop.svc", "");
        Box::pin(async move { self.0.connect(&address).await })
    }
}

#[tokio::test(start_paused = true)]
async fn seeds_are_found_through_aliases() {
    let network = MemoryNetwork::new();
    let hosts = ["shop-0", "shop-1", "shop-2"];
    let start = |host: &'static str| {
        let domain = Arc::new(Domain(network.host(host)));
        let config = ClusterConfig::builder("test").network(domain).listen(format!("{host}:7")).timing(Timing::test());
        ClusterActor::start_member(config.seeds(hosts.map(|host| format!("{host}.shop.svc:7"))).build().unwrap())
    };
    let (first, second, third) = tokio::join!(start(hosts[0]), start(hosts[1]), start(hosts[2]));
    let contexts = [first, second, third].map(|started| started.unwrap().1);
    let deadline = Instant::now() + Duration::from_secs(30);
    while !contexts.iter().all(|context| context.topology().members().len() == 3) {
        assert!(Instant::now() < deadline, "they do not form one cluster");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A host's network in which the name `shop` resolves to all members.
#[derive(Debug)]
struct Service {
    host: MemoryHost,
    published: Arc<Mutex<Vec<&'static str>>>,
    /// The name resolves to one virtual address, which connects to a random member.
    is_virtual: bool,
}

impl Network for Service {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let published = self.published.lock().unwrap().clone();
        let any = published.get(rand::random_range(0..published.len().max(1))).copied().unwrap_or("nowhere:7");
        let address = if address == "virtual:7" { any } else { address };
        Box::pin(async move { self.host.connect(address).await })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<Address>>> {
        let published = self.published.lock().unwrap().clone();
        let resolved = match address {
            "shop:7" if self.is_virtual => vec!["virtual:7".into()],
            "shop:7" => published.into_iter().map(Address::from).collect(),
            other => vec![other.into()],
        };
        Box::pin(async move { if resolved.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(resolved) } })
    }
}

/// Starts three members concurrently with `shop` as their only seed. Returns the size of each one's first topology.
async fn start_behind_one_name(is_virtual: bool) -> [usize; 3] {
    let network = MemoryNetwork::new();
    let published = Arc::<Mutex<Vec<_>>>::default();
    let addresses = ["a:7", "b:7", "c:7"];
    let start = |address: &'static str| {
        let host = network.host(address.trim_end_matches(":7"));
        let service = Arc::new(Service { host, published: Arc::clone(&published), is_virtual });
        let config = ClusterConfig::builder("test").network(service).listen(address).timing(Timing::test());
        let config = config.seeds(["shop:7"]).build().unwrap();
        async move {
            let (_, context) = ClusterActor::start_member(config).await.unwrap();
            (context.topology().members().len(), context)
        }
    };
    let publish = async {
        for address in addresses.into_iter().rev() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            published.lock().unwrap().insert(0, address);
        }
    };
    let (a, b, c, ()) = tokio::join!(start(addresses[0]), start(addresses[1]), start(addresses[2]), publish);
    let deadline = Instant::now() + Duration::from_secs(30);
    let agree = |context: &ClusterContext| context.topology().members().len() == 3;
    while ![&a.1, &b.1, &c.1].into_iter().all(agree) {
        assert!(Instant::now() < deadline, "they do not form one cluster");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    [a.0, b.0, c.0]
}

#[tokio::test(start_paused = true)]
async fn one_seed_name_may_resolve_to_all_members() {
    let seen = start_behind_one_name(false).await;
    assert!(
        seen.into_iter().filter(|members| *members == 1).count() <= 1,
        "more than one has formed a cluster: {seen:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn members_behind_one_address_find_each_other() {
    start_behind_one_name(true).await;
}

/// Other members would send their calls to the wrong address.
#[tokio::test(start_paused = true)]
async fn joining_a_member_with_a_wrong_address_fails() {
    let network = MemoryNetwork::new();
    let config = |host: &str| {
        let host = Arc::new(network.host(host));
        ClusterConfig::builder("test").network(host).timing(Timing::test())
    };
    let first = config("first").listen("first:1").advertise("nowhere:1").build().unwrap();
    let (_first, _) = ClusterActor::start_member(first).await.unwrap();
    let second = config("second").listen("second:1").seeds(["first:1"]).build().unwrap();
    let refused = ClusterActor::start_member(second).await.unwrap_err().to_string();
    assert!(refused.contains("nowhere:1"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn wrong_address_evicts_no_healthy_member() {
    let cluster = TestCluster::builder().members(3).start().await;
    let healthy = cluster.member(1).context().address().clone();
    for advertised in [healthy.as_str(), "nowhere:1"] {
        let newcomer = Arc::new(cluster.network().host("newcomer"));
        let config = ClusterConfig::builder("test").network(newcomer).listen("newcomer:1").advertise(advertised);
        let seeds = [0, 2].map(|node| cluster.member(node).context().address().clone());
        let config = config.timing(Timing::test()).seeds(seeds).build().unwrap();
        let refused = ClusterActor::start_member(config).await.unwrap_err().to_string();
        assert!(refused.contains(advertised), "{refused}");
        cluster.eventually("the members agree", TestCluster::all_agree).await;
        assert_eq!(cluster.running().count(), 3, "{}", cluster.describe());
    }
}
