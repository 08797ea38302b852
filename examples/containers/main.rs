//! Three members that run as they would in containers, and a client that keeps calling while they fail.
//!
//! Each member is a process with the `main` of `seeds.md`. It is configured by environment variables, and its seeds are
//! host names. One member is killed, all go through a rolling restart, and one is paused until the others evict it. The
//! example fails if a call exceeds its deadline, if a call ran although its error says otherwise, or if the evicted
//! process does not exit:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example containers
//! three members are up
//! killed 1
//! restarted 1
//! restarted 2
//! restarted 3
//! evicted 2: its process has exited, exit status: 1
//! 13402 calls: 13379 answered, 18 may have run, 5 did not run
//! ok: containers
//! ```

/// This file is also the code in `docs/operations/seeds.md`.
#[allow(unreachable_pub)]
mod member {
    include!("member.rs");

    pub(super) fn run() -> Result<(), crate::Failure> {
        main();
        Ok(())
    }
}

#[path = "../support/members.rs"]
mod members;

use std::process::ExitStatus;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill::{CallError, ClusterActor, ClusterConfig, ClusterContext, RequestError, Shutdown};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::member::AccountClient;
use crate::members::{TIMEOUT, ports, wait_for_members};

type Failure = Box<dyn std::error::Error>;

const DEADLINE: Duration = Duration::from_secs(3);

/// Stops the callers.
static STOP: AtomicBool = AtomicBool::new(false);

fn main() -> Result<(), Failure> {
    if !cfg!(unix) {
        return Err("this example needs the signals of Unix".into());
    }
    if std::env::args().nth(1).is_some() { member::run() } else { client() }
}

#[tokio::main]
async fn client() -> Result<(), Failure> {
    let ports = ports()?;
    let seeds = ports.map(|port| format!("localhost:{port}"));
    let start = |port: u16| {
        let mut member = Command::new(std::env::current_exe()?);
        member.arg("member").env("LISTEN", format!("127.0.0.1:{port}")).env("SEEDS", seeds.join(","));
        // The faults below are meant for members that host grains.
        member.env("WARM_UP_SECONDS", "0").kill_on_drop(true).spawn()
    };
    let mut members = Vec::new();
    for port in ports {
        members.push(start(port)?);
    }
    let config = ClusterConfig::builder("shop").seeds(seeds.iter().map(String::as_str)).build()?;
    let (cluster, context) = ClusterActor::start_client(config).await?;
    wait_for_members(&context, 3).await?;
    println!("three members are up");

    let mut callers = JoinSet::new();
    for caller in 0..8 {
        callers.spawn(call(context.clone(), caller));
    }

    for (number, (member, port)) in members.iter_mut().zip(ports).enumerate() {
        if number == 0 {
            member.kill().await?;
            println!("killed 1");
            wait_for_members(&context, 2).await?;
            *member = start(port)?;
            wait_for_members(&context, 3).await?;
        }
        signal(member, "TERM").await?;
        let status = wait_for_exit(member).await?;
        assert!(status.success(), "{status}");
        wait_for_members(&context, 2).await?;
        *member = start(port)?;
        wait_for_members(&context, 3).await?;
        println!("restarted {}", number + 1);
    }

    let [_, member, _] = &mut members[..] else { return Err("expected three members".into()) };
    signal(member, "STOP").await?;
    wait_for_members(&context, 2).await?;
    signal(member, "CONT").await?;
    let status = wait_for_exit(member).await?;
    println!("evicted 2: its process has exited, {status}");
    assert!(!status.success(), "an evicted member must fail, so that it is restarted");
    *member = start(ports[1])?;
    wait_for_members(&context, 3).await?;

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
        let account = AccountClient::new(&context, format!("{caller}-{account}"));
        let mut ran = 0;
        for _ in 0..10 {
            if STOP.load(Ordering::Relaxed) {
                return Ok(calls);
            }
            let started = Instant::now();
            let answer = account.deposit(1).deadline(DEADLINE).await.map_err(|CallError::Failed(error)| error);
            assert!(started.elapsed() < DEADLINE + Duration::from_secs(1), "{answer:?} after {:?}", started.elapsed());
            match answer {
                Ok(balance) => {
                    calls.answered += 1;
                    ran += 1;
                    // It may be lower: the state is lost when its member is killed or evicted.
                    assert!(balance <= ran, "{balance} after {ran} calls that may have run");
                }
                Err(RequestError::UnknownOutcome { .. } | RequestError::DeadlineExceeded { .. }) => {
                    calls.may_have_run += 1;
                    ran += 1;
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
    let id = process.id().ok_or("the process has exited")?.to_string();
    let sent = Command::new("kill").args(["-s", signal, &id]).status().await?;
    if sent.success() { Ok(()) } else { Err(format!("kill -s {signal}: {sent}").into()) }
}

async fn wait_for_exit(process: &mut Child) -> Result<ExitStatus, Failure> {
    Ok(timeout(TIMEOUT, process.wait()).await.map_err(|_| "the process did not exit")??)
}
