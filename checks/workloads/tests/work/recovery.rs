//! Recovery resets failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::durable::{DurableCallStatus, Job};
use gristmill::{CallError, Kind, Turn};
use gristmill_testkit::World;
use gristmill_testkit::internal::{Action, Fault, Internals as _};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::harness::{DAY, MINUTE, SECOND, Service, Work, WorkerClient, calls, eventually, matrix};

#[derive(Clone, Default)]
struct Outage(Arc<AtomicBool>);

impl Outage {
    fn set(&self, is_down: bool) {
        self.0.store(is_down, Ordering::Relaxed);
    }

    fn check(&self) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) { Err("unavailable".into()) } else { Ok(()) }
    }
}

matrix!(later_failure_begins_with_the_first_backoff);
async fn later_failure_begins_with_the_first_backoff(world: &World, work: Work) {
    let outage = Outage::default();
    let seen = outage.clone();
    let service = Service::new(world, move |_, _| std::future::ready(seen.check()));
    let context = world.start(1, [service.kind()]).await;
    let worker = WorkerClient::new(&context, "worker");

    outage.set(true);
    worker.submit(work, vec![1]).await.unwrap();
    let recovers = async || {
        world.jump(MINUTE);
        outage.set(service.attempts().len() < 8);
        worker.done().await.unwrap() == [1]
    };
    eventually(world, 2 * MINUTE, "the first task is done", recovers).await;

    world.jump(3 * DAY);
    outage.set(true);
    worker.submit(work, vec![2]).await.unwrap();
    eventually(world, MINUTE, "an attempt", async || !service.attempts_of(2).is_empty()).await;
    outage.set(false);
    eventually(world, 3 * SECOND, "the second task is done", async || worker.done().await.unwrap() == [1, 2]).await;
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Payment {
    is_approved: bool,
    outcomes: Vec<String>,
}

#[gristmill::grain]
impl Payment {
    fn request(&mut self, turn: &Turn<Self>) {
        turn.send(turn.me().pay()).or(turn.me().close("given up".into()));
    }

    fn approve(&mut self) {
        self.is_approved = true;
    }

    fn close(&mut self, outcome: String) {
        self.outcomes.push(outcome);
    }

    fn outcomes(&self) -> Vec<String> {
        self.outcomes.clone()
    }

    async fn pay(job: &Job<Self>, bad_release: &Outage) -> Result<(), CallError> {
        bad_release.check().map_err(CallError::failed)?;
        job.until("approval", Duration::MAX, |payment| payment.is_approved.then_some(())).await;
        job.update("pay", |payment, _| payment.close("paid".into())).await;
        Ok(())
    }
}

async fn waiting_payment(world: &World, bad_release: &Outage) -> PaymentClient {
    let context = world.start(1, [Kind::with::<Payment>(bad_release.clone())]).await;
    let payment = PaymentClient::new(&context, "payment");
    payment.request().await.unwrap();
    sleep(SECOND).await;
    payment
}

async fn assert_pays(world: &World, payment: &PaymentClient) {
    payment.approve().await.unwrap();
    world.settle().await;
    assert_eq!(payment.outcomes().await.unwrap(), ["paid"]);
}

matrix!(failures_days_apart_send_no_fallback: job);
async fn failures_days_apart_send_no_fallback(world: &World, _: Work) {
    let bad_release = Outage::default();
    let payment = waiting_payment(world, &bad_release).await;
    for _ in 0..2 {
        bad_release.set(true);
        payment.as_ref().deactivate().await.unwrap();
        payment.outcomes().await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(calls(world, DurableCallStatus::Failing).await.len(), 1);

        bad_release.set(false);
        eventually(world, MINUTE, "recovery", async || calls(world, DurableCallStatus::Failing).await.is_empty()).await;
        world.jump(3 * DAY);
    }
    assert_pays(world, &payment).await;
}

matrix!(crashes_during_a_wait_do_not_add_up: job);
async fn crashes_during_a_wait_do_not_add_up(world: &World, _: Work) {
    let payment = waiting_payment(world, &Outage::default()).await;
    for _ in 0..9 {
        world.inject(Fault::new(Action::Crash, 0, Duration::ZERO));
        sleep(SECOND).await;
        world.retry(|| payment.outcomes()).await;
        sleep(SECOND / 2).await;
        assert_eq!(calls(world, DurableCallStatus::Failing).await.len(), 0);
    }
    assert_pays(world, &payment).await;
}
