//! Which side of a partition survives, and when the other stops.

use super::*;

fn ids(members: core::ops::RangeInclusive<u128>) -> Vec<MemberId> {
    members.map(MemberId::new).collect()
}

/// Member 1 of members 1 to `count`, which are all settled.
fn settled(count: u128) -> Node {
    Node::with(Config::lan()).among(ids(2..=count).into_iter().map(up))
}

fn fence(node: &Node) -> Option<&Fence> {
    node.events.iter().find_map(|event| if let Event::Fenced(fence) = event { Some(fence) } else { None })
}

#[test]
fn the_minority_stops_before_the_majority_takes_over() {
    let mut minority = settled(5);
    minority.run_with(50, 20_000, &[B]);
    let fence = fence(&minority).unwrap();
    assert_eq!((fence.members.clone(), fence.unreachable.clone()), (ids(1..=5), ids(3..=5)));
    let fenced_by = fence.since + Duration::from_millis(2500);

    let mut majority = settled(5);
    majority.run_with(50, 40_000, &ids(2..=3));
    let deaths = majority.events.iter().filter_map(|event| match event {
        Event::StatusChanged { to: MemberStatus::Dead, observed_at, .. } => Some(*observed_at),
        _ => None,
    });
    let deaths: Vec<_> = deaths.collect();
    assert_eq!((deaths.len(), majority.membership.active().len()), (2, 3));
    assert!(deaths.iter().all(|at| *at > fenced_by), "{deaths:?}, {fenced_by:?}");
}

#[test]
fn half_with_the_oldest_member_wins_a_tie() {
    let mut older = settled(2);
    older.run_with(50, 30_000, &[]);
    assert_eq!(older.membership.active(), [member(ME)]);
    let mut younger = Node::with(Config::lan()).among([up(MemberId::new(0))]);
    younger.run_with(50, 30_000, &[]);
    assert!(fence(&younger).is_some());
}

#[test]
fn a_node_without_the_majority_admits_no_member() {
    let mut node = settled(3);
    node.run_with(50, 4000, &[]);
    assert_eq!(node.request(4000, record(MemberId::new(9), 0, Stage::Joining)), JoinAnswer::Undecided);
    for id in [B, C] {
        node.gossip(4010, id, vec![record(id, 2, Stage::Up)]);
    }
    node.run_with(4050, 30_000, &[B, C]);
    assert_eq!(node.membership.phase(), Phase::Up, "a short disturbance costs nothing");
    assert!(matches!(node.request(30_000, record(MemberId::new(9), 0, Stage::Joining)), JoinAnswer::Accepted { .. }));
}

#[test]
fn unsettled_members_cannot_create_a_majority() {
    let mut node = settled(4);
    for id in ids(10..=13) {
        node.gossip(10, id, vec![up(id)]);
    }
    node.gossip(20, MemberId::new(10), vec![suspect(B, C)]);
    node.run_with(50, 20_000, &ids(10..=13));
    assert!(fence(&node).is_some(), "one of four settled members");

    let mut node = settled(4);
    for id in ids(10..=13) {
        node.gossip(10, id, vec![up(id)]);
    }
    let all = [ids(2..=4), ids(10..=13)].concat();
    node.run_with(50, 20_000, &all);
    assert_eq!(node.membership.stats().settled, 8);
    node.run_with(20_050, 60_000, &ids(10..=13));
    assert!(fence(&node).is_none() && node.membership.active().len() == 5, "five of eight");
}

/// A message without records, which requests or confirms equal tables.
const ARE_EQUAL: Body = Body::Compare { buckets: vec![] };
const EQUAL: Body = Body::Sync { complete: 0 };

#[test]
fn newcomers_settle_when_all_have_confirmed() {
    let mut node = Node::with(Config::lan());
    node.input(0, Input::Start { seeds: vec![] });
    for id in [B, C] {
        node.gossip(10, id, vec![up(id)]);
    }
    node.run_to(210);
    let asked: Vec<_> = node.bodies().into_iter().filter(|(_, body)| *body == ARE_EQUAL).collect();
    assert_eq!(asked, [(B, ARE_EQUAL), (C, ARE_EQUAL)]);
    let differs = |body| Message { updates: vec![], digest: TableDigest::new(7), body };
    node.receive(220, B, vec![], EQUAL);
    node.input(220, Input::Received { from: C, message: differs(EQUAL) });
    node.input(220, Input::Received { from: C, message: differs(ARE_EQUAL) });
    assert_eq!(node.membership.stats().settled, 1, "C knows other members");
    node.receive(230, C, vec![], ARE_EQUAL);
    assert_eq!((node.bodies(), node.membership.stats().settled), (vec![(C, EQUAL)], 3));
    node.run_to(1000);
    assert!(node.bodies().iter().all(|(_, body)| *body != ARE_EQUAL), "nothing is left to confirm");
}

#[test]
fn confirmed_view_counts_until_a_later_one_settles() {
    let oldest = MemberId::new(0);
    let newcomers = ids(5..=7);
    let goes_on = |confirms: bool| {
        let mut node = Node::with(Config::lan()).among([]);
        node.gossip(10, oldest, vec![up(oldest)]);
        if confirms {
            // That member may settle both, and survive alone as the older half.
            node.receive(20, oldest, vec![], ARE_EQUAL);
            node.gossip(30, oldest, vec![suspect(MemberId::new(9), oldest)]);
        }
        for id in &newcomers {
            node.gossip(40, *id, vec![up(*id)]);
        }
        node.run_with(50, 20_000, &newcomers);
        fence(&node).is_none()
    };
    assert!(goes_on(false) && !goes_on(true));
}

#[test]
fn deaths_do_not_turn_a_minority_into_a_majority() {
    let mut node = settled(5);
    node.run_with(50, 4000, &[]);
    assert!(node.membership.partition.is_minority());
    for id in ids(2..=5) {
        node.fail(4000, id, SendFailure::Superseded { by: MemberId::new(99) });
    }
    node.run_with(4050, 10_000, &[]);
    assert!(fence(&node).is_some());
}

#[test]
fn older_of_two_may_leave_right_after_a_stall() {
    let older = MemberId::new(0);
    let mut node = Node::with(Config::lan()).among([up(older)]);
    let mut now = 50;
    while !node.membership.partition.is_minority() {
        node.run_with(now, now + 50, &[]);
        now += 50;
    }
    node.run_with(now, now + 600, &[]);

    node.receive(now + 610, older, vec![record(older, 2, Stage::Up)], Body::PingAck { sequence: ProbeSequence::POLL });
    node.gossip(now + 620, older, vec![record(older, 2, Stage::Leaving)]);
    node.run_with(now + 650, now + 10_000, &[older]);
    assert_eq!(fence(&node), None);
}

#[test]
fn kill_of_the_oldest_just_after_a_join_is_survived() {
    let oldest = MemberId::new(0);
    let timeout = u64::try_from(Config::lan().probe_timeout.as_millis()).unwrap();
    let is_fenced = |answering: &[MemberId]| {
        let mut node = Node::with(Config::lan()).among([up(oldest)]);
        node.gossip(10, C, vec![up(C)]);
        node.gossip(50, C, vec![suspect(oldest, C)]);
        node.run_with(50, 100 + timeout, answering);
        node.gossip(100 + timeout, C, vec![dead(oldest, C)]);
        node.run_with(150 + timeout, 2_000 + timeout, answering);
        node.run_with(2_050 + timeout, 10_000, &[C]);
        node.membership.phase() == Phase::Stopped
    };
    assert!(!is_fenced(&[C]), "the new member has answered all the time");
    assert!(is_fenced(&[]), "the oldest may have stopped because this node was cut off");
}

#[test]
fn indirectly_reachable_member_counts_as_reachable() {
    let mut node = settled(3);
    // B does not answer this node, but C reaches it.
    for milliseconds in (50..30_000).step_by(50) {
        node.run_to(milliseconds);
        for (to, body) in node.bodies().into_iter().filter(|(to, _)| *to == C) {
            let answer = match body {
                Body::Ping { sequence } => Body::PingAck { sequence },
                Body::PingRequest { sequence, target, .. } => {
                    Body::PingReport { sequence, target, outcome: PingOutcome::Reached }
                }
                _ => continue,
            };
            node.receive(milliseconds, to, vec![], answer);
        }
    }
    assert_eq!(node.status(B), Some(MemberStatus::Up));
}

#[test]
fn large_clusters_are_polled_round_robin() {
    let mut node = settled(200);
    node.gossip(100, B, vec![suspect(C, B)]);
    let mut polled = alloc::collections::BTreeSet::new();
    for (milliseconds, most) in [(100, 64), (600, 64), (1100, 64), (1600, 64)] {
        node.run_to(milliseconds);
        let polls: Vec<_> = node.bodies().into_iter().filter(|(_, body)| *body == POLL).map(|(to, _)| to).collect();
        assert!(polls.len() <= most && polls.contains(&C), "the suspect first");
        polled.extend(polls);
    }
    assert_eq!(polled.len(), 199);
}
