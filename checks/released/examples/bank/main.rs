//! A bank whose members are killed while money moves. No cent is lost, and none is booked twice.
//!
//! Three processes keep their accounts in one file. Ten times the one that hosts most accounts is killed, then each is
//! replaced as in an update, and at last all are killed:
//!
//! ```text
//! $ cargo run --example bank
//! 20 accounts with 1000 cents each
//! killed the members that hosted 7, 8, 8, 9, 11, 8, 10, 10, 8, 12 accounts
//! replaced each member
//! killed all members
//! 1733 transfers: 1241 paid, 492 refused
//! ok: bank
//! ```

mod accounts;
#[path = "../support/members.rs"]
mod members;

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext, Member, RedbStorage, Shutdown, Topology};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::accounts::{Account as _, AccountClient, Clerk, Entry, Ledger, Order, Transfer as _, TransferClient};
use crate::members::{PATIENCE, ports, sees};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const ACCOUNTS: u64 = 20;
const OPENING: i64 = 1_000;
const CALLERS: u64 = 10;
const KILLS: usize = 10;

/// Transfers that have been executed or refused.
static DONE: AtomicU64 = AtomicU64::new(0);
/// Whether the callers go on.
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
        .storage(RedbStorage::open(file)?)
        .kind(Ledger::kind(Ledger::default))
        .kind(Clerk::kind(Clerk::default));
    let (cluster, _context) = ClusterActor::start_member(config.build()?).await?;
    // Nothing is written to it.
    drop(tokio::io::stdin().read_u8().await);
    Ok(cluster.shutdown(Shutdown::graceful(PATIENCE)).await?)
}

async fn bank() -> Result<(), Failure> {
    let file = std::env::temp_dir().join(format!("gristmill-bank-{}", std::process::id()));
    let seeds = ports()?.map(|port| format!("127.0.0.1:{port}"));
    let start = |listen: &str| -> Result<Child, Failure> {
        let mut member = Command::new(std::env::current_exe()?);
        member.arg(&file).args([listen, &seeds.join(",")]).stdin(Stdio::piped());
        Ok(member.kill_on_drop(true).spawn()?)
    };
    let mut members = seeds.iter().map(|listen| start(listen)).collect::<Result<Vec<_>, _>>()?;
    let config = ClusterConfig::builder("bank").seeds(seeds.iter().map(String::as_str)).build()?;
    let (cluster, context) = ClusterActor::start_client(config).await?;
    sees(&context, 3).await?;
    for account in 0..ACCOUNTS {
        let opening = Entry { transfer: "opening".into(), cents: OPENING };
        assert!(AccountClient::new(&context, account.to_string()).book(opening).await?);
    }
    println!("{ACCOUNTS} accounts with {OPENING} cents each");

    let callers: Vec<_> = (0..CALLERS).map(|caller| tokio::spawn(transfer(context.clone(), caller))).collect();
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
        is_replaced(&context, &killed, listen).await?;
        more_transfers().await?;
    }
    println!("killed the members that hosted {} accounts", hosted.join(", "));
    for (member, listen) in members.iter_mut().zip(&seeds) {
        let replaced = context.topology();
        drop(member.stdin.take());
        assert!(member.wait().await?.success());
        *member = start(listen)?;
        is_replaced(&context, &replaced, listen).await?;
        more_transfers().await?;
    }
    println!("replaced each member");
    for member in &mut members {
        member.kill().await?;
    }
    println!("killed all members");
    for (member, listen) in members.iter_mut().zip(&seeds) {
        *member = start(listen)?;
    }
    more_transfers().await?;
    OPEN.store(false, Ordering::Relaxed);

    // What must be in each account if each transfer was executed exactly once, as the caller was told.
    let mut expected: BTreeMap<_, _> = (0..ACCOUNTS).map(|account| (account.to_string(), OPENING)).collect();
    let mut paid = 0;
    for caller in callers {
        for Order { from, to, cents } in caller.await?? {
            *expected.entry(from).or_default() -= cents;
            *expected.entry(to).or_default() += cents;
            paid += 1;
        }
    }
    let all = DONE.load(Ordering::Relaxed);
    println!("{all} transfers: {paid} paid, {} refused", all - paid);
    let mut sum = 0;
    for (account, cents) in expected {
        let balance = AccountClient::new(&context, &account).deadline(PATIENCE).balance().await?;
        assert_eq!(balance, cents, "account {account}");
        sum += balance;
    }
    assert_eq!(sum, OPENING * i64::try_from(ACCOUNTS)?);
    cluster.shutdown(Shutdown::immediate()).await?;
    drop(members);
    std::fs::remove_file(file)?;
    println!("ok: bank");
    Ok(())
}

/// Executes transfers one after the other, each until it is answered, and returns those that were paid.
async fn transfer(context: ClusterContext, caller: u64) -> Result<Vec<Order>, Failure> {
    let mut paid = Vec::new();
    for number in 0.. {
        if !OPEN.load(Ordering::Relaxed) {
            break;
        }
        let (from, to) = ((caller * 7 + number * 3) % ACCOUNTS, (caller + number * 11 + 1) % ACCOUNTS);
        let order = Order { from: from.to_string(), to: to.to_string(), cents: 400 };
        let transfer = TransferClient::new(&context, format!("{caller}-{number}"));
        let begun = Instant::now();
        let answer = loop {
            match transfer.execute(order.clone()).await {
                Ok(answer) => break answer,
                // Whatever has happened: it is safe to try again.
                Err(error) if begun.elapsed() > PATIENCE => return Err(error.into()),
                Err(_) => sleep(Duration::from_millis(50)).await,
            }
        };
        paid.extend(answer.then_some(order));
        DONE.fetch_add(1, Ordering::Relaxed);
    }
    Ok(paid)
}

/// Waits until each caller has moved money a few times.
async fn more_transfers() -> Result<(), Failure> {
    let (begun, enough) = (Instant::now(), DONE.load(Ordering::Relaxed) + 10 * CALLERS);
    while DONE.load(Ordering::Relaxed) < enough {
        if begun.elapsed() > PATIENCE {
            return Err(format!("{DONE:?} of {enough} transfers after {PATIENCE:?}").into());
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Waits until another process than in `before` is a member at this address.
async fn is_replaced(context: &ClusterContext, before: &Topology, address: &str) -> Result<(), Failure> {
    let is_new = |member: &Member| member.address.as_str() == address && before.member(member.id).is_none();
    let begun = Instant::now();
    while !context.topology().members().iter().any(is_new) {
        if begun.elapsed() > PATIENCE {
            return Err(format!("{address} is not replaced after {PATIENCE:?}: {:?}", context.topology()).into());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
