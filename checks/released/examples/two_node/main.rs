//! Two nodes, each a process of its own, over TCP: join, calls in both directions, a topic, a graceful leave.
//!
//! It starts a second process of itself, and fails if it sees anything unexpected:
//!
//! ```text
//! $ cargo run --example two_node
//! node 1 is up: 127.0.0.1:43001
//!     other process | node 2 is up: 127.0.0.1:43002, and sees 2 members
//!     other process | hello ada, says the greeter at 127.0.0.1:43001
//! node 1 sees 127.0.0.1:43002 join; members: 2
//! hello bob, says the greeter at 127.0.0.1:43002
//!     other process | node 2 listens to the topic "news"
//! node 1 publishes: taken by 2 of 2 nodes
//! node 1 hears: the mill turns
//!     other process | node 2 hears: the mill turns
//!     other process | node 2 leaves
//!     other process | node 2 has left
//! node 1 sees 127.0.0.1:43002 leave; members: 1
//! hello bob, says the greeter at 127.0.0.1:43001
//! ok: two_node
//! ```

#[path = "../support/child.rs"]
mod child;
mod greeter;

use std::sync::Arc;
use std::time::Duration;

use gristmill::{ClusterActor, ClusterEvent, EventStream, Shutdown, TopologyUpdated};

use crate::child::{Other, end_of_stdin};
use crate::greeter::{News, config, greet, name_at};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const TOPIC: &str = "news";
const GRACE: Shutdown = Shutdown::graceful(Duration::from_secs(5));

// proves TG-4
#[tokio::main]
async fn main() -> Result<(), Failure> {
    match std::env::args().nth(1) {
        None => first().await,
        Some(seed) => second(&seed).await,
    }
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
    let mut other = Other::start(&[&here])?;
    other.says(&format!("says the greeter at {here}")).await?;
    let updated = topology(&mut events).await?;
    let [joined] = &updated.joined[..] else { return Err(format!("one joins: {updated:?}").into()) };
    let there = joined.address.to_string();
    let count = context.topology().members().len();
    println!("node 1 sees {there} join; members: {count}");
    assert_eq!(count, 2);

    // This node calls a greeter on the other one.
    let name = name_at(&context, &there).ok_or("node 2 owns no name")?;
    assert_eq!(greet(&context, name).await?, there);

    // Both nodes get what is published here.
    other.says("node 2 listens").await?;
    let mut news = context.subscribe::<News>(TOPIC).await?;
    let receipt = context.publish(TOPIC, News { text: "the mill turns".into() }).await?;
    println!("node 1 publishes: taken by {} of {} nodes", receipt.delivered, receipt.accepted);
    assert_eq!((receipt.accepted, receipt.delivered), (2, 2));
    let heard = news.next().await.ok_or("the subscription has ended")??;
    println!("node 1 hears: {}", heard.text);
    other.says("node 2 hears: the mill turns").await?;

    // The other node leaves in order, and its greeter moves here.
    other.end().await?;
    let updated = topology(&mut events).await?;
    let count = updated.topology.members().len();
    println!("node 1 sees {there} leave; members: {count}");
    assert_eq!((count, updated.left.len(), updated.dead.len()), (1, 1, 0));
    assert_eq!(greet(&context, name).await?, here);

    cluster.shutdown(GRACE).await?;
    println!("ok: two_node");
    Ok(())
}

/// Joins through `seed`, calls a greeter there, listens to the news, and leaves when stdin ends.
async fn second(seed: &str) -> Result<(), Failure> {
    let (cluster, context) = ClusterActor::start_member(config(Some(seed))?).await?;
    println!("node 2 is up: {}, and sees {} members", context.address(), context.topology().members().len());
    let name = name_at(&context, seed).ok_or("the seed owns no name")?;
    assert_eq!(greet(&context, name).await?, seed);

    let mut news = context.subscribe::<News>(TOPIC).await?;
    println!("node 2 listens to the topic {TOPIC:?}");
    tokio::spawn(async move {
        while let Some(Ok(News { text })) = news.next().await {
            println!("node 2 hears: {text}");
        }
    });

    end_of_stdin().await;
    println!("node 2 leaves");
    cluster.shutdown(GRACE).await?;
    println!("node 2 has left");
    Ok(())
}

/// The next change of the topology.
async fn topology(events: &mut EventStream) -> Result<Arc<TopologyUpdated>, Failure> {
    let change = async {
        while let Some(event) = events.next().await {
            if let ClusterEvent::TopologyUpdated(updated) = event {
                return Ok(updated);
            }
        }
        Err("the node has ended".into())
    };
    tokio::time::timeout(Duration::from_secs(20), change).await.map_err(|_| "the topology does not change")?
}
