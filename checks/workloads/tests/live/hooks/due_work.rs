//! A hook that schedules or cancels a call lets the stored one run first, if that is due.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gristmill::durable::{Job, Recurrence};
use gristmill::{Call, CallError, Grain, GrainContext, GrainError, Kind, Reply, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::has_record;
use crate::harness::{MINUTE, SECOND, inject, run};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// When a simulation begins, since 1970.
const START: Duration = Duration::from_secs(1_893_456_000);

type Step = fn(&Turn<Customer>);

const NOTHING: Step = |_| {};
const IN_A_DAY: Step = |turn| _ = turn.after(DAY).send(turn.me().bill());
const CANCEL: Step = |turn| turn.cancel(turn.me().bill());

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the card was declined")]
struct Declined;

struct Plan {
    on_activate: Step,
    on_deactivate: Step,
    on_call: Step,
    on_bill: Step,
    error: Option<fn() -> CallError<Declined>>,
    /// The hours since the start for which the successful runs were due.
    runs: Vec<u64>,
}

type Script = Arc<Mutex<Plan>>;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Customer {}

#[gristmill::grain]
impl Customer {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>, script: &Script) {
        (script.lock().unwrap().on_activate)(turn);
    }

    #[call(on_deactivate)]
    fn end(&mut self, turn: &Turn<Self>, script: &Script) {
        (script.lock().unwrap().on_deactivate)(turn);
    }

    fn visit(&mut self, turn: &Turn<Self>, script: &Script) {
        (script.lock().unwrap().on_call)(turn);
    }

    fn bill(&mut self, turn: &Turn<Self>, script: &Script) -> Result<(), CallError<Declined>> {
        if let Some(error) = script.lock().unwrap().error {
            return Err(error());
        }
        (script.lock().unwrap().on_bill)(turn);
        record(script, turn.due());
        Ok(())
    }

    async fn collect(job: &Job<Self>, script: &Script) {
        record(script, job.due().unwrap());
    }
}

/// It schedules its own call only under the name `daily`.
#[derive(Default, Clone)]
struct Clerk;

#[gristmill::grain(memory)]
impl Clerk {
    #[call(on_activate)]
    fn start(&mut self, turn: &Turn<Self>) {
        if turn.name() == "daily" {
            turn.after(DAY).send(turn.me().bill());
        }
    }

    fn bill(&mut self, turn: &Turn<Self>, script: &Script) {
        record(script, turn.due());
    }
}

struct Reminded(Script);

impl Grain for Reminded {
    #[expect(deprecated, reason = "a trait grain has no other way to schedule in its hook")]
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        context.remind("bill", DAY).await?;
        Ok(())
    }

    async fn receive(&mut self, _: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        record(&self.0, context.time_of_day());
        context.stop();
        Reply::empty()
    }
}

fn record(script: &Script, due: SystemTime) {
    let elapsed = due.duration_since(UNIX_EPOCH + START).unwrap();
    script.lock().unwrap().runs.push(elapsed.as_secs() / HOUR.as_secs());
}

fn daily_at<const HOUR_OF_DAY: u8>(turn: &Turn<Customer>) {
    turn.every(Recurrence::days(1, "UTC").at(HOUR_OF_DAY, 0)).send(turn.me().bill());
}

fn script(on_activate: Step) -> Script {
    let runs = Vec::new();
    let plan = Plan { on_activate, on_deactivate: NOTHING, on_call: NOTHING, on_bill: NOTHING, error: None, runs };
    Arc::new(Mutex::new(plan))
}

struct Shop<'a> {
    world: &'a World,
    customer: CustomerClient,
    clerk: ClerkClient,
    script: Script,
}

impl<'a> Shop<'a> {
    /// The customer has been activated once.
    async fn open(world: &'a World, on_activate: Step) -> Self {
        let script = script(on_activate);
        let kinds = [Kind::with::<Customer>(Arc::clone(&script)), Kind::with::<Clerk>(Arc::clone(&script))];
        let context = world.start(1, kinds).await;
        let customer = CustomerClient::new(&context, "a");
        customer.visit().await.unwrap();
        Self { world, customer, clerk: ClerkClient::new(&context, "daily"), script }
    }

    fn change(&self, change: impl FnOnce(&mut Plan)) {
        change(&mut self.script.lock().unwrap());
    }

    /// Lets time pass while the grains are inactive, and then lets the due calls run.
    async fn pass(&self, time: Duration) {
        self.customer.as_ref().deactivate().await.unwrap();
        self.clerk.as_ref().deactivate().await.unwrap();
        sleep(SECOND).await;
        self.world.jump(time);
        sleep(4 * SECOND).await;
    }

    async fn runs_after_days(&self, days: u32) -> Vec<u64> {
        for _ in 0..days {
            self.pass(DAY).await;
        }
        self.script.lock().unwrap().runs.clone()
    }
}

#[test]
fn call_that_on_activate_postpones_runs_each_day() {
    let named: Step = |turn| _ = turn.after(DAY).named("bill").send(turn.me().bill());
    let job: Step = |turn| _ = turn.after(DAY).send(turn.me().collect());
    let series: Step = |turn| _ = turn.every(Recurrence::interval(DAY).starting(turn.now())).send(turn.me().bill());
    let renewed: Step = |turn| {
        CANCEL(turn);
        turn.every(DAY).send(turn.me().bill());
    };
    for (case, hook) in [IN_A_DAY, named, job, series, renewed].into_iter().enumerate() {
        run(async |world| assert_eq!(Shop::open(world, hook).await.runs_after_days(3).await, [24, 48, 72], "{case}"));
    }
}

#[test]
fn call_to_another_grain_runs_each_day() {
    run(async |world| {
        let shop = Shop::open(world, |turn| _ = turn.after(DAY).send(ClerkClient::new(turn, "other").bill())).await;
        assert_eq!(shop.runs_after_days(3).await, [24, 48, 72]);
    });
}

#[test]
fn call_of_a_memory_grain_runs_each_day() {
    run(async |world| {
        let shop = Shop::open(world, NOTHING).await;
        shop.clerk.bill().await.unwrap();
        assert_eq!(shop.runs_after_days(2).await, [0, 24, 48]);
    });
}

#[test]
fn singleton_runs_what_became_due_while_all_were_down() {
    run(async |world| {
        let script = script(IN_A_DAY);
        world.start(1, [Kind::with::<Customer>(Arc::clone(&script)).singleton("a")]).await;
        sleep(2 * SECOND).await;
        inject(world, Action::CrashAll, 0, SECOND).await;
        world.jump(DAY);
        world.settle().await;
        assert_eq!(script.lock().unwrap().runs, [24]);
    });
}

#[test]
fn wake_from_a_clock_that_is_ahead_cancels_nothing() {
    run(async |world| {
        let script = script(|turn| _ = turn.after(MINUTE).send(turn.me().bill()));
        let context = world.start(2, [Kind::with::<Customer>(Arc::clone(&script))]).await;
        for name in 0..12 {
            let customer = CustomerClient::new(&context, name.to_string());
            customer.visit().await.unwrap();
            customer.as_ref().deactivate().await.unwrap();
        }
        sleep(50 * SECOND).await;
        inject(world, Action::ClockAhead, 0, 10 * SECOND).await;
        sleep(30 * SECOND).await;
        world.await_recovery().await;
        assert_eq!(script.lock().unwrap().runs.len(), 12);
    });
}

#[test]
fn deadline_that_on_activate_repeats_runs_once() {
    let at: Step = |turn| _ = turn.at(UNIX_EPOCH + START + DAY).send(turn.me().bill());
    let after: Step = |turn| {
        let remaining = (UNIX_EPOCH + START + DAY).duration_since(turn.now()).unwrap_or_default();
        turn.after(remaining).send(turn.me().bill());
    };
    for hook in [at, after] {
        run(async |world| assert_eq!(Shop::open(world, hook).await.runs_after_days(1).await, [24]));
    }
}

#[test]
fn on_activate_replaces_a_call_that_is_not_due() {
    run(async |world| {
        let shop = Shop::open(world, IN_A_DAY).await;
        shop.pass(HOUR).await;
        shop.customer.visit().await.unwrap();
        assert_eq!(shop.runs_after_days(1).await, [25]);
    });
}

#[test]
fn changed_rule_neither_drops_nor_doubles_a_run() {
    for (rule, expected) in [(daily_at::<8> as Step, [9, 32]), (daily_at::<10>, [9, 34])] {
        run(async |world| {
            let shop = Shop::open(world, daily_at::<9>).await;
            shop.change(|plan| plan.on_activate = rule);
            shop.pass(9 * HOUR).await;
            shop.pass(2 * HOUR).await;
            assert_eq!(shop.runs_after_days(1).await, expected);
        });
    }
}

#[test]
fn series_makes_up_its_missed_runs_before_a_hook_ends_it() {
    for (hook, expected) in [(CANCEL, &[9, 33][..]), (daily_at::<8>, &[9, 33, 56]), (IN_A_DAY, &[9, 33, 72])] {
        run(async |world| {
            let shop = Shop::open(world, daily_at::<9>).await;
            shop.change(|plan| plan.on_activate = hook);
            shop.pass(2 * DAY).await;
            shop.change(|plan| plan.on_activate = NOTHING);
            assert_eq!(shop.runs_after_days(1).await, expected);
        });
    }
}

#[test]
fn expiry_that_on_activate_cancels_runs_when_it_is_due() {
    run(async |world| {
        let shop = Shop::open(world, CANCEL).await;
        shop.change(|plan| plan.on_deactivate = IN_A_DAY);
        assert_eq!(shop.runs_after_days(1).await, [24]);
    });
}

#[test]
fn failing_call_outlasts_both_hooks() {
    run(async |world| {
        let shop = Shop::open(world, IN_A_DAY).await;
        shop.change(|plan| plan.on_deactivate = IN_A_DAY);
        shop.change(|plan| plan.error = Some(|| GrainError::internal("the bank is closed").into()));
        assert!(shop.runs_after_days(2).await.is_empty());
        shop.change(|plan| plan.error = None);
        shop.pass(10 * MINUTE).await;
        assert_eq!(shop.runs_after_days(1).await, [24, 72]);
    });
}

#[test]
fn call_of_the_hook_follows_a_dead_letter() {
    run(async |world| {
        let shop = Shop::open(world, IN_A_DAY).await;
        shop.change(|plan| plan.error = Some(|| CallError::Refused(Declined)));
        shop.pass(DAY).await;
        shop.change(|plan| plan.error = None);
        assert_eq!(shop.runs_after_days(1).await, [48]);
    });
}

#[test]
fn method_or_on_deactivate_cancels_both_calls() {
    for (on_call, on_deactivate) in [(CANCEL, NOTHING), (NOTHING, CANCEL)] {
        run(async |world| {
            let shop = Shop::open(world, IN_A_DAY).await;
            shop.change(|plan| plan.error = Some(|| GrainError::internal("the bank is closed").into()));
            shop.pass(DAY).await;
            shop.change(|plan| plan.on_call = on_call);
            shop.change(|plan| plan.on_deactivate = on_deactivate);
            shop.customer.visit().await.unwrap();
            shop.pass(HOUR).await;
            shop.change(|plan| plan.error = None);
            assert!(shop.runs_after_days(1).await.is_empty());
        });
    }
}

#[test]
fn due_call_that_deletes_its_grain_leaves_no_call() {
    run(async |world| {
        let shop = Shop::open(world, IN_A_DAY).await;
        shop.change(|plan| plan.on_bill = Turn::delete_grain);
        assert_eq!(shop.runs_after_days(2).await, [24]);
        assert!(!has_record(world, "customer").await);
    });
}

#[test]
fn reminder_that_on_activate_postpones_fires_each_day() {
    run(async |world| {
        let script = script(NOTHING);
        let shared = Arc::clone(&script);
        let context = world.start(1, [Kind::new("reminded", move || Reminded(Arc::clone(&shared)))]).await;
        context.grain(("reminded", "a")).request_encoded("bill", "".into()).await.unwrap();
        for _ in 0..2 {
            world.jump(DAY);
            sleep(3 * SECOND).await;
        }
        assert_eq!(script.lock().unwrap().runs, [0, 24, 48]);
    });
}

#[test]
fn call_that_never_succeeds_does_not_block_its_replacement() {
    run(async |world| {
        let shop = Shop::open(world, |turn| _ = turn.after(DAY).named("bill").send(turn.me().bill())).await;
        shop.change(|plan| {
            plan.error = Some(|| GrainError::internal("this version has removed the method").into());
            plan.on_activate = |turn| _ = turn.after(DAY).named("bill").send(turn.me().collect());
        });
        assert!(!shop.runs_after_days(5).await.is_empty());
    });
}
