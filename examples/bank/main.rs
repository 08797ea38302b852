//! A bank whose members are killed while money moves. No cent is lost, and none is booked twice.
//!
//! Three processes store their accounts in one SQLite file. The member that hosts the most accounts is killed ten
//! times, then a rolling restart replaces each member, and finally all are killed. Clients retry payments with an
//! idempotency key, and send some of them twice on purpose. Each payment is an atomic call, so an auditor never sees
//! money in flight:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example bank
//! 15 accounts with 1000 cents each, and a closed one
//! killed the members that hosted 6, 7, 8, 6, 9, 5, 6, 6, 8, 7 accounts
//! replaced each member
//! killed all members
//! 1844 payments: 1240 made; 604 declined; 560 sent twice
//! 187 audits found 15000 cents each
//! ok: bank
//! ```
//!
//! `cargo test --workspace --test simulated_examples bank` runs `simulation.rs`, which crashes a simulated cluster at
//! every commit.

mod accounts;
#[path = "../support/members.rs"]
mod members;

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

const ACCOUNTS: u64 = 15;
const OPENING: u64 = 1_000;
const PAYMENT: u64 = 400;
const CALLERS: u64 = 10;
const KILLS: usize = 10;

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
    for number in 0..ACCOUNTS {
        account(&context, number).deposit(OPENING).once("opening").deadline(TIMEOUT).await?;
    }
    account(&context, ACCOUNTS).close().deadline(TIMEOUT).await?;
    println!("{ACCOUNTS} accounts with {OPENING} cents each, and a closed one");

    let callers: Vec<_> = (0..CALLERS).map(|caller| tokio::spawn(pay(context.clone(), caller))).collect();
    let auditor = tokio::spawn(audit(context.clone()));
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
    let mut expected = vec![i128::from(OPENING); ACCOUNTS as usize];
    let mut made = 0;
    for caller in callers {
        for (from, to) in caller.await?? {
            made += 1;
            *expected.get_mut(from as usize).ok_or("no such payer")? -= i128::from(PAYMENT);
            *expected.get_mut(to as usize).ok_or("the closed account was paid")? += i128::from(PAYMENT);
        }
    }
    let [all, again] = [&DONE, &AGAIN].map(|count| count.load(Ordering::Relaxed));
    println!("{all} payments: {made} made; {} declined; {again} sent twice", all - made);
    println!("{} audits found {} cents each", auditor.await??, ACCOUNTS * OPENING);
    assert_eq!(Vec::from_iter(balances(&context).await?.into_iter().map(i128::from)), expected);
    cluster.shutdown(Shutdown::immediate()).await?;
    drop(members);
    std::fs::remove_dir_all(folder)?;
    println!("ok: bank");
    Ok(())
}

/// Account number [`ACCOUNTS`] is the closed one.
fn account(context: &ClusterContext, number: u64) -> AccountClient {
    AccountClient::new(context, number.to_string())
}

/// Reads all open accounts at one instant.
async fn balances(context: &ClusterContext) -> Result<Vec<u64>, CallError> {
    let reads: Vec<_> = (0..ACCOUNTS).map(|number| account(context, number).balance()).collect();
    context.atomically(reads).deadline(TIMEOUT).await
}

/// Checks the total while money moves. Returns the number of audits.
async fn audit(context: ClusterContext) -> Result<u64, Failure> {
    let mut audits = 0;
    while OPEN.load(Ordering::Relaxed) {
        assert_eq!(balances(&context).await?.iter().sum::<u64>(), ACCOUNTS * OPENING);
        audits += 1;
        sleep(Duration::from_millis(100)).await;
    }
    Ok(audits)
}

/// Makes payments sequentially, retrying each until it is answered. Returns payer and payee of those that were made.
async fn pay(context: ClusterContext, caller: u64) -> Result<Vec<(u64, u64)>, Failure> {
    let mut made = Vec::new();
    for number in 0.. {
        if !OPEN.load(Ordering::Relaxed) {
            break;
        }
        let from = rand::random_range(0..ACCOUNTS);
        let to = (from + rand::random_range(1..=ACCOUNTS)) % (ACCOUNTS + 1);
        let key = format!("{caller}-{number}");
        let answer = transfer(&context, from, to, &key).await?;
        // Simulates a client that lost the response and retries.
        if rand::random_bool(0.3) {
            AGAIN.fetch_add(1, Ordering::Relaxed);
            assert_eq!(transfer(&context, from, to, &key).await?, answer);
        }
        match answer {
            Ok(_) => made.push((from, to)),
            Err(declined) => assert!(declined == Declined::TooLittle || to == ACCOUNTS),
        }
        DONE.fetch_add(1, Ordering::Relaxed);
    }
    Ok(made)
}

/// Retries a payment until it is answered. Returns the payer's new balance, or why the payment was declined.
async fn transfer(context: &ClusterContext, from: u64, to: u64, key: &str) -> Result<Result<u64, Declined>, Failure> {
    let started = Instant::now();
    loop {
        let parts = (account(context, from).withdraw(PAYMENT), account(context, to).deposit(PAYMENT));
        match context.atomically(parts).once(key).await {
            Ok((left, _)) => return Ok(Ok(left)),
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
