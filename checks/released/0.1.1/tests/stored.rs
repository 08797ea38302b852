//! Opens the data that 0.1.1 stored, and checks through the public API that all of it is there and that each call takes
//! effect exactly once. `stored/write.rs` shows what was written.

use gristmill::{
    ClusterContext, ClusterIdentity, ErrorCode, GrainClient, GrainStorage, Page, PostgresStorage, RequestError, Sql,
    SqliteStorage,
};
use prost::Message;

use crate::grains::*;
use crate::postgres::Server;
use crate::{Folder, until};

#[tokio::test]
async fn sqlite_file_stays_usable() {
    let folder = Folder::new("sqlite");
    let file = folder.0.join("state.sqlite");
    std::fs::write(&file, include_bytes!("../stored/state.sqlite")).unwrap();
    check(SqliteStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn postgres_database_stays_usable() {
    let Some(server) = Server::start("postgres").await else { return };
    let url = server.create("released", "").await;
    server.session("released").await.batch_execute(include_str!("../stored/state.sql")).await.unwrap();
    check(PostgresStorage::connect(&url).await.unwrap()).await;
}

async fn check(storage: impl GrainStorage + Clone) {
    set_clock(hour(1)).await;
    let own = ClusterIdentity::new("gristmill", "storage");
    let storage_id = storage.load(&own).await.unwrap().unwrap();

    // No member hosts inboxes yet, so the new call is queued behind the stored ones.
    let mut cluster = start(&storage, 1, &[shops(true)]).await;
    let context = cluster.member(0).context().clone();
    answers_are_replayed(&context).await;
    data_is_intact(&context, &storage).await;
    let shop = ShopClient::new(&context, "main");
    shop.send(post("queued", "5")).await.unwrap();
    shop.send(post("", "to move").at(5)).await.unwrap();
    shop.cancel(post("", "to cancel")).await.unwrap();
    shop.cancel(post("scheduled", "to cancel")).await.unwrap();
    cluster.shutdown(0).await.unwrap();

    let attempts = Attempts::default();
    let policy: Policy = |inbox, text, _| match (inbox, text) {
        ("rejecting", _) => Reaction::Reject,
        ("failing", "never recovers") => Reaction::Fail,
        _ => Reaction::Accept,
    };
    let kinds = [shops(true), inboxes(&attempts, policy)];
    let mut cluster = start(&storage, 1, &kinds).await;
    let context = cluster.member(0).context().clone();
    let shop = ShopClient::new(&context, "main");

    // These calls arrive although nothing else activates their grains.
    for (inbox, text) in [
        ("queued", "5"),
        ("fallback", "queued"),
        ("failing", "recovers"),
        ("failing", "never recovers"),
        ("marked", "first attempt"),
        ("marked-retry", "second attempt"),
    ] {
        until(&format!("{inbox} gets {text:?}"), async || !attempts.of(inbox, text).is_empty()).await;
    }
    for (inbox, text) in [("failing", "recovers"), ("marked", "first attempt")] {
        let rows = storage.select(&Sql::new("SELECT id FROM turn_ids WHERE letter = $1").bind(text)).await.unwrap();
        assert_eq!(attempts.of(inbox, text)[0].id, rows[0].get::<String>("id").unwrap(), "the id of {text:?}");
    }
    // The orphan marker hides this inbox from the sweeper of 0.1.1, so a new call wakes it.
    shop.send(post("starved-1", "new")).await.unwrap();
    dead_letters_are_listed(&context).await;
    until("the first fallback is committed", async || delivered(&context, "fallback").await == ["queued"]).await;
    let books = shop.books().await.unwrap();
    assert!(books.notes.is_empty() && books.reminded.is_empty(), "nothing is due yet: {books:?}");
    assert!(attempts.of("scheduled", "kept").is_empty());

    cluster.jump(2 * HOUR);
    until("the calls and reminders of hour 2 arrive", async || {
        let books = shop.books().await.unwrap();
        !books.notes.is_empty() && books.reminded.len() == 2 && delivered(&context, "fallback").await.len() > 1
    })
    .await;
    let books = shop.books().await.unwrap();
    assert_eq!(books.notes, ["kept at 2"]);
    assert_eq!(books.reminded, [("repeat".to_owned(), true), ("ring".to_owned(), false)].into());
    assert_eq!(delivered(&context, "fallback").await, ["queued", "scheduled"]);

    // After a day the call that still fails gives way to its fallback.
    cluster.jump(24 * HOUR);
    let expected: [(&str, &[&str]); 9] = [
        ("rejecting", &[]),
        ("failing", &["recovers"]),
        ("fallback", &["queued", "scheduled", "never recovers"]),
        ("queued", &["1", "2", "3", "4", "5"]),
        ("marked", &["first attempt"]),
        ("marked-retry", &["second attempt"]),
        ("refused", &["to send again"]),
        ("scheduled", &["kept"]),
        ("starved-1", &["stored", "new"]),
    ];
    // Senders are listed before their receivers, so no call moves to a grain that was already checked.
    for grain in [("shop", "main")].into_iter().chain(expected.map(|(inbox, _)| ("inbox", inbox))) {
        until(&format!("{grain:?} has no calls left"), async || {
            let stored = context.grain_report(grain).await.unwrap().stored;
            stored.error.is_none() && stored.calls.is_empty()
        })
        .await;
    }
    cluster.shutdown(0).await.unwrap();

    // A new member sees only what was committed.
    let cluster = start(&storage, 1, &kinds).await;
    let context = cluster.member(0).context();
    for (inbox, texts) in expected {
        until(&format!("{inbox} has its letters"), async || delivered(context, inbox).await.len() >= texts.len()).await;
        assert_eq!(delivered(context, inbox).await, texts, "{inbox}");
    }
    let mut notes = ShopClient::new(context, "main").books().await.unwrap().notes;
    notes.sort();
    assert_eq!(notes, ["kept at 2", "moved at 4", "to move at 5"]);
    assert!(attempts.of("orphan-9", "handled").is_empty());
    assert!(context.refused_calls().await.unwrap().is_empty());
    assert_eq!(storage.load(&own).await, Ok(Some(storage_id)));
}

async fn answers_are_replayed(context: &ClusterContext) {
    let shop = ShopClient::new(context, "main");
    assert_eq!(shop.once("sale-1").sell(letter("cup")).await, Ok(1));
    assert_eq!(ShopClient::new(context, ODD_NAME).once("ключ").sell(letter("cup")).await, Ok(1));
    // The method would succeed now.
    assert_eq!(shop.once("sale-2").sell(letter("unicorn")).await, Err(RequestError::Rejected(sold_out())));
    let reused = shop.once("sale-1").sell(letter("saucer")).await;
    assert!(matches!(&reused, Err(RequestError::Rejected(it)) if it.code == ErrorCode::InvalidArgument), "{reused:?}");
}

async fn data_is_intact(context: &ClusterContext, storage: &impl GrainStorage) {
    let names = |page: Result<Page<ShopClient>, _>| -> Vec<String> {
        page.unwrap().grains.iter().map(|shop| shop.grain_name().to_owned()).collect()
    };
    assert_eq!(names(context.find(BY_SALES).page(10).await), [ODD_NAME, "main"]);
    assert_eq!(names(context.find(BY_SALES).equal(3).page(10).await), ["main"]);
    assert_eq!(names(context.find(BY_ITEM).equal(long_item()).page(10).await), ["main"]);
    assert_eq!(context.find(BY_ITEM).equal("cup".into()).count().await, Ok(2));
    assert_eq!(context.find_all::<ShopClient>().count().await, Ok(2));

    // A new sale continues the state, the collection and the table, and replaces the stored index entry.
    let (shop, long) = (ShopClient::new(context, "main"), long_item());
    assert_eq!(shop.sell(letter("spoon")).await, Ok(4));
    let sold = ["cup", "teapot", &long, "spoon"];
    assert_eq!(shop.books().await.unwrap().sold, sold);
    assert_eq!(shop.receipts().await.unwrap().texts, ["-1 cup", "0 teapot", &format!("1 {long}"), "2 spoon"]);
    let rows = storage.select(&Sql::new("SELECT item FROM sales WHERE shop = 'main' ORDER BY number")).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.get::<String>("item").unwrap()).collect::<Vec<_>>(), sold);
    assert_eq!(names(context.find(BY_SALES).range(2..).page(10).await), ["main"]);
    assert_eq!(context.find(BY_SALES).equal(3).count().await, Ok(0));
}

async fn dead_letters_are_listed(context: &ClusterContext) {
    let mut calls = context.refused_calls().await.unwrap();
    calls.sort_by_key(|call| Letter::decode(call.message().clone()).unwrap().text);
    let [remove, again] = calls.try_into().unwrap();
    for (call, text) in [(&remove, "to remove"), (&again, "to send again")] {
        assert_eq!((call.grain(), call.method()), (ClusterIdentity::new("inbox", "refused"), "deliver"));
        assert_eq!(Letter::decode(call.message().clone()), Ok(letter(text)));
        assert!(call.refusal().contains("the inbox is closed"), "{}", call.refusal());
        assert!((hour(0)..hour(1)).contains(&call.refused()));
    }
    remove.remove().await.unwrap();
    again.send_again().await.unwrap();
}

async fn delivered(context: &ClusterContext, inbox: &str) -> Vec<String> {
    InboxClient::new(context, inbox).delivered().await.unwrap().texts
}
