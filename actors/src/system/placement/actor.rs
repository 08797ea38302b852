use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::activations::Input;
use gristmill_core::placement::activations::internal::InternalInput;
use gristmill_core::placement::deactivation::{Cause, Start};
use gristmill_messages::ActivationId;
use gristmill_messages::cluster::{ActivationRequest, DeactivationRequest, TopologyConfirmationRequest};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::{Instant, interval};

use crate::node::{Activator, Node, PeerRequest, PlacementMessage, refuse_unknown};
use crate::runtime::tasks::{spawn_blocking, spawn_boxed};
use crate::runtime::timer::Timer;
use crate::system::admin::request as admin_request;
use crate::system::admin::request::AdminRequest;
use crate::system::admin::timeouts::log_timeout;
use crate::system::placement::Directory;
use crate::system::placement::protocol::{DrainQuery, DrainRequest, DrainResponse, LookupRequest};
use crate::system::placement::transfer::FetchRequest;
use crate::system::shutdown_status::answer_shutdown_status;

/// The longest time for which an expiry entry may outlive its activation.
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(60);

/// Passes topologies, peer requests and timers to the [`Directory`].
pub(crate) struct PlacementActor;

pub(crate) struct PlacementState {
    node: Arc<Node>,
    directory: Arc<Directory>,
    timer: Timer,
    /// The deadlines of this node's local calls, by activation.
    expiries: BTreeSet<(Instant, ActivationId)>,
    next_expiry: Timer,
}

#[async_trait]
impl Actor for PlacementActor {
    type Msg = PlacementMessage;
    type State = PlacementState;
    type Arguments = (Arc<Node>, Arc<Directory>);

    async fn pre_start(
        &self,
        myself: ActorRef<PlacementMessage>,
        (node, directory): (Arc<Node>, Arc<Directory>),
    ) -> Result<PlacementState, ActorProcessingErr> {
        spawn_boxed(request_sweeps(myself, node.config.timing.sweep));
        Ok(PlacementState {
            node,
            directory,
            timer: Timer::default(),
            expiries: BTreeSet::new(),
            next_expiry: Timer::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PlacementMessage>,
        message: PlacementMessage,
        state: &mut PlacementState,
    ) -> Result<(), ActorProcessingErr> {
        let PlacementState { node, directory, timer, .. } = state;
        match message {
            PlacementMessage::TopologyChanged(rendezvous) => directory.step(node, Input::TopologyChanged(rendezvous)),
            PlacementMessage::FromPeer(request) => receive(node, directory, request),
            PlacementMessage::Confirmed(member, confirmation, details) => {
                directory.step(node, InternalInput::Confirmed(member, confirmation, details));
            }
            PlacementMessage::EndedElsewhere(member, ended, clock) => {
                directory.ended_elsewhere(node, member, &ended, clock);
            }
            PlacementMessage::Fetched(holder, reply) => directory.step(node, InternalInput::Fetched(holder, reply)),
            PlacementMessage::Deactivate(activation, reason) => {
                directory.step(node, Input::Deactivate(activation, reason));
            }
            PlacementMessage::ExpireAt(activation, deadline) => state.expire_at(&myself, activation, deadline),
            PlacementMessage::Expire => state.expire(&myself),
            PlacementMessage::SetTimer(set) => {
                timer.set(&myself, set.after, move || PlacementMessage::Timer(set.epoch));
            }
            PlacementMessage::Timer(epoch) => directory.step(node, Input::TimerFired(epoch)),
            PlacementMessage::Sweep => sweep(node, directory),
            PlacementMessage::WindDown(activations) => {
                directory.step(node, InternalInput::WindDown { grace: remaining_grace(node), activations });
            }
            PlacementMessage::ShutDown(reply) => {
                directory.shut_down(node, remaining_grace(node), reply);
                set_deadlines(node, directory);
            }
            PlacementMessage::DeadlinesChanged => set_deadlines(node, directory),
            PlacementMessage::Find(grain, reply) => _ = reply.send(directory.find(&grain)),
            PlacementMessage::LogTimeout(call) => log_timeout(node, *call),
            PlacementMessage::ListOccupiedKinds(reply) => drop(reply.send(directory.occupied_kinds())),
            PlacementMessage::Count(reply) => drop(reply.send(directory.counts())),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<PlacementMessage>,
        state: &mut PlacementState,
    ) -> Result<(), ActorProcessingErr> {
        state.directory.close();
        Ok(())
    }
}

impl PlacementState {
    fn expire_at(&mut self, myself: &ActorRef<PlacementMessage>, activation: ActivationId, deadline: Instant) {
        let expiry = (deadline.min(Instant::now() + MAX_EXPIRY_DELAY), activation);
        self.expiries.insert(expiry);
        if self.expiries.first() == Some(&expiry) {
            self.expire(myself);
        }
    }

    /// Fails the calls whose deadline has passed, and sets the timer for the next deadline.
    fn expire(&mut self, myself: &ActorRef<PlacementMessage>) {
        let now = Instant::now();
        while let Some((at, activation)) = self.expiries.first().copied() {
            if at > now {
                self.next_expiry.set(myself, at - now, || PlacementMessage::Expire);
                return;
            }
            self.expiries.pop_first();
            if let Some(next) = self.node.activations.get(activation).and_then(|handle| handle.expire(now)) {
                self.expiries.insert((next.min(now + MAX_EXPIRY_DELAY), activation));
            }
        }
    }
}

fn remaining_grace(node: &Node) -> Duration {
    node.departure.state().deadlines().end.since(node.clock.now())
}

fn set_deadlines(node: &Arc<Node>, directory: &Directory) {
    let departure = node.departure.state();
    let now = node.clock.now();
    let deadlines = InternalInput::SetDeadlines {
        grace: remaining_grace(node),
        limit: departure.deadlines().abandon.since(now),
        parcel_limit: departure.parcel_deadline().since(now),
        awaits_host: departure.awaits_host(),
    };
    directory.step(node, deadlines);
}

fn receive(node: &Arc<Node>, directory: &Directory, request: PeerRequest) {
    if request.is::<ActivationRequest>() {
        let (received, timeout) = request.timing();
        let read = |it: LookupRequest| it.read(node.clock.at(received), timeout, node.admission.uses_whole_timeouts());
        match request.decode().ok().and_then(read) {
            Some((identity, demand)) => directory.locate_for(node, Arc::new(identity), demand, request),
            None => refuse_unknown(node, request),
        }
    } else if request.is::<DeactivationRequest>() {
        match request.decode::<DeactivationRequest>().map(|request| request.cluster_identity) {
            Ok(Some(identity)) => {
                directory.deactivate(node, &identity);
                request.answer(&());
            }
            Ok(None) | Err(_) => refuse_unknown(node, request),
        }
    } else if request.is::<TopologyConfirmationRequest>() {
        match request.decode::<TopologyConfirmationRequest>() {
            Ok(confirmation) => directory.confirm_for(node, request, &confirmation),
            Err(_) => refuse_unknown(node, request),
        }
    } else if request.is::<DrainRequest>() {
        match request.decode().map(DrainRequest::read) {
            Ok(Some(DrainQuery::ShutdownStatus)) if !request.is_client => answer_shutdown_status(node, request),
            Ok(Some(DrainQuery::Expedite(activation))) if !request.is_client => {
                directory.expedite_for(node, request, activation)
            }
            Ok(Some(DrainQuery::Discard(activations))) if !request.is_client => {
                directory.step(node, InternalInput::DiscardRequested(activations));
                request.answer(&DrainResponse::default());
            }
            Ok(_) | Err(_) => refuse_unknown(node, request),
        }
    } else if request.is::<FetchRequest>() {
        match request.decode().map(FetchRequest::read) {
            Ok(Some(released)) if !request.is_client => directory.offer_to(node, request, released),
            Ok(_) | Err(_) => refuse_unknown(node, request),
        }
    } else if request.is::<AdminRequest>() {
        admin_request::serve(node, request);
    } else {
        refuse_unknown(node, request);
    }
}

/// Grains measure their idle time in sweeps. So a sweep that a stall has delayed also delays the next one, or a grain
/// that was just called would count as idle.
async fn request_sweeps(actor: ActorRef<PlacementMessage>, period: Duration) {
    let mut ticks = interval(period);
    // The first one is due at once.
    ticks.tick().await;
    loop {
        let due = ticks.tick().await;
        if due.elapsed() > period / 50 {
            ticks.reset();
        }
        if actor.cast(PlacementMessage::Sweep).is_err() {
            return;
        }
    }
}

/// Deactivates idle grains. There may be millions, so this runs on a blocking thread.
fn sweep(node: &Arc<Node>, directory: &Arc<Directory>) {
    let node = Arc::clone(node);
    let directory = Arc::clone(directory);
    spawn_blocking(move || {
        // Copy the keys first: iterating locks shards of the table, which would block deactivations.
        let activations = node.activations.ids();
        for activation in activations {
            if let Some(handle) = node.activations.get(activation)
                && handle.sweep(node.config.timing.sweep)
            {
                handle.end(Cause::Idle, Start::Deferred);
                directory.step(&node, Input::Deactivate(activation, DeactivationReason::Idle));
            }
        }
    });
}
