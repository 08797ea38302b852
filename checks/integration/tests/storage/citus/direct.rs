//! Connections to the workers, on the stand-in. Its worker is the same server again, behind a relay.

use std::sync::Mutex;

use futures_util::future::join_all;
use gristmill_support::proxy::{Incoming, Proxy};
use gristmill_support::standby;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::TcpStream;

use super::*;

/// A function that does not return while `hung` has a row, even if it is cancelled.
const HANG: &str = "CREATE TABLE hung (); INSERT INTO hung DEFAULT VALUES;
    CREATE FUNCTION hang() RETURNS VOID LANGUAGE plpgsql AS $$ BEGIN
        WHILE EXISTS (SELECT FROM hung) LOOP
            BEGIN PERFORM pg_sleep(0.15); EXCEPTION WHEN query_canceled THEN END;
        END LOOP;
    END $$";

const HANGING: &str = "pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";

/// Forwards connections to a server until it is dropped, and records their requests.
struct Relay {
    proxy: Proxy,
    requests: Arc<Mutex<Vec<u8>>>,
}

impl Relay {
    fn to(server: &str) -> Self {
        let requests = Arc::<Mutex<Vec<u8>>>::default();
        let recorded = Arc::clone(&requests);
        Self { proxy: Proxy::start(server, move |incoming| forward(incoming, Arc::clone(&recorded))), requests }
    }

    /// Makes a relay the worker of the stand-in.
    async fn as_worker(target: &Target) -> Self {
        let relay = Self::to(target.address());
        target.set_stand_in_address(relay.proxy.address()).await;
        relay
    }

    fn has_seen(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.requests.lock().unwrap()).contains(text)
    }
}

async fn forward(incoming: Incoming, requests: Arc<Mutex<Vec<u8>>>) -> std::io::Result<()> {
    let (mut client, mut server) = incoming.connect().await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let record = async {
        let mut request = Vec::with_capacity(1 << 16);
        while from_client.read_buf(&mut request).await? > 0 {
            requests.lock().unwrap().extend(&request);
            to_server.write_all(&request).await?;
            request.clear();
        }
        Ok(())
    };
    tokio::select! {
        ended = record => ended,
        ended = copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

async fn connect(url: &str) -> PostgresStorage {
    PostgresStorage::builder(url).citus_direct().connect().await.unwrap().without_durability_warnings()
}

async fn warnings(storage: &PostgresStorage) -> String {
    storage.check_configuration().await.unwrap().concat()
}

/// Stores and loads a new grain, and returns its name, by which a relay recognises the requests.
async fn use_new_grain(storage: &PostgresStorage) -> String {
    let grain = account(rand::random::<u32>() as usize | 1 << 31);
    storage.commit(&Commit::new(create(&grain), Vec::new())).await.unwrap();
    assert_eq!(storage.load(&grain).await, Ok(Some(record(1, b"new"))));
    grain.identity
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn direct_connections_pass_the_suite() {
    let Some(target) = stand_in("direct_suite").await else { return };
    let worker = Relay::as_worker(&target).await;
    suite(Arc::new(connect(&target.url).await)).await;
    assert!(worker.has_seen("UPDATE gristmill_state"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn given_workers_pass_the_suite() {
    let Some(target) = Target::given_citus().await else { return };
    let storage = connect(&target.url).await;
    let warnings = warnings(&storage).await;
    assert!(!warnings.contains("go through the coordinator"), "{warnings}");
    suite(Arc::new(storage)).await;
    target.remove().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numbers_and_sql_go_to_the_coordinator() {
    let Some(target) = stand_in("direct_routes").await else { return };
    let worker = Relay::as_worker(&target).await;
    let coordinator = Relay::to(target.address());
    let storage = connect(&target.url_at(coordinator.proxy.address())).await;
    assert_eq!(warnings(&storage).await, "");
    let goes_to = |text: &str| [&coordinator, &worker].map(|server| server.has_seen(text));

    assert_eq!(goes_to(&use_new_grain(&storage).await), [false, true]);
    let receiver = ClusterIdentity::new("account", "receiver");
    storage.commit(&Commit::new(create(&account(0)), vec![send(&receiver, "a call")])).await.unwrap();
    assert_eq!(values(&storage, Table::Inbox.of_grain(&receiver)).await, Ok(vec!["a call".into()]));
    assert_eq!(goes_to("receiver"), [false, true]);
    assert_eq!(goes_to("nextval"), [true, false]);
    storage.scan_index(&IndexScan::Answers { slot: 0, times: 0..1, limit: 1 }).await.unwrap();
    assert_eq!(goes_to("SELECT key, substr(value, 1, 7)"), [false, true]);

    // The application's ordinary tables exist only on the coordinator.
    storage.commit(&with_sql(Commit::new(update(&account(0)), Vec::new()), [Sql::new("SELECT 'turn'")])).await.unwrap();
    storage.select(&Sql::new("SELECT 'query'")).await.unwrap();
    assert_eq!([goes_to("'turn'"), goes_to("'query'")], [[true, false]; 2]);
}

/// Citus forwards such a request as a whole, and each worker would log a warning for the `BEGIN`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_settings_have_a_request_of_their_own() {
    let Some(target) = stand_in("citus_forwarded").await else { return };
    let coordinator = Relay::to(target.address());
    let url = target.url_at(coordinator.proxy.address());
    let storage = PostgresStorage::builder(&url).citus().connect().await.unwrap();
    use_new_grain(&storage).await;
    let requests = String::from_utf8_lossy(&coordinator.requests.lock().unwrap()).into_owned();
    let forwarded = requests.split('\0').filter(|request| request.contains("propagate_set_commands"));
    assert_eq!(Vec::from_iter(forwarded.map(|request| request.contains("BEGIN"))), [false; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfit_worker_is_reported_and_bypassed() {
    let Some(target) = stand_in("direct_unfit").await else { return };
    let Some(other) = Server::start("direct_other").await else { return };
    other.create("direct_unfit", "").await;
    let admin = target.session().await;
    let coordinator = Relay::to(target.address());
    let is_bypassed = async |worker: &Relay, why: &str| {
        let storage = connect(&target.url_at(coordinator.proxy.address())).await;
        let warning = warnings(&storage).await;
        assert!(warning.contains(worker.proxy.address()) && warning.contains(why), "{warning}");
        let grain = use_new_grain(&storage).await;
        assert!(coordinator.has_seen(&grain) && !worker.has_seen(&grain));
    };

    let stranger = Relay::to(&format!("127.0.0.1:{}", other.port));
    target.set_stand_in_address(stranger.proxy.address()).await;
    is_bypassed(&stranger, "another server").await;
    drop(other);
    is_bypassed(&stranger, "firewall").await;

    let worker = Relay::as_worker(&target).await;
    admin.batch_execute("UPDATE pg_dist_node SET metadatasynced = FALSE").await.unwrap();
    is_bypassed(&worker, "not in sync").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_continues_when_only_the_worker_is_unreachable() {
    let Some(target) = stand_in("direct_lost").await else { return };
    let worker = Relay::as_worker(&target).await;
    let storage = connect(&target.url).await;
    assert!(worker.has_seen(&use_new_grain(&storage).await));
    let address = worker.proxy.address().to_owned();
    drop(worker);
    eventually("the relay has closed", async || TcpStream::connect(&address).await.is_err()).await;
    // A commit on a connection that has just closed would have an unknown outcome.
    assert_eq!(storage.load(&account(0)).await, Ok(None));
    use_new_grain(&storage).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_worker_rejects_goes_to_the_coordinator() {
    const REJECT: &str = "CREATE FUNCTION reject() RETURNS TRIGGER LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('attempts') = 1 THEN RAISE undefined_table; END IF;
            RETURN NEW;
        END $$;
        CREATE SEQUENCE attempts;
        CREATE TRIGGER reject BEFORE INSERT ON gristmill_state FOR EACH ROW EXECUTE FUNCTION reject()";
    let Some(target) = stand_in("direct_rejected").await else { return };
    let worker = Relay::as_worker(&target).await;
    let coordinator = Relay::to(target.address());
    let storage = connect(&target.url_at(coordinator.proxy.address())).await;
    storage.execute_batch(REJECT).await.unwrap();
    let grain = use_new_grain(&storage).await;
    assert!(worker.has_seen(&grain) && coordinator.has_seen(&grain));
}

/// That is how a worker looks whose connections all wait for another one that hangs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn commits_leave_a_worker_whose_connections_are_stuck() {
    const TRIGGER: &str = "CREATE FUNCTION stick() RETURNS TRIGGER LANGUAGE plpgsql
            AS $$ BEGIN PERFORM hang(); RETURN NEW; END $$;
        CREATE TRIGGER stick BEFORE INSERT ON gristmill_state FOR EACH ROW WHEN (length(NEW.identity) = 1)
            EXECUTE FUNCTION stick()";
    let Some(target) = stand_in("direct_stuck").await else { return };
    let worker = Relay::as_worker(&target).await;
    let storage = connect(&target.url).await;
    storage.execute_batch(&format!("{HANG}; {TRIGGER}")).await.unwrap();
    let admin = target.session().await;
    let stuck = [0, 1].map(|number| Commit::new(create(&account(number)), Vec::new()));
    let others = async {
        eventually("both commits hang", async || standby::count(&admin, HANGING).await == 2).await;
        let grain = account(1_000);
        let outcome = patiently(storage.commit(&Commit::new(create(&grain), vec![send(&grain, "bypass")]))).await;
        admin.batch_execute("DELETE FROM hung").await.unwrap();
        outcome
    };
    let (_, _, outcome) = tokio::join!(storage.commit(&stuck[0]), storage.commit(&stuck[1]), others);
    assert_eq!((outcome, worker.has_seen("bypass")), (Ok(()), false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_sql_leaves_a_connection_for_numbers() {
    let Some(target) = stand_in("direct_slow").await else { return };
    let _worker = Relay::as_worker(&target).await;
    let storage = PostgresStorage::builder(&target.url).citus_direct().connections(4).connect().await.unwrap();
    let admin = target.session().await;
    let call = Commit::new(None, vec![send(&account(0), "call")]);
    storage.commit(&call).await.unwrap();

    storage.execute_batch(HANG).await.unwrap();
    let storage = storage.without_shared_transactions();
    let slow = with_sql(Commit::default(), [Sql::new("SELECT hang()")]);
    let meanwhile = async {
        eventually("the statements run", async || standby::count(&admin, HANGING).await >= 2).await;
        let outcome = storage.commit(&call).await;
        admin.batch_execute("DELETE FROM hung").await.unwrap();
        outcome
    };
    let (_, outcome) = tokio::join!(join_all((0..10).map(|_| storage.commit(&slow))), meanwhile);
    assert_eq!(outcome, Ok(()));
}

/// A server that was replaced keeps its metadata, and would continue to serve its old shards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn member_follows_a_worker_to_its_new_address() {
    let Some(target) = stand_in("direct_replaced").await else { return };
    let old = Relay::as_worker(&target).await;
    let storage = connect(&target.url).await;
    assert!(old.has_seen(&use_new_grain(&storage).await));
    let new = Relay::as_worker(&target).await;
    eventually("the new address is used", async || new.has_seen(&use_new_grain(&storage).await)).await;
    assert!(!old.has_seen(&use_new_grain(&storage).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn worker_that_the_coordinator_does_not_confirm_expires() {
    let Some(target) = stand_in("direct_expired").await else { return };
    let worker = Relay::as_worker(&target).await;
    let storage = connect(&target.url).await;
    assert!(worker.has_seen(&use_new_grain(&storage).await));
    target.session().await.batch_execute("ALTER TABLE pg_dist_node DROP metadatasynced").await.unwrap();
    eventually("the worker is not used", async || !worker.has_seen(&use_new_grain(&storage).await)).await;
    eventually("that is reported", async || warnings(&storage).await.contains("has not listed its workers")).await;
}
