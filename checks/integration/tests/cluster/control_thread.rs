//! Members on TCP and a multi-threaded runtime, whose control plane has a thread of its own.

use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use gristmill::storage::MemoryStorage;
use gristmill::{ClusterActor, ClusterConfig, ClusterConfigBuilder, Timing};
use gristmill_support::wait::Wait;
use gristmill_testkit::storage::FaultyStorage;
use gristmill_testkit::{Probe, Said, Say};
use tokio::runtime::{Builder, Runtime};

const BLOCKED: &str = "all worker threads of the runtime are blocked";

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

fn member() -> ClusterConfigBuilder {
    ClusterConfig::builder("test").storage(MemoryStorage::new()).witness().kind(Probe::new().kind("test"))
}

/// The last line of the response to a health check.
fn check(address: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\n\r\n").unwrap();
    std::io::read_to_string(stream).ok()?.lines().last().map(String::from)
}

/// Waits until a health check gets this response, or none.
fn until_check_gets(address: &str, path: &str, expected: Option<&str>) {
    let wait = Wait::up_to(Duration::from_secs(30)).every(Duration::from_millis(25));
    wait.value_blocking(|| (path, check(address, path)), |(_, response)| response.as_deref() == expected);
}

#[test]
#[ignore = "drill"]
fn a_lone_member_reports_a_hang_and_recovers() {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let mut timing = Timing::lan();
    timing.membership.probe_interval /= 2;
    timing.membership.probe_timeout /= 2;
    let config = member().timing(timing).health_checks(address.as_str()).build().unwrap();
    let runtime = runtime();
    let (_cluster, context) = runtime.block_on(ClusterActor::start_member(config)).unwrap();

    let (release, released) = mpsc::channel::<()>();
    runtime.spawn(async move { released.recv() });
    until_check_gets(&address, "/readyz", Some(BLOCKED));
    until_check_gets(&address, "/livez", None);
    drop(release);
    until_check_gets(&address, "/readyz", Some("ok"));
    runtime.block_on(context.request::<_, Said>(("test", "any"), Say::new(""))).unwrap();
}

#[test]
fn dropping_the_runtime_frees_the_port_and_the_backend() {
    let threads = Arc::new(Mutex::new(Vec::new()));
    let storage = FaultyStorage::new(MemoryStorage::new());
    let recorded = Arc::clone(&threads);
    storage.before(move |_| {
        recorded.lock().unwrap().push(thread::current().name().map(String::from));
        async { Ok(()) }
    });
    let runtime = runtime();
    let started = runtime.block_on(ClusterActor::start_member(member().storage(storage).build().unwrap())).unwrap();
    let address = started.1.address().to_string();

    drop(runtime);
    TcpListener::bind(address).unwrap();
    drop(started);
    let threads = Arc::into_inner(threads).expect("the backend is still in use").into_inner().unwrap();
    assert!(!threads.is_empty() && !threads.contains(&Some("gristmill-control".into())), "it is the user's code");
}

#[test]
#[ignore = "drill"]
fn a_long_queue_of_short_tasks_is_no_hang() {
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let runtime = runtime();
    let config = member().health_checks(address.as_str()).build().unwrap();
    let _started = runtime.block_on(ClusterActor::start_member(config)).unwrap();

    for _ in 0..900 {
        runtime.spawn(async { thread::sleep(Duration::from_millis(5)) });
    }
    let last = runtime.spawn(async {});
    while !last.is_finished() {
        assert_ne!(check(&address, "/readyz").as_deref(), Some(BLOCKED));
        thread::sleep(Duration::from_millis(100));
    }
}
