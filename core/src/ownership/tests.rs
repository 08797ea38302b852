use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use gristmill_messages::{MemberId, TopologyVersion};

use super::*;
use crate::topology::Topology;
use crate::{Member, Outbox, Timestamp};

fn topology(id: u128) -> Topology {
    Topology::new(TopologyVersion::new(1), vec![Member::new(MemberId::new(id), "a:1", [])], Vec::new())
}

fn record_of(id: u128, generation: u64) -> Owners {
    Owners { generation, ..Owners::of("shop", &topology(id)) }
}

/// Member 5, by default alone in its cluster, and the record.
struct Fixture {
    machine: Ownership,
    record: Owners,
    topology: Topology,
    has_witness: bool,
    may_be_dead: bool,
    is_down: bool,
    discards: usize,
    precautions: usize,
    is_refused: bool,
}

impl Fixture {
    fn new(record: Owners) -> Self {
        let mut fixture = Self::unstarted(record);
        fixture.tick(0);
        fixture
    }

    fn unstarted(record: Owners) -> Self {
        let me = MemberId::new(5);
        let poll_interval = Duration::from_secs(1);
        let config = Config {
            cluster: "shop".into(),
            me,
            process: None,
            poll_interval,
            allows_split_brain: false,
            keeps_memory: true,
        };
        let machine = Ownership::new(config, Timestamp::ZERO, 1);
        Self {
            machine,
            record,
            topology: topology(5),
            has_witness: false,
            may_be_dead: false,
            is_down: false,
            discards: 0,
            precautions: 0,
            is_refused: false,
        }
    }

    fn run(&mut self, seconds: Range<u64>) {
        for second in seconds {
            self.tick(second);
        }
    }

    /// Runs a tick and the poll that follows it.
    fn tick(&mut self, second: u64) {
        self.handle(second, Input::Tick);
    }

    fn handle(&mut self, second: u64, input: Input) {
        let now = Timestamp::from_millis(second * 1000);
        let topology = &self.topology;
        let mut next = Some(input);
        let mut out = Outbox::new();
        while let Some(input) = next.take() {
            let environment = Environment {
                now,
                topology,
                may_be_dead: self.may_be_dead,
                is_isolated: false,
                has_witness: self.has_witness,
                has_no_orphans: false,
            };
            self.machine.handle(environment, input, &mut out);
            self.is_refused |= out.drain_events().any(|event| matches!(event, Event::Refused(_)));
            for effect in out.drain_effects() {
                match effect {
                    Effect::Read if self.is_down => next = Some(Input::Failed),
                    Effect::Read => {
                        let owners = self.record.clone();
                        next = Some(Input::Read(Reading { version: Some(1), owners, is_shared: false }));
                    }
                    Effect::Write(_, owners) => {
                        self.record = owners;
                        next = Some(Input::Written);
                    }
                    Effect::Discard(DiscardScope::All) => self.discards += 1,
                    Effect::Discard(DiscardScope::Precaution) => self.precautions += 1,
                }
            }
        }
    }
}

#[test]
fn live_members_answer_and_dead_ones_are_replaced() {
    for answers in [true, false] {
        let mut member = Fixture::new(Owners { generation: 7, ..Owners::of("shop", &topology(3)) });
        assert_eq!(member.record.challenged_by, MemberId::new(5).to_string());
        for second in 1..4 {
            member.tick(second);
        }
        assert!(member.machine.is_starting());
        if answers {
            member.record.challenged_by.clear();
        }
        member.tick(4);
        assert_eq!((member.is_refused, member.record.generation == 7, member.discards), (answers, answers, 0));
    }
}

#[test]
fn rewrite_by_an_older_version_discards_nothing() {
    let mut member = Fixture::new(Owners::default());
    member.record = Owners { challenged_by: "6".into(), ..Owners::of("shop", &topology(5)) };
    member.tick(1);
    member.tick(1);
    let restored = Owners { generation: 1, poll_milliseconds: 1000, ..Owners::of("shop", &topology(5)) };
    assert_eq!((member.record, member.discards), (restored, 0));
}

#[test]
fn witness_replaces_other_owners_without_a_challenge() {
    let mut member = Fixture::new(Owners::default());
    member.has_witness = true;
    member.record = Owners { generation: 7, has_witness: true, ..Owners::of("shop", &topology(3)) };
    member.tick(1);
    assert!(member.record.is_joined(&topology(5)) && member.record.has_witness && member.record.generation != 7);
    assert_eq!(member.discards, 1);
}

#[test]
fn witness_vouches_for_a_stall_in_the_same_generation() {
    for (has_witness, generation, discards) in [(true, 7, 0), (true, 8, 1), (false, 7, 1)] {
        let mut member = Fixture::unstarted(Owners { has_witness, ..record_of(5, 7) });
        member.has_witness = has_witness;
        member.tick(0);
        // The last of the named owners has left during the stall.
        member.record = Owners { members: Vec::new(), has_witness, ..record_of(3, generation) };
        member.tick(10);
        assert!(member.record.is_joined(&topology(5)));
        assert_eq!((member.precautions, member.discards), (0, discards), "{has_witness}, {generation}");
    }
}

#[test]
fn eviction_by_the_own_cluster_is_no_conflict() {
    let cases = [(true, false, 7, 0), (true, false, 8, 1), (false, false, 7, 1), (true, true, 7, 1)];
    for (has_witness, was_down, generation, conflicts) in cases {
        let mut member = Fixture::new(Owners { generation: 7, ..Owners::of("shop", &topology(5)) });
        member.has_witness = has_witness;
        member.is_down = was_down;
        member.run(1..3);
        member.is_down = false;
        member.may_be_dead = true;
        member.record = Owners { generation, has_witness, ..Owners::of("shop", &topology(6)) };
        member.tick(10);
        assert_eq!((member.record.conflicts, member.machine.lease()), (conflicts, Timestamp::ZERO));
    }
}

#[test]
fn harmless_stall_spares_memory_until_there_is_evidence() {
    for ticks in [&[3][..], &[1, 4]] {
        let mut member = Fixture::new(Owners::default());
        member.is_down = true;
        for second in ticks {
            member.tick(*second);
        }
        assert!(member.machine.lease() > Timestamp::ZERO);
        assert_eq!((member.precautions, member.discards), (1, 0));

        member.is_down = false;
        member.record = Owners { generation: 7, ..Owners::of("shop", &topology(3)) };
        member.tick(ticks.last().unwrap() + 1);
        assert_eq!(member.discards, 1);
    }
}

#[test]
fn stall_that_may_hide_a_takeover_waits_for_the_record() {
    for is_taken_over in [false, true] {
        let mut member = Fixture::new(Owners::default());
        member.is_down = true;
        for second in [4, 5, 6, 30] {
            member.tick(second);
            assert!(member.machine.awaits_backend() && member.machine.lease() == Timestamp::ZERO);
        }
        member.is_down = false;
        if is_taken_over {
            member.record = Owners { generation: 7, ..Owners::of("shop", &topology(3)) };
        }
        member.tick(31);
        assert_eq!((member.precautions, member.discards), (0, usize::from(is_taken_over)));
        assert_eq!(member.machine.lease() == Timestamp::ZERO, is_taken_over);
    }
}

#[test]
fn first_record_spares_memory_only_after_predecessors() {
    let cases = [(false, Some(7), (2, 0)), (false, Some(6), (0, 2)), (false, None, (0, 2)), (true, None, (1, 0))];
    for (has_witness, inherited, expected) in cases {
        let mut member = Fixture::unstarted(Owners { has_witness, ..record_of(3, 7) });
        member.has_witness = has_witness;
        member.is_down = true;
        member.tick(0);
        assert!(member.machine.needs_generation());
        member.handle(0, Input::Inherited(inherited));
        assert_eq!(member.machine.standing().generation(), inherited);
        member.is_down = false;
        member.run(1..20);
        assert!(member.record.is_joined(&topology(5)));
        assert_eq!((member.precautions, member.discards), expected, "{inherited:?}");
    }
}

#[test]
fn precaution_of_another_cluster_is_a_takeover() {
    let mut member = Fixture::new(record_of(5, 7));
    member.record = Owners { spared_generation: 7, ..record_of(3, 8) };
    member.run(1..20);
    assert_eq!((member.precautions, member.discards), (0, 2));
}

#[test]
fn precaution_spares_only_a_member_that_has_missed_nothing() {
    for (spared_generation, second, discards) in [(7, 1, 0), (6, 1, 1), (0, 1, 1), (7, 10, 1)] {
        let mut member = Fixture::new(record_of(5, 7));
        member.record = Owners { spared_generation, ..record_of(5, 8) };
        member.tick(second);
        assert_eq!((member.precautions, member.discards), (1 - discards, discards), "{spared_generation} at {second}");
    }
}

#[test]
fn only_the_conflict_of_a_serving_member_is_evidence() {
    for has_served_in_doubt in [false, true] {
        let mut replaced = Fixture::new(record_of(5, 7));
        replaced.is_down = has_served_in_doubt;
        replaced.run(1..3);
        replaced.is_down = false;
        replaced.record = record_of(6, 8);
        replaced.tick(10);

        let mut owner = Fixture::new(record_of(5, 8));
        owner.record = Owners { members: owner.record.members, ..replaced.record };
        owner.run(1..20);
        let discards = usize::from(has_served_in_doubt);
        assert_eq!((owner.precautions, owner.discards), (1 - discards, discards));
    }
}

#[test]
fn takeover_does_not_hide_an_earlier_conflict() {
    for (conflicts, spared_generation) in [(0, 7), (1, 0)] {
        let mut member = Fixture::new(Owners { conflicts, ..record_of(3, 7) });
        member.run(1..6);
        assert!(member.record.is_joined(&topology(5)));
        assert_eq!(member.record.spared_generation, spared_generation);
    }
}

#[test]
fn shared_challenge_shows_a_second_serving_cluster() {
    let challenged_by = MemberId::new(6).to_string();
    let mut member = started_in_an_outage(Owners { challenged_by, conflicts: 1, ..record_of(3, 7) }, Some(7));
    member.tick(1);
    assert_eq!(member.record.conflicts, 2);
    member.run(2..20);
    assert_eq!(member.discards, 1);
}

/// A member that has started during an outage, and has not read the record yet.
fn started_in_an_outage(record: Owners, inherited: Option<u64>) -> Fixture {
    let mut member = Fixture::unstarted(record);
    member.is_down = true;
    member.tick(0);
    member.handle(0, Input::Inherited(inherited));
    member.is_down = false;
    member
}

#[test]
fn successors_count_one_conflict_which_an_expiry_voids() {
    // The author of the challenge is not in the topology: it has exited, or belongs to another cluster.
    for (inherited, expected) in [(Some(7), (7, 0)), (None, (0, 1))] {
        let mut author = started_in_an_outage(record_of(3, 7), inherited);
        author.tick(1);
        let challenged_by = MemberId::new(6).to_string();
        let mut member = started_in_an_outage(Owners { challenged_by, ..author.record }, Some(7));
        member.run(1..20);
        assert_eq!((member.record.spared_generation, member.discards), expected);
    }
}

#[test]
fn answered_challenge_of_a_successor_is_evidence() {
    let mut successor = started_in_an_outage(record_of(3, 7), Some(7));
    successor.tick(1);
    let mut owner = Fixture::new(record_of(5, 7));
    owner.record = Owners { members: owner.record.members, ..successor.record };
    owner.run(1..20);
    assert_eq!((owner.precautions, owner.discards), (0, 1));
}

#[test]
fn successor_that_loses_a_shared_challenge_leaves_evidence() {
    let mut loser = started_in_an_outage(record_of(3, 7), Some(7));
    loser.tick(1);
    loser.record = Owners { spared_generation: 7, ..record_of(6, 8) };
    loser.tick(2);
    assert_eq!((loser.record.conflicts, loser.record.is_challenge_counted), (1, false));

    loser.record.challenged_by.clear();
    loser.tick(3);
    assert!(loser.is_refused);
}

#[test]
fn member_inherits_a_generation_that_it_has_already_read() {
    for (inherited, expected) in [(7, (1, 0)), (6, (0, 1))] {
        let mut member = Fixture::new(record_of(3, 7));
        member.is_down = true;
        member.tick(1);
        assert!(member.machine.needs_generation());
        member.handle(1, Input::Inherited(Some(inherited)));
        member.is_down = false;
        member.run(2..20);
        assert_eq!((member.precautions, member.discards), expected);
    }
}

#[test]
fn first_read_shows_the_end_of_an_inherited_generation() {
    for (generation, spared_generation, expected) in [(7, 0, (0, 0)), (8, 7, (1, 0)), (8, 0, (0, 1))] {
        let mut member = started_in_an_outage(Owners { spared_generation, ..record_of(5, generation) }, Some(7));
        member.tick(1);
        assert_eq!((member.precautions, member.discards), expected);
    }
}

#[test]
fn silent_owners_that_have_evicted_the_member_are_evidence() {
    let mut member = Fixture::new(record_of(5, 7));
    member.record = record_of(3, 7);
    member.run(1..20);
    assert_eq!((member.precautions, member.discards), (0, 1));
}
