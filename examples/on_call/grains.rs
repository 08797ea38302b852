//! The grains of the shop, with their defects.

use std::time::Duration;

use gristmill::durable::Job;
use gristmill::pubsub::Topic;
use gristmill::{CallError, Collection, GrainContext, GrainError, State, Turn};
use serde::{Deserialize, Serialize};

const RETURNS: Topic<u64> = Topic::durable("returns");

/// How the application version of this member behaves.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Version {
    Good,
    RefusesPayments,
    Panics,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Account {
    email: Option<String>,
    cents: i64,
    entries: u64,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    text: String,
    cents: i64,
}

#[gristmill::grain]
impl Account {
    const STATEMENT: Collection<u64, Entry> = Collection::new("statement");

    pub(crate) fn open(&mut self, turn: &Turn<Self>, email: String) {
        self.email = Some(email);
        book(self, turn, "welcome credit".into(), 2500);
        turn.after(Duration::from_secs(30 * 24 * 60 * 60)).send(turn.me().charge_fee(199));
    }

    pub(crate) fn pay(&mut self, turn: &Turn<Self>, order: u64, cents: i64) {
        book(self, turn, format!("order {order}"), -cents);
        turn.send(MerchantClient::new(turn, "teashop").receive(order, cents));
    }

    pub(crate) fn order_parcel(&mut self, turn: &Turn<Self>, order: u64) {
        turn.send(CarrierClient::new(turn, "post").book(order));
        turn.send(turn.me().insure(order));
    }

    pub(crate) fn return_order(&mut self, turn: &Turn<Self>, order: u64) {
        turn.publish(&RETURNS, &order);
    }

    pub(crate) fn request_refund(&mut self, turn: &Turn<Self>, cents: i64) {
        turn.send(turn.me().refund(cents));
    }

    pub(crate) fn balance(&self, version: &Version) -> i64 {
        assert!(*version != Version::Panics, "no exchange rate for EUR");
        self.cents
    }

    fn charge_fee(&mut self, turn: &Turn<Self>, cents: i64) {
        book(self, turn, "monthly fee".into(), -cents);
    }

    async fn refund(job: &Job<Self>, cents: i64) {
        job.update("announce", |account, turn| book(account, turn, "refund requested".into(), 0)).await;
        job.sleep("holding period", Duration::from_secs(14 * 24 * 60 * 60)).await;
        job.update("pay out", move |account, turn| book(account, turn, "refund paid".into(), cents)).await;
    }

    async fn insure(job: &Job<Self>, order: u64) {
        let carrier = &CarrierClient::new(job, "post");
        let cents = job.step("quote", |_| async move { Ok(carrier.quote().await?) }).await;
        job.update("charge", move |account, turn| book(account, turn, format!("insurance of {order}"), -cents)).await;
    }
}

fn book(account: &mut Account, turn: &Turn<Account>, text: String, cents: i64) {
    account.cents += cents;
    account.entries += 1;
    Account::STATEMENT.insert(turn, &account.entries, &Entry { text, cents });
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Merchant {
    payments: u64,
    cents: i64,
}

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("the currency EUR is not supported (order {order})")]
pub(crate) struct UnknownCurrency {
    order: u64,
}

#[gristmill::grain]
impl Merchant {
    pub(crate) fn receive(&mut self, version: &Version, order: u64, cents: i64) -> Result<(), UnknownCurrency> {
        if *version == Version::RefusesPayments {
            return Err(UnknownCurrency { order });
        }
        self.payments += 1;
        self.cents += cents;
        Ok(())
    }

    /// Returns the number of payments, and their sum.
    pub(crate) fn revenue(&self) -> (u64, i64) {
        (self.payments, self.cents)
    }
}

/// Stands in for an external service.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Carrier {
    is_down: bool,
    orders: Vec<u64>,
}

#[gristmill::grain]
impl Carrier {
    pub(crate) fn book(&mut self, order: u64) -> Result<(), CallError> {
        self.quote()?;
        self.orders.push(order);
        Ok(())
    }

    pub(crate) fn quote(&self) -> Result<i64, CallError> {
        if self.is_down { Err(CallError::failed("the carrier's API responds with 503")) } else { Ok(90) }
    }

    pub(crate) fn set_down(&mut self, is_down: bool) {
        self.is_down = is_down;
    }

    pub(crate) fn parcels(&self) -> usize {
        self.orders.len()
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Courier {
    pickups: u64,
}

#[gristmill::grain]
impl Courier {
    pub(crate) fn start(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&RETURNS);
    }

    #[call(subscriber)]
    fn pick_up(&mut self, order: u64) -> Result<(), CallError> {
        if order == 1000 {
            return Err(CallError::failed("the address cannot be found"));
        }
        self.pickups += 1;
        Ok(())
    }

    pub(crate) fn pickups(&self) -> u64 {
        self.pickups
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Printer {
    last_label: u64,
}

#[gristmill::grain]
impl Printer {
    /// Prints 20 labels per second.
    pub(crate) async fn print(&mut self, label: u64) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.last_label = label;
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Report;

#[gristmill::grain]
impl Report {
    pub(crate) fn print_labels(&mut self, turn: &Turn<Self>, first: u64, count: u64) {
        for label in first..first + count {
            turn.send(PrinterClient::new(turn, "warehouse").print(label));
        }
    }

    /// Waits, without a timeout, for a server that never responds.
    pub(crate) async fn export(&mut self) {
        std::future::pending::<()>().await;
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Article {
    #[prost(string, tag = "1")]
    pub(crate) title: String,
    #[prost(uint64, tag = "2")]
    pub(crate) in_stock: u64,
}

/// A trait grain, whose state is stored as protobuf.
#[gristmill::grain]
pub(crate) trait Product {
    async fn restock(&mut self, article: Article) -> Result<(), GrainError>;
    #[call(idempotent)]
    async fn view(&self) -> Result<Article, GrainError>;
}

#[derive(Default)]
pub(crate) struct Shelf(State<Article>);

impl Product for Shelf {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn restock(&mut self, article: Article) -> Result<(), GrainError> {
        Ok(self.0.save(|stored| *stored = article).await?)
    }

    async fn view(&self) -> Result<Article, GrainError> {
        Ok(Article::clone(&self.0))
    }
}
