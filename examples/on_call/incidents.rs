//! The commands that cause incidents, and the simulated customers.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use gristmill::ClusterContext;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::Failure;
use crate::grains::{
    AccountClient, Article, CarrierClient, CourierClient, MerchantClient, ProductClient, ReportClient,
};

const COMMANDS: &str = "pay COUNT, revenue, carrier down|up, ship COUNT, parcels, return COUNT, pickups, print COUNT, \
                        sale on|off, export, open NAME, refund NAME";
const PRODUCTS: [&str; 5] = ["teapot", "kettle", "sencha", "assam", "rooibos"];
const CUSTOMERS: u64 = 40;
/// A change can send at most this many durable calls.
const CALLS_PER_CHANGE: u64 = 1000;

pub(crate) struct Incidents {
    context: ClusterContext,
    /// The task that simulates a sale. Dropping the set aborts it.
    sale: JoinSet<()>,
}

impl Incidents {
    pub(crate) fn new(context: ClusterContext) -> Self {
        Self { context, sale: JoinSet::new() }
    }

    /// Runs a command, and returns the text to print.
    pub(crate) async fn run(&mut self, line: &str) -> Result<String, Failure> {
        let context = &self.context;
        let carrier = CarrierClient::new(context, "post");
        let courier = CourierClient::new(context, "city");
        let report = ReportClient::new(context, "daily");
        match line.trim().split_once(' ').unwrap_or((line.trim(), "")) {
            ("pay", count) => {
                let pay = |order| async move { customer(context, order).pay(1000 + order, 1250).await };
                stream::iter(0..count.parse()?).map(pay).buffer_unordered(20).try_collect::<()>().await?;
            }
            ("revenue", "") => {
                let (payments, cents) = MerchantClient::new(context, "teashop").revenue().await?;
                return Ok(format!("{payments} payments, {cents} cents"));
            }
            ("carrier", state @ ("down" | "up")) => carrier.set_down(state == "down").await?,
            ("ship", count) => {
                for order in 0..count.parse()? {
                    customer(context, order).order_parcel(1000 + order).await?;
                }
            }
            ("refund", name) => AccountClient::new(context, name).request_refund(1250).await?,
            ("parcels", "") => return Ok(format!("{} booked", carrier.parcels().await?)),
            ("return", count) => {
                courier.start().await?;
                for order in 0..count.parse()? {
                    customer(context, order).return_order(1000 + order).await?;
                }
            }
            ("pickups", "") => return Ok(format!("{} picked up", courier.pickups().await?)),
            ("print", count) => {
                let count: u64 = count.parse()?;
                let labels = ReportClient::new(context, "labels");
                for first in (0..count).step_by(CALLS_PER_CHANGE as usize) {
                    labels.print_labels(first, CALLS_PER_CHANGE.min(count - first)).await?;
                }
            }
            ("sale", "on") => drop(self.sale.spawn(sale(context.clone()))),
            ("sale", "off") => self.sale = JoinSet::new(),
            ("export", "") => report.export().one_way().await?,
            ("open", name) if !name.is_empty() => {
                let account = AccountClient::new(context, name);
                account.open(format!("{name}@example.com")).await?;
                account.pay(17, 450).await?;
            }
            _ => return Err(format!("the commands are {COMMANDS}").into()),
        }
        Ok("done".into())
    }
}

/// Stocks the products. Then views 10 of them, and 10 balances, per second.
pub(crate) async fn customers(context: ClusterContext) {
    for name in PRODUCTS {
        let article = Article { title: format!("Our finest {name}"), in_stock: 25 };
        if let Err(error) = ProductClient::new(&context, name).restock(article).await {
            eprintln!("cannot stock {name}: {error}");
        }
    }
    let mut ticks = interval(Duration::from_millis(100));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for (number, name) in (0..).zip(PRODUCTS.into_iter().cycle()) {
        ticks.tick().await;
        let product = ProductClient::new(&context, name);
        let account = customer(&context, number);
        // The dashboard shows the errors.
        tokio::spawn(async move { drop((product.view().await, account.balance().await)) });
    }
}

/// Views one product 150 times per second.
async fn sale(context: ClusterContext) {
    let mut ticks = interval(Duration::from_millis(100));
    loop {
        ticks.tick().await;
        for _ in 0..15 {
            let product = ProductClient::new(&context, "teapot");
            tokio::spawn(async move { product.view().await });
        }
    }
}

fn customer(context: &ClusterContext, number: u64) -> AccountClient {
    AccountClient::new(context, format!("customer-{}", number % CUSTOMERS))
}
