use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::RequestId;
use gristmill_core::topic::{DeliveryStatus, Subscriber};
use gristmill_messages::cluster::{self, DeliverBatchRequestTransport, DeliverBatchResponse, Subscribers};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ClusterIdentity, MemberId};
use gristmill_transport::Lane;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::node::{DeliveryMessage, Node};
use crate::system::topic::CONFIG;

/// The maximum number of publications in one delivery.
const BATCH: usize = 1_024;

/// The size limit of a delivery. A single publication may exceed it.
const BATCH_BYTES: usize = 256 * 1024;

/// How long this member may take to learn that another has left. Publishers also wait this long for one that is dead.
const NEXT_OWNER_TIMEOUT: Duration = Duration::from_millis(250);

const CONNECTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The deliveries from a topic to one subscriber. While one is in flight, publications accumulate for the next, which
/// keeps them in order.
///
/// The queue is bounded by the topic's limit on publications in flight, because those that time out are dropped.
pub(super) struct SubscriberQueue(mpsc::UnboundedSender<QueuedPublication>);

/// The publications of one call.
struct QueuedPublication {
    id: RequestId,
    published: Instant,
    batch: Arc<[Bytes]>,
}

/// The publications that a subscriber has accepted.
pub(crate) struct Accepted {
    pub(super) count: usize,
    /// The reason that it did not accept the rest.
    pub(crate) status: DeliveryStatus,
}

/// The outcome for the publications of one call.
pub(super) struct DeliveryOutcome {
    pub(super) publication: RequestId,
    pub(super) accepted: Accepted,
    /// They were not sent, so the node does not know of them.
    pub(super) is_skipped: bool,
}

/// Empties a [`SubscriberQueue`].
struct DeliveryTask {
    cluster: ClusterContext,
    topic: String,
    subscriber: Subscriber,
    /// Keeps publishers from waiting repeatedly for a node or grain that is stuck.
    skip_until: Option<Instant>,
}

impl SubscriberQueue {
    /// Spawns the delivery task, which stops when `delivered` returns false. Until `reconnect_by`, it waits for a
    /// client that is not connected.
    pub(super) fn open(
        context: &GrainContext,
        subscriber: &Subscriber,
        reconnect_by: Instant,
        delivered: impl Fn(Vec<DeliveryOutcome>) -> bool + Send + 'static,
    ) -> Self {
        let (sender, publications) = mpsc::unbounded_channel();
        let task = DeliveryTask {
            cluster: context.cluster().clone(),
            topic: context.identity().identity.clone(),
            subscriber: subscriber.clone(),
            skip_until: None,
        };
        tokio::spawn(async move {
            task.await_client(reconnect_by).await;
            task.run(publications, delivered).await;
        });
        Self(sender)
    }

    pub(super) fn deliver(&self, publication: RequestId, batch: Arc<[Bytes]>) {
        // The task ends only with the topic.
        let _ = self.0.send(QueuedPublication { id: publication, published: Instant::now(), batch });
    }
}

impl Accepted {
    const fn none(status: DeliveryStatus) -> Self {
        Self { count: 0, status }
    }

    /// Takes the share of the next call, which has this many publications.
    fn take(&mut self, publications: usize) -> Self {
        let count = self.count.min(publications);
        self.count -= count;
        let status = if count == publications { DeliveryStatus::Delivered } else { self.status };
        Self { count, status }
    }
}

impl DeliveryTask {
    async fn await_client(&self, deadline: Instant) {
        let Subscriber::Member(node) = self.subscriber else { return };
        while Instant::now() < deadline && !is_reachable(&self.cluster, node) {
            sleep(CONNECTION_POLL_INTERVAL).await;
        }
    }

    async fn run(
        mut self,
        mut publications: mpsc::UnboundedReceiver<QueuedPublication>,
        delivered: impl Fn(Vec<DeliveryOutcome>) -> bool,
    ) {
        let mut queue = Vec::new();
        while !queue.is_empty() || publications.recv_many(&mut queue, BATCH).await > 0 {
            // Their publishers have already received a timeout.
            queue.retain(|queued| queued.published.elapsed() < CONFIG.delivery_timeout);
            if queue.is_empty() {
                continue;
            }

            let calls = calls_that_fit(&queue);
            let batch = queue.iter().take(calls).flat_map(|queued| queued.batch.iter().cloned()).collect();
            let is_skipped = self.skip_until.is_some_and(|until| Instant::now() < until);
            let mut accepted =
                if is_skipped { Accepted::none(DeliveryStatus::Overloaded) } else { self.deliver(batch).await };

            let outcomes = queue.drain(..calls).map(|queued| DeliveryOutcome {
                publication: queued.id,
                accepted: accepted.take(queued.batch.len()),
                is_skipped,
            });
            if !delivered(outcomes.collect()) {
                return;
            }
        }
    }

    async fn deliver(&mut self, batch: Vec<Bytes>) -> Accepted {
        let accepted = deliver(&self.cluster, &self.subscriber, &self.topic, batch).await;
        let is_grain = matches!(self.subscriber, Subscriber::Grain(_));
        let is_stuck =
            accepted.status == DeliveryStatus::Timeout || is_grain && accepted.status == DeliveryStatus::Overloaded;
        self.skip_until = (accepted.count == 0 && is_stuck).then(|| Instant::now() + CONFIG.delivery_timeout);
        accepted
    }
}

/// The number of calls in the next delivery, which is at least one.
fn calls_that_fit(queue: &[QueuedPublication]) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for (index, queued) in queue.iter().enumerate() {
        bytes += queued.batch.iter().map(Bytes::len).sum::<usize>();
        count += queued.batch.len();
        if bytes > BATCH_BYTES || count > BATCH {
            return index.max(1);
        }
    }
    queue.len()
}

/// A member cannot connect to a client, and the client's lookup opens only the control lane.
pub(crate) fn is_reachable(cluster: &ClusterContext, node: MemberId) -> bool {
    cluster.is_alive(node)
        || cluster.current_node().peers.known(node).is_some_and(|peer| peer.connected(Lane::Data).is_some())
}

/// Sends publications to the node of a subscriber.
pub(crate) async fn deliver(
    cluster: &ClusterContext,
    subscriber: &Subscriber,
    topic: &str,
    batch: Vec<Bytes>,
) -> Accepted {
    let here = cluster.current_node();
    let request = |subscribers| DeliverBatchRequestTransport { subscribers, batch, topic: topic.into() };
    match subscriber {
        Subscriber::Member(node) => deliver_to_node(here, *node, request(None)).await,
        Subscriber::Grain(grain) => {
            deliver_to_owner(here, grain, request(Some(Subscribers { subscribers: vec![subscriber.into()] }))).await
        }
    }
}

/// What a stopping owner is known not to have delivered goes to the next owner.
async fn deliver_to_owner(here: &Node, grain: &ClusterIdentity, mut request: DeliverBatchRequestTransport) -> Accepted {
    let owner = || here.owner(grain).map(|owner| owner.id);
    let mut count = 0;
    while let Some(asked) = owner() {
        let accepted = deliver_to_node(here, asked, request.clone()).await;
        count += accepted.count;
        if accepted.status != DeliveryStatus::NoLongerReachable {
            return Accepted { count, ..accepted };
        }
        request.batch.drain(..accepted.count.min(request.batch.len()));

        let mut view = here.view.changes();
        drop(timeout(NEXT_OWNER_TIMEOUT, view.wait_for(|()| owner() != Some(asked))).await);
        if owner() == Some(asked) {
            break;
        }
    }
    Accepted { count, status: DeliveryStatus::Failed }
}

async fn deliver_to_node(here: &Node, node: MemberId, request: DeliverBatchRequestTransport) -> Accepted {
    let response =
        if node == here.me.id { ask_locally(here, request).await } else { ask_peer(here, node, &request).await };
    match response {
        Ok(DeliverBatchResponse { reports, delivered }) => {
            let status = reports.first().and_then(|report| cluster::DeliveryStatus::try_from(report.status).ok());
            Accepted { count: delivered as usize, status: status.map_or(DeliveryStatus::Failed, DeliveryStatus::from) }
        }
        Err(status) => Accepted::none(status),
    }
}

async fn ask_locally(
    here: &Node,
    request: DeliverBatchRequestTransport,
) -> Result<DeliverBatchResponse, DeliveryStatus> {
    let parts = here.parts().ok_or(DeliveryStatus::NoLongerReachable)?;
    parts.delivery.ask(|reply| DeliveryMessage::Deliver(request, reply)).await.ok_or(DeliveryStatus::NoLongerReachable)
}

async fn ask_peer(
    here: &Node,
    node: MemberId,
    request: &DeliverBatchRequestTransport,
) -> Result<DeliverBatchResponse, DeliveryStatus> {
    let view = Arc::clone(here.view.load().topology());
    let endpoint = match view.member(node) {
        Some(member) => Some(here.peers.endpoint(member.id, &member.address)),
        None if view.is_blocked(node) => None,
        // A client, or a member that is not in the topology yet.
        None => here.peers.known(node).filter(|peer| peer.is_connected()),
    };
    let endpoint = endpoint.ok_or(DeliveryStatus::NoLongerReachable)?;

    let deadline = Instant::now() + CONFIG.delivery_timeout;
    match here.peers.try_ask_peer(&endpoint, Lane::Data, SystemActor::Delivery, request, deadline).await {
        Some(Ok(response)) => Ok(response),
        _ if Instant::now() >= deadline => Err(DeliveryStatus::Timeout),
        // For streams, this status would end the subscription.
        None if request.subscribers.is_some() => Err(DeliveryStatus::NoLongerReachable),
        _ => Err(DeliveryStatus::Failed),
    }
}
