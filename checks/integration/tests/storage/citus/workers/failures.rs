//! Commits that follow a hidden one, or that a failure could otherwise split, reorder or leave in doubt.

use super::*;

/// Tries `second` while `first` is hidden on the victim, and again after the recovery if it was not stored.
async fn follow_hidden(
    target: &Target,
    storage: &PostgresStorage,
    victim: &Worker,
    [first, second]: [Commit; 2],
) -> Result<(), StorageError> {
    // No other session can recover until this transaction ends.
    let admin = target.session().await;
    let hold = "SET citus.max_cached_conns_per_worker = 0; BEGIN; SELECT recover_prepared_transactions()";
    admin.batch_execute(hold).await.unwrap();
    commit_and_crash(target, storage, first, victim).await;
    let early = storage.commit(&second).await;
    admin.batch_execute("COMMIT").await.unwrap();
    target.session().await.batch_execute("SELECT recover_prepared_transactions()").await.unwrap();
    match early {
        Err(StorageError::Unavailable(_)) => storage.commit(&second).await.map(drop),
        outcome => outcome.map(drop),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_turn_removes_a_hidden_index_entry() {
    let Some(target) = crashable().await else { return };
    let storage = target.connect().await;
    let victim = target.workers().await.remove(0);
    let grains = grains_by_slot(&target.session().await).await;
    let find = |is_victim| &grains.iter().find(|(_, worker)| (*worker == victim.address) == is_victim).unwrap().0;
    // An index is placed like the grain with its name.
    let grain = find(false);
    let index = format!("Iaccount\0{}\0", find(true).identity);
    let entry = |value: &'static str| (Bytes::from(format!("{index}{value}")), RowChange::Set(value.into()));
    let first = Commit::new(create(grain), vec![entry("old")]);
    let second = Commit::new(update(grain), vec![(entry("old").0, RowChange::Clear), entry("new")]);
    follow_hidden(&target, &storage, &victim, [first, second]).await.unwrap();
    assert_eq!(values(&storage, keys::prefixed(index.into())).await, Ok(vec!["new".into()]));
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_turn_updates_a_hidden_row() {
    let Some(target) = crashable().await else { return };
    let storage = target.connect().await;
    let admin = target.session().await;
    let victim = target.workers().await.remove(0);
    let table =
        "CREATE TABLE orders (id INT PRIMARY KEY, is_paid BOOL); SELECT create_distributed_table('orders', 'id')";
    storage.execute_batch(table).await.unwrap();
    let mut id = 0;
    while shard_with(&admin, "orders", id).await.1 != victim.address {
        id += 1;
    }
    let (grain, _) = grains_by_slot(&admin).await.into_iter().find(|(_, worker)| *worker != victim.address).unwrap();
    let turn = |state, text| with_sql(Commit::new(state, Vec::new()), [Sql::new(text).bind(id)]);
    let first = turn(create(&grain), "INSERT INTO orders VALUES ($1, FALSE)");
    let second = turn(update(&grain), "UPDATE orders SET is_paid = TRUE WHERE id = $1");
    follow_hidden(&target, &storage, &victim, [first, second]).await.unwrap();
    assert_eq!(count(&storage, "orders WHERE is_paid").await, Ok(1));
    target.remove().await;
}

/// A `D` row belongs to no grain, and so has no lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn part_without_a_lock_keeps_the_two_phases() {
    let Some(target) = given().await else { return };
    // The coordinator has no part of its own, whose change would make it use two phases anyway.
    let storage = PostgresStorage::builder(&target.url).citus().connect().await.unwrap();
    let admin = target.session().await;
    let grains = grains_by_slot(&admin).await;
    let (here, there): (Vec<_>, Vec<_>) = grains.iter().partition(|(_, worker)| *worker == grains[0].1);
    let ([(scheduler, _), (receiver, _), ..], [(sender, _), ..]) = (&*here, &*there) else {
        println!("skipped: the cluster has only one worker");
        return target.remove().await;
    };
    // The records of the decisions stay until this transaction ends.
    admin.batch_execute("BEGIN; SELECT recover_prepared_transactions()").await.unwrap();
    let decisions = async || admin.query("SELECT FROM pg_dist_transaction", &[]).await.unwrap().len();
    let before = decisions().await;
    let due = keys::due(&Table::Schedule.key(scheduler, &[&[0; 16]]), 1);
    let rows = vec![(due, RowChange::Set("".into())), send(receiver, "call")];
    storage.commit(&Commit::new(create(sender), rows)).await.unwrap();
    assert!(decisions().await >= before + 2);
    admin.batch_execute("COMMIT").await.unwrap();
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serialization_failures_are_retried() {
    let Some(target) = given().await else { return };
    target.connect().await.execute_batch("CREATE TABLE near (id INT)").await.unwrap();
    let url = target.url.replace("options=", "options=-cdefault_transaction_isolation%3Dserializable%20");
    let turns = async |number: usize| {
        let storage = PostgresStorage::connect(&url).await?;
        let grain = account(number);
        storage.commit(&Commit::new(create(&grain), Vec::new())).await?;
        for old in 1..40 {
            let entry = |version| Bytes::from(format!("Iaccount\0version\0{version}/{number}"));
            let state = StateChange { grain: grain.clone(), old: Some(old), new: NewState::Version(old + 1) };
            let rows = vec![(entry(old), RowChange::Clear), (entry(old + 1), RowChange::Set("".into()))];
            let statement = (old % 2 == 0).then(|| Sql::new("INSERT INTO near VALUES (1)"));
            let commit = with_sql(Commit::new(Some(state), rows), statement);
            while let Err(error) = storage.commit(&commit).await {
                assert!(matches!(error, StorageError::Unavailable(_)), "{error}");
            }
        }
        Ok::<_, StorageError>(())
    };
    try_join_all((0..8).map(turns)).await.unwrap();
    target.remove().await;
}

/// Otherwise a crash of the coordinator would give later calls lower numbers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numbers_are_durable_before_their_calls() {
    let Some(target) = given().await else { return };
    let storage = target.connect().await;
    let other = target.session().await;
    // As another member would: this logs the following numbers too, and has not flushed them yet.
    other.batch_execute("BEGIN; SELECT nextval('gristmill_appended')").await.unwrap();
    let logged: String = other.query_one("SELECT pg_current_wal_insert_lsn()::text", &[]).await.unwrap().get(0);
    storage.commit(&Commit::new(None, vec![send(&account(0), "call")])).await.unwrap();
    let is_flushed = other.query_one("SELECT pg_current_wal_flush_lsn() >= $1::text::pg_lsn", &[&logged]).await;
    assert!(is_flushed.unwrap().get::<_, bool>(0));
    other.batch_execute("COMMIT").await.unwrap();
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_record_fences_a_writer_that_expects_none() {
    let Some(target) = crashable().await else { return };
    let storage = target.connect().await;
    let admin = target.session().await;
    let victim = target.workers().await.remove(0);
    let (grain, _) = grains_by_slot(&admin).await.into_iter().find(|(_, worker)| *worker == victim.address).unwrap();
    let absent = Commit::new(Some(StateChange { grain: grain.clone(), old: None, new: NewState::Nothing }), Vec::new());
    let commits = [Commit::new(create(&grain), Vec::new()), absent];
    assert_eq!(follow_hidden(&target, &storage, &victim, commits).await, Err(StorageError::StaleWriter));
    target.remove().await;
}
