//! The rules of the witness. The simulator checks them together, under faults.

use super::*;
use crate::membership::witness::{Entry, KIND, Motion, Operation, OperationOutcome, Roster};

fn witnessed(id: MemberId, incarnation: u64, stage: Stage) -> Record {
    Record::new(Member::new(id, address(id), [KIND.into()]), Incarnation::new(incarnation), stage)
}

fn entry(id: MemberId) -> Entry {
    Entry { id, address: address(id), lease: Duration::from_millis(600) }
}

/// A node, and a backend that answers at once unless it is down.
struct Witnessed {
    node: Node,
    now: u64,
    version: u64,
    roster: Roster,
    is_down: bool,
}

impl Witnessed {
    /// A node that starts at time 0, when these nodes are listed.
    fn start(listed: &[MemberId]) -> Self {
        let membership = Membership::new(Config::lan(), witnessed(ME, 0, Stage::Joining).member().clone(), 1);
        let node = Node { membership, timer: None, operation: None, effects: vec![], events: vec![] };
        let roster = Roster { members: listed.iter().copied().map(entry).collect(), ..Roster::default() };
        let mut this = Self { node, now: 0, version: 0, roster, is_down: false };
        this.node.input(0, Input::Start { seeds: vec![] });
        this.serve();
        this
    }

    /// A member of a cluster with these others, at 10 s.
    fn among(others: &[MemberId]) -> Self {
        let mut this = Self::start(&[]);
        this.edit(|roster| roster.members.extend(others.iter().copied().map(entry)));
        this.run(200, &[]);
        for id in others {
            this.node.gossip(200, *id, vec![witnessed(*id, 1, Stage::Up)]);
        }
        this.run(10_000, others);
        this
    }

    fn edit(&mut self, change: impl FnOnce(&mut Roster)) {
        change(&mut self.roster);
        self.version += 1;
    }

    fn serve(&mut self) {
        while let Some(operation) = self.node.operation.take() {
            let outcome = match operation {
                _ if self.is_down => OperationOutcome::Failed("down".into()),
                Operation::Replace { expected, .. } if expected != Some(self.version) => OperationOutcome::Conflict,
                operation => {
                    if let Operation::Replace { roster, .. } = operation {
                        self.edit(|stored| *stored = roster);
                    }
                    OperationOutcome::Stored { version: Some(self.version), roster: self.roster.clone() }
                }
            };
            let mut out = Outbox::new();
            self.node.membership.handle_internal(at(self.now), InternalInput::OperationCompleted(outcome), &mut out);
            for effect in out.drain_effects() {
                match effect {
                    InternalEffect::Public(Effect::SetTimer(timer)) => {
                        self.node.timer = Some((at(self.now) + timer.after, timer.epoch));
                    }
                    InternalEffect::Public(_) => {}
                    InternalEffect::StartOperation(operation) => self.node.operation = Some(operation),
                }
            }
        }
    }

    fn run(&mut self, until: u64, answering: &[MemberId]) {
        for now in (self.now..=until).step_by(10) {
            self.now = now;
            self.node.run_with(now, now, answering);
            self.serve();
        }
    }

    /// Runs until the condition holds, and returns the time that this took.
    fn time_until(&mut self, answering: &[MemberId], condition: impl Fn(&Self) -> bool) -> u64 {
        let start = self.now;
        self.run(start, answering);
        while !condition(self) {
            assert!(self.now < start + 100_000, "{:?}", self.roster);
            self.run(self.now + 10, answering);
        }
        self.now - start
    }

    fn holds_lease(&self) -> bool {
        self.node.membership.lease().is_some_and(|until| at(self.now) < until)
    }

    fn answers(&mut self, from: MemberId, updates: Vec<Record>) -> bool {
        self.node.receive(self.now, from, updates, POLL);
        self.node.bodies().iter().any(|(to, body)| *to == from && matches!(body, Body::PingAck { .. }))
    }

    fn refuse(&mut self, member: MemberId) {
        self.node.fail(self.now, member, SendFailure::Refused);
    }
}

#[test]
fn only_entry_forms_the_cluster() {
    let this = Witnessed::start(&[]);
    assert_eq!((this.node.membership.phase(), &this.roster.members[..]), (Phase::Up, &[entry(ME)][..]));
    assert_eq!(this.node.membership.lease(), Some(at(600)));
}

#[test]
fn wait_depends_on_the_evidence_and_on_who_remains() {
    let cases = [(&[B][..], true, 750), (&[B], false, 2500), (&[B, C], true, 2000), (&[B, C], false, 5000)];
    for (others, refuse, expected) in cases {
        let mut this = Witnessed::among(others);
        if refuse {
            for member in others {
                this.refuse(*member);
            }
        }
        this.time_until(&[], |this| this.roster.motion.is_some());
        assert_eq!(this.node.membership.status(B), Some(MemberStatus::Suspect));
        assert_eq!(this.time_until(&[], |this| !this.roster.lists(B)), expected);
        assert_eq!(this.node.membership.active().len(), 1);
    }
}

#[test]
fn wait_outlasts_the_lease_of_the_named_member() {
    let mut this = Witnessed::among(&[B]);
    this.edit(|roster| roster.members[1].lease = Duration::from_secs(4));
    this.refuse(B);
    this.time_until(&[], |this| this.roster.motion.is_some());
    assert_eq!(this.time_until(&[], |this| !this.roster.lists(B)), 5000);
}

#[test]
fn named_member_gets_no_ack_until_it_refutes() {
    let mut this = Witnessed::among(&[B, C]);
    this.time_until(&[C], |this| this.roster.accuses(B));
    assert!(!this.answers(B, vec![]) && this.answers(C, vec![]));
    assert!(this.answers(B, vec![witnessed(B, 2, Stage::Up)]));
    this.run(20_000, &[B, C]);
    assert!(this.roster.lists(B) && this.roster.motion.is_none());
}

#[test]
fn unlisted_node_gets_no_ack_and_no_farewell() {
    let mut this = Witnessed::among(&[B]);
    assert!(!this.answers(C, vec![witnessed(C, 0, Stage::Joining)]));
    this.node.input(this.now, Input::Leave);
    this.node.input(this.now, Input::Drained);
    assert_eq!(this.node.bodies(), [(B, Body::Gossip)]);
}

#[test]
fn no_farewell_is_sent_while_a_verdict_is_in_doubt() {
    let mut this = Witnessed::among(&[B, C]);
    this.time_until(&[C], |this| this.roster.accuses(B));
    this.run(this.now + 2490, &[C]);
    this.is_down = true;
    this.run(this.now + 10, &[C]);
    assert!(!this.answers(B, vec![witnessed(B, 2, Stage::Up)]), "it is too late to refute");
    this.node.input(this.now, Input::Leave);
    this.node.input(this.now, Input::Drained);
    assert_eq!((this.node.bodies(), this.node.events.clone()), (vec![], vec![Event::Left]));
}

#[test]
fn member_that_has_left_evicts_nobody() {
    let mut this = Witnessed::among(&[B]);
    this.node.input(this.now, Input::Leave);
    this.node.input(this.now, Input::Drained);
    this.edit(|roster| _ = roster.members.remove(1));
    this.time_until(&[], |this| this.roster.members.is_empty());
    assert_eq!(this.node.membership.status(B), Some(MemberStatus::Up));
}

#[test]
fn larger_side_replaces_a_motion_against_it() {
    for (keeps, mover) in [(1, ME), (2, B)] {
        let mut this = Witnessed::among(&[B, C]);
        this.edit(|roster| roster.motion = Some(Motion { by: B, number: 1, against: vec![ME], keeps }));
        this.run(12_000, &[C]);
        assert_eq!(this.roster.motion.as_ref().map(|motion| motion.by), Some(mover));
        assert_eq!(this.holds_lease(), mover == ME);
    }
}

#[test]
fn gossip_does_not_evict_a_listed_member() {
    let mut this = Witnessed::among(&[B, C]);
    this.node.gossip(this.now, C, vec![witnessed(B, 1, Stage::Up).claimed(Verdict::Dead, C)]);
    this.serve();
    assert_eq!(this.node.membership.status(B), Some(MemberStatus::Up));
    this.edit(|roster| _ = roster.members.remove(1));
    this.run(10_200, &[C]);
    assert_eq!(this.node.membership.status(B), Some(MemberStatus::Dead));
}

#[test]
fn outage_restarts_the_wait_of_a_challenge() {
    let mut this = Witnessed::start(&[B]);
    this.time_until(&[], |this| this.roster.motion.is_some());
    this.is_down = true;
    this.run(this.now + 7000, &[]);
    this.is_down = false;
    assert!(this.time_until(&[], |this| this.node.membership.phase() == Phase::Up) >= 5000);
}

#[test]
fn lone_member_reads_the_roster_first_after_a_stall() {
    let mut this = Witnessed::among(&[]);
    let (_, epoch) = this.node.timer.take().unwrap();
    this.now = 30_000;
    this.node.input(this.now, Input::Timer(epoch));
    assert!(!this.holds_lease());
    this.edit(|roster| roster.members = vec![entry(B)]);
    this.serve();
    assert_eq!(this.node.membership.phase(), Phase::Stopped);
}

#[test]
fn member_of_another_cluster_is_ignored() {
    let mut this = Witnessed::among(&[]);
    assert!(!this.answers(B, vec![up(B)]));
    assert_eq!(this.node.request(this.now, up(B)), JoinAnswer::Undecided);
    assert_eq!(this.node.membership.status(B), None);
}

#[test]
fn member_without_the_witness_brings_back_the_majority() {
    let mut this = Witnessed::among(&[]);
    for id in [B, C] {
        this.node.request(this.now, record(id, 0, Stage::Joining));
        this.node.gossip(this.now, id, vec![up(id)]);
    }
    assert!(!this.node.membership.is_witness_in_charge());
    this.run(30_000, &[B, C]);
    this.time_until(&[], |this| this.node.membership.phase() == Phase::Stopped);
    assert!(this.roster.lists(ME), "the minority fenced itself");
}

#[test]
fn a_member_with_memory_stays_paused_until_it_reads() {
    for is_evicted in [false, true] {
        let mut member = Witnessed::among(&[B]);
        member.node.membership.keep_memory();
        member.is_down = true;
        member.run(200_000, &[]);
        assert!(member.node.membership.phase() == Phase::Up && !member.holds_lease());
        assert!(!member.node.membership.may_be_forgotten(at(member.now)), "it must be able to refute a suspicion");

        member.edit(|roster| roster.members.retain(|entry| entry.id != ME || !is_evicted));
        member.is_down = false;
        member.run(200_400, &[]);
        assert_eq!(member.node.membership.phase() == Phase::Stopped, is_evicted);
        assert_eq!(member.holds_lease(), !is_evicted);
    }
}

#[test]
fn gossip_does_not_bring_back_an_unlisted_member() {
    let mut member = Witnessed::among(&[B]);
    member.node.gossip(member.now, B, vec![witnessed(C, 1, Stage::Up)]);
    assert_eq!(member.node.status(C), None);
}
