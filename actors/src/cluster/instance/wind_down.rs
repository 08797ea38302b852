//! The first part of the shutdown of a kind's last host.
//!
//! Once that member is leaving, the kind cannot be called. So it deactivates its grains while it still owns them. Their
//! calls activate other grains, which it deactivates in the next round. It may then wait for a successor, because it
//! admits no member once it is leaving.
//!
//! # Rounds
//! A member is a last host if all other hosts of the kind shut down too. A peer that does not respond within half a
//! second counts as one that stays, unless this member waits for a successor.
//!
//! The first round also deactivates the grains of other kinds that are busy or have `on_deactivate`, including local
//! ones, because they may still call the kind. Each round waits for the grains of the peers that shut down, and may
//! take half of the time that is left. There are at most eight rounds. The calls of any later hook fail.
//!
//! Meanwhile, only the methods and hooks of grains and hosted actors on those members can activate a grain of the kind.
//! At-most-once and untyped topics can do so in the first four rounds. Other calls fail without having run, including
//! those of a spawned task.
//!
//! # The successor
//! The member waits only if the rounds have left a parcel or a grain of such a kind. It asks its peers every 250 ms,
//! and leaves once each of those kinds has a host that has answered that it stays. The wait shares the deadline of the
//! rounds, so it takes no time from the hooks.
//!
//! Without `wait_for_successor`, memory waits up to half a second for a peer that stays, which may be in its warm-up.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill_core::departure::wind_down::ShutdownStatus;
use gristmill_core::grace::{SURVEY_TIMEOUT, for_round};
use gristmill_core::{KindName, Member};
use gristmill_messages::{ActivationId, logging};
use tokio::time::{sleep, timeout};

use super::wait_until;
use crate::call::ActivationHandle;
use crate::call::reserved::{TOPIC_KIND, is_reserved_kind};
use crate::grain::Kind;
use crate::node::{Node, Parts, PlacementMessage, Role};
use crate::runtime::timer::deadline_in;
use crate::system::shutdown_status::ask_shutdown_status;

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The members that are asked at a time. Usually the first answer is enough.
const MAX_STATUS_QUERIES: usize = 8;

/// Asks the other members whether they shut down too, until each kind has a host that stays. Cancel safe.
pub(super) async fn survey_peers(node: &Node) {
    let mut kinds = kinds_at_risk(node);
    let deadline = deadline_in(SURVEY_TIMEOUT);
    let ask = |peer: Member| async move {
        ask_shutdown_status(node, &peer, deadline).await;
        peer
    };
    let mut asked = stream::iter(peers(node)).map(ask).buffer_unordered(MAX_STATUS_QUERIES);
    while !kinds.is_empty()
        && let Some(peer) = asked.next().await
    {
        kinds.retain(|kind| !keeps_hosting(node, &peer, kind));
    }
}

/// The kinds of this member whose other hosts, if any, all shut down too.
pub(super) fn orphaned_kinds(node: &Node) -> Vec<KindName> {
    let peers = peers(node);
    let mut kinds = kinds_at_risk(node);
    kinds.retain(|kind| !peers.iter().any(|peer| keeps_hosting(node, peer, kind)));
    kinds
}

fn kinds_at_risk(node: &Node) -> Vec<KindName> {
    // A member withdraws only if others host all of its kinds.
    if node.role == Role::Client || node.departure.is_withdrawn() {
        return Vec::new();
    }
    let can_be_called = |kind: &&KindName| !is_reserved_kind(kind.as_str()) || kind.as_str() == TOPIC_KIND;
    node.me.kinds.iter().filter(can_be_called).cloned().collect()
}

/// A peer that has not responded is taken to stay, unless this member can wait for it.
fn keeps_hosting(node: &Node, peer: &Member, kind: &KindName) -> bool {
    let is_member = node.view.load().topology().member(peer.id).is_some();
    let stays = match node.wind_down.status_of(peer.id) {
        Some(status) => status == ShutdownStatus::Staying,
        None => !node.departure.state().awaits_successor(),
    };
    is_member && peer.kinds.contains(kind.as_str()) && stays
}

fn is_any_orphaned(node: &Node, kinds: &[KindName]) -> bool {
    orphaned_kinds(node).iter().any(|kind| kinds.contains(kind))
}

/// Returns once each of these kinds has a host that stays.
async fn await_hosts(node: &Node, kinds: &[KindName]) {
    while is_any_orphaned(node, kinds) {
        sleep(SUCCESSOR_POLL_INTERVAL).await;
        survey_peers(node).await;
    }
}

pub(super) struct LastHost<'a> {
    pub(super) node: &'a Node,
    pub(super) parts: &'a Parts,
    pub(super) kinds: &'a [Kind],
}

impl LastHost<'_> {
    /// Deactivates the grains of the `orphaned` kinds, and those that may still call them.
    pub(super) async fn wind_down(&self, orphaned: &[KindName]) {
        let node = self.node;
        // A leaving member still serves its local kinds.
        if orphaned.iter().all(|kind| node.config.hosting.is_local(kind.as_str())) {
            return;
        }
        node.wind_down.close(orphaned.iter().filter(|kind| kind.as_str() != TOPIC_KIND).cloned().collect());

        // A grain that cannot store its changes ends only when it has a new owner.
        tokio::select! {
            biased;
            () = self.run_rounds() => {}
            () = await_hosts(node, orphaned), if node.departure.state().awaits_host() => return,
        }
        self.await_successor().await;
    }

    /// Waits for hosts of the closed kinds of which the rounds have left a parcel or a grain.
    async fn await_successor(&self) {
        let node = self.node;
        node.wind_down.rounds().settle();
        let mut kinds = self.parts.placement.ask(PlacementMessage::ListOccupiedKinds).await.unwrap_or_default();
        kinds.retain(|kind| node.wind_down.is_closed(kind.as_str()) && !node.config.hosting.is_local(kind.as_str()));
        if kinds.is_empty() {
            return;
        }
        if node.departure.state().awaits_successor() {
            logging::info!("this member is the last host of memory that moves, and waits for a successor");
            tokio::select! {
                biased;
                () = await_hosts(node, &kinds) => {}
                () = self.deactivate_late_grains() => {}
            }
        } else if peers(node).iter().any(|peer| !node.wind_down.is_stopping_peer(peer.id)) {
            // A member in its warm-up announces its kinds once it is asked. It may have joined after the first survey.
            let announced = async {
                survey_peers(node).await;
                wait_until(|| !is_any_orphaned(node, &kinds)).await;
            };
            drop(timeout(self.time_for_round().min(SURVEY_TIMEOUT), announced).await);
        }
    }

    /// A topic or a stopping peer can activate a grain after the last round. Its hook must not wait for the leave.
    async fn deactivate_late_grains(&self) {
        loop {
            sleep(SUCCESSOR_POLL_INTERVAL).await;
            if !self.orphaned_grains().is_empty() {
                self.run_rounds().await;
                self.node.wind_down.rounds().settle();
            }
        }
    }

    fn orphaned_grains(&self) -> Vec<ActivationId> {
        self.node.activations.matching(|grain| self.node.wind_down.is_closed(&grain.identity().kind))
    }

    fn time_for_round(&self) -> Duration {
        for_round(self.node.departure.state().next_deadline().since(self.node.clock.now()))
    }

    async fn run_rounds(&self) {
        let node = self.node;
        let is_orphaned = |grain: &dyn ActivationHandle| node.wind_down.is_closed(&grain.identity().kind);
        let mut activations = node.activations.matching(|grain| is_orphaned(grain) || self.may_call(grain));
        loop {
            let is_complete = timeout(self.time_for_round(), self.run_round(&mut activations)).await.is_ok();

            activations.extend(self.orphaned_grains());
            activations.sort_unstable();
            activations.dedup();
            let has_work_left = !is_complete || !activations.is_empty();
            if !node.wind_down.rounds().end_round(has_work_left) {
                break;
            }
        }
    }

    /// If it is cancelled, `activations` still has all that have not ended.
    async fn run_round(&self, activations: &mut Vec<ActivationId>) {
        let node = self.node;
        self.parts.placement.send(PlacementMessage::WindDown(activations.clone()));
        while let Some(activation) = activations.last() {
            wait_until(|| !node.activations.contains(*activation)).await;
            activations.pop();
        }
        self.await_messages().await;

        node.wind_down.rounds().settle();
        for peer in peers(node) {
            self.await_peer(&peer).await;
        }
        self.await_messages().await;
    }

    async fn await_messages(&self) {
        let Node { backlog, topics, wind_down, .. } = self.node;
        let has_publications = || topics.work.has_messages() && wind_down.rounds().admits_topics();
        wait_until(|| backlog.is_empty() && !has_publications()).await;
    }

    async fn await_peer(&self, peer: &Member) {
        let status = || ask_shutdown_status(self.node, peer, deadline_in(SURVEY_TIMEOUT));
        while self.node.wind_down.is_stopping_peer(peer.id) && status().await == Some(ShutdownStatus::Deactivating) {
            sleep(STATUS_POLL_INTERVAL).await;
        }
    }

    /// Whether the user's code would run if the grain were drained now.
    fn may_call(&self, grain: &dyn ActivationHandle) -> bool {
        let name = grain.identity().kind.as_str();
        let has_hook = self.kinds.iter().any(|kind| kind.name().as_str() == name && kind.settings().has_on_deactivate);
        has_hook || !is_reserved_kind(name) && grain.status().is_busy
    }
}

/// The other members, including those that are leaving.
fn peers(node: &Node) -> Vec<Member> {
    let view = node.view.load();
    let members = view.topology().members().iter().chain(view.topology().leaving());
    members.filter(|member| member.id != node.me.id).cloned().collect()
}
