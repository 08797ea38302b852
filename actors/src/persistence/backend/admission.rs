//! Names the work of an activation for the admission controller, and admits its queries and loads.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::request::Failure;
use gristmill_core::transaction::Write;
use gristmill_storage::{Sql, SqlRow, StorageError};

use super::GrainBackend;
use crate::call::storage_error::{after_activation, outage, shed_query};
use crate::call::{Envelope, Running, SHED};
use crate::node::{Admission, AdmissionPermit, Work};
use crate::persistence::index_status::outdate_unknown;

impl GrainBackend {
    #[inline]
    pub(crate) fn admission(&self) -> &Arc<Admission> {
        &self.node().admission
    }

    /// Whether the member's tasks have been waiting for a thread for a while.
    #[cfg(feature = "serde")]
    pub(crate) fn has_lasting_delay(&self) -> bool {
        self.node().cpu.has_lasting_delay()
    }

    /// The work of a direct call or a one-way message that is not wrapped, or of a tick.
    #[inline]
    pub(crate) fn work_of<'a>(&'a self, message: &'a Envelope) -> Work<'a> {
        if message.origin.metadata.is_implicit() || message.is_tick() {
            return Work::call(&self.grain.kind, Work::TIMERS, None);
        }
        Work::call(&self.grain.kind, &message.message, message.origin.deadline)
    }

    /// The work of the next background turn. One that the memory budget has asked for must not wait behind the backlog
    /// that fills the memory.
    pub(in crate::persistence) fn background_work<'a>(&'a self, method: &'a str) -> Work<'a> {
        let kind = &self.grain.kind;
        if self.is_reclaiming() { Work::deactivation(kind) } else { Work::background(kind, method) }
    }

    /// Its caller gets `Overloaded`, unless the call has waited because of an outage.
    #[cold]
    pub(crate) fn failure_of_shed_call(&self) -> Failure {
        let cause =
            if self.storage.monitor().is_stalled() { after_activation(outage()).to_string() } else { String::new() };
        Failure::NotDelivered(SHED, cause)
    }

    /// Notes the size of a commit for the permits that end with it.
    #[inline]
    pub(in crate::persistence) fn weigh_commit(&self, write: &Write<Sql>, permits: usize) {
        self.rows_per_permit.store(rows_of(write).div_ceil(permits.max(1)), Ordering::Relaxed);
    }

    #[inline]
    pub(in crate::persistence) fn rows_per_permit(&self) -> usize {
        self.rows_per_permit.load(Ordering::Relaxed)
    }

    /// Queries the user's tables. The first query of a call waits for a permit, so that the calls without one need not.
    /// Later queries do not wait, because shedding one would waste the first. `is_admitted` says that the call would
    /// have been shed before it began, if that queue had been full.
    pub(crate) async fn query(&self, sql: &Sql, is_admitted: bool) -> Result<Vec<SqlRow>, StorageError> {
        let permit = if Running::awaits_first_query() {
            let method = Running::method().map(|running| running.method).unwrap_or_default();
            let work = Work::call(&self.grain.kind, &method, Running::caller_deadline()).queries();
            self.admission().acquire(work.admitted(is_admitted), 0).await.ok_or_else(shed_query)?
        } else {
            self.count_running(|work| work.queries())
        };
        Running::note_query();
        let rows = self.storage.select(sql).await;
        permit.finish(rows.is_ok());
        rows
    }

    /// The permit for a load of the record. If loads are slow, further activations of the kind wait.
    pub(in crate::persistence) fn count_load(&self) -> AdmissionPermit {
        self.admission().force_acquire(self.work_of_activation().read())
    }

    /// Counts an operation of the code that runs on this thread.
    pub(in crate::persistence) fn count_running(&self, adapt: fn(Work<'_>) -> Work<'_>) -> AdmissionPermit {
        if Running::activation().is_some() {
            return self.admission().force_acquire(adapt(self.work_of_activation()));
        }
        let method = Running::method().map(|running| running.method).unwrap_or_default();
        self.admission().force_acquire(adapt(Work::call(&self.grain.kind, &method, Running::caller_deadline())))
    }

    /// The work of the activation that runs on this thread. Any other load counts as one without a deadline.
    pub(crate) fn work_of_activation(&self) -> Work<'_> {
        Work::activation(&self.grain.kind, Running::activation().unwrap_or_default(), self.node().clock)
    }

    /// Precedes the load of a state. It counts as a load, or all activations of a new member would begin at once.
    pub(crate) async fn check_indexes(&self) -> Result<(), StorageError> {
        let node = self.node();
        let _permit = (!node.checks.has_checked_indexes()).then(|| self.count_load());
        outdate_unknown(node, &self.storage).await
    }
}

/// The rows that a commit changes. A statement of the application counts as one.
#[inline]
pub(in crate::persistence) const fn rows_of(write: &Write<Sql>) -> usize {
    write.state.is_some() as usize + write.rows.len() + write.statements.len()
}
