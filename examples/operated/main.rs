//! Three members and a gateway, each with page, metrics and health checks. One member is drained and hosts again.
//!
//! To look at the page, start each node in a terminal of its own. It prints its addresses, and ends with its input:
//!
//! ```console
//! $ cargo run --example operated -- member
//! $ cargo run --example operated -- member ADDRESS     # of the first one
//! $ cargo run --example operated -- gateway ADDRESS    # type "alice no paper", and that account fails
//! ```

#[path = "../support/child.rs"]
#[expect(dead_code, reason = "these nodes read their input")]
mod child;
mod node;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::time::{Duration, Instant, sleep};

use crate::child::Other;
use crate::node::{AccountClient, customers, start};

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let (role, seeds) = (std::env::args().nth(1), std::env::args().nth(2).unwrap_or_default());
    let is_member = match role.as_deref() {
        None => return show().await,
        Some(role @ ("member" | "gateway")) => role == "member",
        Some(_) => return Err("usage: operated [member|gateway] [SEEDS]".into()),
    };
    let (context, page) = start(is_member, &seeds).await?;
    println!("{} has its page at {page}", if is_member { context.address().as_str() } else { "gateway" });
    if !is_member {
        tokio::spawn(customers(context.clone()));
    }
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (name, text) = line.split_once(' ').unwrap_or((&line, "it was told to fail"));
        println!("{:?}", AccountClient::new(&context, name).fail(text.into()).await);
    }
    Ok(())
}

async fn show() -> Result<(), Failure> {
    let (mut members, mut seed) = (Vec::new(), String::new());
    for _ in 0..3 {
        let mut member = Other::start(&["member", &seed])?;
        seed = member.says("has its page").await?.split(' ').take(1).collect();
        members.push(member);
    }
    let (context, page) = start(false, &seed).await?;
    tokio::spawn(customers(context.clone()));
    headline(&page, "The cluster is healthy.").await?;

    let (operator, member) = (context.operator("example"), context.owner(("account", "alice")).ok_or("no owner")?);
    println!("{:?}", operator.plan_drain(member.id).await?);
    let drained = operator.drain(member.id).await?;
    headline(&page, &format!("The cluster is healthy. {} is drained.", member.address)).await?;
    operator.host(drained.id).await?;
    headline(&page, "The cluster is healthy.").await?;

    let (ready, metrics) = (get(&page, "readyz")?, get(&page, "metrics")?);
    let calls: Vec<_> =
        metrics.lines().filter(|it| it.starts_with("gristmill_calls_total") && !it.ends_with(" 0")).collect();
    println!("{ready}\n{}", calls.join("\n"));
    if !matches!(&*calls, [only] if only.contains(r#"outcome="ok""#)) {
        return Err("calls have failed".into());
    }
    for member in members {
        member.end().await?;
    }
    println!("ok: a member was drained and hosts again, and no call has failed");
    Ok(())
}

/// Waits until the page says this.
async fn headline(page: &str, expected: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_secs(40);
    loop {
        let cluster: Value = serde_json::from_str(&get(page, "api/cluster")?)?;
        if cluster.get("headline").is_some_and(|headline| headline == expected) {
            println!("the page says: {expected}");
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("the page never says {expected:?}: {cluster}").into());
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn get(page: &str, path: &str) -> Result<String, ureq::Error> {
    ureq::get(format!("{page}/{path}")).config().proxy(None).build().call()?.body_mut().read_to_string()
}
