//! Each kind of work, in each status, across a deletion, a move, a rollback, a restore and an operator's discard.

mod grains;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::report::internal::{CallCommand, Filter, Inspector, Status as ListedStatus};
use gristmill::{ClusterContext, Kind};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _, run_once, seeds_or};
use tokio::time::sleep;

use self::Outcome::{Done, Dropped, FellBack, Kept};
use self::grains::Status::{CrashBackoff, DeadLetter, Failing, Running, Scheduled, Sleeping, Waiting};
use self::grains::{Case, DELAY, Effect, Holder, HolderClient, Observer, ObserverClient, OldHolder, Script, Status};
use crate::deletion::traces_of;
use crate::harness::Work::{DurableCall, Job, ScheduledCall, Subscription};
use crate::harness::{MINUTE, SECOND, Work, eventually};

/// All work has a fallback, except for dead letters and subscriptions. A deletion waits for the running turn, and
/// cancels what the grain has scheduled itself. A message of a topic that waits or runs is in the mailbox: it
/// precedes the deletion, and is not listed for an operator.
#[rustfmt::skip]
const EXPECTED: &[(Work, Status, [Outcome; 5])] = &[
    //                             deletion  move  rollback restore discard
    (DurableCall,   Waiting,      [FellBack, Done, Done,    Done,   Dropped]),
    (DurableCall,   Running,      [Done,     Done, Done,    Done,   Dropped]),
    (DurableCall,   Failing,      [FellBack, Done, Done,    Done,   Dropped]),
    (DurableCall,   CrashBackoff, [FellBack, Done, Done,    Done,   Dropped]),
    (DurableCall,   DeadLetter,   [Dropped,  Kept, Kept,    Kept,   Dropped]),
    (ScheduledCall, Scheduled,    [Dropped,  Done, Done,    Done,   Dropped]),
    (ScheduledCall, Waiting,      [Dropped,  Done, Done,    Done,   Dropped]),
    (ScheduledCall, Running,      [Done,     Done, Done,    Done,   Dropped]),
    (ScheduledCall, Failing,      [Dropped,  Done, Done,    Done,   Dropped]),
    (ScheduledCall, CrashBackoff, [Dropped,  Done, Done,    Done,   Dropped]),
    (ScheduledCall, DeadLetter,   [Dropped,  Kept, Kept,    Kept,   Dropped]),
    (Job,           Scheduled,    [Dropped,  Done, Done,    Done,   Dropped]),
    (Job,           Waiting,      [Dropped,  Done, Done,    Done,   Dropped]),
    (Job,           Running,      [FellBack, Done, Done,    Done,   Dropped]),
    (Job,           Sleeping,     [FellBack, Done, Done,    Done,   Dropped]),
    (Job,           Failing,      [FellBack, Done, Done,    Done,   Dropped]),
    (Job,           CrashBackoff, [FellBack, Done, Done,    Done,   Dropped]),
    (Job,           DeadLetter,   [Dropped,  Kept, Kept,    Kept,   Dropped]),
    (Subscription,  Waiting,      [Done,     Done, Done,    Done,   Done]),
    (Subscription,  Running,      [Done,     Done, Done,    Done,   Done]),
    (Subscription,  Failing,      [Dropped,  Done, Done,    Done,   Dropped]),
    (Subscription,  CrashBackoff, [Dropped,  Done, Done,    Done,   Dropped]),
    (Subscription,  DeadLetter,   [Dropped,  Kept, Kept,    Kept,   Dropped]),
];

/// After this many crashes, the backoff outlasts the restart of the member.
const CRASHES: usize = 5;

/// The columns of [`EXPECTED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Deletion,
    Move,
    /// To a version that lacks the method, and forward again.
    Rollback,
    /// The work finishes, and the database then goes back to before that.
    Restore,
    Discard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// It takes effect once.
    Done,
    /// Its fallback takes effect once.
    FellBack,
    /// Neither takes effect.
    Dropped,
    /// It stays a dead letter, and takes effect once when an operator retries it.
    Kept,
}

/// The cases that share a world.
struct Scenario<'a> {
    world: &'a World,
    context: ClusterContext,
    script: Arc<Script>,
    cases: &'a [Case],
}

impl<'a> Scenario<'a> {
    /// Returns when each case has its status.
    async fn start(world: &'a World, cases: &'a [Case]) -> Self {
        let script = Script::new(world);
        world.next_version([Kind::of::<OldHolder>()]);
        let context = world.start(2, [Kind::with::<Holder>(Arc::clone(&script)), Kind::of::<Observer>()]).await;
        let this = Self { world, context, script, cases };
        for &case in cases {
            if case.work == Subscription {
                this.holder(case).subscribe(case).await.unwrap();
            }
            world.retry(|| this.holder(case).submit(case).once("first")).await;
        }

        let has_status = |case: &Case| match case.status {
            Scheduled | Waiting => this.script.keys(*case).is_empty(),
            Running | Sleeping | DeadLetter => this.script.keys(*case).len() == 1,
            Failing => this.script.keys(*case).len() > 1,
            CrashBackoff => this.script.keys(*case).len() >= CRASHES,
        };
        eventually(world, 3 * MINUTE, "all have their status", async || cases.iter().all(has_status)).await;
        world.await_recovery().await;
        this
    }

    async fn perform(&self, event: Event) {
        match event {
            Event::Deletion => {
                let delete = async |case: &Case| self.holder(*case).as_ref().delete().await.unwrap();
                join_all(self.cases.iter().map(delete)).await;
            }
            Event::Move => self.deploy(Action::RollingRestart).await,
            Event::Rollback => {
                // The simulation's next version is the older one.
                self.deploy(Action::UpgradeAll).await;
                self.world.jump(2 * DELAY);
                sleep(3 * SECOND).await;
                self.deploy(Action::RollbackAll).await;
            }
            Event::Restore => {
                let backup = self.world.backup();
                self.finish().await;
                self.world.restore(&backup).await;
            }
            Event::Discard => {
                join_all(self.cases.iter().map(|case| self.discard(*case))).await;
            }
        }
    }

    /// Ends the slow turns while the event is in progress, because it may wait for them.
    async fn unblock(&self) {
        sleep(SECOND).await;
        self.script.unblocked.set(()).unwrap();
    }

    async fn finish(&self) {
        let _ = self.script.repaired.set(());
        self.world.jump(2 * DELAY);
        self.world.settle().await;
    }

    async fn outcomes(&self) -> Vec<Outcome> {
        let before = self.effects().await;
        let filter = Filter { status: Some(ListedStatus::Refused.into()), ..Filter::default() };
        self.command(CallCommand { filter, ..CallCommand::default() }).await;
        self.world.settle().await;

        let mut outcomes = Vec::new();
        for ((case, before), after) in self.cases.iter().zip(before).zip(self.effects().await) {
            let keys = self.script.keys(*case);
            assert!(keys.iter().all(|key| *key == keys[0]), "{case:?} has several idempotency keys: {keys:?}");
            outcomes.push(match (&*before, &*after) {
                ([Effect::Result], [Effect::Result]) => Done,
                ([Effect::Fallback], [Effect::Fallback]) => FellBack,
                ([], []) => Dropped,
                ([], [Effect::Result]) => Kept,
                _ => panic!("{case:?} has {before:?}, and after the retry of dead letters {after:?}"),
            });
        }
        outcomes
    }

    /// No inbox, schedule or subscription is left blocked.
    async fn assert_later_work_runs(&self) {
        let before = self.effects().await;
        for &case in self.cases {
            self.holder(case).submit(case).await.unwrap();
        }
        self.world.settle().await;
        self.finish().await;
        for ((case, before), after) in self.cases.iter().zip(before).zip(self.effects().await) {
            assert_eq!(after[before.len()..], [Effect::Result], "{case:?}");
        }
    }

    async fn discard(&self, case: Case) {
        let method = match case.work {
            DurableCall | ScheduledCall => "perform",
            Job => "run",
            Subscription => "consume",
        };
        let holder = Some(self.holder(case).as_ref().identity().clone());
        let filter = Filter { holder, method: Some(method.into()), ..Filter::default() };
        self.command(CallCommand { filter, discards: true, ..CallCommand::default() }).await;
    }

    async fn command(&self, command: CallCommand) {
        Inspector(self.context.clone()).change_calls(command).await.unwrap();
    }

    async fn deploy(&self, action: Action) {
        self.world.inject(Fault::new(action, 0, Duration::ZERO));
        self.world.await_recovery().await;
    }

    async fn effects(&self) -> Vec<Vec<Effect>> {
        let effects = async |case: &Case| ObserverClient::new(&self.context, case.name()).effects().await.unwrap();
        join_all(self.cases.iter().map(effects)).await
    }

    fn holder(&self, case: Case) -> HolderClient {
        HolderClient::new(&self.context, format!("alice-{}", case.name()))
    }
}

/// Checks some rows of a column in one world.
fn check(event: Event, includes: impl Fn(Case) -> bool) {
    let column = EXPECTED.iter().map(|&(work, status, outcomes)| (Case { work, status }, outcomes[event as usize]));
    let (cases, expected): (Vec<_>, Vec<_>) = column.filter(|(case, _)| includes(*case)).unzip();
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let scenario = Scenario::start(world, &cases).await;
            tokio::join!(scenario.perform(event), scenario.unblock());
            scenario.finish().await;

            let mut wrong = Vec::new();
            for ((case, expected), outcome) in cases.iter().zip(&expected).zip(scenario.outcomes().await) {
                if outcome != *expected {
                    wrong.push(format!("{} is {outcome:?} instead of {expected:?}", case.name()));
                }
            }
            assert!(wrong.is_empty(), "{event:?}: {wrong:?}");

            if event == Event::Deletion {
                assert_eq!(traces_of(world, "alice"), [""; 0]);
            } else {
                scenario.assert_later_work_runs().await;
            }
        });
    }
}

macro_rules! columns {
    ($($name:ident: $event:ident, $reason:literal);+) => {$(
        mod $name {
            use super::*;

            #[test]
            fn work_has_its_expected_outcome() {
                check(Event::$event, |case| case.status != CrashBackoff);
            }

            /// A crash would change the status of all other work, so each case has its own world.
            #[test]
            #[ignore = $reason]
            fn work_in_a_crash_backoff_has_its_expected_outcome() {
                for work in [DurableCall, ScheduledCall, Job, Subscription] {
                    check(Event::$event, |case| case == Case { work, status: CrashBackoff });
                }
            }
        }
    )+};
}

columns! {
    deletion: Deletion, "long";
    rolling_restart: Move, "drill";
    rollback: Rollback, "long";
    restore: Restore, "long";
    discard: Discard, "long"
}
