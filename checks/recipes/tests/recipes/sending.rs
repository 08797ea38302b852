//! `docs/guide/sending.md`. Each test has its own range of order numbers.

use std::ops::Range;
use std::process::Command;
use std::sync::Mutex;

use gristmill::durable::StepError;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::programs;
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

use crate::{Database, sqlx};

listing!("guide/sending/from-rust-1");
listing!("guide/sending/from-rust-2");
listing!("guide/sending/from-rust-3");
listing!("guide/sending/from-rust-4");
listing!("guide/sending/unique-calls-1");

/// An order is rejected only at the commit, after its call was sent.
const ORDERS: &str = "CREATE TABLE orders (id bigint UNIQUE DEFERRABLE INITIALLY DEFERRED, shop text)";

static MAILS: Mutex<Vec<i64>> = Mutex::new(Vec::new());

async fn send_mail(order: i64, _key: String) -> Result<(), StepError> {
    MAILS.lock().unwrap().push(order);
    Ok(())
}

/// The mails for these orders, once no work is left.
async fn mails(database: &Database, orders: Range<i64>) -> Vec<i64> {
    database.settle().await;
    let mut mails = Vec::from_iter(MAILS.lock().unwrap().iter().copied().filter(|order| orders.contains(order)));
    mails.sort_unstable();
    mails
}

/// Places four orders with sqlx, of which two are rejected, and sends four calls with tokio-postgres.
async fn use_both_drivers(database: &Database, url: &str, first: i64) {
    let (_member, context) = start(url).await.unwrap();
    // Before 1.21, pgbouncer shares the names of prepared statements among its clients, and forgets the statements.
    let options = url.parse::<sqlx::PgConnectOptions>().unwrap().extra_float_digits(None).statement_cache_capacity(0);
    let pool = sqlx::PgPoolOptions::new().max_connections(1).connect_with(options).await.unwrap();
    for order in [first, first + 1] {
        place_order(&pool, &context, order, "acme").await.unwrap();
        place_order(&pool, &context, order, "acme").await.unwrap_err();
    }
    pool.close().await;

    let (mut client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    let mailer = MailerClient::new(&context, "main");
    for (order, is_sent, commits) in [(2, true, false), (2, true, true), (2, false, true), (3, true, false)] {
        let tx = client.transaction().await.unwrap();
        assert_eq!(send(&tx, &confirmation(&mailer, first + order).unwrap()).await.unwrap(), is_sent);
        if commits { tx.commit().await } else { tx.rollback().await }.unwrap();
    }
    assert_eq!(mails(database, first..first + 100).await, [first, first + 1, first + 2]);
}

#[tokio::test]
async fn mail_is_sent_only_if_the_transaction_commits() {
    let Some(database) = Database::create("drivers", ORDERS).await else { return };
    use_both_drivers(&database, &database.url, 100).await;
}

#[tokio::test]
async fn drivers_work_behind_pgbouncer() {
    let Some(database) = Database::create("pooled", ORDERS).await else { return };
    let Some(pooler) = Pooler::start(&database.server, database.name, 4).await else { return };
    use_both_drivers(&database, &pooler.url(database.name), 200).await;
}

#[tokio::test]
async fn psql_sends_calls_and_creates_the_trigger() {
    let Some(database) = Database::create("from_psql", ORDERS).await else { return };
    let (_member, _) = start(&database.url).await.unwrap();
    let commands = [
        text!("guide/sending/from-sql-1.sql"),
        text!("guide/sending/from-sql-2.sql"),
        "INSERT INTO orders VALUES (18, 'acme'), (19, NULL)",
        "BEGIN; INSERT INTO orders VALUES (20, 'acme'); ROLLBACK",
    ];
    let mut psql = Command::new(programs().unwrap().join("psql"));
    psql.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", &database.url]);
    let output = psql.args(commands.into_iter().flat_map(|command| ["--command", command])).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(mails(&database, 0..100).await, [17, 18, 19]);
}

#[tokio::test]
async fn trigger_and_grants_work_with_a_schema() {
    let setup = format!("{ORDERS}; CREATE SCHEMA gristmill; CREATE ROLE clerk; GRANT INSERT ON orders TO clerk");
    let Some(database) = Database::create("own_schema", &setup).await else { return };
    let (_member, _) = start(&format!("{}?options=-csearch_path%3Dgristmill,public", database.url)).await.unwrap();
    let adapted = |listing: &str| listing.replace("public", "gristmill").replace("backoffice", "clerk");

    database.run(&adapted(text!("guide/sending/from-sql-2.sql"))).await;
    database.run("SET ROLE clerk; INSERT INTO orders VALUES (400, 'acme'); RESET ROLE").await;
    database.run(&adapted(text!("guide/sending/privileges-1.sql"))).await;
    database
        .run(r#"SET ROLE clerk; SELECT gristmill.gristmill_send('mailer', 'main', 'confirm', '{"order": 401}')"#)
        .await;
    database.run("RESET ROLE; SET search_path = gristmill").await;
    assert_eq!(mails(&database, 400..500).await, [400, 401]);
}

#[tokio::test]
async fn role_sends_only_what_it_is_granted() {
    let Some(database) = Database::create("roles", "CREATE ROLE backoffice; CREATE ROLE storefront").await else {
        return;
    };
    let (_member, context) = start(&database.url).await.unwrap();
    let session = &database.session;
    let plain = r#"SELECT gristmill_send('mailer', 'main', 'confirm', '{"order": 300}', unique_key => 'a')"#;
    let call = EncodedCall::new(MailerClient::new(&context, "main").confirm(301)).unwrap();
    let attempts = async |role: &str| {
        database.run(&format!("SET ROLE {role}")).await;
        let results = [
            session.execute(plain, &[]).await,
            session.execute("SELECT gristmill_send_encoded($1)", &[&call.as_bytes()]).await,
            session.execute("SELECT confirm_order(302)", &[]).await,
        ];
        database.run("RESET ROLE").await;
        let is_denied =
            |error: tokio_postgres::Error| assert_eq!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE));
        results.map(|result| result.map_err(is_denied).is_ok())
    };

    database.run(text!("guide/sending/privileges-2.sql")).await;
    assert_eq!(attempts("backoffice").await, [false, false, false]);
    assert_eq!(attempts("storefront").await, [false, false, true]);
    assert_eq!(mails(&database, 300..400).await, [302]);
    database.run(text!("guide/sending/privileges-1.sql")).await;
    assert_eq!(attempts("backoffice").await, [true, true, false]);
    assert_eq!(mails(&database, 300..400).await, [300, 301, 302]);
}
