//! The first part of the shutdown of a kind's last host.
//!
//! Once that member is leaving, the kind cannot be called. So it deactivates its grains while it still owns them. Their
//! calls activate other grains, which it deactivates in the next round.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill_core::{KindName, Member};
use gristmill_messages::ActivationId;
use tokio::time::{Instant, sleep, timeout};

use super::DRAIN_POLL_INTERVAL;
use crate::call::ActivationHandle;
use crate::call::reserved::{TOPIC_KIND, is_reserved};
use crate::grain::Kind;
use crate::node::{Node, Parts, PlacementMessage, Role};
use crate::runtime::timer::deadline_in;
use crate::system::placement::{ShutdownStatus, ask_shutdown_status};

/// Hooks may activate each other's grains without end.
const MAX_ROUNDS: u32 = 8;

/// The rounds in which topics may activate their subscribers. Their publishers may never stop.
const TOPIC_ROUNDS: u32 = MAX_ROUNDS / 2;

/// How long a member may take to report its [`ShutdownStatus`].
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The members that are asked at a time. Usually the first answer is enough.
const MAX_STATUS_QUERIES: usize = 8;

/// The kinds of this member whose other hosts, if any, all shut down too. One that does not respond is taken to stay.
pub(super) async fn find_orphaned_kinds(node: &Node, limit: Duration) -> Vec<KindName> {
    // A member withdraws only if others host all of its kinds.
    if node.role == Role::Client || node.is_withdrawn() {
        return Vec::new();
    }
    let can_be_called = |kind: &&KindName| !is_reserved(kind.as_str()) || kind.as_str() == TOPIC_KIND;
    let mut kinds: Vec<_> = node.me.kinds.iter().filter(can_be_called).cloned().collect();

    let deadline = deadline_in(STATUS_TIMEOUT.min(limit));
    let ask = |peer: Member| async move { (ask_shutdown_status(node, &peer, deadline).await, peer) };
    let mut answers = stream::iter(peers(node)).map(ask).buffer_unordered(MAX_STATUS_QUERIES);
    while !kinds.is_empty()
        && let Some((status, peer)) = answers.next().await
    {
        let is_member = node.view.load().topology().member(peer.id).is_some();
        if is_member && status.is_none_or(|status| status == ShutdownStatus::Staying) {
            kinds.retain(|kind| !peer.kinds.contains(kind.as_str()));
        }
    }
    kinds
}

pub(super) struct LastHost<'a> {
    pub(super) node: &'a Node,
    pub(super) parts: &'a Parts,
    pub(super) kinds: &'a [Kind],
    pub(super) grace: Duration,
}

impl LastHost<'_> {
    /// Deactivates the grains of the `orphaned` kinds, and those that may still call them. Returns the time that it has
    /// waited.
    pub(super) async fn wind_down(&self, mut orphaned: Vec<KindName>, limit: Duration) -> Duration {
        let node = self.node;
        // A leaving member still serves its local kinds.
        if orphaned.iter().all(|kind| node.config.hosting.is_local(kind.as_str())) {
            return Duration::ZERO;
        }
        orphaned.retain(|kind| kind.as_str() != TOPIC_KIND);
        node.wind_down.close(orphaned);

        let begun = Instant::now();
        let is_orphaned = |grain: &dyn ActivationHandle| node.wind_down.is_closed(&grain.identity().kind);
        let mut activations = self.activations_where(|grain| is_orphaned(grain) || self.may_call(grain));
        for round in 0..MAX_ROUNDS {
            node.wind_down.refuses_topics.store(round >= TOPIC_ROUNDS, Ordering::SeqCst);
            // A grain that hangs must leave time for the later rounds.
            let share = limit.saturating_sub(begun.elapsed()) / 2;
            let is_complete = timeout(share, self.run_round(&mut activations)).await.is_ok();
            node.wind_down.is_settled.store(false, Ordering::SeqCst);

            activations.extend(self.activations_where(is_orphaned));
            activations.sort_unstable();
            activations.dedup();
            if is_complete && activations.is_empty() {
                break;
            }
        }
        begun.elapsed()
    }

    /// If it is cancelled, `activations` still has all that have not ended.
    async fn run_round(&self, activations: &mut Vec<ActivationId>) {
        let node = self.node;
        self.parts.placement.send(PlacementMessage::WindDown { grace: self.grace, activations: activations.clone() });
        while let Some(activation) = activations.last() {
            if node.activations.contains_key(activation) {
                sleep(DRAIN_POLL_INTERVAL).await;
            } else {
                activations.pop();
            }
        }
        self.await_messages().await;

        node.wind_down.is_settled.store(true, Ordering::SeqCst);
        for peer in peers(node) {
            self.await_peer(&peer).await;
        }
        self.await_messages().await;
    }

    async fn await_messages(&self) {
        let Node { backlog, topics, wind_down, .. } = self.node;
        while !backlog.is_empty() || topics.work.has_messages() && !wind_down.refuses_topics.load(Ordering::SeqCst) {
            sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    async fn await_peer(&self, peer: &Member) {
        let status = || ask_shutdown_status(self.node, peer, deadline_in(STATUS_TIMEOUT));
        while self.node.wind_down.is_stopping_peer(peer.id) && status().await == Some(ShutdownStatus::Deactivating) {
            sleep(STATUS_POLL_INTERVAL).await;
        }
    }

    /// Whether the user's code would run if the grain were drained now.
    fn may_call(&self, grain: &dyn ActivationHandle) -> bool {
        let name = grain.identity().kind.as_str();
        let has_hook = self.kinds.iter().any(|kind| kind.name().as_str() == name && kind.settings().has_on_deactivate);
        has_hook || !is_reserved(name) && grain.status().is_busy
    }

    fn activations_where(&self, condition: impl Fn(&dyn ActivationHandle) -> bool) -> Vec<ActivationId> {
        let mut activations: Vec<_> = self.node.activations.iter().map(|handle| *handle.key()).collect();
        activations.retain(|id| self.node.activation_handle(*id).is_some_and(|handle| condition(&*handle)));
        activations.sort_unstable();
        activations
    }
}

/// The other members, including those that are leaving.
fn peers(node: &Node) -> Vec<Member> {
    let view = node.view.load();
    let members = view.topology().members().iter().chain(view.topology().leaving());
    members.filter(|member| member.id != node.me.id).cloned().collect()
}
