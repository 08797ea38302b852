//! Scripted faults.

use std::collections::BTreeSet;
use std::time::Duration;

use gristmill::{ClusterEvent, MemberStatus};
use gristmill_testkit::internal::{Action, Internals, run_once};
use tokio::time::sleep;

use crate::cluster::{Cluster, rejoining};
use crate::load::GRAINS;

/// After this time, all members have settled.
const SETTLING_TIME: Duration = Duration::from_secs(7);

#[track_caller]
fn scenario(members: usize, script: impl AsyncFn(&mut Cluster) + Sync) {
    run_once(rejoining(), 1, async |world| {
        let mut cluster = Cluster::start(world, members).await;
        script(&mut cluster).await;
        cluster.check_invariants();
    });
}

// proves FT-2, FT-5: faults 1 and 7
#[test]
fn a_restarted_process_replaces_its_predecessor() {
    scenario(3, async |cluster| {
        let processes = cluster.agree(&[0, 1, 2]).await;
        // A host that refuses connections is detected before the suspicion timeout; a silent one is not.
        for (action, limit) in [(Action::Crash, 3), (Action::HostFailure, 30)] {
            let old = cluster.id(2).await;
            let ended = cluster.world.elapsed();
            cluster.inject(action, 2);
            let is_death = |event: &_| match event {
                ClusterEvent::MemberStatusChanged { member, to: MemberStatus::Dead, .. } => member.id == old,
                _ => false,
            };
            cluster.sees(0, "a death", is_death).await;
            cluster.sees(1, "a death", is_death).await;
            cluster.history().all_detect_failure(&processes[..2], old, ended, Duration::from_secs(limit)).unwrap();
            cluster.world.heal();
            cluster.restart(2);
            cluster.agree(&[0, 1, 2]).await;
            assert_ne!(cluster.id(2).await, old);
        }
        // Restart before the others can have detected the crash.
        let old = cluster.id(2).await;
        cluster.restart(2);
        let healthy = cluster.agree(&[0, 1, 2]).await;
        assert_ne!(cluster.id(2).await, old);
        assert_eq!(healthy[..2], processes[..2]);
        cluster.history().no_false_death(&healthy).unwrap();
    });
}

// proves FT-4, FT-5, FT-6: fault 1, more than half of the hosts at once
#[test]
fn a_surviving_minority_waits_for_a_new_seed() {
    scenario(5, async |cluster| {
        sleep(SETTLING_TIME).await;
        let survivors = [cluster.id(0).await, cluster.id(1).await];
        for member in [2, 3, 4] {
            cluster.inject(Action::HostFailure, member);
        }
        cluster.sees_fence(0, survivors[0]).await;
        cluster.sees_fence(1, survivors[1]).await;
        cluster.world.heal();
        // Only a restarted seed node forms a new cluster.
        for member in [0, 2, 3, 4] {
            cluster.restart(member);
        }
        cluster.agree(&[0, 1, 2, 3, 4]).await;
        let history = cluster.history();
        let takes_over = |event: &_| matches!(event, ClusterEvent::TopologyUpdated(update) if !update.dead.is_empty());
        assert!(!history.entries().iter().any(|entry| takes_over(&entry.event)), "{history}");
    });
}

// proves FT-2, FT-9: fault 1, under load
#[test]
fn killed_member_fails_only_its_own_calls() {
    scenario(5, async |cluster| {
        cluster.load.start();
        sleep(Duration::from_secs(3)).await;
        let victim = cluster.id(3).await;
        cluster.inject(Action::Crash, 3);
        cluster.agree(&[0, 1, 2, 4]).await;
        let known = cluster.world.elapsed();
        sleep(Duration::from_secs(10)).await;
        cluster.load.stop().await;
        cluster.agree(&[0, 1, 2, 4]).await;

        let calls = cluster.load.calls();
        let mut grains = BTreeSet::new();
        for answer in calls.answers.iter().filter(|answer| answer.at > known) {
            assert_ne!(answer.said.member, victim.to_string(), "{answer:?}");
            grains.insert(answer.grain);
        }
        assert_eq!(grains.len(), GRAINS, "each grain has answered again");
        assert!(calls.errors.len() <= 5, "each caller may lose the call that it made: {:?}", calls.errors);
        cluster.load.no_grain_was_active_twice();
    });
}

// proves FT-2, FT-4, FT-5, FT-6, FT-7: fault 3, a partition of five into three and two, under load
#[test]
fn the_smaller_side_stops_first_and_rejoins() {
    scenario(5, async |cluster| {
        let minority = [(3, cluster.id(3).await), (4, cluster.id(4).await)];
        cluster.load.start();
        sleep(SETTLING_TIME).await;
        let cut_at = cluster.world.elapsed();
        cluster.partition(&[0, 1, 2], &[3, 4]);
        for (member, id) in minority {
            cluster.sees_fence(member, id).await;
        }
        let majority = cluster.agree(&[0, 1, 2]).await;
        sleep(Duration::from_secs(10)).await;
        // Checked before healing, because activations may overlap while grains move back.
        cluster.load.no_grain_was_active_twice();
        cluster.world.heal();
        cluster.agree(&[0, 1, 2, 3, 4]).await;
        sleep(Duration::from_secs(5)).await;
        cluster.agree(&[0, 1, 2, 3, 4]).await;
        for (member, id) in minority {
            assert_ne!(cluster.id(member).await, id);
            assert_eq!(cluster.node(member).await.unwrap().process.restarts, 0);
            cluster.history().all_detect_failure(&majority, id, cut_at, Duration::from_secs(30)).unwrap();
            cluster.history().fenced_before_takeover(id).unwrap();
        }
    });
}

// proves FT-3: fault 4, two members that cannot reach each other, in one direction and in both
#[test]
fn one_broken_link_kills_no_member() {
    scenario(4, async |cluster| {
        let healthy = cluster.agree(&[0, 1, 2, 3]).await;
        for (from, to) in [(0, 1), (1, 0)] {
            cluster.cut(&[from], &[to]);
            sleep(Duration::from_secs(30)).await;
        }
        cluster.world.heal();
        assert_eq!(cluster.agree(&[0, 1, 2, 3]).await, healthy);
        cluster.history().no_false_death(&healthy).unwrap();
    });
}

// proves FT-2, FT-4, FT-6: fault 4, a member that cannot send, and one that cannot receive
#[test]
fn only_a_mute_or_deaf_member_dies() {
    scenario(4, async |cluster| {
        let processes = cluster.agree(&[0, 1, 2, 3]).await;
        let (healthy, faulty) = [0, 1, 2, 3].split_at(3);
        for (senders, receivers) in [(faulty, healthy), (healthy, faulty)] {
            sleep(SETTLING_TIME).await;
            let id = cluster.id(3).await;
            cluster.cut(senders, receivers);
            cluster.agree(healthy).await;
            cluster.sees_fence(3, id).await;
            cluster.world.heal();
            assert_eq!(cluster.agree(&[0, 1, 2, 3]).await, processes);
            cluster.history().fenced_before_takeover(id).unwrap();
        }
        cluster.history().no_false_death(&processes[..3]).unwrap();
    });
}

// proves FT-3, FT-4: fault 5, delay and jitter
#[test]
#[ignore = "long"]
fn ten_nodes_agree_on_a_slow_network() {
    scenario(10, async |cluster| {
        let members: Vec<_> = (0..10).collect();
        // All restart at once, so that the cluster also forms on the slow network.
        for &member in &members {
            cluster.inject(Action::SlowNetwork, member);
            cluster.restart(member);
        }
        let healthy = cluster.agree(&members).await;
        sleep(Duration::from_secs(30)).await;
        cluster.agree(&members).await;
        cluster.history().no_false_death(&healthy).unwrap();
    });
}
