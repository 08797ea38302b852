use alloc::collections::BTreeSet;
use alloc::vec;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DRAIN: Cause = Cause::Command { hosts: false, grace: Duration::from_secs(30) };
const SHUTDOWN: Cause = Cause::Shutdown(Duration::from_secs(8));

const CAUSES: [Cause; 11] = [
    SHUTDOWN,
    Cause::Shutdown(Duration::ZERO),
    Cause::Shutdown(Duration::from_secs(60)),
    Cause::Replacement(Duration::from_secs(8)),
    Cause::ImmediateShutdown,
    DRAIN,
    Cause::Command { hosts: true, grace: SECOND },
    Cause::Withdrawal(Fault::Storage),
    Cause::Withdrawal(Fault::BrokenLink),
    Cause::Eviction,
    Cause::StorageConflict,
];

/// A machine, and what its driver has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    now: Timestamp,
    machine: Departure,
    is_halted: bool,
    /// The end of the grace period of the first shutdown.
    must_exit: Option<Timestamp>,
}

impl Member {
    fn new(after_eviction: Next) -> Self {
        let machine =
            Departure::new(Config { after_eviction, grace_without_storage: SECOND, keeps_memory: true }, true);
        Self { now: Timestamp::ZERO, machine, is_halted: false, must_exit: None }
    }

    /// Has completed all earlier stages at once.
    fn in_stage(cause: Cause, stage: Stage) -> Self {
        let mut member = Self::new(Next::Exit);
        member.step(Input::Depart(cause));
        while member.machine.stage < stage {
            member.complete();
        }
        member
    }

    fn complete(&mut self) {
        self.step(Input::Completed(self.machine.stage));
    }

    /// Returns the time in milliseconds.
    fn wait(&mut self) -> (u128, Vec<Effect>) {
        self.now = self.now.max(self.machine.next_deadline());
        let before = self.machine;
        let effects = self.step(Input::Timer);
        assert_ne!(self.machine, before, "the driver would spin");
        (self.now.since_origin().as_millis(), effects)
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let before = self.machine;
        let mut effects = Vec::new();
        self.machine.handle(self.now, input, &mut effects);
        self.is_halted |= effects.iter().any(|effect| matches!(effect, Effect::Halt(_)));
        match input {
            Input::Depart(Cause::Shutdown(grace) | Cause::Replacement(grace)) => {
                self.must_exit = self.must_exit.or(Some(self.now + grace))
            }
            Input::Depart(Cause::ImmediateShutdown) => self.must_exit = self.must_exit.or(Some(self.now)),
            _ => {}
        }
        if let Some(rule) = self.broken_rule(&before, input, &effects) {
            panic!("{rule}: {input:?} leads from {before:#?} to {self:#?} with {effects:?}");
        }
        effects
    }

    fn broken_rule(&self, before: &Departure, input: Input, effects: &[Effect]) -> Option<&'static str> {
        let after = &self.machine;
        let exits = after.next == Some(Next::Exit);
        let is_abrupt = matches!(
            input,
            Input::Stop | Input::Depart(Cause::Eviction | Cause::StorageConflict | Cause::ImmediateShutdown)
        );
        let is_graceful_request = matches!(input, Input::Depart(_)) && !is_abrupt;
        let is_in_progress = (Stage::Preparing..Stage::Rejoining).contains(&before.stage);
        let cuts_off = effects.iter().any(|effect| matches!(effect, Effect::CutOff(_)));
        // A stuck directory, the two stages that forward, and the reports.
        let overrun = 3 * STOP_TIMEOUT + REPORT_TIMEOUT;
        let rules = [
            ("the first cause stays", before.cause.is_none() || after.cause == before.cause),
            ("stages only advance", after.stage >= before.stage),
            ("deadlines only become earlier", after.deadlines.earliest(before.deadlines) == after.deadlines),
            ("no activity resumes", after.ended & before.ended == before.ended),
            ("the driver begins once", effects.contains(&Effect::Begin) == (before.cause != after.cause)),
            ("each departure has a sequel", after.next.is_some() == (after.stage > Stage::Serving)),
            ("an abrupt cause halts at once", !is_abrupt || self.is_halted),
            ("only a member that stops is halted", self.is_halted == (after.stage >= Stage::Stopping)),
            ("a halt ends the jobs", !self.is_halted || after.has_ended(Activity::Jobs)),
            ("a graceful cause skips nothing", !(is_graceful_request && is_in_progress) || after.stage == before.stage),
            ("a shutdown exits", self.must_exit.is_none() || exits),
            ("only an exit has a cause", after.exit_cause.is_none() || exits),
            ("an exit is final", before.next != Some(Next::Exit) || exits),
            ("only an exit ends the rejoin", exits == after.has_ended(Activity::Rejoining)),
            ("nothing rejoins after an exit", !exits || after.stage != Stage::Rejoining),
            ("calls continue during a rejoin", exits || !after.has_ended(Activity::Calls)),
            ("draining grains can call", after.stage > Stage::Draining || !after.has_ended(Activity::Calls)),
            ("no grain is cut off early", !cuts_off || self.now >= after.deadlines.cut_off),
            ("grains drain in time", after.stage >= Stage::Draining || self.now <= after.deadlines.cut_off),
            ("the stages with a deadline are bounded", self.must_exit.is_none_or(|end| self.now <= end + overrun)),
        ];
        rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| rule)
    }
}

/// Each stage completes at once, or at any of its deadlines. Any number of causes arrive in between.
#[test]
fn rules_hold_in_every_order_of_inputs() {
    let mut open = vec![Member::new(Next::Exit), Member::new(Next::Rejoin)];
    let mut seen = BTreeSet::new();
    while let Some(member) = open.pop() {
        let mut explore = |step: &dyn Fn(&mut Member)| {
            let mut next = member;
            step(&mut next);
            if next != member && seen.insert(class_of(next)) {
                open.push(next);
            }
        };
        for cause in CAUSES {
            explore(&|next| drop(next.step(Input::Depart(cause))));
        }
        explore(&|next| drop(next.step(Input::Stop)));
        explore(&Member::complete);
        if member.machine.next_deadline() < NEVER {
            explore(&|next| drop(next.wait()));
        }
    }
    let stages = BTreeSet::from_iter(seen.iter().map(|(member, _)| member.machine.stage));
    assert_eq!(stages.len(), Stage::Ended as usize, "a stage is unreachable");
}

/// The bound of the search: of the states that differ only in their times, it keeps one for each order of those.
fn class_of(member: Member) -> (Member, [usize; 7]) {
    let Departure { deadlines, exit_deadline, stage, .. } = member.machine;
    let Deadlines { cut_off, park_flushes, abort_steps, end, abandon, .. } = deadlines;
    let times =
        [member.now, cut_off, park_flushes, abort_steps, end, abandon, exit_deadline].map(|at| at.max(member.now));
    let ranks = times.map(|at| times.iter().filter(|other| **other < at && stage < Stage::Stopping).count());
    let machine =
        Departure { stage_deadline: NEVER, deadlines: Deadlines::unlimited(), exit_deadline: NEVER, ..member.machine };
    (Member { now: NEVER, machine, must_exit: member.must_exit.and(Some(NEVER)), ..member }, ranks)
}

#[test]
fn shutdown_reserves_its_last_eighth_for_flushes() {
    let mut member = Member::in_stage(SHUTDOWN, Stage::Draining);
    assert_eq!(member.wait(), (7_000, vec![Effect::CutOff(Grains::WithState)]));
    assert!(!member.machine.has_ended(Activity::Flushes));
    assert_eq!(member.wait(), (7_500, vec![]));
    assert!(member.machine.has_ended(Activity::Flushes) && member.machine.has_ended(Activity::Steps));
    assert_eq!(member.machine.deadlines.abandon, Timestamp::from_millis(8_000));
}

#[test]
fn slow_last_host_leaves_time_for_each_stage() {
    let mut member = Member::in_stage(SHUTDOWN, Stage::Surveying);
    assert_eq!([(); 7].map(|()| member.wait().0), [500, 5_500, 6_000, 6_500, 6_875, 6_906, 6_929]);
    assert_eq!(member.machine.stage, Stage::Draining);
}

#[test]
fn drain_is_bounded_unless_the_member_keeps_memory() {
    let mut member = Member::in_stage(DRAIN, Stage::Leaving);
    member.machine.config.keeps_memory = false;
    member.complete();
    assert!(!member.machine.awaits_host());
    assert_eq!(member.machine.parcel_deadline(), Timestamp::from_millis(40_000));
    assert_eq!(member.machine.stage_deadline, Timestamp::from_millis(45_000));
}

#[test]
fn drain_stops_its_grains_and_waits_for_their_parcels() {
    let mut member = Member::in_stage(DRAIN, Stage::Draining);
    assert_eq!([(); 3].map(|()| member.wait().0), [28_000, 29_000, 29_500]);
    assert_eq!(member.wait(), (30_000, vec![Effect::CutOff(Grains::All)]));
    assert!(member.machine.has_ended(Activity::Commits));
    assert_eq!(member.machine.deadlines.abandon, Timestamp::from_millis(40_000));
    assert_eq!(member.machine.next_deadline(), NEVER);
}

#[test]
fn shutdown_during_a_drain_only_shortens_it() {
    let mut member = Member::in_stage(DRAIN, Stage::Draining);
    assert_eq!(member.step(Input::Depart(SHUTDOWN)), [Effect::Shorten]);
    let shutdown = Member::in_stage(SHUTDOWN, Stage::Draining).machine;
    assert_eq!(member.machine, Departure { cause: Some(DRAIN), hosts: false, ..shutdown });
}

#[test]
fn member_that_is_evicted_during_a_drain_rejoins_drained() {
    let mut member = Member::in_stage(DRAIN, Stage::Draining);
    assert_eq!(member.step(Input::Depart(Cause::Eviction)), [Effect::Halt(deactivation::Cause::Fenced)]);
    member.step(Input::Completed(Stage::Draining));
    assert_eq!(member.machine.stage, Stage::Stopping);
    member.complete();
    assert_eq!(member.machine.stage, Stage::Rejoining);
    assert!(!member.machine.next_hosts());
}

#[test]
fn only_an_immediate_shutdown_from_the_start_is_a_crash() {
    let stop = |mut member: Member| member.step(Input::Depart(Cause::ImmediateShutdown))[0];
    assert_eq!(stop(Member::new(Next::Exit)), Effect::Halt(deactivation::Cause::ImmediateShutdown));
    assert_eq!(stop(Member::in_stage(SHUTDOWN, Stage::Draining)), Effect::Halt(deactivation::Cause::Interrupted));
}

#[test]
fn grace_period_of_a_withdrawal_begins_with_its_driver() {
    let mut member = Member::in_stage(Cause::Withdrawal(Fault::Storage), Stage::Preparing);
    member.now = Timestamp::from_millis(5_000);
    member.complete();
    assert_eq!(member.machine.deadlines.end, Timestamp::from_millis(6_000));
}

#[test]
fn unlimited_grace_period_does_not_overflow() {
    assert_eq!(Member::in_stage(Cause::Shutdown(Duration::MAX), Stage::Ended).machine.deadlines.end, NEVER);
}

#[test]
fn client_of_a_withdrawal_serves_until_a_shutdown() {
    let mut client = Member::in_stage(Cause::Withdrawal(Fault::Storage), Stage::Rejoining).machine.for_client();
    assert_eq!(client.ended(), 0);
    client.handle(Timestamp::ZERO, Input::Depart(SHUTDOWN), &mut Vec::new());
    assert!(client.has_ended(Activity::Serving) && client.has_ended(Activity::Calls));
}
