//! "Schemas" in `docs/operations/postgres.md`, for a service with one role.

use std::fs;

use gristmill::Kind;
use gristmill::storage::{GrainStorage as _, PostgresStorage, Sql};
use gristmill_support::folder::Folder;
use gristmill_support::wait::{TIMEOUT, Wait};
use shop::{Account, AccountClient};

use crate::sqlx::migrate::Migrator;
use crate::{Database, sqlx, start_member};

/// Starts a replica of the service, and returns the number of orders that it sees.
async fn start_replica(url: &str, migrations: &Folder) -> u64 {
    let pool = sqlx::PgPool::connect(url).await.unwrap();
    Migrator::new(migrations.0.as_path()).await.unwrap().run(&pool).await.unwrap();
    sqlx::query("SELECT * FROM orders").execute(&pool).await.unwrap().rows_affected()
}

#[tokio::test]
async fn service_keeps_its_tables_beside_the_schema() {
    let owner = "CREATE ROLE shop LOGIN; ALTER DATABASE one_role OWNER TO shop; ALTER SCHEMA public OWNER TO shop";
    let Some(database) = Database::create("one_role", owner).await else { return };
    let url = database.url.replace("test@", "shop@");
    let migrations = Folder::new("migrations");
    fs::write(migrations.0.join("1_orders.sql"), "CREATE TABLE orders (id bigint)").unwrap();
    assert_eq!(start_replica(&url, &migrations).await, 0);
    database.run("INSERT INTO orders VALUES (1)").await;

    database.run(text!("operations/postgres/schemas-1.sql")).await;
    let own_url = text!("operations/postgres/schemas-1.text").replace("postgres://shop@host/db", &url);
    let (_member, context) = start_member(&own_url, [Kind::of::<Account>()]).await;
    assert_eq!(start_replica(&url, &migrations).await, 1);
    assert_eq!(database.number("SELECT count(*) FROM pg_tables WHERE schemaname = 'gristmill'").await, 3);

    let storage = PostgresStorage::connect(&own_url).await.unwrap();
    assert_eq!(storage.select(&Sql::new("SELECT id FROM orders")).await.unwrap().len(), 1, "grains see the orders");
    let send = r#"SELECT gristmill.gristmill_send('account', 'alice', 'deposit', '{"cents": 5}')"#;
    sqlx::query(send).execute(&sqlx::PgPool::connect(&url).await.unwrap()).await.unwrap();
    let alice = AccountClient::new(&context, "alice");
    Wait::up_to(TIMEOUT).becomes(async || alice.balance().await, Ok(5)).await;

    database.run("ALTER ROLE shop SET search_path = gristmill, public").await;
    assert_eq!(start_replica(&url, &migrations).await, 0, "the mistake against which the page warns");
}
