//! How members find each other.
//!
//! A [`ClusterProvider`] reports addresses, from a list, a file or a registry. It does not decide which of them are
//! members: the member list contacts the reported addresses, and the cluster's own protocol does the rest. A name among
//! them stands for all of its addresses, and is looked up again and again.

mod actor;
pub(crate) mod address;
mod memory;
mod names;

use std::fmt::Debug;
use std::future::Future;
use std::pin::Pin;

use gristmill_core::{Address, Member};
use tokio::sync::watch;

pub(crate) use self::actor::{ProviderActor, ProviderArguments, ProviderMessage};
pub use self::memory::MemoryProvider;
use crate::system::provider::address::all_meant;

/// A boxed future, so that providers can be chosen at run time.
pub type ProviderFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ProviderError>> + Send + 'a>>;

/// Finds members. Shipped: [`SeedNodes`], [`StaticList`], [`MemoryProvider`].
///
/// A provider serves one node at a time, and may be started again after its shutdown.
pub trait ClusterProvider: Debug + Send + Sync + 'static {
    /// Starts to report addresses to a member, and announces the member if the provider has a registry. It must report
    /// at least once before it returns, an empty list if it finds none. Default: as for a client.
    ///
    /// # Errors
    /// Why the provider does not start; then the node does not start.
    fn start_member<'a>(&'a self, member: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        let _ = member;
        self.start_client(discovery)
    }

    /// Starts to report addresses to a client, which is not announced. Otherwise as for a member.
    ///
    /// # Errors
    /// Why the provider does not start; then the client does not start.
    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_>;

    /// Stops reporting and takes back the announcement. `graceful`: the member leaves in order. A second call does
    /// nothing. Default: nothing to do.
    ///
    /// # Errors
    /// Why it did not stop in order; the node shuts down all the same.
    fn shutdown(&self, graceful: bool) -> ProviderFuture<'_> {
        let _ = graceful;
        Box::pin(async { Ok(()) })
    }
}

/// Takes the addresses that a provider reports. Only the newest list is kept, so a slow node is never flooded.
#[derive(Debug, Clone)]
pub struct Discovery(watch::Sender<Option<Vec<Address>>>);

impl Discovery {
    pub(crate) fn new() -> (Self, watch::Receiver<Option<Vec<Address>>>) {
        let (sender, receiver) = watch::channel(None);
        (Self(sender), receiver)
    }

    /// Reports all addresses at which members may listen now, in the provider's order; this node's own may be among
    /// them. The first of the list may form a cluster when it finds none.
    pub fn report(&self, addresses: Vec<Address>) {
        self.0.send_replace(Some(addresses));
    }

    /// Completes when the node takes no more reports.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

/// Why a provider did not start or stop. Whether a retry helps depends on the provider.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProviderError {
    /// The member is not in the [`StaticList`]. The configuration's fault.
    #[error("{address} is not in the static list")]
    NotListed {
        /// The member's advertised address.
        address: Address,
    },
    /// A client has no [`SeedNodes`]. The configuration's fault.
    #[error("a client needs the address of at least one member: call seeds()")]
    NoSeeds,
    /// The provider was started before and not shut down.
    #[error("the provider is already running")]
    AlreadyRunning,
    /// None of the names among the seeds has an address. A retry helps when they appear later.
    #[error("no name in the seeds has an address; a headless Service needs publishNotReadyAddresses ({0})")]
    Unknown(String),
    /// The provider's backend failed.
    #[error("the provider's backend: {0}")]
    Backend(String),
}

/// Joins through a fixed list of seed members; any node may join. The default.
///
/// The first running seed of the list forms the cluster. With an empty list the node forms a cluster of its own. A name
/// may stand for one member or for all: it counts as the list of its addresses, in ascending order.
#[derive(Debug, Clone)]
pub struct SeedNodes(Vec<Address>);

impl SeedNodes {
    /// The seeds, each as `host:port`, in the same order on all nodes. One text may have several, with commas.
    pub fn new<A: Into<Address>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self(addresses.into_iter().flat_map(|written| all_meant(written.into().as_str()).collect::<Vec<_>>()).collect())
    }

    pub(crate) fn addresses(&self) -> &[Address] {
        &self.0
    }
}

impl ClusterProvider for SeedNodes {
    fn start_member<'a>(&'a self, _: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        discovery.report(self.0.clone());
        Box::pin(async { Ok(()) })
    }

    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        discovery.report(self.0.clone());
        Box::pin(async { if self.0.is_empty() { Err(ProviderError::NoSeeds) } else { Ok(()) } })
    }
}

/// A closed list of members: a node whose address is not in it does not start as a member.
#[derive(Debug, Clone)]
pub struct StaticList(SeedNodes);

impl StaticList {
    /// The addresses at which members listen, in the same order on all nodes.
    pub fn new<A: Into<Address>>(addresses: impl IntoIterator<Item = A>) -> Self {
        Self(SeedNodes::new(addresses))
    }
}

impl ClusterProvider for StaticList {
    fn start_member<'a>(&'a self, member: &'a Member, discovery: Discovery) -> ProviderFuture<'a> {
        if self.0.0.contains(&member.address) {
            return self.start_client(discovery);
        }
        let address = member.address.clone();
        Box::pin(async { Err(ProviderError::NotListed { address }) })
    }

    fn start_client(&self, discovery: Discovery) -> ProviderFuture<'_> {
        self.0.start_client(discovery)
    }
}
