//! A job's atomic call takes effect, or else its fallback does.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill::durable::Job;
use gristmill::storage::{RowChange, StorageError};
use gristmill::{CallError, GrainClient as _, Kind, Turn};
use gristmill_core::transaction::job::Step;
use gristmill_testkit::storage::StorageOperation;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::spawn;
use tokio::time::{Instant, sleep};

use super::faults::When;
use super::{BOTH_ORDERS, CardClient, Shop, TooFew};
use crate::account::Ending;
use crate::{SECOND, becomes, builder, rows};

const LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Party {
    payments: u32,
    refunds: u32,
}

/// How the job's own grain takes part in the payment.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Own {
    Change,
    Condition,
    Absent,
    /// It is the payer of a `job.call`.
    Callee,
}

/// What a job does when its time limit has won.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum AfterLimit {
    Fail,
    StepAndRefuse,
}

#[gristmill::grain]
impl Party {
    fn order(&mut self, turn: &Turn<Self>, payer: String, own: Own, delay: Duration) {
        turn.send(turn.me().collect(payer, own, delay)).or(turn.me().refund());
    }

    async fn collect(job: &Job<Self>, payer: String, own: Own, delay: Duration) -> Result<(), TooFew> {
        let payment = PartyClient::new(job, payer).pay(delay);
        let paid = async {
            // The sleep records its deadline first.
            job.sleep("begin", SECOND / 100).await;
            let other = PartyClient::new(job, "m").work(Duration::ZERO);
            match own {
                Own::Change => job.atomically("pay", (payment, job.me().work(Duration::ZERO))).await.is_ok(),
                Own::Condition => job.atomically("pay", (payment, job.me().counts())).await.is_ok(),
                Own::Absent => job.atomically("pay", (payment, other)).await.is_ok(),
                Own::Callee => job.call("pay", payment).await.is_ok(),
            }
        };
        tokio::select! {
            biased;
            () = job.sleep("give up", LIMIT) => Err(TooFew(0)),
            _ = paid => Ok(()),
        }
    }

    fn order_for_office(&mut self, turn: &Turn<Self>, payer: String, delay: Duration, after: AfterLimit) {
        turn.send(turn.me().collect_or_give_up(payer, delay, after)).or(PartyClient::new(turn, "office").refund());
    }

    async fn collect_or_give_up(
        job: &Job<Self>,
        payer: String,
        delay: Duration,
        after: AfterLimit,
    ) -> Result<(), CallError<TooFew>> {
        tokio::select! {
            biased;
            () = job.sleep("give up", LIMIT) => {}
            _ = job.call("pay", PartyClient::new(job, payer).pay(delay)) => return Ok(()),
        }
        match after {
            AfterLimit::Fail => Err(CallError::failed("the payer is slow"))?,
            AfterLimit::StepAndRefuse => {
                job.sleep("apologize", LIMIT).await;
                Err(TooFew(0))?
            }
        }
    }

    fn order_without_fallback(&mut self, turn: &Turn<Self>, payer: String) {
        turn.send(turn.me().collect_or_refund(payer));
    }

    /// It has no fallback, and refunds in a step.
    async fn collect_or_refund(job: &Job<Self>, payer: String) {
        let parts = (PartyClient::new(job, payer).pay(3 * SECOND), job.me().work(Duration::ZERO));
        let paid = async {
            job.sleep("begin", SECOND / 100).await;
            job.atomically("pay", parts).await
        };
        tokio::select! {
            biased;
            () = job.sleep("give up", LIMIT) => job.update("refund", |party, _| party.refund()).await,
            _ = paid => {}
        }
    }

    fn order_until_cancelled(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().collect_unless_cancelled()).or(PartyClient::new(turn, "office").refund());
    }

    async fn collect_unless_cancelled(job: &Job<Self>) -> Result<(), CallError> {
        tokio::select! {
            biased;
            _ = job.until("cancelled", Duration::MAX, |party| (party.refunds > 0).then_some(())) => {
                Err(CallError::failed("the order is cancelled"))?
            }
            _ = job.call("pay", PartyClient::new(job, "payer").pay(LIMIT)) => Ok(()),
        }
    }

    fn order_from_two(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().collect_from_two()).or(PartyClient::new(turn, "office").refund());
    }

    /// The first payment commits right after its limit, and the second long before its own.
    async fn collect_from_two(job: &Job<Self>) -> Result<(), TooFew> {
        let collect = async |payer: &str, limit: Duration, delay: Duration| {
            let give_up = format!("give up on {payer}");
            tokio::select! {
                biased;
                () = job.sleep(&give_up, limit) => Err(TooFew(0)),
                _ = job.call(payer, PartyClient::new(job, payer).pay(delay)) => Ok(()),
            }
        };
        tokio::try_join!(collect("first", LIMIT, LIMIT + SECOND / 20), collect("second", 30 * LIMIT, 2 * LIMIT))?;
        Ok(())
    }

    fn order_patiently(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().collect_patiently());
    }

    /// It does not poll its call while that commits.
    async fn collect_patiently(job: &Job<Self>) {
        let parts = (PartyClient::new(job, "a").pay(3 * SECOND), job.me().pay(Duration::ZERO));
        let mut paid = pin!(job.atomically("pay", parts));
        tokio::select! {
            biased;
            () = job.sleep("late", LIMIT) => {}
            _ = &mut paid => return,
        }
        let long = job.step("long", async |_| {
            sleep(20 * LIMIT).await;
            Ok(())
        });
        tokio::select! {
            biased;
            () = job.sleep("rest", LIMIT) => {}
            () = long => {}
        }
        let Ok(_) = paid.await;
    }

    fn order_with_mail(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().fail_and_mail());
    }

    async fn fail_and_mail(job: &Job<Self>) {
        let mails = CardClient::new(job, "mails");
        let mail = job.step("mail", async |_| Ok(mails.add_after(SECOND).await?));
        let (Ok(()), _) = tokio::join!(job.call("fail", job.me().fail()), mail);
    }

    fn fail(&mut self) -> Result<(), CallError> {
        Err(CallError::failed("the bank is down"))
    }

    fn order_coupon(&mut self, turn: &Turn<Self>, coupon: String, wallet: String) {
        turn.send(turn.me().redeem(coupon, wallet)).or(PartyClient::new(turn, "office").refund());
    }

    async fn redeem(job: &Job<Self>, coupon: String, wallet: String) -> Result<(), CallError<TooFew>> {
        let parts = (CardClient::new(job, wallet).add(1), CardClient::new(job, coupon).redeem(Ending::Succeed));
        job.atomically("redeem", parts).await?;
        Ok(())
    }

    async fn work(&mut self, time: Duration) {
        sleep(time).await;
    }

    async fn pay(&mut self, delay: Duration) {
        sleep(delay).await;
        self.payments += 1;
    }

    fn refund(&mut self) {
        self.refunds += 1;
    }

    fn counts(&self) -> Party {
        self.clone()
    }
}

async fn start() -> Shop {
    Shop::start_with(builder().members(2).kind(Kind::of::<Party>()), |cards| cards).await
}

async fn await_jobs(shop: &Shop) {
    becomes(async || rows(&shop.cluster, b'J').await.len() + rows(&shop.cluster, b'Q').await.len(), 0).await;
}

/// The payer is `busy` with another call, and then needs the `delay` for its part.
async fn assert_paid_or_refunded(names: [&str; 2], own: Own, busy: Duration, delay: Duration) {
    let shop = start().await;
    let [order, payer] = names.map(|name| PartyClient::new(&shop.context, name));
    let other_call = spawn(payer.work(busy).deadline(60 * SECOND));
    order.order(payer.grain_name().into(), own, delay).await.unwrap();
    other_call.await.unwrap().unwrap();
    await_jobs(&shop).await;

    payer.work(SECOND).await.unwrap();
    let payments = payer.counts().await.unwrap().payments;
    let refunds = order.counts().await.unwrap().refunds;
    assert_eq!(payments + refunds, 1, "{names:?}, {own:?}, busy for {busy:?}, delayed by {delay:?}");
    assert!(busy + delay > LIMIT || payments == 1);
    assert!(busy + delay < 3 * LIMIT || refunds == 1);
}

#[tokio::test(start_paused = true)]
async fn time_limit_leaves_the_payment_or_the_refund() {
    for names in BOTH_ORDERS {
        for own in [Own::Change, Own::Condition, Own::Absent] {
            for (busy, delay) in [(1, 0), (3, 0), (8, 0), (0, 3)] {
                assert_paid_or_refunded(names, own, busy * SECOND, delay * SECOND).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_commits_at_the_time_limit_excludes_the_fallback() {
    const COMMIT_LATENCY: Duration = Duration::from_millis(20);

    for own in [Own::Absent, Own::Callee] {
        let shop = start().await;
        shop.cluster.storage().before(|operation| async move {
            if matches!(operation, StorageOperation::Commit(_) | StorageOperation::CommitAll(_)) {
                sleep(COMMIT_LATENCY).await;
            }
            Ok(())
        });
        let party = |role: &str, number: u32| PartyClient::new(&shop.context, format!("{role} {number}"));
        // The payments end from well before the limit to well after it.
        let numbers = 0..60;
        for number in numbers.clone() {
            let delay = LIMIT - 10 * COMMIT_LATENCY + number * COMMIT_LATENCY / 4;
            let payer = party("a payer", number).grain_name().into();
            party("order", number).order(payer, own, delay).await.unwrap();
        }
        await_jobs(&shop).await;

        let outcome = async |number| {
            party("a payer", number).work(Duration::ZERO).await.unwrap();
            let payments = party("a payer", number).counts().await.unwrap().payments;
            [payments, party("order", number).counts().await.unwrap().refunds]
        };
        let mut outcomes = join_all(numbers.map(outcome)).await;
        outcomes.sort_unstable();
        outcomes.dedup();
        assert_eq!(outcomes, [[0, 1], [1, 0]], "{own:?}");
    }
}

/// Starts a job whose payment commits half a second after its time limit, and returns its grain and the payer.
async fn order_late_payment(shop: &Shop, after: AfterLimit) -> [PartyClient; 2] {
    let [order, payer] = ["order", "payer"].map(|name| PartyClient::new(&shop.context, name));
    order.order_for_office("payer".into(), LIMIT + SECOND / 2, after).await.unwrap();
    becomes(async || payer.counts().await.unwrap().payments, 1).await;
    [order, payer]
}

async fn refunds_of_office(shop: &Shop) -> u32 {
    await_jobs(shop).await;
    PartyClient::new(&shop.context, "office").counts().await.unwrap().refunds
}

#[tokio::test(start_paused = true)]
async fn job_that_fails_at_its_time_limit_gets_the_late_result() {
    let shop = start().await;
    let [_, payer] = order_late_payment(&shop, AfterLimit::Fail).await;
    assert_eq!(refunds_of_office(&shop).await, 0);
    assert_eq!(payer.counts().await.unwrap().payments, 1);
}

#[tokio::test(start_paused = true)]
async fn deletion_finds_the_call_that_commits_after_the_time_limit() {
    let shop = start().await;
    let [order, _] = order_late_payment(&shop, AfterLimit::Fail).await;
    assert_ne!(rows(&shop.cluster, b'J').await.len(), 0, "the job is in its backoff");
    order.as_ref().delete().await.unwrap();
    assert_eq!(refunds_of_office(&shop).await, 0);
}

#[tokio::test(start_paused = true)]
async fn time_limit_on_which_the_job_has_acted_stays_the_winner() {
    let shop = start().await;
    order_late_payment(&shop, AfterLimit::StepAndRefuse).await;
    assert_eq!(refunds_of_office(&shop).await, 1);
}

#[tokio::test(start_paused = true)]
async fn failed_read_after_a_reversal_revokes_no_other_call() {
    let shop = start().await;
    let limit_records = Arc::new(AtomicU32::new(0));
    let records = Arc::clone(&limit_records);
    shop.cluster.storage().before(move |operation| {
        let records = Arc::clone(&records);
        async move {
            match operation {
                StorageOperation::Commit(commit) if commit.rows.iter().any(|(_, row)| ends_sleep(row)) => {
                    records.fetch_add(1, SeqCst);
                    sleep(SECOND / 10).await;
                }
                StorageOperation::Scan { keys, .. }
                    if keys.start.starts_with(b"A")
                        && String::from_utf8_lossy(&keys.start).contains("second")
                        && records.compare_exchange(2, 3, SeqCst, SeqCst).is_ok() =>
                {
                    return Err(StorageError::Failed("broken".into()));
                }
                _ => {}
            }
            Ok(())
        }
    });
    PartyClient::new(&shop.context, "order").order_from_two().await.unwrap();
    assert_eq!(refunds_of_office(&shop).await, 0);
    assert_eq!(limit_records.load(SeqCst), 3, "the limit is recorded twice, and then a read fails");
    assert_eq!(PartyClient::new(&shop.context, "second").counts().await.unwrap().payments, 1);
}

fn ends_sleep(row: &RowChange) -> bool {
    matches!(row, RowChange::Set(value) if Step::decode(value.clone()).is_ok_and(|step| step.ends_wait()))
}

#[tokio::test(start_paused = true)]
async fn cancellation_stays_the_winner() {
    let shop = start().await;
    let [order, payer] = ["order", "payer"].map(|name| PartyClient::new(&shop.context, name));
    order.order_until_cancelled().await.unwrap();
    sleep(LIMIT / 2).await;
    order.refund().await.unwrap();
    becomes(async || payer.counts().await.unwrap().payments, 1).await;
    order.as_ref().delete().await.unwrap();
    assert_eq!(refunds_of_office(&shop).await, 1);
}

#[tokio::test(start_paused = true)]
async fn call_that_delays_its_time_limit_wins_without_a_fallback() {
    let shop = start().await;
    let [order, payer] = ["a", "z"].map(|name| PartyClient::new(&shop.context, name));
    order.order_without_fallback("z".into()).await.unwrap();
    await_jobs(&shop).await;
    assert_eq!([payer.counts().await.unwrap().payments, order.counts().await.unwrap().refunds], [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn slow_call_of_the_own_grain_excludes_the_fallback() {
    assert_paid_or_refunded(["a", "a"], Own::Callee, Duration::ZERO, 3 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn call_that_is_not_polled_holds_up_no_other_step() {
    let shop = start().await;
    let order = PartyClient::new(&shop.context, "z");
    let began = Instant::now();
    order.order_patiently().await.unwrap();
    await_jobs(&shop).await;
    assert!(began.elapsed() < 2 * LIMIT + SECOND, "{:?}", began.elapsed());
    assert_eq!(order.counts().await.unwrap().payments, 1);
}

#[tokio::test(start_paused = true)]
async fn deletion_finds_the_call_whose_first_grain_is_gone() {
    let shop = start().await;
    let [coupon, wallet] = shop.pair().await;
    let [order, office] = ["order", "office"].map(|name| PartyClient::new(&shop.context, name));
    let responses = shop.hold_commits(When::AfterApplying, Ok(()));
    order.order_coupon("a".into(), "b".into()).await.unwrap();
    shop.await_deletion(&coupon).await;

    order.as_ref().delete().await.unwrap();
    responses.open_for(1);
    await_jobs(&shop).await;
    shop.assert_points([&wallet], [1]).await;
    assert_eq!(office.counts().await, Ok(Party::default()));
}

#[tokio::test(start_paused = true)]
async fn failed_call_of_the_own_grain_repeats_no_other_step() {
    let shop = start().await;
    PartyClient::new(&shop.context, "z").order_with_mail().await.unwrap();
    sleep(20 * SECOND).await;
    shop.assert_points([&shop.card("mails")], [1]).await;
}
