//! End-to-end tests with nodes as processes, on loopback and in network namespaces.
#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers

mod deploys;
mod kubernetes;
mod netns;
mod queues;
mod templates;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use gristmill_support::process::{Node, WAIT_TIMEOUT, agree, assert_none_died, grains_of, settle};

/// The node binary; see `testkit/src/bin/node.rs`.
const PROGRAM: &str = env!("CARGO_BIN_EXE_testkit_node");

/// Starts a process, and does not wait for it to join.
fn spawn(flags: &[&str]) -> Node {
    Node::launch(Command::new(PROGRAM), flags)
}

/// Starts members and waits until they agree on the topology.
fn cluster<const N: usize>(flags: &[&str]) -> [Node; N] {
    let seed = spawn(flags);
    let address = seed.address();
    let flags = [flags, &["--seed", &address]].concat();
    let mut seed = Some(seed);
    let nodes = std::array::from_fn(|_| seed.take().unwrap_or_else(|| spawn(&flags)));
    agree(&nodes.each_ref());
    nodes
}

/// An address without a listener. Its port is below the ephemeral range, so that it stays free.
fn free_address() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let first = std::process::id() as usize % 200 * 100;
    loop {
        let address = format!("127.0.0.1:{}", 10_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000);
        if TcpStream::connect(&address).is_err() {
            return address;
        }
    }
}

/// Calls the grains round-robin while `during` runs, and returns the errors. `during` receives a function that waits
/// for a number of further calls.
fn calls_during(caller: &Node, grains: &[String], during: impl FnOnce(&dyn Fn(usize))) -> Vec<String> {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let stopped = AtomicBool::new(false);
    let calls = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let calling = scope.spawn(|| {
            let mut errors = Vec::new();
            for grain in grains.iter().cycle().take_while(|_| !stopped.load(Ordering::Relaxed)) {
                errors.extend(caller.ask(&format!("call {grain} 20000")).err());
                calls.fetch_add(1, Ordering::Relaxed);
            }
            errors
        });
        let stop = Stop(&stopped);
        during(&|more| {
            let until = calls.load(Ordering::Relaxed) + more;
            let deadline = Instant::now() + WAIT_TIMEOUT;
            while calls.load(Ordering::Relaxed) < until {
                assert!(Instant::now() < deadline, "the calls have stalled");
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        drop(stop);
        calling.join().unwrap()
    })
}

// proves CX-2.1, MG-2.1, TG-3
#[test]
fn nodes_join_and_call_each_other() {
    let nodes: [_; 2] = cluster(&[]);
    nodes[0].event(&format!("status {} unknown joining", nodes[1].address()));
    nodes[0].event(&format!("status {} joining up", nodes[1].address()));
    for (caller, host) in [(&nodes[0], &nodes[1]), (&nodes[1], &nodes[0])] {
        let grain = grains_of(host, caller, 1).remove(0);
        assert_eq!(caller.ask(&format!("call {grain} 5000")), Ok(format!("{} 1", host.address())));
    }
}

#[test]
fn health_checks_survive_file_descriptor_exhaustion() {
    let address = free_address();
    let mut member = Command::new("sh");
    member.args(["-c", r#"ulimit -n 40; exec "$0""#, env!("CARGO_BIN_EXE_shop")]);
    member.env("LISTEN", "127.0.0.1:0").env("HEALTH", &address);
    let member = Node::launch(member, &[]);
    let passes = |path: &str| {
        let mut answer = String::new();
        let mut socket = TcpStream::connect(&address).ok()?;
        socket.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).ok()?;
        socket.read_to_string(&mut answer).ok()?;
        answer.starts_with("HTTP/1.1 200").then_some(())
    };
    let wait_for = |what, holds: &dyn Fn() -> bool| {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds() {
            assert!(Instant::now() < deadline, "timed out waiting until the member is {what}");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    // A member is alive before it has opened its own listener, which needs a file descriptor too.
    wait_for("ready", &|| passes("/ready").is_some());
    let silent: Vec<_> = (0..50).map(|_| TcpStream::connect(&address).unwrap()).collect();
    wait_for("out of file descriptors", &|| {
        member.lines().iter().any(|line| line.contains("cannot accept health checks"))
    });
    drop(silent);
    wait_for("alive again", &|| passes("/alive").is_some());
}

// proves MG-2.2, MG-3.1, VA-3.2, VA-3.5: fault 1
#[test]
fn only_grains_of_a_killed_member_move() {
    let [caller, stays, victim] = cluster(&[]);
    let lost = grains_of(&victim, &caller, 10);
    let kept = grains_of(&stays, &caller, 10);
    let call = |grain: &String| caller.ask(&format!("call {grain} 20000")).unwrap();
    kept.iter().for_each(|grain| assert_eq!(call(grain), format!("{} 1", stays.address())));
    let errors = calls_during(&caller, &lost, |wait_for| {
        wait_for(2 * lost.len());
        victim.kill();
        wait_for(2 * lost.len());
    });
    // Only the call that was in flight may fail.
    assert!(errors.len() <= 1 && errors.iter().all(|error| error.contains("UnknownOutcome")), "{errors:?}");
    agree(&[&caller, &stays]);
    assert!(lost.iter().all(|grain| !call(grain).starts_with(&victim.address())));
    kept.iter().for_each(|grain| assert_eq!(call(grain), format!("{} 2", stays.address())));
}

// proves MG-3.2, FT-5: fault 7, a restart on the same port before the crash is detected
#[test]
fn a_killed_member_restarts_on_its_port() {
    let seed = spawn(&[]);
    let address = free_address();
    let first = seed.address();
    let flags = ["--listen", &address, "--seed", &first];
    let old = spawn(&flags);
    agree(&[&seed, &old]);
    let grain = grains_of(&old, &seed, 1).remove(0);
    assert!(seed.ask(&format!("call {grain} 5000")).is_ok());
    old.kill();
    let new = spawn(&flags);
    assert_ne!(new.id(), old.id());
    agree(&[&seed, &new]);
    let answer = seed.ask(&format!("call {grain} 20000")).unwrap();
    assert!(answer.ends_with(" 1"), "a new activation: {answer}");
}

#[test]
#[ignore = "drill"]
fn a_killed_cluster_forms_again() {
    let addresses: [_; 3] = std::array::from_fn(|_| free_address());
    let seeds: Vec<&str> = addresses.iter().flat_map(|address| ["--seed", address]).collect();
    let start = |address: &String| spawn(&[&["--listen", address], &seeds[..]].concat());
    for _ in 0..2 {
        let nodes = addresses.each_ref().map(start);
        agree(&nodes.each_ref());
        nodes.iter().for_each(Node::kill);
    }
    // One by one, the last seed first. It forms the cluster, because the other hosts refuse connections.
    let nodes = [2, 1, 0].map(|index| {
        let node = start(&addresses[index]);
        node.address();
        node
    });
    agree(&nodes.each_ref());
}

#[test]
#[ignore = "long"]
fn new_cluster_survives_a_stalled_member() {
    let [oldest, second, third] = cluster(&["--fast"]);
    settle(&[&oldest, &second, &third]);
    oldest.signal("STOP");
    agree(&[&second, &third]);
    assert_none_died(&[&second, &third]);
}

// proves MG-3.3, FT-3: fault 2, shorter than a suspicion
#[test]
fn a_member_refutes_after_a_short_stall() {
    let nodes: [_; 3] = cluster(&[]);
    nodes[2].signal("STOP");
    nodes[0].event(&format!("status {} up suspect", nodes[2].address()));
    nodes[2].signal("CONT");
    nodes[0].event("SuspicionRefuted");
    agree(&nodes.each_ref());
    assert_none_died(&nodes.each_ref());
}

// proves MG-2.2, FT-6, FT-8: fault 2, longer than a suspicion
#[test]
fn a_member_rejoins_after_a_long_stall() {
    let [caller, host, stalled] = cluster(&["--fast", "--rejoin"]);
    settle(&[&caller, &host, &stalled]);
    let grain = grains_of(&stalled, &stalled, 1).remove(0);
    assert_eq!(stalled.ask(&format!("call {grain} 5000")), Ok(format!("{} 1", stalled.address())));
    let errors = calls_during(&caller, &grains_of(&host, &caller, 3), |_| {
        stalled.signal("STOP");
        agree(&[&caller, &host]);
    });
    assert_eq!(errors, Vec::<String>::new(), "calls between the other members succeed");
    stalled.signal("CONT");
    stalled.event("Fenced");
    stalled.event("Rejoined");
    for node in [&caller, &host] {
        node.eventually("topology", |members| members.contains(&stalled.address()));
    }
    assert_none_died(&[&caller, &host]);
}

// proves FT-6: fault 2, longer than a suspicion
#[test]
#[ignore = "drill"]
fn member_declared_dead_starts_no_turn_after_a_stall() {
    let [caller, host, stalled] = cluster(&["--fast"]);
    settle(&[&caller, &host, &stalled]);
    let grains = grains_of(&stalled, &caller, 50);
    let queue = |from: &Node, count| grains.iter().for_each(|grain| drop(from.ask(&format!("queue {grain} {count}"))));
    queue(&caller, 1);
    queue(&stalled, 400);
    stalled.signal("STOP");
    // These messages wait in the socket; the earlier ones wait in the mailboxes.
    queue(&caller, 10);
    agree(&[&caller, &host]);
    let woken = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_micros();
    stalled.signal("CONT");
    stalled.event("Fenced");
    stalled.event("Shutdown");
    let begun: u128 = stalled.ask("begun").unwrap().parse().unwrap();
    assert!(begun > 0 && begun < woken, "a turn started {} µs after the member resumed", begun.abs_diff(woken));
}

// proves CX-2.3, MG-2.3, MG-4.1, VA-2.4, VA-3.5
#[test]
fn a_leave_loses_no_call() {
    let [caller, stays, leaver] = cluster(&[]);
    let errors = calls_during(&caller, &grains_of(&leaver, &caller, 10), |wait_for| {
        wait_for(20);
        leaver.ask("leave").unwrap();
        agree(&[&caller, &stays]);
        wait_for(20);
    });
    assert_eq!(errors, Vec::<String>::new());
    assert_none_died(&[&caller, &stays, &leaver]);
}

#[test]
fn junk_on_the_port_disturbs_no_member() {
    let [caller, host, target] = cluster(&[]);
    let grains = [grains_of(&host, &caller, 2), grains_of(&target, &caller, 2)].concat();
    let connect = || TcpStream::connect(target.address()).unwrap();
    let errors = calls_during(&caller, &grains, |wait_for| {
        let junk: Vec<u8> = (0_u32..4096).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        for bytes in [&junk[..], b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", &0x8000_0000_u32.to_be_bytes()] {
            let mut stream = connect();
            stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
            // The node may close the connection before all bytes are written.
            drop(stream.write_all(bytes));
            let end = stream.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
            assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)), "{end:?}");
        }
        target.event("ConnectionRefused");
        let silent: Vec<_> = (0..100).map(|_| connect()).collect();
        wait_for(100);
        drop(silent);
        wait_for(10);
    });
    assert_eq!(errors, Vec::<String>::new());
    assert_none_died(&[&caller, &host, &target]);
}
