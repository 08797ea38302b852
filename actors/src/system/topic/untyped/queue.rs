use std::sync::Arc;

use bytes::Bytes;
use gristmill_core::RequestId;
use gristmill_core::topic::{DeliveryStatus, Subscriber};
use gristmill_messages::cluster::{self, DeliverBatchRequestTransport, DeliverBatchResponse, Subscribers};
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::grain::GrainContext;
use crate::node::DeliveryMessage;
use crate::node::context::ClusterContext;
use crate::system::topic::CONFIG;

/// The maximum number of publications in one delivery.
const BATCH: usize = 1_024;

/// The size limit of a delivery. A single publication may exceed it.
const BATCH_BYTES: usize = 256 * 1024;

/// The deliveries from a topic to one subscriber. While one is in flight, publications accumulate for the next, which
/// keeps them in order.
///
/// The queue is bounded by the topic's limit on publications in flight, because those that time out are dropped.
pub(super) struct SubscriberQueue(mpsc::UnboundedSender<QueuedPublication>);

/// The publications of one call.
type QueuedPublication = (Instant, RequestId, Arc<[Bytes]>);

/// The outcome for the publications of one call: how many were accepted, and the status of the last.
pub(super) type DeliveryOutcome = (RequestId, usize, DeliveryStatus);

impl SubscriberQueue {
    /// Spawns the delivery task, which stops when `delivered` returns false.
    pub(super) fn open(
        context: &GrainContext,
        subscriber: &Subscriber,
        delivered: impl Fn(Vec<DeliveryOutcome>) -> bool + Send + 'static,
    ) -> Self {
        let (sender, mut publications) = mpsc::unbounded_channel::<QueuedPublication>();
        let cluster = context.cluster().clone();
        let topic = context.identity().identity.clone();
        let subscriber = subscriber.clone();
        tokio::spawn(async move {
            let mut queue = Vec::new();
            let mut skip_until = None;
            while !queue.is_empty() || publications.recv_many(&mut queue, BATCH).await > 0 {
                // Their publishers have already received a timeout.
                queue.retain(|(published, ..)| published.elapsed() < CONFIG.delivery_timeout);
                if queue.is_empty() {
                    continue;
                }
                let mut bytes = 0;
                let mut count = 0;
                let fits = queue.iter().take_while(|(.., data)| {
                    bytes += data.iter().map(Bytes::len).sum::<usize>();
                    count += data.len();
                    bytes <= BATCH_BYTES && count <= BATCH
                });
                let fits = fits.count().max(1);
                let batch = queue.iter().take(fits).flat_map(|(.., data)| data.iter().cloned()).collect();
                let (mut taken, failure) = if skip_until.is_some_and(|until| Instant::now() < until) {
                    (0, DeliveryStatus::Overloaded)
                } else {
                    let (taken, failure) = deliver(&cluster, &subscriber, &topic, batch).await;
                    // Keeps publishers from waiting repeatedly for a node or grain that is stuck.
                    let is_grain = matches!(subscriber, Subscriber::Grain(_));
                    let is_stuck =
                        failure == DeliveryStatus::Timeout || is_grain && failure == DeliveryStatus::Overloaded;
                    skip_until = (taken == 0 && is_stuck).then(|| Instant::now() + CONFIG.delivery_timeout);
                    (taken, failure)
                };
                let outcomes = queue.drain(..fits).map(|(_, id, data)| {
                    let own = taken.min(data.len());
                    taken -= own;
                    (id, own, if own == data.len() { DeliveryStatus::Delivered } else { failure })
                });
                if !delivered(outcomes.collect()) {
                    return;
                }
            }
        });
        Self(sender)
    }

    pub(super) fn deliver(&self, publication: RequestId, batch: Arc<[Bytes]>) {
        // The task ends only with the topic.
        drop(self.0.send((Instant::now(), publication, batch)));
    }
}

/// Returns the number of publications that the subscriber accepted, and the reason that it did not accept the rest.
pub(super) async fn deliver(
    cluster: &ClusterContext,
    subscriber: &Subscriber,
    topic: &str,
    batch: Vec<Bytes>,
) -> (usize, DeliveryStatus) {
    let here = cluster.node();
    let (node, subscribers) = match subscriber {
        Subscriber::Member(node) => (*node, None),
        Subscriber::Grain(grain) => match here.owner(grain) {
            Some(owner) => (owner.id, Some(Subscribers { subscribers: vec![subscriber.into()] })),
            None => return (0, DeliveryStatus::Failed),
        },
    };
    let request = DeliverBatchRequestTransport { subscribers, batch, topic: topic.into() };
    let response: DeliverBatchResponse = if node == here.me.id {
        let Some(parts) = here.parts() else { return (0, DeliveryStatus::NoLongerReachable) };
        match parts.delivery.ask(|reply| DeliveryMessage::Deliver(request, reply)).await {
            Some(response) => response,
            None => return (0, DeliveryStatus::NoLongerReachable),
        }
    } else {
        let view = Arc::clone(here.view.load().topology());
        let endpoint = match view.member(node) {
            Some(member) => Some(here.peers.endpoint(member.id, &member.address)),
            None if view.is_blocked(node) => None,
            // A client, or a member that is not in the topology yet.
            None => here.peers.known(node).filter(|peer| peer.is_connected()),
        };
        let Some(endpoint) = endpoint else { return (0, DeliveryStatus::NoLongerReachable) };
        let deadline = Instant::now() + CONFIG.delivery_timeout;
        match here.peers.ask_peer(&endpoint, Lane::Data, SystemActor::Delivery, &request, deadline).await {
            Ok(response) => response,
            Err(_) if Instant::now() >= deadline => return (0, DeliveryStatus::Timeout),
            Err(_) => return (0, DeliveryStatus::Failed),
        }
    };
    let failure = response.reports.first().and_then(|report| cluster::DeliveryStatus::try_from(report.status).ok());
    (response.delivered as usize, failure.map_or(DeliveryStatus::Failed, DeliveryStatus::from))
}
