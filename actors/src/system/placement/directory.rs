//! Keeps the [`Activations`] behind a lock, and performs their effects.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Poll;
use std::time::Duration;

use fnv::FnvHashMap;
use gristmill_core::ownership::DiscardScope;
use gristmill_core::placement::activations::internal::{
    ActivationsOut, InternalEffect, InternalEvent, InternalInput, MergeStart,
};
use gristmill_core::placement::activations::{Activations, Config, Effect, Event, Input};
use gristmill_core::placement::deactivation::{Cause, Phase, Start};
use gristmill_core::placement::demand::{Class, Demand};
use gristmill_core::placement::moves::{DropCause, FetchReply, SealedParcel};
use gristmill_core::placement::{DeactivationReason, Location, Unresolved, wire};
use gristmill_core::request::NotDeliveredReason;
use gristmill_core::{KindName, Member, Outbox, RequestId};
use gristmill_messages::cluster::TopologyConfirmationRequest;
use gristmill_messages::remote::SystemActor;
use gristmill_messages::{ActivationEpoch, ActivationId, ClusterIdentity, MemberId, TopologyHash, logging};
use gristmill_transport::{Lane, watch};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::announcer::{Announcement, MAX_ANNOUNCEMENTS, announce};
use super::protocol::{ConfirmationResponse, Deactivation, DrainRequest, DrainResponse};
use super::transfer::{self, answer_fetch, fetch};
use crate::call::outcome::Outcome;
use crate::call::reserved::{BULK_HANDOVER, STORED_TOPIC_KIND, TOPIC_KIND, is_reserved_kind};
use crate::call::{ActivationHandle, Ended};
use crate::grain::{GrainContext, Kind};
use crate::node::context::ClusterContext;
use crate::node::{Activator, DeliveryMessage, MAX_PEER_MESSAGES, Node, PeerRequest, PlacementMessage};
use crate::runtime::clock::since_1970;
use crate::runtime::control::enter_unless_current;
use crate::runtime::sync::lock;
use crate::runtime::tasks::{panic_message, spawn_boxed_on};
use crate::runtime::timer::deadline_in;
use crate::telemetry::event::ClusterEvent;
use crate::telemetry::losses::Loss;
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;

/// How long to wait for a member's confirmation. A member with a million grains needs a while for it.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The limit of [`DrainRequest`]s in flight, so that they do not fill the inbox of a busy member.
const MAX_DRAIN_REQUESTS: usize = 1_024;

/// The number of grains that are drained before yielding. Draining a million at once would need too much memory, and a
/// grain that a caller waits for could not overtake them.
const DRAIN_BATCH: usize = 128;

/// The activations of this node. They are behind a lock, so that activating a grain needs no message to an actor.
/// Activation handles are used only after the lock is released, since there may be many.
pub(crate) struct Directory {
    inner: Mutex<Option<DirectoryState>>,
    /// True once this node can activate grains, or has stopped. Startup waits for it.
    serves: watch::Sender<bool>,
}

struct DirectoryState {
    activations: Activations,
    out: ActivationsOut,
    kinds: FnvHashMap<KindName, Kind>,
    /// Local requests for an activation.
    locals: FnvHashMap<RequestId, LocalRequest>,
    /// Peer requests for an activation.
    remotes: FnvHashMap<RequestId, (PeerRequest, Demand)>,
    /// Peer requests for a confirmation or parcels.
    peers: FnvHashMap<RequestId, PeerRequest>,
    asked: ConfirmationRequests,
    drain_requests: Arc<Semaphore>,
    shutdown: Option<oneshot::Sender<()>>,
    announcements: mpsc::Sender<Announcement>,
}

/// The members that were asked to confirm a topology.
#[derive(Default)]
struct ConfirmationRequests {
    topology: TopologyHash,
    /// Each `Weak` is alive while its request is in flight.
    members: FnvHashMap<MemberId, Weak<()>>,
}

struct LocalRequest {
    identity: Arc<ClusterIdentity>,
    demand: Demand,
    reply: oneshot::Sender<Result<Location, Unresolved>>,
}

/// An action to perform after the lock is released.
enum DeferredAction {
    Begin(Arc<dyn ActivationHandle>),
    /// Like `Begin`, for a grain to which no message may come, because it has a parcel.
    Resume(Arc<dyn ActivationHandle>),
    /// A further request waits for the grain.
    AddDemand(Arc<dyn ActivationHandle>, Demand),
    End(ActivationId, Cause),
    /// Like `End`, for a grain with a new owner. Its drain may still be queued, so it gets that cause first.
    EndMove(ActivationId, Cause),
    /// The grain could not be created.
    Fail(Ended),
    /// Like `Fail`, for a grain with a parcel.
    Park(Box<(Ended, Arc<ClusterIdentity>, SealedParcel)>),
    /// The grain has deactivated.
    Forget(ActivationId, Arc<ClusterIdentity>),
    /// This many activations were discarded.
    ReportDiscarded(usize),
    AnswerFetch(Box<(PeerRequest, Option<FetchReply>)>),
}

impl Directory {
    /// Nothing is activated before the first topology. The future announces deactivations to the other members.
    pub(crate) fn new(node: &Arc<Node>, kinds: Vec<Kind>) -> (Self, impl Future<Output = ()> + use<>) {
        let (announcements, waiting) = mpsc::channel(MAX_ANNOUNCEMENTS);
        let inner = DirectoryState {
            activations: new_activations(node, &kinds),
            out: Outbox::new(),
            kinds: kinds.into_iter().map(|kind| (kind.name().clone(), kind)).collect(),
            locals: FnvHashMap::default(),
            remotes: FnvHashMap::default(),
            peers: FnvHashMap::default(),
            asked: ConfirmationRequests::default(),
            drain_requests: Arc::new(Semaphore::new(MAX_DRAIN_REQUESTS)),
            shutdown: None,
            announcements,
        };
        let directory = Self { inner: Mutex::new(Some(inner)), serves: watch::Sender::default() };
        (directory, announce(Arc::clone(node), waiting))
    }

    /// Replaces a kind by the same one with its [services](Kind::build_services).
    pub(crate) fn replace_kind(&self, kind: Kind) {
        if let Some(inner) = &mut *self.lock() {
            inner.kinds.insert(kind.name().clone(), kind);
        }
    }

    /// Answers a member's confirmation request once this node has the same topology.
    pub(super) fn confirm_for(&self, node: &Arc<Node>, peer: PeerRequest, query: &TopologyConfirmationRequest) {
        let request = node.request_id();
        let member = peer.from;
        let topology = TopologyHash::new(query.hash);
        let clock = ActivationEpoch::new(query.clock);
        self.with(node, |inner| {
            inner.peers.insert(request, peer);
            inner.step(node, Input::ConfirmationRequested(request, member, topology, clock))
        });
    }

    /// Answers a peer's request for an activation, which is started if there is none.
    pub(super) fn locate_for(
        &self,
        node: &Arc<Node>,
        identity: Arc<ClusterIdentity>,
        demand: Demand,
        peer: PeerRequest,
    ) {
        if !node.checks.may_activate() {
            peer.refuse(NotDeliveredReason::NotStarted, "it has not yet acquired ownership of its storage backend");
            return;
        }
        if node.wind_down.is_closed(&identity.kind) && !node.wind_down.is_stopping_peer(peer.from) {
            let topology = node.view.load().topology().hash();
            peer.answer(&wire::to_response(&Err(Unresolved::ShuttingDown), &node.me.address, topology));
            return;
        }
        let request = node.request_id();
        self.with(node, |inner| {
            // Leaves room for confirmations, which these requests may be waiting for.
            if inner.remotes.len() >= MAX_PEER_MESSAGES / 2 {
                peer.refuse(NotDeliveredReason::Overloaded, "too many activation requests are pending");
                return Vec::new();
            }
            inner.remotes.insert(request, (peer, demand));
            inner.request(node, request, identity, Input::Requested)
        });
    }

    /// Drains an activation that a member waits for ahead of the others, and tells it whether that has already stopped.
    pub(super) fn expedite_for(&self, node: &Arc<Node>, peer: PeerRequest, activation: ActivationId) {
        self.with(node, |inner| {
            let has_stopped = !inner.activations.contains(activation);
            peer.answer(&DrainResponse {
                has_stopped,
                clock: inner.activations.clock().get(),
                ..DrainResponse::default()
            });
            inner.step(node, InternalInput::Expedite(activation))
        });
    }

    pub(crate) fn start_fetching(&self, node: &Arc<Node>) {
        self.step(node, InternalInput::StartFetching);
    }

    /// Answers a member's fetch once there are parcels for it.
    pub(super) fn offer_to(&self, node: &Arc<Node>, peer: PeerRequest, released: Vec<ActivationId>) {
        let query = transfer::query(node, peer.from, released);
        self.with(node, |inner| {
            inner.peers.insert(query.request, peer);
            inner.step(node, InternalInput::FetchRequested(query))
        });
    }

    pub(super) fn ended_elsewhere(
        &self,
        node: &Arc<Node>,
        member: MemberId,
        ended: &[(u64, ActivationId)],
        clock: ActivationEpoch,
    ) {
        self.with(node, |inner| {
            let inputs =
                ended.iter().map(|(hash, activation)| Input::EndedElsewhere(member, *hash, *activation, clock));
            inputs.flat_map(|input| inner.step(node, input)).collect()
        });
    }

    pub(super) fn step(&self, node: &Arc<Node>, input: impl Into<InternalInput>) {
        self.with(node, |inner| inner.step(node, input));
    }

    /// Runs `step` under the lock, unless the directory is closed, and then performs the actions that it returns.
    fn with(&self, node: &Arc<Node>, step: impl FnOnce(&mut DirectoryState) -> Vec<DeferredAction>) {
        let mut guard = self.lock();
        let Some(inner) = guard.as_mut() else { return };
        let actions = step(inner);
        let serves = inner.activations.serves();
        self.serves.send_if_modified(|published| std::mem::replace(published, serves) != serves);
        drop(guard);

        self.perform_deferred(node, actions);
    }

    fn perform_deferred(&self, node: &Arc<Node>, actions: Vec<DeferredAction>) {
        let mut drains = Vec::new();
        let mut discarded = 0;
        for action in actions {
            match action {
                DeferredAction::Begin(handle) | DeferredAction::Resume(handle) => handle.begin(),
                DeferredAction::AddDemand(handle, demand) => {
                    handle.add_demand(demand);
                    handle.begin();
                }
                DeferredAction::End(activation, cause) | DeferredAction::EndMove(activation, cause) => {
                    // A cause that prevents turns cannot wait for its batch.
                    if cause.rule().phase >= Phase::LastTurn
                        && let Some(handle) = node.activations.get(activation)
                    {
                        if matches!(action, DeferredAction::EndMove(..)) {
                            handle.end(Cause::Moved, Start::Deferred);
                        }
                        handle.end(cause, Start::Deferred);
                    }
                    drains.push((activation, cause));
                }
                DeferredAction::Fail(ended) => self.ended(node, ended),
                DeferredAction::Park(failed) => {
                    let (ended, identity, parcel) = *failed;
                    self.parked(node, ended, &identity, parcel);
                }
                DeferredAction::Forget(activation, identity) => {
                    node.pids.remove(identity.stable_hash(), activation);
                    node.singletons.activation_ended(&identity);
                    if identity.kind == TOPIC_KIND
                        && let Some(parts) = node.parts()
                    {
                        parts.delivery.send(DeliveryMessage::RenewTopic(identity.identity.clone()));
                    }
                }
                DeferredAction::ReportDiscarded(activations) => discarded = activations,
                DeferredAction::AnswerFetch(fetch) => {
                    let (asker, reply) = *fetch;
                    answer_fetch(asker, reply);
                }
            }
        }

        if !drains.is_empty() {
            drain_in_batches(node, drains);
        }
        if discarded > 0 {
            node.telemetry.event(ClusterEvent::ActivationsDiscarded { activations: discarded });
        }
    }

    /// Passes on the end of an activation. Returns `false` if a shutdown has abandoned it before.
    fn end(&self, node: &Arc<Node>, activation: ActivationId, input: InternalInput) -> bool {
        node.activations.remove(activation);
        let mut drains = Vec::new();
        let mut had_slot = false;
        self.with(node, |inner| {
            had_slot = inner.activations.contains(activation);
            let mut actions = inner.step(node, input);
            actions.retain(|action| {
                let DeferredAction::End(activation, cause) = action else { return true };
                drains.push((*activation, *cause));
                false
            });
            actions
        });
        // On a runtime that has shut down, a drained grain ends at once. Without a task, a long queue of drains would
        // then overflow the stack.
        if !drains.is_empty() {
            let owner = Arc::clone(node);
            spawn_boxed_on(&node.runtime, async move { drain_in_batches(&owner, drains) });
        }
        had_slot
    }

    /// Drains all grains.
    pub(super) fn shut_down(&self, node: &Arc<Node>, grace: Duration, reply: oneshot::Sender<()>) {
        if let Some(inner) = &mut *self.lock() {
            inner.shutdown = Some(reply);
        }
        self.step(node, Input::ShutDown(grace));
    }

    /// The number of grains of each kind.
    pub(super) fn counts(&self) -> BTreeMap<KindName, usize> {
        let guard = self.lock();
        let started = guard.iter().flat_map(|inner| inner.activations.started());
        started.map(|(kind, count)| (kind.clone(), count)).collect()
    }

    pub(super) fn occupied_kinds(&self) -> Vec<KindName> {
        self.lock().iter().flat_map(|inner| inner.activations.occupied_kinds()).map(KindName::from).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Option<DirectoryState>> {
        lock(&self.inner)
    }
}

impl Activator for Directory {
    fn locate(
        &self,
        node: &Arc<Node>,
        identity: Arc<ClusterIdentity>,
        demand: Demand,
        early: bool,
    ) -> (RequestId, oneshot::Receiver<Result<Location, Unresolved>>) {
        let (reply, located) = oneshot::channel();
        let request = node.request_id();
        if !node.checks.may_activate() {
            drop(reply.send(Err(Unresolved::NotStarted)));
            return (request, located);
        }
        self.with(node, |inner| {
            inner.locals.insert(request, LocalRequest { identity: Arc::clone(&identity), demand, reply });
            // A hosted actor reports a failed start only to the requests that wait here.
            if !early || inner.kinds.get(identity.kind.as_str()).is_none_or(Kind::is_hosted) {
                return inner.request(node, request, identity, Input::Requested);
            }
            let mut actions = inner.request(node, request, identity, Input::RequestedEarly);
            actions.retain(|action| !matches!(action, DeferredAction::Begin(_)));
            actions
        });
        (request, located)
    }

    fn withdraw(&self, node: &Arc<Node>, request: RequestId) {
        self.with(node, |inner| match inner.locals.remove(&request) {
            Some(LocalRequest { identity, .. }) => inner.step(node, Input::Withdrawn(request, identity)),
            None => Vec::new(),
        });
    }

    fn find(&self, grain: &ClusterIdentity) -> Option<ActivationId> {
        self.lock().as_ref()?.activations.of_identity(grain)
    }

    fn find_all(
        &self,
        condition: &dyn Fn(ActivationId, &ClusterIdentity) -> bool,
    ) -> Vec<(ActivationId, Arc<ClusterIdentity>)> {
        let inner = self.lock();
        let all = inner.iter().flat_map(|inner| inner.activations.occupants());
        all.filter(|(id, grain)| condition(*id, grain)).map(|(id, grain)| (id, Arc::clone(grain))).collect()
    }

    fn serves(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }

    fn activated(&self, node: &Arc<Node>, activation: ActivationId) {
        self.step(node, Input::Activated(activation));
    }

    fn ended(&self, node: &Arc<Node>, ended: Ended) {
        let (activation, input) = match ended {
            Ended::NotActivated(activation, refusal) => (activation, Input::ActivationFailed(activation, refusal)),
            Ended::Deactivated(activation, reason) => (activation, Input::Ended(activation, reason)),
        };
        self.end(node, activation, input.into());
    }

    fn parked(&self, node: &Arc<Node>, ended: Ended, identity: &ClusterIdentity, parcel: SealedParcel) {
        let (activation, end) = match ended {
            Ended::NotActivated(activation, refusal) => (activation, Err(refusal)),
            Ended::Deactivated(activation, reason) => (activation, Ok(reason)),
        };
        node.pids.remove(identity.stable_hash(), activation);
        let has_flush = parcel.has_flush;
        if !self.end(node, activation, InternalInput::Parked(activation, end, parcel)) {
            node.telemetry.report_loss(Loss::of_parcel(has_flush), identity, &DropCause::Halted);
        }
    }

    fn deactivate(&self, node: &Arc<Node>, identity: &ClusterIdentity) {
        let Some(activation) = self.find(identity) else { return };
        if let Some(handle) = node.activations.get(activation) {
            handle.end(Cause::StopRequested, Start::Deferred);
        }
        self.step(node, InternalInput::DeactivateOnRequest(activation));
    }

    fn discard(&self, node: &Arc<Node>, scope: DiscardScope) {
        // The caller may be on the control thread, where no task of a grain must run.
        let _runtime = enter_unless_current(&node.runtime);
        // A trait grain declares neither its stored state nor its `hand_over`.
        let spares_traits = scope != DiscardScope::All && node.config.hosting.keeps_memory;
        let with_storage = spares_traits.then(|| node.activations.kinds_where(|handle| handle.may_use_storage()));
        let is_only_in_memory = |kind: &Kind| {
            kind.is_movable || with_storage.as_ref().is_some_and(|kinds| !kinds.contains(kind.name().as_str()))
        };
        self.with(node, |inner| {
            // The library's other grains keep no stored state in memory.
            let may_be_stale = |kind: &str| !is_reserved_kind(kind) || kind == STORED_TOPIC_KIND;
            let in_scope = inner.kinds.values().filter(|kind| scope == DiscardScope::All || !is_only_in_memory(kind));
            let kinds = in_scope.map(Kind::name).filter(|kind| may_be_stale(kind.as_str())).cloned().collect();
            inner.step(node, InternalInput::Discard { kinds })
        });
    }

    fn restart_handover(&self, node: &Arc<Node>, start: MergeStart) {
        // As in `discard`.
        let _runtime = enter_unless_current(&node.runtime);
        self.step(node, InternalInput::RestartHandover(start));
    }

    fn is_merging(&self) -> bool {
        self.lock().as_ref().is_some_and(|inner| inner.activations.is_merging())
    }

    fn halt(&self, node: &Arc<Node>, cause: Cause) {
        // As in `discard`.
        let _runtime = enter_unless_current(&node.runtime);
        self.step(node, InternalInput::Halt(cause));
    }

    fn close(&self) {
        let inner = self.lock().take();
        drop(inner);
    }
}

impl DirectoryState {
    /// An activation that waits for admission has to learn of a new caller that waits for it here.
    fn request(
        &mut self,
        node: &Arc<Node>,
        request: RequestId,
        identity: Arc<ClusterIdentity>,
        input: fn(RequestId, Arc<ClusterIdentity>) -> Input,
    ) -> Vec<DeferredAction> {
        if self.activations.has_failed_arrivals()
            && self.demand_of(request).is_some_and(|it| it.class() == Class::Caller)
        {
            self.activations.note_caller(node.clock.now(), &identity);
        }
        let mut actions = self.step(node, input(request, Arc::clone(&identity)));
        if actions.is_empty()
            && let Some(demand) = self.demand_of(request)
            && let Some(activation) = self.activations.of_identity(&identity)
            && self.activations.drain_reason(activation).is_none()
        {
            actions.extend(node.activations.get(activation).map(|handle| DeferredAction::AddDemand(handle, demand)));
        }
        actions
    }

    /// `None` once the request is answered.
    fn demand_of(&self, request: RequestId) -> Option<Demand> {
        let local = self.locals.get(&request).map(|local| local.demand);
        local.or_else(|| self.remotes.get(&request).map(|(_, demand)| *demand))
    }

    fn step(&mut self, node: &Arc<Node>, input: impl Into<InternalInput>) -> Vec<DeferredAction> {
        let mut out = std::mem::take(&mut self.out);
        self.activations.handle_internal(node.clock.now(), input.into(), &mut out);
        node.telemetry.metrics.held_identities.set(self.activations.held() as u64);
        node.telemetry.metrics.parked_states.set(self.activations.parked() as u64);

        let mut actions = Vec::new();
        for effect in out.drain_effects() {
            if let Some(action) = self.perform(node, effect) {
                actions.push(action);
            }
        }
        for event in out.drain_events() {
            match event {
                InternalEvent::Public(event) => self.publish(node, event),
                InternalEvent::Discarded(activations) => actions.push(DeferredAction::ReportDiscarded(activations)),
                InternalEvent::FailedArrivals(failed) => node.checks.set_failed_arrivals(failed),
                InternalEvent::ParcelDropped { identity, has_flush, cause } => {
                    if matches!(cause, DropCause::GracePeriod | DropCause::Halted) {
                        node.telemetry.tally.count_cut_off(&identity);
                    }
                    node.telemetry.report_loss(Loss::of_parcel(has_flush), &identity, &cause);
                }
            }
        }
        self.out = out;
        actions
    }

    fn perform(&mut self, node: &Arc<Node>, effect: InternalEffect) -> Option<DeferredAction> {
        match effect {
            InternalEffect::Public(effect) => return self.perform_public(node, effect),
            InternalEffect::RequestDrain { member, hash, activation } => {
                self.request_drain(node, member, hash, activation)
            }
            InternalEffect::RequestDiscard { member, activations } => request_discard(node, member, &activations),
            InternalEffect::Expedite(activation, reason) => {
                return Some(DeferredAction::End(activation, Cause::of_drain(reason)));
            }
            InternalEffect::Fetch { holder, released } => spawn_fetch(node, holder, released),
            InternalEffect::AnswerFetch(request, reply) => {
                node.telemetry.tally.count_moved(reply.as_ref().map_or(0, |reply| reply.released.len()));
                return Some(DeferredAction::AnswerFetch(Box::new((self.peers.remove(&request)?, reply))));
            }
        }
        None
    }

    fn perform_public(&mut self, node: &Arc<Node>, effect: Effect) -> Option<DeferredAction> {
        match effect {
            Effect::Spawn(location, identity) => return Some(self.spawn(node, location, identity)),
            Effect::Answer(request, answer) => {
                if let Some((peer, _)) = self.remotes.remove(&request) {
                    let hash = node.view.load().topology().hash();
                    peer.answer(&wire::to_response(&answer, &node.me.address, hash));
                } else if let Some(LocalRequest { reply, .. }) = self.locals.remove(&request) {
                    drop(reply.send(answer));
                }
            }
            Effect::AskConfirmation(member) => self.ask_confirmation(node, member),
            Effect::Confirm(request, confirmation) => {
                if let Some(peer) = self.peers.remove(&request) {
                    peer.answer(&ConfirmationResponse::new(&confirmation, self.activations.confirmation_details()));
                }
            }
            // Only a merge discards such a grain. Its memory counts as lost in a move, wherever the grain runs next.
            Effect::Drain(activation, DeactivationReason::Discarded) if node.config.storage.is_none() => {
                return Some(DeferredAction::EndMove(activation, Cause::Discarded));
            }
            Effect::Drain(activation, reason) => return Some(DeferredAction::End(activation, Cause::of_drain(reason))),
            Effect::Stop(activation) => {
                let cause = self.activations.stop_cause();
                report_forced_stop(node, node.activations.get(activation)?.identity(), cause);
                return Some(match self.activations.drain_reason(activation) {
                    Some(DeactivationReason::OwnershipMoved) => DeferredAction::EndMove(activation, cause),
                    _ => DeferredAction::End(activation, cause),
                });
            }
            Effect::Announce(location, identity, reason) => {
                self.announce(node, location, Arc::clone(&identity), reason);
                return Some(DeferredAction::Forget(location.activation, identity));
            }
            // Sent under the lock, because only the last timer counts.
            Effect::SetTimer(timer) => send_to_actor(node, PlacementMessage::SetTimer(timer)),
        }
        None
    }

    fn announce(&self, node: &Node, location: Location, identity: Arc<ClusterIdentity>, reason: DeactivationReason) {
        // No handover waits for a local grain, and the other hosts have not cached it.
        if node.hosts_locally(&identity.kind) {
            return;
        }
        let deactivation = Deactivation { location, identity, reason };
        let ended = Announcement { deactivation, clock: self.activations.clock() };
        if self.announcements.try_send(ended).is_err() {
            node.telemetry.metrics.failed_sends.add_one();
        }
    }

    /// The new owner also waits for a grain that never became active. Without an epoch, its end causes no event there.
    fn announce_handover(&self, node: &Node, activation: ActivationId, identity: Arc<ClusterIdentity>) {
        let location = Location { member: node.me.id, activation, epoch: ActivationEpoch::default() };
        self.announce(node, location, identity, DeactivationReason::OwnershipMoved);
    }

    fn ask_confirmation(&mut self, node: &Arc<Node>, member: MemberId) {
        let Some(member) = find_member(node, member) else { return };

        let topology = self.activations.topology();
        if self.asked.topology != topology {
            self.asked = ConfirmationRequests { topology, members: FnvHashMap::default() };
        }
        // A busy member responds late, and a second request would only add to its load.
        if self.asked.members.get(&member.id).is_some_and(|request| request.strong_count() > 0) {
            return;
        }
        let in_flight = Arc::new(());
        self.asked.members.insert(member.id, Arc::downgrade(&in_flight));

        let node = Arc::clone(node);
        let query = TopologyConfirmationRequest { hash: topology.get(), clock: self.activations.clock().get() };
        spawn_boxed_on(&node.runtime.clone(), async move {
            let _in_flight = in_flight;
            let deadline = deadline_in(CONFIRMATION_TIMEOUT);
            let asked = node.peers.ask(&member, Lane::Control, SystemActor::Placement, &query, deadline).await;
            if let Some((confirmation, details)) = asked.ok().and_then(ConfirmationResponse::read) {
                send_to_actor(&node, PlacementMessage::Confirmed(member.id, confirmation, details));
            }
        });
    }

    /// Asks a member to drain an activation before its others. If that has already stopped, its announcement may have
    /// been dropped. A request that is skipped or fails is repeated for as long as a caller waits.
    fn request_drain(&self, node: &Arc<Node>, member: MemberId, hash: u64, activation: ActivationId) {
        let member = find_member(node, member).filter(|member| member.kinds.contains(BULK_HANDOVER));
        let Some(member) = member else { return };
        let Ok(permit) = Arc::clone(&self.drain_requests).try_acquire_owned() else { return };

        let node = Arc::clone(node);
        spawn_boxed_on(&node.runtime.clone(), async move {
            let _permit = permit;
            let request = DrainRequest { activation: activation.get(), outdated: Vec::new() };
            let deadline = deadline_in(node.config.timing.gossip.request_timeout);
            let asked = node.peers.ask(&member, Lane::Control, SystemActor::Placement, &request, deadline).await;
            if let Ok(DrainResponse { has_stopped: true, clock, .. }) = asked {
                let clock = ActivationEpoch::new(clock);
                send_to_actor(&node, PlacementMessage::EndedElsewhere(member.id, vec![(hash, activation)], clock));
            }
        });
    }

    fn spawn(&mut self, node: &Arc<Node>, location: Location, identity: Arc<ClusterIdentity>) -> DeferredAction {
        let Location { activation, epoch, .. } = location;
        let moved = self.activations.take_parcel(activation).map(|parcel| (Arc::clone(&identity), parcel));
        let context = GrainContext::new(identity, activation, epoch, ClusterContext::new(Arc::clone(node)));
        if let Some((_, parcel)) = &moved {
            context.start_from(parcel);
        }
        match self.open(node, context) {
            Ok(handle) => {
                for demand in self.activations.waiters_of(activation).iter().filter_map(|it| self.demand_of(*it)) {
                    handle.add_demand(demand);
                }
                node.activations.insert(activation, Arc::clone(&handle));
                if moved.is_some() { DeferredAction::Resume(handle) } else { DeferredAction::Begin(handle) }
            }
            Err(failure) => {
                let ended = Ended::NotActivated(activation, failure);
                let Some((identity, mut parcel)) = moved else { return DeferredAction::Fail(ended) };
                parcel.failed_starts = parcel.failed_starts.saturating_add(1);
                DeferredAction::Park(Box::new((ended, identity, parcel)))
            }
        }
    }

    fn open(&self, node: &Node, context: GrainContext) -> Result<Arc<dyn ActivationHandle>, Unresolved> {
        let name = &context.identity.kind;
        let Some(kind) = self.kinds.get(name.as_str()) else {
            let problem = format!("the kind {name} is in the topology but not on this member");
            return Err(Unresolved::ActivationFailed(problem));
        };
        let opened = std::panic::catch_unwind(AssertUnwindSafe(|| kind.open(context)));
        if let Err(panic) = &opened {
            warn_throttled!(node, kind = %kind.name(), panic = panic_message(&**panic), "a factory panicked");
        }
        opened.map_err(|_| Unresolved::ActivationFailed("the factory panicked".into()))?.ok_or(Unresolved::NotStarted)
    }

    fn publish(&mut self, node: &Node, event: Event) {
        node.telemetry.metrics.activations.set((self.activations.len() - self.activations.parked()) as u64);
        match event {
            Event::Started(Location { member, activation, epoch }, identity) => {
                node.telemetry.event(ClusterEvent::ActivationStarted { identity, member, activation, epoch });
            }
            Event::NotStarted(activation, identity, reason) => {
                // A caller may have cached the activation before it was active.
                node.pids.remove(identity.stable_hash(), activation);
                if matches!(reason, Unresolved::ActivationFailed(_) | Unresolved::Unavailable(_)) {
                    node.telemetry.failure(&identity, "", Outcome::NotDelivered, &reason);
                    if node.singletons.contains(&identity) {
                        node.telemetry.unhandled(ErrorSource::SingletonActivation, &identity, "", &reason);
                    } else {
                        warn_throttled!(node, %identity, %reason, "a grain did not activate");
                    }
                } else if reason != Unresolved::Overloaded && !self.activations.contains(activation) {
                    logging::debug!(%identity, %reason, "a grain was handed over before it was active");
                    self.announce_handover(node, activation, identity);
                }
            }
            Event::Terminated(Location { member, activation, epoch }, identity, reason) => {
                let event = ClusterEvent::ActivationTerminated { identity, member, activation, epoch, reason };
                node.telemetry.event(event);
            }
            Event::Waiting { identities, members, after } => {
                node.telemetry.event(ClusterEvent::HandoverPending { identities, members, after });
            }
            Event::Drained(_) => {
                if let Some(reply) = self.shutdown.take() {
                    let _ = reply.send(());
                }
            }
        }
    }
}

fn new_activations(node: &Node, kinds: &[Kind]) -> Activations {
    let now = node.clock.now();
    let since_1970 = since_1970().saturating_sub(now.since_origin());
    let mut activations = Activations::new(Config::lan(), node.me.id, since_1970);
    let mut configure = |input| activations.handle_internal(now, input, &mut Outbox::new());
    if node.config.hosting.keeps_memory {
        configure(InternalInput::KeepMemory);
    }
    for kind in kinds {
        if node.hosts_locally(kind.name().as_str()) {
            configure(InternalInput::AddLocalKind(kind.name().clone()));
        }
        let is_topic = [TOPIC_KIND, STORED_TOPIC_KIND].contains(&kind.name().as_str());
        if is_topic || kind.singletons().next().is_some() {
            configure(InternalInput::DrainFirst(kind.name().clone()));
        }
        if kind.settings().has_on_deactivate {
            configure(InternalInput::PaceDrains(kind.name().clone()));
        }
        if let Some(timeout) = kind.settings().idle_after {
            configure(InternalInput::SetIdleTimeout(kind.name().clone(), timeout));
        }
        if let Some(timeout) = kind.settings().deactivation_timeout {
            configure(InternalInput::SetDrainTimeout(kind.name().clone(), timeout));
        }
    }
    activations
}

fn request_discard(node: &Arc<Node>, member: MemberId, activations: &[ActivationId]) {
    let Some(member) = find_member(node, member).filter(|member| member.kinds.contains(BULK_HANDOVER)) else { return };
    let request = DrainRequest::discard(activations);
    let node = Arc::clone(node);
    spawn_boxed_on(&node.runtime.clone(), async move {
        let deadline = deadline_in(node.config.timing.gossip.request_timeout);
        // After a failure, this node drops their parcels instead.
        let _: Result<DrainResponse, _> =
            node.peers.ask(&member, Lane::Control, SystemActor::Placement, &request, deadline).await;
    });
}

fn report_forced_stop(node: &Node, identity: &ClusterIdentity, cause: Cause) {
    if cause == Cause::DrainTimeout {
        warn_throttled!(node, %identity, "a grain has exceeded its deactivation_timeout, and is stopped");
    } else if node.telemetry.tally.count_cut_off(identity) {
        warn_throttled!(node, %identity, "a grain is stopped, because {cause}");
    }
}

/// Drains the first batch at once, and any others in a task.
fn drain_in_batches(node: &Arc<Node>, drains: Vec<(ActivationId, Cause)>) {
    let runtime = &node.runtime;
    let node = Arc::clone(node);
    let mut drains = drains.into_iter();
    let mut drain_some = move || {
        for (activation, cause) in drains.by_ref().take(DRAIN_BATCH) {
            if let Some(handle) = node.activations.get(activation) {
                handle.end(cause, Start::Now);
            }
        }
        drains.len() > 0
    };
    if drain_some() {
        spawn_boxed_on(runtime, async move {
            while drain_some() {
                yield_to_queued_tasks().await;
            }
        });
    }
}

/// Puts this task at the back of its worker's run queue. Tokio's `yield_now` resumes after at most 61 other tasks, so
/// the tasks of the drained grains would pile up, and delay the placement actor and every call by seconds.
async fn yield_to_queued_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn spawn_fetch(node: &Arc<Node>, holder: MemberId, released: Vec<ActivationId>) {
    let node = Arc::clone(node);
    spawn_boxed_on(&node.runtime.clone(), async move {
        let reply = fetch(&node, find_member(&node, holder), released).await;
        send_to_actor(&node, PlacementMessage::Fetched(holder, reply));
    });
}

/// Also finds a member that is leaving.
fn find_member(node: &Node, id: MemberId) -> Option<Member> {
    let view = node.view.load();
    let topology = view.topology();
    topology.member(id).or_else(|| topology.leaving().iter().find(|member| member.id == id)).cloned()
}

fn send_to_actor(node: &Node, message: PlacementMessage) {
    if let Some(parts) = node.parts() {
        parts.placement.send(message);
    }
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Directory").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
