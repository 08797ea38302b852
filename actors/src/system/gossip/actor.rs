use std::collections::BTreeMap;
use std::sync::Arc;

use fnv::FnvHashMap;
use gristmill_core::gossip::{
    Delta, DeltaAck, Effect, Event, Gossip, GossipKey, GossipValue, HEARTBEAT, Input, SetRefusal, TOPOLOGY,
};
use gristmill_core::{Outbox, RequestId, Timestamp};
use gristmill_messages::cluster::{GossipRequest, GossipResponse};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{MemberId, TopologyHash, logging};
use gristmill_transport::Lane;
use prost::Message as _;
use ractor::{Actor, ActorProcessingErr, ActorRef};

use crate::call::schema::statistics::MemberLosses;
use crate::node::peers::ContactError;
use crate::node::{GossipExport, GossipMessage, Node, PeerRequest, PlacementMessage, Role, Values, refuse_unknown};
use crate::runtime::environment::random;
use crate::runtime::tasks::spawn_boxed;
use crate::runtime::timer::deadline_in;
use crate::system::gossip::keys::{heartbeat, topology_hash, topology_value};
use crate::system::gossip::losses;
use crate::system::gossip::watchers::Watchers;
use crate::telemetry::event::{ClusterEvent, TopologyApplyError};

/// Owns the gossip state of this member.
pub(crate) struct GossipActor;

pub(crate) struct GossipState {
    node: Arc<Node>,
    gossip: Gossip,
    out: Outbox<Effect, Event>,
    pending_requests: FnvHashMap<RequestId, PeerRequest>,
    watchers: Watchers,
    /// The values that the application has written.
    own_values: BTreeMap<GossipKey, GossipValue>,
    /// The topology hash, if all active members have the same one.
    agreed: Option<GossipValue>,
    /// The hash that this member last published.
    published_hash: Option<TopologyHash>,
    /// When the topology began to differ from the one of the last consensus.
    diverged_at: Option<Timestamp>,
}

/// What an input has done to the values.
#[derive(Default)]
struct StepResult {
    /// Set if the input was a write, and was rejected.
    refusal: Option<SetRefusal>,
    changed: bool,
}

#[async_trait]
impl Actor for GossipActor {
    type Msg = GossipMessage;
    type State = GossipState;
    type Arguments = Arc<Node>;

    async fn pre_start(
        &self,
        myself: ActorRef<GossipMessage>,
        node: Arc<Node>,
    ) -> Result<GossipState, ActorProcessingErr> {
        node.config.timing.gossip.validate()?;
        if node.role == Role::Member {
            myself.send_interval(node.config.timing.gossip.interval, || GossipMessage::Beat);
        }
        let gossip = Gossip::new(node.config.timing.gossip.clone(), node.me.id, random());
        let watchers = Watchers { is_client: node.role == Role::Client, ..Watchers::default() };
        Ok(GossipState {
            node,
            gossip,
            out: Outbox::new(),
            pending_requests: FnvHashMap::default(),
            watchers,
            own_values: BTreeMap::new(),
            agreed: None,
            published_hash: None,
            diverged_at: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<GossipMessage>,
        message: GossipMessage,
        state: &mut GossipState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GossipMessage::Start => state.step(&myself, Input::Start),
            GossipMessage::Stop => {
                state.step(&myself, Input::Stop);
                state.check_consensus();
                myself.stop(None);
            }
            GossipMessage::TopologyChanged(applied) => drop(applied.send(state.topology_changed(&myself))),
            GossipMessage::Gossip(input) => state.step(&myself, input),
            GossipMessage::Timer(epoch) => state.step(&myself, Input::Timer(epoch)),
            GossipMessage::Beat => state.send_heartbeat(&myself),
            GossipMessage::Counted(value) => state.step(&myself, Input::Set { key: HEARTBEAT.into(), value }),
            GossipMessage::FromPeer(request) if request.is::<MemberLosses>() => {
                losses::receive_announcement(&state.node, request);
            }
            GossipMessage::FromPeer(request) => state.receive(&myself, request),
            GossipMessage::Write { key, value, reply } => {
                let _ = reply.send(state.write(&myself, key, value));
            }
            GossipMessage::Export(reply) => {
                let values = std::mem::take(&mut state.own_values);
                drop(reply.send(GossipExport { values, ..state.watchers.export(&state.gossip) }));
                // Later requests go to the next instance.
                myself.stop(None);
            }
            GossipMessage::Import(mut export) => {
                for (key, value) in std::mem::take(&mut export.values) {
                    if let Err(refusal) = state.write(&myself, key, Some(value)) {
                        logging::warn!(%refusal, "failed to restore a shared value");
                    }
                }
                state.watchers.import(export, &state.gossip);
            }
            GossipMessage::Read { key, reply } => drop(reply.send(state.values(key.as_str()))),
            GossipMessage::Subscribe { key, reply } => {
                let values = state.values(key.as_str());
                drop(reply.send((values, state.watchers.subscribe(key))));
            }
            GossipMessage::Watch { key, reply } => drop(reply.send(state.watchers.watch(key, &state.gossip))),
        }
        Ok(())
    }
}

impl GossipState {
    /// Counts the grains in a task.
    fn send_heartbeat(&self, myself: &ActorRef<GossipMessage>) {
        let node = Arc::clone(&self.node);
        let myself = myself.clone();
        spawn_boxed(async move {
            let Some(parts) = node.parts() else { return };
            let Some(counts) = parts.placement.ask(PlacementMessage::Count).await else { return };
            let losses = losses::for_heartbeat(&node, &counts);
            drop(myself.cast(GossipMessage::Counted(heartbeat(counts, &losses))));
        });
    }

    fn values(&self, key: &str) -> Values {
        self.gossip.get(key).map(|(member, value)| (member, value.clone())).collect()
    }

    /// Updates the members and publishes the topology hash in one step, so that no consensus check compares the new
    /// members with the old hash. A client does not take part in gossip.
    fn topology_changed(&mut self, myself: &ActorRef<GossipMessage>) -> Result<(), TopologyApplyError> {
        if self.node.role == Role::Client {
            return Ok(());
        }
        let me = self.node.me.id;
        let topology = Arc::clone(self.node.view.load().topology());
        let members = topology.members().iter().map(|member| member.id).filter(|id| *id != me).collect();
        // The hash does not cover the block list.
        if self.published_hash.replace(topology.hash()) != Some(topology.hash()) {
            self.diverged_at.get_or_insert_with(|| self.node.clock.now());
        }
        for (_, heartbeat) in self.gossip.get(HEARTBEAT).filter(|(member, _)| topology.is_blocked(*member)) {
            losses::member_died(&self.node, heartbeat);
        }
        self.feed(myself, Input::MembersChanged { members });
        let input = Input::Set { key: TOPOLOGY.into(), value: topology_value(topology.hash()) };
        let StepResult { refusal, .. } = self.feed(myself, input);
        self.check_consensus();
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    fn receive(&mut self, myself: &ActorRef<GossipMessage>, request: PeerRequest) {
        let metrics = &self.node.telemetry.metrics;
        metrics.gossip_received_bytes.add(request.len() as u64);
        let decoded = request.decode::<GossipRequest>().ok().and_then(|delta| Delta::try_from(delta).ok());
        match decoded.filter(|_| request.is::<GossipRequest>()) {
            Some(delta) => {
                metrics.gossip_received_entries.add(delta.entries.len() as u64);
                let id = self.node.request_id();
                self.pending_requests.insert(id, request);
                self.step(myself, Input::Requested { request: id, delta });
            }
            None => refuse_unknown(&self.node, request),
        }
    }

    fn write(
        &mut self,
        myself: &ActorRef<GossipMessage>,
        key: GossipKey,
        value: Option<GossipValue>,
    ) -> Result<(), SetRefusal> {
        let input = match value.clone() {
            Some(value) => Input::Set { key: key.clone(), value },
            None => Input::Remove { key: key.clone() },
        };
        let StepResult { refusal, changed } = self.feed(myself, input);
        if changed {
            self.check_consensus();
        }
        if refusal.is_none() && !key.is_reserved() {
            match value {
                Some(value) => self.own_values.insert(key, value),
                None => self.own_values.remove(&key),
            };
        }
        refusal.map_or(Ok(()), Err)
    }

    fn step(&mut self, myself: &ActorRef<GossipMessage>, input: Input) {
        if self.feed(myself, input).changed {
            self.check_consensus();
        }
    }

    /// Passes an input to the state machine, without checking the consensus.
    fn feed(&mut self, myself: &ActorRef<GossipMessage>, input: Input) -> StepResult {
        let mut out = std::mem::take(&mut self.out);
        self.gossip.handle(self.node.clock.now(), input, &mut out);
        for effect in out.drain_effects() {
            self.perform(myself, effect);
        }

        let mut result = StepResult::default();
        for event in out.drain_events() {
            logging::trace!(?event, "gossip");
            self.watchers.notify(&event);
            if let Event::Updated { key, value, .. } = &event
                && key.as_str() == HEARTBEAT
            {
                losses::receive_heartbeat(&self.node, value);
            }
            match event {
                Event::Updated { .. } | Event::Removed { .. } => result.changed = true,
                Event::Purged { .. } => {}
                // Normal while members join and leave.
                Event::Refused { .. } => self.node.telemetry.metrics.gossip_refused.add_one(),
                Event::SetRefused { reason, .. } => result.refusal = Some(reason),
            }
        }
        self.out = out;
        result
    }

    /// Updates the consensus handles, and reports changes in the topology consensus.
    fn check_consensus(&mut self) {
        self.watchers.check_consensus(&self.gossip);
        let agreed = self.gossip.consensus(TOPOLOGY);
        if self.agreed.as_ref() == agreed {
            return;
        }
        self.agreed = agreed.cloned();
        match &self.agreed {
            Some(value) => {
                let Some(hash) = topology_hash(value) else { return };
                let now = self.node.clock.now();
                let after = now.since(self.diverged_at.take().unwrap_or(now));
                self.node.telemetry.metrics.topology_convergence.set(after);
                self.node.telemetry.event(ClusterEvent::TopologyConsensusReached { hash, after });
            }
            None => {
                self.diverged_at.get_or_insert_with(|| self.node.clock.now());
                self.node.telemetry.event(ClusterEvent::TopologyConsensusLost);
            }
        }
    }

    fn perform(&mut self, myself: &ActorRef<GossipMessage>, effect: Effect) {
        match effect {
            Effect::Send { to, delta } => {
                let node = Arc::clone(&self.node);
                let myself = myself.clone();
                spawn_boxed(async move {
                    let id = delta.id;
                    let input = match send(&node, to, delta).await {
                        Ok(ack) => Input::Answered { from: to, ack },
                        Err(error) => {
                            node.telemetry.metrics.failed_sends.add_one();
                            node.telemetry.metrics.gossip_failed_sends.add_one();
                            logging::trace!(?to, %error, "gossip request failed");
                            Input::Failed { to, delta: id }
                        }
                    };
                    drop(myself.cast(GossipMessage::Gossip(input)));
                });
            }
            Effect::Answer { request, answer } => {
                if let Some(request) = self.pending_requests.remove(&request) {
                    match answer {
                        Ok(ack) => request.answer(&GossipResponse::from(ack)),
                        Err(refusal) => request.refuse(refusal.into(), refusal.to_string()),
                    }
                }
            }
            Effect::SetTimer(timer) => {
                self.node.telemetry.metrics.gossip_rounds.add_one();
                myself.send_after(timer.after, move || GossipMessage::Timer(timer.epoch));
            }
        }
    }
}

async fn send(node: &Node, to: MemberId, delta: Delta) -> Result<DeltaAck, ContactError> {
    let gone = || ContactError::Unreachable("it is not in the topology".into());
    let member = node.view.load().topology().member(to).cloned().ok_or_else(gone)?;
    let deadline = deadline_in(node.config.timing.gossip.request_timeout);
    node.telemetry.metrics.gossip_sent_entries.add(delta.entries.len() as u64);
    let request = GossipRequest::from(delta);
    if node.telemetry.metrics.is_on() {
        node.telemetry.metrics.gossip_sent_bytes.add(request.encoded_len() as u64);
    }
    let response: GossipResponse =
        node.peers.ask(&member, Lane::Control, SystemActor::Gossip, &request, deadline).await?;
    Ok(DeltaAck::from(&response))
}

#[cfg(test)]
mod tests;
