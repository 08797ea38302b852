//! A member that alone cannot read the storage backend leaves, runs as a client, and rejoins once it can read again.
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
use crate::runtime::tasks::spawn_boxed;
use crate::system::provider::SeedNodes;
use crate::system::storage::access_restored;
use crate::telemetry::statistics::{Level, Note, Subject};

impl Rejoin {
    pub(in crate::cluster) async fn after_withdrawal(self, mut instance: Box<Instance>) -> RejoinResult {
        let member = Arc::clone(&instance.node);
        let config = instance.config.clone();
        record_withdrawal(&member);
        let mut seeds = addresses(&member);
        seeds.retain(|seed| *seed != member.me.address);
        let mut gossip = export_gossip(&member).await;
        let mut streams = export_streams(&member).await;

        // The grains wait for the backend, so a longer grace period would only delay their next activation. The
        // drain waits longer only for their parcels.
        let grace = config.settings.timing.membership.probe_interval;
        cancel_commits_after(&member, grace);
        if let Err(error) = self.leave(&mut instance, grace).await {
            logging::info!(%error, "this member has withdrawn");
        }

        match self.end.run_until_cancelled(self.start_client(&instance, seeds)).await {
            Some(Ok(mut client)) => {
                import_gossip(&client.node, gossip.take());
                member.succeeded_by(&client.node);
                import_streams(&client.node, std::mem::take(&mut streams));
                client.retain_previous(instance);
                instance = client;
            }
            Some(Err(error)) => logging::warn!(%error, "calls of this process fail until it has rejoined"),
            None => {}
        }

        let restored = access_restored(&member, |error| instance.node.update_withdrawal(error));
        self.end.run_until_cancelled(restored).await;
        let Some(mut next) = self.join(&instance.node, &config, member.hosts(), &[]).await else {
            self.finish_calls(&mut instance).await;
            return instance.stop().await.map(|()| None);
        };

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

fn record_withdrawal(node: &Node) {
    let reason = &node.withdrawal.load_full().unwrap_or_default().reason;
    logging::warn!(%reason, "only other members can use the storage backend: this one hands over its grains");
    node.telemetry.events.log.add(Note::new(
        Subject::Grains,
        Level::Warning,
        "has withdrawn because it cannot use the storage backend",
        reason,
    ));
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
