//! Three members, run the way containers run them, and a client that never stops calling while they fail.
//!
//! Each member is a process with the `main` of the README. It is configured by environment variables, and its seeds are
//! names. One member is killed, all are restarted in turn, and one is paused until the others evict it. The client
//! fails if a call outlives its deadline, if an error claims that a call did not run which did, or if an evicted
//! process stays behind:
//!
//! ```text
//! $ cargo run --example containers
//! three members are up
//! killed 1
//! restarted 1
//! restarted 2
//! restarted 3
//! evicted 2: its process has ended, exit status: 1
//! 13402 calls: 13379 answered, 18 may have run, 5 did not run
//! ok: containers
//! ```

/// This file is also the code in the README.
#[allow(unreachable_pub)]
mod member {
    include!("member.rs");

    pub(super) fn run() -> Result<(), crate::Failure> {
        main()
    }
}

#[path = "../support/members.rs"]
mod members;

use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterContext, RequestError, Shutdown};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::member::AccountClient;
use crate::members::{PATIENCE, ports, sees};

type Failure = Box<dyn std::error::Error>;

const DEADLINE: Duration = Duration::from_secs(3);

/// Ends the calls.
static STOP: AtomicBool = AtomicBool::new(false);

fn main() -> Result<(), Failure> {
    if std::env::args().nth(1).is_some() { member::run() } else { client() }
}

#[tokio::main]
async fn client() -> Result<(), Failure> {
    let ports = ports()?;
    let seeds = ports.map(|port| format!("localhost:{port}"));
    let start = |port: u16| {
        let mut member = Command::new(std::env::current_exe()?);
        member.arg("member").env("LISTEN", format!("127.0.0.1:{port}")).env("SEEDS", seeds.join(","));
        member.kill_on_drop(true).spawn()
    };
    let mut members = Vec::new();
    for port in ports {
        members.push(start(port)?);
    }
    let config = ClusterConfig::builder("shop").seeds(seeds.iter().map(String::as_str)).build()?;
    let (cluster, context) = ClusterActor::start_client(config).await?;
    sees(&context, 3).await?;
    println!("three members are up");

    let mut callers = JoinSet::new();
    for caller in 0..8 {
        callers.spawn(call(context.clone(), caller));
    }

    for (number, (member, port)) in members.iter_mut().zip(ports).enumerate() {
        if number == 0 {
            member.kill().await?;
            println!("killed 1");
            sees(&context, 2).await?;
            *member = start(port)?;
            sees(&context, 3).await?;
        }
        signal(member, "TERM").await?;
        let ended = end(member).await?;
        assert!(ended.success(), "{ended}");
        sees(&context, 2).await?;
        *member = start(port)?;
        sees(&context, 3).await?;
        println!("restarted {}", number + 1);
    }

    let [_, member, _] = &mut members[..] else { return Err("there are three".into()) };
    signal(member, "STOP").await?;
    sees(&context, 2).await?;
    signal(member, "CONT").await?;
    let ended = end(member).await?;
    println!("evicted 2: its process has ended, {ended}");
    assert!(!ended.success(), "it would not be started again");
    *member = start(ports[1])?;
    sees(&context, 3).await?;

    STOP.store(true, Ordering::Relaxed);
    let mut calls = Calls::default();
    while let Some(made) = callers.join_next().await {
        let made = made??;
        calls.answered += made.answered;
        calls.may_have_run += made.may_have_run;
        calls.did_not_run += made.did_not_run;
    }
    let Calls { answered, may_have_run, did_not_run } = calls;
    let all = answered + may_have_run + did_not_run;
    println!("{all} calls: {answered} answered, {may_have_run} may have run, {did_not_run} did not run");
    cluster.shutdown(Shutdown::immediate()).await?;
    println!("ok: containers");
    Ok(())
}

#[derive(Default)]
struct Calls {
    answered: u64,
    may_have_run: u64,
    did_not_run: u64,
}

/// Adds 1 to accounts, ten times to each, and checks the answers.
async fn call(context: ClusterContext, caller: usize) -> Result<Calls, RequestError> {
    let mut calls = Calls::default();
    for account in 0.. {
        let account = AccountClient::new(&context, format!("{caller}-{account}")).deadline(DEADLINE);
        let mut ran = 0;
        for _ in 0..10 {
            if STOP.load(Ordering::Relaxed) {
                return Ok(calls);
            }
            let begun = Instant::now();
            let answer = account.deposit(1).await;
            assert!(begun.elapsed() < DEADLINE + Duration::from_secs(1), "{answer:?} after {:?}", begun.elapsed());
            match answer {
                Ok(balance) => {
                    (calls.answered, ran) = (calls.answered + 1, ran + 1);
                    // It may be lower: the state is lost when the grain moves.
                    assert!(balance <= ran, "{balance} after {ran} calls that may have run");
                }
                Err(RequestError::UnknownOutcome { .. } | RequestError::DeadlineExceeded { .. }) => {
                    (calls.may_have_run, ran) = (calls.may_have_run + 1, ran + 1);
                }
                Err(RequestError::NotDelivered { .. } | RequestError::Overloaded) => calls.did_not_run += 1,
                Err(other) => return Err(other),
            }
            sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(calls)
}

async fn signal(process: &Child, signal: &str) -> Result<(), Failure> {
    let id = process.id().ok_or("the process has ended")?.to_string();
    let sent = Command::new("kill").args(["-s", signal, &id]).status().await?;
    if sent.success() { Ok(()) } else { Err(format!("kill -s {signal}: {sent}").into()) }
}

async fn end(process: &mut Child) -> Result<ExitStatus, Failure> {
    Ok(timeout(PATIENCE, process.wait()).await.map_err(|_| "the process stays behind")??)
}
