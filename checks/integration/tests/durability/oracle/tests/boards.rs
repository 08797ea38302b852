//! Each test plays the trace of a board on two members.

use super::assert_fails;
use crate::oracle::Check::{self, OlderState, Reset};
use crate::trace::{Event, Reason, Record, Status};

const BOARD: &str = "grain-0001-b0";

struct Play {
    members: [Status; 2],
    marks: u64,
    trace: Vec<Record>,
}

impl Play {
    /// Begins with the marks 1 and 2 on the first member.
    fn new() -> Self {
        let member = |name: &str| Status { address: name.into(), member: name.into(), ..Status::default() };
        let mut play = Self { members: ["first", "second"].map(member), marks: 0, trace: Vec::new() };
        play.record(1, Event::Status).mark(0, None).mark(0, Some(1));
        play
    }

    fn mark(&mut self, member: usize, previous: Option<u64>) -> &mut Self {
        self.marks += 1;
        self.record(member, Event::Mark { grain: BOARD.into(), number: self.marks, previous })
    }

    fn begin_move(&mut self) -> &mut Self {
        self.record(0, Event::Ended { grain: BOARD.into(), epoch: 0, reason: Reason::Moved })
    }

    fn withdraw(&mut self, member: usize) -> &mut Self {
        let status = Status { has_left: true, has_withdrawn: true, ..self.members[member].clone() };
        self.trace.push(Record { event: Event::Status, status });
        self
    }

    fn kill(&mut self, member: usize) -> &mut Self {
        self.members[member].process += 1;
        self.rejoin(member)
    }

    fn rejoin(&mut self, member: usize) -> &mut Self {
        self.members[member].member.push('+');
        self.record(member, Event::Status)
    }

    fn record(&mut self, member: usize, event: Event) -> &mut Self {
        self.trace.push(Record { event, status: self.members[member].clone() });
        self
    }

    #[track_caller]
    fn fails(&self, expected: &[Check]) {
        assert_fails(expected, |round| round.snapshot.trace.clone_from(&self.trace));
    }
}

#[test]
fn board_is_reset_only_with_its_holder() {
    Play::new().begin_move().mark(1, Some(2)).fails(&[]);
    Play::new().mark(1, None).kill(0).fails(&[]);
    Play::new().begin_move().kill(1).mark(0, None).fails(&[]);
    Play::new().begin_move().mark(1, None).fails(&[Reset]);
    Play::new().kill(1).mark(0, None).fails(&[Reset]);
    Play::new().mark(0, None).mark(0, Some(3)).kill(0).fails(&[Reset]);
    Play::new().kill(1).mark(0, Some(2)).begin_move().mark(1, None).fails(&[Reset]);
}

#[test]
fn withdrawal_excuses_no_reset() {
    Play::new().withdraw(0).begin_move().mark(1, None).rejoin(0).kill(0).fails(&[Reset]);
    Play::new().withdraw(0).kill(0).mark(1, None).fails(&[]);
}

#[test]
fn board_never_continues_from_an_older_state() {
    Play::new().kill(0).mark(1, Some(1)).fails(&[OlderState]);
    Play::new().mark(1, None).mark(0, Some(2)).rejoin(0).mark(1, Some(3)).fails(&[]);
    Play::new().mark(1, None).mark(0, Some(2)).mark(0, Some(4)).rejoin(0).fails(&[Reset, OlderState]);
}
