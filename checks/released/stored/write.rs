//! Has written `state.redb` and `state.sql`, at the released commit:
//!
//! ```text
//! cargo run -p gristmill-released --example released_write -- state.redb
//! cargo run -p gristmill-released --example released_write -- postgres://test@127.0.0.1:5432/postgres
//! pg_dump --inserts --no-owner postgres://test@127.0.0.1:5432/postgres | grep -v '^\\' > state.sql
//! ```

mod grains;

use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterIdentity, GrainError, GrainStorage, PostgresStorage, RedbStorage};
use gristmill::{Reminder, Shutdown};

use crate::grains::Account;
use crate::grains::{AccountClient, Book, Clock, DAY, DUE, Ledger, NAMES, Order, Orders, OrdersClient};

struct Silent;

impl Clock for Silent {
    async fn ring(&mut self, _: Reminder) -> Result<(), GrainError> {
        Ok(())
    }

    async fn repeat(&mut self, _: Reminder) -> Result<(), GrainError> {
        Ok(())
    }
}

type Failure = Box<dyn std::error::Error>;

async fn write(storage: impl GrainStorage + Clone) -> Result<(), Failure> {
    let config = ClusterConfig::builder("released")
        .storage(storage.clone())
        .kind(Ledger::<1>::kind(Ledger::default))
        .kind(Book::kind(Book::default))
        .kind(Silent::kind(|| Silent));
    let (cluster, context) = ClusterActor::start_member(config.build()?).await?;
    for (name, cents) in NAMES.into_iter().zip(1..) {
        AccountClient::new(&context, name).deposit(100).await?;
        AccountClient::new(&context, name).deposit(cents).await?;
    }
    let closed = AccountClient::new(&context, "closed");
    closed.deposit(100).await?;
    closed.close().await?;
    OrdersClient::new(&context, "1").write(Order::stored()).await?;
    // It writes a record of its own when it has joined.
    while storage.load(&ClusterIdentity::new("gristmill", "storage")).await?.is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.shutdown(Shutdown::graceful(Duration::from_secs(5))).await?;

    // No member takes them.
    for (number, name) in (1..).zip(NAMES) {
        let clock = ClusterIdentity::new("clock", name);
        for (method, due, period) in [("ring", DUE, 0), ("repeat", DUE, DAY)] {
            let reminder = Reminder { method: method.into(), due, period, version: number };
            storage.replace_reminder(&clock, method, None, Some(reminder)).await?;
        }
    }
    let later = Reminder { method: "ring".into(), due: 100 * DUE, period: 0, version: 1 };
    storage.replace_reminder(&ClusterIdentity::new("clock", "later"), "ring", None, Some(later)).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    match std::env::args().nth(1) {
        Some(place) if place.starts_with("postgres:") => write(PostgresStorage::connect(&place).await?).await?,
        Some(place) => write(RedbStorage::open(place)?).await?,
        None => {
            let file = std::env::temp_dir().join(format!("gristmill-released-write-{}", std::process::id()));
            write(RedbStorage::open(&file)?).await?;
            std::fs::remove_file(file)?;
        }
    }
    println!("ok: write");
    Ok(())
}
