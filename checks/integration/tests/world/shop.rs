//! A shop with a correct way to take a payment, and one method for each common mistake.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use gristmill::durable::Job;
use gristmill::{CallError, Kind, Turn};
use gristmill_testkit::{World, WorldBuilder};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone)]
pub(crate) struct Bank(Arc<Mutex<BTreeMap<String, u64>>>);

impl Bank {
    /// Returns the id of the charge. Without a key, each request is a new charge.
    pub(crate) async fn charge(&self, key: Option<String>, cents: u64) -> String {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut charges = self.0.lock().unwrap();
        let key = key.unwrap_or_else(|| charges.len().to_string());
        charges.entry(key.clone()).or_insert(cents);
        key
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.lock().unwrap().values().sum()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Wallet {
    cents: u64,
}

#[derive(Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[error("there is not enough money")]
pub(crate) struct TooLittle;

#[gristmill::grain]
impl Wallet {
    pub(crate) fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    pub(crate) fn withdraw(&mut self, cents: u64) -> Result<u64, TooLittle> {
        self.cents = self.cents.checked_sub(cents).ok_or(TooLittle)?;
        Ok(self.cents)
    }

    pub(crate) fn balance(&self) -> u64 {
        self.cents
    }

    pub(crate) fn deposit_for_both(&mut self, turn: &Turn<Self>, cents: u64) {
        self.cents += cents;
        turn.send(WalletClient::new(turn, "bob").deposit(cents));
    }

    pub(crate) fn time(&mut self, turn: &Turn<Self>) -> SystemTime {
        turn.now()
    }

    pub(crate) fn audit(&mut self) {
        assert!(self.cents > 0, "the wallet is empty");
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    is_placed: bool,
}

#[gristmill::grain]
impl Order {
    pub(crate) fn place(&mut self, turn: &Turn<Self>, cents: u64) {
        turn.send(turn.me().pay(cents));
    }

    async fn pay(job: &Job<Self>, bank: &Bank, cents: u64) {
        job.step("charge", async |step| Ok(bank.charge(Some(step.key), cents).await)).await;
    }

    pub(crate) fn place_without_key(&mut self, turn: &Turn<Self>, cents: u64) {
        turn.send(turn.me().pay_without_key(cents));
    }

    async fn pay_without_key(job: &Job<Self>, bank: &Bank, cents: u64) {
        job.step("charge", async |_| Ok(bank.charge(None, cents).await)).await;
    }

    pub(crate) fn place_with_clock(&mut self, turn: &Turn<Self>, cents: u64) {
        turn.send(turn.me().pay_with_clock(cents));
    }

    async fn pay_with_clock(job: &Job<Self>, bank: &Bank, cents: u64) {
        job.update("begin", |order, _| order.is_placed = true).await;
        let invoice = format!("invoice-{}", SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
        // A last step whose result is unused is not recorded, and two runs would then store the same.
        let _charge = job.step("charge", async |_| Ok(bank.charge(Some(invoice), cents).await)).await;
    }

    pub(crate) fn place_in_parts(&mut self, turn: &Turn<Self>, cents: u64) {
        turn.send(turn.me().pay_in_parts(cents));
    }

    /// Takes the first part as a sign that the step has finished.
    async fn pay_in_parts(job: &Job<Self>, bank: &Bank, cents: u64) {
        let charge = async |_| {
            if bank.total() == 0 {
                bank.charge(None, cents / 2).await;
                bank.charge(None, cents / 2).await;
            }
            Ok(())
        };
        job.step("charge", charge).await;
    }

    pub(crate) fn place_in_task(&mut self, turn: &Turn<Self>, bank: &Bank, cents: u64) {
        self.is_placed = true;
        let bank = bank.clone();
        let key = turn.name().to_string();
        tokio::spawn(async move { bank.charge(Some(key), cents).await });
    }

    pub(crate) fn refund(&mut self, turn: &Turn<Self>, cents: u64) {
        turn.send(WalletClient::new(turn, "alice").deposit(cents));
    }

    pub(crate) async fn refund_awaited(&mut self, turn: &Turn<Self>, cents: u64) -> Result<u64, CallError> {
        WalletClient::new(turn, "alice").deposit(cents).await
    }
}

pub(crate) struct Shop {
    pub(crate) bank: Bank,
    pub(crate) order: OrderClient,
    pub(crate) wallet: WalletClient,
}

impl Shop {
    pub(crate) async fn start(world: &World, members: usize) -> Self {
        let bank = Bank::default();
        let context = world.start(members, [Kind::with::<Order>(bank.clone()), Kind::of::<Wallet>()]).await;
        Self { bank, order: OrderClient::new(&context, "17"), wallet: WalletClient::new(&context, "alice") }
    }
}

/// The message with which a simulation fails.
#[track_caller]
pub(crate) fn failure(builder: WorldBuilder, test: impl AsyncFn(&World) + Sync) -> String {
    let panic = catch_unwind(AssertUnwindSafe(|| builder.simulate(test))).expect_err("the simulation has passed");
    panic.downcast::<String>().map_or_else(|panic| (*panic.downcast::<&str>().unwrap()).into(), |text| *text)
}

#[track_caller]
pub(crate) fn assert_in_order(report: &str, parts: &[&str]) {
    let mut rest = report;
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing or out of order in:\n{report}")).1;
    }
}
