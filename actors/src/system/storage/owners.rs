//! Reads and writes the [`Owners`] record.

use std::fs::{read_link, read_to_string};
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_core::Address;
use gristmill_core::ownership::{self, CHALLENGE_POLLS, LivenessCheck, LivenessStep, Owners, Process, Reading};
use gristmill_messages::MemberId;
use gristmill_storage::internal::version;
use gristmill_storage::{Record, StorageError};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;
use crate::node::store::ControlStore;
use crate::runtime::environment::is_simulated;

/// The addresses of the owners, if they answer a challenge. If they do not, they are removed from the record. Owners
/// that use the witness are neither challenged nor returned.
///
/// # Errors
/// Returns the reason if the backend is unavailable for the join timeout.
pub(crate) async fn live_owners(node: &Node, storage: &ControlStore) -> Result<Vec<Address>, String> {
    let mut reason = "it does not respond".to_owned();
    let answered = async {
        loop {
            match challenge_owners(node, storage).await {
                Ok(addresses) => return addresses,
                Err(error) => reason = error.to_string(),
            }
            sleep(poll_interval(node)).await;
        }
    };
    let limit = node.config.timing.membership.join_timeout + poll_interval(node) * CHALLENGE_POLLS;
    let addresses = timeout(limit, answered).await;
    addresses.map_err(|_| reason)
}

async fn challenge_owners(node: &Node, storage: &ControlStore) -> Result<Vec<Address>, StorageError> {
    let interval = poll_interval(node);
    let wait_until = Instant::now() + node.config.timing.membership.join_timeout * 3 / 4;
    let mut check = LivenessCheck::new(node.me.id, interval);
    loop {
        let Reading { version, owners, .. } = read(storage).await?;
        let addresses: Vec<_> = owners.members.iter().map(|owner| Address::from(owner.address.as_str())).collect();
        match check.read(node.clock.now(), owners) {
            LivenessStep::Wait => {}
            // An owner that accepts connections may only be slow to reach the backend.
            LivenessStep::Write(record)
                if record.members.is_empty()
                    && Instant::now() < wait_until
                    && is_any_listening(node, &addresses).await => {}
            LivenessStep::Write(record) => match write(storage, version, &record).await {
                Ok(()) => check.written(node.clock.now()),
                Err(StorageError::StaleWriter) => {}
                Err(error) => return Err(error),
            },
            LivenessStep::Done(addresses) => return Ok(addresses),
        }
        sleep(interval / CHALLENGE_POLLS).await;
    }
}

async fn is_any_listening(node: &Node, addresses: &[Address]) -> bool {
    let others = addresses.iter().filter(|address| **address != node.me.address);
    let connections =
        others.map(|address| timeout(poll_interval(node), node.peers.network().connect(address.as_str())));
    join_all(connections).await.iter().any(|connection| matches!(connection, Ok(Ok(_))))
}

/// How often the record is polled for challenges and answers.
pub(super) fn poll_interval(node: &Node) -> Duration {
    node.config.timing.membership.probe_interval / 2
}

pub(super) async fn read(storage: &ControlStore) -> Result<Reading, StorageError> {
    let record = storage.load(ownership::record()).await?;
    let version = record.as_ref().map(|record| record.version);
    let mut owners = record.and_then(|record| Owners::decode(record.data).ok()).unwrap_or_default();
    if owners.process.as_ref().is_some_and(has_exited) {
        owners.members.clear();
    }
    Ok(Reading { version, owners, is_shared: false })
}

pub(super) async fn write(storage: &ControlStore, old: Option<u64>, owners: &Owners) -> Result<(), StorageError> {
    let record = Record { version: version(), schema: 0, data: owners.encode_to_vec().into() };
    storage.replace(ownership::record(), old, record).await
}

/// Removes a member from the owners, so that the next member to start need not challenge it.
pub(super) async fn release(storage: &ControlStore, member: MemberId) -> Result<(), StorageError> {
    let id = member.to_string();
    loop {
        let Reading { version, mut owners, .. } = read(storage).await?;
        let named = owners.members.len();
        owners.members.retain(|member| member.id != id);
        if owners.members.len() == named {
            return Ok(());
        }
        match write(storage, version, &owners).await {
            // Another member is leaving concurrently.
            Err(StorageError::StaleWriter) => {}
            written => return written,
        }
    }
}

/// Counts a conflict if another cluster has replaced that of this evicted member, which may have saved state since.
pub(super) async fn report_replacement(node: &Node, storage: &ControlStore) -> Result<(), StorageError> {
    let standing = node.checks.standing();
    loop {
        let Reading { version, mut owners, .. } = read(storage).await?;
        let is_own = owners.is_joined(node.view.load().topology()) || standing.is_succeeded_by(&owners);
        if owners.members.is_empty() || is_own {
            return Ok(());
        }
        standing.count_eviction(&mut owners);
        match write(storage, version, &owners).await {
            Err(StorageError::StaleWriter) => {}
            written => return written,
        }
    }
}

/// None where there is no `/proc`, and in a simulation.
#[expect(clippy::disallowed_methods, reason = "not reached in a simulation")]
pub(super) fn this_process() -> Option<Process> {
    if is_simulated() {
        return None;
    }
    let boot = read_to_string("/proc/sys/kernel/random/boot_id");
    let namespace = read_link("/proc/self/ns/pid");
    let namespace = format!("{} {}", boot.ok()?.trim(), namespace.ok()?.display());
    Some(Process { namespace, pid: std::process::id() })
}

/// True only if the process is certain to have exited.
fn has_exited(process: &Process) -> bool {
    let is_local = this_process().is_some_and(|this| this.namespace == process.namespace);
    is_local && !Path::new(&format!("/proc/{}", process.pid)).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exited_process_is_detected() {
        let Some(this) = this_process() else {
            println!("skipped: there is no /proc");
            return;
        };
        assert!(!has_exited(&this));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let ended = Process { pid: child.id(), ..this };
        child.wait().unwrap();
        assert!(has_exited(&ended));
        assert!(!has_exited(&Process { namespace: "another machine".into(), ..ended }));
    }
}
