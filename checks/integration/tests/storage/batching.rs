//! Concurrent commits share PostgreSQL transactions, and the failure of one does not affect the others.

use std::sync::Arc;

use deadpool_postgres::tokio_postgres::Client;
use futures_util::future::{join_all, try_join_all};
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, NewState, Order, PostgresStorage, RowChange, Sql,
    StateChange, StorageError,
};
use gristmill_core::transaction::Appended;
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::Server;
use gristmill_support::standby::count;

use crate::databases::save;
use crate::record;

const ENTRIES: &str = "CREATE TABLE parents (id BIGINT PRIMARY KEY); INSERT INTO parents VALUES (0);
    CREATE TABLE entries (
        id BIGINT PRIMARY KEY CHECK (id >= 0), parent BIGINT DEFAULT 0 REFERENCES parents,
        note TEXT DEFAULT current_setting('app.note', TRUE), data BYTEA
    )";

async fn database(name: &str) -> Option<(Arc<Server>, PostgresStorage, Client)> {
    let server = Server::shared().await?;
    let storage = PostgresStorage::connect(&server.create(name, "").await).await.unwrap();
    let session = server.session(name).await;
    session.batch_execute(ENTRIES).await.unwrap();
    Some((server, storage, session))
}

/// Creates the record of a grain and a row, and runs these statements.
fn create(number: i64, sql: impl IntoIterator<Item = Sql>) -> Commit {
    let grain = ClusterIdentity::new("account", number.to_string());
    let state = StateChange { grain, old: None, new: NewState::Record(record(1, b"x")) };
    let mut commit = Commit::new(Some(state), vec![(number.to_string().into(), RowChange::Add("x".into()))]);
    commit.sql.extend(sql);
    commit
}

fn insert(id: i64) -> Sql {
    Sql::new("INSERT INTO entries (id) VALUES ($1)").bind(id)
}

async fn commit_all(storage: &PostgresStorage, commits: impl Iterator<Item = Commit>) -> Vec<Result<(), StorageError>> {
    join_all(commits.map(async |commit| storage.commit(&commit).await)).await
}

#[tokio::test]
async fn stale_commit_leaves_the_others_in_batches() {
    let Some((_server, storage, session)) = database("bisected").await else { return };
    storage.commit(&create(77, [])).await.unwrap();
    for (number, outcome) in (0..).zip(commit_all(&storage, (0..200).map(|number| create(number, []))).await) {
        assert_eq!(outcome, if number == 77 { Err(StorageError::StaleWriter) } else { Ok(()) }, "{number}");
    }
    assert_eq!(count(&session, "gristmill_rows").await, 200);
    let transactions = count(&session, "(SELECT DISTINCT xmin::text FROM gristmill_state) AS it").await;
    // The first commit, four batches, and six levels of bisection.
    assert!(transactions <= 11, "{transactions} transactions");
}

#[tokio::test]
async fn batch_applies_every_kind_of_change() {
    let Some((_server, storage, _)) = database("every_change").await else { return };
    let model = MemoryStorage::new();
    let grain = |number: u8| ClusterIdentity::new("account", number.to_string());
    // All combinations of a change of the record and of a row, of which some fail.
    for round in 0..3_u8 {
        let commit = |number: u8| {
            let version = u64::from(round) + 1;
            let value = vec![round, number].into();
            let (old, new) = match (number + round) % 5 {
                0 => (None, NewState::Nothing),
                1 | 2 => ((round > 0).then(|| version - 1), NewState::Record(record(version, b"new"))),
                3 => (Some(version - 1), NewState::Version(version)),
                _ => (Some(version - 1), NewState::Nothing),
            };
            let change = match (number / 5 + round) % 4 {
                0 => RowChange::Add(value),
                1 => RowChange::Remove,
                2 => RowChange::Set(value),
                _ => RowChange::Clear,
            };
            Commit::new(Some(StateChange { grain: grain(number), old, new }), vec![(vec![number].into(), change)])
        };
        for (number, outcome) in (0..).zip(commit_all(&storage, (0..100).map(commit)).await) {
            assert_eq!(outcome, model.commit(&commit(number)).await, "{:?}", commit(number));
        }
        let contents = async |storage: &dyn GrainStorage| {
            let records = try_join_all((0..100).map(async |number| storage.load(&grain(number)).await)).await;
            (records.unwrap(), storage.scan(&[0]..&[255], Order::Ascending, 255).await.unwrap())
        };
        assert_eq!(contents(&storage).await, contents(&model).await);
    }
}

#[tokio::test]
async fn appended_row_is_first_only_in_an_empty_prefix() {
    let Some((_server, storage, _)) = database("located").await else { return };
    let backends: [&dyn GrainStorage; 2] = [&storage, &MemoryStorage::new()];
    // A commit that updates a record takes another path in PostgreSQL.
    for (storage, prefix, has_state) in backends.into_iter().flat_map(|it| [(it, "a", true), (it, "b", false)]) {
        let grain = ClusterIdentity::new("account", prefix);
        let mut version = 0;
        storage.replace(&grain, None, Some(record(version, b""))).await.unwrap();
        let key = |number: u64| [prefix.as_bytes(), &number.to_be_bytes()].concat();
        let mut append = async |removed: Option<u64>| {
            version += 1;
            let state = StateChange { grain: grain.clone(), old: Some(version - 1), new: NewState::Version(version) };
            let removed = removed.map(|number| (key(number).into(), RowChange::Remove));
            let rows = removed.into_iter().chain([(prefix.into(), RowChange::Append("x".into()))]).collect();
            let appended = storage.commit_and_locate(&Commit::new(has_state.then_some(state), rows)).await.unwrap();
            let [Appended { number, is_first }] = appended[..] else { panic!("{appended:?}") };
            assert_eq!(storage.scan(&key(number)..&key(number + 1), Order::Ascending, 2).await.unwrap().len(), 1);
            (number, is_first)
        };
        let (one, is_first) = append(None).await;
        let (two, replaces_first) = append(Some(one)).await;
        let (_, follows_another) = append(None).await;
        let (_, follows_third) = append(Some(two)).await;
        assert_eq!([is_first, replaces_first, follows_another, follows_third], [true, true, false, false], "{prefix}");
    }
}

#[tokio::test]
async fn turns_with_sql_share_transactions_unless_disabled() {
    let Some((_server, storage, session)) = database("shared_sql").await else { return };
    let separate = storage.clone().without_shared_transactions();
    for (storage, first, expected) in [(storage, 0, 1..=20), (separate, 100, 100..=100)] {
        // The text is parsed as bytes whether or not the statement is prepared.
        let insert = |id: i64| Sql::new("INSERT INTO entries (id, data) VALUES ($1, $2)").bind(id).bind("\\x00ff");
        assert_eq!(
            commit_all(&storage, (first..first + 100).map(|id| create(id, [insert(id)]))).await,
            vec![Ok(()); 100]
        );
        let transactions = format!("(SELECT DISTINCT xmin::text FROM entries WHERE id >= {first}) AS it");
        assert!(expected.contains(&count(&session, &transactions).await));
    }
    assert_eq!(count(&session, "entries WHERE length(data) = 2").await, 200);
}

#[tokio::test]
async fn failed_statement_fails_only_its_commit() {
    let Some((_server, storage, session)) = database("shared_failures").await else { return };
    let sql = |id| match id {
        10 => vec![insert(10), insert(-1)],
        20 => vec![Sql::new("INSERT INTO entries (id, parent) VALUES (20, 1)")],
        30..35 => vec![Sql::new("INSERT INTO missing VALUES ($1)").bind(id)],
        // This one conflicts only with a commit that fails.
        40 => vec![insert(10)],
        _ => vec![insert(id)],
    };
    for (id, outcome) in (0..).zip(commit_all(&storage, (0..80).map(|id| create(id, sql(id)))).await) {
        match (id, outcome) {
            (10, Err(StorageError::Constraint { .. })) | (30..35, Err(StorageError::Statement(_))) => {}
            (20, Err(StorageError::Constraint { name, .. })) => assert_eq!(name, "entries_parent_fkey"),
            (0..10 | 11..20 | 21..30 | 35.., Ok(())) => {}
            other => panic!("{other:?}"),
        }
    }
    for table in ["entries", "gristmill_state", "gristmill_rows"] {
        assert_eq!(count(&session, table).await, 73, "{table}");
    }
}

#[tokio::test]
async fn local_setting_does_not_reach_another_turn() {
    let Some((_server, storage, session)) = database("shared_settings").await else { return };
    let set = |id: i64| (id % 2 == 0).then(|| Sql::new("SELECT set_config('app.note', $1, TRUE)").bind(id.to_string()));
    let commits = (0..40).map(|id| create(id, set(id).into_iter().chain([insert(id)])));
    assert_eq!(commit_all(&storage, commits).await, vec![Ok(()); 40]);
    assert_eq!(
        count(&session, "entries WHERE COALESCE(note, '') = CASE id % 2 WHEN 0 THEN id::text ELSE '' END").await,
        40
    );
}

/// In one transaction, these statements would outlast the timeout of a commit.
#[tokio::test]
async fn slow_statements_do_not_time_out_their_batch() {
    let Some((_server, storage, session)) = database("shared_slow").await else { return };
    let slow = |id: i64| Sql::new("INSERT INTO entries (id) SELECT $1::bigint FROM pg_sleep(0.1)").bind(id);
    assert_eq!(commit_all(&storage, (0..40).map(|id| create(id, [slow(id)]))).await, vec![Ok(()); 40]);
    assert_eq!(count(&session, "entries").await, 40);
}

/// The same for the work that PostgreSQL does during `COMMIT`.
#[tokio::test]
async fn slow_deferred_triggers_do_not_time_out_their_batch() {
    let Some((_server, storage, session)) = database("shared_deferred").await else { return };
    let trigger = "CREATE FUNCTION slow() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN
            PERFORM pg_sleep(0.08);
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON entries INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()";
    session.batch_execute(trigger).await.unwrap();
    assert_eq!(commit_all(&storage, (0..50).map(|id| create(id, [insert(id)]))).await, vec![Ok(()); 50]);
}

/// An insert waits for a lock while another session extends the table.
#[tokio::test]
async fn inserts_do_not_have_the_short_lock_timeout() {
    let Some((_server, storage, session)) = database("extended").await else { return };
    storage.commit(&create(0, [])).await.unwrap();
    let trigger = "CREATE TABLE timeouts (setting TEXT);
        CREATE FUNCTION note() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO timeouts VALUES (current_setting('lock_timeout'));
            RETURN NEW;
        END $$;
        CREATE TRIGGER note BEFORE INSERT ON gristmill_rows FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER note BEFORE INSERT ON gristmill_state FOR EACH ROW EXECUTE FUNCTION note()";
    session.batch_execute(trigger).await.unwrap();
    let mut small = create(0, []);
    let mut large = create(1, []);
    small.state.iter_mut().for_each(|state| state.old = Some(1));
    small.rows = vec![("a".into(), RowChange::Add("x".into())), ("b".into(), RowChange::Append("x".into()))];
    large.rows.extend([("c".into(), RowChange::Set("x".into())), ("d".into(), RowChange::Append("x".into()))]);
    for commit in [small, large] {
        storage.commit(&commit).await.unwrap();
    }
    assert_eq!([count(&session, "timeouts").await, count(&session, "timeouts WHERE setting = '200ms'").await], [6, 6]);
}

/// The time for this commit would be quadratic in a loop over its rows, and exceed its timeout.
#[tokio::test]
async fn commit_of_many_rows_is_stored() {
    let Some((_server, storage, session)) = database("many_rows").await else { return };
    let rows = (0..200_000_u32).map(|key| (key.to_be_bytes().to_vec().into(), RowChange::Add("".into())));
    assert_eq!(storage.commit(&Commit::new(None, rows.collect())).await, Ok(()));
    assert_eq!(count(&session, "gristmill_rows").await, 200_000);
}

#[tokio::test]
async fn statements_are_prepared_only_on_direct_connections() {
    let Some((server, ..)) = database("prepared").await else { return };
    let Some(pooler) = Pooler::start(&server, "prepared", 1).await else { return };
    let direct =
        ["disable", "prefer", "require"].map(|mode| (format!("{}?sslmode={mode}", server.url("prepared")), true));
    for (url, is_direct) in direct.into_iter().chain([(pooler.url("prepared"), false)]) {
        let storage = PostgresStorage::builder(&url).connections(1).connect().await.unwrap();
        save(&storage, &url).await.unwrap();
        let prepared = storage.select(&Sql::new("SELECT name FROM pg_prepared_statements")).await.unwrap();
        assert_eq!(!prepared.is_empty(), is_direct, "{url}");
    }
}

#[tokio::test]
async fn commits_recover_from_deallocated_statements() {
    let Some((server, _, session)) = database("deallocated").await else { return };
    let function =
        "CREATE FUNCTION forget() RETURNS VOID LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'DEALLOCATE ALL'; END $$";
    session.batch_execute(function).await.unwrap();
    let storage = PostgresStorage::builder(&server.url("deallocated")).connections(1).connect().await.unwrap();
    assert_eq!(storage.commit(&create(0, [Sql::new("SELECT forget()")])).await, Ok(()));
    assert_eq!(storage.commit(&create(1, [])).await, Ok(()));
}

#[tokio::test]
async fn default_connection_limit_follows_the_cluster_size() {
    let Some((server, _, session)) = database("cluster_size").await else { return };
    session.batch_execute("CREATE TABLE pids (name TEXT, pid INT)").await.unwrap();
    for (name, configured, members, expected) in [("few", None, 8, 9), ("many", None, 20, 3), ("set", Some(6), 20, 5)] {
        let builder = PostgresStorage::builder(&server.url("cluster_size"));
        let storage = configured.into_iter().fold(builder, |it, limit| it.connections(limit)).connect().await.unwrap();
        let storage = storage.without_shared_transactions();
        storage.set_cluster_size(members);
        let commit = async |_| {
            let mut commit = Commit::default();
            commit.sql.push(Sql::new("INSERT INTO pids SELECT $1, pg_backend_pid() FROM pg_sleep(0.2)").bind(name));
            storage.commit(&commit).await.unwrap();
        };
        // Writes leave one connection free.
        join_all((0..2 * expected).map(commit)).await;
        let used = format!("(SELECT DISTINCT pid FROM pids WHERE name = '{name}') AS it");
        assert_eq!(count(&session, &used).await, expected, "{name}");
    }
}
