//! A job's fallback is sent only after its calls are settled.

use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::{ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Host, Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::harness::{DAY, MINUTE, SECOND, Service, eventually};

/// The seconds of a payment that ends while a deletion waits for it.
const BRIEF: u32 = 1;

/// The seconds of a payment that outlasts the deadline of its call, and the wait of a deletion.
const SLOW: u32 = 20;

const PAID: Outcome = Outcome { payments: 1, refunds: 0 };
const REFUNDED: Outcome = Outcome { payments: 0, refunds: 1 };

#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    payments: u32,
    refunds: u32,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Plan {
    Pay,
    PayAndShip,
    /// A replay cannot get past the step before the call.
    PayAfterTimeout,
    PayOrSleep,
    PayOrTimeOut,
    /// The seller awaits the deletion of the order.
    PayAndBeClosed,
}

#[derive(Debug, Clone, Copy)]
enum Deletion {
    Turn,
    Hook,
    Reference,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("too late")]
struct TooLate;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Account {
    deposits: u32,
}

#[gristmill::grain]
impl Account {
    pub(crate) async fn pay(&mut self, service: &Service, seconds: u32) -> u32 {
        service.request(seconds, String::new()).await.unwrap();
        self.deposit();
        self.deposits
    }

    pub(crate) async fn pay_and_close(&mut self, turn: &Turn<Self>, order: String) {
        self.deposit();
        OrderClient::new(turn, order).close().await.unwrap();
    }

    pub(crate) fn deposit(&mut self) {
        self.deposits += 1;
    }

    pub(crate) fn deposits(&self) -> u32 {
        self.deposits
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Order {
    is_expired: bool,
}

#[gristmill::grain]
impl Order {
    pub(crate) fn place(&mut self, turn: &Turn<Self>, plan: Plan, seconds: u32) {
        let buyer = AccountClient::new(turn, format!("buyer-{}", turn.name()));
        turn.send(turn.me().process(plan, seconds)).or(buyer.deposit());
    }

    pub(crate) fn close(&mut self, turn: &Turn<Self>) {
        turn.delete_grain();
    }

    pub(crate) fn expire(&mut self) {
        self.is_expired = true;
    }

    pub(crate) fn member(&self, world: &World) -> usize {
        let Host::Member(member) = world.process().unwrap().host else { panic!("it runs on a member") };
        member
    }

    #[call(on_deactivate)]
    fn close_if_expired(&mut self, turn: &Turn<Self>) {
        if self.is_expired {
            turn.delete_grain();
        }
    }

    async fn process(job: &Job<Self>, plan: Plan, seconds: u32) -> Result<(), TooLate> {
        let seller = AccountClient::new(job, format!("seller-{}", job.name()));
        let payment = job.call("pay", seller.pay(seconds));
        match plan {
            Plan::Pay => drop(payment.await),
            Plan::PayAfterTimeout => {
                timeout(SECOND, job.step::<(), _>("rate", |_| pending())).await.unwrap_err();
                let Ok(_) = payment.await;
            }
            Plan::PayAndShip => {
                let Ok(_) = payment.await;
                job.sleep("ship", DAY).await;
            }
            Plan::PayOrSleep => tokio::select! {
                biased;
                _ = payment => {}
                () = job.sleep("give up", SECOND / 2) => return Err(TooLate),
            },
            Plan::PayOrTimeOut => drop(timeout(SECOND / 2, payment).await.map_err(|_| TooLate)?),
            Plan::PayAndBeClosed => drop(job.call("close", seller.pay_and_close(job.name().clone())).await),
        }
        Ok(())
    }
}

struct Shop<'a> {
    world: &'a World,
    context: ClusterContext,
    service: Service,
}

impl Shop<'_> {
    /// Returns while the payment is running.
    async fn place(&self, name: &str, plan: Plan, seconds: u32) -> OrderClient {
        let order = OrderClient::new(&self.context, name);
        let before = self.service.attempts().len();
        order.place(plan, seconds).await.unwrap();
        eventually(self.world, MINUTE, "it pays", async || self.service.attempts().len() > before).await;
        order
    }

    async fn outcome(&self, name: &str) -> Outcome {
        let seller = AccountClient::new(&self.context, format!("seller-{name}"));
        let buyer = AccountClient::new(&self.context, format!("buyer-{name}"));
        Outcome { payments: seller.deposits().await.unwrap(), refunds: buyer.deposits().await.unwrap() }
    }

    async fn settle(&self) {
        sleep((SLOW + 1) * SECOND).await;
        self.world.settle().await;
    }
}

fn in_shop(members: usize, step_timeout: Duration, case: impl AsyncFn(&Shop<'_>) + Send + Sync) {
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let service = Service::new(world, async |_, attempt| {
                sleep(attempt.task * SECOND).await;
                Ok(())
            });
            let orders = Kind::with::<Order>(world.clone()).step_timeout(step_timeout);
            let context = world.start(members, [orders, Kind::with::<Account>(service.clone())]).await;
            case(&Shop { world, context, service }).await;
        });
    }
}

fn assert_after_each_deletion(plan: Plan, seconds: u32, expected: &Outcome) {
    in_shop(1, MINUTE, async |shop| {
        let deletions = [Deletion::Turn, Deletion::Hook, Deletion::Reference];
        for deletion in deletions {
            let order = shop.place(&format!("{deletion:?}"), plan, seconds).await;
            match deletion {
                Deletion::Turn => order.close().await.unwrap(),
                Deletion::Reference => order.as_ref().delete().await.unwrap(),
                Deletion::Hook => {
                    order.expire().await.unwrap();
                    order.as_ref().deactivate().await.unwrap();
                }
            }
        }
        shop.settle().await;
        for deletion in deletions {
            assert_eq!(shop.outcome(&format!("{deletion:?}")).await, *expected, "{deletion:?}");
        }
        assert!(shop.world.backup().records.iter().all(|(grain, _)| grain.kind != "order"));
    });
}

#[test]
fn deletion_waits_for_the_last_call() {
    assert_after_each_deletion(Plan::Pay, BRIEF, &PAID);
}

#[test]
fn deletion_revokes_a_slow_call() {
    assert_after_each_deletion(Plan::Pay, SLOW, &REFUNDED);
}

#[test]
fn deletion_revokes_a_call_before_other_steps() {
    assert_after_each_deletion(Plan::PayAndShip, SLOW, &REFUNDED);
}

#[test]
fn deletion_revokes_a_call_whose_step_has_timed_out() {
    in_shop(1, SECOND / 2, async |shop| {
        let order = shop.place("17", Plan::Pay, SLOW).await;
        sleep(SECOND).await;
        order.close().await.unwrap();
        shop.settle().await;
        assert_eq!(shop.outcome("17").await, REFUNDED);
    });
}

#[test]
fn deletion_revokes_a_call_that_no_replay_reaches() {
    assert_after_each_deletion(Plan::PayAfterTimeout, BRIEF, &REFUNDED);
}

#[test]
fn call_that_awaits_the_deletion_is_revoked() {
    in_shop(1, MINUTE, async |shop| {
        OrderClient::new(&shop.context, "17").place(Plan::PayAndBeClosed, 0).await.unwrap();
        shop.settle().await;
        assert_eq!(shop.outcome("17").await, REFUNDED);
    });
}

#[test]
fn deletion_after_a_crash_or_move_has_one_outcome() {
    for action in [Action::Crash, Action::Restart] {
        in_shop(2, MINUTE, async |shop| {
            let names = ["1", "2", "3", "4", "5", "6"];
            let orders = join_all(names.map(|name| shop.place(name, Plan::Pay, SLOW))).await;
            shop.world.inject(Fault::new(action, orders[0].member().await.unwrap(), SECOND));
            sleep(SECOND).await;
            join_all(orders.iter().map(|order| shop.world.retry(|| order.as_ref().delete()))).await;
            shop.settle().await;
            for name in names {
                let outcome = shop.outcome(name).await;
                assert!([PAID, REFUNDED].contains(&outcome), "{action:?}: {name} has {outcome:?}");
            }
        });
    }
}

#[test]
fn deletion_at_any_moment_succeeds_with_one_outcome() {
    in_shop(2, MINUTE, async |shop| {
        for delay in 0..20 {
            let order = OrderClient::new(&shop.context, delay.to_string());
            order.place(Plan::Pay, 0).await.unwrap();
            sleep(Duration::from_millis(delay)).await;
            order.close().await.unwrap();
        }
        shop.world.settle().await;
        for delay in 0..20 {
            let outcome = shop.outcome(&delay.to_string()).await;
            assert!([PAID, REFUNDED].contains(&outcome), "after {delay} ms: {outcome:?}");
        }
    });
}

#[test]
fn day_of_failures_revokes_the_call() {
    in_shop(1, SECOND, async |shop| {
        shop.place("17", Plan::Pay, SLOW).await;
        sleep(SECOND * 3 / 2).await;
        shop.world.jump(2 * DAY);
        shop.settle().await;
        assert_eq!(shop.outcome("17").await, REFUNDED);
    });
}

#[test]
fn call_without_a_reply_in_time_is_still_recorded() {
    in_shop(1, SECOND / 2, async |shop| {
        shop.place("17", Plan::Pay, BRIEF).await;
        let seller = AccountClient::new(&shop.context, "seller-17");
        // The retries of the job wait behind this payment.
        seller.pay(SLOW).one_way().await.unwrap();
        sleep(3 * SECOND).await;
        shop.world.jump(2 * DAY);
        shop.settle().await;
        assert_eq!(shop.outcome("17").await, Outcome { payments: 2, refunds: 0 });
    });
}

#[test]
fn job_that_gives_up_on_its_call_has_one_outcome() {
    in_shop(1, MINUTE, async |shop| {
        shop.place("sleep", Plan::PayOrSleep, SLOW).await;
        shop.place("slow", Plan::PayOrTimeOut, SLOW).await;
        shop.place("just late", Plan::PayOrSleep, BRIEF).await;
        shop.place("brief", Plan::PayOrTimeOut, BRIEF).await;
        shop.settle().await;
        let outcomes = join_all(["sleep", "slow", "just late", "brief"].map(|name| shop.outcome(name))).await;
        assert_eq!(outcomes, [REFUNDED; 4]);
    });
}
