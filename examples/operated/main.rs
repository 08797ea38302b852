//! Three members and a gateway, each with a dashboard, metrics and health checks.
//!
//! Without arguments, the example drains a member and returns it to service:
//!
//! ```text
//! $ cargo run -p gristmill-examples --example operated
//! the dashboard shows: The cluster is healthy.
//! the dashboard shows: The cluster is healthy. 127.0.0.1:43001 is drained.
//! the dashboard shows: The cluster is healthy.
//! ok: a member was drained and returned to service, and no call failed
//! ```
//!
//! To open the dashboard, start each node in its own terminal. ADDRESS is the address of the first member. A node exits
//! when its stdin is closed. Type `alice no paper` in the gateway's terminal to make a call to that account fail.
//!
//! ```text
//! $ cargo run -p gristmill-examples --example operated -- member
//! 127.0.0.1:43001 serves its dashboard at http://127.0.0.1:43002
//! $ cargo run -p gristmill-examples --example operated -- member ADDRESS
//! 127.0.0.1:43003 serves its dashboard at http://127.0.0.1:43004
//! $ cargo run -p gristmill-examples --example operated -- gateway ADDRESS
//! gateway serves its dashboard at http://127.0.0.1:43005
//! ```

#[path = "../support/child.rs"]
#[expect(dead_code, reason = "these nodes read their input")]
mod child;
mod node;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::time::{Duration, Instant, sleep};

use crate::child::ChildProcess;
use crate::node::{AccountClient, customers, start};

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let role = std::env::args().nth(1);
    let seeds = std::env::args().nth(2).unwrap_or_default();
    let is_member = match role.as_deref() {
        None => return show().await,
        Some(role @ ("member" | "gateway")) => role == "member",
        Some(_) => return Err("usage: operated [member|gateway] [SEEDS]".into()),
    };
    let (context, dashboard) = start(is_member, &seeds).await?;
    println!("{} serves its dashboard at {dashboard}", if is_member { context.address().as_str() } else { "gateway" });
    if !is_member {
        tokio::spawn(customers(context.clone()));
    }
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (name, text) = line.split_once(' ').unwrap_or((&line, "failure requested on stdin"));
        println!("{:?}", AccountClient::new(&context, name).fail(text.into()).await);
    }
    Ok(())
}

async fn show() -> Result<(), Failure> {
    let mut members = Vec::new();
    let mut seed = String::new();
    for _ in 0..3 {
        let mut member = ChildProcess::start(&["member", &seed])?;
        seed = member.wait_for("serves its dashboard").await?.split(' ').take(1).collect();
        members.push(member);
    }
    let (context, dashboard) = start(false, &seed).await?;
    tokio::spawn(customers(context.clone()));
    headline(&dashboard, "The cluster is healthy.").await?;

    let operator = context.operator("example");
    let member = context.owner(("account", "alice")).ok_or("no owner")?;
    println!("{:?}", operator.plan_drain(member.id).await?);
    let drained = operator.drain(member.id).await?;
    headline(&dashboard, &format!("The cluster is healthy. {} is drained.", member.address)).await?;
    operator.host(drained.id).await?;
    headline(&dashboard, "The cluster is healthy.").await?;

    let ready = get(&dashboard, "readyz")?;
    let metrics = get(&dashboard, "metrics")?;
    let calls: Vec<_> =
        metrics.lines().filter(|it| it.starts_with("gristmill_calls_total") && !it.ends_with(" 0")).collect();
    println!("{ready}\n{}", calls.join("\n"));
    if !matches!(&*calls, [only] if only.contains(r#"outcome="ok""#)) {
        return Err("some calls failed".into());
    }
    for member in members {
        member.stop().await?;
    }
    println!("ok: a member was drained and returned to service, and no call failed");
    Ok(())
}

/// Waits until the dashboard shows this headline.
async fn headline(dashboard: &str, expected: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_secs(40);
    loop {
        let cluster: Value = serde_json::from_str(&get(dashboard, "api/cluster")?)?;
        if cluster.get("headline").is_some_and(|headline| headline == expected) {
            println!("the dashboard shows: {expected}");
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("the dashboard never showed {expected:?}: {cluster}").into());
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn get(dashboard: &str, path: &str) -> Result<String, ureq::Error> {
    ureq::get(format!("{dashboard}/{path}")).config().proxy(None).build().call()?.body_mut().read_to_string()
}
