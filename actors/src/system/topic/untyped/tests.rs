use std::sync::Arc;
use std::task::{Context, Waker};

use gristmill_messages::cluster::{DeliverBatchRequestTransport, PubSubBatchTransport, PubSubEnvelope};
use gristmill_transport::MemoryNetwork;
use prost::{Message as _, Name as _};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::call::reserved::TOPIC_KIND;
use crate::node::{DeliveryMessage, TopicStream};
use crate::{Cluster, ClusterActor, ClusterConfig, Downing, Shutdown, Timing};

async fn start() -> (Cluster, ClusterContext) {
    let config = ClusterConfig::builder("delivery").timing(Timing::test()).build().unwrap();
    ClusterActor::start_member(config).await.unwrap()
}

/// Whether a stream on this node accepts a message for the topic.
async fn is_subscribed(context: &ClusterContext, topic: &str) -> bool {
    let batch =
        PubSubBatchTransport { type_names: vec![<()>::full_name()], envelopes: vec![PubSubEnvelope::default()] };
    let batch = vec![batch.encode_to_vec().into()];
    let request = DeliverBatchRequestTransport { subscribers: None, batch, topic: topic.into() };
    let delivered =
        context.current_node().parts().unwrap().delivery.ask(|reply| DeliveryMessage::Deliver(request, reply));
    delivered.await.unwrap().delivered == 1
}

#[tokio::test]
async fn a_cancelled_subscription_leaves_nothing() {
    let (cluster, context) = start().await;
    let mut subscribing = Box::pin(context.subscribe::<()>("room"));
    assert!(subscribing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(subscribing);
    assert!(!is_subscribed(&context, "room").await);
    cluster.shutdown(Shutdown::immediate()).await.unwrap();
}

#[tokio::test]
async fn new_subscription_waits_for_the_pending_unsubscribe() {
    let network = MemoryNetwork::new();
    let mut patient = Timing::test();
    patient.membership.suspicion_multiplier = 1_000;
    let start = async |host: &str, seeds: &[&str]| {
        let config = ClusterConfig::builder("delivery")
            .listen(format!("{host}:1"))
            .seeds(seeds.iter().copied())
            .network(Arc::new(network.host(host)))
            .downing(Downing::Off)
            .timing(patient.clone());
        ClusterActor::start_member(config.build().unwrap()).await.unwrap()
    };
    let nodes = [start("a", &[]).await, start("b", &["a:1"]).await];
    let [_, (_, there)] = &nodes;
    let (_, here) = &nodes[0];
    let met = async {
        while here.topology().members().len() < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), met).await.expect("they meet");
    let mut names = (0..).map(|number| number.to_string());
    let room = names.find(|name| here.owner((TOPIC_KIND, name)).unwrap().id == there.id()).unwrap();

    let subscription = here.subscribe::<()>(&room).await.unwrap();
    network.partition("a", "b");
    drop(subscription);
    assert!(!is_subscribed(here, &room).await);
    let (sender, _messages) = mpsc::channel(1);
    let (added, mut subscribed) = oneshot::channel();
    let delivery = &here.current_node().parts().unwrap().delivery;
    let stream = TopicStream { topic: room.clone(), sender, misses: Arc::default() };
    delivery.send(DeliveryMessage::Subscribe { stream, added });
    assert!(is_subscribed(here, &room).await);
    assert_eq!(subscribed.try_recv(), Err(TryRecvError::Empty), "the requests may overtake each other");
    network.heal();
    subscribed.await.unwrap();
    for (cluster, _) in nodes {
        cluster.shutdown(Shutdown::immediate()).await.unwrap();
    }
}
