//! Commits that are slow, or that meet a transaction which has not ended, as one that a crash has hidden.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn clearing_a_row_waits_for_its_insert() {
    let Some(target) = target("citus_clear").await else { return };
    let storage = target.connect().await;
    let other = target.session().await;
    let key = &b"Iaccount\0email\0alice"[..];
    other.batch_execute("BEGIN").await.unwrap();
    other.execute("INSERT INTO gristmill_rows VALUES ($1, '', 52)", &[&key]).await.unwrap();
    let clear = Commit::new(None, vec![(key.into(), RowChange::Clear)]);
    let early = storage.commit(&clear).await;
    assert!(matches!(early, Err(StorageError::Unavailable(_))), "{early:?}");
    other.batch_execute("COMMIT").await.unwrap();
    // The second time, there is no row.
    for _ in 0..2 {
        assert_eq!(storage.commit(&clear).await, Ok(()));
        assert_eq!(values(&storage, keys::only(key.into())).await, Ok(vec![]));
    }
    target.remove().await;
}

/// A topic clears such a row. Its own version does not show whether the insert is visible on another worker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clearing_a_row_of_another_grain_waits_for_its_insert() {
    let Some(target) = stand_in("citus_foreign").await else { return };
    let storage = target.connect().await;
    let other = target.session().await;
    let topic = ClusterIdentity::new("gristmill/topic", "typed/news");
    let key = keys::collection(&ClusterIdentity::new("account", "alice"), "");
    storage.commit(&Commit::new(create(&topic), Vec::new())).await.unwrap();
    other.batch_execute("BEGIN").await.unwrap();
    other.execute("INSERT INTO gristmill_rows VALUES ($1, '', 52)", &[&&key[..]]).await.unwrap();

    let clear = Commit::new(update(&topic), vec![(key.clone(), RowChange::Clear)]);
    let insert = async {
        let admin = target.session().await;
        let waiting = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        eventually("the commit waits", async || !admin.query(waiting, &[]).await.unwrap().is_empty()).await;
        other.batch_execute("COMMIT").await.unwrap();
    };
    assert_eq!(tokio::join!(patiently(storage.commit(&clear)), insert).0, Ok(()));
    assert_eq!(values(&storage, keys::only(key)).await, Ok(vec![]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn statements_wait_for_prepared_transactions() {
    let Some(server) = Server::start_with("citus-statements", "max_prepared_transactions=1").await else { return };
    let target = Target::own(Arc::new(server), "statements", true).await;
    let storage = target.connect().await;
    let other = target.session().await;
    storage.execute_batch("CREATE TABLE orders (id INT)").await.unwrap();
    other.batch_execute("BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'citus_0_1'").await.unwrap();
    let commit = async |text: &'static str| storage.commit(&with_sql(Commit::default(), [Sql::new(text)])).await;
    assert_eq!(commit("SELECT 1").await, Ok(()), "no worker has a table of the application");

    other.batch_execute("SELECT create_distributed_table('orders', 'id')").await.unwrap();
    let early = commit("DELETE FROM orders").await;
    assert!(matches!(&early, Err(StorageError::Unavailable(why)) if why.contains("not recovered")), "{early:?}");
    other.batch_execute("COMMIT PREPARED 'citus_0_1'").await.unwrap();
    assert_eq!((commit("DELETE FROM orders").await, count(&storage, "orders").await), (Ok(()), Ok(0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commit_has_a_longer_timeout() {
    let Some(target) = stand_in("citus_large").await else { return };
    let storage = target.connect().await;
    let record_timeouts = "CREATE TABLE seen (timeout TEXT DEFAULT current_setting('statement_timeout'));
        CREATE FUNCTION see() RETURNS TRIGGER LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO seen DEFAULT VALUES; RETURN NULL; END $$;
        CREATE TRIGGER see AFTER INSERT ON gristmill_rows FOR EACH ROW EXECUTE FUNCTION see()";
    storage.execute_batch(record_timeouts).await.unwrap();
    let commit = Commit::new(None, vec![("large".into(), RowChange::Set(vec![0; 3 << 20].into()))]);
    storage.commit(&with_sql(commit, [Sql::new("INSERT INTO seen DEFAULT VALUES")])).await.unwrap();
    let seen = target.session().await.query("SELECT timeout FROM seen ORDER BY ctid", &[]).await.unwrap();
    assert_eq!(Vec::from_iter(seen.iter().map(|row| row.get::<_, &str>(0))), ["5s", "2s"]);
}
