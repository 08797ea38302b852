//! The membership lease.

use super::*;

fn among(members: core::ops::RangeInclusive<u128>) -> Node {
    let mut node = Node::with(Config::lan()).among(members.map(|id| up(MemberId::new(id))));
    // Acks from before the test do not renew the lease.
    node.run_with(50, 10_000, &[B, C, D]);
    node
}

fn lease(node: &Node) -> Timestamp {
    node.membership.lease().unwrap()
}

#[test]
fn healthy_member_renews_its_lease_early() {
    for mut node in [among(2..=3), among(2..=4), Node::new().among([up(B), up(C)]), Node::new().among([])] {
        for milliseconds in (10_050..60_000).step_by(50) {
            node.run_with(milliseconds, milliseconds, &[B, C, D]);
            assert!(lease(&node) > at(milliseconds + 1000), "{:?} at {milliseconds}", lease(&node));
        }
    }
}

#[test]
fn ack_renews_the_lease_from_before_its_ping() {
    let mut node = among(2..=3);
    let before = lease(&node);
    node.run_to(11_100);
    let pings = node.bodies();
    // This process stalls, and reads the acks when it resumes.
    for (to, body) in pings {
        if let Body::Ping { sequence } = body {
            node.receive(60_000, to, vec![], Body::PingAck { sequence });
        }
    }
    assert!(lease(&node) < at(20_000), "{:?}, {before:?}", lease(&node));
}

#[test]
fn expired_lease_needs_acks_from_a_majority() {
    let mut node = among(2..=5);
    node.timer = node.timer.map(|(_, epoch)| (at(60_000), epoch));
    node.run_to(60_000);
    let asked = |node: &Node| {
        let is_asked = |(to, body): (MemberId, Body)| match body {
            Body::Ping { sequence } if sequence != ProbeSequence::POLL => Some((to, sequence)),
            _ => None,
        };
        node.bodies().into_iter().filter_map(is_asked).collect::<Vec<_>>()
    };
    let pings = asked(&node);
    assert!([2, 3, 4, 5].map(MemberId::new).iter().all(|id| pings.iter().any(|(to, _)| to == id)), "{pings:?}");
    // One member suspects this node, which refutes. Earlier acks no longer count.
    node.receive(60_010, B, vec![suspect(ME, C)], Body::Gossip);
    for (to, sequence) in pings {
        node.receive(60_020, to, vec![], Body::PingAck { sequence });
    }
    assert!(lease(&node) < at(60_000));
    node.run_to(60_030);
    for (to, sequence) in asked(&node) {
        assert!(lease(&node) < at(60_000));
        node.receive(60_040, to, vec![], Body::PingAck { sequence });
    }
    assert!(lease(&node) > at(66_000));
}

#[test]
fn node_that_is_its_own_majority_renews_alone() {
    let mut older = among(2..=2);
    older.run_with(10_050, 30_000, &[]);
    assert!(lease(&older) > at(30_000));
    let mut younger = Node::with(Config::lan()).among([up(MemberId::new(0))]);
    younger.run_with(50, 2000, &[]);
    assert!(lease(&younger) < at(7000), "{:?}", lease(&younger));
}

#[test]
fn joining_node_does_not_hide_a_partition() {
    let mut node = Node::with(Config::lan()).among([up(MemberId::new(0))]);
    node.run_with(50, 10_000, &[MemberId::new(0)]);
    node.receive(10_000, MemberId::new(0), vec![], Body::Ping { sequence: ProbeSequence::new(7) });
    node.request(10_000, record(B, 0, Stage::Joining));
    // The older member takes over after 9 s at the earliest.
    node.run_with(10_050, 17_000, &[B]);
    assert_eq!(node.membership.phase(), Phase::Stopped);
}

#[test]
fn forgotten_node_never_introduces_itself() {
    let mut node = among(2..=3);
    let is_introduction = |(_, message): &(_, Message)| message.updates.iter().any(|it| it.id() == ME && !it.is_gone());
    // These have waited in the socket since the stall began.
    let other_table = Node::new().membership.cx.table.digests().to_vec();
    for body in [Body::Compare { buckets: other_table }, Body::Sync { complete: u64::MAX }, POLL] {
        node.receive(120_000, B, vec![], body);
        assert!(!node.sent().is_empty() && !node.sent().iter().any(is_introduction), "{:?}", node.sent());
    }
    node.input(120_000, Input::Leave);
    assert_eq!(node.sent(), []);

    // Members that still know it need its farewell.
    node.input(120_000, Input::Drained);
    assert_eq!(node.bodies(), [(B, Body::Gossip), (C, Body::Gossip)]);
    assert!(!node.sent().iter().any(is_introduction));
}

#[test]
fn forgotten_members_need_a_majority_of_their_old_cluster() {
    let restarted = MemberId::new(5);
    for (answering, phase) in [(&[B][..], Phase::Stopped), (&[B, C], Phase::Up)] {
        let mut node = Node::with(Config::lan()).among([B, C, D, restarted].map(up));
        node.run_with(50, 10_000, &[B, C, D, restarted]);
        node.timer = node.timer.map(|(_, epoch)| (at(160_000), epoch));
        // This node and B are now the older half of the members that it knows.
        node.fail(160_000, restarted, SendFailure::Superseded { by: MemberId::new(6) });

        node.run_with(160_000, 161_500, answering);
        assert_eq!(lease(&node) > at(161_500), phase == Phase::Up);
        node.run_with(161_550, 180_000, answering);
        assert_eq!(node.membership.phase(), phase);
    }
}

#[test]
fn members_that_die_during_a_stall_still_count() {
    for (restarted, phase) in [(&[B][..], Phase::Up), (&[B, C], Phase::Stopped)] {
        let mut node = among(2..=3);
        node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
        for member in restarted {
            node.fail(30_000, *member, SendFailure::Superseded { by: MemberId::new(member.bits() + 10) });
        }
        node.run_with(30_000, 31_500, &[C]);
        assert_eq!(lease(&node) > at(31_500), phase == Phase::Up);
        node.run_with(31_550, 50_000, &[C]);
        assert_eq!(node.membership.phase(), phase);
    }
}

#[test]
fn members_that_leave_during_a_stall_do_not_count() {
    // A leaving member that cannot reach this node is fenced before its farewell.
    for stage in [Stage::Leaving, Stage::Removed] {
        let mut node = among(2..=3);
        node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
        for member in [B, C] {
            node.receive(30_000, member, vec![record(member, 0, stage)], Body::Gossip);
            node.fail(30_000, member, SendFailure::Superseded { by: MemberId::new(member.bits() + 10) });
        }
        node.run_with(30_000, 50_000, &[]);
        assert!(lease(&node) > at(50_000), "{stage:?}");
    }
}

#[test]
fn lone_node_with_memory_yields_to_a_newer_cluster() {
    let joining = record(D, 0, Stage::Joining);
    let cases = [(true, up(D), Phase::Stopped), (true, joining, Phase::Up), (false, up(D), Phase::Up)];
    for (keeps_memory, sender, phase) in cases {
        let mut node = among(2..=2);
        if keeps_memory {
            node.membership.keep_memory();
        }
        node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
        node.fail(30_000, B, SendFailure::Superseded { by: D });
        node.run_with(30_000, 30_700, &[]);
        assert_eq!(lease(&node) > at(30_700), !keeps_memory);
        node.request(30_700, sender);
        node.run_with(30_750, 50_000, &[]);
        assert_eq!(node.membership.phase(), phase);
    }
}

#[test]
fn node_without_a_lease_merges_with_no_cluster() {
    let mut node = among(2..=3);
    node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
    assert_eq!(node.request(30_000, up(D)), JoinAnswer::Undecided);
    node.fail(30_000, B, SendFailure::Superseded { by: D });
    assert!(!node.effects.iter().any(|effect| matches!(effect, Effect::Join { .. })), "{:?}", node.effects);

    node.run_with(30_000, 31_000, &[C]);
    assert!(matches!(node.request(31_000, up(D)), JoinAnswer::Accepted { .. }));
}

#[test]
fn only_a_node_that_no_member_answers_yields() {
    let merging = Config { downing: Downing::Off, ..Config::lan() };
    for (config, answering) in [(Config::lan(), &[B][..]), (merging, &[])] {
        let mut node = Node::with(config).among([up(B)]);
        node.membership.keep_memory();
        node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
        node.request(30_000, up(D));
        node.run_with(30_000, 50_000, answering);
        assert!(lease(&node) > at(50_000));
    }
}

#[test]
fn second_stall_repeats_the_wait_for_a_cluster() {
    let mut node = among(2..=2);
    node.membership.keep_memory();
    node.timer = node.timer.map(|(_, epoch)| (at(20_000), epoch));
    node.run_to(20_000);
    node.timer = node.timer.map(|(_, epoch)| (at(60_000), epoch));
    node.run_to(60_000);
    assert!(lease(&node) < at(60_000));
    node.run_with(60_050, 62_000, &[]);
    assert!(lease(&node) > at(62_000));
}

#[test]
fn node_that_leaves_after_a_stall_keeps_its_vote() {
    let mut node = among(2..=2);
    node.timer = node.timer.map(|(_, epoch)| (at(30_000), epoch));
    node.fail(30_000, B, SendFailure::Superseded { by: D });
    node.input(30_000, Input::Leave);
    node.run_with(30_000, 40_000, &[]);
    assert!(lease(&node) > at(40_000));
}
