//! A member on a Tokio runtime of its own, as "A busy application" in the guide recommends.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use gristmill::query::Index;
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainStorage as _, Kind, PostgresStorage, Shutdown,
};
use gristmill_support::postgres::Server;
use gristmill_support::wait::{TIMEOUT, eventually};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};

const WORKERS: usize = 2;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Vehicle {
    position: u64,
}

#[gristmill::grain]
impl Vehicle {
    const POSITION: Index<VehicleClient, Self, u64> = Index::new("position", |vehicle| Some(vehicle.position));

    fn place(&mut self, position: u64) {
        self.position = position;
    }

    #[call(write_behind)]
    fn report(&mut self, position: u64) {
        self.position = position;
    }

    fn position(&self) -> u64 {
        self.position
    }
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build().unwrap()
}

async fn start_member(url: &str) -> (Cluster, ClusterContext) {
    let storage = PostgresStorage::connect(url).await.unwrap();
    let kind = Kind::of::<Vehicle>().write_behind_delay(Duration::from_secs(3_600));
    let config = ClusterConfig::builder("fleet").storage(storage).witness().request_timeout(TIMEOUT).kind(kind);
    ClusterActor::start_member(config.build().unwrap()).await.unwrap()
}

/// Occupies each worker until the result is dropped.
fn block_workers(runtime: &Runtime) -> Vec<mpsc::Sender<()>> {
    let mut releases = Vec::new();
    for _ in 0..WORKERS {
        let (release, released) = mpsc::channel();
        let (start, started) = mpsc::channel();
        runtime.spawn(async move {
            start.send(()).unwrap();
            released.recv()
        });
        started.recv().unwrap();
        releases.push(release);
    }
    releases
}

#[test]
fn member_needs_no_worker_of_the_application() {
    let grains = runtime();
    let Some(server) = grains.block_on(Server::shared()) else { return };
    let url = grains.block_on(server.create("own_runtime", ""));
    let (cluster, context) = grains.block_on(start_member(&url));

    let query = async || context.find(Vehicle::POSITION).equal(1).count().await;
    grains.block_on(eventually("the index is complete", async || query().await.is_ok()));

    let application = runtime();
    let blocked = block_workers(&application);
    application.block_on(async {
        let vehicle = VehicleClient::new(&context, "van");
        assert_eq!(vehicle.position().await, Ok(0));
        vehicle.place(1).once("key").await.unwrap();
        // The application's timers do not run either.
        let timeout = grains.spawn(async { tokio::time::sleep(TIMEOUT).await });
        tokio::select! {
            count = query() => assert_eq!(count.unwrap(), 1),
            _ = timeout => panic!("the query waits for a worker of the application"),
        }
        vehicle.report(2).await.unwrap();
    });
    drop(blocked);
    drop(application);

    grains.block_on(async {
        cluster.shutdown(Shutdown::graceful(TIMEOUT)).await.unwrap();
        let storage = PostgresStorage::connect(&url).await.unwrap();
        let record = storage.load(&("vehicle", "van").into()).await.unwrap().unwrap();
        assert_eq!(record.data, r#"{"position":2}"#);
    });
}

/// Returns the median latency of first reads from a client, while 100 tasks that yield every 8 ms saturate the runtime
/// of the member's application.
fn first_read_latency(url: &str, has_own_runtime: bool) -> Duration {
    let application = runtime();
    let own = has_own_runtime.then(runtime);
    let grains = own.as_ref().unwrap_or(&application);
    let (cluster, member) = grains.block_on(start_member(url));
    let config = ClusterConfig::builder("fleet").seeds([member.address().clone()]).request_timeout(TIMEOUT);
    let caller = runtime();
    let (_client, context) = caller.block_on(ClusterActor::start_client(config.build().unwrap())).unwrap();
    caller.block_on(async { VehicleClient::new(&context, "first").position().await }).unwrap();

    let busy = || async {
        loop {
            std::thread::sleep(Duration::from_millis(8));
            tokio::task::yield_now().await;
        }
    };
    let tasks: Vec<_> = (0..100).map(|_| application.spawn(busy())).collect();
    let mut latencies = [0, 1, 2, 3, 4].map(|name| {
        let began = Instant::now();
        caller.block_on(async { VehicleClient::new(&context, name.to_string()).position().await }).unwrap();
        began.elapsed()
    });
    for task in tasks {
        task.abort();
    }
    grains.block_on(cluster.shutdown(Shutdown::graceful(TIMEOUT))).unwrap();
    *latencies.select_nth_unstable(2).1
}

#[test]
#[ignore = "long"]
fn own_runtime_makes_first_reads_ten_times_as_fast() {
    let setup = runtime();
    let Some(server) = setup.block_on(Server::shared()) else { return };
    let shared = first_read_latency(&setup.block_on(server.create("shared_runtime", "")), false);
    let own = first_read_latency(&setup.block_on(server.create("second_runtime", "")), true);
    println!("a first read takes {shared:.1?} on the application's runtime, and {own:.1?} on its own");
    assert!(shared >= 10 * own);
}
