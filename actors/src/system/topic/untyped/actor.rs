use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fnv::FnvHashMap;
use futures_util::future::join_all;
use gristmill_core::alarm::TimerEpoch;
use gristmill_core::request::NotDeliveredReason;
use gristmill_core::topic::handover::Subscribed;
use gristmill_core::topic::{self, DeliveryStatus, Effect, Event, Input, Subscriber, Topic};
use gristmill_core::{Member, Outbox, RequestId};
use gristmill_messages::cluster::{
    PubSubBatchTransport, Publications, PublicationsResponse, PublishResponse, SubscribeRequest, SubscriberIdentity,
    UnsubscribeRequest, UnsubscribeResponse,
};
use gristmill_messages::{MemberId, TopologyVersion, logging};
use prost::Message as _;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::queue::{Accepted, DeliveryOutcome, SubscriberQueue, deliver};
use super::sessions::NodeSessions;
use super::{RESPONSE_TIMEOUT, grains};
use crate::call::reserved::TOPIC_KIND;
use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::{Answer, GrainContext, HostedCall, Kind};
use crate::runtime::ractor_features::local_message;
use crate::runtime::timer::Timer;
use crate::system::topic::CONFIG;
use crate::telemetry::warn_throttled;

/// The limit on the total size of the publications in flight. A single publication may exceed it.
pub(crate) const MAX_BYTES: usize = 64 * 1024 * 1024;

/// How long publications wait for a client to follow the topic. It is shorter than the delivery timeout.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's identity is its name.
pub(crate) fn kind() -> Kind {
    let mailbox = NonZeroUsize::new(CONFIG.max_publications).unwrap_or(NonZeroUsize::MAX);
    Kind::actor(TOPIC_KIND, || TopicActor).idle_after(None).mailbox(mailbox)
}

/// One topic.
pub(super) struct TopicActor;

pub(super) enum TopicMessage {
    Call(HostedCall),
    /// A [`DeliveryReport`] is ready.
    Delivered,
    Timer(TimerEpoch),
    /// The stored subscribers, which could not be read in time for the activation.
    Loaded(Option<Vec<Subscriber>>),
    /// Stop if there are no subscribers.
    StopIfIdle,
}

local_message!(TopicMessage);

/// The outcomes of deliveries to one subscriber. It bypasses the mailbox, which is closed while the topic moves.
struct DeliveryReport {
    subscriber: Subscriber,
    outcomes: Vec<DeliveryOutcome>,
}

impl From<HostedCall> for TopicMessage {
    fn from(call: HostedCall) -> Self {
        Self::Call(call)
    }
}

pub(super) struct TopicState {
    context: Arc<GrainContext>,
    topic: Topic,
    out: Outbox<Effect, Event>,
    open: FnvHashMap<RequestId, PendingRequest>,
    /// The total size of the publications in `open`.
    bytes: usize,
    publications: usize,
    queues: BTreeMap<Subscriber, SubscriberQueue>,
    reporter: mpsc::UnboundedSender<DeliveryReport>,
    /// Bounded by the number of publications in flight.
    reports: mpsc::UnboundedReceiver<DeliveryReport>,
    /// The version of the last topology that was applied.
    seen: TopologyVersion,
    is_owner: bool,
    /// It has stopped as idle, so a new subscription would end with it.
    is_stopping: bool,
    /// Until the stored subscribers are loaded: the grains that have unsubscribed, and may still be among them.
    unsubscribed: Option<BTreeSet<Subscriber>>,
    /// Whether subscriptions of grains would end with this activation.
    has_unstored_grains: bool,
    sessions: NodeSessions,
    /// Until then, deliveries wait for the clients of the previous activation.
    reconnect_by: Instant,
    timer: Timer,
    _idle_check: Timer,
}

impl Drop for TopicState {
    /// A discard or a forced stop skips `post_stop`.
    fn drop(&mut self) {
        if self.has_unstored_grains {
            grains::report_loss(&self.context, &self.topic);
        }
    }
}

/// An unanswered request.
struct PendingRequest {
    answer: Answer,
    /// The node that subscribes.
    node: Option<MemberId>,
    /// Encoded publications, which count as one for the state machine; none for other requests.
    batch: Arc<[Bytes]>,
    /// For [`Publications`]: the number that each subscriber accepted, if it did not accept all.
    taken: Option<BTreeMap<Subscriber, u32>>,
}

fn size(batch: &[Bytes]) -> usize {
    batch.iter().map(Bytes::len).sum()
}

#[async_trait]
impl Actor for TopicActor {
    type Msg = TopicMessage;
    type State = TopicState;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        myself: ActorRef<TopicMessage>,
        context: Arc<GrainContext>,
    ) -> Result<TopicState, ActorProcessingErr> {
        let mut idle_check = Timer::default();
        idle_check.repeat(&myself, CONFIG.lease, || TopicMessage::StopIfIdle);

        let load = timeout(RESPONSE_TIMEOUT, grains::load(context.cluster(), &context.identity().identity));
        let (mut nodes, mut sessions, grains) =
            tokio::join!(subscribed_members(&context), NodeSessions::take_over(&context), load);
        let clients = sessions.clients(&context);
        let reconnect_by = Instant::now() + if clients.is_empty() { Duration::ZERO } else { RECONNECT_TIMEOUT };
        nodes.extend(clients);
        sessions.retain(&nodes);

        let grains = grains.unwrap_or_else(|elapsed| Err(GrainError::internal(elapsed)));
        if let Err(error) = &grains {
            load_later(&context, &myself, error);
        }
        let moved: grains::MovedSubscribers = context.handed_over().unwrap_or_default();

        let (reporter, reports) = mpsc::unbounded_channel();
        let mut state = TopicState {
            reporter,
            reports,
            context,
            topic: Topic::new(CONFIG),
            out: Outbox::new(),
            open: FnvHashMap::default(),
            bytes: 0,
            publications: 0,
            queues: BTreeMap::new(),
            seen: TopologyVersion::default(),
            is_owner: true,
            is_stopping: false,
            unsubscribed: grains.is_err().then(BTreeSet::new),
            has_unstored_grains: moved.is_only_copy || matches!(grains, Ok(None)),
            sessions,
            reconnect_by,
            timer: Timer::default(),
            _idle_check: idle_check,
        };
        let stored_grains = grains.ok().flatten().unwrap_or_default();
        state.restore(&myself, nodes.into_iter().chain(stored_grains).chain(moved.into_subscribers()));
        Ok(state)
    }

    /// Publications in flight still get their receipts, unless a subscriber is slow, because the next owner is waiting.
    async fn post_stop(
        &self,
        myself: ActorRef<TopicMessage>,
        state: &mut TopicState,
    ) -> Result<(), ActorProcessingErr> {
        let answered = async {
            while !state.open.is_empty()
                && let Some(report) = state.reports.recv().await
            {
                state.delivered(&myself, report);
            }
        };
        if timeout(RESPONSE_TIMEOUT, answered).await.is_err() {
            for subscriber in state.topic.subscribers() {
                state.sessions.record_loss(subscriber);
            }
        }
        state.sessions.hand_over(&state.context);
        if state.context.is_moving() {
            grains::hand_over(&state.context, &state.topic, state.has_unstored_grains);
            state.has_unstored_grains = false;
        }
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<TopicMessage>,
        message: TopicMessage,
        state: &mut TopicState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            TopicMessage::Call(call) => {
                if state.is_stopping || !state.follow_topology(&myself) {
                    // A dropped call is resent to the next activation.
                    return Ok(());
                }
                call.open(|call, answer| match TopicRequest::read(&call) {
                    Ok(asked) => state.handle_request(&myself, asked, answer),
                    Err(error) => answer.send(Err(error)),
                });
            }
            TopicMessage::Delivered => {
                if let Ok(report) = state.reports.try_recv() {
                    state.delivered(&myself, report);
                }
            }
            TopicMessage::Timer(epoch) => state.step(&myself, Input::TimerFired(epoch)),
            TopicMessage::Loaded(grains) => {
                state.has_unstored_grains |= grains.is_none();
                let unsubscribed = state.unsubscribed.take().unwrap_or_default();
                state.restore(&myself, grains.into_iter().flatten().filter(|grain| !unsubscribed.contains(grain)));
            }
            // Not left to `idle_after`, which would also stop a quiet topic that has subscribers.
            TopicMessage::StopIfIdle if state.topic.is_idle() => {
                state.is_stopping = true;
                state.context.stop();
            }
            TopicMessage::StopIfIdle => {}
        }
        Ok(())
    }
}

/// Finds the members that have streams of this topic, possibly from an earlier activation. A member that does not
/// respond renews its subscription later.
pub(crate) async fn subscribed_members(context: &GrainContext) -> Vec<Subscriber> {
    let cluster = context.cluster();
    let topic = &context.identity().identity;
    let view = cluster.topology();
    let ask = async |member: &Member| {
        let subscriber = Subscriber::Member(member.id);
        let asked = timeout(RESPONSE_TIMEOUT, deliver(cluster, &subscriber, topic, Vec::new())).await;
        asked.is_ok_and(|accepted| accepted.status == DeliveryStatus::Delivered).then_some(subscriber)
    };
    join_all(view.members().iter().map(ask)).await.into_iter().flatten().collect()
}

/// Keeps trying to read the stored subscribers. The topic serves its streams meanwhile, which need no storage.
fn load_later(context: &GrainContext, myself: &ActorRef<TopicMessage>, error: &GrainError) {
    let cluster = context.cluster().clone();
    let topic = context.identity().identity.clone();
    let myself = myself.clone();
    let node = cluster.original_node();
    warn_throttled!(node, topic, %error, "grains miss the messages of a topic until it can read its subscribers");
    context.spawn(async move {
        loop {
            match grains::load(&cluster, &topic).await {
                Ok(grains) => {
                    let _ = myself.cast(TopicMessage::Loaded(grains));
                    return;
                }
                Err(_) => sleep(RESPONSE_TIMEOUT).await,
            }
        }
    });
}

pub(crate) enum TopicRequest {
    Subscribe(Subscriber),
    Unsubscribe(Subscriber),
    Publish(Bytes),
    PublishMany(Vec<Bytes>),
}

impl TopicRequest {
    pub(crate) fn read(call: &Call<'_>) -> Result<Self, GrainError> {
        let subscriber = |subscriber: Option<SubscriberIdentity>| {
            let invalid = |error| GrainError::new(ErrorCode::InvalidArgument, format!("subscriber: {error}"));
            Subscriber::try_from(subscriber.unwrap_or_default()).map_err(invalid)
        };
        if call.is::<SubscribeRequest>() {
            subscriber(call.decode::<SubscribeRequest>()?.subscriber).map(Self::Subscribe)
        } else if call.is::<UnsubscribeRequest>() {
            subscriber(call.decode::<UnsubscribeRequest>()?.subscriber).map(Self::Unsubscribe)
        } else if call.is::<Publications>() {
            let Publications { batch } = call.decode()?;
            let mut checked = PubSubBatchTransport::default();
            for publication in &batch {
                checked.clear();
                checked
                    .merge(publication.clone())
                    .map_err(|error| GrainError::new(ErrorCode::InvalidArgument, error.to_string()))?;
            }
            Ok(Self::PublishMany(batch))
        } else {
            // Forwarded unchanged. It must be valid, since subscribers receive it in a batch with others.
            call.decode::<PubSubBatchTransport>()?;
            Ok(Self::Publish(call.data()))
        }
    }
}

impl TopicState {
    /// Adds the subscribers of an earlier activation.
    fn restore(&mut self, myself: &ActorRef<TopicMessage>, subscribers: impl Iterator<Item = Subscriber>) {
        for subscriber in subscribers {
            let request = self.context.cluster().current_node().request_id();
            self.step(myself, Input::Subscribe { request, subscriber });
        }
    }

    /// Removes blocked members. It runs before each request, so that no member is served once it is blocked. Returns
    /// whether this member still owns the topic.
    fn follow_topology(&mut self, myself: &ActorRef<TopicMessage>) -> bool {
        let node = Arc::clone(self.context.cluster().current_node());
        let view = node.view.load();
        let version = view.topology().version();
        if std::mem::replace(&mut self.seen, version) != version {
            self.is_owner = view.owner(self.context.identity()).is_some_and(|owner| owner.id == node.me.id);
            for member in view.topology().blocked() {
                self.step(myself, Input::MemberGone(*member));
            }
        }
        self.is_owner
    }

    fn handle_request(&mut self, myself: &ActorRef<TopicMessage>, asked: TopicRequest, answer: Answer) {
        if let TopicRequest::Subscribe(Subscriber::Member(member)) = asked
            && self.context.cluster().current_node().view.load().topology().is_blocked(member)
        {
            answer.send(Err(GrainError::new(ErrorCode::FailedPrecondition, format!("{member} is blocked"))));
            return;
        }
        if let TopicRequest::Unsubscribe(grain @ Subscriber::Grain(_)) = &asked
            && let Some(unsubscribed) = &mut self.unsubscribed
            && unsubscribed.len() < CONFIG.max_subscribers
        {
            unsubscribed.insert(grain.clone());
        }

        let request = self.context.cluster().current_node().request_id();
        let taken = matches!(asked, TopicRequest::PublishMany(_)).then(BTreeMap::new);
        let node = if let TopicRequest::Subscribe(Subscriber::Member(node)) = asked { Some(node) } else { None };
        let (batch, input) = match asked {
            TopicRequest::Subscribe(subscriber) => (Vec::new(), Input::Subscribe { request, subscriber }),
            TopicRequest::Unsubscribe(subscriber) => (Vec::new(), Input::Unsubscribe { request, subscriber }),
            TopicRequest::Publish(batch) => (vec![batch], Input::Publish { publication: request }),
            TopicRequest::PublishMany(batch) => (batch, Input::Publish { publication: request }),
        };

        let bytes = self.bytes + size(&batch);
        let publications = self.publications + batch.len();
        if self.bytes > 0 && bytes > MAX_BYTES || publications > CONFIG.max_publications {
            answer.refuse(NotDeliveredReason::Overloaded);
            return;
        }
        self.bytes = bytes;
        self.publications = publications;
        self.open.insert(request, PendingRequest { answer, node, batch: batch.into(), taken });
        self.step(myself, input);
    }

    fn delivered(&mut self, myself: &ActorRef<TopicMessage>, report: DeliveryReport) {
        let DeliveryReport { subscriber, outcomes } = report;
        for DeliveryOutcome { publication, accepted: Accepted { count, status }, is_skipped } in outcomes {
            if is_skipped {
                self.sessions.record_loss(&subscriber);
            }
            if status != DeliveryStatus::Delivered
                && let Some(PendingRequest { taken: Some(taken), .. }) = self.open.get_mut(&publication)
            {
                taken.insert(subscriber.clone(), u32::try_from(count).unwrap_or_default());
            }
            let subscriber = subscriber.clone();
            self.step(myself, Input::Delivered { publication, subscriber, status });
        }
    }

    fn step(&mut self, myself: &ActorRef<TopicMessage>, input: Input) {
        let mut out = std::mem::take(&mut self.out);
        self.topic.handle(self.context.cluster().current_node().clock.now(), input, &mut out);
        for effect in out.drain_effects() {
            self.perform(myself, effect);
        }
        for event in out.drain_events() {
            match event {
                Event::Subscribed(subscriber) => logging::debug!(?subscriber, "subscribed"),
                Event::Unsubscribed(subscriber, reason) => {
                    logging::debug!(?subscriber, ?reason, "unsubscribed");
                    self.queues.remove(&subscriber);
                    self.sessions.end(&subscriber);
                }
            }
        }
        self.out = out;
    }

    fn perform(&mut self, myself: &ActorRef<TopicMessage>, effect: Effect) {
        match effect {
            Effect::Deliver { publication, subscriber } => self.enqueue(myself, publication, &subscriber),
            Effect::Answer { request, answer } => self.answer(request, answer),
            Effect::SetTimer(timer) => {
                self.timer.set(myself, timer.after, move || TopicMessage::Timer(timer.epoch));
            }
        }
    }

    fn enqueue(&mut self, myself: &ActorRef<TopicMessage>, publication: RequestId, subscriber: &Subscriber) {
        let Some(batch) = self.open.get(&publication).map(|open| Arc::clone(&open.batch)) else { return };
        let open = || {
            let myself = myself.clone();
            let reporter = self.reporter.clone();
            let of = subscriber.clone();
            SubscriberQueue::open(&self.context, subscriber, self.reconnect_by, move |outcomes| {
                let is_running = reporter.send(DeliveryReport { subscriber: of.clone(), outcomes }).is_ok();
                let _ = myself.cast(TopicMessage::Delivered);
                is_running
            })
        };
        self.queues.entry(subscriber.clone()).or_insert_with(open).deliver(publication, batch);
    }

    fn answer(&mut self, request: RequestId, answer: topic::Answer) {
        let Some(open) = self.open.remove(&request) else { return };
        self.bytes -= size(&open.batch);
        self.publications -= open.batch.len();

        if let topic::Answer::Published(receipt) = &answer {
            // A node knows which of its streams were full.
            for (subscriber, _) in receipt.failed.iter().filter(|(_, status)| *status != DeliveryStatus::Overloaded) {
                self.sessions.record_loss(subscriber);
            }
        }

        let reply = match answer {
            topic::Answer::Subscribed => {
                Reply::message(&Subscribed { session: open.node.map_or(0, |node| self.sessions.id_of(node)) })
            }
            topic::Answer::Unsubscribed => Reply::message(&UnsubscribeResponse {}),
            topic::Answer::Published(receipt) => match (PublishResponse::from(&receipt), open.taken) {
                (response, None) => Reply::message(&response),
                (last, Some(taken)) => {
                    let taken = receipt.failed.iter().map(|(failed, _)| *taken.get(failed).unwrap_or(&0));
                    Reply::message(&PublicationsResponse { last: Some(last), taken: taken.collect() })
                }
            },
            topic::Answer::Overloaded => {
                open.answer.refuse(NotDeliveredReason::Overloaded);
                return;
            }
        };
        open.answer.send(reply);
    }
}
