//! The service on Gristmill: one member with default settings, and axum in the same process.

use std::sync::Arc;
use std::time::Duration;

use gristmill::{
    ClusterActor, ClusterConfig, ClusterContext, GrainContext, GrainError, PostgresStorage, RequestError, Rows, Sql,
    State, Turn,
};

use crate::ACCOUNTS;
use crate::http::{self, Arrivals, Request};

pub(crate) const KIND: &str = "account";
/// The name of each account's collection.
pub(crate) const HISTORY: &str = "history";

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Balance {
    #[prost(int64, tag = "1")]
    pub(crate) cents: i64,
}

/// Each method returns the new balance.
#[gristmill::grain]
trait Account {
    async fn add(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Pays a cent to another account.
    async fn transfer(&mut self, to: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds a cent and calls the next account, until no hop is left.
    async fn relay(&mut self, hops: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds to the balance, and inserts a row into the table `entries`.
    async fn book(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Adds a cent, and overwrites a row of the collection.
    async fn record(&mut self, row: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Pays to account 0, with one durable call for each cent.
    async fn flood(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
}

struct Ledger {
    balance: State<Balance>,
    history: Rows<u64, Balance>,
    arrivals: Arc<Arrivals>,
}

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.balance = State::load(context).await?;
        self.history = Rows::open(context, HISTORY).await?;
        Ok(())
    }

    async fn add(&mut self, cents: i64, _: &Turn) -> Result<i64, GrainError> {
        self.balance.save(|balance| balance.cents += cents).await?;
        Ok(self.balance.cents)
    }

    async fn transfer(&mut self, to: i64, turn: &Turn) -> Result<i64, GrainError> {
        turn.send(AccountClient::new(turn.cluster(), to.to_string()).add(1));
        self.add(-1, turn).await
    }

    async fn relay(&mut self, hops: i64, turn: &Turn) -> Result<i64, GrainError> {
        let own: i64 = turn.name().parse().unwrap();
        if hops == 0 {
            self.arrivals.report(own);
            return Ok(self.balance.cents);
        }
        turn.send(AccountClient::new(turn.cluster(), ((own + 1) % *ACCOUNTS).to_string()).relay(hops - 1));
        self.add(1, turn).await
    }

    async fn book(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError> {
        let own: i64 = turn.name().parse().unwrap();
        turn.execute(Sql::new("INSERT INTO entries VALUES ($1, $2, $3)").bind(turn.id()).bind(own).bind(cents));
        self.add(cents, turn).await
    }

    async fn record(&mut self, row: i64, turn: &Turn) -> Result<i64, GrainError> {
        self.history.insert(turn, &row.unsigned_abs(), &self.balance);
        self.add(1, turn).await
    }

    async fn flood(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError> {
        for _ in 0..cents {
            turn.send(AccountClient::new(turn.cluster(), "0").add(1));
        }
        self.add(-cents, turn).await
    }
}

/// Joins the cluster, and serves requests once it has `members` members. `retention` is that of stored replies.
pub(crate) async fn serve(
    url: &str,
    arrivals: u16,
    listen: &str,
    seed: &str,
    members: usize,
    retention: Option<Duration>,
) {
    let arrivals = Arc::new(Arrivals::connect(arrivals));
    let ledger =
        move || Ledger { balance: State::default(), history: Rows::default(), arrivals: Arc::clone(&arrivals) };
    let storage = PostgresStorage::connect(url).await.unwrap();
    let config = ClusterConfig::builder("bench").listen(listen).seeds([seed]).storage(storage);
    let config = retention.into_iter().fold(config, |config, retention| config.idempotency_retention(retention));
    let config = config.kind(Ledger::kind(ledger)).build().unwrap();
    let (cluster, context) = ClusterActor::start_member(config).await.unwrap();
    let listener = http::listen();
    while context.topology().members().len() < members {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::spawn(http::serve(listener, move |request| {
        let context = context.clone();
        async move { handle(&context, request).await.map_err(|error| error.to_string()) }
    }));
    panic!("the member has ended: {:?}", cluster.ended().await);
}

async fn handle(context: &ClusterContext, request: Request) -> Result<i64, RequestError> {
    let Request { account, method, key, argument } = request;
    let account = AccountClient::new(context, account.to_string()).deadline(Duration::from_secs(60));
    match &*method {
        "add" => account.once(key).add(argument).await,
        "transfer" => account.once(key).transfer(argument).await,
        "relay" => account.once(key).relay(argument).await,
        "book" => account.once(key).book(argument).await,
        "record" => account.once(key).record(argument).await,
        "flood" => account.once(key).flood(argument).await,
        _ => panic!("unknown method {method}"),
    }
}
