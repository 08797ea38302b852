//! The grain of a live topic.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::request::NotDeliveredReason;
use gristmill_core::topic::live::{LiveTopic, Read, TICK};
use gristmill_core::topic::log::Subscription;
use gristmill_messages::TopologyVersion;
use prost::Message as _;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::input::Input;
use super::protocol::name_of;
use super::sleepers::Sleepers;
use super::{compat, delivery, subscribers};
use crate::call::{Call, Reply};
use crate::grain::{Answer, GrainContext, HostedCall};
use crate::node::topics::work::{TopicWork, WorkGuard};
use crate::runtime::environment::random;
use crate::runtime::ractor_features::local_message;
use crate::runtime::timer::Timer;
use crate::system::topic::protocol::max_call_bytes;
use crate::system::topic::{CONFIG, handover};

/// The number of ticks without a call after which an idle topic is deactivated.
const IDLE_TICKS: u32 = 6;

/// How long an activation waits for a busy predecessor. Publishers give up after the request timeout, by default 5 s.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct LiveActor;

pub(crate) enum LiveMessage {
    Call(HostedCall),
    Tick,
    /// The stored subscribers, unless they could not be read. A shutdown waits for them, since messages do.
    Loaded(Option<Vec<Subscription>>, WorkGuard),
}

local_message!(LiveMessage);

impl From<HostedCall> for LiveMessage {
    fn from(call: HostedCall) -> Self {
        Self::Call(call)
    }
}

pub(crate) struct LiveState {
    context: Arc<GrainContext>,
    topic: LiveTopic,
    /// By the id of the reader.
    reads: BTreeMap<u64, WaitingRead>,
    sleepers: Sleepers,
    /// The version of the last topology that was applied.
    seen: TopologyVersion,
    /// The number of the last death of a member by then.
    last_death: u64,
    idle_ticks: u32,
    _ticks: Timer,
}

struct WaitingRead {
    read: Read,
    answer: Answer,
    /// It is answered even without news, so that it renews its lease.
    is_due: bool,
}

#[async_trait]
impl Actor for LiveActor {
    type Msg = LiveMessage;
    type State = LiveState;
    type Arguments = Arc<GrainContext>;

    async fn pre_start(
        &self,
        myself: ActorRef<LiveMessage>,
        context: Arc<GrainContext>,
    ) -> Result<LiveState, ActorProcessingErr> {
        let (snapshot, members) =
            tokio::join!(handover::take(&context, SNAPSHOT_TIMEOUT), compat::subscribed_members(&context));
        let mut topic = snapshot.map_or_else(|| LiveTopic::new(random()), LiveTopic::restore);
        for member in members {
            topic.subscribe_node(member);
        }

        let mut ticks = Timer::default();
        ticks.repeat(&myself, TICK, || LiveMessage::Tick);
        let seen = TopologyVersion::default();
        let last_death = context.cluster().original_node().topics.deaths.last_number();
        Ok(LiveState {
            context,
            topic,
            reads: BTreeMap::new(),
            sleepers: Sleepers::default(),
            seen,
            last_death,
            idle_ticks: 0,
            _ticks: ticks,
        })
    }

    async fn post_stop(&self, _: ActorRef<LiveMessage>, state: &mut LiveState) -> Result<(), ActorProcessingErr> {
        // The next activation takes the members that are dead by then for known.
        state.follow_topology();
        let topic = replace(&mut state.topic, LiveTopic::new(0));
        if !topic.is_idle() {
            let undelivered = topic.undelivered();
            handover::leave(&state.context, &topic.into_snapshot(), undelivered);
        }
        for waiting in take(&mut state.reads).into_values() {
            waiting.answer.refuse(NotDeliveredReason::Stopping);
        }
        state.sleepers.wake_all(state.context.cluster().original_node());
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<LiveMessage>,
        message: LiveMessage,
        state: &mut LiveState,
    ) -> Result<(), ActorProcessingErr> {
        state.follow_topology();
        match message {
            LiveMessage::Call(call) => call.open(|call, answer| state.handle_call(&myself, &call, answer)),
            LiveMessage::Tick => state.tick(),
            LiveMessage::Loaded(subscriptions, _work) => {
                state.topic.loaded(subscriptions);
                // The deliveries begin before that work ends.
                state.perform_work(&myself);
            }
        }
        state.perform_work(&myself);
        state.sleepers.wake_on_news(state.context.cluster().original_node(), &state.topic);
        Ok(())
    }
}

impl LiveState {
    fn follow_topology(&mut self) {
        let topology = self.context.cluster().topology();
        if replace(&mut self.seen, topology.version()) != topology.version() {
            self.topic.topology_changed();
            for death in self.context.cluster().original_node().topics.deaths.after(self.last_death) {
                self.last_death = death.number;
                self.topic.member_failed(&death.member.to_string());
            }
        }
    }

    fn handle_call(&mut self, myself: &ActorRef<LiveMessage>, call: &Call<'_>, answer: Answer) {
        self.idle_ticks = 0;
        match Input::decode(call) {
            Ok(input) => self.handle_input(myself, input, answer),
            Err(error) => answer.send(Err(error)),
        }
    }

    fn handle_input(&mut self, myself: &ActorRef<LiveMessage>, input: Input, answer: Answer) {
        let mut reply = Reply::empty();
        match input {
            Input::Read(read) => return self.read(read, answer),
            Input::Publish(batch) => reply = Reply::message(&self.topic.publish(batch)),
            Input::Close { reader } => {
                self.reads.remove(&reader);
                self.topic.remove_reader(reader);
            }
            Input::Report(report) => self.topic.report(&report),
            Input::Subscribe(subscription) => self.topic.subscribe_grain(subscription),
            Input::Remove(grain) => self.topic.remove_grain(&grain),
            Input::ConfirmStored(grain) => self.topic.subscription_stored(&grain),
            Input::ConfirmDeleted(grain) => self.topic.subscription_deleted(&grain),
            Input::ServeUntyped(request) => reply = compat::serve(&mut self.topic, request),
        }
        // Before the answer, so that a shutdown sees no gap between two deliveries.
        self.perform_work(myself);
        answer.send(reply);
        self.answer_reads();
    }

    fn read(&mut self, read: Read, answer: Answer) {
        if self.reads.len() >= CONFIG.max_subscribers {
            answer.refuse(NotDeliveredReason::Overloaded);
        } else {
            self.answer_or_keep(WaitingRead { read, answer, is_due: false });
        }
    }

    fn tick(&mut self) {
        self.topic.tick();
        self.sleepers.remove_ended(&self.topic);
        for waiting in self.reads.values_mut() {
            waiting.is_due = true;
        }
        self.answer_reads();

        self.idle_ticks = self.idle_ticks.saturating_add(1);
        if self.idle_ticks >= IDLE_TICKS && self.topic.is_idle() {
            self.context.stop();
        }
    }

    fn answer_reads(&mut self) {
        for waiting in take(&mut self.reads).into_values() {
            self.answer_or_keep(waiting);
        }
    }

    fn answer_or_keep(&mut self, waiting: WaitingRead) {
        match self.topic.read(&waiting.read, max_call_bytes(self.context.cluster().original_node())) {
            Some(messages) if waiting.is_due || waiting.read.wakes.is_some() || messages.is_news_for(&waiting.read) => {
                if !messages.is_news_for(&waiting.read) {
                    self.sleepers.add(&waiting.read);
                }
                waiting.answer.send(Ok(Reply::encoded("", messages.encode_to_vec().into())));
            }
            _ => drop(self.reads.insert(waiting.read.reader, waiting)),
        }
    }

    fn perform_work(&mut self, myself: &ActorRef<LiveMessage>) {
        let work = self.topic.take_work();
        let cluster = self.context.cluster();
        let topic = name_of(self.context.identity()).unwrap_or_default();
        delivery::log_losses(cluster.original_node(), topic, work.losses);
        for delivery in work.deliveries {
            delivery::spawn(cluster.clone(), topic.into(), delivery);
        }
        if work.loads_subscribers {
            let loading = subscribers::load(cluster.clone(), topic.into());
            let myself = myself.clone();
            let work = cluster.original_node().topics.work.begin(TopicWork::Delivery);
            self.context.spawn(async move { drop(myself.cast(LiveMessage::Loaded(loading.await, work))) });
        }
    }
}
