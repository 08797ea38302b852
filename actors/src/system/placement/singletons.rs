//! Keeps [singletons](crate::Kind::singleton) active.
//!
//! A member requests the activation as a caller's lookup would, so the handover applies, and owners of all versions
//! answer. It does so again when the activation ends or the owner changes. The owner reports failed activations
//! and restart loops.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill_core::Member;
use gristmill_core::departure::Activity;
use gristmill_core::placement::demand::Demand;
use gristmill_core::singleton::SingletonBackoff;
use gristmill_messages::{ClusterIdentity, logging};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::pid_cache::request_activation;
use crate::call::Reserved;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::request::GrainRef;
use crate::runtime::environment::random;
use crate::telemetry::unhandled::ErrorSource;

/// How often the request is repeated for an active grain, because the announcement of its end may be lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A member that is alone delays its singletons for its warm-up, but for no longer than this.
const MAX_WAIT_FOR_MEMBERS: Duration = Duration::from_secs(30);

/// Runs until the node stops.
pub(crate) async fn keep_singletons_active(node: Arc<Node>, has_other_seeds: bool) {
    if has_other_seeds && !node.config.warm_up.is_zero() {
        node.departure.during(Activity::Serving, await_other_members(&node)).await;
    }
    let keep_active = |(grain, ended): (&ClusterIdentity, _)| {
        Singleton { node: &node, grain: Arc::new(grain.clone()), ended }.keep_active()
    };
    let singletons: Vec<_> = node.singletons.iter().map(keep_active).collect();
    node.departure.during(Activity::Serving, join_all(singletons)).await;
}

/// A member that has reached none of its seeds may lack its network, as a pod does until its sidecar is up. Its
/// singletons would then run a second time.
async fn await_other_members(node: &Node) {
    let mut topologies = node.view.changes();
    let has_peer = |(): &()| node.view.load().topology().members().len() > 1;
    if has_peer(&()) {
        return;
    }
    let limit = node.config.warm_up.min(MAX_WAIT_FOR_MEMBERS);
    logging::info!(?limit, "this member is alone, so its singletons wait for another member");
    drop(timeout(limit, topologies.wait_for(has_peer)).await);
}

struct Singleton<'a> {
    node: &'a Arc<Node>,
    grain: Arc<ClusterIdentity>,
    ended: &'a Notify,
}

impl Singleton<'_> {
    async fn keep_active(self) {
        let mut topologies = self.node.view.changes();
        while !self.node.departure.has_stopped_serving() {
            let owner = self.node.owner(&self.grain);
            let has_moved = |(): &()| self.node.owner(&self.grain) != owner;
            tokio::select! {
                biased;
                _ = topologies.wait_for(has_moved) => {}
                () = self.keep_active_on(owner.as_ref()) => {}
            }
        }
    }

    async fn keep_active_on(&self, owner: Option<&Member>) {
        let Some(owner) = owner else { return pending().await };
        let clock = self.node.clock;
        let mut backoff = self.backoff(owner);
        let mut started = None;
        while !self.node.departure.has_stopped_serving() {
            match request_activation(self.node, owner, &self.grain, Demand::default()).await {
                Ok(location) if owner.id == self.node.me.id || started == Some(location) => {}
                Ok(location) => started = self.start().await.then_some(location),
                Err(failure) => {
                    sleep(backoff.after_failure(clock.now(), &failure, random())).await;
                    continue;
                }
            }
            backoff.found_active(clock.now());
            if timeout(CHECK_INTERVAL, self.ended.notified()).await.is_ok() {
                let delay = backoff.after_end(clock.now(), random());
                if let Some(restarts) = backoff.restart_loop().filter(|_| owner.id == self.node.me.id) {
                    self.node.telemetry.unhandled(ErrorSource::SingletonRestarts, &self.grain, "(restart)", &restarts);
                }
                sleep(delay).await;
            }
        }
    }

    /// On an owner that does not declare it, a singleton stays dormant. Returns whether the request was sent.
    async fn start(&self) -> bool {
        let cluster = ClusterContext::new(Arc::clone(self.node));
        let grain = GrainRef::for_one_call(cluster, ClusterIdentity::clone(&self.grain));
        grain.notify_encoded(Reserved::Start.name(), Bytes::new()).await.is_ok()
    }

    fn backoff(&self, owner: &Member) -> SingletonBackoff {
        let policy = self.node.config.timing.retry;
        if owner.id == self.node.me.id {
            return SingletonBackoff::of_owner(policy);
        }
        let view = self.node.view.load();
        let hosts = view.topology().members().iter().filter(|member| member.kinds.contains(&*self.grain.kind));
        SingletonBackoff::of_peer(policy, hosts.count())
    }
}
