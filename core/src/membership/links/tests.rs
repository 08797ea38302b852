use alloc::vec;

use super::election::elect;
use super::*;

const PEER: MemberId = MemberId::new(1);

fn hosts(count: u128, broken: &[(u128, u128)]) -> Vec<Host> {
    let host = |id| {
        let broken = broken.iter().filter(|(from, _)| *from == id).map(|(_, to)| MemberId::new(*to)).collect();
        let report = LinkReport { broken, is_steady: true, is_candidate: false };
        Host { id: MemberId::new(id), kinds: vec!["cart".into()], report }
    };
    (0..count).map(host).collect()
}

fn elected(hosts: &[Host]) -> Option<u128> {
    elect(hosts).map(MemberId::bits)
}

#[test]
fn only_a_silent_link_is_checked() {
    let mut links = Links::default();
    let rounds = [(false, 1), (false, 1), (true, 1), (true, 2), (true, 2)];
    let checks = rounds.map(|(is_waiting, reads)| {
        links.begin_round([(PEER, [LaneActivity::default(), LaneActivity { is_waiting, reads }])]).len()
    });
    assert_eq!(checks, [0, 0, 0, 0, 1]);
}

#[test]
fn peer_that_no_relay_reaches_is_only_reported() {
    let mut links = Links::default();
    for round in 1..100 {
        let expected = if round < 5 { LinkState::Working } else { LinkState::Unreachable };
        assert_eq!(links.checked(PEER, LinkCheck::Failed), expected);
    }
    assert!(!links.needs_survey());
    assert_eq!(links.report(true), LinkReport::default());
}

#[test]
fn break_lasts_after_fifteen_consecutive_rounds() {
    let mut links = Links::default();
    for interruption in [LinkCheck::Direct, LinkCheck::Failed, LinkCheck::Direct] {
        for round in 1..=15 {
            links.checked(PEER, LinkCheck::Relayed);
            assert_eq!(links.needs_survey(), round == 15);
        }
        links.checked(PEER, interruption);
    }
}

#[test]
fn most_broken_links_decide_and_then_the_age() {
    assert_eq!(elected(&hosts(3, &[])), None);
    assert_eq!(elected(&hosts(3, &[(0, 1), (1, 0)])), Some(1));
    assert_eq!(elected(&hosts(3, &[(0, 1)])), Some(0), "the other end has not noticed");
    assert_eq!(elected(&hosts(4, &[(0, 1), (1, 0), (2, 0)])), Some(0));
}

#[test]
fn last_host_of_a_kind_stays() {
    let mut hosts = hosts(3, &[(0, 1), (1, 0)]);
    hosts[1].kinds.push("order".into());
    assert_eq!(elected(&hosts), Some(0));
    hosts[0].kinds.push("wallet".into());
    assert_eq!(elected(&hosts), None);
}

#[test]
fn no_member_withdraws_unless_a_majority_remains() {
    assert_eq!(elected(&hosts(5, &[(0, 1), (2, 3)])), Some(2));
    assert_eq!(elected(&hosts(4, &[(0, 1), (2, 3)])), None);
}

#[test]
fn missing_report_prevents_a_withdrawal() {
    let mut hosts = hosts(3, &[(0, 1), (1, 0)]);
    hosts[2].report = LinkReport::default();
    assert_eq!(elected(&hosts), None);
}

#[test]
fn candidate_withdraws_only_without_a_rival() {
    let mut links = Links::default();
    let mut hosts = hosts(3, &[(0, 1), (1, 0)]);
    assert!(!links.surveyed(PEER, &hosts));
    assert!(links.report(true).is_candidate);
    hosts[0].report.is_candidate = true;
    assert!(!links.surveyed(PEER, &hosts));
    hosts[0].report.is_candidate = false;
    assert!(links.surveyed(PEER, &hosts));
}

#[test]
fn probation_doubles_until_a_return_lasts() {
    let mut links = Links::default();
    for expected in [10, 20, 40, 80, 160, 320, 600, 600] {
        let mut probation = links.probation();
        assert_eq!((1..1_000).find(|_| probation.checked(true)), Some(expected));
        links.returned(&probation);
    }
    for _ in 0..600 {
        links.begin_round([]);
    }
    assert_eq!(links.probation().required, 10);
}
