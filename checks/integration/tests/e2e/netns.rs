//! Each process runs in its own network namespace, which can lose packets or be unplugged.
//!
//! These tests need root and `ip`, and some need `nft`. A test that lacks a prerequisite prints `skipped: …` and
//! passes, unless `GRISTMILL_REQUIRE_NETNS` is set.

use std::path::Path;
use std::time::{Duration, Instant};

use gristmill_support::lab::{Lab, skip};
use gristmill_support::process::{Node, agree, assert_none_died, grains_of, settle};

use crate::PROGRAM;

const FAST: &[&str] = &["--fast"];

/// Runs a test with three settled members, each on its own host. A fourth host is free.
fn on_hosts(flags: &[&str], test: impl FnOnce(&Lab, [Node; 3])) {
    let lab = match Lab::set_up(4) {
        Ok(lab) => lab,
        Err(why) => return skip(&format!("no network namespaces: {why}")),
    };
    let nodes = [1, 2, 3].map(|host| start(&lab, host, &[], flags));
    agree(&nodes.each_ref());
    settle(&nodes.each_ref());
    test(&lab, nodes);
}

fn start(lab: &Lab, host: usize, environment: &[(&str, &str)], flags: &[&str]) -> Node {
    let [here, first, second] = [host, 1, 2].map(|host| lab.address(host));
    let mut command = lab.on(host, PROGRAM);
    command.envs(environment.iter().copied());
    let all = ["--listen", &here, "--seed", &first, "--seed", &second];
    Node::launch(command, &[&all, flags].concat())
}

#[test]
fn all_interfaces_include_ipv4() {
    on_hosts(FAST, |lab, [first, second, third]| {
        third.ask("leave").unwrap();
        let only = "echo 1 > /proc/sys/net/ipv6/bindv6only";
        assert!(lab.on(3, "sh").args(["-c", only]).status().unwrap().success());
        let third = start(lab, 3, &[], &["--fast", "--listen", "[::]:7000"]);
        agree(&[&first, &second, &third]);
    });
}

// proves FT-4, FT-6: fault 3
#[test]
fn a_minority_stops_and_its_successor_joins() {
    on_hosts(FAST, |lab, [first, second, minority]| {
        lab.unplug(3);
        minority.event("Fenced");
        minority.event("Shutdown");
        agree(&[&first, &second]);
        lab.plug(3);
        let successor = start(lab, 3, &[], FAST);
        agree(&[&first, &second, &successor]);
    });
}

// proves FT-3: fault 5, loss
#[test]
#[ignore = "drill"]
fn losing_a_fifth_of_packets_kills_no_member() {
    on_hosts(&[], |lab, nodes| {
        let call = format!("call {} 5000", grains_of(&nodes[1], &nodes[0], 1)[0]);
        nodes[0].ask(&call).unwrap();
        if let Err(why) = lab.lose_a_fifth() {
            return skip(&why);
        }
        let end = Instant::now() + Duration::from_secs(10);
        let mut answered = 0;
        while Instant::now() < end {
            // A connection and its calls fail when nothing arrives for 5 s.
            answered += usize::from(nodes[0].ask(&call).is_ok());
        }
        assert!(answered > 0);
        agree(&nodes.each_ref());
        assert_none_died(&nodes.each_ref());
    });
}

// proves FT-2, FT-5: fault 12, half-open connections, and another cluster's process on the port
#[test]
#[ignore = "drill"]
fn vanished_host_is_detected() {
    on_hosts(FAST, |lab, [first, second, victim]| {
        lab.unplug(3);
        victim.kill();
        agree(&[&first, &second]);
        let stranger = start(lab, 3, &[], &["--cluster", "another"]);
        lab.plug(3);
        first.event("ConnectionRefused");
        agree(&[&first, &second]);
        stranger.kill();
        let successor = start(lab, 3, &[], FAST);
        agree(&[&first, &second, &successor]);
        assert_none_died(&[&first, &second]);
    });
}

/// As in a pod whose sidecar is not up yet, its connections are refused.
#[test]
#[ignore = "drill"]
fn late_network_resets_no_grain_and_repeats_no_singleton() {
    const GRAINS: usize = 40;

    on_hosts(&["--movable"], |lab, [first, second, third]| {
        let turns = || {
            let answers = (0..GRAINS).map(|grain| first.ask(&format!("call {grain} 20000")).unwrap());
            Vec::from_iter(answers.map(|answer| answer.split_once(' ').unwrap().1.parse::<u32>().unwrap()))
        };
        assert_eq!(turns(), [1; GRAINS]);
        if let Err(why) = (1..=3).try_for_each(|host| lab.filter(host, &[4], "meta l4proto tcp reject with tcp reset"))
        {
            return skip(&why);
        }
        let late = start(lab, 4, &[], &["--movable", "--warm-up", "30", "--seed", &lab.address(4)]);
        agree(&[&late]);
        assert_eq!(turns(), [2; GRAINS]);
        assert!(!late.lines().iter().any(|line| line.contains("ActivationStarted")), "{:?}", late.lines());

        (1..=3).for_each(|host| lab.remove_filters(host));
        agree(&[&first, &second, &third, &late]);
        assert_eq!(turns(), [3; GRAINS]);
        let has_moved = |grain| first.ask(&format!("where {grain}")) == Ok(late.address());
        assert!((0..GRAINS).any(has_moved));
    });
}

const FAKETIME: [&str; 2] =
    ["/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1", "/usr/lib/faketime/libfaketimeMT.so.1"];

// proves FT-3: fault 10
#[test]
#[ignore = "drill"]
fn a_jump_of_the_wall_clock_changes_nothing() {
    let Some(library) = FAKETIME.into_iter().find(|path| Path::new(path).exists()) else {
        return skip("libfaketime is not installed");
    };
    on_hosts(FAST, |lab, [first, second, third]| {
        third.ask("leave").unwrap();
        let file = std::env::temp_dir().join(format!("gristmill-clock-{}", std::process::id()));
        let environment = [
            ("LD_PRELOAD", library),
            ("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap()),
            ("FAKETIME_NO_CACHE", "1"),
            ("DONT_FAKE_MONOTONIC", "1"),
        ];
        std::fs::write(&file, "+0").unwrap();
        let third = start(lab, 3, &environment, FAST);
        agree(&[&first, &second, &third]);
        let clock = |node: &Node| node.ask("clock").unwrap().parse::<i64>().unwrap();
        for (by, seconds) in [("+3600", 3600), ("-3600", -3600), ("+0", 0)] {
            // Replaced atomically, because libfaketime reads the file on every clock access.
            let next = file.with_extension("next");
            std::fs::write(&next, by).unwrap();
            std::fs::rename(&next, &file).unwrap();
            let ahead = clock(&third) - clock(&first);
            assert!((ahead - seconds).abs() < 60, "the clock does not jump: {ahead}");
            std::thread::sleep(Duration::from_secs(1));
        }
        std::fs::remove_file(&file).unwrap();
        agree(&[&first, &second, &third]);
        assert_none_died(&[&first, &second, &third]);
    });
}
