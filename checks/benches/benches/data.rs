//! Collections, indexes and SQL statements, on SQLite and on PostgreSQL, both with `fsync`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

use std::time::{Duration, Instant};

use gristmill::{
    ClusterActor, ClusterConfig, ClusterContext, Find, GrainContext, GrainError, GrainStorage, Index, PostgresStorage,
    Rows, Shutdown, Sql, SqliteStorage, State, Turn,
};
use gristmill_benches::{closed_loop, repetitions, report, run, setting, wanted};
use gristmill_support::folder::Folder;
use gristmill_support::postgres::Server;

#[derive(Clone, PartialEq, prost::Message)]
struct Lot {
    /// A lot without a seller is in no index.
    #[prost(string, optional, tag = "1")]
    seller: Option<String>,
    #[prost(uint64, tag = "2")]
    price: u64,
    #[prost(uint64, tag = "3")]
    turns: u64,
}

const PRICE: Index<AuctionClient, Lot, u64> = Index::new("price", |lot| lot.seller.as_ref().map(|_| lot.price));
const SELLER: Index<AuctionClient, Lot, (String, u64)> =
    Index::new("seller", |lot| Some((lot.seller.clone()?, lot.price)));

#[gristmill::grain]
trait Auction {
    /// Saves the state, and makes the change that the prefix of the grain's name selects.
    async fn change(&mut self, turn: &Turn) -> Result<(), GrainError>;
    async fn add_rows(&mut self, rows: u64, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
struct House {
    lot: State<Lot>,
    bids: Rows<u64, String>,
}

impl Auction for House {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.lot = State::load(context).await?;
        self.bids = Rows::open(context, "bids").await?;
        Ok(())
    }

    async fn change(&mut self, turn: &Turn) -> Result<(), GrainError> {
        let (case, number) = turn.name().split_once('/').unwrap();
        let mut lot = Lot { turns: self.lot.turns + 1, ..Lot::default() };
        match case {
            "two unchanged index keys" => lot.seller = Some(number.into()),
            "two changed index keys" => {
                lot.seller = Some(number.into());
                lot.price = lot.turns;
            }
            "a statement" => turn.execute(Sql::new("INSERT INTO bids VALUES ($1, $2)").bind(number).bind(lot.turns)),
            "one of the first rows" | "a row after 100000" => return self.add_rows(1, turn).await,
            _ => {}
        }
        Ok(self.lot.save(|old| *old = lot).await?)
    }

    async fn add_rows(&mut self, rows: u64, turn: &Turn) -> Result<(), GrainError> {
        (0..rows).for_each(|row| self.bids.insert(turn, &(self.lot.turns + row), &"alice".into()));
        Ok(self.lot.save(|lot| lot.turns += rows).await?)
    }
}

/// Returns SQL that creates the table, and states as saved by a program without indexes. `data` encodes a 7-digit
/// seller.
fn before(data: &str) -> String {
    format!(
        "CREATE TABLE bids (lot TEXT, cents BIGINT);
        WITH RECURSIVE lots (n) AS (SELECT CAST(1 AS BIGINT) UNION ALL SELECT n + 1 FROM lots WHERE n < {})
        INSERT INTO gristmill_state SELECT 'auction', 'lot ' || n, 1, 1, {} FROM lots; ANALYZE",
        setting("GRAINS", 1_000_000),
        data.replace("SELLER", "(1000000 + n * 7919 % 1000)"),
    )
}

async fn measure(name: &str, storage: impl GrainStorage) {
    let config = || ClusterConfig::builder("bench").request_timeout(Duration::from_secs(1_000));
    let kind = House::kind(House::default).index(PRICE).index(SELLER);
    let begin = Instant::now();
    let (member, context) =
        ClusterActor::start_member(config().storage(storage).kind(kind).build().unwrap()).await.unwrap();
    assert_eq!(context.find(SELLER).count().await, Ok(setting("GRAINS", 1_000_000)));
    report(name, "build two indexes", "s", vec![begin.elapsed().as_secs_f64()]);

    let (_client, far) =
        ClusterActor::start_client(config().seeds([context.address().clone()]).build().unwrap()).await.unwrap();
    let by_seller = |number: u64| far.find(SELLER).first_part((1_000_000 + number * 9).to_string());
    first_pages(name, "first page of a value", by_seller).await;
    first_pages(name, "first page, descending", |_| far.find(PRICE).descending()).await;
    first_pages(name, "first page of all", |_| far.find_all()).await;
    let begin = Instant::now();
    far.find_all::<AuctionClient>().count().await.unwrap();
    report(name, "count all", "ms", vec![begin.elapsed().as_secs_f64() * 1e3]);

    for case in ["two unchanged index keys", "two changed index keys", "a statement"] {
        for grains in [1, 100] {
            compare(name, &context, grains, [case, "only the state"]).await;
        }
    }
    for _ in 0..20 {
        AuctionClient::new(&context, "a row after 100000/0").add_rows(5_000).await.unwrap();
    }
    compare(name, &context, 1, ["a row after 100000", "one of the first rows"]).await;
    member.shutdown(Shutdown::graceful(Duration::from_secs(5))).await.unwrap();
}

async fn first_pages<K>(name: &str, case: &str, find: impl Fn(u64) -> Find<AuctionClient, K>) {
    let mut times = Vec::new();
    for number in 0..100 {
        let begin = Instant::now();
        assert_eq!(find(number).page(50).await.unwrap().grains.len(), 50);
        times.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    report(name, case, "ms", times);
}

/// Measures the commits of two cases alternately, with `grains` grains that each have one caller.
async fn compare(name: &str, context: &ClusterContext, grains: usize, [case, base]: [&'static str; 2]) {
    let mut rates = Vec::new();
    let mut costs = Vec::new();
    for _ in 0..repetitions() {
        let own = rate(context, grains, case).await;
        costs.push(rate(context, grains, base).await / own);
        rates.push(own);
    }
    report(name, format!("{case} x{grains}"), "op/s", rates);
    report(name, format!("  cost relative to {base}"), "times", costs);
}

async fn rate(context: &ClusterContext, grains: usize, case: &str) -> f64 {
    let caller = |number| {
        let lot = AuctionClient::new(context, format!("{case}/{number}"));
        move || {
            let lot = lot.clone();
            async move { lot.change().await.unwrap() }
        }
    };
    closed_loop(grains, caller).await.per_second
}

fn main() {
    run(async {
        if wanted("SQLite") {
            let folder = Folder::new("data");
            let storage = SqliteStorage::open(folder.0.join("data.sqlite")).unwrap();
            storage.execute_batch(&before("CAST(char(10, 7) || SELLER AS BLOB)")).await.unwrap();
            measure("SQLite", storage).await;
        }
        if wanted("PostgreSQL")
            && let Some(server) = Server::start_with("data", "fsync=on").await
        {
            let storage =
                PostgresStorage::connect(&(server.create("data", "").await + "?sslmode=disable")).await.unwrap();
            storage.execute_batch(&before("convert_to(chr(10) || chr(7) || SELLER, 'UTF8')")).await.unwrap();
            measure("PostgreSQL", storage).await;
        }
    });
}
