//! A bank whose members are killed while money moves. No cent is lost, and none is booked twice.
//!
//! Three processes store their accounts in one SQLite file. The member that hosts the most accounts is killed ten
//! times, then a rolling restart replaces each member, and finally all are killed. Clients retry payments with an
//! idempotency key, and send some of them twice on purpose:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example bank
//! 20 accounts with 1000 cents each, and a closed one
//! killed the members that hosted 8, 9, 10, 8, 12, 7, 8, 8, 11, 9 accounts
//! replaced each member
//! killed all members
//! 2344 payments: 1640 made, 78 of them refunded; 704 declined; 710 sent twice
//! ok: bank
//! ```
//!
//! `cargo test --workspace --test simulated_examples bank` runs `simulation.rs`, which crashes a simulated cluster at
//! every commit.

mod accounts;
#[path = "../support/members.rs"]
mod members;

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gristmill::membership::{Member, Topology};
use gristmill::storage::SqliteStorage;
use gristmill::{CallError, ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::accounts::{Account, AccountClient, Declined};
use crate::members::{TIMEOUT, ports, wait_for_members};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const ACCOUNTS: u64 = 20;
const OPENING: u64 = 1_000;
const PAYMENT: u64 = 400;
const CALLERS: u64 = 10;
const KILLS: usize = 10;

/// The account that refuses deposits.
const CLOSED: &str = "closed";

/// Payments that have been answered.
static DONE: AtomicU64 = AtomicU64::new(0);
/// Payments that were sent again after they had been answered.
static AGAIN: AtomicU64 = AtomicU64::new(0);
/// The callers stop when this is cleared.
static OPEN: AtomicBool = AtomicBool::new(true);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [file, listen, seeds] => member(file, listen, seeds).await,
        _ => bank().await,
    }
}

/// Runs until it is killed, or its stdin is closed.
async fn member(file: &str, listen: &str, seeds: &str) -> Result<(), Failure> {
    let config = ClusterConfig::builder("bank")
        .listen(listen)
        .seeds(seeds.split(','))
        .storage(SqliteStorage::open(file)?)
        .kind(Kind::of::<Account>());
    let (cluster, _context) = ClusterActor::start_member(config.build()?).await?;
    // Nothing is written to stdin, so this returns when it is closed.
    drop(tokio::io::stdin().read_u8().await);
    Ok(cluster.shutdown(Shutdown::graceful(TIMEOUT)).await?)
}

async fn bank() -> Result<(), Failure> {
    let folder = std::env::temp_dir().join(format!("gristmill-bank-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    let seeds = ports()?.map(|port| format!("127.0.0.1:{port}"));
    let start = |listen: &str| -> Result<Child, Failure> {
        let mut member = Command::new(std::env::current_exe()?);
        member.arg(folder.join("bank.sqlite")).args([listen, &seeds.join(",")]).stdin(Stdio::piped());
        Ok(member.kill_on_drop(true).spawn()?)
    };
    let mut members = seeds.iter().map(|listen| start(listen)).collect::<Result<Vec<_>, _>>()?;
    let config = ClusterConfig::builder("bank").seeds(seeds.iter().map(String::as_str)).build()?;
    let (cluster, context) = ClusterActor::start_client(config).await?;
    wait_for_members(&context, 3).await?;
    for account in 0..ACCOUNTS {
        AccountClient::new(&context, account.to_string()).deposit(OPENING).once("opening").deadline(TIMEOUT).await?;
    }
    AccountClient::new(&context, CLOSED).close().deadline(TIMEOUT).await?;
    println!("{ACCOUNTS} accounts with {OPENING} cents each, and a closed one");

    let callers: Vec<_> = (0..CALLERS).map(|caller| tokio::spawn(pay(context.clone(), caller))).collect();
    let accounts = |member: &str| {
        let owners = (0..ACCOUNTS).filter_map(|account| context.owner(("account", account.to_string())));
        owners.filter(|owner| owner.address.as_str() == member).count()
    };
    let mut hosted = Vec::new();
    for _ in 0..KILLS {
        let busiest = members.iter_mut().zip(&seeds).map(|(member, listen)| (accounts(listen), member, listen));
        let (count, member, listen) = busiest.max_by_key(|(count, ..)| *count).ok_or("no member")?;
        hosted.push(count.to_string());
        let killed = context.topology();
        member.kill().await?;
        *member = start(listen)?;
        wait_for_replacement(&context, &killed, listen).await?;
        more_payments().await?;
    }
    println!("killed the members that hosted {} accounts", hosted.join(", "));
    for (member, listen) in members.iter_mut().zip(&seeds) {
        let replaced = context.topology();
        drop(member.stdin.take());
        assert!(member.wait().await?.success());
        *member = start(listen)?;
        wait_for_replacement(&context, &replaced, listen).await?;
        more_payments().await?;
    }
    println!("replaced each member");
    for member in &mut members {
        member.kill().await?;
    }
    println!("killed all members");
    for (member, listen) in members.iter_mut().zip(&seeds) {
        *member = start(listen)?;
    }
    more_payments().await?;
    OPEN.store(false, Ordering::Relaxed);

    // The expected balances, if each acknowledged payment was applied exactly once.
    // They are signed, because the payments are not added up in the order in which they were made.
    let mut expected: BTreeMap<_, _> =
        (0..ACCOUNTS).map(|account| (account.to_string(), i128::from(OPENING))).collect();
    let mut made = 0;
    let mut refunded = 0;
    for caller in callers {
        for (from, to) in caller.await?? {
            made += 1;
            if to == CLOSED {
                refunded += 1;
                continue;
            }
            *expected.entry(from).or_default() -= i128::from(PAYMENT);
            *expected.entry(to).or_default() += i128::from(PAYMENT);
        }
    }
    let [all, again] = [&DONE, &AGAIN].map(|count| count.load(Ordering::Relaxed));
    let declined = all - made;
    println!("{all} payments: {made} made, {refunded} of them refunded; {declined} declined; {again} sent twice");
    audit(&context, &expected).await?;
    cluster.shutdown(Shutdown::immediate()).await?;
    drop(members);
    std::fs::remove_dir_all(folder)?;
    println!("ok: bank");
    Ok(())
}

/// Waits until the transfers in flight have completed and each account has its expected balance.
async fn audit(context: &ClusterContext, expected: &BTreeMap<String, i128>) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let mut balances = BTreeMap::new();
        for account in expected.keys() {
            let balance = AccountClient::new(context, account).balance().deadline(TIMEOUT).await?;
            balances.insert(account.clone(), i128::from(balance));
        }
        if balances == *expected {
            return Ok(());
        }
        let sum = balances.values().sum::<i128>();
        let all = expected.values().sum::<i128>();
        if sum > all || started.elapsed() > TIMEOUT {
            return Err(format!("{sum} of {all} cents: {balances:?} instead of {expected:?}").into());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Makes payments sequentially, retrying each until it is answered. Returns payer and payee of those that were made.
async fn pay(context: ClusterContext, caller: u64) -> Result<Vec<(String, String)>, Failure> {
    let mut made = Vec::new();
    for number in 0.. {
        if !OPEN.load(Ordering::Relaxed) {
            break;
        }
        let from = (caller * 7 + number * 3) % ACCOUNTS;
        let to = (caller + number * 11 + 1) % (ACCOUNTS + 1);
        let to = if to == ACCOUNTS { CLOSED.into() } else { to.to_string() };
        let account = AccountClient::new(&context, from.to_string());
        let key = format!("{caller}-{number}");
        let answer = answer(&account, &to, &key).await?;
        // Simulates a client that lost the response and retries.
        if rand::random_bool(0.3) {
            AGAIN.fetch_add(1, Ordering::Relaxed);
            assert_eq!(self::answer(&account, &to, &key).await?, answer);
        }
        match answer {
            Ok(_) => made.push((from.to_string(), to)),
            Err(declined) => assert_eq!(declined, Declined::TooLittle),
        }
        DONE.fetch_add(1, Ordering::Relaxed);
    }
    Ok(made)
}

/// Retries a payment until it is answered. Returns the new balance, or why the payment was declined.
async fn answer(account: &AccountClient, to: &str, key: &str) -> Result<Result<u64, Declined>, Failure> {
    let started = Instant::now();
    loop {
        match account.pay(to.into(), PAYMENT).once(key).await {
            Ok(left) => return Ok(Ok(left)),
            Err(CallError::Refused(declined)) => return Ok(Err(declined)),
            Err(error) if started.elapsed() > TIMEOUT => return Err(error.into()),
            // The idempotency key makes a retry safe after any failure.
            Err(CallError::Failed(_)) => sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Waits until each caller has moved money a few times.
async fn more_payments() -> Result<(), Failure> {
    let started = Instant::now();
    let enough = DONE.load(Ordering::Relaxed) + 10 * CALLERS;
    while DONE.load(Ordering::Relaxed) < enough {
        if started.elapsed() > TIMEOUT {
            return Err(format!("{DONE:?} of {enough} payments after {TIMEOUT:?}").into());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Waits until this address has a member that is not in `before`.
async fn wait_for_replacement(context: &ClusterContext, before: &Topology, address: &str) -> Result<(), Failure> {
    let is_new = |member: &Member| member.address.as_str() == address && before.member(member.id).is_none();
    let started = Instant::now();
    while !context.topology().members().iter().any(is_new) {
        if started.elapsed() > TIMEOUT {
            return Err(format!("{address} is not replaced after {TIMEOUT:?}: {:?}", context.topology()).into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
