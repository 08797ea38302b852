//! Resolves the DNS names in a list of addresses. One name may resolve to all members, like that of a headless Service
//! in Kubernetes or a service in Docker, and its addresses change as members start and stop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::Address;
use gristmill_messages::logging;
use gristmill_transport::Network;
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::environment::is_simulated;
use crate::runtime::hash::HashSet;
use crate::system::provider::ProviderError;

/// Matches the time after which a DNS resolver retries.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a member waits for the first address. DNS servers cache a negative answer for up to 30 s.
const FIRST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(40);

/// Resolves names for one node.
#[derive(Debug, Clone)]
pub(super) struct NameResolver {
    network: Arc<dyn Network>,
    /// The address that this node advertises; empty for a client.
    me: Address,
    /// The name of this host, without its domain.
    host: Option<String>,
}

/// The result of resolving a list.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvedAddresses {
    /// In list order. The addresses of one name have the same order on all nodes. An unresolved name is kept as it is.
    pub(super) addresses: Vec<Address>,
    /// Whether the list contains a name that may resolve to several hosts, now or later.
    pub(super) is_shared: bool,
    /// The lookup errors if no name resolved; otherwise empty.
    unknown: Vec<String>,
}

impl NameResolver {
    pub(super) fn new(network: Arc<dyn Network>, me: Address) -> Self {
        Self { network, me, host: host_name() }
    }

    /// Waits until the list shows whether a cluster may exist: until a name resolves, and for up to `others` while a
    /// name resolves only to this member.
    pub(super) async fn settle(
        &self,
        listed: &[Address],
        others: Duration,
        interval: Duration,
    ) -> Result<Vec<Address>, ProviderError> {
        let begun = Instant::now();
        let mut has_warned = false;
        loop {
            let ResolvedAddresses { addresses, is_shared, unknown } = self.look_up(listed).await;
            let is_alone = is_shared && addresses.iter().eq([&self.me]);
            let max_wait = if !unknown.is_empty() {
                FIRST_ADDRESS_TIMEOUT
            } else if is_alone {
                others
            } else {
                Duration::ZERO
            };
            if begun.elapsed() >= max_wait {
                return if unknown.is_empty() {
                    Ok(addresses)
                } else {
                    Err(ProviderError::Unknown(unknown.join(", ")))
                };
            }
            if !unknown.is_empty() && !has_warned {
                has_warned = true;
                logging::warn!(reason = unknown.join(", "), "no seed name resolves to an address yet");
            }
            sleep(interval).await;
        }
    }

    pub(super) async fn look_up(&self, listed: &[Address]) -> ResolvedAddresses {
        let own =
            if self.me.as_str().is_empty() { Vec::new() } else { self.resolve(&self.me).await.unwrap_or_default() };
        let results = join_all(listed.iter().map(|name| self.resolve(name))).await;

        let mut addresses = Vec::new();
        let mut unknown = Vec::new();
        let mut is_known = listed.is_empty();
        let mut is_shared = false;
        for (name, resolved) in listed.iter().zip(results) {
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
        let mut seen = HashSet::default();
        addresses.retain(|address| seen.insert(address.clone()));
        ResolvedAddresses { addresses, is_shared, unknown }
    }

    async fn resolve(&self, address: &Address) -> Result<Vec<Address>, String> {
        match timeout(LOOKUP_TIMEOUT, self.network.resolve(address.as_str())).await {
            Ok(resolved) => resolved.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer within {LOOKUP_TIMEOUT:?}")),
        }
    }
}

/// The first label of a host name.
fn label(name: &str) -> Option<String> {
    let label = name.trim().split(['.', ':']).next()?.to_lowercase();
    (!label.is_empty()).then_some(label)
}

/// Whether the address is a DNS name that may resolve to other hosts.
fn is_name(address: &Address) -> bool {
    address.as_str().parse::<SocketAddr>().is_err() && label(address.as_str()).as_deref() != Some("localhost")
}

/// The name of this host, without its domain. A simulated process has none.
fn host_name() -> Option<String> {
    if is_simulated() {
        return None;
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").or_else(|_| std::env::var("HOSTNAME"));
    label(&host.ok()?)
}
