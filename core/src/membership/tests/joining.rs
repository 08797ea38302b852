//! Joining, forming a cluster, admitting others, and rejoining.

use super::*;

fn start(seeds: &[&str]) -> Node {
    let mut node = Node::new();
    node.input(0, Input::Start { seeds: seeds.iter().copied().map(Address::from).collect() });
    node
}

impl Node {
    fn answer(&mut self, milliseconds: u64, address: &str, answer: JoinAnswer) {
        self.input(milliseconds, Input::JoinAnswered { address: address.into(), answer: Ok(answer) });
    }

    fn absent(&mut self, milliseconds: u64, address: &str) {
        let answer = Err(ContactFailure::Absent("refused".into()));
        self.input(milliseconds, Input::JoinAnswered { address: address.into(), answer });
    }

    fn asked(&self) -> Vec<&str> {
        self.effects
            .iter()
            .filter_map(|effect| if let Effect::Join { address, .. } = effect { Some(address.as_str()) } else { None })
            .collect()
    }

    fn has_joined(&self) -> bool {
        self.membership.phase() == Phase::Up
    }
}

fn accepted(records: impl IntoIterator<Item = Record>) -> JoinAnswer {
    JoinAnswer::Accepted { records: shared(records) }
}

#[test]
fn a_node_without_seeds_forms_a_cluster_at_once() {
    let joining = MemberStatus::Joining;
    let up = MemberStatus::Up;
    let path = [changed(ME, None, joining, 0), changed(ME, Some(joining), up, 0), Event::Joined];
    assert_eq!(start(&[]).events, path);
}

#[test]
fn the_first_seed_forms_when_no_other_is_in_a_cluster() {
    let mut node = start(&["host:1", "host:2", "host:3"]);
    assert_eq!(node.asked(), ["host:2", "host:3"]);
    node.absent(1, "host:2");
    node.answer(2, "host:3", JoinAnswer::Undecided);
    node.run_to(1000);
    assert!(!node.has_joined(), "that one is in a cluster");
    node.answer(1001, "host:3", JoinAnswer::NotReady);
    assert!(node.has_joined());
}

#[test]
fn restarted_seed_joins_the_members_that_contact_it() {
    let mut alone = start(&["host:1"]);
    alone.run_to(999);
    assert!(!alone.has_joined(), "members may ask");
    alone.run_to(1000);
    assert!(alone.has_joined());

    let mut node = start(&["host:1"]);
    assert_eq!(node.request(500, up(B)), JoinAnswer::NotReady);
    assert_eq!(node.asked(), ["host:2"]);
    node.run_to(2000);
    assert!(!node.has_joined(), "a cluster exists");
    node.answer(2001, "host:2", accepted([up(B), up(C)]));
    node.receive(2002, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.absent(2003, "host:2");
    assert!(!node.has_joined(), "C has not answered");
    node.answer(2004, "host:2", accepted([up(B), up(C)]));
    node.receive(2005, C, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    assert_eq!(node.membership.active().len(), 3);
}

#[test]
fn a_seed_that_reaches_no_member_gives_up() {
    let mut node = start(&["host:1"]);
    for milliseconds in (500..10_000).step_by(500) {
        node.run_to(milliseconds);
        assert!(!node.has_joined(), "members ask");
        node.request(milliseconds, up(B));
        let answer = Err(ContactFailure::Unreachable("no route".into()));
        node.input(milliseconds + 1, Input::JoinAnswered { address: "host:2".into(), answer });
    }
    node.run_to(10_000);
    let Some(Event::JoinFailed(error)) = node.events.last() else { panic!("{:?}", node.events) };
    assert_eq!(error.to_string(), "no seed accepted the join: host:2 (unreachable: no route)");
}

#[test]
fn later_seeds_wait_for_each_seed_before_them() {
    for (seeds, patience) in [(["host:2", "host:1", "host:3"], 5000), (["host:2", "host:3", "host:1"], 10_000)] {
        let mut node = start(&seeds);
        node.absent(1, "host:2");
        node.run_to(patience - 1);
        assert!(!node.has_joined());
        node.run_to(patience);
        assert!(node.has_joined());
    }
}

#[test]
fn latest_seed_list_decides_which_node_forms() {
    let listed = |seeds: &[&str]| Input::Discovered { addresses: seeds.iter().copied().map(Address::from).collect() };
    let mut node = start(&["host:1"]);
    node.input(500, listed(&["host:2", "host:1"]));
    assert_eq!(node.asked(), ["host:2"]);
    node.answer(501, "host:2", JoinAnswer::NotReady);
    node.run_to(5499);
    assert!(!node.has_joined(), "the other one comes first");
    node.input(5499, listed(&["host:1", "host:3"]));
    assert_eq!(node.asked(), ["host:3"]);
    node.absent(5500, "host:3");
    node.run_to(6498);
    assert!(!node.has_joined(), "members may ask");
    node.run_to(6499);
    assert!(node.has_joined());
    node.run_to(9000);
    assert!(!node.asked().contains(&"host:2"), "it is no longer listed");
}

#[test]
fn seeds_that_refuse_connections_are_not_waited_for() {
    let joined_at = |second: fn(u64) -> Option<JoinAnswer>| {
        let mut node = start(&["host:2", "host:3", "host:1", "host:4"]);
        (1..9000).find(|milliseconds| {
            node.run_to(*milliseconds);
            for address in node.asked().into_iter().map(ToString::to_string).collect::<Vec<_>>() {
                match second(*milliseconds).filter(|_| address == "host:3") {
                    Some(answer) => node.answer(*milliseconds, &address, answer),
                    None => node.absent(*milliseconds, &address),
                }
            }
            node.has_joined()
        })
    };
    assert!(joined_at(|_| None).is_some_and(|at| (1500..1700).contains(&at)));
    assert_eq!(joined_at(|_| Some(JoinAnswer::NotReady)), None, "that one forms the cluster");
    let starts_late = |at| (at > 1000).then_some(JoinAnswer::NotReady);
    assert_eq!(joined_at(starts_late), None, "it was about to start");
}

#[test]
fn no_seed_waits_for_one_that_was_cut_off() {
    let joins = |answer: JoinAnswer| {
        let mut node = start(&["host:2", "host:1"]);
        for milliseconds in (1..8000).step_by(1000) {
            node.run_to(milliseconds);
            node.request(milliseconds, record(B, 0, Stage::Joining));
            node.answer(milliseconds + 1, "host:2", answer.clone());
        }
        node.has_joined()
    };
    assert!(!joins(JoinAnswer::NotReady), "that one forms the cluster");
    assert!(joins(cut_off(2, &FIVE)));
}

#[test]
fn seeds_may_be_aliases_of_members() {
    let itself = |address: &str| Input::JoinAnswered { address: address.into(), answer: Err(ContactFailure::Itself) };
    let mut first = start(&["one:1", "two:2"]);
    first.input(1, itself("one:1"));
    assert!(!first.has_joined(), "the other seed may be in a cluster");
    first.answer(2, "two:2", JoinAnswer::NotReady);
    first.run_to(1001);
    assert!(first.has_joined());

    let mut second = start(&["one:1", "two:2"]);
    second.input(1, itself("two:2"));
    second.answer(2, "one:1", accepted([up(B)]));
    second.receive(3, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    assert!(second.has_joined());
    second.input(4, Input::Discovered { addresses: ["one:1", "two:2"].map(Address::from).to_vec() });
    assert!(second.asked().is_empty(), "both are known");
}

// proves MG-2.1
#[test]
fn a_joiner_is_up_when_all_members_have_answered() {
    let mut node = start(&["host:2"]);
    node.answer(1, "host:2", accepted([up(B), up(C), record(D, 0, Stage::Joining)]));
    assert_eq!(node.bodies(), [(B, POLL), (C, POLL), (D, POLL)]);
    node.receive(2, D, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.receive(2, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    assert!(!node.has_joined(), "one is missing");
    node.run_to(200);
    assert_eq!(node.bodies(), [(C, POLL)], "it is asked again");
    node.receive(201, C, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    assert!(node.has_joined());

    let mut node = start(&["host:2"]);
    node.receive(1, B, vec![up(B)], POLL);
    assert_eq!((node.has_joined(), node.sent().len()), (false, 2), "a joiner answers pings");
    node.receive(1, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.answer(2, "host:2", accepted([up(B)]));
    assert!(node.has_joined());
}

#[test]
fn join_is_retried_with_exponential_backoff() {
    let mut node = start(&["host:2"]);
    let mut rounds = vec![0];
    for milliseconds in 1..9000 {
        node.run_to(milliseconds);
        rounds.extend((node.asked() == ["host:2"]).then_some(milliseconds));
    }
    for (index, pause) in rounds.windows(2).map(|pair| pair[1] - pair[0]).enumerate() {
        let full = (100 << index).min(2000);
        assert!((full / 2 - 1..=full + 1).contains(&pause), "pause {index} of {pause} ms");
    }
    assert!(rounds.len() >= 6);
}

#[test]
fn failed_join_reports_its_reason() {
    let failed = |node: Node| match node.events.last() {
        Some(Event::JoinFailed(error)) => error.to_string(),
        other => panic!("{other:?}"),
    };
    let mut refused = start(&["host:2", "host:3"]);
    let answer = Err(ContactFailure::Refused("another cluster".into()));
    refused.input(1, Input::JoinAnswered { address: "host:2".into(), answer });
    assert_eq!(refused.events, [], "the other seed may accept it");
    refused.run_to(10_000);
    assert_eq!(failed(refused), "host:2 refused: another cluster");

    // proves MG-3.2
    let mut blocked = start(&["host:2"]);
    let retry_after = Duration::from_secs(7);
    blocked.answer(1, "host:2", JoinAnswer::Blocked { reason: "dead".into(), retry_after });
    assert_eq!(failed(blocked), "host:2 blocks this node: dead; retry after 7s");

    let mut unanswered = start(&["host:2", "host:3", "host:4"]);
    unanswered.answer(2, "host:2", JoinAnswer::NotReady);
    unanswered.absent(3, "host:3");
    unanswered.run_to(10_000);
    let text =
        "no seed accepted the join: host:2 (not ready), host:3 (nothing listens there: refused), host:4 (no answer)";
    assert_eq!(failed(unanswered), text);

    let not_reached =
        "the join was accepted, but host:2 does not answer this node at host:1, the address that it advertises";
    let mut silent = start(&["host:2"]);
    silent.answer(1, "host:2", accepted([up(B)]));
    silent.run_to(10_000);
    assert_eq!(failed(silent), not_reached);
    let mut given_up = start(&["host:2"]);
    given_up.answer(1, "host:2", accepted([up(B)]));
    given_up.gossip(2, B, vec![dead(ME, B)]);
    assert_eq!(failed(given_up), not_reached);
}

#[test]
fn a_joiner_waits_while_a_member_is_suspected() {
    let mut node = start(&["host:2"]);
    node.answer(1, "host:2", accepted([up(B), up(C)]));
    node.receive(2, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.gossip(3, B, vec![suspect(C, B)]);
    node.run_to(10_500);
    assert_eq!(node.membership.phase(), Phase::Joining);
    node.gossip(10_600, B, vec![dead(C, B)]);
    assert!(node.has_joined());
}

#[test]
fn a_joiner_waits_while_members_answer() {
    let mut node = start(&["host:2"]);
    node.answer(1, "host:2", accepted([up(B), up(C), up(D)]));
    node.receive(2, B, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.run_to(8999);
    node.receive(9000, C, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    node.run_to(19_999);
    assert_eq!(node.membership.phase(), Phase::Joining);
    node.run_to(20_000);
    assert!(matches!(node.events.last(), Some(Event::JoinFailed(JoinError::NotReached { .. }))), "{:?}", node.events);
}

#[test]
fn join_timeout_grows_with_slow_progress() {
    let mut node = start(&["host:2"]);
    node.answer(1, "host:2", accepted([up(B), up(C), up(D), up(MemberId::new(9))]));
    for (milliseconds, member) in [(2, B), (9000, C), (18_000, D)] {
        node.run_to(milliseconds - 1);
        node.receive(milliseconds, member, vec![], Body::PingAck { sequence: ProbeSequence::POLL });
    }
    node.run_to(39_999);
    assert_eq!(node.membership.phase(), Phase::Joining);
    node.run_to(40_000);
    assert_eq!(node.membership.phase(), Phase::Stopped);
}

#[test]
fn a_joiner_waits_for_a_busy_seed() {
    let mut node = start(&["host:2"]);
    for milliseconds in (5000..130_000).step_by(5000) {
        node.run_to(milliseconds);
        assert!(milliseconds > 60_000 || node.membership.phase() == Phase::Joining, "after {milliseconds} ms");
        node.membership.seed_is_busy(at(milliseconds));
    }
    assert_eq!(node.membership.phase(), Phase::Stopped, "it may be stalled");
}

#[test]
fn addresses_without_a_live_member_are_contacted() {
    let mut node = Node::new().among([up(B), dead(C, B)]);
    let addresses = ["host:1", "host:2", "host:4"].map(Address::from).to_vec();
    node.input(0, Input::Discovered { addresses });
    let mut asked = node.asked();
    asked.sort_unstable();
    assert_eq!(asked, ["host:3", "host:4"]);
    node.absent(1, "host:4");
    assert!(node.has_joined() && node.events.is_empty());
    node.run_to(500);
    assert!(node.asked().contains(&"host:4"), "and again after a while");
    node.input(501, Input::Leave);
    node.run_to(1000);
    assert!(node.asked().contains(&"host:4"), "by members that leave, too");
}

// Admission

// proves MG-2.1
#[test]
fn accepted_joiner_gets_the_table_and_a_ping() {
    let mut node = Node::new().among([up(B)]);
    let joiner = record(C, 0, Stage::Joining);
    let answer = node.request(10, joiner.clone());
    assert_eq!(answer, accepted([up(ME), up(B), joiner]));
    assert_eq!(node.events, [changed(C, None, MemberStatus::Joining, 10)]);
    assert_eq!(node.bodies(), [(C, POLL)]);
    assert!(node.membership.active().iter().all(|member| member.id != C), "a joiner owns no keys");
    node.gossip(20, C, vec![up(C)]);
    assert_eq!(node.events, [changed(C, Some(MemberStatus::Joining), MemberStatus::Up, 20)]);
}

// proves MG-3.2
#[test]
fn a_dead_id_is_refused_until_it_is_forgotten() {
    let mut node = Node::new().among([up(C), dead(B, C)]);
    let mut ask = |seconds: u64| {
        node.run_to(seconds * 1000);
        node.request(seconds * 1000, record(B, 9, Stage::Joining))
    };
    let blocked = |seconds, reason: &str| {
        let reason = reason.into();
        let retry_after = Duration::from_secs(seconds);
        JoinAnswer::Blocked { reason, retry_after }
    };
    assert_eq!(ask(10), blocked(50 + 30, &alloc::format!("{C} declared it dead; it advertises host:2")));
    assert_eq!(ask(70), blocked(20, "it was removed"));
    assert!(matches!(ask(90), JoinAnswer::Accepted { .. }));
}

// protoactor-dotnet #1447, #2143
#[test]
fn a_new_process_replaces_the_old_one_at_its_address() {
    let at_b = |id| Record::new(Member::new(id, address(B), []), Incarnation::new(1), Stage::Up);
    let superseded = |by| Some(QuarantineReason::Superseded { by });
    let reason = |node: &Node, id| {
        node.membership.quarantined().into_iter().find(|entry| entry.member.id == id).map(|entry| entry.reason)
    };
    let mut node = Node::new().among([up(B), up(D)]);
    assert!(matches!(node.request(10, at_b(C)), JoinAnswer::Accepted { .. }));
    assert_eq!(node.bodies(), [(B, POLL), (C, POLL)], "the connection tells which of them runs there");
    assert_eq!((node.status(B), node.status(C)), (Some(MemberStatus::Up), Some(MemberStatus::Up)));
    node.fail(20, B, SendFailure::Superseded { by: D });
    assert_eq!(reason(&node, B), None, "that one runs elsewhere");
    node.fail(20, B, SendFailure::Superseded { by: C });
    assert_eq!(reason(&node, B), superseded(C));

    let mut wrong_address = Node::new().among([up(B), up(D)]);
    wrong_address.gossip(10, C, vec![at_b(C)]);
    assert_eq!(wrong_address.bodies()[0], (B, POLL));
    wrong_address.fail(20, C, SendFailure::Superseded { by: B });
    assert_eq!((reason(&wrong_address, B), reason(&wrong_address, C)), (None, superseded(B)));

    let mut leaving = Node::new().among([record(B, 2, Stage::Leaving), up(D)]);
    leaving.fail(10, B, SendFailure::Superseded { by: C });
    assert_eq!(leaving.status(B), Some(MemberStatus::Dead), "it was killed while it drained");
    let mut leaving = Node::new().among([record(B, 2, Stage::Leaving)]);
    leaving.fail(10, B, SendFailure::Refused);
    assert_eq!(leaving.status(B), Some(MemberStatus::Dead), "its host refuses connections");
}

#[test]
fn joiner_with_this_nodes_address_or_id_is_rejected() {
    let mut node = Node::new().among([]);
    let same_address = Record::new(Member::new(B, address(ME), []), Incarnation::default(), Stage::Joining);
    assert!(matches!(node.request(0, same_address), JoinAnswer::Blocked { .. }));
    assert_eq!(node.request(0, record(ME, 7, Stage::Joining)), JoinAnswer::NotReady);
}

// Rejoining after a partition

/// This node was member 1 of these.
fn come_back(members: &[u128]) -> Node {
    let mut node = Node::new();
    let through = ["host:1", "host:2", "host:3"].map(Address::from).to_vec();
    let members = members.iter().copied().map(MemberId::new).collect();
    node.input(0, Input::Return { through, was: ME, members });
    node
}

fn cut_off(was: u128, members: &[u128]) -> JoinAnswer {
    let JoinAnswer::CutOff { view, .. } = come_back(members).request(1, record(D, 0, Stage::Joining)) else { panic!() };
    JoinAnswer::CutOff { was: MemberId::new(was), view }
}

const FIVE: [u128; 5] = [1, 2, 3, 4, 5];

#[test]
fn cut_off_majority_forms_a_new_cluster() {
    let mut node = come_back(&FIVE);
    node.answer(4001, "host:2", cut_off(2, &FIVE));
    node.answer(4002, "host:3", cut_off(3, &FIVE));
    assert!(!node.has_joined(), "a member that counted others may not have stopped yet");

    let mut node = come_back(&FIVE);
    node.answer(4501, "host:2", cut_off(2, &FIVE));
    node.answer(4502, "host:2", cut_off(2, &FIVE));
    node.answer(4503, "host:3", cut_off(9, &FIVE));
    node.answer(4504, "host:3", cut_off(3, &FIVE[..4]));
    node.answer(4505, "host:3", JoinAnswer::NotReady);
    assert!(!node.has_joined(), "two of five, a stranger, and one that counted other members");
    node.answer(4507, "host:3", cut_off(3, &FIVE));
    assert!(node.has_joined());
}

#[test]
fn oldest_cut_off_member_forms_the_cluster() {
    let three = [0, 1, 2];
    let mut node = come_back(&three);
    node.answer(8499, "host:2", cut_off(2, &three));
    assert!(!node.has_joined(), "0 may be about to");
    node.answer(8500, "host:2", cut_off(2, &three));
    assert!(node.has_joined(), "0 has been silent for two rounds");

    let mut node = come_back(&three);
    node.answer(8500, "host:3", cut_off(0, &three));
    node.answer(8501, "host:2", cut_off(2, &three));
    assert!(!node.has_joined(), "0 will");
    let mut node = come_back(&[2, 3]);
    node.answer(8501, "host:2", cut_off(2, &[2, 3]));
    assert!(!node.has_joined(), "it did not count itself");
}

/// The answer of a node that has found exactly these nodes at its addresses, all of them cut off.
fn all_cut_off(was: u128, group: &[u128]) -> JoinAnswer {
    let JoinAnswer::CutOff { was, view } = cut_off(was, group) else { panic!() };
    JoinAnswer::CutOff { was, view: !view }
}

#[test]
fn different_views_form_a_cluster_if_all_were_cut_off() {
    let three = [1, 2, 3];
    let mut node = come_back(&three);
    node.answer(4501, "host:2", all_cut_off(2, &three));
    assert_eq!(node.request(4502, record(D, 0, Stage::Joining)), cut_off(1, &three), "3 may be serving");
    node.answer(4503, "host:3", cut_off(3, &FIVE));
    assert_eq!(node.request(4504, record(D, 0, Stage::Joining)), all_cut_off(1, &three));
    node.answer(4505, "host:3", all_cut_off(3, &FIVE));
    assert!(!node.has_joined(), "3 knows other members");
    node.answer(4506, "host:3", all_cut_off(3, &three));
    assert!(node.has_joined());
}

#[test]
fn only_one_node_of_a_cut_off_group_forms_the_cluster() {
    let three = [0, 1, 2];
    let mut node = come_back(&three);
    node.answer(8501, "host:2", all_cut_off(2, &three));
    node.answer(8502, "host:3", all_cut_off(0, &three));
    assert!(!node.has_joined(), "0 will");

    let mut node = come_back(&three);
    node.answer(1, "host:2", cut_off(2, &three));
    node.answer(2, "host:3", all_cut_off(0, &three));
    assert_eq!(node.request(3, record(D, 0, Stage::Joining)), cut_off(1, &three), "its view has a majority");
}

#[test]
fn cut_off_node_keeps_trying_to_rejoin() {
    let mut node = come_back(&[1, 2]);
    let reason = "dead".into();
    let retry_after = Duration::from_secs(7);
    node.answer(2, "host:3", JoinAnswer::Blocked { reason, retry_after });
    assert_eq!(node.membership.phase(), Phase::Joining);
    node.run_to(10_000);
    assert!(matches!(node.events.last(), Some(Event::JoinFailed(JoinError::NoSeedAnswered { .. }))));
}

#[test]
fn a_joiner_waits_briefly_for_other_joiners() {
    let ack = || Body::PingAck { sequence: ProbeSequence::POLL };
    let table = || accepted([up(B), record(C, 0, Stage::Joining)]);
    for answers in [true, false] {
        let mut node = start(&["host:2"]);
        node.answer(1, "host:2", table());
        assert_eq!(node.bodies(), [(B, POLL), (C, POLL)]);
        node.receive(2, B, vec![], ack());
        assert!(!node.has_joined());
        if answers {
            node.receive(3, C, vec![], ack());
        } else {
            node.answer(501, "host:2", table());
        }
        assert!(node.has_joined());
    }
}
