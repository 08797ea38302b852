use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gristmill_core::topic::Subscriber;
use gristmill_core::topic::handover::TakeState;
use gristmill_core::topic::live::Wake;
use gristmill_messages::cluster::{
    DeliverBatchRequestTransport, DeliverBatchResponse, DeliveryStatus, SubscriberDeliveryReport, SubscriberIdentity,
};
use gristmill_messages::logging;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::batch::DecodedPublications;
use super::{RENEWAL_INTERVAL, log_missed};
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::node::topics::misses::Misses;
use crate::node::{DeliveryMessage, InternalCaller, Node, Published, Role, TopicStream, refuse_unknown};
use crate::runtime::timer::Timer;
use crate::system::topic::handover;
use crate::system::topic::protocol::stream_subscriber;

/// How long a delivery waits for a subscriber to have capacity. The topic's own timeout is longer.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(2);

/// Delivers the messages of topics to the streams and grains of this node, in tasks that wait for capacity.
pub(crate) struct DeliveryActor;

pub(crate) struct DeliveryState {
    node: Arc<Node>,
    /// By topic; never empty.
    subscribers: BTreeMap<String, Vec<Arc<SubscriberStream>>>,
    /// The topics with an unsubscribe request in flight, and the new subscribers that wait for its acknowledgement.
    /// Otherwise the two requests could be reordered.
    leaving: BTreeMap<String, Vec<oneshot::Sender<()>>>,
    is_exported: bool,
    _renewal: Timer,
}

#[async_trait]
impl Actor for DeliveryActor {
    type Msg = DeliveryMessage;
    type State = DeliveryState;
    type Arguments = Arc<Node>;

    async fn pre_start(
        &self,
        myself: ActorRef<DeliveryMessage>,
        node: Arc<Node>,
    ) -> Result<DeliveryState, ActorProcessingErr> {
        let mut renewal = Timer::default();
        renewal.repeat(&myself, RENEWAL_INTERVAL, || DeliveryMessage::Renew);
        Ok(DeliveryState {
            node,
            subscribers: BTreeMap::new(),
            leaving: BTreeMap::new(),
            is_exported: false,
            _renewal: renewal,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<DeliveryMessage>,
        message: DeliveryMessage,
        state: &mut DeliveryState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            // The subscriber then asks the next instance.
            DeliveryMessage::Subscribe { .. } if state.is_exported => {}
            DeliveryMessage::Subscribe { stream, added } => state.subscribe(stream, added),
            DeliveryMessage::Unsubscribe(topic) => state.unsubscribe(&myself, topic),
            DeliveryMessage::Unsubscribed(topic) => state.unsubscribed(&topic),
            DeliveryMessage::Deliver(request, reply) => {
                in_order(state.deliver(request), move |response| drop(reply.send(response)));
            }
            DeliveryMessage::FromPeer(request) if request.is::<DeliverBatchRequestTransport>() => {
                match request.decode::<DeliverBatchRequestTransport>() {
                    Ok(batch) => in_order(state.deliver(batch), move |response| request.answer(&response)),
                    Err(_) => refuse_unknown(&state.node, request),
                }
            }
            DeliveryMessage::FromPeer(request) if request.is::<TakeState>() => match request.decode() {
                Ok(take) => request.answer(&handover::next_part(&state.node, &take)),
                Err(_) => refuse_unknown(&state.node, request),
            },
            DeliveryMessage::FromPeer(request) if request.is::<Wake>() => match request.decode() {
                Ok(Wake { reader }) => drop(state.node.topics.sleeping_feeds.remove(&reader)),
                Err(_) => refuse_unknown(&state.node, request),
            },
            DeliveryMessage::FromPeer(request) => refuse_unknown(&state.node, request),
            DeliveryMessage::Renew => state.renew(),
            DeliveryMessage::TopologyChanged(applied) => {
                state.renew();
                let _ = applied.send(Ok(()));
            }
            DeliveryMessage::RenewTopic(topic) => state.renew_topic(&topic),
            DeliveryMessage::Export(reply) => {
                let _ = reply.send(state.export());
            }
            DeliveryMessage::Import(streams) => state.import(streams),
            DeliveryMessage::Close(closed) => state.close(closed),
        }
        Ok(())
    }
}

impl DeliveryState {
    fn subscribe(&mut self, stream: TopicStream, added: oneshot::Sender<()>) {
        if let Some(waiting) = self.leaving.get_mut(&stream.topic) {
            waiting.push(added);
        } else {
            let _ = added.send(());
        }
        self.add(stream);
    }

    fn add(&mut self, TopicStream { topic, sender, misses }: TopicStream) {
        let stream = SubscriberStream { messages: sender, misses, is_stuck: AtomicBool::new(false) };
        self.subscribers.entry(topic).or_default().push(Arc::new(stream));
    }

    /// A topic drops this node when it next delivers to it.
    fn export(&mut self) -> Vec<TopicStream> {
        self.is_exported = true;
        let mut exported = Vec::new();
        for (topic, streams) in std::mem::take(&mut self.subscribers) {
            exported.extend(streams.iter().map(|it| TopicStream {
                topic: topic.clone(),
                sender: it.messages.clone(),
                misses: Arc::clone(&it.misses),
            }));
        }
        exported
    }

    fn import(&mut self, streams: Vec<TopicStream>) {
        for stream in streams.into_iter().filter(|stream| !stream.sender.is_closed()) {
            self.add(stream);
        }
        self.renew();
    }

    fn renew(&self) {
        for topic in self.subscribers.keys() {
            self.renew_topic(topic);
        }
    }

    /// After a failure, the next renewal retries.
    fn renew_topic(&self, topic: &str) {
        // While the node is leaving the topic, the new subscriber does it.
        let streams = self.subscribers.get(topic).filter(|_| !self.leaving.contains_key(topic));
        let Some(streams) = streams else { return };
        let misses: Vec<_> = streams.iter().map(|stream| Arc::clone(&stream.misses)).collect();
        let cluster = ClusterContext::new(Arc::clone(&self.node));
        let topic = topic.to_owned();
        tokio::spawn(async move {
            match cluster.add_subscriber(&topic, stream_subscriber(cluster.id())).await {
                Ok(session) => {
                    let count = misses.iter().map(|misses| misses.renewed(session)).sum();
                    log_missed(
                        cluster.current_node(),
                        &topic,
                        count,
                        "the topic has failed, or could not reach this node",
                    );
                }
                Err(error) => logging::debug!(%topic, %error, "failed to renew a subscription"),
            }
        });
    }

    fn unsubscribe(&mut self, myself: &ActorRef<DeliveryMessage>, topic: String) {
        let Some(subscribers) = self.subscribers.get_mut(&topic) else { return };
        subscribers.retain(|subscriber| !subscriber.messages.is_closed());
        if !subscribers.is_empty() {
            return;
        }
        self.subscribers.remove(&topic);
        if self.leaving.contains_key(&topic) {
            return;
        }
        self.leaving.insert(topic.clone(), Vec::new());
        let myself = myself.clone();
        let left = topic.clone();
        self.leave(&topic, move || drop(myself.cast(DeliveryMessage::Unsubscribed(left))));
    }

    /// Answers the new subscribers that have waited for the topic's acknowledgement.
    fn unsubscribed(&mut self, topic: &str) {
        for added in self.leaving.remove(topic).unwrap_or_default() {
            let _ = added.send(());
        }
    }

    /// Unsubscribes from all topics. The last task drops `closed`, which ends the wait.
    fn close(&mut self, closed: oneshot::Sender<()>) {
        let closed = Arc::new(closed);
        for topic in std::mem::take(&mut self.subscribers).into_keys() {
            let closed = Arc::clone(&closed);
            self.leave(&topic, move || drop(closed));
        }
    }

    /// Unsubscribes this node, in a task. After a failure, the lease expires.
    fn leave(&self, topic: &str, done: impl FnOnce() + Send + 'static) {
        let cluster = ClusterContext::new(Arc::clone(&self.node));
        let topic = topic.to_owned();
        tokio::spawn(async move {
            if let Err(error) = cluster.remove_subscriber(&topic, stream_subscriber(cluster.id())).await {
                logging::debug!(%topic, %error, "failed to end a subscription");
            }
            done();
        });
    }

    /// Delivers publications to the subscribers. Completes when each has accepted them or timed out.
    fn deliver(&self, request: DeliverBatchRequestTransport) -> impl Future<Output = DeliverBatchResponse> + use<> {
        // A topic that is moving prompts its clients in this way.
        if request.batch.is_empty() && self.node.role == Role::Client {
            self.renew_topic(&request.topic);
        }
        let cluster = ClusterContext::new(Arc::clone(&self.node));
        let streams = self.subscribers.get(&request.topic).cloned().unwrap_or_default();
        async move {
            let decoded = DecodedPublications::new(request.batch);
            let publications = decoded.as_ref().map(DecodedPublications::publications);
            let taken = match (&publications, request.subscribers) {
                (Err(_), _) => vec![AcceptedCount::none(DeliveryStatus::OtherError)],
                (Ok(publications), Some(grains)) => {
                    let grains = grains.subscribers.into_iter();
                    join_all(grains.map(|grain| deliver_to_grain(&cluster, grain, publications))).await
                }
                (Ok(publications), None) => {
                    let open = streams.iter().filter(|stream| !stream.messages.is_closed());
                    join_all(open.map(|stream| stream.take(cluster.current_node(), &request.topic, publications))).await
                }
            };

            let least = taken
                .into_iter()
                .min_by_key(|accepted| accepted.count)
                .unwrap_or(AcceptedCount::none(DeliveryStatus::SubscriberNoLongerReachable));
            let report = SubscriberDeliveryReport {
                subscriber: Some(stream_subscriber(cluster.id())),
                status: least.status.into(),
            };
            DeliverBatchResponse { reports: vec![report], delivered: least.count }
        }
    }
}

/// Polls a delivery once before the next one starts, which preserves their order, and finishes it in a task.
fn in_order(
    delivery: impl Future<Output = DeliverBatchResponse> + Send + 'static,
    done: impl FnOnce(DeliverBatchResponse) + Send + 'static,
) {
    let mut delivery = Box::pin(delivery);
    match delivery.as_mut().now_or_never() {
        Some(response) => done(response),
        None => {
            tokio::spawn(async move { done(delivery.await) });
        }
    }
}

/// The publications that a subscriber has accepted.
struct AcceptedCount {
    count: u32,
    /// The reason that it did not accept the next one.
    status: DeliveryStatus,
}

impl AcceptedCount {
    const fn none(status: DeliveryStatus) -> Self {
        Self { count: 0, status }
    }
}

struct SubscriberStream {
    messages: mpsc::Sender<Published>,
    misses: Arc<Misses>,
    /// The stream had no capacity for the last delivery. Deliveries do not wait for it until it has capacity again.
    is_stuck: AtomicBool,
}

impl SubscriberStream {
    /// Enqueues each publication completely or not at all.
    async fn take(&self, node: &Node, topic: &str, publications: &[&[Published]]) -> AcceptedCount {
        let mut taken = 0;
        let all = async {
            for &messages in publications {
                match self.messages.reserve_many(messages.len()).await {
                    Ok(places) => {
                        for (place, message) in places.zip(messages) {
                            place.send(message.clone());
                        }
                    }
                    // A stream that was dropped misses nothing.
                    Err(_) if self.messages.is_closed() => {}
                    // Longer than the buffer, which only another implementation sends.
                    Err(_) => return,
                }
                taken += 1;
            }
        };
        let max_wait = if self.is_stuck.load(Ordering::Relaxed) { Duration::ZERO } else { CAPACITY_TIMEOUT };
        let late = timeout(max_wait, unconstrained(all)).await.is_err();
        self.is_stuck.store(late && taken == 0, Ordering::Relaxed);

        let dropped = publications.iter().skip(taken as usize).map(|messages| messages.len() as u64).sum();
        self.misses.add(dropped);
        log_missed(node, topic, dropped, "its reader is too slow");

        let missed = (taken as usize) < publications.len();
        let status = if missed { DeliveryStatus::Overloaded } else { DeliveryStatus::Delivered };
        AcceptedCount { count: taken, status }
    }
}

/// Enqueues the messages in a grain's mailbox. It does not wait for the grain's turn: the grain may be the publisher.
async fn deliver_to_grain(
    cluster: &ClusterContext,
    grain: SubscriberIdentity,
    publications: &[&[Published]],
) -> AcceptedCount {
    let Ok(Subscriber::Grain(grain)) = Subscriber::try_from(grain) else {
        return AcceptedCount::none(DeliveryStatus::OtherError);
    };
    // A message has no metadata, so an interceptor would deny it. The grain's own calls are not intercepted.
    let is_intercepted = cluster.current_node().config.intercepted.iter().any(|kind| kind.as_str() == grain.kind);
    let grain = if is_intercepted { cluster.grain(&*grain).own() } else { cluster.grain(&*grain) };
    let mut taken = 0;
    let mut is_partial = false;
    let all = async {
        for &messages in publications {
            for message in messages {
                grain.notify_encoded(&message.name, message.data.clone()).await?;
                is_partial = true;
            }
            is_partial = false;
            taken += 1;
        }
        Ok(())
    };
    let sent = timeout(CAPACITY_TIMEOUT, InternalCaller::Topic.scope(all)).await;
    let status = match sent {
        Ok(Ok(())) => DeliveryStatus::Delivered,
        Err(_) | Ok(Err(RequestError::Overloaded)) => DeliveryStatus::Overloaded,
        // The topic sends the rest to the next owner.
        Ok(Err(RequestError::NotRunning)) if !is_partial => DeliveryStatus::SubscriberNoLongerReachable,
        Ok(Err(_)) => DeliveryStatus::OtherError,
    };
    AcceptedCount { count: taken, status }
}
