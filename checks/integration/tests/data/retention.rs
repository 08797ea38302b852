//! Stored replies expire after `idempotency_retention`.

use std::time::Duration;

use gristmill::{GrainContext, GrainError, State};
use gristmill_support::wait::eventually;

use crate::Database;

#[gristmill::grain]
trait Counter {
    async fn add(&mut self) -> Result<u64, GrainError>;
}

#[derive(Default)]
struct Tally(State<u64>);

impl Counter for Tally {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn add(&mut self) -> Result<u64, GrainError> {
        self.0.save(|count| *count += 1).await?;
        Ok(*self.0)
    }
}

async fn replies_expire_after_the_retention(database: &Database) {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    let storage = database.storage.clone();
    let configure =
        move |config| storage.add_to(config).request_timeout(crate::TIMEOUT).idempotency_retention(3 * HOUR);
    let cluster = database.cluster().configure(configure).kind(Tally::kind(Tally::default)).start().await;
    let counter = CounterClient::new(cluster.member(0).context(), "one");
    let replies = async || database.storage().count_rows(b"A"..b"B").await.unwrap();
    // More than one page.
    futures_util::future::try_join_all((0..600).map(async |key| counter.once(key.to_string()).add().await))
        .await
        .unwrap();
    cluster.jump(2 * HOUR);
    assert_eq!(counter.once("recent").add().await, Ok(601));
    assert_eq!(replies().await, 601);
    cluster.jump(2 * HOUR);
    eventually("the old replies are removed", async || replies().await == 1).await;
    assert_eq!((counter.once("recent").add().await, counter.once("0").add().await), (Ok(601), Ok(602)));
}

on_each_database!(replies_expire_after_the_retention);
