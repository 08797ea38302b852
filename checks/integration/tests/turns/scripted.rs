//! A `FaultyStorage` that injects the faults a test asks for, and counts reads.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use gristmill::{
    ClusterConfigBuilder, Commit, GrainStorage, Kind, MemoryStorage, NewState, Order, RowChange, StorageError, Timing,
};
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};
use tokio::time::sleep;

/// A fault that is injected into a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Reported as `Unavailable`; never stored.
    Unavailable,
    /// Reported as `Failed`; never stored.
    Lost,
    /// Reported as `Failed`, and held until [`Scripted::land`].
    Late,
    /// As `Late`, but it lands right after the next load of its grain has read the old record.
    LandsAfterLoad,
    Panic,
}

/// Totals since the storage was created.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reads {
    pub(crate) scans: usize,
    pub(crate) rows: usize,
}

#[derive(Clone)]
pub(crate) struct Scripted {
    /// Direct access, which bypasses the script: this one has no hooks.
    pub(crate) backend: FaultyStorage,
    script: Arc<Mutex<Script>>,
}

type CommitRule = Box<dyn FnMut(&Commit) -> Option<Fault> + Send>;
type ScanLatency = Box<dyn FnMut(&[u8]) -> Duration + Send>;

#[derive(Default)]
struct Script {
    rule: Option<CommitRule>,
    /// The number of faults that were injected.
    injected: usize,
    held: Option<(Commit, Fault)>,
    commit_latency: Duration,
    scan_latency: Option<ScanLatency>,
    /// Scans of the keys with this tag are reported as `Unavailable`.
    unreadable: Option<u8>,
    /// Listing this kind panics.
    panics_on_list: Option<&'static str>,
    reads: Reads,
}

impl Scripted {
    pub(crate) fn new() -> Self {
        Self::over(MemoryStorage::new())
    }

    pub(crate) fn over(backend: impl GrainStorage) -> Self {
        Self { backend: FaultyStorage::new(backend), script: Arc::default() }
    }

    /// Starts one member on this storage. Its timers tick rarely, so that an hour of virtual time is cheap.
    pub(crate) async fn start(&self, kind: Kind) -> TestCluster {
        let storage = FaultyStorage::new(self.backend.clone());
        let before = self.clone();
        let after = self.clone();
        storage.before(move |operation| before.clone().before(operation));
        storage.after(move |operation| after.clone().after(operation));
        let configure = move |builder: ClusterConfigBuilder| builder.storage(storage.clone());
        TestCluster::builder().timing(Timing::lan()).kind(kind).configure(configure).start().await
    }

    /// Injects a fault into the next matching commit.
    pub(crate) fn fail_next(&self, fault: Fault, matches: impl Fn(&Commit) -> bool + Send + 'static) {
        let mut fault = Some(fault);
        self.script().rule = Some(Box::new(move |commit| fault.take_if(|_| matches(commit))));
    }

    /// Injects a fault into every matching commit until [`heal`](Self::heal).
    pub(crate) fn fail_all(&self, fault: Fault, matches: impl Fn(&Commit) -> bool + Send + 'static) {
        self.script().rule = Some(Box::new(move |commit| matches(commit).then_some(fault)));
    }

    pub(crate) fn heal(&self) {
        self.script().rule = None;
    }

    pub(crate) fn injected(&self) -> usize {
        self.script().injected
    }

    /// Applies the held commit, if there is one and its conditions still hold. Returns whether it was stored.
    pub(crate) async fn land(&self) -> bool {
        let Some((commit, _)) = self.script().held.take() else { return false };
        self.backend.commit(&commit).await.is_ok()
    }

    pub(crate) fn delay_commits(&self, latency: Duration) {
        self.script().commit_latency = latency;
    }

    /// Delays the result of each scan, by its first key. The rows are read before the delay.
    pub(crate) fn delay_scans(&self, latency: impl FnMut(&[u8]) -> Duration + Send + 'static) {
        self.script().scan_latency = Some(Box::new(latency));
    }

    /// Fails the scans of the keys that begin with this tag, or no scans.
    pub(crate) fn fail_scans(&self, tag: Option<u8>) {
        self.script().unreadable = tag;
    }

    pub(crate) fn panic_on_list(&self, kind: &'static str) {
        self.script().panics_on_list = Some(kind);
    }

    pub(crate) fn reads(&self) -> Reads {
        self.script().reads
    }

    /// Writes rows directly, bypassing the script.
    pub(crate) async fn insert(&self, rows: impl IntoIterator<Item = (Bytes, RowChange)>) {
        self.backend.commit(&Commit::new(None, rows.into_iter().collect())).await.unwrap();
    }

    /// The keys that begin with one of these tags. The read is not counted.
    pub(crate) async fn keys(&self, tags: &[u8]) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for tag in tags {
            let rows = self.backend.scan(&[*tag]..&[tag + 1], Order::Ascending, usize::MAX).await.unwrap();
            keys.extend(rows.into_iter().map(|(key, _)| key));
        }
        keys
    }

    async fn before(self, operation: StorageOperation) -> Result<(), StorageError> {
        let unavailable = || Err(StorageError::Unavailable("no connection".into()));
        match operation {
            StorageOperation::Commit(commit) => {
                let latency = self.script().commit_latency;
                delay(latency).await;
                match self.fault_for(&commit) {
                    None => Ok(()),
                    Some(Fault::Unavailable) => unavailable(),
                    Some(Fault::Lost | Fault::Late | Fault::LandsAfterLoad) => {
                        Err(StorageError::Failed("timeout".into()))
                    }
                    Some(Fault::Panic) => panic!("scripted panic"),
                }
            }
            StorageOperation::Scan { keys, .. }
                if self.script().unreadable.is_some_and(|tag| keys.start.starts_with(&[tag])) =>
            {
                unavailable()
            }
            StorageOperation::Names { kind, .. } if self.script().panics_on_list == Some(&kind) => {
                panic!("scripted panic")
            }
            _ => Ok(()),
        }
    }

    async fn after(self, operation: StorageOperation) -> Result<(), StorageError> {
        match operation {
            StorageOperation::Load(grain) => {
                let lands = self.script().held.as_ref().is_some_and(|(commit, fault)| {
                    *fault == Fault::LandsAfterLoad && commit.state.as_ref().is_some_and(|state| state.grain == grain)
                });
                if lands {
                    self.land().await;
                }
            }
            StorageOperation::Scan { keys, limit, .. } => {
                // A hook does not see the result. In memory, nothing can change between the scan and its repetition.
                let rows = self.backend.scan(&keys.start..&keys.end, Order::Ascending, limit).await?;
                let latency = {
                    let mut script = self.script();
                    script.reads.scans += 1;
                    script.reads.rows += rows.len();
                    script.scan_latency.as_mut().map(|latency| latency(&keys.start))
                };
                delay(latency.unwrap_or_default()).await;
            }
            _ => {}
        }
        Ok(())
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    fn fault_for(&self, commit: &Commit) -> Option<Fault> {
        let mut script = self.script();
        let fault = script.rule.as_mut()?(commit)?;
        script.injected += 1;
        if matches!(fault, Fault::Late | Fault::LandsAfterLoad) {
            script.held = Some((commit.clone(), fault));
        }
        Some(fault)
    }
}

/// Matches the commits that save the state of the grain with this name.
pub(crate) fn saves(name: &'static str) -> impl Fn(&Commit) -> bool + Send {
    move |commit| {
        commit.state.as_ref().is_some_and(|state| {
            state.grain.identity == name && matches!(&state.new, NewState::Record(record) if !record.data.is_empty())
        })
    }
}

async fn delay(latency: Duration) {
    if !latency.is_zero() {
        sleep(latency).await;
    }
}
