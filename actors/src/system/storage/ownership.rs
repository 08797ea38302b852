//! Acquires and renews a cluster's ownership of its storage backend, as [`gristmill_core::ownership`] decides, and checks
//! that all members use the same backend.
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
use gristmill_core::ownership::{self, Action, MAX_OWNERS, Owners, Phase, Process, decide};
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

/// How long the start waits for a storage that does not answer. It then looks later.
const PATIENCE: Duration = Duration::from_secs(3);

/// Pauses between two looks in which members that live have answered a question.
const ANSWERS: u32 = 4;

/// How often the start writes again when another member was quicker.
const STALE: u32 = 20;

/// Why a member must not use its storage.
pub(super) enum Refusal {
    /// Live members that it has not joined use it.
    InUse(String),
    /// This member, which hosts the same kinds, has another one.
    Other(String),
}

/// What other members have told of their storage.
enum Compared {
    /// It is the same.
    Same,
    /// That of this member is another one.
    Other(String),
    Unknown,
}

/// Makes the claim of one member, and answers for it.
pub(super) struct Ownership {
    node: Arc<Node>,
    storage: Store,
    place: ClusterIdentity,
    phase: Phase,
    /// How often it looks for questions and answers.
    pause: Duration,
    /// Since when it finds none of the members that it has joined.
    misses_since: Option<Instant>,
    starts: bool,
}

impl Ownership {
    pub(super) fn new(node: Arc<Node>, storage: Store) -> Self {
        let place = ownership::record();
        let pause = node.config.timing.membership.probe_interval / 2;
        Self { node, storage, place, phase: Phase::Unknown, pause, misses_since: None, starts: true }
    }

    /// Returns when the storage is this cluster's, or does not answer.
    pub(super) async fn settle(&mut self) -> Result<(), Refusal> {
        let mut stale = 0;
        while self.phase != Phase::Owning {
            match timeout(PATIENCE, self.look()).await {
                // The side of a partition that it has joined goes on.
                Ok(Ok(Some(Refusal::InUse(_))))
                    if self.goes_on_apart() && self.node.view.load().topology().members().len() > 1 =>
                {
                    break;
                }
                Ok(Ok(Some(refusal))) => return Err(refusal),
                Ok(Ok(None)) if self.phase != Phase::Owning => sleep(self.pause).await,
                Ok(Ok(None)) => {}
                // Another member has written at the same time.
                Ok(Err(StorageError::StaleWriter)) if stale < STALE => {
                    stale += 1;
                    sleep(self.pause / STALE).await;
                }
                Ok(Err(_)) | Err(_) => break,
            }
        }
        self.starts = false;
        Ok(())
    }

    /// Whether both sides of a partition go on.
    fn goes_on_apart(&self) -> bool {
        self.node.config.downing == Downing::Off
    }

    /// Answers questions for as long as the node runs. Returns if an older cluster lives on the storage.
    pub(super) async fn keep(mut self) -> String {
        let mut last = Instant::now();
        loop {
            sleep(self.pause).await;
            // A process that stood still has answered no one for too long: others may have the storage by now.
            if std::mem::replace(&mut last, Instant::now()).elapsed() >= ANSWERS * self.pause {
                self.phase = Phase::Unknown;
            }
            let topology = Arc::clone(self.node.view.load().topology());
            let is_named = topology.members().iter().take(MAX_OWNERS).any(|member| member.id == self.node.me.id);
            // A member that may be dead answers for no cluster.
            let may_be_dead = self.node.fenced().is_some() || !self.node.lease.holds(Instant::now(), &mut None);
            if may_be_dead || !is_named && self.phase == Phase::Owning {
                continue;
            }
            // After an error it looks again.
            if let Ok(Some(Refusal::InUse(others))) = self.look().await
                && !self.goes_on_apart()
            {
                return others;
            }
        }
    }

    /// Reads the claim, and does what follows from it.
    async fn look(&mut self) -> Result<Option<Refusal>, StorageError> {
        let record = self.storage.load(&self.place).await?;
        let (old, data) = record.map(|record| (record.version, record.data)).unzip();
        let mut stored = data.and_then(|data| Owners::decode(data).ok()).unwrap_or_default();
        let topology = Arc::clone(self.node.view.load().topology());
        let mut own = Owners::of(&self.node.config.name, &topology);
        own.process = this_process().filter(|_| own.members.len() == 1);
        if stored.process.as_ref().is_some_and(has_exited) {
            stored.members.clear();
        }
        let (now, mut is_joined) = (Instant::now(), stored.is_joined(&topology));
        if self.starts && !is_joined {
            match self.compare(&topology).await {
                Some(Compared::Same) => is_joined = true,
                Some(Compared::Other(member)) => return Ok(Some(Refusal::Other(member))),
                // They may start, too, and are about to name themselves.
                Some(Compared::Unknown) if now - *self.misses_since.get_or_insert(now) < PATIENCE => return Ok(None),
                Some(Compared::Unknown) | None => {}
            }
        }
        self.phase = match decide(&stored, &own, is_joined, self.phase, self.node.clock.at(now)) {
            Action::Keep => Phase::Owning,
            Action::Wait => self.phase,
            Action::Write => {
                self.write(old, &own).await?;
                if !stored.cluster.is_empty() && stored.cluster != own.cluster {
                    tracing::warn!(before = stored.cluster, "the storage has the state of a cluster with another name");
                }
                Phase::Owning
            }
            Action::Challenge => {
                tracing::info!(by = %stored, "asking whether the members live that have used the storage");
                self.write(old, &Owners { challenged_by: self.node.me.id.to_string(), ..stored }).await?;
                Phase::Challenging { until: self.node.clock.at(now + ANSWERS * self.pause) }
            }
            Action::Stop => {
                self.phase = Phase::Unknown;
                return Ok(Some(Refusal::InUse(stored.to_string())));
            }
        };
        Ok(None)
    }

    /// Compares the storage with that of older members that host the same kinds, if there are any.
    async fn compare(&self, topology: &Topology) -> Option<Compared> {
        let (me, members) = (self.node.me.id, topology.members());
        let own = &members.iter().find(|member| member.id == me)?.kinds;
        let is_like_this = |other: &&Member| {
            let mut shared = own.intersection(&other.kinds).map(KindName::as_str);
            other.id < me
                && other.kinds.contains(SWEEPER_KIND)
                && shared.any(|kind| ![SWEEPER_KIND, TOPIC_KIND].contains(&kind))
        };
        let like_this: Vec<_> = members.iter().filter(is_like_this).collect();
        if like_this.is_empty() || self.goes_on_apart() {
            return None;
        }
        let told = ClusterContext::new(Arc::clone(&self.node)).gossip().get::<u64>(STORAGE).await.unwrap_or_default();
        let Some(id) = storage_id(&self.storage).await else { return Some(Compared::Unknown) };
        let mut known = like_this.into_iter().filter_map(|member| Some((member, *told.get(&member.id)? == id)));
        Some(match known.next() {
            Some((_, true)) => Compared::Same,
            Some((member, false)) => Compared::Other(member.address.to_string()),
            None => Compared::Unknown,
        })
    }

    async fn write(&self, old: Option<u64>, claim: &Owners) -> Result<(), StorageError> {
        let record = Record { version: version(), schema: 0, data: claim.encode_to_vec().into() };
        self.storage.replace(&self.place, old, Some(record)).await
    }

    /// Takes this member's name out of the claim, so that the next start need not ask it.
    pub(super) async fn release(self) -> Result<(), StorageError> {
        let id = self.node.me.id.to_string();
        loop {
            let Some(Record { version, data, .. }) = self.storage.load(&self.place).await? else { return Ok(()) };
            let mut claim = Owners::decode(data).map_err(StorageError::Malformed)?;
            let named = claim.members.len();
            claim.members.retain(|member| member.id != id);
            if claim.members.len() == named {
                return Ok(());
            }
            match self.write(Some(version), &claim).await {
                // Another member leaves at the same time.
                Err(StorageError::StaleWriter) => {}
                written => return written,
            }
        }
    }
}

/// Tells of members that have another storage, as long as the node runs.
pub(super) async fn compare_storages(cluster: ClusterContext, storage: Store) {
    let own = loop {
        match storage_id(&storage).await {
            Some(own) => break own,
            // It may not have started yet.
            None => tokio::time::sleep(Duration::from_secs(10)).await,
        }
    };
    let gossip = cluster.gossip();
    let Ok(mut storages) = gossip.subscribe::<u64>(STORAGE).await else { return };
    // Fails if the node has ended.
    drop(gossip.write(STORAGE, Some(GossipValue::of(&own))).await);
    while let Some(update) = storages.next().await {
        if let GossipUpdate::Set { member, value } = update
            && value != own
        {
            cluster.node().telemetry.event(ClusterEvent::OtherStorage { member });
        }
    }
}

/// The version of a record that every storage has, and that never changes.
async fn storage_id(storage: &Store) -> Option<u64> {
    let place = ClusterIdentity::new("gristmill", "storage");
    if storage.load(&place).await.ok()?.is_none() {
        // Fails if another member is quicker.
        drop(storage.replace(&place, None, Some(Record { version: version(), schema: 0, data: Bytes::new() })).await);
    }
    Some(storage.load(&place).await.ok()??.version)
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
    fn a_process_that_has_ended_is_known() {
        let Some(this) = this_process() else { return println!("skipped: there is no /proc") };
        assert!(!has_exited(&this));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let ended = Process { pid: child.id(), ..this };
        child.wait().unwrap();
        assert!(has_exited(&ended));
        assert!(!has_exited(&Process { namespace: "another machine".into(), ..ended }));
    }
}
