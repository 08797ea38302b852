//! Drives [`StorageAccess`](gristmill_core::membership::witness::StorageAccess): checks that this member can read its
//! backend, and makes it withdraw if only the others can.
//!
//! The checks use the application's runtime and the ordinary connections, as grains do. The reserved connection of the
//! witness would hide a failure that affects only new connections, such as a changed password. A failure
//! of that connection counts too, because only it verifies that a server behind the application's pool is the primary.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::Member;
use gristmill_core::departure::Fault;
use gristmill_core::membership::witness::{AccessCheck, record};
use gristmill_messages::membership::{StorageAccessRequest, StorageAccessResponse};
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::{Instant, sleep_until, timeout};

use crate::call::reserved::is_marker;
use crate::node::Node;
use crate::node::store::Store;
use crate::runtime::timer::deadline_in;

/// Runs until the member withdraws or, if it keeps memory, until it has left.
pub(super) async fn watch_access(node: Arc<Node>, storage: Store) {
    let mut checks = Checks::new(&node, &storage);
    loop {
        let Err(reason) = checks.next(roster_access(&node, &storage)).await else { continue };
        if let Some(successor) = find_successor(&node).await {
            // Acks cannot renew its lease if another member has failed meanwhile.
            if node.config.hosting.keeps_memory {
                node.witness.use_proxy(successor);
            }
            node.withdraw(Fault::Storage, reason);
            if !node.config.hosting.keeps_memory {
                return;
            }
        } else if needs_proxy(&node)
            && let Some(proxy) = any_stable_member(&node).await
        {
            node.witness.use_proxy(proxy);
        }
    }
}

/// A member hands its memory over only under a lease, whatever the cause of its departure.
fn needs_proxy(node: &Node) -> bool {
    node.config.hosting.keeps_memory
        && node.departure.state().cause().is_some()
        && node.witness.is_in_charge()
        && node.witness.proxy().is_none()
}

async fn any_stable_member(node: &Node) -> Option<Member> {
    let limit = node.witness.access().interval();
    let topology = Arc::clone(node.view.load().topology());
    let others = topology.members().iter().filter(|member| member.id != node.me.id);
    let answers: FuturesUnordered<_> = others.map(|member| if_stable(node, member, limit)).collect();
    answers.filter_map(std::future::ready).next().await
}

/// Waits until the access of a member that has withdrawn is stable. If it rejoined after one read, an intermittent
/// fault would keep bringing grains back to it.
pub(crate) async fn access_restored(node: &Node, on_error: impl Fn(String)) {
    let Some(storage) = &node.config.storage else { return };
    let mut checks = Checks::new(node, storage);
    loop {
        // It no longer reads the roster. If it cannot, its attempts to join fail.
        match checks.next(Ok(())).await {
            Ok(()) if node.witness.access().is_stable(node.clock.now()) => return,
            Ok(()) => {}
            Err(error) => on_error(error),
        }
    }
}

/// The result of the last read on the reserved connection.
fn roster_access(node: &Node, storage: &Store) -> Result<(), String> {
    let error = node.witness.read_error().filter(|_| storage.has_control_connection());
    error.map_or(Ok(()), |error| Err(String::clone(&error)))
}

struct Checks<'a> {
    node: &'a Node,
    storage: &'a Store,
    due: Instant,
    /// The number of reads that had succeeded at the last check.
    successes: u64,
}

impl<'a> Checks<'a> {
    fn new(node: &'a Node, storage: &'a Store) -> Self {
        Self { node, storage, due: Instant::now(), successes: storage.monitor().reads.successes() }
    }

    /// Makes the next check when it is due, and records it.
    async fn next(&mut self, roster_access: Result<(), String>) -> Result<(), String> {
        sleep_until(self.due).await;
        let node = self.node;
        let began = node.clock.now();
        let limit = node.witness.access().timeout();
        let reads = &self.storage.monitor().reads;
        // Usually other reads have succeeded since the last check, and none is needed.
        let result = if reads.successes() == self.successes { read(self.storage, limit).await } else { Ok(()) };
        let before = std::mem::replace(&mut self.successes, reads.successes());
        let has_succeeded = self.successes > before && roster_access.is_ok();

        node.witness.record_access(AccessCheck { began, ended: node.clock.now(), has_succeeded });
        self.due = node.clock.instant(began + node.witness.access().interval());
        roster_access.and(result)
    }
}

async fn read(storage: &Store, limit: Duration) -> Result<(), String> {
    match timeout(limit, storage.load(&record())).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            let earlier = storage.report().reads.error.map(|error| format!("; an earlier read failed: {error}"));
            Err(format!("no free connection or no response within {limit:?}{}", earlier.unwrap_or_default()))
        }
    }
}

/// If this member should withdraw, returns one of those that have access.
async fn find_successor(node: &Node) -> Option<Member> {
    let access = node.witness.access();
    if !access.is_lost(node.clock.now()) || !node.witness.is_in_charge() || node.departure.has_stopped_serving() {
        return None;
    }
    let kinds: Vec<_> = node.me.kinds.iter().filter(|kind| !is_marker(kind.as_str())).cloned().collect();

    let topology = Arc::clone(node.view.load().topology());
    let others = topology.members().iter().filter(|member| member.id != node.me.id);
    let mut answers: FuturesUnordered<_> = others.map(|member| if_stable(node, member, access.interval())).collect();
    let mut stable = Vec::new();
    while let Some(answer) = answers.next().await {
        stable.extend(answer);
        if access.should_withdraw(node.clock.now(), &kinds, &stable) {
            return stable.pop();
        }
    }
    None
}

/// Returns the member if it reports stable access in time.
async fn if_stable(node: &Node, member: &Member, limit: Duration) -> Option<Member> {
    let request = StorageAccessRequest {};
    let asked = node.peers.ask(member, Lane::Control, SystemActor::MemberList, &request, deadline_in(limit));
    let response: StorageAccessResponse = asked.await.ok()?;
    response.is_stable.then(|| member.clone())
}
