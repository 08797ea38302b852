//! Failing logins together with another event, which must neither cost an open connection nor revive a bad one.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, try_join_all};
use gristmill::{GrainStorage, PostgresStorage, Sql, StorageError};
use gristmill_support::standby::count;
use gristmill_support::wait::eventually;
use tokio::time::{advance, pause, resume};

use super::{Shop, WARNING, WRONG_PASSWORD, assert_serves, query, serve_until_reported, warnings};
use crate::control::{HAS_WRITTEN, increment};
use crate::monitoring::execute_all;
use crate::patiently;

/// The work that waits for a connection exceeds the new limit, but the connections do not.
#[tokio::test]
async fn growing_cluster_closes_no_connection_within_the_limit() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.set_password("hush-new").await;
    serve_until_reported(&storage, WRONG_PASSWORD).await;
    let reads = try_join_all([(); 10].map(|()| storage.fingerprint()));
    let (read, ()) = tokio::join!(biased; reads, async { storage.set_cluster_size(20) });
    read.unwrap();
}

#[tokio::test]
async fn cancelled_caller_leaves_the_connection_that_it_validates() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.set_password("hush-new").await;
    for _ in 0..3 {
        pause();
        advance(Duration::from_millis(1_100)).await;
        resume();
        assert_eq!(query(&storage, "SELECT 1").now_or_never(), None);
        assert_eq!(query(&storage, "SELECT 1").await, Ok(()));
    }
}

#[tokio::test]
async fn retired_connection_does_not_read_from_a_demoted_primary() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    shop.open_three_connections(&storage).await;
    shop.server.configure("default_transaction_read_only", "on").await;
    storage.execute_batch("SELECT pg_terminate_backend(pg_backend_pid())").await.unwrap_err();
    let read = query(&storage, "SELECT 1").await;
    assert!(matches!(read, Err(StorageError::Unavailable(_))), "{read:?}");
}

#[tokio::test]
async fn given_pool_does_not_read_from_a_demoted_primary() {
    let Some(mut shop) = Shop::start().await else { return };
    shop.url += "&target_session_attrs=read-write";
    let storage = shop.with_pool().await;
    shop.open_three_connections(&storage).await;
    shop.server.configure("default_transaction_read_only", "on").await;
    eventually("a login has failed", async || {
        join_all([(); 6].map(|()| query(&storage, "SELECT pg_sleep(0.05)"))).await;
        warnings(&storage).await.contains(WARNING)
    })
    .await;
    storage.execute_batch("SELECT pg_terminate_backend(pg_backend_pid())").await.unwrap_err();
    let read = query(&storage, "SELECT 1").await;
    assert!(matches!(read, Err(StorageError::Unavailable(_))), "{read:?}");
}

/// The driver looks up each new type with a statement that it prepares only once.
#[tokio::test]
async fn reset_session_keeps_its_timeouts_and_shares_transactions() {
    let Some(shop) = Shop::start().await else { return };
    let storage = PostgresStorage::builder(&shop.url).connections(2).connect().await.unwrap();
    let session = shop.server.session("shop").await;
    shop.set_password("hush-new").await;
    for (table, insert) in [("sizes", "INSERT INTO sizes VALUES ($1)"), ("grades", "INSERT INTO grades VALUES ($1)")] {
        let script = format!(
            "CREATE TYPE {table}_label AS ENUM ('0', '1', '2', '3'); CREATE TABLE {table} (label {table}_label);
            SET idle_session_timeout = 0"
        );
        storage.execute_batch(&script).await.unwrap();
        let shared = format!("(SELECT FROM {table} GROUP BY xmin::text HAVING count(*) > 2) AS shared");
        eventually(insert, async || {
            execute_all(&storage, insert, 0..4).await;
            count(&session, &shared).await > 0
        })
        .await;
    }
    let rows = storage.select(&Sql::new("SELECT current_setting('idle_session_timeout') AS it")).await.unwrap();
    assert_eq!(rows[0].get::<String>("it").as_deref(), Ok("1min"));
}

#[tokio::test]
async fn pool_outlives_the_runtime_of_a_borrowed_connection() {
    let Some(shop) = Shop::start().await else { return };
    let storage = shop.connect().await;
    let control = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let renew = async || {
        let storage = storage.clone();
        control.spawn(async move { increment(&storage).await }).await.unwrap()
    };
    renew().await.unwrap();
    shop.set_password("hush-new").await;
    shop.terminate(&format!("NOT {HAS_WRITTEN}")).await;
    tokio::select! {
        read = patiently(query(&storage, "SELECT 1")) => read.unwrap(),
        () = eventually("the read has ended", async || renew().await.is_err()) => panic!("no witness"),
    }

    tokio::task::spawn_blocking(move || drop(control)).await.unwrap();
    shop.set_password("hush-old").await;
    assert_serves(&storage).await;
    increment(&storage).await.unwrap();
}
