//! "Existing SQL in a step" in `docs/guide/jobs.md`.

use std::io::{Read as _, stdin};
use std::process::{Stdio, exit};

use gristmill::storage::PostgresStorage;
use gristmill::{ClusterActor, ClusterConfig, Kind, Timing};
use gristmill_support::postgres::free_port;
use gristmill_support::process::{KilledOnDrop, test_named};
use gristmill_support::wait::eventually;

use crate::{Database, sqlx};

listing!("guide/jobs/existing-sql-in-a-step-1");

/// The sequence counts the runs of the step.
const TABLES: &str = concat!(
    text!("guide/jobs/existing-sql-in-a-step-1.sql"),
    "CREATE TABLE customers (name text PRIMARY KEY, points bigint); INSERT INTO customers VALUES ('alice', 0);
    ALTER TABLE finished_steps ADD run serial"
);

/// A member process. It exits when its stdin closes.
#[tokio::test]
async fn member() {
    let [Ok(url), Ok(listen)] = ["LOYALTY", "LISTEN"].map(std::env::var) else { return };
    std::thread::spawn(|| exit(stdin().read(&mut [0]).map_or(1, |_| 0)));
    let kind = Kind::with::<Loyalty>(PgPool::connect(&url).await.unwrap());
    let config = ClusterConfig::builder("shop").timing(Timing::fast_lan()).listen(listen).kind(kind);
    let config = config.storage(PostgresStorage::connect(&url).await.unwrap()).build().unwrap();
    drop(ClusterActor::start_member(config).await.unwrap().0.ended().await);
}

#[tokio::test]
async fn step_that_runs_twice_adds_its_points_once() {
    let Some(database) = Database::create("loyalty", TABLES).await else { return };
    PostgresStorage::connect(&database.url).await.unwrap();
    let listen = format!("127.0.0.1:{}", free_port());
    let start = || {
        let mut command = test_named("steps::member");
        KilledOnDrop::spawn(command.env("LOYALTY", &database.url).env("LISTEN", &listen).stdout(Stdio::null()))
    };
    let points = async || database.number("SELECT points FROM customers").await;
    let runs = async || database.number("SELECT COALESCE(pg_sequence_last_value('finished_steps_run_seq'), 0)").await;

    // The first lock holds the step until the second can keep it from being recorded.
    let customer = database.server.session(database.name).await;
    customer.batch_execute("BEGIN; SELECT FROM customers FOR UPDATE").await.unwrap();
    database.run(r#"SELECT gristmill_send('loyalty', 'alice', 'reward', '{"points": 5}')"#).await;
    let mut member = start();
    eventually("the step has begun", async || runs().await == 1).await;
    let grain = database.server.session(database.name).await;
    grain.batch_execute("BEGIN; SELECT FROM gristmill_state WHERE kind = 'loyalty' FOR UPDATE").await.unwrap();
    customer.batch_execute("COMMIT").await.unwrap();
    eventually("the step has committed", async || points().await == 5).await;
    member.kill();

    let sessions =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = 'loyalty' AND backend_type = 'client backend'";
    eventually("no commit of the member is left", async || database.number(sessions).await == 3).await;
    grain.batch_execute("COMMIT").await.unwrap();
    let _member = start();
    database.settle().await;
    assert_eq!(runs().await, 2);
    assert_eq!(points().await, 5);
}
