//! PostgreSQL in production setups: poolers, connection limits, TLS, outages, and locks held by other programs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::{Manager, Pool};
use gristmill::{
    ClusterIdentity, Commit, ErrorCode, GrainStorage, NewState, Order, PostgresStorage, RequestError, RowChange,
    StateChange, StorageError,
};
use gristmill_support::pooler::Pooler;
use gristmill_support::postgres::{ENCRYPTED, Server, free_port};
use gristmill_support::proxy::{Proxy, forward};
use gristmill_testkit::storage::check_commits;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, copy_bidirectional, sink};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::state::{AccountClient, start};
use crate::{record, reminder, states_and_reminders, suite};

/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Saves a new grain, commits a change of it, and loads it.
pub(crate) async fn save(storage: &PostgresStorage, name: impl ToString) -> Result<(), StorageError> {
    let grain = ClusterIdentity::new("account", name.to_string());
    storage.replace(&grain, None, Some(record(1, b"x"))).await?;
    let change = StateChange { grain: grain.clone(), old: Some(1), new: NewState::Version(2) };
    let row = ("saved".into(), RowChange::Append(name.to_string().into()));
    storage.commit(&Commit::new(Some(change), vec![row])).await?;
    assert_eq!(storage.load(&grain).await?, Some(record(2, b"x")));
    Ok(())
}

/// Saves new grains until one save succeeds, and returns how long that took.
pub(crate) async fn retry_until_saved(storage: &PostgresStorage, name: &str) -> Duration {
    let began = Instant::now();
    for number in 0.. {
        match save(storage, format!("{name}{number}")).await {
            Ok(()) => break,
            Err(error) => assert!(began.elapsed() < TIMEOUT, "{error}"),
        }
    }
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("direct", "").await;
    suite(Arc::new(PostgresStorage::connect(&url).await.unwrap())).await;
    check_commits(Arc::new(PostgresStorage::connect(&url).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_with_serializable_isolation() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("serial", "SET default_transaction_isolation = 'serializable'").await;
    suite(Arc::new(PostgresStorage::connect(&url).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_a_pooler() {
    let Some(server) = Server::shared().await else { return };
    server.create("pooled", "").await;
    let Some(pooler) = Pooler::start(&server, "pooled", 2).await else { return };
    let url = pooler.url("pooled");
    suite(Arc::new(PostgresStorage::connect(&url).await.unwrap())).await;
    let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(4).build().unwrap();
    let members = [PostgresStorage::connect(&url).await, PostgresStorage::with_pool(pool).await];
    let saves = members.into_iter().zip(["a", "b"]).flat_map(|(member, name)| {
        let member = member.unwrap();
        (0..200).map(move |number| (member.clone(), format!("{name}{number}")))
    });
    let saves: Vec<_> = saves.map(|(member, name)| tokio::spawn(async move { save(&member, name).await })).collect();
    for saved in saves {
        assert_eq!(saved.await.unwrap(), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_save_waits_for_a_connection() {
    let Some(server) = Server::shared().await else { return };
    // Together the members would open 60 connections.
    let url = server.create("few", "CONNECTION LIMIT 12").await;
    // Superusers are not limited.
    server
        .session("few")
        .await
        .batch_execute("CREATE ROLE member LOGIN; GRANT ALL ON SCHEMA public TO member")
        .await
        .unwrap();
    let url = url.replace("test@", "member@");
    let saves: Vec<_> = (0..6)
        .map(|member| {
            let url = url.clone();
            tokio::spawn(async move {
                let storage = PostgresStorage::connect(&url).await?;
                let saves = (0..200).map(|number| save(&storage, 1_000 * member + number));
                futures_util::future::try_join_all(saves).await
            })
        })
        .collect();
    for saved in saves {
        assert_eq!(saved.await.unwrap().map(|saved| saved.len()), Ok(200));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn locked_row_blocks_only_its_grain() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::builder(&server.create("locked", "").await).connections(2).connect().await.unwrap();
    let cluster = start(1, storage).await;
    let account = |name| AccountClient::new(cluster.member(0).context(), name).deadline(TIMEOUT);
    assert_eq!(account("alice").deposit(1).await, Ok(1));
    let other = server.session("locked").await;
    other.batch_execute("BEGIN; SELECT FROM gristmill_state WHERE identity = 'alice' FOR UPDATE").await.unwrap();
    // More failed saves than there are connections.
    let began = Instant::now();
    let mut aborted = 0;
    while aborted < 4 {
        match account("alice").deadline(Duration::from_millis(500)).deposit(1).await {
            Err(RequestError::Rejected(error)) if error.code == ErrorCode::Aborted => aborted += 1,
            // The save gives up only 50 ms before the deadline, which a busy machine can miss.
            Err(RequestError::DeadlineExceeded { .. }) => {
                assert!(began.elapsed() < TIMEOUT, "no save gives up in time")
            }
            outcome => panic!("{outcome:?}"),
        }
    }
    assert_eq!(account("bob").deposit(1).await, Ok(1));
    let alice = account("alice");
    let waits = tokio::spawn(async move { alice.deposit(1).await });
    assert_eq!(account("carol").deposit(1).await, Ok(1));
    other.batch_execute("COMMIT").await.unwrap();
    assert_eq!(waits.await.unwrap(), Ok(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_wait_for_a_locked_row_without_a_connection() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("locked_rows", "").await;
    let storage = PostgresStorage::builder(&url).connections(2).connect().await.unwrap();
    let set = |key: &'static str| Commit::new(None, vec![(key.into(), RowChange::Set("x".into()))]);
    assert_eq!(storage.commit(&set("locked")).await, Ok(()));
    let other = server.session("locked_rows").await;
    other.batch_execute("BEGIN; SELECT FROM gristmill_rows FOR UPDATE").await.unwrap();
    let locked = set("locked");
    let free = set("free");
    // A commit outside a grain gives up after 2 s, and the other commits may take longer on a busy machine. One that
    // blocked its connection would fail with `Failed` instead.
    let wait = async |_| loop {
        let began = Instant::now();
        match storage.commit(&locked).await {
            Err(StorageError::Unavailable(_)) if began.elapsed() > Duration::from_secs(1) => {}
            outcome => return outcome,
        }
    };
    let mut waiting = futures_util::future::join_all((0..10).map(wait));
    let others = async {
        for _ in 0..100 {
            assert_eq!(storage.commit(&free).await, Ok(()));
        }
    };
    tokio::select! {
        outcomes = &mut waiting => panic!("the commits did not wait for the lock: {outcomes:?}"),
        done = timeout(TIMEOUT, others) => done.expect("the waiting commits block the others"),
    }
    other.batch_execute("COMMIT").await.unwrap();
    assert_eq!(waiting.await, [const { Ok(()) }; 10]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_commit_reports_each_outcome() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("together", "").await;
    let storage = PostgresStorage::builder(&url).connections(1).connect().await.unwrap();
    let add = |key: u8| Commit::new(None, vec![(vec![key].into(), RowChange::Add(vec![key].into()))]);
    assert_eq!(storage.commit(&add(7)).await, Ok(()));
    let commits: Vec<_> = (0..250).map(add).collect();
    let outcomes = futures_util::future::join_all(commits.iter().map(|commit| storage.commit(commit))).await;
    for (key, outcome) in (0..).zip(outcomes) {
        assert_eq!(outcome, if key == 7 { Err(StorageError::StaleWriter) } else { Ok(()) }, "{key}");
    }
    let scans = (0..250).map(|key| {
        let storage = &storage;
        async move { storage.scan(&[key]..&[key + 2], Order::Ascending, usize::from(key % 3)).await.unwrap() }
    });
    for (key, rows) in (0..).zip(futures_util::future::join_all(scans).await) {
        let keys = (key..250).take(2).take(usize::from(key % 3));
        assert!(rows.iter().map(|(key, _)| key.to_vec()).eq(keys.map(|key| vec![key])), "{key}: {rows:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_owner_upgrades_an_old_database() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create("before", "").await;
    let grain = ClusterIdentity::new("account", "alice");
    let storage = PostgresStorage::connect(&url).await.unwrap();
    assert_eq!(storage.replace(&grain, None, Some(record(1, b"x"))).await, Ok(()));
    let old_layout = "DROP FUNCTION gristmill_commit_1; DROP TABLE gristmill_rows; DROP SEQUENCE gristmill_appended;
        CREATE ROLE guest LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO guest";
    server.session("before").await.batch_execute(old_layout).await.unwrap();
    let guest = PostgresStorage::connect(&url.replace("test@", "guest@")).await.unwrap();
    assert_eq!(guest.replace(&grain, Some(1), Some(record(2, b"y"))).await, Ok(()));
    assert_eq!(guest.commit(&Commit::default()).await, Err(StorageError::NoTurns));
    assert_eq!(guest.scan(b""..b"x", Order::Ascending, 1).await, Err(StorageError::NoTurns));
    states_and_reminders(Arc::new(guest)).await;
    let owner = PostgresStorage::connect(&url).await.unwrap();
    assert_eq!(owner.load(&grain).await, Ok(Some(record(2, b"y"))));
    save(&owner, "bob").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn timed_out_statement_is_cancelled() {
    let Some(server) = Server::shared().await else { return };
    let storage = PostgresStorage::connect(&server.create("hung", "").await).await.unwrap();
    let other = server.session("hung").await;
    other.batch_execute("BEGIN; LOCK TABLE gristmill_reminders").await.unwrap();
    let grain = ClusterIdentity::new("account", "alice");
    let saved = storage.replace_reminder(&grain, "pay", None, Some(reminder("pay", 1))).await;
    assert!(matches!(saved, Err(StorageError::Failed(_))), "{saved:?}");
    assert_eq!(storage.load(&grain).await, Ok(None), "other tables are not blocked");
    let waiting = "SELECT FROM pg_stat_activity WHERE datname = 'hung' AND wait_event_type = 'Lock'";
    let began = Instant::now();
    while !other.query(waiting, &[]).await.unwrap().is_empty() {
        assert!(began.elapsed() < TIMEOUT, "the statement still waits for the lock");
        sleep(Duration::from_millis(10)).await;
    }
    other.batch_execute("COMMIT").await.unwrap();
    assert_eq!(storage.reminders(&grain).await, Ok(vec![]), "the statement was cancelled");
}

fn address(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port)
}

/// Creates a database, and returns its URL through the proxy.
async fn create_behind(proxy: &Proxy, server: &Server, name: &str) -> String {
    server.create(name, "").await.replace(&address(server), proxy.address())
}

/// On a signal, the proxy blackholes its existing connections; new ones still work.
fn load_balancer(server: &Server) -> (Proxy, watch::Sender<()>) {
    let (silence, listens) = watch::channel(());
    let proxy = Proxy::start(&address(server), move |incoming| {
        let mut silence = listens.clone();
        silence.mark_unchanged();
        async move {
            let (mut client, mut server) = incoming.connect().await?;
            tokio::select! {
                // A reply that arrives after the signal must not be forwarded.
                biased;
                _ = silence.changed() => drop(server),
                _ = copy_bidirectional(&mut client, &mut server) => return Ok(()),
            }
            copy(&mut client, &mut sink()).await.map(drop)
        }
    });
    (proxy, silence)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn saves_resume_after_busy_connections_are_blackholed() {
    let Some(server) = Server::shared().await else { return };
    let (proxy, silence) = load_balancer(&server);
    let url = create_behind(&proxy, &server, "all_silent").await;
    let storage = PostgresStorage::builder(&url).connections(3).connect().await.unwrap();
    let other = server.session("all_silent").await;
    other.batch_execute("BEGIN; LOCK TABLE gristmill_reminders").await.unwrap();
    let grain = ClusterIdentity::new("account", "alice");
    let write = |method| storage.replace_reminder(&grain, method, None, Some(reminder(method, 1)));
    let cut = async {
        let waiting = "SELECT FROM pg_locks WHERE relation = 'gristmill_reminders'::regclass AND NOT granted";
        let began = Instant::now();
        while other.query(waiting, &[]).await.unwrap().len() < 3 {
            assert!(began.elapsed() < TIMEOUT, "the three statements never wait together");
            sleep(Duration::from_millis(10)).await;
        }
        silence.send(()).unwrap();
        other.batch_execute("COMMIT").await.unwrap();
    };
    let (one, two, _, ()) = tokio::join!(write("one"), write("two"), storage.reminders(&grain), cut);
    assert!(matches!((&one, &two), (Err(StorageError::Failed(_)), Err(StorageError::Failed(_)))), "{one:?} {two:?}");
    retry_until_saved(&storage, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn saves_resume_after_idle_connections_are_blackholed() {
    let Some(server) = Server::shared().await else { return };
    let (proxy, silence) = load_balancer(&server);
    let url = create_behind(&proxy, &server, "balanced").await;
    let storage = PostgresStorage::connect(&url).await.unwrap();
    let saves = (0..20).map(|number| save(&storage, number));
    futures_util::future::try_join_all(saves).await.unwrap();
    silence.send(()).unwrap();
    // All connections are blackholed. The first statement that times out closes the idle ones, too.
    let took = retry_until_saved(&storage, "a").await;
    println!("saved after {took:?}");
    assert_eq!(save(&storage, "b").await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn saves_resume_after_a_partly_sent_statement() {
    const LAST: u8 = 0xfe;
    let Some(server) = Server::shared().await else { return };
    let proxy = Proxy::start(&address(&server), async |incoming| {
        let (client, server) = incoming.connect().await?;
        let (mut answers, mut server) = server.into_split();
        let (mut requests, mut client) = client.into_split();
        tokio::spawn(async move { copy(&mut answers, &mut client).await });
        let mut buffer = vec![0; 65_536];
        while let Ok(read @ 1..) = requests.read(&mut buffer).await {
            let cut = buffer[..read].windows(16).position(|bytes| bytes == [LAST; 16]);
            drop(server.write_all(&buffer[..cut.unwrap_or(read)]).await);
            if cut.is_some() {
                // The server receives nothing more, not even the close of the connection.
                std::future::pending::<()>().await;
            }
        }
        Ok(())
    });
    let url = create_behind(&proxy, &server, "half_sent").await + "?sslmode=disable";
    let storage = PostgresStorage::builder(&url).connections(2).connect().await.unwrap();
    let saved = storage.replace(&ClusterIdentity::new("account", "cut"), None, Some(record(1, &[LAST; 100]))).await;
    assert!(matches!(saved, Err(StorageError::Failed(_))), "{saved:?}");
    retry_until_saved(&storage, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_save_without_a_caller_outlasts_a_failover() {
    let Some(server) = Server::shared().await else { return };
    let public = format!("127.0.0.1:{}", free_port());
    let proxy = Proxy::start_at(&public, &address(&server), forward);
    let url = create_behind(&proxy, &server, "away").await;
    let cluster = start(1, PostgresStorage::connect(&url).await.unwrap()).await;
    let account = AccountClient::new(cluster.member(0).context(), "alice").deadline(TIMEOUT);
    assert_eq!(account.deposit(1).await, Ok(1));
    proxy.stop().await;
    // A connection that was idle for a second is checked first, so the save is not sent on a closed one.
    sleep(Duration::from_secs(1)).await;
    account.give(1).await.unwrap();
    sleep(Duration::from_secs(4)).await;
    let _proxy = Proxy::start_at(&public, &address(&server), forward);
    assert_eq!(account.balance().await, Ok(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writable_host_is_found() {
    let (Some(one), Some(other)) = (Server::start("one").await, Server::start("other").await) else { return };
    drop(PostgresStorage::connect(&other.url("postgres")).await.unwrap());
    let url = format!("postgres://test@127.0.0.1:{},127.0.0.1:{}/postgres", one.port, other.port);
    let storage = PostgresStorage::connect(&url).await.unwrap();
    save(&storage, "a").await.unwrap();
    let become_read_only =
        async |server: &Server, value| server.configure("default_transaction_read_only", value).await;
    become_read_only(&one, "on").await;
    retry_until_saved(&storage, "b").await;
    become_read_only(&other, "on").await;
    become_read_only(&one, "off").await;
    retry_until_saved(&storage, "c").await;
    let held = one.session("postgres").await.query("SELECT FROM gristmill_state WHERE identity LIKE 'c%'", &[]).await;
    assert_eq!(held.unwrap().len(), 1);
    // The first host is gone.
    become_read_only(&other, "off").await;
    drop(one);
    retry_until_saved(&storage, "d").await;
    assert!(PostgresStorage::connect(&url).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_encrypted() {
    let Some(server) = Server::shared().await else { return };
    let url = server.create(ENCRYPTED, "").await.replace("127.0.0.1", "localhost");
    assert!(PostgresStorage::connect(&url).await.is_ok());
    let certificate = server.folder.0.join("data/server.crt");
    let certificate = certificate.to_str().unwrap().replace('/', "%2F");
    for accepted in ["require", "prefer", &format!("verify-full&sslrootcert={certificate}")] {
        let storage = PostgresStorage::connect(&format!("{url}?sslmode={accepted}")).await.unwrap();
        save(&storage, accepted).await.unwrap();
    }
    server.session("postgres").await.batch_execute("CREATE ROLE secret LOGIN PASSWORD 'word'").await.unwrap();
    let bound = url.replace("test@", "secret:word@") + "?sslmode=require&channel_binding=require";
    assert!(PostgresStorage::connect(&bound).await.is_ok());
    let address = url.replace("localhost", "127.0.0.1");
    let by_address = |mode| format!("{address}?sslmode={mode}&sslrootcert={certificate}");
    assert!(PostgresStorage::connect(&by_address("verify-ca")).await.is_ok());
    for (refused, why) in [
        (by_address("verify-full"), "not valid for name"),
        (format!("{url}?sslmode=verify-full"), "goes into sslrootcert"),
        (format!("{url}?sslmode=disable"), "no encryption"),
        (format!("{url}?sslrootcert=missing&sslmode=verify-ca"), "missing"),
    ] {
        let error = PostgresStorage::connect(&refused).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}
