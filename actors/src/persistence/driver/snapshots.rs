//! The methods that only struct grains use. Their state is a [`Snapshot`] that the machine holds.

use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use gristmill_core::transaction::recovery::Durability;
use gristmill_core::transaction::{NewData, Snapshot};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Commit, GrainStorage, Order, Record, RowChange, Sql, SqlRow, StorageError, StorageFuture};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep};

use super::flusher::{FlushHost, FlusherState};
use super::pipeline::PipelineState;
use super::readers::{Readers, Watched};
use super::waiter::ReadVerdict;
use super::{CommitWaiter, Driver, Executor as _, Input, WaiterKind};
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;

/// The backend of a memory grain on a member that has none. Every operation fails.
#[derive(Debug)]
struct NoBackend;

impl Driver {
    /// The backend for a struct grain, which needs a driver even if the member has no storage.
    pub(crate) fn storage_or_none(configured: Option<Store>) -> Store {
        configured.unwrap_or_else(|| Store::new(NoBackend))
    }

    /// Lets the driver serve reads, recover from failed commits, and compare the messages of keyed calls as JSON.
    pub(crate) fn for_struct_grain(self, durability: Durability, has_last_turn: bool) -> Self {
        self.pipeline.lock().machine.enable_recovery(durability);
        Self { readers: Readers::of_struct_grain(), durability: Some(durability), has_last_turn, ..self }
    }

    /// Lets the write-behind methods of the kind skip their commit.
    pub(crate) fn enable_write_behind(&self, host: Weak<dyn FlushHost>, delay: Duration) {
        self.flusher.get_or_init(|| Box::new(FlusherState::new(host)));
        self.pipeline.lock().machine.enable_write_behind(delay);
    }

    /// Keeps the state of a memory grain exact until its end.
    pub(crate) fn movable(self) -> Self {
        self.pipeline.lock().machine.make_movable();
        Self { is_movable: true, ..self }
    }

    /// Looks for a late commit if a stream or a job watches the state, since no call may come that would.
    pub(crate) fn check_if_watched(self: &Arc<Self>) {
        if self.readers.is_watched() {
            self.submit(self.pipeline.lock(), Input::Watched);
        }
    }

    /// Like [`await_snapshot`](Self::await_snapshot), and then waits until the member holds its lease.
    pub(crate) async fn readable_snapshot(self: &Arc<Self>) -> Option<Snapshot> {
        let snapshot = self.await_snapshot().await?;
        self.cluster.lease().held().await;
        (!self.readers.is_discarded()).then_some(snapshot)
    }

    /// Waits for a [readable](Self::readable_snapshot) snapshot that is not known. `is_known` runs under the lock.
    pub(crate) async fn next_snapshot(
        self: &Arc<Self>,
        watched: Watched,
        is_known: impl Fn(&Snapshot) -> bool,
    ) -> Option<Snapshot> {
        let signal = self.readers.watch(watched)?;
        loop {
            let changed = signal.notified();
            let must_wait = {
                let machine = &self.pipeline.lock().machine;
                !machine.is_broken() && machine.snapshot().is_some_and(&is_known)
            };
            if must_wait {
                changed.await;
                continue;
            }
            // Boxed, so that an idle stream stays small.
            match Box::pin(self.readable_snapshot()).await {
                // The read has passed the later turn, which needs more commits.
                Some(snapshot) if is_known(&snapshot) => Box::pin(sleep(Duration::from_millis(1))).await,
                other => return other,
            }
        }
    }

    /// Records the state of a change that has succeeded, and its new record with the changes of its index entries.
    /// Returns `true` if the turn needs a commit.
    pub(crate) fn end_change(&self, next: Snapshot, save: Option<(NewData, Vec<(Bytes, RowChange)>)>) -> bool {
        let mut inner = self.pipeline.lock();
        self.memory.hold();
        if inner.turn.is_none() && save.is_none() {
            inner.machine.set_snapshot(next);
            inner.read = Weak::new();
            return false;
        }
        let transaction = &mut inner.turn.get_or_insert_default().transaction;
        transaction.set_snapshot(next);
        if let Some((data, entries)) = save {
            transaction.save(data, entries);
        }
        !transaction.is_empty()
    }

    /// Returns the state for a read, unless it has to wait or the reads have ended.
    pub(crate) fn stored_snapshot(&self, now: Instant) -> Option<Snapshot> {
        // A turn that was running when they ended may have left another snapshot.
        if self.readers.has_ended() {
            return None;
        }
        let PipelineState { machine, clock, .. } = &mut *self.pipeline.lock();
        machine.stored_snapshot(|| clock.read(now)).cloned()
    }

    /// Returns the state that the last finished turn has left, once it is stored. `None` if the activation is ending.
    pub(crate) async fn await_snapshot(self: &Arc<Self>) -> Option<Snapshot> {
        loop {
            let verdict = {
                let inner = self.pipeline.lock();
                if let Some(snapshot) = inner.machine.stored_snapshot(wall_clock) {
                    return Some(snapshot.clone());
                }
                if inner.machine.snapshot().is_none() || !inner.machine.is_open() {
                    return None;
                }
                self.shared_verdict(inner)
            };
            if let Some(snapshot) = verdict.wait().await {
                return Some(snapshot.clone());
            }
        }
    }

    /// Returns the verdict that other reads already wait for, or asks the machine for a new one.
    fn shared_verdict(self: &Arc<Self>, mut inner: MutexGuard<'_, PipelineState>) -> Arc<ReadVerdict> {
        if let Some(verdict) = inner.read.upgrade()
            && !verdict.initialized()
        {
            return verdict;
        }
        let verdict = Arc::new(SetOnce::new());
        inner.read = Arc::downgrade(&verdict);
        let waiter = CommitWaiter::new(None, WaiterKind::Read(Arc::clone(&verdict)));
        self.submit(inner, Input::Read(waiter));
        self.pipeline.expedite_commits();
        verdict
    }
}

fn no_storage<'a, T: Send + 'a>() -> StorageFuture<'a, T> {
    Box::pin(std::future::ready(Err(StorageError::NoStorage)))
}

impl GrainStorage for NoBackend {
    fn load<'a>(&'a self, _: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        no_storage()
    }

    fn commit<'a>(&'a self, _: &'a Commit) -> StorageFuture<'a, ()> {
        no_storage()
    }

    fn scan<'a>(
        &'a self,
        _: std::ops::Range<&'a [u8]>,
        _: Order,
        _: usize,
    ) -> StorageFuture<'a, gristmill_core::transaction::Rows> {
        no_storage()
    }

    fn select<'a>(&'a self, _: &'a Sql) -> StorageFuture<'a, Vec<SqlRow>> {
        no_storage()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use gristmill_messages::{ActivationEpoch, ActivationId};

    use super::*;
    use crate::node::context::ClusterContext;
    use crate::test_node;

    #[tokio::test]
    async fn turn_that_outlasts_a_stop_serves_no_read() {
        let cluster = ClusterContext::new(test_node::alone());
        let grain = Arc::new(ClusterIdentity::new("counter", "a"));
        let activation = (ActivationId::new(NonZeroU64::MIN), ActivationEpoch::new(1));
        let driver = Arc::new(
            Driver::new(Driver::storage_or_none(None), cluster, grain, activation)
                .for_struct_grain(Durability::Memory, false),
        );
        driver.pipeline.set_snapshot(Snapshot::new(1));
        assert!(driver.stored_snapshot(Instant::now()).is_some());

        driver.end_reads(Driver::stopping());
        driver.end_change(Snapshot::new(2), None);
        assert!(driver.stored_snapshot(Instant::now()).is_none());
    }
}
