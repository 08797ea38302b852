use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::{ClusterEvent, MemberId};

use crate::history::Seen;
use crate::world::{GRAINS, World};

fn is_fence(event: &ClusterEvent, of: MemberId) -> bool {
    matches!(event, ClusterEvent::Fenced { member, .. } if *member == of)
}

// proves FT-2, FT-5: faults 1 and 7
#[test]
fn a_restarted_process_replaces_its_predecessor() {
    let mut world = World::start(3, 4);
    // A host that refuses connections is detected before the suspicion timeout; a silent one is not.
    for (host_dies, limit) in [(false, 3), (true, 30)] {
        let old = world.id(3);
        let ended = world.now();
        if host_dies {
            world.crash(3)
        } else {
            world.kill(3)
        }
        world.see_dead(&[1, 2], old);
        let others = world.names(&[1, 2]);
        world.history().all_detect_failure(&others, old, ended, Duration::from_secs(limit)).unwrap();
        world.bounce(3);
        world.agree(&[1, 2, 3]);
        assert_ne!(world.id(3), old);
    }
    // Restart before the others can have detected the crash.
    let old = world.id(3);
    world.kill(3);
    world.bounce(3);
    let history = world.end(&[1, 2, 3]);
    assert_ne!(world.id(3), old);
    history.no_false_death(&world.names(&[1, 2, 3])).unwrap();
}

// proves FT-4, FT-5, FT-6: fault 1, more than half of the hosts at once
#[test]
fn a_surviving_minority_waits_for_a_new_seed() {
    let mut world = World::start(5, 6);
    // Wait until all members have settled.
    world.advance(Duration::from_secs(7));
    let left = [1, 2].map(|node| (node, world.id(node)));
    for node in [3, 4, 5] {
        world.crash(node);
    }
    for (node, id) in left {
        world.sees(node, "its fence", |event| is_fence(event, id));
    }
    for node in [3, 4, 5] {
        world.bounce(node);
    }
    // Only a restarted seed node forms a new cluster.
    world.kill(1);
    world.bounce(1);
    let history = world.end(&[1, 2, 3, 4, 5]);
    let takes_over =
        |seen: &Seen| matches!(seen, Seen::Event(ClusterEvent::TopologyUpdated(updated)) if !updated.dead.is_empty());
    assert!(!history.entries().iter().any(|entry| takes_over(&entry.seen)), "{history}");
}

// proves FT-2, FT-9: fault 1, under load
#[test]
fn killed_member_fails_only_its_own_calls() {
    let mut world = World::start(5, 5);
    world.call(true);
    world.advance(Duration::from_secs(3));
    let victim = world.id(4);
    world.kill(4);
    world.agree(&[1, 2, 3, 5]);
    let known = world.now();
    world.advance(Duration::from_secs(10));
    world.call(false);
    world.advance(Duration::from_secs(1));
    let history = world.end(&[1, 2, 3, 5]);
    let mut grains = BTreeSet::new();
    let mut failed = Vec::new();
    for entry in history.entries() {
        match &entry.seen {
            Seen::Answered { grain, activation, .. } if entry.at > known => {
                assert!(!activation.starts_with(&victim.to_string()), "{entry:?}");
                grains.insert(grain);
            }
            Seen::Failed(error) => failed.push(error),
            _ => {}
        }
    }
    assert_eq!(grains.len(), GRAINS, "each grain has answered again");
    assert!(failed.len() <= 5, "each caller may lose the call that it made: {failed:?}");
    world.no_grain_was_active_twice();
}

// proves FT-2, FT-4, FT-5, FT-6, FT-7: fault 3, a partition of five into three and two, under load
#[test]
fn the_smaller_side_stops_first_and_rejoins() {
    let mut world = World::start(5, 1);
    let minority = [4, 5].map(|node| (node, world.id(node)));
    world.call(true);
    // Wait until all members have settled.
    world.advance(Duration::from_secs(7));
    let cut_at = world.now();
    world.partition(&[1, 2, 3], &[4, 5]);
    for (node, id) in minority {
        world.sees(node, "its fence", |event| is_fence(event, id));
    }
    world.agree(&[1, 2, 3]);
    world.advance(Duration::from_secs(10));
    // Checked before healing, because activations may overlap while grains move back.
    world.no_grain_was_active_twice();
    world.heal();
    world.agree(&[1, 2, 3, 4, 5]);
    world.advance(Duration::from_secs(5));
    world.call(false);
    let history = world.end(&[1, 2, 3, 4, 5]);
    for (node, id) in minority {
        assert_ne!(world.id(node), id);
        history.all_detect_failure(&world.names(&[1, 2, 3]), id, cut_at, Duration::from_secs(30)).unwrap();
        history.fenced_before_takeover(id).unwrap();
    }
}

// proves FT-3: fault 4, two members that cannot reach each other, in one direction and in both
#[test]
fn one_broken_link_kills_no_member() {
    let mut world = World::start(4, 2);
    let healthy = world.names(&[1, 2, 3, 4]);
    for (from, to) in [(1, 2), (2, 1)] {
        world.cut(from, to);
        world.advance(Duration::from_secs(30));
    }
    world.heal();
    world.end(&[1, 2, 3, 4]).no_false_death(&healthy).unwrap();
}

// proves FT-2, FT-4, FT-6: fault 4, a member that cannot send, and one that cannot receive
#[test]
fn only_a_mute_or_deaf_member_dies() {
    let mut world = World::start(4, 7);
    let healthy = world.names(&[1, 2, 3]);
    for deaf in [false, true] {
        world.advance(Duration::from_secs(7));
        let faulty = world.id(4);
        for node in 1..=3 {
            let (from, to) = if deaf { (node, 4) } else { (4, node) };
            world.cut(from, to);
        }
        world.agree(&[1, 2, 3]);
        world.sees(4, "its fence", |event| is_fence(event, faulty));
        world.heal();
        world.agree(&[1, 2, 3, 4]);
        world.history().fenced_before_takeover(faulty).unwrap();
    }
    world.end(&[1, 2, 3, 4]).no_false_death(&healthy).unwrap();
}

// proves FT-3, FT-4: fault 5, delay and jitter
#[test]
#[ignore = "drill"]
fn ten_nodes_agree_on_a_slow_network() {
    let mut world = World::with_latency(10, 3, 50, 200);
    let nodes: Vec<usize> = (1..=10).collect();
    world.advance(Duration::from_secs(30));
    let healthy = world.names(&nodes);
    world.end(&nodes).no_false_death(&healthy).unwrap();
}
