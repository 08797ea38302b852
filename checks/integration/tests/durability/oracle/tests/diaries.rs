//! Each test plays the history of a diary, as its members and the client would record it.

use super::{assert_fails, at};
use crate::diary::Mode::{self, Behind, Keyed, Plain, Sending};
use crate::diary::{Line, Source};
use crate::history::{Action, Operation, Outcome};
use crate::messages::View;
use crate::oracle::Check::{
    self, Answers, Atomicity, Conservation, Counted, Deactivation, Drained, HookOrder, Loss, Suffix,
};
use crate::snapshot::StoredDiary;
use crate::trace::{Event, Reason, Record, Status};

/// Only the hooks of the first one write.
const WRITING: &str = "grain-0001-d0";
const QUIET: &str = "grain-0001-d1";

#[derive(Default)]
struct Play {
    grain: &'static str,
    status: Status,
    epoch: u64,
    memory: Vec<Line>,
    stored: StoredDiary,
    trace: Vec<Record>,
    operations: Vec<Operation>,
}

impl Play {
    /// Begins with an activation that has one stored and one unsaved change.
    fn new(grain: &'static str) -> Self {
        let mut play = Self { grain, ..Self::default() };
        play.activate().write(Behind).flush().write(Behind);
        play
    }

    fn load(&mut self) -> &mut Self {
        self.epoch += 1;
        self.memory.clone_from(&self.stored.lines);
        self
    }

    fn activate(&mut self) -> &mut Self {
        self.load().turn(Source::OnActivate).flush()
    }

    fn deactivate(&mut self) -> &mut Self {
        self.turn(Source::OnDeactivate).flush().end(Reason::Other)
    }

    /// Runs and acknowledges a change, but does not store it.
    fn write(&mut self, mode: Mode) -> &mut Self {
        let id = self.operations.len() as u64;
        self.operations.push(Operation {
            id,
            grain: self.grain.into(),
            action: Action::Write(mode),
            has_key: mode == Keyed,
            began: at(0),
            outcomes: vec![(at(1), Outcome::Answered(View { epoch: self.epoch, ..View::default() }))],
        });
        self.turn(Source::Change(id, mode))
    }

    /// Replaces the answer to the last change.
    fn fail(&mut self, outcome: fn(String) -> Outcome) -> &mut Self {
        self.operations.last_mut().unwrap().outcomes[0].1 = outcome(String::new());
        self
    }

    fn undo(&mut self) -> &mut Self {
        self.memory.pop();
        self
    }

    fn turn(&mut self, source: Source) -> &mut Self {
        let line = Line { epoch: self.epoch, source };
        self.record(Event::Turn { grain: self.grain.into(), line, previous: self.memory.last().copied() });
        if line.is_change() || self.grain == WRITING {
            self.memory.push(line);
        }
        self
    }

    fn flush(&mut self) -> &mut Self {
        self.store(self.memory.clone())
    }

    fn store(&mut self, lines: Vec<Line>) -> &mut Self {
        self.stored = StoredDiary { received: lines.iter().copied().filter(Line::is_sent).collect(), lines };
        self
    }

    fn end(&mut self, reason: Reason) -> &mut Self {
        self.record(Event::Ended { grain: self.grain.into(), epoch: self.epoch, reason })
    }

    fn count_loss(&mut self) -> &mut Self {
        self.status.lost_unsaved_states += 1;
        self
    }

    fn count_hook(&mut self) -> &mut Self {
        self.status.failed_deactivations += 1;
        self
    }

    /// Ends the activation in the ordinary way, but without the last flush.
    fn lose(&mut self) -> &mut Self {
        self.turn(Source::OnDeactivate).count_loss().end(Reason::Other)
    }

    fn kill(&mut self) -> &mut Self {
        self.status.process += 1;
        self.status.lost_unsaved_states = 0;
        self.status.failed_deactivations = 0;
        self.rejoin()
    }

    fn leave(&mut self) -> &mut Self {
        self.status.has_left = true;
        self.record(Event::Status)
    }

    fn withdraw(&mut self) -> &mut Self {
        self.status.has_withdrawn = true;
        self.leave().status.has_withdrawn = false;
        self
    }

    fn rejoin(&mut self) -> &mut Self {
        self.status.member.push('+');
        self.status.has_left = false;
        self.record(Event::Status)
    }

    fn elsewhere(&mut self, steps: impl FnOnce(&mut Self) -> &mut Self) -> &mut Self {
        let other = Status { address: "other".into(), process: 100, member: "other".into(), ..Status::default() };
        let status = std::mem::replace(&mut self.status, other);
        let epoch = self.epoch;
        steps(self).record(Event::Status);
        self.status = status;
        self.epoch = epoch;
        self
    }

    fn record(&mut self, event: Event) -> &mut Self {
        self.trace.push(Record { event, status: self.status.clone() });
        self
    }

    #[track_caller]
    fn fails(&self, expected: &[Check]) {
        assert_fails(expected, |round| {
            round.history.diary_operations.clone_from(&self.operations);
            round.snapshot.trace.clone_from(&self.trace);
            round.snapshot.diaries.insert(self.grain.into(), self.stored.clone());
        });
    }

    #[track_caller]
    fn passes(&self) {
        self.fails(&[]);
    }
}

#[test]
fn correct_diary_passes() {
    for grain in [WRITING, QUIET] {
        Play::new(grain).write(Sending).deactivate().activate().write(Keyed).write(Plain).deactivate().passes();
    }
}

#[test]
fn moved_changes_are_lost_only_with_their_receiver() {
    let ended = |reason| {
        let mut play = Play::new(QUIET);
        play.elsewhere(|other| other).turn(Source::OnDeactivate).end(reason);
        play
    };
    ended(Reason::Moved).elsewhere(Play::kill).activate().deactivate().passes();
    ended(Reason::Moved).elsewhere(Play::leave).activate().deactivate().passes();
    ended(Reason::Moved).activate().deactivate().fails(&[Loss, Counted]);
    ended(Reason::Other).elsewhere(Play::kill).activate().deactivate().fails(&[Loss, Counted]);
    let mut late = ended(Reason::Moved);
    late.activate().deactivate().elsewhere(|other| other).elsewhere(Play::kill).fails(&[Loss, Counted]);
}

#[test]
fn loss_needs_a_listed_cause() {
    Play::new(QUIET).kill().passes();
    Play::new(QUIET).leave().lose().rejoin().passes();
    Play::new(QUIET).count_loss().count_hook().end(Reason::Forced).passes();
    Play::new(QUIET).lose().fails(&[Loss]);
    Play::new(QUIET).count_loss().count_hook().end(Reason::Discarded).fails(&[Loss]);
    Play::new(QUIET)
        .write(Plain)
        .fail(Outcome::Unknown)
        .count_loss()
        .count_hook()
        .end(Reason::Other)
        .fails(&[Loss, Deactivation]);
}

#[test]
fn withdrawal_excuses_no_loss() {
    Play::new(QUIET).withdraw().flush().count_hook().rejoin().passes();
    Play::new(QUIET).withdraw().count_loss().count_hook().rejoin().fails(&[Loss]);
    Play::new(QUIET).withdraw().leave().count_loss().count_hook().rejoin().passes();
    Play::new(QUIET).withdraw().kill().passes();
    Play::new(QUIET).elsewhere(|other| other).withdraw().elsewhere(Play::kill).rejoin().passes();
}

#[test]
fn fault_excuses_only_the_activations_that_it_hit() {
    Play::new(QUIET).lose().kill().fails(&[Loss]);
    Play::new(QUIET).lose().leave().rejoin().fails(&[Loss]);
    Play::new(QUIET).elsewhere(Play::kill).lose().fails(&[Loss]);
    Play::new(QUIET).elsewhere(|other| other.leave().rejoin()).lose().fails(&[Loss]);
}

#[test]
fn overlap_excuses_a_loss_only_on_an_evicted_member() {
    let mut play = Play::new(QUIET);
    play.elsewhere(|other| other.activate().write(Plain).deactivate()).lose().fails(&[Loss]);
    play.leave().rejoin().passes();
}

#[test]
fn late_commit_excuses_a_loss_until_it_is_fenced() {
    Play::new(QUIET).kill().activate().write(Behind).count_loss().count_hook().end(Reason::Other).passes();
    Play::new(QUIET).kill().activate().deactivate().activate().write(Behind).lose().passes();
    Play::new(QUIET).kill().activate().write(Behind).flush().write(Behind).lose().fails(&[Loss]);
    Play::new(QUIET).kill().activate().write(Behind).deactivate().activate().write(Behind).lose().fails(&[Loss]);
    Play::new(QUIET).deactivate().activate().write(Behind).lose().fails(&[Loss]);
}

#[test]
fn running_process_must_count_what_it_loses() {
    Play::new(QUIET).leave().count_loss().count_hook().rejoin().passes();
    Play::new(QUIET).leave().kill().passes();
    Play::new(QUIET).leave().count_hook().rejoin().fails(&[Counted]);
    Play::new(QUIET).leave().count_loss().rejoin().fails(&[Counted]);
    Play::new(QUIET).leave().count_hook().rejoin().kill().fails(&[Counted]);
    Play::new(QUIET).leave().count_hook().rejoin().elsewhere(Play::count_loss).fails(&[Counted]);
}

#[test]
fn receiver_may_count_only_a_flush_that_was_overtaken() {
    fn receive(other: &mut Play) -> &mut Play {
        other.record(Event::Status).count_loss()
    }
    let mut play = Play::new(QUIET);
    play.kill().activate().write(Behind).leave().count_hook().rejoin().fails(&[Counted]);
    play.elsewhere(receive).passes();
    Play::new(QUIET).leave().count_hook().rejoin().elsewhere(receive).fails(&[Counted]);
}

#[test]
fn each_loss_needs_an_increment_of_its_own() {
    let mut play = Play::new(QUIET);
    play.count_hook().rejoin().activate().write(Behind).count_hook().count_loss().rejoin().fails(&[Counted]);
    play.count_loss().record(Event::Status).passes();
    Play::new(QUIET).count_loss().deactivate().activate().write(Behind).count_hook().rejoin().fails(&[Counted]);
}

#[test]
fn stored_turn_stores_every_earlier_change() {
    for mode in [Behind, Plain, Keyed, Sending] {
        Play::new(QUIET).undo().write(mode).flush().kill().fails(&[Suffix]);
    }
    Play::new(WRITING).undo().turn(Source::OnDeactivate).flush().kill().fails(&[Suffix]);
    Play::new(QUIET).write(Plain).fail(Outcome::NotApplied).undo().write(Behind).deactivate().passes();
}

#[test]
fn loaded_change_stays_stored() {
    Play::new(QUIET).kill().activate().undo().deactivate().fails(&[Suffix]);
}

#[test]
fn nothing_excuses_the_loss_of_a_committed_change() {
    for mode in [Plain, Keyed, Sending] {
        Play::new(QUIET).write(mode).kill().fails(&[Conservation]);
    }
}

#[test]
fn repeated_or_failed_change_is_detected() {
    Play::new(QUIET).deactivate().activate().turn(Source::Change(0, Behind)).deactivate().fails(&[Conservation]);
    Play::new(QUIET).fail(Outcome::NotApplied).deactivate().fails(&[Conservation]);
    Play::new(QUIET).fail(Outcome::Unknown).deactivate().passes();
    Play::new(QUIET).fail(Outcome::Unknown).undo().deactivate().passes();
    Play::new(QUIET).fail(Outcome::Unexpected).deactivate().fails(&[Answers]);
    Play::new(QUIET).write(Keyed).fail(Outcome::Unknown).deactivate().fails(&[Answers]);
}

#[test]
fn hook_and_its_call_happen_together_and_once() {
    let damages: [fn(&mut StoredDiary, Line); 4] = [
        |stored, hook| stored.received.retain(|line| *line != hook),
        |stored, hook| stored.lines.retain(|line| *line != hook),
        |stored, hook| stored.received.push(hook),
        |stored, hook| stored.lines.push(hook),
    ];
    for source in [Source::OnActivate, Source::OnDeactivate] {
        for damage in damages {
            let mut play = Play::new(WRITING);
            play.deactivate().activate().deactivate();
            damage(&mut play.stored, Line { epoch: play.epoch, source });
            play.fails(&[Atomicity]);
        }
    }
}

#[test]
fn hooks_enclose_the_changes() {
    Play::new(QUIET).deactivate().load().write(Behind).deactivate().fails(&[HookOrder]);
    Play::new(QUIET).turn(Source::OnActivate).deactivate().fails(&[HookOrder]);
    Play::new(QUIET).turn(Source::OnDeactivate).write(Behind).kill().fails(&[HookOrder]);
    Play::new(WRITING).deactivate().load().turn(Source::OnActivate).write(Behind).kill().fails(&[HookOrder]);
    Play::new(WRITING).deactivate().load().turn(Source::OnActivate).passes();
}

#[test]
fn skipped_on_deactivate_needs_a_listed_cause() {
    Play::new(WRITING).flush().count_hook().end(Reason::Discarded).passes();
    Play::new(WRITING)
        .flush()
        .write(Plain)
        .fail(Outcome::Unknown)
        .count_hook()
        .end(Reason::Other)
        .fails(&[Deactivation]);
    Play::new(WRITING).write(Keyed).flush().count_hook().end(Reason::Other).fails(&[Deactivation]);
    Play::new(WRITING).flush().count_hook().end(Reason::Other).fails(&[Deactivation]);
    Play::new(WRITING).write(Keyed).write(Plain).flush().count_hook().end(Reason::Other).fails(&[Deactivation]);
}

#[test]
fn on_deactivate_is_stored_in_time_or_counted() {
    Play::new(WRITING).flush().turn(Source::OnDeactivate).count_hook().end(Reason::Other).passes();
    Play::new(WRITING).flush().turn(Source::OnDeactivate).end(Reason::Other).fails(&[Counted]);

    let mut play = Play::new(WRITING);
    let late = play.flush().turn(Source::OnDeactivate).end(Reason::Other).memory.clone();
    play.load().turn(Source::OnActivate).store(late).fails(&[Counted]);
}

#[test]
fn activation_that_does_not_end_is_detected() {
    Play::new(QUIET).flush().fails(&[Drained]);
}
