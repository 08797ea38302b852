//! An operator's retry asks again where work has stopped at a refusal, and repeats nothing else.

use futures_util::future::{join_all, try_join_all};
use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, ClusterContext, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Internals as _, run_once, seeds_or};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::admin::AdminApi;
use crate::harness::{SECOND, Work};

const ORDERS: Topic<Plan> = Topic::durable("orders");

/// Only cash is in stock at first.
const ITEMS: [&str; 3] = ["cash", "tea", "milk"];

/// How an order continues after it has taken cash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Plan {
    Tea,
    /// The grain of milk asks that of tea, with its own turn's id as the key.
    NestedTea,
    /// The refusal becomes a failure.
    TeaOrFail,
    /// It takes more cash in place of tea, and then needs milk.
    Substitute,
    /// It takes more cash in place of tea, and refuses.
    Compensate,
    /// Other callers may have the same key.
    SharedKey,
    Join,
    TryJoin,
    Step,
    Update,
    ChangingUpdate,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("sold out")]
struct SoldOut;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Stock {
    is_available: bool,
    taken: u32,
}

#[gristmill::grain]
impl Stock {
    pub(crate) fn restock(&mut self) {
        self.is_available = true;
    }

    pub(crate) fn take(&mut self) -> Result<(), SoldOut> {
        self.taken += 1;
        if self.is_available { Ok(()) } else { Err(SoldOut) }
    }

    pub(crate) async fn take_tea(&mut self, turn: &Turn<Self>) -> Result<(), CallError<SoldOut>> {
        StockClient::new(turn, "tea").take().once(turn.id()).await
    }

    pub(crate) fn taken(&self) -> u32 {
        self.taken
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Order {
    is_approved: bool,
    checks: u32,
    is_done: bool,
}

#[gristmill::grain]
impl Order {
    pub(crate) fn place(&mut self, turn: &Turn<Self>, work: Work, plan: Plan) {
        match work {
            Work::DurableCall => drop(turn.send(turn.me().buy(plan))),
            Work::ScheduledCall => drop(turn.after(SECOND / 10).send(turn.me().buy(plan))),
            Work::Job => drop(turn.send(turn.me().process(plan))),
            Work::Subscription => {
                turn.subscribe(&ORDERS);
                turn.publish(&ORDERS, &plan);
            }
        }
    }

    pub(crate) fn approve(&mut self) {
        self.is_approved = true;
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done
    }

    #[call(subscriber)]
    async fn consume(&mut self, turn: &Turn<Self>, plan: Plan) -> Result<(), CallError<SoldOut>> {
        self.buy(turn, plan).await
    }

    async fn buy(&mut self, turn: &Turn<Self>, plan: Plan) -> Result<(), CallError<SoldOut>> {
        let [cash, tea, milk] = ITEMS.map(|item| StockClient::new(turn, item));
        cash.take().once(turn.id()).await?;
        match plan {
            Plan::NestedTea => milk.take_tea().once(turn.id()).await?,
            Plan::TeaOrFail => tea.take().once(turn.id()).await.map_err(CallError::failed)?,
            Plan::SharedKey => tea.take().once("17").await?,
            Plan::Substitute | Plan::Compensate => {
                if tea.take().once(turn.id()).await.is_err() {
                    cash.take().once(format!("{}/more", turn.id())).await?;
                }
                if plan == Plan::Compensate {
                    return Err(SoldOut.into());
                }
                milk.take().once(format!("{}/milk", turn.id())).await?;
            }
            _ => tea.take().once(turn.id()).await?,
        }
        self.is_done = true;
        Ok(())
    }

    async fn process(job: &Job<Self>, plan: Plan) -> Result<(), CallError<SoldOut>> {
        let take = |item: &'static str| job.call(item, StockClient::new(job, item).take());
        take("cash").await?;
        match plan {
            Plan::NestedTea => job.call("tea", StockClient::new(job, "milk").take_tea()).await?,
            Plan::TeaOrFail => take("tea").await.map_err(CallError::failed)?,
            Plan::Substitute | Plan::Compensate => {
                if take("tea").await.is_err() {
                    take("cash").await?;
                }
                if plan == Plan::Compensate {
                    return Err(SoldOut.into());
                }
                take("milk").await?;
            }
            Plan::Join => join_all(["tea", "milk", "cash"].map(take)).await.into_iter().collect::<Result<(), _>>()?,
            Plan::TryJoin => drop(try_join_all(["tea", "milk"].map(take)).await?),
            Plan::Step => {
                let tea = StockClient::new(job, "tea");
                job.step("tea", |step| async move { Ok(tea.take().once(step.key).await.map_err(|_| SoldOut)) }).await?;
            }
            Plan::Update | Plan::ChangingUpdate => job.update("check", move |order, _| check(order, plan)).await?,
            _ => take("tea").await?,
        }
        job.update("finish", |order, _| order.is_done = true).await;
        Ok(())
    }
}

fn check(order: &mut Order, plan: Plan) -> Result<(), SoldOut> {
    if plan == Plan::ChangingUpdate {
        order.checks += 1;
    }
    if order.is_approved { Ok(()) } else { Err(SoldOut) }
}

/// How much of each of the [`ITEMS`] an order has taken.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done([u32; 3]),
    Refused([u32; 3]),
}

async fn outcome(context: &ClusterContext) -> Outcome {
    let taken = join_all(ITEMS.map(async |item| StockClient::new(context, item).taken().await.unwrap())).await;
    let taken = taken.try_into().unwrap();
    if OrderClient::new(context, "17").is_done().await.unwrap() {
        Outcome::Done(taken)
    } else {
        Outcome::Refused(taken)
    }
}

/// Retries an order through the admin API: `futile_retries` times before the cause is fixed, and once afterwards.
fn assert_after_retries(work: Work, plan: Plan, futile_retries: usize, expected: &Outcome) {
    let filter = if plan == Plan::TeaOrFail { "status=failing" } else { "status=refused" };
    for seed in seeds_or(1) {
        run_once(World::builder(), seed, async |world| {
            let context = world.start(1, [Kind::of::<Order>(), Kind::of::<Stock>()]).await;
            let admin = AdminApi::new(world);
            let retry = async || {
                admin.call(filter).await;
                assert_eq!(admin.post(&format!("calls/retry?{filter}")).await.body["count"], 1, "{work:?}");
                sleep(2 * SECOND).await;
            };
            let order = OrderClient::new(&context, "17");
            StockClient::new(&context, "cash").restock().await.unwrap();
            order.place(work, plan).await.unwrap();
            sleep(2 * SECOND).await;
            for _ in 0..futile_retries {
                retry().await;
            }

            order.approve().await.unwrap();
            for item in ITEMS {
                StockClient::new(&context, item).restock().await.unwrap();
            }
            retry().await;
            assert_eq!(outcome(&context).await, *expected, "{work:?}, {plan:?}");
            if matches!(expected, Outcome::Done(_)) {
                assert!(world.backup().rows.iter().all(|(key, _)| !b"JR".contains(&key[0])), "{work:?}, {plan:?}");
            }
        });
    }
}

fn assert_for_all_work(plan: Plan, futile_retries: usize, expected: &Outcome) {
    for work in [Work::Job, Work::DurableCall, Work::ScheduledCall, Work::Subscription] {
        assert_after_retries(work, plan, futile_retries, expected);
    }
}

#[test]
fn retry_asks_again() {
    assert_for_all_work(Plan::Tea, 0, &Outcome::Done([1, 1, 0]));
}

#[test]
fn each_retry_asks_again() {
    assert_for_all_work(Plan::Tea, 2, &Outcome::Done([1, 1, 0]));
}

#[test]
fn retry_reaches_a_nested_refusal() {
    assert_for_all_work(Plan::NestedTea, 0, &Outcome::Done([1, 1, 0]));
}

#[test]
fn retry_of_failing_work_asks_again() {
    assert_for_all_work(Plan::TeaOrFail, 0, &Outcome::Done([1, 1, 0]));
}

#[test]
fn retry_keeps_a_refusal_that_was_acted_on() {
    assert_for_all_work(Plan::Substitute, 0, &Outcome::Done([2, 0, 1]));
}

#[test]
fn retry_after_a_compensation_changes_nothing() {
    assert_for_all_work(Plan::Compensate, 0, &Outcome::Refused([2, 0, 0]));
}

#[test]
fn retry_keeps_the_refusal_of_a_shared_key() {
    assert_after_retries(Work::DurableCall, Plan::SharedKey, 0, &Outcome::Refused([1, 0, 0]));
}

#[test]
fn retry_repeats_only_the_refused_of_concurrent_calls() {
    assert_after_retries(Work::Job, Plan::Join, 0, &Outcome::Done([2, 1, 1]));
    assert_after_retries(Work::Job, Plan::TryJoin, 0, &Outcome::Done([1, 1, 1]));
}

#[test]
fn retry_repeats_a_step_that_has_returned_an_error() {
    assert_after_retries(Work::Job, Plan::Step, 0, &Outcome::Done([1, 1, 0]));
}

#[test]
fn retry_repeats_an_update_only_if_it_changed_nothing() {
    assert_after_retries(Work::Job, Plan::Update, 0, &Outcome::Done([1, 0, 0]));
    assert_after_retries(Work::Job, Plan::ChangingUpdate, 0, &Outcome::Refused([1, 0, 0]));
}
