//! Transactional turns on PostgreSQL, compared with plain `tokio-postgres` code: alternately, through the same
//! PgBouncer, and with the same number of connections. Needs both programs, as Debian installs them.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, missing_docs)] // a benchmark reports by failing

#[path = "../../testkit/tests/storage/folder.rs"]
mod folder;
#[path = "../../testkit/tests/storage/postgres.rs"]
#[allow(dead_code)] // the tests use more of it
mod postgres;

use std::io::{Read, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use deadpool_postgres::tokio_postgres::NoTls;
use deadpool_postgres::tokio_postgres::types::{ToSql, Type};
use deadpool_postgres::{Manager, Pool};
use gristmill::{
    Cluster, ClusterActor, ClusterConfig, ClusterContext, GrainContext, GrainError, GrainStorage, Order,
    PostgresStorage, State, Turn,
};
use gristmill_benches::{repetitions, report, resident, run, wanted};
use tokio::time::sleep;

use crate::folder::Folder;
use crate::postgres::{Pooler, Server};

/// The pool size of each side.
const CONNECTIONS: usize = 10;

/// The number of accounts, which are named by number.
const ACCOUNTS: u64 = 5_000;

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[gristmill::grain]
trait Account {
    async fn deposit(&mut self, cents: i64, turn: &Turn) -> Result<i64, GrainError>;
    /// Pays a cent to another account.
    async fn pay(&mut self, to: String, turn: &Turn) -> Result<i64, GrainError>;
    /// Makes 1,000 such payments.
    async fn pour(&mut self, to: String, turn: &Turn) -> Result<(), GrainError>;
}

#[derive(Default)]
struct Ledger(State<Balance>);

impl Account for Ledger {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0 = State::load(context).await?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64, _: &Turn) -> Result<i64, GrainError> {
        self.0.save(|balance| balance.cents += cents).await?;
        Ok(self.0.cents)
    }

    async fn pay(&mut self, to: String, turn: &Turn) -> Result<i64, GrainError> {
        self.0.save(|balance| balance.cents -= 1).await?;
        turn.send(AccountClient::new(turn.cluster(), to).deposit(1));
        Ok(self.0.cents)
    }

    async fn pour(&mut self, to: String, turn: &Turn) -> Result<(), GrainError> {
        for _ in 0..1_000 {
            turn.send(AccountClient::new(turn.cluster(), &*to).deposit(1));
        }
        Ok(())
    }
}

/// Grains and plain code, each with its accounts.
struct Sides {
    storage: PostgresStorage,
    context: ClusterContext,
    _cluster: Cluster,
    pool: Pool,
}

impl Sides {
    async fn start(url: &str) -> Arc<Self> {
        // Without TLS, as the baseline.
        let url = &format!("{url}?sslmode=disable");
        let storage = PostgresStorage::builder(url).connections(CONNECTIONS).connect().await.unwrap();
        let config = ClusterConfig::builder("bench").storage(storage.clone()).kind(Ledger::kind(Ledger::default));
        let (cluster, context) = ClusterActor::start_member(config.build().unwrap()).await.unwrap();
        let pool = Pool::builder(Manager::new(url.parse().unwrap(), NoTls)).max_size(CONNECTIONS).build().unwrap();
        let tables = format!(
            "CREATE TABLE IF NOT EXISTS payments (key TEXT PRIMARY KEY, cents BIGINT NOT NULL);
            CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, cents BIGINT NOT NULL);
            INSERT INTO accounts SELECT number, 0 FROM generate_series(0, {ACCOUNTS}) number"
        );
        pool.get().await.unwrap().batch_execute(&tables).await.unwrap();
        Arc::new(Self { storage, context, _cluster: cluster, pool })
    }

    fn account(&self, name: u64) -> AccountClient {
        AccountClient::new(&self.context, name.to_string()).deadline(Duration::from_secs(60))
    }
}

/// Makes `calls` calls with `callers` in flight, and returns the seconds until all their effects are committed.
async fn seconds<F>(sides: &Arc<Sides>, calls: u64, callers: u64, call: fn(Arc<Sides>, u64) -> F) -> f64
where
    F: Future<Output = ()> + Send + 'static,
{
    /// Gives each call a unique number.
    static NUMBERS: AtomicU64 = AtomicU64::new(0);
    let (began, first) = (Instant::now(), NUMBERS.fetch_add(calls, Ordering::Relaxed));
    let callers: Vec<_> = (0..callers)
        .map(|caller| {
            let sides = Arc::clone(sides);
            tokio::spawn(async move {
                for number in (first + caller..first + calls).step_by(callers as usize) {
                    call(Arc::clone(&sides), number).await;
                }
            })
        })
        .collect();
    for caller in callers {
        caller.await.unwrap();
    }
    while !sides.storage.scan(b"Q"..b"R", Order::Ascending, 1).await.unwrap().is_empty() {
        sleep(Duration::from_millis(1)).await;
    }
    began.elapsed().as_secs_f64()
}

/// Returns the paying and the receiving account.
const fn accounts(number: u64) -> (u64, u64) {
    let from = number % ACCOUNTS;
    (from, (from + 1 + number / ACCOUNTS % 7) % ACCOUNTS)
}

async fn pay(sides: Arc<Sides>, number: u64) {
    let (from, to) = accounts(number);
    sides.account(from).once(number.to_string()).pay(to.to_string()).await.unwrap();
}

async fn pay_one(sides: Arc<Sides>, number: u64) {
    sides.account(1 + number % (ACCOUNTS - 1)).once(number.to_string()).pay("0".into()).await.unwrap();
}

async fn pour(sides: Arc<Sides>, number: u64) {
    sides.account(1 + number % (ACCOUNTS - 1)).pour("0".into()).await.unwrap();
}

async fn save(sides: Arc<Sides>, number: u64) {
    sides.account(number % ACCOUNTS).deposit(1).await.unwrap();
}

async fn save_one(sides: Arc<Sides>, _: u64) {
    sides.account(0).deposit(1).await.unwrap();
}

async fn plainly_pay(sides: Arc<Sides>, number: u64) {
    let (from, to) = accounts(number);
    transfer(&sides, number, from, to).await;
}

async fn plainly_pay_one(sides: Arc<Sides>, number: u64) {
    transfer(&sides, number, 1 + number % (ACCOUNTS - 1), 0).await;
}

async fn transfer(sides: &Sides, key: u64, from: u64, to: u64) {
    let mut client = sides.pool.get().await.unwrap();
    let transaction = client.transaction().await.unwrap();
    let key = key.to_string();
    let pay = "INSERT INTO payments VALUES ($1, 1) ON CONFLICT DO NOTHING";
    assert_eq!(transaction.execute_typed(pay, &[(&key, Type::TEXT)]).await.unwrap(), 1);
    // Lock in a fixed order, or two transfers could deadlock.
    let mut changes = [(from, -1_i64), (to, 1)];
    changes.sort_unstable();
    for (name, cents) in changes {
        let (name, change) = (name.to_string(), "UPDATE accounts SET cents = cents + $2 WHERE name = $1");
        let values: [(&(dyn ToSql + Sync), Type); 2] = [(&name, Type::TEXT), (&cents, Type::INT8)];
        assert_eq!(transaction.execute_typed(change, &values).await.unwrap(), 1);
    }
    transaction.commit().await.unwrap();
}

async fn plainly_save(sides: Arc<Sides>, number: u64) {
    let (client, name) = (sides.pool.get().await.unwrap(), (number % ACCOUNTS).to_string());
    let change = "UPDATE accounts SET cents = cents + 1 WHERE name = $1";
    assert_eq!(client.execute_typed(change, &[(&name, Type::TEXT)]).await.unwrap(), 1);
}

/// The number of calls, their concurrency, and the function that makes one.
type Calls<F> = (u64, u64, fn(Arc<Sides>, u64) -> F);

/// Measures both sides alternately.
async fn compare<F, G>(
    sides: &Arc<Sides>,
    case: &str,
    (calls, callers, call): Calls<F>,
    (plain_calls, plain_callers, plain_call): Calls<G>,
) where
    F: Future<Output = ()> + Send + 'static,
    G: Future<Output = ()> + Send + 'static,
{
    if !wanted(case) {
        return;
    }
    let (mut turns, mut plain) = (Vec::new(), Vec::new());
    for _ in 0..repetitions() {
        turns.push(calls as f64 / seconds(sides, calls, callers, call).await);
        plain.push(plain_calls as f64 / seconds(sides, plain_calls, plain_callers, plain_call).await);
    }
    let ratios = turns.iter().zip(&plain).map(|(turns, plain)| turns / plain).collect();
    report(case, "turns", "op/s", turns);
    report(case, "plain", "op/s", plain);
    report(case, "turns relative to plain", "times", ratios);
}

/// Sends 100,000 durable calls to one account.
async fn queue(sides: &Arc<Sides>) {
    let case = "100000 durable calls to one grain";
    if !wanted(case) {
        return;
    }
    let (mut times, mut memory) = (Vec::new(), Vec::new());
    for _ in 0..repetitions() {
        let before = resident();
        let (mut highest, mut handled) = (before, pin!(seconds(sides, 100, 10, pour)));
        times.push(loop {
            tokio::select! {
                seconds = &mut handled => break seconds,
                () = sleep(Duration::from_millis(20)) => highest = highest.max(resident()),
            }
        });
        memory.push((highest - before) / 1e6);
    }
    report(case, "until all are handled", "s", times);
    report(case, "memory", "MB", memory);
}

/// Starts a proxy to `port` that delays responses by 2 ms, and returns its port.
fn delaying_proxy(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming() {
            let (Ok(mut client), Ok(mut server)) = (client, TcpStream::connect(("127.0.0.1", port))) else { continue };
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            [&from, &to].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            thread::spawn(move || {
                drop(copy(&mut from, &mut to));
                drop(to.shutdown(Shutdown::Write));
            });
            thread::spawn(move || {
                let mut bytes = [0; 65_536];
                while let Ok(length @ 1..) = server.read(&mut bytes) {
                    thread::sleep(Duration::from_millis(2));
                    if client.write_all(&bytes[..length]).is_err() {
                        break;
                    }
                }
                drop(client.shutdown(Shutdown::Both));
            });
        }
    });
    own
}

fn main() {
    run(async {
        let Some(server) = Server::start("bench").await else { return };
        for database in ["near", "far"] {
            server.create(database, "").await;
        }
        let Some(pooler) = Pooler::start(&server, "near", CONNECTIONS).await else { return };
        let near = Sides::start(&pooler.url("near")).await;
        seconds(&near, ACCOUNTS, 100, save).await;
        compare(&near, "transfers between 5000 accounts", (5_000, 100, pay), (5_000, 100, plainly_pay)).await;
        compare(&near, "transfers to one account", (5_000, 100, pay_one), (1_000, 100, plainly_pay_one)).await;
        compare(&near, "saves of 5000 grains", (5_000, 5_000, save), (5_000, 5_000, plainly_save)).await;
        queue(&near).await;
        let far = pooler.url("far").replace(&pooler.port.to_string(), &delaying_proxy(pooler.port).to_string());
        let far = Sides::start(&far).await;
        compare(&far, "saves of one grain, 2 ms away", (50_000, 1_000, save_one), (300, 1, plainly_save)).await;
    });
}
