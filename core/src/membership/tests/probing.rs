//! Probes, suspicions, refused connections and local health.

use super::*;

impl Node {
    /// Prioritizes a probe of this member, and runs until it is sent.
    fn probe(&mut self, member: MemberId) -> (u64, ProbeSequence) {
        self.membership.detector.prioritize(member);
        for milliseconds in (0..5000).step_by(100) {
            self.run_to(milliseconds);
            for (to, body) in self.bodies() {
                if to == member
                    && let Body::Ping { sequence } = body
                {
                    return (milliseconds, sequence);
                }
            }
        }
        panic!("{member} was not probed");
    }

    fn requests(&self) -> Vec<(MemberId, ProbeSequence, bool)> {
        let request = |(to, body)| match body {
            Body::PingRequest { sequence, refused, .. } => Some((to, sequence, refused)),
            _ => None,
        };
        let mut requests: Vec<_> = self.bodies().into_iter().filter_map(request).collect();
        requests.sort_unstable();
        requests
    }

    fn report(&mut self, milliseconds: u64, from: MemberId, sequence: ProbeSequence, outcome: PingOutcome) {
        self.receive(milliseconds, from, vec![], Body::PingReport { sequence, target: B, outcome });
    }

    /// Another member asks this one to ping `target`.
    fn ask(&mut self, milliseconds: u64, from: MemberId, target: MemberId, refused: bool) {
        self.receive(milliseconds, from, vec![], Body::PingRequest { sequence: ASKED, target, refused });
    }

    fn reports(&self) -> Vec<(MemberId, PingOutcome)> {
        let report = |(to, body)| match body {
            Body::PingReport { sequence: ASKED, outcome, .. } => Some((to, outcome)),
            _ => None,
        };
        self.bodies().into_iter().filter_map(report).collect()
    }

    fn reason(&self, id: MemberId) -> Option<QuarantineReason> {
        self.membership.quarantined().into_iter().find(|entry| entry.member.id == id).map(|entry| entry.reason)
    }
}

const ASKED: ProbeSequence = ProbeSequence::new(77);

// proves MG-2.2
#[test]
fn a_failed_probe_leads_to_suspicion_then_to_death() {
    let mut node = Node::new().among([up(B)]);
    node.run_to(1499);
    assert_eq!((node.bodies().len(), node.status(B)), (1, Some(MemberStatus::Up)));
    node.run_to(1500);
    let suspected = Event::Suspected { member: B, by: ME, evidence: Evidence::ProbeUnanswered };
    assert_eq!(node.events, [changed(B, Some(MemberStatus::Up), MemberStatus::Suspect, 1500), suspected]);
    assert_eq!(node.membership.active().len(), 2, "a suspect keeps its keys");
    node.run_to(5499);
    assert_eq!(node.status(B), Some(MemberStatus::Suspect));
    node.run_to(5500);
    let quarantine = Quarantine { member: member(B), reason: QuarantineReason::SuspicionExpired, until: at(65_500) };
    let died = changed(B, Some(MemberStatus::Suspect), MemberStatus::Dead, 5500);
    assert_eq!(node.events, [died, Event::Quarantined(quarantine)]);
    assert_eq!(node.membership.active(), [member(ME)]);
}

#[test]
fn suspect_is_notified_first() {
    let mut node = Node::new().among([up(B), suspect(B, C)]);
    node.run_to(1000);
    let (_, ping) = node.sent().into_iter().find(|(to, _)| *to == B).unwrap();
    assert_eq!(ping.updates[0], Arc::new(suspect(B, C)));
}

// SWIM section 3.1
#[test]
fn indirect_probe_precedes_suspicion() {
    for (outcome, status) in [(PingOutcome::Reached, MemberStatus::Up), (PingOutcome::Silent, MemberStatus::Suspect)] {
        let mut node = Node::new().among([up(B), up(C), up(D)]);
        let (began, sequence) = node.probe(B);
        node.run_to(began + 500);
        assert_eq!(node.requests(), [(C, sequence, false), (D, sequence, false)]);
        node.report(began + 600, C, sequence, PingOutcome::Silent);
        node.report(began + 700, D, sequence, outcome);
        node.run_to(began + 1000);
        assert_eq!(node.status(B), Some(status));
    }
}

#[test]
fn a_late_answer_counts() {
    let mut node = Node::new().among([up(B), up(C)]);
    let (began, sequence) = node.probe(B);
    node.run_to(began + 900);
    node.receive(began + 950, B, vec![], Body::PingAck { sequence });
    node.run_to(began + 1000);
    assert_eq!(node.status(B), Some(MemberStatus::Up));
    assert_eq!(node.membership.stats().round_trip, Some(Duration::from_millis(950)));
}

#[test]
fn helper_reports_the_outcome_of_its_ping() {
    let mut node = Node::new().among([up(B), up(C)]);
    node.ask(100, B, C, false);
    let [(C, Body::Ping { sequence })] = node.bodies()[..] else { panic!("{:?}", node.effects) };
    node.receive(200, C, vec![], Body::PingAck { sequence });
    assert_eq!(node.reports(), [(B, PingOutcome::Reached)]);
    node.ask(300, B, C, false);
    node.run_to(700);
    assert_eq!(node.reports(), [(B, PingOutcome::Silent)]);
    node.ask(800, B, D, false);
    assert_eq!(node.reports(), [(B, PingOutcome::Silent)], "an unknown member");
}

#[test]
fn unreachable_members_do_not_starve_other_probes() {
    let mut node = Node::new().among([up(B), up(C)]);
    let mut probed = vec![];
    for interval in 1..=8 {
        node.fail(1000 * interval - 1, B, SendFailure::Unreachable);
        node.run_to(1000 * interval);
        probed
            .extend(node.bodies().into_iter().filter(|(_, body)| matches!(body, Body::Ping { .. })).map(|(to, _)| to));
    }
    assert!([B, C].iter().all(|member| probed.contains(member)), "{probed:?}");
}

// Lifeguard section IV-B
#[test]
fn confirmations_shorten_a_suspicion() {
    let others: Vec<_> = (10..19).map(MemberId::new).collect();
    let dies_at = |accusers: usize| {
        let mut node = Node::new().among(others.iter().map(|id| up(*id)));
        let accused =
            others[1..=accusers].iter().fold(up(others[0]), |record, by| record.claimed(Verdict::Suspect, *by));
        node.gossip(0, others[8], vec![accused]);
        node.membership.cx.timers.cancel(Task::Probe);
        (1..30_u64).find(|second| {
            node.gossip(second * 1000 - 1, others[8], vec![]);
            node.run_to(second * 1000);
            node.status(others[0]) == Some(MemberStatus::Dead)
        })
    };
    assert_eq!([1, 2, 3, 4].map(dies_at), [Some(24), Some(14), Some(9), Some(4)]);
}

// Lifeguard section IV-A
#[test]
fn a_node_that_must_refute_probes_more_slowly() {
    let mut node = Node::new().among([up(B), up(C)]);
    node.gossip(10, B, vec![suspect(ME, C)]);
    assert_eq!(node.membership.stats().health, 1);
    let (began, sequence) = node.probe(B);
    node.run_to(began + 999);
    assert_eq!(node.requests(), [], "it has twice the time");
    node.receive(began + 999, B, vec![], Body::PingAck { sequence });
    assert_eq!(node.membership.stats().health, 0);
}

// consul #5567
#[test]
fn local_stall_extends_the_timeouts() {
    let mut node = Node::new().among([up(B), up(C), suspect(C, B)]);
    let (_, epoch) = node.timer.unwrap();
    node.input(9000, Input::Timer(epoch));
    assert_eq!(node.events, []);
    assert!(node.membership.stats().health > 0);
    node.run_with(9050, 33_000, &[B]);
    assert_eq!(node.status(C), Some(MemberStatus::Dead), "but not for ever");
}

#[test]
fn a_storm_of_suspicions_halts_evictions() {
    let others: Vec<_> = (10..19).map(MemberId::new).collect();
    let mut node = Node::new().among(others.iter().map(|id| up(*id)));
    let accused = |victim| others[5..].iter().fold(up(victim), |record, by| record.claimed(Verdict::Suspect, *by));
    node.gossip(1000, others[8], others[..4].iter().map(|victim| accused(*victim)).collect());
    assert!(node.events.contains(&Event::EvictionsHalted { suspects: 4 }), "{:?}", node.events);
    node.run_with(1050, 8900, &others[4..]);
    assert_eq!(node.membership.quarantined(), [], "although their suspicions expired at 5 s");
    node.run_with(8950, 10_000, &others[4..]);
    assert_eq!(node.membership.quarantined().len(), 4);
}

#[test]
fn isolated_node_evicts_no_member() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    node.run_to(60_000);
    assert!(node.events.contains(&Event::Isolated));
    assert_eq!((node.membership.is_isolated(), node.membership.quarantined()), (true, vec![]));
    node.gossip(60_500, C, vec![record(C, 2, Stage::Up)]);
    assert!(node.events.contains(&Event::IsolationEnded));
    node.run_to(64_400);
    assert_eq!(node.status(B), Some(MemberStatus::Suspect), "its timeout has restarted");
}

#[test]
fn a_suspicion_can_be_explained() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    assert_eq!(node.membership.explain(B), None);
    node.fail(10, B, SendFailure::Refused);
    node.gossip(20, C, vec![suspect(B, C)]);
    let accusation = |by, milliseconds, evidence| Accusation { by, at: at(milliseconds), evidence };
    let accusations = vec![accusation(ME, 10, Evidence::ConnectionRefused), accusation(C, 20, Evidence::Reported)];
    let mut expected = Explanation { accusations, outcome: None, refuted_before: 0 };
    assert_eq!(node.membership.explain(B), Some(&expected));
    node.gossip(30, B, vec![record(B, 2, Stage::Up)]);
    expected.outcome = Some((SuspicionOutcome::Refuted(Incarnation::new(2)), at(30)));
    assert_eq!(node.membership.explain(B), Some(&expected));
    node.gossip(40, C, vec![record(B, 2, Stage::Up).claimed(Verdict::Suspect, D)]);
    // It has refuted that one, too: this is a new suspicion.
    node.gossip(45, C, vec![record(B, 3, Stage::Up).claimed(Verdict::Suspect, D)]);
    node.gossip(50, C, vec![dead(B, C)]);
    let explanation = node.membership.explain(B).unwrap();
    let died = SuspicionOutcome::Dead(QuarantineReason::Declared { by: C });
    assert_eq!((explanation.refuted_before, explanation.outcome), (2, Some((died, at(50)))));
}

// Refused connections

#[test]
fn refusals_seen_by_two_members_evict() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    node.fail(10, B, SendFailure::Refused);
    assert_eq!(node.status(B), Some(MemberStatus::Suspect));
    let sequence = node.requests()[0].1;
    assert_eq!(node.requests(), [(C, sequence, true), (D, sequence, true)]);
    node.report(15, C, sequence, PingOutcome::Refused);
    assert_eq!(node.reason(B), Some(QuarantineReason::ConnectionRefused));

    let mut asked = Node::new().among([up(B), up(C), up(D)]);
    asked.ask(10, C, B, true);
    asked.ask(10, D, B, true);
    assert_eq!(asked.status(B), Some(MemberStatus::Up), "this node has to see it too");
    asked.fail(12, B, SendFailure::Refused);
    assert_eq!(asked.reports().first(), Some(&(C, PingOutcome::Refused)));
    assert_eq!(asked.reason(B), Some(QuarantineReason::ConnectionRefused));
}

#[test]
fn one_refusal_evicts_only_in_a_cluster_of_two() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    for milliseconds in [100, 200, 300] {
        node.fail(milliseconds, B, SendFailure::Refused);
    }
    assert_eq!(node.status(B), Some(MemberStatus::Suspect));
    let mut two = Node::new().among([up(B)]);
    two.fail(10, B, SendFailure::Refused);
    assert_eq!(two.reason(B), Some(QuarantineReason::ConnectionRefused));
}

#[test]
fn a_refusal_before_a_refutation_does_not_count() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    node.fail(10, B, SendFailure::Refused);
    node.gossip(20, B, vec![record(B, 2, Stage::Up)]);
    node.ask(30, C, B, true);
    assert_eq!((node.reports(), node.status(B)), (vec![], Some(MemberStatus::Up)));
}

#[test]
fn a_member_that_others_reach_is_not_accused_of_refusing() {
    let mut node = Node::new().among([up(B), up(C), up(D)]);
    node.fail(10, B, SendFailure::Refused);
    let sequence = node.requests()[0].1;
    node.report(15, C, sequence, PingOutcome::Reached);
    node.gossip(20, B, vec![record(B, 2, Stage::Up)]);
    node.fail(30, B, SendFailure::Refused);
    assert_eq!(node.status(B), Some(MemberStatus::Up));
}

#[test]
fn a_leaving_member_that_refuses_has_left() {
    let mut node = Node::new().among([record(B, 2, Stage::Leaving), up(C)]);
    node.fail(10, B, SendFailure::Refused);
    node.ask(11, C, B, true);
    node.gossip(400, C, vec![record(B, 3, Stage::Removed)]);
    assert_eq!((node.status(B), node.reason(B)), (Some(MemberStatus::Removed), None));
}

#[test]
fn a_node_never_probes_itself() {
    let mut node = Node::new();
    node.fail(0, node.membership.me().id(), SendFailure::Unreachable);
    node.run_to(5_000);
    assert_eq!(node.membership.stats().probes, 0);
}

#[test]
fn node_that_has_left_declares_no_suspect_dead() {
    let mut node = Node::new().among([up(B)]);
    node.run_to(4900);
    node.input(4900, Input::Leave);
    node.input(4900, Input::Drained);
    node.run_to(5800);
    assert_eq!((node.membership.phase(), node.status(B)), (Phase::Leaving, Some(MemberStatus::Suspect)));
}
