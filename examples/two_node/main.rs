//! Two nodes in separate processes, over TCP: a join, requests in both directions, pub/sub and a graceful shutdown.
//!
//! Each node starts a `ClusterActor`, and sends prost messages with `ClusterContext::request`. `greeter.rs` has the
//! grain. The example starts the second node as a child process, and fails on any unexpected result:
//!
//! ```text
//! $ cargo run --example two_node
//! node 1 is up: 127.0.0.1:43001
//!     child | node 2 is up: 127.0.0.1:43002, and sees 2 members
//!     child | reply from 127.0.0.1:43001: hello node 2, I am <name>
//! node 1 sees 127.0.0.1:43002 join; members: 2
//! reply from 127.0.0.1:43002: hello node 1, I am <name>
//!     child | node 2 subscribes to the topic "news"
//! node 1 publishes: delivered to 2 of 2 nodes
//! node 1 receives: the mill turns
//!     child | node 2 receives: the mill turns
//!     child | node 2 leaves
//!     child | node 2 has left
//! node 1 sees 127.0.0.1:43002 leave; members: 1
//! reply from 127.0.0.1:43001: hello node 1, I am <name>
//! ok: two_node
//! ```

#[path = "../support/child.rs"]
mod child;
mod greeter;

use std::sync::Arc;
use std::time::Duration;

use gristmill::membership::TopologyUpdated;
use gristmill::monitoring::{ClusterEvent, EventStream};
use gristmill::{ClusterActor, ClusterConfig, ClusterContext, ConfigError, Kind, RequestError, Shutdown};

use crate::child::{ChildProcess, end_of_stdin};
use crate::greeter::{Greeter, Greeting, Hello, News};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const KIND: &str = "greeter";
const TOPIC: &str = "news";
const GRACE: Shutdown = Shutdown::graceful(Duration::from_secs(5));

#[tokio::main]
async fn main() -> Result<(), Failure> {
    match std::env::args().nth(1) {
        None => first().await,
        Some(seed) => second(&seed).await,
    }
}

/// Configures a member that hosts greeters. Without a seed, it forms a new cluster.
fn config(seed: Option<&str>) -> Result<ClusterConfig, ConfigError> {
    ClusterConfig::builder("two-node-example")
        .listen("127.0.0.1:0")
        .seeds(seed)
        .kind(Kind::new(KIND, Greeter::default))
        .build()
}

/// Sends a request to the greeter with this name, wherever it is. Returns the address of its member.
async fn greet(context: &ClusterContext, name: &str, from: &str) -> Result<String, RequestError> {
    let greeting: Greeting = context.request((KIND, name), Hello { from: from.into() }).await?;
    println!("reply from {}: {}", greeting.member, greeting.text);
    Ok(greeting.member)
}

/// Forms a cluster, and starts the process that joins it.
async fn first() -> Result<(), Failure> {
    let config = config(None)?;
    let mut events = config.events();
    let (cluster, context) = ClusterActor::start_member(config).await?;
    let here = context.address().to_string();
    println!("node 1 is up: {here}");
    topology(&mut events).await?;

    // The other node joins, and calls a greeter on this one.
    let mut child = ChildProcess::start(&[&here])?;
    child.wait_for(&format!("reply from {here}")).await?;
    let updated = topology(&mut events).await?;
    let [joined] = &updated.joined[..] else { return Err(format!("expected one join: {updated:?}").into()) };
    let there = joined.address.to_string();
    let count = context.topology().members().len();
    println!("node 1 sees {there} join; members: {count}");
    assert_eq!(count, 2);

    // This node calls a greeter on the other one.
    let name = name_at(&context, &there).ok_or("node 2 owns no name")?;
    assert_eq!(greet(&context, name, "node 1").await?, there);

    // Both nodes receive a message that this node publishes.
    child.wait_for("node 2 subscribes").await?;
    let mut news = context.subscribe::<News>(TOPIC).await?;
    let receipt = context.publish(TOPIC, News { text: "the mill turns".into() }).await?;
    println!("node 1 publishes: delivered to {} of {} nodes", receipt.delivered, receipt.accepted);
    assert_eq!((receipt.accepted, receipt.delivered), (2, 2));
    let received = news.next().await.ok_or("the subscription has ended")??;
    println!("node 1 receives: {}", received.text);
    child.wait_for("node 2 receives: the mill turns").await?;

    // The other node shuts down gracefully, and its greeter moves here.
    child.stop().await?;
    let updated = topology(&mut events).await?;
    let count = updated.topology.members().len();
    println!("node 1 sees {there} leave; members: {count}");
    assert_eq!((count, updated.left.len(), updated.dead.len()), (1, 1, 0));
    assert_eq!(greet(&context, name, "node 1").await?, here);

    cluster.shutdown(GRACE).await?;
    println!("ok: two_node");
    Ok(())
}

/// Joins through `seed`, calls a greeter there, subscribes to the topic, and leaves when stdin is closed.
async fn second(seed: &str) -> Result<(), Failure> {
    let (cluster, context) = ClusterActor::start_member(config(Some(seed))?).await?;
    println!("node 2 is up: {}, and sees {} members", context.address(), context.topology().members().len());
    let name = name_at(&context, seed).ok_or("the seed owns no name")?;
    assert_eq!(greet(&context, name, "node 2").await?, seed);

    let mut news = context.subscribe::<News>(TOPIC).await?;
    println!("node 2 subscribes to the topic {TOPIC:?}");
    tokio::spawn(async move {
        while let Some(Ok(News { text })) = news.next().await {
            println!("node 2 receives: {text}");
        }
    });

    end_of_stdin().await;
    println!("node 2 leaves");
    cluster.shutdown(GRACE).await?;
    println!("node 2 has left");
    Ok(())
}

/// Returns a name whose greeter is placed on `member`. Every node computes the same owner from the member list.
fn name_at(context: &ClusterContext, member: &str) -> Option<&'static str> {
    const NAMES: [&str; 16] = [
        "ada", "bob", "carl", "dora", "emil", "fay", "gus", "hal", "ida", "jon", "kim", "leo", "mia", "ned", "olga",
        "pia",
    ];
    let owner = |name: &str| context.owner((KIND, name)).map(|owner| owner.address.to_string());
    NAMES.into_iter().find(|name| owner(name).as_deref() == Some(member))
}

/// Waits for the next topology change.
async fn topology(events: &mut EventStream) -> Result<Arc<TopologyUpdated>, Failure> {
    let change = async {
        while let Some(event) = events.next().await {
            if let ClusterEvent::TopologyUpdated(updated) = event {
                return Ok(updated);
            }
        }
        Err("the node has stopped".into())
    };
    tokio::time::timeout(Duration::from_secs(20), change).await.map_err(|_| "the topology did not change")?
}
