//! A deploy that goes wrong loses no movable state. The members are processes, and the test is their platform.

mod program;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext};
use gristmill_support::process::{Node, WAIT_TIMEOUT, this_test};
use gristmill_support::wait::eventually_blocking;
use tokio::runtime::Runtime;

use self::program::{RoomClient, VERSION};
use crate::free_address;

const ROOMS: usize = 60;
const SHORT_WARM_UP: Duration = Duration::from_secs(1);

struct Pod {
    process: Node,
    health: String,
}

impl Pod {
    /// Returns when it has joined.
    fn start(version: &str, seed: &str, warm_up: Duration) -> Self {
        let health = free_address();
        let mut command = this_test();
        command.env(VERSION, version).env("SEEDS", seed).env("HEALTH", &health);
        command.env("WARM_UP_SECONDS", warm_up.as_secs().to_string());
        let process = Node::launch(command, &["--nocapture"]);
        process.address();
        Self { process, health }
    }

    /// Returns the response of a probe that fails.
    fn probe(&self, path: &str) -> Result<(), String> {
        let mut stream = TcpStream::connect(&self.health).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: pod\r\nconnection: close\r\n\r\n").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
    }

    fn is_unready_because(&self, reason: &str) -> bool {
        self.probe("/readyz").is_err_and(|response| response.contains(reason))
    }
}

/// Two ready pods of version 1, whose rooms each have a guest, and a client.
struct Deployment {
    pods: [Pod; 2],
    context: ClusterContext,
    runtime: Runtime,
}

impl Deployment {
    fn start() -> Self {
        let first = Pod::start("1", "", SHORT_WARM_UP);
        let seed = first.process.address();
        let pods = [first, Pod::start("1", &seed, SHORT_WARM_UP)];
        eventually_blocking("the pods are ready", || pods.iter().all(|pod| pod.probe("/readyz").is_ok()));

        let runtime = Runtime::new().unwrap();
        let config = ClusterConfig::builder("rooms").seeds([seed]).request_timeout(WAIT_TIMEOUT).build().unwrap();
        let (_, context) = runtime.block_on(ClusterActor::start_client(config)).unwrap();
        for room in 0..ROOMS {
            runtime.block_on(async { RoomClient::new(&context, room.to_string()).enter().await }).unwrap();
        }
        Self { pods, context, runtime }
    }

    fn surge(&self, version: &str, warm_up: Duration) -> Pod {
        let pod = Pod::start(version, &self.pods[0].process.address(), warm_up);
        self.await_members(3);
        pod
    }

    fn await_members(&self, count: usize) {
        eventually_blocking("the client knows the members", || self.context.topology().members().len() == count);
    }

    /// Calls each room, and returns the errors. A room that responds must have its guest.
    fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        for room in 0..ROOMS {
            match self.runtime.block_on(async { RoomClient::new(&self.context, room.to_string()).guests().await }) {
                Ok(guests) => assert_eq!(guests, 1, "room {room} was reset"),
                Err(error) => errors.push(error.to_string()),
            }
        }
        errors
    }

    fn assert_intact(&self) {
        assert_eq!(self.errors(), Vec::<String>::new());
        assert_eq!(self.pods.each_ref().map(|pod| pod.probe("/readyz")), [Ok(()), Ok(())]);
    }
}

#[test]
#[ignore = "drill"]
fn a_pod_in_a_crash_loop_loses_no_room() {
    program::run_if_pod();
    let deployment = Deployment::start();
    for _ in 0..5 {
        // However slow the machine is, the pod crashes within its warm-up.
        let pod = deployment.surge("1", Duration::MAX);
        deployment.assert_intact();
        assert!(pod.is_unready_because("warming up"));
        assert_eq!(pod.probe("/livez"), Ok(()));
        pod.process.kill();
        deployment.await_members(2);
    }
    deployment.assert_intact();
}

#[test]
#[ignore = "drill"]
fn a_bad_deploy_stops_and_its_rollback_finds_every_room() {
    const CAUSE: &str = "missing field `title`";
    program::run_if_pod();
    let deployment = Deployment::start();
    let pod = deployment.surge("2", SHORT_WARM_UP);
    eventually_blocking("the readiness probe names the cause", || pod.is_unready_because(CAUSE));

    let errors = deployment.errors();
    assert!((1..ROOMS).contains(&errors.len()), "only the rooms of the new pod fail: {errors:?}");
    assert!(errors.iter().all(|error| error.contains(CAUSE)), "{errors:?}");
    assert!(pod.is_unready_because(CAUSE));
    assert_eq!(pod.probe("/livez"), Ok(()));

    pod.process.signal("TERM");
    eventually_blocking("the new pod has exited", || pod.process.ended().is_some());
    assert_eq!(pod.process.ended(), Some(0));
    deployment.assert_intact();
}
