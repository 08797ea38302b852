//! A durable topic delivers while its member and those of its subscribers crash.

use std::cell::Cell;

use futures_util::future::join_all;
use gristmill::pubsub::Topic;
use gristmill::{Kind, Sql, Turn};
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use serde::{Deserialize, Serialize};

use crate::{Database, tolerant_timing};

const SALES: Topic<(usize, u32)> = Topic::durable("sales");
const SHOPS: usize = 3;
const LEDGERS: i64 = 4;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Shop {
    sold: u32,
}

#[gristmill::grain]
impl Shop {
    pub(crate) fn sell(&mut self, turn: &Turn<Self>, shop: usize) -> u32 {
        self.sold += 1;
        turn.publish(&SALES, &(shop, self.sold));
        self.sold
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Ledger {
    sales: Vec<(usize, u32)>,
}

#[gristmill::grain]
impl Ledger {
    pub(crate) fn open(&mut self, turn: &Turn<Self>) {
        turn.subscribe(&SALES);
    }

    #[call(subscriber)]
    fn sold(&mut self, turn: &Turn<Self>, sale: (usize, u32)) {
        self.sales.push(sale);
        // A turn with a statement has its own commit, and the others share one.
        if sale.0 == 0 {
            turn.execute(Sql::new("INSERT INTO sales VALUES ($1)").bind(sale.1));
        }
    }

    pub(crate) fn sales(&self) -> Vec<(usize, u32)> {
        self.sales.clone()
    }
}

on_each_database!(each_message_is_handled_once_across_crashes);

async fn each_message_is_handled_once_across_crashes(database: &Database) {
    database.run("CREATE TABLE sales (number BIGINT)").await;
    // A restarted member must wait long enough for the others, or it would form a cluster of its own.
    let cluster = database.cluster().timing(tolerant_timing()).members(3);
    let mut cluster = cluster.kind(Kind::of::<Shop>()).kind(Kind::of::<Ledger>()).start().await;
    let client = cluster.add_client().await;
    let context = cluster.member(client).context().clone();
    let ledgers: Vec<_> = (0..LEDGERS).map(|name| LedgerClient::new(&context, name.to_string())).collect();
    for ledger in &ledgers {
        ledger.open().await.unwrap();
    }

    let is_open = Cell::new(true);
    let shops = (0..SHOPS).map(async |shop| {
        let grain = ShopClient::new(&context, shop.to_string());
        let mut sold = 0;
        while is_open.get() {
            sold = grain.sell(shop).once(sold.to_string()).await.unwrap_or(sold);
        }
        // The last call may have failed after its commit.
        grain.sell(shop).once(sold.to_string()).await.unwrap()
    });
    let handled = async || database.number("SELECT count(*) FROM sales").await;
    let crashes = async {
        for after_owner in [0, 1, 0] {
            let before = handled().await;
            eventually("more is handled", async || handled().await > before + 3 * LEDGERS).await;
            let id = context.owner(("gristmill/topic", "typed/sales")).unwrap().id;
            let owner = (0..3).find(|member| cluster.member(*member).id() == id).unwrap();
            cluster.restart((owner + after_owner) % 3).await;
            eventually("all agree", async || TestCluster::all_agree(&cluster)).await;
        }
        is_open.set(false);
    };
    let (sold, ()) = tokio::join!(join_all(shops), crashes);

    let total = sold.iter().sum::<u32>() as usize;
    for ledger in &ledgers {
        eventually("all is handled", async || ledger.sales().await.is_ok_and(|sales| sales.len() >= total)).await;
    }
    let sales = ledgers[0].sales().await.unwrap();
    for (shop, sold) in sold.iter().enumerate() {
        assert!(sales.iter().filter(|sale| sale.0 == shop).map(|sale| sale.1).eq(1..=*sold), "{sales:?}");
    }
    for ledger in &ledgers {
        assert_eq!(ledger.sales().await.unwrap(), sales);
    }
    assert_eq!(handled().await, LEDGERS * i64::from(sold[0]));
}
