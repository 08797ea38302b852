mod joins;

use std::sync::Arc;

use fnv::FnvHashMap;
use gristmill_core::membership::internal::{InternalEffect, InternalEvent, InternalInput, MembershipOut};
use gristmill_core::membership::witness::Operation;
use gristmill_core::membership::{
    Config, Effect, Event, Input, Membership, Message, Phase, Quarantine, Record, SendFailure,
};
use gristmill_core::ownership::DiscardScope;
use gristmill_core::placement::activations::internal::MergeStart;
use gristmill_core::topology::TopologyUpdated;
use gristmill_core::{Address, Member, MemberStatus, Outbox, RequestId};
use gristmill_messages::cluster::TopologyRequest;
use gristmill_messages::membership as wire;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, cluster, logging};
use gristmill_transport::Lane;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::call::reserved::{WITNESS_KIND, is_marker};
use crate::call::schema::ownership::{GenerationRequest, GenerationResponse};
use crate::node::peers::ContactError;
use crate::node::{Block, Joined, MemberInfo, MemberListMessage, Node, NotJoined, PeerRequest, refuse_unknown};
use crate::runtime::environment::random;
use crate::runtime::hash::HashSet;
use crate::runtime::tasks::{Tasks, spawn_boxed};
use crate::runtime::timer::Timer;
use crate::system::links::{LinksRequest, answer_survey};
use crate::system::member_list::join_request::Response;
use crate::system::member_list::proxy::{OfferAnswer, ProxyOffer, ProxyOfferResponse, RosterRequest, RosterResponse};
use crate::system::member_list::publish::publish;
use crate::system::member_list::witness::RosterStore;
use crate::telemetry::event::{ClusterEvent, FenceReason};

/// Owns the membership table of a member and publishes its topology.
pub(crate) struct MemberListActor;

pub(crate) struct MemberListState {
    node: Arc<Node>,
    membership: Membership,
    out: MembershipOut,
    joins: FnvHashMap<RequestId, PeerRequest>,
    /// The addresses to which a join request is in flight.
    pending_joins: HashSet<Address>,
    /// The addresses that this node has warned of, because another cluster runs there.
    foreign_addresses: HashSet<Address>,
    started_at: Instant,
    joined: Option<oneshot::Sender<Result<Joined, NotJoined>>>,
    departed: Option<oneshot::Sender<()>>,
    timer: Timer,
    witness: Option<Arc<RosterStore>>,
    /// The latest storage operation of the witness.
    operation: Tasks,
}

#[async_trait]
impl Actor for MemberListActor {
    type Msg = MemberListMessage;
    type State = MemberListState;
    type Arguments = Arc<Node>;

    async fn pre_start(
        &self,
        _: ActorRef<MemberListMessage>,
        node: Arc<Node>,
    ) -> Result<MemberListState, ActorProcessingErr> {
        let config = Config { downing: node.config.downing, ..node.config.timing.membership.clone() };
        let mut membership = Membership::new(config, node.me.clone(), random());
        if !node.config.warm_up.is_zero() {
            let with_grains =
                node.me.kinds.iter().filter(|kind| !is_marker(kind.as_str()) && kind.as_str() != WITNESS_KIND);
            membership.warm_up(node.config.warm_up, with_grains.cloned().collect());
        }
        if node.config.hosting.keeps_memory {
            membership.keep_memory();
        }
        if node.config.storage.is_none() {
            membership.run_without_storage();
        }
        Ok(MemberListState {
            membership,
            out: Outbox::new(),
            joins: FnvHashMap::default(),
            pending_joins: HashSet::default(),
            foreign_addresses: HashSet::default(),
            started_at: Instant::now(),
            joined: None,
            departed: None,
            timer: Timer::default(),
            witness: RosterStore::of(&node).map(Arc::new),
            operation: Tasks::default(),
            node,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<MemberListMessage>,
        message: MemberListMessage,
        state: &mut MemberListState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            MemberListMessage::Start { seeds, known, cut_off, joined } => {
                state.membership.remember_members(&known);
                state.joined = Some(joined);
                let input = match cut_off {
                    None => Input::Start { seeds },
                    Some((was, members)) => Input::Return { through: seeds, was, members },
                };
                state.step(&myself, input);
            }
            MemberListMessage::Discovered(addresses) => state.step(&myself, Input::Discovered { addresses }),
            MemberListMessage::Revisit(addresses) => state.revisit(&myself, addresses),
            MemberListMessage::Busy => state.membership.seed_is_busy(state.node.clock.now()),
            MemberListMessage::Membership(input) => state.step(&myself, input),
            MemberListMessage::JoinAnswered { address, answer, responder } => {
                state.join_answered(&myself, address, answer, responder);
            }
            MemberListMessage::Witness(outcome) => {
                state.step(&myself, InternalInput::OperationCompleted(outcome));
                // A proxy hides the outage from the machine.
                let read_error = state.node.witness.read_error();
                state
                    .node
                    .witness
                    .set_outage(state.membership.witness_outage().or(read_error.as_deref().map(String::as_str)));
            }
            MemberListMessage::Panicked(panic) => return Err(panic.into()),
            MemberListMessage::FromPeer(request) => state.receive(&myself, request),
            MemberListMessage::Disconnected(peer) => state.reconnect(&myself, peer),
            MemberListMessage::PeerDeparts(peer) => state.step(&myself, InternalInput::PeerDeparts(peer)),
            MemberListMessage::Explain(member, reply) => {
                drop(reply.send(state.membership.explain(member).cloned()));
            }
            MemberListMessage::Members(reply) => {
                let info = |record: &Record| MemberInfo { member: record.member().clone(), status: record.status() };
                drop(reply.send(state.membership.records().map(info).collect()));
            }
            MemberListMessage::Leave => state.step(&myself, Input::Leave),
            MemberListMessage::Depart(departed) => {
                state.departed = Some(departed);
                state.step(&myself, Input::Drained);
            }
            // These are for clients only.
            MemberListMessage::Ask | MemberListMessage::Followed(_) => {}
        }
        Ok(())
    }
}

impl MemberListState {
    fn receive(&mut self, myself: &ActorRef<MemberListMessage>, request: PeerRequest) {
        if request.is::<TopologyRequest>() {
            self.answer_topology(request);
        } else if request.is_client {
            refuse_unknown(&self.node, request);
        } else if request.is::<wire::StorageAccessRequest>() {
            self.answer_storage_access(request);
        } else if request.is::<GenerationRequest>() {
            request.answer(&GenerationResponse { generation: self.node.checks.standing().generation() });
        } else if request.is::<ProxyOffer>() {
            self.answer_offer(request);
        } else if request.is::<RosterRequest>() {
            self.act_as_proxy(request);
        } else if request.is::<LinksRequest>() {
            answer_survey(&self.node, request);
        } else if request.is::<wire::JoinRequest>() {
            self.receive_join(myself, request);
        } else {
            self.receive_message(myself, request);
        }
    }

    fn answer_storage_access(&self, request: PeerRequest) {
        let has_access = self.node.witness.access().is_stable(self.node.clock.now());
        let is_stable =
            has_access && self.membership.phase() == Phase::Up && !self.node.departure.has_stopped_serving();
        request.answer(&wire::StorageAccessResponse { is_stable });
    }

    fn answer_offer(&self, request: PeerRequest) {
        let Ok(offer) = request.decode::<ProxyOffer>() else {
            refuse_unknown(&self.node, request);
            return;
        };
        let answer = offer.answer(&self.node, self.membership.phase());
        if answer == OfferAnswer::Accepted {
            self.node.witness.use_proxy(Member::new(request.from, offer.address, []));
        }
        request.answer(&ProxyOfferResponse { answer: answer.into() });
    }

    /// The request keeps its permit of the inbox, which bounds the number of these tasks.
    fn act_as_proxy(&self, request: PeerRequest) {
        let operation = request.decode().ok().and_then(RosterRequest::into_operation);
        let Some((operation, witness)) = operation.zip(self.witness.clone()) else {
            refuse_unknown(&self.node, request);
            return;
        };
        spawn_boxed(async move {
            let outcome = witness.perform(operation).await;
            request.answer(&RosterResponse::of(outcome));
        });
    }

    fn receive_message(&mut self, myself: &ActorRef<MemberListMessage>, request: PeerRequest) {
        let message = request.decode::<wire::MembershipMessage>().ok().and_then(|message| message.try_into().ok());
        match message {
            Some(message) => self.step(myself, Input::Received { from: request.from, message }),
            None => refuse_unknown(&self.node, request),
        }
    }

    /// Answers a client's long poll as soon as the topology differs from the one that it knows. After a timeout, the
    /// answer is a topology without members.
    fn answer_topology(&self, request: PeerRequest) {
        let Ok(TopologyRequest { known_hash }) = request.decode() else {
            refuse_unknown(&self.node, request);
            return;
        };
        let node = Arc::clone(&self.node);
        let mut view = self.node.view.changes();
        spawn_boxed(async move {
            let is_known = || node.view.load().topology().content_hash().get() == known_hash;
            let changed = async { while is_known() && view.changed().await.is_ok() {} };
            drop(timeout(node.config.timing.membership.gossip_interval, changed).await);

            let topology = if is_known() {
                cluster::ClusterTopology { topology_hash: known_hash, ..Default::default() }
            } else {
                node.view.load().topology().as_ref().into()
            };
            request.answer(&topology);
        });
    }

    /// Lets the machine take a step, and carries out its decisions.
    fn step(&mut self, myself: &ActorRef<MemberListMessage>, input: impl Into<InternalInput>) {
        let mut out = std::mem::take(&mut self.out);
        self.membership.handle_internal(self.node.clock.now(), input.into(), &mut out);
        self.node.witness.set_in_charge(self.membership.is_witness_in_charge());

        for effect in out.drain_effects() {
            self.perform(myself, effect);
        }
        if let Some(end) = self.membership.lease() {
            self.node.lease.set(self.node.clock.instant(end));
        }

        let has_events = !out.is_empty();
        for event in out.drain_events() {
            match event {
                InternalEvent::Public(event) => self.handle_event(event),
                InternalEvent::ClustersMerged => self.refresh_after_merge(),
            }
        }
        self.out = out;

        if self.node.telemetry.metrics.is_on() {
            self.update_metrics();
            if has_events {
                self.count_members();
            }
        }
        // Only after the events, so that the joiner finds itself in the topology.
        if self.membership.phase() == Phase::Up
            && let Some(joined) = self.joined.take()
        {
            drop(joined.send(Ok(Joined { has_other_seeds: self.membership.has_other_seeds() })));
        }
    }

    /// Reconnects immediately: a lost connection is no evidence of a failure, but a refused one is.
    fn reconnect(&self, myself: &ActorRef<MemberListMessage>, peer: MemberId) {
        let is_alive = |status| !matches!(status, MemberStatus::Dead | MemberStatus::Removed);
        let Some(endpoint) = self.node.peers.known(peer) else { return };
        if !self.membership.status(peer).is_some_and(is_alive) {
            return;
        }

        let deadline = Instant::now() + self.node.config.timing.membership.probe_interval;
        let myself = myself.clone();
        spawn_boxed(async move {
            if let Err(error) = endpoint.connection(Lane::Control, deadline).await {
                drop(myself.cast(MemberListMessage::Membership(failed(peer, &error))));
            }
        });
    }

    /// Copies the membership statistics into the metrics.
    fn update_metrics(&self) {
        let stats = self.membership.stats();
        let metrics = &self.node.telemetry.metrics;
        metrics.probes.set(stats.probes);
        metrics.failed_probes.set(stats.failed);
        metrics.accusations.set(stats.accusations);
        metrics.refuted_suspicions.set(stats.refuted);
        metrics.table_comparisons.set(stats.comparisons);
        metrics.local_health.set(stats.health.into());
        metrics.probe_round_trip.set(stats.round_trip.unwrap_or_default());
        metrics.settled_members.set(stats.settled as u64);
        metrics.witness.set(self.membership.is_witness_in_charge().into());
    }

    fn count_members(&self) {
        let metrics = &self.node.telemetry.metrics;
        let states = [
            (MemberStatus::Joining, &metrics.joining_members),
            (MemberStatus::Up, &metrics.up_members),
            (MemberStatus::Suspect, &metrics.suspects),
            (MemberStatus::Leaving, &metrics.leaving_members),
            (MemberStatus::Dead, &metrics.dead_members),
        ];
        for (state, gauge) in states {
            gauge.set(self.membership.records().filter(|record| record.status() == state).count() as u64);
        }
    }

    fn perform(&mut self, myself: &ActorRef<MemberListMessage>, effect: InternalEffect) {
        match effect {
            InternalEffect::StartOperation(operation) => self.start_operation(myself, operation),
            InternalEffect::Public(Effect::Join { address, joiner }) => self.request_join(myself, address, joiner),
            InternalEffect::Public(Effect::AnswerJoin { request, answer }) => {
                if let Some(request) = self.joins.remove(&request) {
                    request.answer(&Response::new(&answer, self.membership.cluster_age(self.node.clock.now())));
                }
            }
            InternalEffect::Public(Effect::Send { to, address, message }) => self.send(myself, to, address, message),
            InternalEffect::Public(Effect::SetTimer(timer)) => {
                let fired = Input::Timer(timer.epoch);
                self.timer.set(myself, timer.after, move || MemberListMessage::Membership(fired));
            }
        }
    }

    fn start_operation(&mut self, myself: &ActorRef<MemberListMessage>, operation: Operation) {
        let Some(witness) = self.witness.clone() else { return };
        let actor = myself.clone();
        let node = Arc::clone(&self.node);
        let performed = async move {
            let outcome = witness.perform_for(&node, operation).await;
            drop(actor.cast(MemberListMessage::Witness(outcome)));
        };
        // The previous operation has ended; this frees its task.
        self.operation = Tasks::default();
        self.operation.spawn("witness operation", performed, myself, MemberListMessage::Panicked);
    }

    fn send(&self, myself: &ActorRef<MemberListMessage>, to: MemberId, address: Address, message: Message) {
        let node = Arc::clone(&self.node);
        let myself = myself.clone();
        spawn_boxed(async move {
            if let Err(error) = send(&node, to, &address, &message).await {
                node.telemetry.metrics.failed_sends.add_one();
                if node.view.load().topology().is_blocked(to) {
                    // The member learns that it was declared dead when it reconnects.
                    node.peers.disconnect(to, "it is blocked");
                }
                drop(myself.cast(MemberListMessage::Membership(failed(to, &error))));
            }
        });
    }

    fn handle_event(&mut self, event: Event) {
        let node = &self.node;
        match event {
            Event::TopologyChanged => self.refresh(),
            Event::JoinFailed(error) => {
                if let Some(joined) = self.joined.take() {
                    drop(joined.send(Err(NotJoined::Member(error))));
                }
            }
            Event::Left => {
                if let Some(departed) = self.departed.take() {
                    _ = departed.send(());
                }
            }
            Event::Fenced(fence) => self.fence(FenceReason::Partition(fence)),
            Event::Evicted { by } => {
                if self.membership.is_unlisted() {
                    logging::warn!(
                        "the witness no longer lists this member: it was evicted, or the database was restored"
                    );
                }
                self.fence(FenceReason::DeclaredDead { by });
            }
            Event::SenderUnknown { member } => {
                logging::debug!(?member, "ignored a message from a node that is not a member");
            }
            Event::Joined | Event::NotStarted => {}
            Event::Isolated => {
                let silence = node.config.timing.membership.isolated_after;
                let is_silent = || format!("no message from another member for {silence:?}");
                node.set_isolated(Some(self.membership.pause_reason().unwrap_or_else(is_silent)));
            }
            Event::IsolationEnded => node.set_isolated(None),
            Event::StatusChanged { member, from, to, observed_at } => {
                match to {
                    MemberStatus::Dead => node.peers.forget(member.id, "it was declared dead"),
                    MemberStatus::Removed => forget_later(node, member.id),
                    MemberStatus::Joining | MemberStatus::Up | MemberStatus::Leaving | MemberStatus::Suspect => {}
                }
                self.report(ClusterEvent::MemberStatusChanged { member, from, to, observed_at });
            }
            Event::Quarantined(Quarantine { member, reason, .. }) => {
                self.report(ClusterEvent::MemberQuarantined { member, reason, observed_at: node.clock.now() });
            }
            Event::Suspected { member, by, evidence } => {
                self.report(ClusterEvent::MemberSuspected { member, by, evidence })
            }
            Event::SuspicionRefuted { member } => self.report(ClusterEvent::SuspicionRefuted { member }),
            Event::EvictionsHalted { suspects } => self.report(ClusterEvent::EvictionsHalted { suspects }),
            Event::EvictionsResumed { suspects } => self.report(ClusterEvent::EvictionsResumed { suspects }),
            Event::TransitionRefused { member, from, to, reason } => {
                self.report(ClusterEvent::TransitionRefused { member, from, to, reason });
            }
        }
    }

    fn report(&self, event: ClusterEvent) {
        // The existing members that this node discovers while joining are not logged.
        if self.joined.is_none() {
            log(&event);
            self.node.telemetry.events.record_membership(&event);
        }
        self.node.telemetry.event(event);
    }

    /// Publishes the topology if it has changed.
    fn refresh(&self) {
        let last = Arc::clone(self.node.view.load().topology());
        if let Some(updated) = self.membership.topology_after(&last, self.node.clock.now()) {
            self.publish_topology(updated);
        }
    }

    /// Like [`refresh`](Self::refresh), but first restarts the handover. With a storage backend, it also discards the
    /// activations that the other cluster may have outdated.
    fn refresh_after_merge(&self) {
        let node = &self.node;
        let last = Arc::clone(node.view.load().topology());
        let updated = self.membership.topology_after(&last, node.clock.now());

        let topology = updated.as_ref().map_or(&last, |updated| &updated.topology);
        let members = topology.members().len();
        logging::warn!(members, "this cluster has merged with another one; a grain may have run in both");

        if let Some(parts) = node.parts() {
            let start = MergeStart {
                version: topology.version(),
                has_stalled: self.membership.awaits_merge(),
                awaits_successor: node.departure.state().awaits_successor(),
                trusts_peers: self.membership.trusts_peers_in_a_merge(),
            };
            parts.directory.restart_handover(node, start);
            if node.config.storage.is_some() {
                parts.directory.discard(node, DiscardScope::All);
            }
        }
        if let Some(updated) = updated {
            self.publish_topology(updated);
        }
    }

    fn publish_topology(&self, updated: TopologyUpdated) {
        let block = |dead: Quarantine| (dead.member.id, Block { reason: dead.to_string(), until: dead.until });
        for member in self.node.view.replace_blocks(self.membership.quarantined().into_iter().map(block).collect()) {
            self.node.topics.deaths.add(member);
        }
        publish(&self.node, updated);
    }

    /// Stops this node from serving, with immediate effect. The root actor then shuts it down or rejoins.
    fn fence(&self, reason: FenceReason) {
        self.node.fence(reason.clone());
        self.node.telemetry.event(ClusterEvent::Fenced { member: self.node.me.id, reason });
    }
}

/// Logs joins, leaves and deaths.
fn log(event: &ClusterEvent) {
    match event {
        ClusterEvent::MemberStatusChanged { member, from, to: MemberStatus::Up, .. }
            if *from != Some(MemberStatus::Suspect) =>
        {
            logging::info!(member = %member.id, address = %member.address, "a member has joined");
        }
        ClusterEvent::MemberStatusChanged { member, to: MemberStatus::Leaving, .. } => {
            logging::info!(member = %member.id, address = %member.address, "a member is leaving");
        }
        ClusterEvent::MemberQuarantined { member, reason, .. } => {
            logging::info!(member = %member.id, address = %member.address, %reason, "a member was declared dead");
        }
        _ => {}
    }
}

/// Forgets a member that has left, after giving it time to close its own connections. Its last replies may arrive after
/// the notice of its departure, which travels on another lane.
fn forget_later(node: &Arc<Node>, member: MemberId) {
    let after = node.config.timing.membership.leave_linger;
    let node = Arc::downgrade(node);
    spawn_boxed(async move {
        tokio::time::sleep(after).await;
        if let Some(node) = node.upgrade() {
            node.peers.forget(member, "it has left");
        }
    });
}

/// Converts a failed send or dial into a membership input.
fn failed(member: MemberId, error: &ContactError) -> Input {
    let failure = match error {
        ContactError::NotListening(_) => SendFailure::Refused,
        ContactError::Superseded(by) => SendFailure::Superseded { by: *by },
        ContactError::Blocked(_) => SendFailure::Blocked,
        ContactError::Unreachable(_) | ContactError::Refused(_) | ContactError::Itself => SendFailure::Unreachable,
    };
    Input::SendFailed { member, failure }
}

async fn send(node: &Node, to: MemberId, address: &Address, message: &Message) -> Result<(), ContactError> {
    let endpoint = node.peers.endpoint(to, address);
    let deadline = Instant::now() + node.config.timing.membership.probe_interval;
    let message = wire::MembershipMessage::from(message);
    node.peers.tell(&endpoint, Lane::Control, SystemActor::MemberList, &message, deadline).await
}
