//! Acquires and renews a cluster's ownership of its storage backend, as [`gristmill_core::ownership`] decides, and
//! checks that all members use the same backend.
//!
//! Members gossip the id of their backend. A starting member refuses to serve if it has joined members that host the
//! same kinds on another backend. A difference that appears later is published as an event.

use std::fs::{read_link, read_to_string};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::gossip::{GossipValue, STORAGE};
use gristmill_core::membership::Downing;
use gristmill_core::ownership::{self, Action, MAX_OWNERS, Owners, OwnershipPhase, Process, decide};
use gristmill_core::topology::Topology;
use gristmill_core::{KindName, Member};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::version;
use gristmill_storage::{Record, StorageError};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use crate::call::reserved::{SWEEPER_KIND, TOPIC_KIND};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::system::gossip::GossipUpdate;
use crate::telemetry::event::ClusterEvent;

/// How long startup waits for the backend to respond, or for other members to gossip the id of theirs. The check is
/// then repeated in the background.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of poll intervals within which live owners answer a challenge.
const CHALLENGE_POLLS: u32 = 4;

/// How often startup retries after a write conflict with another member.
const MAX_CONFLICTS: u32 = 20;

/// The reason that a member must not use its storage backend.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageRefusal {
    #[error("the storage backend is unusable: {0}")]
    Misconfigured(String),
    /// The owners are alive, and this member has not joined them.
    #[error("the storage backend is in use by {0}")]
    InUse(String),
    /// The member at this address hosts the same kinds on a different backend.
    #[error("the member {0} uses a different storage backend")]
    OtherStorage(String),
}

/// The result of comparing this member's backend with those that other members gossip.
enum BackendComparison {
    Same,
    /// The member at this address uses a different backend.
    Different(String),
    Unknown,
}

/// Acquires the ownership for one member, and answers challenges to it.
pub(super) struct Ownership {
    node: Arc<Node>,
    storage: Store,
    /// The key of the [`Owners`] record.
    key: ClusterIdentity,
    phase: OwnershipPhase,
    /// How often the record is polled for challenges and answers.
    poll_interval: Duration,
    /// When this member began to wait for the backend ids of the members that it has joined.
    waiting_since: Option<Instant>,
    is_starting: bool,
}

impl Ownership {
    pub(super) fn new(node: Arc<Node>, storage: Store) -> Self {
        let key = ownership::record();
        let poll_interval = node.config.timing.membership.probe_interval / 2;
        Self {
            node,
            storage,
            key,
            phase: OwnershipPhase::Unknown,
            poll_interval,
            waiting_since: None,
            is_starting: true,
        }
    }

    /// Returns once this cluster owns the backend, or the backend fails to respond.
    pub(super) async fn acquire(&mut self) -> Result<(), StorageRefusal> {
        let mut conflicts = 0;
        while self.phase != OwnershipPhase::Owning {
            match timeout(STARTUP_TIMEOUT, self.poll()).await {
                // This member has joined one side of a partition, which is allowed to continue.
                Ok(Ok(Some(StorageRefusal::InUse(_))))
                    if self.allows_split_brain() && self.node.view.load().topology().members().len() > 1 =>
                {
                    break;
                }
                Ok(Ok(Some(refusal))) => return Err(refusal),
                Ok(Ok(None)) if self.phase != OwnershipPhase::Owning => sleep(self.poll_interval).await,
                Ok(Ok(None)) => {}
                // Another member wrote concurrently.
                Ok(Err(StorageError::StaleWriter)) if conflicts < MAX_CONFLICTS => {
                    conflicts += 1;
                    sleep(self.poll_interval / MAX_CONFLICTS).await;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        self.is_starting = false;
        Ok(())
    }

    /// Whether both sides of a partition keep running.
    fn allows_split_brain(&self) -> bool {
        self.node.config.downing == Downing::Off
    }

    /// Answers challenges for as long as the node runs. Returns the owners if an older cluster is using the backend.
    pub(super) async fn renew(mut self) -> String {
        let mut last = Instant::now();
        loop {
            sleep(self.poll_interval).await;
            // After a stall, a challenge may have gone unanswered, and another cluster may own the backend.
            if std::mem::replace(&mut last, Instant::now()).elapsed() >= CHALLENGE_POLLS * self.poll_interval {
                self.phase = OwnershipPhase::Unknown;
            }
            let topology = Arc::clone(self.node.view.load().topology());
            let is_owner = topology.members().iter().take(MAX_OWNERS).any(|member| member.id == self.node.me.id);
            // A member that may have been declared dead must not answer for its cluster.
            let may_be_dead = self.node.fenced().is_some() || !self.node.lease.holds(Instant::now(), &mut None);
            if may_be_dead || !is_owner && self.phase == OwnershipPhase::Owning {
                continue;
            }
            // After an error, the next poll retries.
            if let Ok(Some(StorageRefusal::InUse(others))) = self.poll().await
                && !self.allows_split_brain()
            {
                return others;
            }
        }
    }

    /// Reads the [`Owners`] record, and performs the action that follows from it.
    async fn poll(&mut self) -> Result<Option<StorageRefusal>, StorageError> {
        let record = self.storage.load(&self.key).await?;
        let (old, data) = record.map(|record| (record.version, record.data)).unzip();
        let mut stored = data.and_then(|data| Owners::decode(data).ok()).unwrap_or_default();
        let topology = Arc::clone(self.node.view.load().topology());
        let mut own = Owners::of(&self.node.config.name, &topology);
        own.process = this_process().filter(|_| own.members.len() == 1);
        if stored.process.as_ref().is_some_and(has_exited) {
            stored.members.clear();
        }
        let (now, mut is_joined) = (Instant::now(), stored.is_joined(&topology));
        if self.is_starting && !is_joined {
            match self.compare(&topology).await {
                Some(BackendComparison::Same) => is_joined = true,
                Some(BackendComparison::Different(member)) => return Ok(Some(StorageRefusal::OtherStorage(member))),
                // They may be starting too, and about to write the record.
                Some(BackendComparison::Unknown) if now - *self.waiting_since.get_or_insert(now) < STARTUP_TIMEOUT => {
                    return Ok(None);
                }
                Some(BackendComparison::Unknown) | None => {}
            }
        }
        self.phase = match decide(&stored, &own, is_joined, self.phase, self.node.clock.at(now)) {
            Action::Keep => OwnershipPhase::Owning,
            Action::Wait => self.phase,
            Action::Write => {
                self.write(old, &own).await?;
                if !stored.cluster.is_empty() && stored.cluster != own.cluster {
                    tracing::warn!(
                        before = stored.cluster,
                        "the storage backend holds the data of a cluster with a different name"
                    );
                }
                OwnershipPhase::Owning
            }
            Action::Challenge => {
                tracing::info!(by = %stored, "checking whether the previous owners of the storage backend are alive");
                self.write(old, &Owners { challenged_by: self.node.me.id.to_string(), ..stored }).await?;
                OwnershipPhase::Challenging { until: self.node.clock.at(now + CHALLENGE_POLLS * self.poll_interval) }
            }
            Action::Stop => {
                self.phase = OwnershipPhase::Unknown;
                return Ok(Some(StorageRefusal::InUse(stored.to_string())));
            }
        };
        Ok(None)
    }

    /// Compares the backend with that of older members that host the same kinds, if there are any.
    async fn compare(&self, topology: &Topology) -> Option<BackendComparison> {
        let (me, members) = (self.node.me.id, topology.members());
        let own = &members.iter().find(|member| member.id == me)?.kinds;
        let shares_kinds = |other: &&Member| {
            let mut shared = own.intersection(&other.kinds).map(KindName::as_str);
            other.id < me
                && other.kinds.contains(SWEEPER_KIND)
                && shared.any(|kind| ![SWEEPER_KIND, TOPIC_KIND].contains(&kind))
        };
        let peers: Vec<_> = members.iter().filter(shares_kinds).collect();
        if peers.is_empty() || self.allows_split_brain() {
            return None;
        }
        let backend_ids =
            ClusterContext::new(Arc::clone(&self.node)).gossip().get::<u64>(STORAGE).await.unwrap_or_default();
        let Some(id) = storage_id(&self.storage).await else { return Some(BackendComparison::Unknown) };
        let mut known = peers.into_iter().filter_map(|member| Some((member, *backend_ids.get(&member.id)? == id)));
        Some(match known.next() {
            Some((_, true)) => BackendComparison::Same,
            Some((member, false)) => BackendComparison::Different(member.address.to_string()),
            None => BackendComparison::Unknown,
        })
    }

    async fn write(&self, old: Option<u64>, owners: &Owners) -> Result<(), StorageError> {
        let record = Record { version: version(), schema: 0, data: owners.encode_to_vec().into() };
        self.storage.replace(&self.key, old, Some(record)).await
    }

    /// Removes this member from the owners, so that the next member to start need not challenge it.
    pub(super) async fn release(self) -> Result<(), StorageError> {
        let id = self.node.me.id.to_string();
        loop {
            let Some(Record { version, data, .. }) = self.storage.load(&self.key).await? else { return Ok(()) };
            let mut owners = Owners::decode(data).map_err(StorageError::Malformed)?;
            let named = owners.members.len();
            owners.members.retain(|member| member.id != id);
            if owners.members.len() == named {
                return Ok(());
            }
            match self.write(Some(version), &owners).await {
                // Another member is leaving concurrently.
                Err(StorageError::StaleWriter) => {}
                written => return written,
            }
        }
    }
}

/// Reports members that use a different backend, for as long as the node runs.
pub(super) async fn compare_storages(cluster: ClusterContext, storage: Store) {
    let own = loop {
        match storage_id(&storage).await {
            Some(own) => break own,
            // The backend may not be up yet.
            None => tokio::time::sleep(Duration::from_secs(10)).await,
        }
    };
    let gossip = cluster.gossip();
    let Ok(mut storages) = gossip.subscribe::<u64>(STORAGE).await else { return };
    // Fails if the node has stopped.
    drop(gossip.write(STORAGE, Some(GossipValue::of(&own))).await);
    while let Some(update) = storages.next().await {
        if let GossipUpdate::Set { member, value } = update
            && value != own
        {
            cluster.node().telemetry.event(ClusterEvent::OtherStorage { member });
        }
    }
}

/// The id of a backend: the version of a record that is created once and never changed.
async fn storage_id(storage: &Store) -> Option<u64> {
    let key = ClusterIdentity::new("gristmill", "storage");
    if storage.load(&key).await.ok()?.is_none() {
        // Fails if another member creates it first.
        drop(storage.replace(&key, None, Some(Record { version: version(), schema: 0, data: Bytes::new() })).await);
    }
    Some(storage.load(&key).await.ok()??.version)
}

/// None where there is no `/proc`.
fn this_process() -> Option<Process> {
    let (boot, namespace) = (read_to_string("/proc/sys/kernel/random/boot_id"), read_link("/proc/self/ns/pid"));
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
        let Some(this) = this_process() else { return println!("skipped: there is no /proc") };
        assert!(!has_exited(&this));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let ended = Process { pid: child.id(), ..this };
        child.wait().unwrap();
        assert!(has_exited(&ended));
        assert!(!has_exited(&Process { namespace: "another machine".into(), ..ended }));
    }
}
