use std::sync::Arc;
use std::time::Duration;

use gristmill_core::topology::Topology;
use gristmill_transport::MemoryNetwork;
use tokio::time::{sleep, timeout};

use super::{compat, protocol};
use crate::system::storage::finder::Finder;
use crate::system::topic::protocol::json_batch;
use crate::system::topic::{Topic, untyped};
use crate::{Cluster, ClusterActor, ClusterConfig, ClusterContext, Kind, Shutdown, Timing};

const LIMIT: Duration = Duration::from_secs(5);

fn config(network: &MemoryNetwork, host: &str) -> ClusterConfig {
    let builder = ClusterConfig::builder("mixed").listen(format!("{host}:1")).seeds(["new:1"]);
    builder.network(Arc::new(network.host(host))).timing(Timing::test()).build().unwrap()
}

/// It has only untyped topics, and no room for the marker.
async fn start_older_member(network: &MemoryNetwork) -> (Cluster, ClusterContext) {
    let mut config = config(network, "old");
    let filler = |number: usize| Kind::new(number.to_string(), || Finder);
    config.kinds = (1..Topology::MAX_KINDS).map(filler).chain([untyped::kind()]).collect();
    ClusterActor::start_member(config).await.unwrap()
}

/// As the stored topic of an older member does.
async fn broadcast(context: &ClusterContext, topic: &str, number: u32) {
    let batch = json_batch([number.to_string().into()].iter());
    untyped::publisher::publish(context, protocol::grain(topic).identity, batch).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stream_continues_through_a_rollback_and_an_upgrade() {
    let network = MemoryNetwork::new();
    let (_new, context) = ClusterActor::start_member(config(&network, "new")).await.unwrap();
    let mut streams = Vec::new();
    for key in 0..32 {
        let topic = Topic::<u32>::at_most_once("news").with_key(key);
        streams.push((topic.subscribe(&context).await.unwrap(), topic));
    }

    let (old, old_context) = start_older_member(&network).await;
    let has_moved = |name: &str| old_context.owner(protocol::grain(name)).unwrap().id == old_context.id();
    let (mut stream, topic) = streams.into_iter().find(|(_, topic)| has_moved(topic.name())).unwrap();
    assert!(timeout(LIMIT, stream.receive()).await.unwrap().unwrap().is_err());
    assert!(!compat::is_supported(context.current_node(), topic.name()));

    let publish = async {
        for number in 0..200 {
            broadcast(&context, topic.name(), number).await;
            sleep(Duration::from_millis(10)).await;
        }
    };
    let upgrade = async {
        assert_eq!(timeout(LIMIT, stream.next()).await.unwrap(), Some(Ok(0)));
        old.shutdown(Shutdown::graceful(LIMIT)).await.unwrap();
    };
    tokio::join!(publish, upgrade);
    topic.publish(&context, &200).await.unwrap();
    for number in 1..=200 {
        assert_eq!(timeout(LIMIT, stream.next()).await.unwrap(), Some(Ok(number)));
    }
    assert!(stream.missed() >= 2, "each change of version may have lost messages");
}
