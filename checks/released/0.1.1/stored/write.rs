//! The program that wrote `state.sqlite` and `state.sql`, with the libraries of commit 811b07c:
//!
//! ```text
//! cargo test --workspace --test released_0_1_1 -- --ignored write::
//! cp target/tmp/state.sqlite target/tmp/state.sql released/0.1.1/stored/
//! ```
//!
//! It relies on when that commit writes attempt markers. Later versions have to compile it, but need not run it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use gristmill::{Commit, GrainStorage, Order, PostgresStorage, RowChange, SqliteStorage};
use gristmill_testkit::TestCluster;

use crate::grains::*;
use crate::postgres::Server;
use crate::{Folder, until};

const OUTPUT: &str = env!("CARGO_TARGET_TMPDIR");

#[tokio::test]
#[ignore = "writes the stored data"]
async fn sqlite() {
    let folder = Folder::new("write");
    let storage = SqliteStorage::open(folder.0.join("state.sqlite")).unwrap();
    let _running = write(&storage, async |sql| storage.execute_batch(sql).await.unwrap()).await;
    storage.backup(Path::new(OUTPUT).join("state.sqlite")).await.unwrap();
}

#[tokio::test]
#[ignore = "writes the stored data"]
async fn postgres() {
    let server = Server::start("write").await.unwrap();
    let url = server.create("released", "").await;
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let _running = write(&storage, async |sql| storage.execute_batch(sql).await.unwrap()).await;
    let dump = Command::new("pg_dump").args(["--inserts", "--no-owner", &url]).output().unwrap();
    assert!(dump.status.success());
    // Lines that start with a backslash are commands for psql.
    let dump = String::from_utf8(dump.stdout).unwrap();
    let sql: String = dump.split_inclusive('\n').filter(|line| !line.starts_with('\\')).collect();
    std::fs::write(Path::new(OUTPUT).join("state.sql"), sql).unwrap();
}

/// Returns members that still run, so that the copy names them as owners of the storage.
async fn write(storage: &(impl GrainStorage + Clone), execute: impl AsyncFn(&str)) -> TestCluster {
    set_clock(hour(0)).await;
    execute(TABLES).await;

    // No member hosts inboxes yet, so calls to them stay queued.
    let mut cluster = start(storage, 1, &[shops(false)]).await;
    let context = cluster.member(0).context().clone();
    let shop = ShopClient::new(&context, "main");
    assert_eq!(shop.once("sale-1").sell(letter("cup")).await, Ok(1));
    assert!(shop.once("sale-2").sell(letter("unicorn")).await.is_err());
    shop.sell(letter("teapot")).await.unwrap();
    shop.sell(letter(&long_item())).await.unwrap();
    ShopClient::new(&context, ODD_NAME).once("ключ").sell(letter("cup")).await.unwrap();
    shop.set_reminders().await.unwrap();
    for post in [
        post("refused", "to send again"),
        post("refused", "to remove"),
        post("failing", "recovers"),
        post("failing", "never recovers").or_fallback(),
        post("marked", "first attempt"),
        post("marked-retry", "second attempt"),
        post("orphan-9", "handled"),
        post("", "kept").at(2),
        post("", "moved").at(2),
        post("", "cancelled").at(2),
        post("", "to move").at(2),
        post("", "to cancel").at(2),
        post("scheduled", "kept").at(2),
        post("scheduled", "to cancel").at(2),
        post("rejecting", "scheduled").at(2).or_fallback(),
    ] {
        shop.send(post).await.unwrap();
    }
    assert_eq!(context.find(BY_SALES).count().await, Ok(2));
    assert_eq!(context.find(BY_ITEM).count().await, Ok(4));
    cluster.shutdown(0).await.unwrap();

    // A call that has waited for over a second gets an attempt marker before it runs.
    cluster.jump(Duration::from_secs(5));
    let attempts = Attempts::default();
    let policy: Policy = |inbox, _, earlier| match (inbox, earlier) {
        ("refused", _) => Reaction::Reject,
        ("failing", _) | ("marked-retry", 0) => Reaction::Fail,
        _ => Reaction::Hang,
    };
    let mut cluster = start(storage, 1, &[shops(false), inboxes(&attempts, policy)]).await;
    let context = cluster.member(0).context().clone();
    until("calls have been rejected, have failed and hang", async || {
        let failing = context.grain_report(("inbox", "failing")).await.unwrap().stored.calls;
        context.refused_calls().await.unwrap().len() == 2
            && attempts.of("marked-retry", "second attempt").len() == 2
            && failing.iter().filter(|call| call.failures > 0).count() == 2
            && markers(storage, b'Q').await.len() == 2
            && markers(storage, b'S').await.len() == 1
    })
    .await;
    cluster.crash(0).await;
    for (inbox, text) in [("failing", "recovers"), ("marked", "first attempt")] {
        execute(&format!("INSERT INTO turn_ids VALUES ('{text}', '{}')", attempts.of(inbox, text)[0].id)).await;
    }

    // A commit that lands after its activation has ended can remove a call and leave its marker. This does the same.
    let is_orphan = |key: &Bytes| key[2..].starts_with(b"inbox\0orphan-9\0");
    let marker = markers(storage, b'Q').await.into_iter().find(is_orphan).unwrap();
    storage.commit(&Commit::new(None, vec![(marker.slice(..marker.len() - 1), RowChange::Remove)])).await.unwrap();

    let cluster = start(storage, 2, &[shops(false)]).await;
    let shop = ShopClient::new(cluster.member(0).context(), "main");
    // This activation does not know the earlier times of these calls, so their due rows stay behind.
    shop.send(post("", "moved").at(4)).await.unwrap();
    shop.cancel(post("", "cancelled")).await.unwrap();
    for post in [
        post("queued", "1"),
        post("queued", "2"),
        post("queued", "3").or_fallback(),
        post("queued", "4"),
        post("rejecting", "queued").or_fallback(),
        // In the slot of the orphan marker, and after it in key order.
        post("starved-1", "stored"),
    ] {
        shop.send(post).await.unwrap();
    }
    assert_eq!(cluster.member(0).context().find(BY_SALES).count().await, Ok(2));
    assert_eq!(cluster.member(0).context().find(BY_ITEM).count().await, Ok(4));
    assert_eq!((markers(storage, b'Q').await.len(), markers(storage, b'S').await.len()), (2, 1));
    cluster
}

/// The keys of the attempt markers in inboxes (`Q`) or schedules (`S`).
async fn markers(storage: &impl GrainStorage, tag: u8) -> Vec<Bytes> {
    let rows = storage.scan(&[tag][..]..&[tag + 1][..], Order::Ascending, 100).await.unwrap();
    rows.into_iter().filter(|(_, value)| value.is_empty()).map(|(key, _)| key).collect()
}
