use std::sync::Arc;
use std::time::Duration;

use gristmill_core::Address;
use gristmill_messages::logging;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{oneshot, watch};

use crate::node::{MemberListMessage, Node, Role};
use crate::runtime::environment::random_range;
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::{TaskPanic, Tasks, spawn_boxed};
use crate::system::provider::names::{NameResolver, ResolvedAddresses};
use crate::system::provider::{ClusterProvider, Discovery, ProviderError};

/// How long a provider may take to start and deliver its first report. The value is an estimate.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a provider may take to stop. After 5 s this actor would be killed, and the node's shutdown would fail.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The average number of members that search for other parts of the cluster in each interval.
const REDISCOVERING_MEMBERS: u32 = 6;

/// Runs the provider, and periodically resolves its addresses and passes them to the member list. This lets nodes that
/// start concurrently find each other, and reunites the sides of a healed partition.
pub(crate) struct ProviderActor;

pub(crate) struct ProviderArguments {
    pub(crate) node: Arc<Node>,
    pub(crate) provider: Arc<dyn ClusterProvider>,
    /// The node has joined before, so it knows more addresses than the provider's.
    pub(crate) is_rejoining: bool,
    /// Receives the first addresses.
    pub(crate) found: oneshot::Sender<Vec<Address>>,
}

pub(crate) enum ProviderMessage {
    /// Stop the provider, then the actor.
    Shutdown,
    Panicked(TaskPanic),
}

local_message!(ProviderMessage);

pub(crate) struct ProviderState {
    provider: Arc<dyn ClusterProvider>,
    graceful: bool,
    reporting: Tasks,
}

/// Shuts the provider down if the start is cancelled.
struct ShutdownGuard(Option<Arc<dyn ClusterProvider>>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        if let Some(provider) = self.0.take() {
            spawn_boxed(async move { drop(provider.shutdown(false).await) });
        }
    }
}

#[async_trait]
impl Actor for ProviderActor {
    type Msg = ProviderMessage;
    type State = ProviderState;
    type Arguments = ProviderArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ProviderMessage>,
        ProviderArguments { node, provider, is_rejoining, found }: ProviderArguments,
    ) -> Result<ProviderState, ActorProcessingErr> {
        let (discovery, mut reports) = Discovery::new();
        let mut guard = ShutdownGuard(Some(Arc::clone(&provider)));

        let names = NameResolver::new(Arc::clone(node.peers.network()), node.me.address.clone());
        let addresses = match start(&node, &*provider, discovery, &mut reports).await {
            // The member joins through the roster.
            Ok(_) if node.role == Role::Member && node.config.witness => Ok(Vec::new()),
            Ok(listed) if node.role == Role::Member && !is_rejoining => {
                let timing = &node.config.timing.membership;
                names.settle(&listed, timing.form_after, timing.contact_interval).await
            }
            Ok(listed) => Ok(names.look_up(&listed).await.addresses),
            Err(error) => Err(error),
        };
        guard.0 = None;

        match addresses {
            Ok(addresses) => drop(found.send(addresses)),
            // The provider serves another node, which a shutdown would deregister.
            Err(error @ ProviderError::AlreadyRunning) => return Err(error.into()),
            Err(error) => {
                drop(tokio::time::timeout(SHUTDOWN_TIMEOUT, provider.shutdown(false)).await);
                return Err(error.into());
            }
        }

        let mut reporting = Tasks::default();
        reporting.spawn("discovery", report(node, names, reports), &myself, ProviderMessage::Panicked);
        Ok(ProviderState { provider, graceful: false, reporting })
    }

    async fn handle(
        &self,
        myself: ActorRef<ProviderMessage>,
        message: ProviderMessage,
        state: &mut ProviderState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ProviderMessage::Shutdown => {
                state.graceful = true;
                myself.stop(None);
            }
            ProviderMessage::Panicked(panic) => return Err(panic.into()),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ProviderMessage>,
        state: &mut ProviderState,
    ) -> Result<(), ActorProcessingErr> {
        state.reporting.shutdown().await;
        let shutdown = tokio::time::timeout(SHUTDOWN_TIMEOUT, state.provider.shutdown(state.graceful)).await;
        if !matches!(shutdown, Ok(Ok(()))) {
            logging::warn!(?shutdown, "the provider did not shut down cleanly");
        }
        Ok(())
    }
}

/// Starts the provider, and returns its first report.
async fn start(
    node: &Node,
    provider: &dyn ClusterProvider,
    discovery: Discovery,
    reports: &mut watch::Receiver<Option<Vec<Address>>>,
) -> Result<Vec<Address>, ProviderError> {
    let started = async {
        match node.role {
            Role::Member => provider.start_member(&node.me, discovery).await?,
            Role::Client => match provider.start_client(discovery).await {
                Err(ProviderError::NoSeeds) if node.config.witness => return Ok(Vec::new()),
                started => started?,
            },
        }
        let listed = reports.wait_for(Option::is_some).await.map(|listed| listed.clone().unwrap_or_default());
        listed.map_err(|_| ProviderError::Backend("it stopped before reporting addresses".into()))
    };
    let late = |_| ProviderError::Backend(format!("no addresses reported within {PROVIDER_TIMEOUT:?}"));
    tokio::time::timeout(PROVIDER_TIMEOUT, started).await.map_err(late)?
}

/// Resolves the latest report and sends the addresses to the member list: frequently while the node is joining,
/// occasionally afterwards, and immediately when there is a new report.
async fn report(node: Arc<Node>, names: NameResolver, mut reports: watch::Receiver<Option<Vec<Address>>>) {
    let timing = &node.config.timing;
    loop {
        let members = node.view.load().topology().members().len();
        let interval = if members == 0 { timing.membership.contact_interval } else { timing.rediscovery };
        let changed = async {
            if reports.changed().await.is_err() {
                // The provider will send no further reports.
                std::future::pending::<()>().await;
            }
        };
        let is_new = tokio::time::timeout(interval, changed).await.is_ok();
        let one_in = u32::try_from(members).unwrap_or(u32::MAX).max(REDISCOVERING_MEMBERS);
        if node.role == Role::Member && !is_new && random_range(0..one_in) >= REDISCOVERING_MEMBERS {
            continue;
        }

        let listed = reports.borrow_and_update().clone().unwrap_or_default();
        let ResolvedAddresses { addresses, is_shared, .. } = names.look_up(&listed).await;
        let Some(parts) = node.parts() else { continue };
        let topology = Arc::clone(node.view.load().topology());
        let is_known = |address: &Address| topology.members().iter().any(|member| member.address == *address);
        let unadvertised =
            addresses.iter().filter(|address| is_shared && members > 0 && !is_known(address)).cloned().collect();
        parts.member_list.send(MemberListMessage::Discovered(addresses));
        parts.member_list.send(MemberListMessage::Revisit(unadvertised));
    }
}
