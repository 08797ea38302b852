//! The addresses for which the names of a list stand. One name may stand for all members, as that of a headless Service
//! in Kubernetes or of a service in Docker does, and for others when members start and end.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::Address;
use gristmill_transport::Network;
use tokio::time::{Instant, sleep, timeout};

use crate::system::provider::ProviderError;

/// How long one lookup may take: as long as a resolver waits before it asks again.
const LOOKUP: Duration = Duration::from_secs(5);

/// How long a member waits for the first address. Name servers remember for up to 30 s that a name had none.
const UNKNOWN: Duration = Duration::from_secs(40);

/// Looks names up for one node.
#[derive(Debug, Clone)]
pub(super) struct Names {
    network: Arc<dyn Network>,
    /// The address that this node advertises; empty for a client.
    me: Address,
    /// The name of this host, without its domain.
    host: Option<String>,
}

/// For what a list stands now.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Found {
    /// In the order of the list, those of one name in the same order on all nodes. A name without an address stays.
    pub(super) addresses: Vec<Address>,
    /// Whether a name is in the list that may stand for several hosts, now or later.
    pub(super) is_shared: bool,
    /// Why no name has an address; empty as soon as one has.
    unknown: Vec<String>,
}

impl Names {
    pub(super) fn new(network: Arc<dyn Network>, me: Address) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
        Self { network, me, host: host.ok().and_then(|name| label(&name)) }
    }

    /// Waits until a member can tell from the list whether a cluster may exist: until a name has an address, and for
    /// `others` as long as a name stands for this member alone.
    pub(super) async fn settle(
        &self,
        listed: &[Address],
        others: Duration,
        pause: Duration,
    ) -> Result<Vec<Address>, ProviderError> {
        let begun = Instant::now();
        let mut is_told = false;
        loop {
            let Found { addresses, is_shared, unknown } = self.look_up(listed).await;
            let is_alone = is_shared && addresses.iter().eq([&self.me]);
            let patience = match (unknown.is_empty(), is_alone) {
                (false, _) => UNKNOWN,
                (true, true) => others,
                (true, false) => Duration::ZERO,
            };
            if begun.elapsed() >= patience {
                let found = Some(addresses).filter(|_| unknown.is_empty());
                return found.ok_or_else(|| ProviderError::Unknown(unknown.join(", ")));
            }
            if !unknown.is_empty() && !std::mem::replace(&mut is_told, true) {
                tracing::warn!(reason = unknown.join(", "), "no seed has an address yet");
            }
            sleep(pause).await;
        }
    }

    pub(super) async fn look_up(&self, listed: &[Address]) -> Found {
        let own =
            if self.me.as_str().is_empty() { Vec::new() } else { self.resolve(&self.me).await.unwrap_or_default() };
        let (mut addresses, mut unknown) = (Vec::new(), Vec::new());
        let (mut is_known, mut is_shared) = (listed.is_empty(), false);
        for (name, resolved) in listed.iter().zip(join_all(listed.iter().map(|name| self.resolve(name))).await) {
            match resolved {
                _ if *name == self.me => addresses.push(name.clone()),
                Ok(found) => {
                    is_shared |= is_name(name);
                    addresses.extend(found.into_iter().map(|it| if own.contains(&it) { self.me.clone() } else { it }));
                }
                // A StatefulSet may publish the name of a member only when the member is ready.
                Err(_) if self.host.is_some() && label(name.as_str()) == self.host => addresses.push(self.me.clone()),
                Err(reason) => {
                    unknown.push(format!("{name}: {reason}"));
                    addresses.push(name.clone());
                    continue;
                }
            }
            is_known = true;
        }
        if is_known {
            unknown.clear();
        }
        let mut seen = HashSet::new();
        addresses.retain(|address| seen.insert(address.clone()));
        Found { addresses, is_shared, unknown }
    }

    async fn resolve(&self, address: &Address) -> Result<Vec<Address>, String> {
        match timeout(LOOKUP, self.network.resolve(address.as_str())).await {
            Ok(resolved) => resolved.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer within {LOOKUP:?}")),
        }
    }
}

/// The first part of a host's name.
fn label(name: &str) -> Option<String> {
    let label = name.trim().split(['.', ':']).next()?.to_lowercase();
    (!label.is_empty()).then_some(label)
}

/// Whether it may stand for other hosts.
fn is_name(address: &Address) -> bool {
    address.as_str().parse::<SocketAddr>().is_err() && label(address.as_str()).as_deref() != Some("localhost")
}
