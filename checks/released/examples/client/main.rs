//! A client: it calls grains, publishes and subscribes, but is no member, hosts nothing and needs no port.
//!
//! It starts a member in a second process of itself, and fails if it sees anything unexpected:
//!
//! ```text
//! $ cargo run --example client
//!     other process | member is up: 127.0.0.1:43001
//! the client sees 1 member, at 127.0.0.1:43001
//! tally "apples": 3
//! tally "apples": 5
//! tally "pears": 1
//! tally "apples" rejects -1000000: FAILED_PRECONDITION: there are only 5
//! no member hosts the kind "oracle"
//! tally "apples": 7
//! the client hears: apples: 7
//! the client has left; a call through it says: this node is not running
//!     other process | member saw 1 topology, and no other member
//! ok: client
//! ```

#[path = "../support/child.rs"]
mod child;
mod tally;

use std::time::Duration;

use gristmill::{ClusterActor, ClusterConfig, ClusterEvent, RequestError, Shutdown};

use crate::child::{Other, end_of_stdin};
use crate::tally::{Amount, TallyClient, Total};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const CLUSTER: &str = "client-example";
const TOPIC: &str = "totals";
const GRACE: Shutdown = Shutdown::graceful(Duration::from_secs(5));

#[tokio::main]
async fn main() -> Result<(), Failure> {
    if std::env::args().nth(1).is_some() {
        return member().await;
    }
    let mut other = Other::start(&["member"])?;
    let up = other.says("member is up: ").await?;
    client(up.trim_start_matches("member is up: ")).await?;
    other.end().await?;
    println!("ok: client");
    Ok(())
}

async fn client(member: &str) -> Result<(), Failure> {
    let config = ClusterConfig::builder(CLUSTER).seeds([member]).build()?;
    let (client, context) = ClusterActor::start_client(config).await?;
    let topology = context.topology();
    let [seen] = topology.members() else { return Err(format!("one member: {topology:?}").into()) };
    println!("the client sees 1 member, at {}", seen.address);
    assert_eq!(seen.address.as_str(), member);

    // The first message activates a tally, which keeps its sum between messages.
    let add = async |name: &str, value| {
        let Total { sum } = TallyClient::new(&context, name).add(Amount { value }).await?;
        println!("tally {name:?}: {sum}");
        Ok::<_, RequestError>(sum)
    };
    let before = add("apples", 3).await?;
    assert_eq!(add("apples", 2).await?, before + 2);
    add("pears", 1).await?;

    // A rejection gives a reason, and is not retried.
    let apples = TallyClient::new(&context, "apples");
    match apples.add(Amount { value: -1_000_000 }).await {
        Err(RequestError::Rejected(error)) => println!("tally \"apples\" rejects -1000000: {error}"),
        other => return Err(format!("not rejected: {other:?}").into()),
    }
    match context.request::<_, Total>(("oracle", "delphi"), Total { sum: 1 }).await {
        Err(RequestError::UnknownKind { kind }) => println!("no member hosts the kind \"{kind}\""),
        other => return Err(format!("there is no oracle: {other:?}").into()),
    }

    // What the tally publishes reaches the client.
    let mut totals = context.subscribe::<Total>(TOPIC).await?;
    let sum = add("apples", 2).await?;
    let heard = tokio::time::timeout(Duration::from_secs(20), totals.next()).await.map_err(|_| "no message")?;
    let heard = heard.ok_or("the subscription has ended")??;
    println!("the client hears: apples: {}", heard.sum);
    assert_eq!(heard.sum, sum);

    client.shutdown(GRACE).await?;
    assert_eq!(apples.add(Amount { value: 1 }).await, Err(RequestError::NotRunning));
    println!("the client has left; a call through it says: {}", RequestError::NotRunning);
    Ok(())
}

/// The member that the client calls. The client is not in its topology.
async fn member() -> Result<(), Failure> {
    let config = ClusterConfig::builder(CLUSTER).listen("127.0.0.1:0").kind(tally::kind()).build()?;
    let mut events = config.events();
    let (member, context) = ClusterActor::start_member(config).await?;
    println!("member is up: {}", context.address());
    end_of_stdin().await;
    member.shutdown(GRACE).await?;

    let mut topologies = 0;
    while let Some(event) = events.next().await {
        match event {
            ClusterEvent::TopologyUpdated(updated) => {
                topologies += 1;
                assert_eq!(updated.topology.members().len(), 1, "a client is no member");
            }
            ClusterEvent::Shutdown | ClusterEvent::ShutdownFailed { .. } => break,
            _ => {}
        }
    }
    println!("member saw {topologies} topology, and no other member");
    Ok(())
}
