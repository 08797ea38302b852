//! The methods that only struct grains use. Their state is a [`Snapshot`] that the machine holds.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use gristmill_core::request::Failure;
use gristmill_core::transaction::{NewData, Snapshot};
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Commit, GrainStorage, Order, Record, RowChange, Sql, SqlRow, StorageError, StorageFuture};
use tokio::sync::SetOnce;

use super::{CommitWaiter, Driver, Input, StructGrain, WaiterKind};
use crate::call::json;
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

    /// Lets the driver serve reads, and compare the messages of calls with an idempotency key as JSON.
    pub(crate) fn for_struct_grain(self) -> Self {
        Self { structure: Some(Box::new(StructGrain { canonical: json::canonical, ended: SetOnce::new() })), ..self }
    }

    /// The failure of the remaining reads, once the activation has ended.
    pub(crate) fn end_of_reads(&self) -> Option<&Failure> {
        self.structure.as_ref()?.ended.get()
    }

    /// Waits for the [end of the reads](Self::end_of_reads).
    pub(crate) async fn reads_ended(&self) {
        if let Some(structure) = &self.structure {
            structure.ended.wait().await;
        }
    }

    /// Sets the state that the grain has loaded.
    pub(crate) fn set_snapshot(&self, loaded: Snapshot) {
        let mut inner = self.lock();
        inner.machine.set_snapshot(loaded);
        inner.has_state = true;
    }

    /// Returns the state from which a change starts. Its transactional turn begins now if the method may use it, and
    /// otherwise only if there is something to save.
    pub(crate) fn begin_change(&self, needs_turn: bool) -> Option<Snapshot> {
        let mut inner = self.lock();
        if needs_turn {
            inner.turn.get_or_insert_default();
        }
        inner.machine.snapshot().cloned()
    }

    /// Records the state of a change that has succeeded, and its new record with the changes of its index entries.
    /// Returns `true` if the turn needs a commit.
    pub(crate) fn end_change(&self, next: Snapshot, save: Option<(NewData, Vec<(Bytes, RowChange)>)>) -> bool {
        let mut inner = self.lock();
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

    /// Returns the state for a read, if it does not have to wait.
    pub(crate) fn stored_snapshot(&self) -> Option<Snapshot> {
        self.lock().machine.stored_snapshot(wall_clock).cloned()
    }

    /// Returns the state that the last finished turn has left, once it is stored. `None` if the activation is ending.
    pub(crate) async fn await_snapshot(self: &Arc<Self>) -> Option<Snapshot> {
        loop {
            let verdict = {
                let mut inner = self.lock();
                if let Some(snapshot) = inner.machine.stored_snapshot(wall_clock) {
                    return Some(snapshot.clone());
                }
                inner.machine.snapshot().filter(|_| inner.machine.is_open())?;
                self.raise_priority();
                inner.read.upgrade().filter(|verdict| !verdict.initialized()).unwrap_or_else(|| {
                    let verdict = Arc::new(SetOnce::new());
                    inner.read = Arc::downgrade(&verdict);
                    let waiter = CommitWaiter { deadline: None, kind: WaiterKind::Read(Arc::clone(&verdict)) };
                    self.submit(inner, Input::Read(waiter));
                    verdict
                })
            };
            if let Some(snapshot) = verdict.wait().await {
                return Some(snapshot.clone());
            }
        }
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
