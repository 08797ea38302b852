use alloc::vec::Vec;
use core::time::Duration;

use fnv::FnvBuildHasher;
use hashbrown::HashSet;

use super::*;
use crate::placement::deactivation::{self, Cause, Ending, HookProgress, Start};
use crate::placement::demand::Trigger::*;
use crate::time::Timestamp;

/// A new trigger fails to compile here.
macro_rules! all {
    ($($trigger:ident)*) => {{
        let ($($trigger)|*) = Lookup;
        &[$($trigger),*]
    }};
}

const TRIGGERS: &[Trigger] = all!(
    Lookup BackgroundLookup Call Read ReadOfExisting OwnRead OwnCall Notification JobMessage Work Command Erasure
    Autostart
);

/// One for each phase of an ending.
const CAUSES: [Cause; 4] = [Cause::StopRequested, Cause::Moved, Cause::Discarded, Cause::Fenced];

/// The demands of a run. Any number of other inputs may occur between them.
const MAX_DEMANDS: u8 = 3;

fn of(trigger: Trigger) -> Demand {
    Demand::new(trigger)
}

fn within(trigger: Trigger, millis: u64) -> Demand {
    Demand::new(trigger).until(Timestamp::from_millis(millis), Duration::from_millis(millis))
}

fn loaded_for(triggers: &[Trigger]) -> Beginning {
    let mut beginning = Beginning::new();
    for trigger in triggers {
        assert_eq!(beginning.demand(of(*trigger)), Step::Wait);
    }
    beginning.admit();
    beginning.end_load();
    beginning
}

/// The cell of a struct grain with both hooks, and what has happened in it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Cell {
    beginning: Beginning,
    ending: Ending,
    has_record: bool,
    demands: u8,
    mailbox: Vec<Trigger>,
    /// A read waits for the hook.
    has_read: bool,
    is_in_hook: bool,
    has_run_hook: bool,
    /// A demand so far has needed the hook.
    needs_hook: bool,
    /// One has allowed the creation, or has forbidden it.
    may_create: bool,
    must_not_create: bool,
    has_deferred_stop: bool,
}

impl Cell {
    fn new(has_record: bool, has_parcel: bool) -> Self {
        let mut beginning = Beginning::new();
        if has_parcel {
            beginning.begin_arrival();
        }
        Self {
            beginning,
            ending: Ending::new(false),
            has_record,
            demands: 0,
            mailbox: Vec::new(),
            has_read: false,
            is_in_hook: false,
            has_run_hook: false,
            needs_hook: false,
            may_create: false,
            must_not_create: false,
            has_deferred_stop: false,
        }
    }

    fn demand(&mut self, trigger: Trigger) -> Step {
        let rule = trigger.rule();
        self.needs_hook |= matches!(rule.hook, Hook::InTurn | Hook::AtOnce);
        self.may_create |= rule.creation == Creation::Allowed;
        self.must_not_create |= rule.creation == Creation::Forbidden;

        let before = self.beginning.clone();
        let step = self.beginning.demand(of(trigger));
        if before.serves_up_to() >= Some(rule.creation) {
            assert_eq!((step, self.beginning.serves_up_to()), (Step::Serve, before.serves_up_to()), "the fast path");
        }
        let mut again = self.beginning.clone();
        assert_eq!((again.demand(of(trigger)), &again), (step, &self.beginning), "asking again");
        if step == Step::Serve {
            let is_for_readers = self.beginning.phase() == Phase::ForReaders;
            assert!(self.has_run_hook || rule.hook == Hook::NotNeeded, "{trigger:?} precedes the hook: {self:?}");
            assert!(!is_for_readers || rule.creation != Creation::Allowed, "{trigger:?} sees a dropped change");
        }
        step
    }

    fn arrive(&mut self, trigger: Trigger) {
        self.demands += 1;
        match (trigger, self.demand(trigger)) {
            (Lookup | BackgroundLookup | Autostart, _) | (Read | ReadOfExisting | OwnRead, Step::Serve) => {}
            (Read | ReadOfExisting | OwnRead, Step::Wait) => self.has_read = true,
            (Read | ReadOfExisting | OwnRead, Step::Start) => {
                self.has_read = true;
                self.mailbox.extend(self.beginning.request_start().then_some(OwnCall));
            }
            (Read | ReadOfExisting | OwnRead, Step::Restart) => self.mailbox.push(Call),
            (Read | ReadOfExisting | OwnRead, Step::Check) => panic!("a read cannot check for work"),
            (Call | OwnCall | Notification | JobMessage | Work | Command | Erasure, _) => self.mailbox.push(trigger),
        }
    }

    fn begin_hook(&mut self) {
        assert!(self.needs_hook && !self.has_run_hook, "{self:?}");
        self.is_in_hook = true;
    }

    /// The next step of the cell's task. `answer` says whether a parcel has a state, or a notification has work.
    fn progress(&mut self, answer: bool) {
        match self.beginning.phase() {
            Phase::Arriving => {
                self.needs_hook |= answer;
                self.may_create |= answer;
                self.beginning.end_arrival(answer);
            }
            Phase::Waiting => self.beginning.admit(),
            Phase::Loading => {
                if self.beginning.end_load() {
                    self.begin_hook();
                }
            }
            _ if self.is_in_hook || !self.beginning.is_listed() => {
                self.has_run_hook |= take(&mut self.is_in_hook);
                self.has_read &= !self.has_run_hook;
                if self.beginning.runs_hooks() {
                    self.ending.require_hook();
                }
                self.beginning.finish();
            }
            _ if self.mailbox.is_empty() => {}
            _ => self.take_message(answer),
        }
    }

    fn take_message(&mut self, has_work: bool) {
        let step = match self.demand(self.mailbox[0]) {
            Step::Check if has_work => self.demand(Work),
            Step::Check => Step::Serve,
            step => step,
        };
        match step {
            Step::Serve => {
                self.mailbox.remove(0);
                assert_eq!(self.beginning.take_deferred_stop(), take(&mut self.has_deferred_stop));
            }
            Step::Start => {
                self.beginning.begin_hook();
                self.begin_hook();
            }
            Step::Restart => self.ending.end(Cause::Deleted, Start::Deferred),
            Step::Wait | Step::Check => panic!("the mailbox waits for itself: {self:?}"),
        }
    }

    fn write_in_hook_or_tick(&mut self) {
        let was_dropped = matches!(self.beginning.phase(), Phase::StartingForReaders | Phase::ForReaders);
        let must_drop = was_dropped || !self.has_record && self.must_not_create && !self.may_create;
        assert_eq!(self.beginning.prevent_creation(self.has_record), must_drop, "{self:?}");
        self.has_record |= !must_drop;
    }

    fn stop_in_hook(&mut self) {
        assert!(!self.beginning.request_stop(), "{self:?}");
        self.has_deferred_stop = true;
    }

    fn may_run(&self) -> bool {
        self.ending.phase() < deactivation::Phase::LastTurn
    }

    fn successors(&self) -> Vec<Self> {
        let mut next = Vec::new();
        let mut add = |input: &dyn Fn(&mut Self)| {
            let mut cell = self.clone();
            input(&mut cell);
            next.push(cell);
        };
        if self.demands < MAX_DEMANDS && self.ending.phase() == deactivation::Phase::Serving {
            let may_arrive = |it: &Trigger| *it != Autostart || self.beginning.phase() == Phase::Loading;
            TRIGGERS.iter().copied().filter(may_arrive).for_each(|trigger| add(&|cell| cell.arrive(trigger)));
        }
        if self.ending.cause().is_none() {
            CAUSES.into_iter().for_each(|cause| add(&|cell| cell.ending.end(cause, Start::Deferred)));
        }
        if self.may_run() {
            add(&|cell| cell.progress(false));
            add(&|cell| cell.progress(true));
        }
        if self.may_run() && (self.is_in_hook || self.has_run_hook) {
            add(&Self::write_in_hook_or_tick);
        }
        if self.is_in_hook {
            add(&Self::stop_in_hook);
        }
        next
    }

    /// Without further input, the task handles every message and read, or the activation ends.
    fn check_progress(mut self) {
        for _ in 0..8 + 2 * MAX_DEMANDS {
            if !self.may_run() {
                return;
            }
            self.progress(true);
        }
        assert!(self.mailbox.is_empty() && !self.has_read && !self.beginning.is_activating(), "{self:?}");
    }
}

#[test]
fn every_order_of_inputs_and_endings_is_safe_and_live() {
    let mut pending = Vec::from_iter([false, true].map(|it| [Cell::new(it, false), Cell::new(it, true)]).concat());
    let mut seen: HashSet<Cell, FnvBuildHasher> = HashSet::default();
    while let Some(cell) = pending.pop() {
        if !seen.insert(cell.clone()) {
            continue;
        }
        assert!(cell.ending.hook() != HookProgress::Due || cell.has_run_hook, "{cell:?}");
        assert!(cell.beginning.phase() != Phase::Active || cell.ending.hook() != HookProgress::NotDue, "{cell:?}");
        for next in cell.successors() {
            assert!(next.beginning.phase() >= cell.beginning.phase(), "{cell:?} goes back to {next:?}");
            pending.push(next);
        }
        cell.check_progress();
    }

    let phases: HashSet<Phase, FnvBuildHasher> = seen.iter().map(|cell| cell.beginning.phase()).collect();
    assert_eq!(phases.len(), 8);
}

#[test]
fn only_a_read_or_an_autostart_skips_dormancy() {
    let skipping = Vec::from_iter(TRIGGERS.iter().copied().filter(|it| loaded_for(&[*it]).phase() == Phase::Starting));
    assert_eq!(skipping, [Read, ReadOfExisting, OwnRead, Autostart]);
}

#[test]
fn deletion_of_a_dormant_grain_runs_no_hook() {
    let mut beginning = loaded_for(&[Erasure, Notification]);
    beginning.finish();
    assert_eq!(beginning.demand(of(Erasure)), Step::Serve);
    assert!(!beginning.runs_hooks());
}

#[test]
fn reads_of_a_dormant_grain_share_one_start() {
    let mut beginning = loaded_for(&[Lookup]);
    let read = within(Read, 5_000);
    assert_eq!(
        [(); 2].map(|()| (beginning.demand(read), beginning.request_start())),
        [(Step::Start, true), (Step::Start, false)]
    );
    assert_eq!(beginning.demand(of(OwnCall)), Step::Start);
    assert_eq!(beginning.leading_demand(), read);
}

#[test]
fn load_waits_for_the_most_urgent_demand_first() {
    let demands = [of(BackgroundLookup), within(Lookup, 60_000), within(Read, 1_000)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut beginning = Beginning::new();
        for position in order {
            beginning.demand(demands[position]);
        }
        assert_eq!(beginning.leading_demand(), demands[2]);
        assert!(beginning.shed(demands[2]));
        assert_eq!(beginning.leading_demand(), demands[1]);
        assert!(beginning.shed(demands[1]));
        assert_eq!(beginning.leading_demand(), demands[0]);
    }
}

#[test]
fn activation_is_refused_once_its_last_caller_is_shed() {
    let mut beginning = Beginning::new();
    let demands = [within(Read, 5_000), within(Call, 5_100)];
    for demand in demands {
        beginning.demand(demand);
    }
    assert_eq!(beginning.leading_demand(), demands[0], "a similar timeout keeps its place in the queue");
    assert!(beginning.shed(demands[0]));
    assert_eq!(beginning.leading_demand(), demands[1]);
    assert!(!beginning.shed(demands[1]));
}
