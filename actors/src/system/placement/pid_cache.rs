//! Locates grains. Every request reads the [`PidCache`](crate::node::PidCache) directly; the [`PidCacheActor`] resolves
//! cache misses, and removes activations that have stopped or whose member has left.

use std::convert::Infallible;
use std::sync::Arc;

use fnv::FnvHashMap;
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::pid_cache::{Config, Effect, Input, Lookups};
use gristmill_core::placement::{Location, Rendezvous, Unresolved, wire};
use gristmill_core::topology::Topology;
use gristmill_core::{Member, Outbox, RequestId};
use gristmill_messages::cluster::{ActivationResponse, ActivationTerminated};
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationEpoch, ClusterIdentity, MemberId};
use gristmill_transport::Lane;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;

use super::protocol::{Deactivation, Deactivations, LookupRequest};
use crate::call::reserved::TOPIC_KIND;
use crate::node::{DeliveryMessage, Node, PeerRequest, Pid, PidCacheMessage, PlacementMessage, refuse_unknown};
use crate::runtime::timer::deadline_in;
use crate::telemetry::event::ClusterEvent;

/// Resolves cache misses and removes stale entries.
pub(crate) struct PidCacheActor;

pub(crate) struct PidCacheState {
    node: Arc<Node>,
    lookups: Lookups,
    out: Outbox<Effect, Infallible>,
    waiting: FnvHashMap<RequestId, oneshot::Sender<Result<Pid, Unresolved>>>,
    topology: Arc<Topology>,
}

#[async_trait]
impl Actor for PidCacheActor {
    type Msg = PidCacheMessage;
    type State = PidCacheState;
    type Arguments = Arc<Node>;

    async fn pre_start(
        &self,
        _: ActorRef<PidCacheMessage>,
        node: Arc<Node>,
    ) -> Result<PidCacheState, ActorProcessingErr> {
        Ok(PidCacheState {
            node,
            lookups: Lookups::new(Config::default()),
            out: Outbox::new(),
            waiting: FnvHashMap::default(),
            topology: Arc::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PidCacheMessage>,
        message: PidCacheMessage,
        state: &mut PidCacheState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PidCacheMessage::Resolve(request, identity, demand, reply) => {
                // It may have been resolved while this message waited.
                if let Some(place) = state.node.pids.get(identity.stable_hash(), &identity) {
                    drop(reply.send(Ok(place.pid.clone())));
                    return Ok(());
                }
                state.waiting.insert(request, reply);
                state.lookups.missed(request, identity, demand, &mut state.out);
                state.perform_all(&myself, demand);
            }
            PidCacheMessage::Withdraw(request, identity) => {
                if state.waiting.remove(&request).is_some() {
                    state.step(&myself, Input::Withdrawn(request, identity));
                }
            }
            PidCacheMessage::TopologyChanged(rendezvous, applied) => {
                state.topology_changed(&myself, rendezvous);
                drop(applied.send(Ok(())));
            }
            PidCacheMessage::LookedUp(lookup, identity, result) => {
                state.step(&myself, Input::LookedUp(lookup, identity, result));
            }
            PidCacheMessage::FromPeer(request) => state.receive(request),
        }
        Ok(())
    }
}

impl PidCacheState {
    fn receive(&self, request: PeerRequest) {
        match read_announcement(&request) {
            Some((deactivations, clock)) => self.terminated(request.from, deactivations, clock),
            None => refuse_unknown(&self.node, request),
        }
    }

    fn topology_changed(&mut self, myself: &ActorRef<PidCacheMessage>, rendezvous: Arc<Rendezvous>) {
        let now = Arc::clone(rendezvous.topology());
        let before = std::mem::replace(&mut self.topology, Arc::clone(&now));
        self.step(myself, Input::TopologyChanged(rendezvous));

        for member in before.members().iter().filter(|member| now.member(member.id).is_none()) {
            let forgotten = self.node.pids.forget_member(member.id);
            let entries = forgotten.len();
            forgotten.free_gradually();
            self.node.telemetry.event(ClusterEvent::PidCacheCleared { member: member.id, entries });
        }

        // Published last, so that a subscriber finds neither owners nor activations on the blocked members.
        let is_new = |member: &&MemberId| before.blocked().binary_search(member).is_err();
        let entries = now.blocked().iter().filter(is_new).count();
        if entries > 0 {
            let blocked = now.blocked().to_vec();
            self.node.telemetry.event(ClusterEvent::BlockListApplied { entries, blocked });
        }
    }

    fn terminated(&self, member: MemberId, deactivations: Vec<Deactivation>, clock: ActivationEpoch) {
        let mut ended = Vec::with_capacity(deactivations.len());
        for deactivation in deactivations {
            let hash = deactivation.identity.stable_hash();
            self.node.pids.remove(hash, deactivation.location.activation);
            ended.push((hash, deactivation.location.activation));
            self.report(deactivation);
        }
        // The notice that a one-way message has found no activation has no clock. It must not end the wait for a
        // grain's slot, which may still hold its parcel.
        if let Some(parts) = self.node.parts().filter(|_| clock != ActivationEpoch::default()) {
            parts.placement.send(PlacementMessage::EndedElsewhere(member, ended, clock));
        }
    }

    fn report(&self, Deactivation { location, identity, reason }: Deactivation) {
        let Location { member, activation, epoch } = location;
        if identity.kind == TOPIC_KIND
            && let Some(parts) = self.node.parts()
        {
            parts.delivery.send(DeliveryMessage::RenewTopic(identity.identity.clone()));
        }
        if epoch == ActivationEpoch::default() {
            // Not a new deactivation: the grain was never active, or had stopped before this node sent it a message.
            return;
        }
        self.node.singletons.activation_ended(&identity);
        self.node.telemetry.event(ClusterEvent::ActivationTerminated { identity, member, activation, epoch, reason });
    }

    fn step(&mut self, myself: &ActorRef<PidCacheMessage>, input: Input) {
        self.lookups.handle(input, &mut self.out);
        self.perform_all(myself, Demand::default());
    }

    /// `demand` is that of the miss, which is the only input that causes a lookup.
    fn perform_all(&mut self, myself: &ActorRef<PidCacheMessage>, demand: Demand) {
        let mut out = std::mem::take(&mut self.out);
        for effect in out.drain_effects() {
            self.perform(myself, effect, demand);
        }
        self.out = out;
    }

    fn perform(&mut self, myself: &ActorRef<PidCacheMessage>, effect: Effect, demand: Demand) {
        match effect {
            Effect::Resolve(lookup, identity, owner) => {
                let node = Arc::clone(&self.node);
                let myself = myself.clone();
                tokio::spawn(async move {
                    // This node may have become the owner after the request checked the topology.
                    let result = request_activation(&node, &owner, &identity, demand).await;
                    drop(myself.cast(PidCacheMessage::LookedUp(lookup, identity, result)));
                });
            }
            Effect::Answer(request, answer) => {
                if let Some(reply) = self.waiting.remove(&request) {
                    drop(reply.send(answer.and_then(|location| self.pid(location).ok_or(Unresolved::NotOwner))));
                }
            }
            Effect::Insert(identity, location) => {
                if let Some(pid) = self.pid(location) {
                    self.node.pids.insert(identity, pid);
                }
            }
        }
    }

    /// The PID of an activation. None if it or its member is already gone.
    fn pid(&self, location: Location) -> Option<Pid> {
        let Location { member, activation, .. } = location;
        if member == self.node.me.id {
            return self.node.local_pid(activation);
        }
        let view = self.node.view.load();
        let member = view.topology().member(member)?;
        Some(Pid::Remote { activation, endpoint: self.node.peers.endpoint(member.id, &member.address) })
    }
}

/// Returns the deactivations of the sender and its clock, or `None` for a malformed or unknown message.
fn read_announcement(request: &PeerRequest) -> Option<(Vec<Deactivation>, ActivationEpoch)> {
    if request.is::<Deactivations>() {
        return request.decode::<Deactivations>().ok()?.read(request.from);
    }
    let message = request.decode().ok().filter(|_| request.is::<ActivationTerminated>())?;
    let (location, identity, reason, clock) = wire::from_terminated(message).ok()?;
    let deactivation = Deactivation { location, identity: Arc::new(identity), reason };
    // A member may announce only its own activations.
    (location.member == request.from).then(|| (vec![deactivation], clock))
}

/// Asks the owner, which may be this node, for the activation of a grain, and waits until that is active.
pub(super) async fn request_activation(
    node: &Arc<Node>,
    owner: &Member,
    identity: &Arc<ClusterIdentity>,
    demand: Demand,
) -> Result<Location, Unresolved> {
    match node.parts() {
        Some(parts) if owner.id == node.me.id => {
            let (_, located) = parts.directory.locate(node, Arc::clone(identity), demand, false);
            located.await.unwrap_or(Err(Unresolved::ShuttingDown))
        }
        _ => ask_owner(node, owner, identity, demand).await,
    }
}

async fn ask_owner(
    node: &Node,
    owner: &Member,
    identity: &ClusterIdentity,
    demand: Demand,
) -> Result<Location, Unresolved> {
    let request = LookupRequest::new(identity, demand, node.view.load().topology().hash(), node.clock.now());
    let deadline = deadline_in(node.config.request_timeout);
    let asked = node.peers.ask(owner, Lane::Control, SystemActor::Placement, &request, deadline).await;
    let response: ActivationResponse = asked.map_err(|error| Unresolved::Unreachable(error.to_string()))?;
    let answer = wire::from_response(response).map_err(|error| Unresolved::Unreachable(error.to_string()))?;
    match answer? {
        location if location.member == owner.id => Ok(location),
        other => Err(Unresolved::Unreachable(format!("{} returned an activation on {}", owner.id, other.member))),
    }
}
