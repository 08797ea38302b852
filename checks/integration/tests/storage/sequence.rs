//! Durable calls keep their order after database work that copies the rows without their counter.

use std::process::Command;

use gristmill::{ClusterIdentity, Commit, GrainStorage, Order, PostgresStorage, RowChange, SqliteStorage};
use gristmill_core::transaction::keys::Table;
use gristmill_support::folder::Folder;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::{Server, programs};
use gristmill_support::standby::count;
use gristmill_support::target::Target;
use gristmill_support::wait::eventually;

use crate::patiently;

const RESTART: &str = "ALTER SEQUENCE gristmill_appended RESTART";

fn call(to: &str, message: u8) -> Commit {
    let inbox = Table::Inbox.key(&ClusterIdentity::new("account", to), &[]);
    Commit::new(None, vec![(inbox, RowChange::Append(vec![message].into()))])
}

async fn send(storage: &dyn GrainStorage, messages: [u8; 3]) {
    for message in messages {
        patiently(storage.commit(&call("alice", message))).await.unwrap();
    }
}

/// Sends 1, 2 and 3, with numbers after `last`.
async fn send_first(storage: &dyn GrainStorage, last: u64) {
    storage.appended(last).await.unwrap();
    send(storage, [1, 2, 3]).await;
}

async fn assert_later_calls_follow(storage: &dyn GrainStorage) {
    send(storage, [4, 5, 6]).await;
    let inbox = Table::Inbox.of_grain(&ClusterIdentity::new("account", "alice"));
    let rows = storage.scan(&inbox.start..&inbox.end, Order::Ascending, 10).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|(_, message)| message[0])), [1, 2, 3, 4, 5, 6]);
}

async fn connect(url: &str) -> PostgresStorage {
    PostgresStorage::connect(url).await.unwrap()
}

#[tokio::test]
async fn order_survives_logical_replication() {
    let Some(mut old) = Server::start_with("publisher", "wal_level=logical").await else { return };
    let Some(new) = Server::start("subscriber").await else { return };
    let source = old.url("postgres");
    let running = connect(&format!("postgres://test@127.0.0.1:{},127.0.0.1:{}/postgres", old.port, new.port)).await;
    let schema = Command::new(programs().unwrap().join("pg_dump")).args(["--schema-only", &source]).output().unwrap();
    let schema = String::from_utf8(schema.stdout).unwrap();
    let schema = Vec::from_iter(schema.lines().filter(|line| !line.starts_with('\\'))).join("\n");
    old.session("postgres").await.batch_execute("CREATE PUBLICATION upgrade FOR ALL TABLES").await.unwrap();
    let second = new.create("restarted", "").await;
    for database in ["postgres", "restarted"] {
        let admin = new.session(database).await;
        admin.batch_execute(&schema).await.unwrap();
        let subscribe = format!("CREATE SUBSCRIPTION {database} CONNECTION '{source}' PUBLICATION upgrade");
        admin.batch_execute(&subscribe).await.unwrap();
    }
    // These fail for a published table without a replica identity.
    let delete = "DELETE FROM gristmill_state; DELETE FROM gristmill_rows; DELETE FROM gristmill_reminders";
    running.execute_batch(delete).await.unwrap();
    send_first(&running, 5_000_000_000).await;
    for database in ["postgres", "restarted"] {
        let admin = new.session(database).await;
        eventually("the calls are replicated", async || count(&admin, "gristmill_rows").await == 3).await;
    }
    old.stop();

    assert_later_calls_follow(&connect(&second).await).await;
    assert_later_calls_follow(&running).await;
}

#[tokio::test]
async fn order_survives_a_reset_behind_a_pooler() {
    let Some(server) = Server::shared().await else { return };
    server.create("reset_pooled", "").await;
    let Some(pooler) = Pooler::start(&server, "reset_pooled", 2).await else { return };
    let storage = connect(&pooler.url("reset_pooled")).await;
    send_first(&storage, 100).await;
    storage.execute_batch("SELECT setval('gristmill_appended', 50)").await.unwrap();
    assert_later_calls_follow(&storage).await;
}

#[tokio::test]
async fn order_survives_a_reset_on_citus() {
    let Some(server) = Server::shared().await else { return };
    for (name, restarts) in [("reset_citus", false), ("restart_citus", true)] {
        let target = Target::own(server.clone(), name, true).await;
        let storage = target.connect().await;
        send_first(&storage, 100).await;
        storage.execute_batch(RESTART).await.unwrap();
        assert_later_calls_follow(&if restarts { target.connect().await } else { storage }).await;
    }
}

#[tokio::test]
async fn highest_number_is_found_behind_many_inboxes() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("many_inboxes", "").await;
    let storage = connect(&url).await;
    send_first(&storage, 20_000).await;
    // These sort after the inbox of alice, and end with a revision.
    let others = r"INSERT INTO gristmill_rows
        SELECT 'Q\017z\000'::bytea || n::text::bytea || '\x00' || int8send(n) || '\x0200000001', ''
        FROM generate_series(1, 12000) AS n";
    storage.execute_batch(&format!("{others}; {RESTART}")).await.unwrap();
    let storage = connect(&url).await;
    assert_eq!(storage.appended(0).await, Ok(20_003));
    assert_later_calls_follow(&storage).await;
}

#[tokio::test]
#[ignore = "drill"]
async fn restricted_user_repairs_or_gets_the_remedy() {
    let Some(server) = Server::shared().await else { return };
    for (name, last, needs_owner) in [("small_gap", 250_000, false), ("large_gap", 5_000_000_000, true)] {
        let url = server.create(name, "").await;
        let owner = connect(&url).await;
        send_first(&owner, last).await;
        let grants = format!(
            "CREATE ROLE {name} LOGIN; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {name};
            GRANT USAGE ON SEQUENCE gristmill_appended TO {name}"
        );
        owner.execute_batch(&grants).await.unwrap();
        drop(owner);
        let url = url.replace("test@", &format!("{name}@"));
        let running = connect(&url).await;
        let admin = server.session(name).await;
        admin.batch_execute(RESTART).await.unwrap();
        if needs_owner {
            let error = PostgresStorage::connect(&url).await.unwrap_err();
            assert!(running.commit(&call("alice", 0)).await.is_err());
            eventually("it reports the remedy", async || running.check_configuration().await == Err(error.clone()))
                .await;
            admin.batch_execute(error.to_string().split_once("run: ").unwrap().1).await.unwrap();
        }
        assert_later_calls_follow(&connect(&url).await).await;
        running.commit(&call("bob", 0)).await.unwrap();
    }
}

#[tokio::test]
async fn order_survives_an_import_into_sqlite() {
    let folder = Folder::new("imported");
    let [old, new] = ["old", "new"].map(|name| folder.0.join(name));
    let storage = SqliteStorage::open(&old).unwrap();
    for other in 0..20 {
        storage.commit(&call(&other.to_string(), 0)).await.unwrap();
    }
    send_first(&storage, 100).await;
    drop(SqliteStorage::open(&new).unwrap());
    let import = format!("ATTACH {old:?} AS old; INSERT INTO gristmill_rows SELECT * FROM old.gristmill_rows");
    rusqlite::Connection::open(&new).unwrap().execute_batch(&import).unwrap();
    assert_later_calls_follow(&SqliteStorage::open(&new).unwrap()).await;
}
