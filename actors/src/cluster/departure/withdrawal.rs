//! A member that alone cannot read the storage backend, or that was elected because of a broken link, leaves, runs as
//! a client, and rejoins once the fault has ended.
//!
//! Unlike an eviction or a drain, this happens without the consent of the program or of an operator. So the process can
//! make calls throughout, and keeps its subscriptions and its shared values.
//!
//! After a fault of the storage backend, the steps are:
//!
//! 1. It leaves with a grace period of one `probe_interval`. Commits that take longer are cancelled, and such steps of
//!    jobs are repeated. It waits until its parcels are fetched, as in a drain.
//! 2. It runs as a client, which exchanges no shared values.
//! 3. When its reads have succeeded for 4 s, it rejoins with a new id, and emits `WithdrawalEnded`.
//!
//! Its streams of topics stay open, but may miss what is published during step 1. The streams of a topic that it hosted
//! may miss messages from the loss of the database until then. Streams that it reads from grains are interrupted in
//! steps 1 and 3. `core/src/membership/links.rs` has the differences after a broken link.

use std::sync::Arc;

use gristmill_core::Address;
use gristmill_core::departure::Fault;
use gristmill_messages::logging;

use super::{Departed, Rejoin, leave_and_free_port, members};
use crate::cluster::StartError;
use crate::cluster::instance::{Instance, LeaveOutcome};
use crate::node::{DeliveryMessage, GossipExport, GossipMessage, Node, Role, TopicStream};
use crate::system::links::{inherit_relays, links_restored};
use crate::system::provider::SeedNodes;
use crate::system::storage::access_restored;
use crate::telemetry::losses::Report;
use crate::telemetry::statistics::{Level, Note, Subject};

impl Rejoin {
    pub(super) async fn after_withdrawal(self, mut instance: Box<Instance>, fault: Fault) -> Departed {
        let member = Arc::clone(&instance.node);
        let config = instance.config.clone();
        record_withdrawal(&member, fault);
        let seeds = client_seeds(&member);
        let mut gossip = export_gossip(&member).await;
        let mut streams = export_streams(&member).await;

        let mut outcome = leave_and_free_port(&mut instance).await;
        if let Err(error) = outcome.result() {
            logging::info!(%error, "this member has withdrawn");
        }
        if fault == Fault::Storage {
            // Without the storage backend, forced stops are expected.
            outcome = LeaveOutcome { report: Report { cut_off: 0, ..outcome.report }, left: Ok(()), stopped: Ok(()) };
        }
        // A shutdown that comes later has no part in this.
        let left = if member.departure.will_rejoin() { Ok(()) } else { outcome.result() };

        match self.unless_cancelled(self.start_client(&instance, seeds)).await {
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

        let mut probation = member.links.machine().probation();
        let restored = async {
            match fault {
                Fault::Storage => {
                    access_restored(&member, |error| instance.node.departure.update_withdrawal(error)).await
                }
                Fault::BrokenLink => links_restored(&instance.node, &mut probation).await,
            }
        };
        self.unless_cancelled(restored).await;
        let known = members(&instance.node);
        let Some(mut next) = self.join(&instance.node, &config, &known).await else {
            return self.exit_instead(instance, left).await;
        };

        next.node.links.machine().returned(&probation);
        let latest = export_gossip(&instance.node).await;
        import_gossip(&next.node, gossip.or(latest));
        instance.node.succeeded_by(&next.node);
        streams.extend(export_streams(&instance.node).await);
        import_streams(&next.node, streams);
        drop(instance.stop_actors().await);
        next.retain_previous(instance);
        Departed::Rejoined(next)
    }

    /// Starts a client of the members that remain. It cannot find them through the witness.
    async fn start_client(&self, left: &Instance, seeds: Vec<Address>) -> Result<Box<Instance>, StartError> {
        let mut config = left.config.clone();
        config.settings.witness = false;
        config.provider = Arc::new(SeedNodes::new(seeds));
        let statistics = Arc::clone(&left.node.telemetry.statistics);
        let mut client = Instance::listen(&self.root, config, Role::Client, false, statistics).await?;
        client.node.departure.continue_withdrawal(&left.node.departure);
        match client.join(&self.root, &[], None).await {
            // The client keeps looking for a member.
            Ok(()) | Err(StartError::NoMember(_)) => Ok(Box::new(client)),
            Err(error) => Err(error),
        }
    }
}

/// The other members, except those that it reaches only through one of them.
fn client_seeds(member: &Node) -> Vec<Address> {
    let broken = member.links.broken();
    let is_relayed = |seed: &Address| broken.values().any(|link| link.relay.is_some() && link.peer == seed.as_str());
    let addresses = members(member).into_iter().map(|other| other.address);
    addresses.filter(|seed| *seed != member.me.address && !is_relayed(seed)).collect()
}

fn record_withdrawal(node: &Node, fault: Fault) {
    let reason = &node.departure.withdrawal().unwrap_or_default().reason;
    let summary = match fault {
        Fault::BrokenLink => {
            logging::warn!(peers = %reason, "a link between members stays broken: this one hands over its grains");
            "has withdrawn because of a broken link"
        }
        Fault::Storage => {
            logging::warn!(%reason, "only other members can use the storage backend: this one hands over its grains");
            "has withdrawn because it cannot use the storage backend"
        }
    };
    node.telemetry.events.log.add(Note::new(Subject::Grains, Level::Warning, summary, reason));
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
