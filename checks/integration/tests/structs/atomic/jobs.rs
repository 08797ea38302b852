//! Atomic calls as steps of a job.

use std::sync::atomic::Ordering::SeqCst;

use gristmill::durable::Job;
use gristmill::report::internal::{CallCommand, Filter, Inspector, Status};
use gristmill::{CallError, Kind, Turn};
use serde::{Deserialize, Serialize};

use super::faults::When;
use super::{CardClient, Shop, TooFew};
use crate::{SECOND, becomes, builder, rows};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Invoice {
    is_paid: bool,
    log: Vec<String>,
}

#[gristmill::grain]
impl Invoice {
    fn issue(&mut self, turn: &Turn<Self>, payers: Vec<String>, points: u64) {
        turn.send(turn.me().collect(payers, points)).or(turn.me().note("failed".into()));
    }

    async fn collect(job: &Job<Self>, payers: Vec<String>, points: u64) -> Result<(), CallError> {
        let payments: Vec<_> = payers.iter().map(|payer| CardClient::new(job, payer).spend(points)).collect();
        let paid: Result<_, TooFew> = job.atomically("collect", (job.me().mark_paid(), payments)).await;
        // The next attempt replays the step.
        job.sleep("rest", 60 * SECOND).await;
        job.update("note", move |invoice, _| invoice.note(format!("{paid:?}"))).await;
        Ok(())
    }

    async fn collect_slowly(job: &Job<Self>) {
        let parts = (CardClient::new(job, "a").add(1), CardClient::new(job, "b").add_after(3 * SECOND));
        let Ok(points) = job.atomically("collect", parts).await;
        job.update("note", move |invoice, _| invoice.note(format!("{points:?}"))).await;
    }

    async fn credit(job: &Job<Self>) {
        let Ok(_) =
            job.atomically("credit", (CardClient::new(job, "b").add(1), CardClient::new(job, "a").add(1))).await;
    }

    fn issue_credit(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().credit()).or(CardClient::new(turn, "fallback").add(1));
    }

    async fn charge(job: &Job<Self>) -> Result<(), CallError<TooFew>> {
        job.atomically("charge", (CardClient::new(job, "b").spend(1), CardClient::new(job, "a").add(1))).await?;
        Ok(())
    }

    fn issue_charge(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().charge());
    }

    fn issue_slowly(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().collect_slowly());
    }

    #[call(self_only)]
    fn mark_paid(&mut self) {
        self.is_paid = true;
    }

    fn note(&mut self, line: String) {
        self.log.push(line);
    }

    fn status(&self) -> (bool, Vec<String>) {
        (self.is_paid, self.log.clone())
    }
}

async fn start() -> (Shop, InvoiceClient) {
    let shop = Shop::start_with(builder().members(2).kind(Kind::of::<Invoice>()), |cards| cards).await;
    let invoice = InvoiceClient::new(&shop.context, "one");
    (shop, invoice)
}

/// The text is a stored format, which must not change.
async fn has_recorded(shop: &Shop, text: &str) -> bool {
    rows(&shop.cluster, b'J').await.iter().any(|row| String::from_utf8_lossy(row).contains(text))
}

#[tokio::test(start_paused = true)]
async fn retried_step_waits_longer_for_a_slow_part() {
    let (_shop, invoice) = start().await;
    invoice.issue_slowly().await.unwrap();
    becomes(|| invoice.status(), Ok((false, vec!["(1, 1)".into()]))).await;
}

#[tokio::test(start_paused = true)]
async fn step_includes_its_own_grain_and_is_replayed() {
    let (shop, invoice) = start().await;
    let [a, b] = shop.pair().await;
    b.add(5).await.unwrap();
    invoice.issue(vec!["b".into(), "a".into()], 3).await.unwrap();
    becomes(|| invoice.status(), Ok((true, vec![]))).await;

    becomes(|| has_recorded(&shop, r#"{"Ok":[7,2,null]}"#), true).await;
    invoice.as_ref().deactivate().await.unwrap();
    becomes(|| invoice.status(), Ok((true, vec!["Ok(((), [2, 7]))".into()]))).await;
    shop.assert_points([&a, &b], [7, 2]).await;
    assert_eq!(shop.probe.runs.load(SeqCst), 4);
    assert_eq!(rows(&shop.cluster, b'J').await.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn refusal_is_recorded_with_its_type() {
    let (shop, invoice) = start().await;
    let [a, b] = shop.pair().await;
    invoice.issue(vec!["b".into(), "a".into()], 3).await.unwrap();
    becomes(|| has_recorded(&shop, r#"{"Err":[1,"3"]}"#), true).await;

    b.add(5).await.unwrap();
    invoice.as_ref().deactivate().await.unwrap();
    becomes(|| invoice.status(), Ok((false, vec!["Err(TooFew(3))".into()]))).await;
    shop.assert_points([&a, &b], [10, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn invalid_parts_end_the_job() {
    let (shop, invoice) = start().await;
    let [a, _] = shop.pair().await;
    invoice.issue(vec!["a".into(), "a".into()], 3).await.unwrap();
    becomes(|| invoice.status(), Ok((false, vec!["failed".into()]))).await;
    shop.assert_points([&a], [10]).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_leaves_either_the_call_or_the_fallback() {
    for (when, expected) in [(When::BeforeApplying, [0, 0, 1]), (When::AfterApplying, [1, 1, 0])] {
        let (shop, invoice) = start().await;
        let commits = shop.hold_commits(when, Ok(()));
        invoice.issue_credit().await.unwrap();
        commits.holds(1).await;

        invoice.as_ref().delete().await.unwrap();
        commits.open_for(1_000);
        tokio::time::sleep(60 * SECOND).await;
        shop.assert_points(["a", "b", "fallback"].map(|name| shop.card(name)).each_ref(), expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn operator_retry_repeats_a_refused_step() {
    let (shop, invoice) = start().await;
    let [a, b] = shop.pair().await;
    invoice.issue_charge().await.unwrap();
    becomes(async || rows(&shop.cluster, b'R').await.len(), 1).await;

    b.add(1).await.unwrap();
    let filter = Filter { status: Some(Status::Refused.into()), ..Filter::default() };
    let retry = CallCommand { filter, ..CallCommand::default() };
    assert_eq!(Inspector(shop.context.clone()).change_calls(retry).await.unwrap().count, 1);
    becomes(|| a.points(), Ok(11)).await;
    shop.assert_points([&a, &b], [11, 0]).await;
}
