//! Drives [`StorageAccess`](gristmill_core::membership::witness::StorageAccess): checks that this member can read its
//! backend, and makes it withdraw if only the others can.
//!
//! The checks use the application's runtime and the ordinary connections, as grains do. The reserved connection of the
//! witness would hide a failure that affects only new connections, such as a changed password.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::Member;
use gristmill_core::membership::witness::{AccessCheck, record};
use gristmill_messages::membership::{StorageAccessRequest, StorageAccessResponse};
use gristmill_messages::remote::SystemActor;
use gristmill_transport::Lane;
use tokio::time::{sleep, sleep_until, timeout};

use crate::call::reserved::{DRAINED, INDEXES};
use crate::node::Node;
use crate::node::store::Store;
use crate::runtime::sync::lock;
use crate::runtime::timer::deadline_in;

/// Runs until the member withdraws.
pub(super) async fn watch_access(node: Arc<Node>, storage: Store) {
    let interval = lock(&node.storage_access).interval();
    let limit = lock(&node.storage_access).timeout();
    let reads = &storage.monitor().reads;
    let mut successes = reads.successes();
    loop {
        let began = node.clock.now();
        // Usually other reads have succeeded since the last check, and none is needed.
        let failure = if reads.successes() == successes { read(&storage, limit).await.err() } else { None };
        let before = std::mem::replace(&mut successes, reads.successes());
        let check = AccessCheck { began, ended: node.clock.now(), has_succeeded: successes > before };
        lock(&node.storage_access).checked(check);

        if let Some(reason) = failure
            && should_withdraw(&node).await
        {
            return node.withdraw(reason);
        }
        sleep_until(node.clock.instant(began + interval)).await;
    }
}

/// Waits until a member that has withdrawn can read its backend again.
pub(crate) async fn access_restored(node: &Node) {
    let Some(storage) = &node.config.storage else { return };
    let interval = lock(&node.storage_access).interval();
    let limit = lock(&node.storage_access).timeout();
    while read(storage, limit).await.is_err() {
        sleep(interval).await;
    }
}

async fn read(storage: &Store, limit: Duration) -> Result<(), String> {
    match timeout(limit, storage.load(&record())).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(storage.report().reads.error.unwrap_or_else(|| format!("no response within {limit:?}"))),
    }
}

async fn should_withdraw(node: &Node) -> bool {
    let access = lock(&node.storage_access).clone();
    if !access.is_lost(node.clock.now()) || !node.is_witness_in_charge.load(Ordering::SeqCst) || node.is_stopping() {
        return false;
    }
    // These kinds have no grains that would need a host.
    let is_marker = |kind: &str| kind == DRAINED || kind.starts_with(INDEXES);
    let kinds: Vec<_> = node.me.kinds.iter().filter(|kind| !is_marker(kind.as_str())).cloned().collect();

    let topology = Arc::clone(node.view.load().topology());
    let others = topology.members().iter().filter(|member| member.id != node.me.id);
    let mut answers: FuturesUnordered<_> = others.map(|member| if_stable(node, member, access.interval())).collect();
    let mut stable = Vec::new();
    while let Some(answer) = answers.next().await {
        stable.extend(answer);
        if access.should_withdraw(node.clock.now(), &kinds, &stable) {
            return true;
        }
    }
    false
}

/// Returns the member if it reports stable access in time.
async fn if_stable(node: &Node, member: &Member, limit: Duration) -> Option<Member> {
    let request = StorageAccessRequest {};
    let asked = node.peers.ask(member, Lane::Control, SystemActor::MemberList, &request, deadline_in(limit));
    let response: StorageAccessResponse = asked.await.ok()?;
    response.is_stable.then(|| member.clone())
}
