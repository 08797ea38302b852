//! A member that alone cannot read the storage backend, or that was elected because of a broken link, leaves, runs as
//! a client, and rejoins once the fault has ended.
//!
//! Unlike an eviction or a drain, this happens without the consent of the program or of an operator. So the process can
//! make calls throughout, and keeps its subscriptions and its shared values.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::Address;
use gristmill_messages::logging;
use tokio::time::sleep;

use super::{Rejoin, RejoinResult, addresses};
use crate::cluster::StartError;
use crate::cluster::instance::Instance;
use crate::node::{DeliveryMessage, GossipExport, GossipMessage, Node, Role, TopicStream};
use crate::runtime::sync::lock;
use crate::runtime::tasks::spawn_boxed;
use crate::system::links::{inherit_relays, links_restored};
use crate::system::provider::SeedNodes;
use crate::system::storage::access_restored;
use crate::telemetry::statistics::{Level, Note, Subject};

/// The grace period after a link has broken. The grains still work, so they get time to finish.
const BROKEN_LINK_GRACE: Duration = Duration::from_secs(30);

impl Rejoin {
    pub(in crate::cluster) async fn after_withdrawal(self, mut instance: Box<Instance>) -> RejoinResult {
        let member = Arc::clone(&instance.node);
        let config = instance.config.clone();
        record_withdrawal(&member);
        let seeds = client_seeds(&member);
        let mut gossip = export_gossip(&member).await;
        let mut streams = export_streams(&member).await;

        let grace = begin_grace_period(&member);
        let left = self.leave(&mut instance, grace).await;
        if let Err(error) = &left {
            logging::info!(%error, "this member has withdrawn");
        }
        // Without the storage backend, forced stops are expected.
        let ended = if self.end.is_cancelled() && !member.has_lost_storage() { left } else { Ok(()) };

        match self.end.run_until_cancelled(self.start_client(&instance, seeds)).await {
            Some(Ok(mut client)) => {
                import_gossip(&client.node, gossip.take());
                inherit_relays(&client.node, &member);
                member.succeeded_by(&client.node);
                import_streams(&client.node, std::mem::take(&mut streams));
                client.retain_previous(instance);
                instance = client;
            }
            Some(Err(error)) => logging::warn!(%error, "calls of this process fail until it has rejoined"),
            None => {}
        }

        let mut probation = lock(&member.links).probation();
        if member.has_lost_storage() {
            let restored = access_restored(&member, |error| instance.node.update_withdrawal(error));
            self.end.run_until_cancelled(restored).await;
        } else {
            self.end.run_until_cancelled(links_restored(&instance.node, &mut probation)).await;
        }
        let known = addresses(&instance.node);
        let Some(mut next) = self.join(&instance.node, &config, member.hosts(), &known).await else {
            self.finish_calls(&mut instance).await;
            return ended.and(instance.stop().await).map(|()| None);
        };

        lock(&next.node.links).returned(&probation);
        let latest = export_gossip(&instance.node).await;
        import_gossip(&next.node, gossip.or(latest));
        instance.node.succeeded_by(&next.node);
        streams.extend(export_streams(&instance.node).await);
        import_streams(&next.node, streams);
        drop(instance.stop_actors().await);
        next.retain_previous(instance);
        Ok(Some(next))
    }

    /// Starts a client of the members that remain. It cannot find them through the witness.
    async fn start_client(&self, left: &Instance, seeds: Vec<Address>) -> Result<Box<Instance>, StartError> {
        let mut config = left.config.clone();
        config.settings.witness = false;
        config.provider = Arc::new(SeedNodes::new(seeds));
        let statistics = Arc::clone(&left.node.telemetry.statistics);
        let mut client = Instance::listen(&self.root, config, Role::Client, false, statistics).await?;
        client.node.is_restarting.store(true, Ordering::SeqCst);
        client.node.withdrawal.store(left.node.withdrawal.load_full());
        match client.join(&self.root, &[], None).await {
            // The client keeps looking for a member.
            Ok(()) | Err(StartError::NoMember(_)) => Ok(Box::new(client)),
            Err(error) => Err(error),
        }
    }
}

/// The other members, except those that it reaches only through one of them.
fn client_seeds(member: &Node) -> Vec<Address> {
    let broken = member.broken_links.load();
    let is_relayed = |seed: &Address| broken.values().any(|link| link.relay.is_some() && link.peer == seed.as_str());
    addresses(member).into_iter().filter(|seed| *seed != member.me.address && !is_relayed(seed)).collect()
}

fn record_withdrawal(node: &Node) {
    let reason = &node.withdrawal.load_full().unwrap_or_default().reason;
    if !node.has_lost_storage() {
        logging::warn!(peers = %reason, "a link between members stays broken: this one hands over its grains");
        let note = Note::new(Subject::Grains, Level::Warning, "has withdrawn because of a broken link", reason);
        node.telemetry.events.log.add(note);
        return;
    }
    logging::warn!(%reason, "only other members can use the storage backend: this one hands over its grains");
    node.telemetry.events.log.add(Note::new(
        Subject::Grains,
        Level::Warning,
        "has withdrawn because it cannot use the storage backend",
        reason,
    ));
}

/// Returns the grace period of the handover. After a loss of storage, the commits that outlast it are cancelled.
fn begin_grace_period(member: &Node) -> Duration {
    if !member.has_lost_storage() {
        return BROKEN_LINK_GRACE;
    }
    // The grains wait for the backend, so a longer grace period would only delay their next activation. The drain waits
    // longer only for their parcels.
    let grace = member.config.timing.membership.probe_interval;
    cancel_commits_after(member, grace);
    grace
}

/// A commit that waits for a connection would otherwise be sent after the outage. The grain's next activation would
/// then be stale until it notices.
fn cancel_commits_after(node: &Node, grace: Duration) {
    let commits = node.end_of_commits.clone();
    spawn_boxed(async move {
        sleep(grace).await;
        commits.cancel();
    });
}

/// Stops the gossip actor. Returns `None` if it has already stopped.
async fn export_gossip(node: &Node) -> Option<GossipExport> {
    node.parts()?.gossip.ask(GossipMessage::Export).await
}

fn import_gossip(node: &Node, export: Option<GossipExport>) {
    if let Some(parts) = node.parts()
        && let Some(export) = export
    {
        parts.gossip.send(GossipMessage::Import(export));
    }
}

async fn export_streams(node: &Node) -> Vec<TopicStream> {
    let Some(parts) = node.parts() else { return Vec::new() };
    parts.delivery.ask(DeliveryMessage::Export).await.unwrap_or_default()
}

fn import_streams(node: &Node, streams: Vec<TopicStream>) {
    if let Some(parts) = node.parts() {
        parts.delivery.send(DeliveryMessage::Import(streams));
    }
}
