//! Holds the permit of a turn, from before its beginning until its commit has ended.
//!
//! The cell puts the permit into the driver before the turn. The end of the turn moves it to the waiter of the commit,
//! or drops it if there is none. A message that leads to no turn has to [release](Driver::release_permit) it.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::request::Failure;
use gristmill_storage::{Sql, SqlRow, StorageError};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Driver;
use crate::call::storage_error::{after_activation, outage};
use crate::call::{Envelope, Running, SHED};
use crate::node::{Admission, AdmissionPermit, Permit, Work};

const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Lets one turn run.
#[derive(Default)]
pub(crate) struct TurnPermit {
    /// `None` for background work that shares the commit of an earlier turn.
    pub(super) admission: Option<AdmissionPermit>,
    pub(super) limits: Option<Box<LimitPermits>>,
}

/// The permits for the limits on user code. They are held until the commit too, because a crash until then counts
/// against the call.
pub(super) struct LimitPermits {
    /// The highest number of crashes that the call may have.
    pub(super) deaths: u32,
    pub(super) _of_kind: Option<Permit>,
    /// Closing it ends the task that holds the permit for isolation.
    pub(super) _isolation: Option<oneshot::Receiver<()>>,
}

impl Driver {
    #[inline]
    pub(crate) fn admission(&self) -> &Arc<Admission> {
        &self.cluster.original_node().admission
    }

    /// The work of a direct call or a one-way message that is not wrapped, or of a tick.
    #[inline]
    pub(crate) fn work_of<'a>(&'a self, message: &'a Envelope) -> Work<'a> {
        if message.origin.metadata.is_implicit() || message.is_tick() {
            return Work::call(&self.grain.kind, Work::TIMERS, None);
        }
        Work::call(&self.grain.kind, &message.message, message.origin.deadline)
    }

    /// The work of a keyed call, or of the first part of an atomic call.
    #[inline]
    pub(crate) fn work_of_wrapped<'a>(&'a self, method: &'a str, message: &Envelope) -> Work<'a> {
        Work::call(&self.grain.kind, method, message.origin.deadline).with_own_queue(self.serves_from_memory())
    }

    /// Its caller gets `Overloaded`, unless the call has waited because of an outage.
    #[cold]
    pub(crate) fn failure_of_shed_call(&self) -> Failure {
        let cause =
            if self.storage.monitor().is_stalled() { after_activation(outage()).to_string() } else { String::new() };
        Failure::NotDelivered(SHED, cause)
    }

    /// Completes in an outage, if the grain serves from memory. Its work should then fail instead of waiting for a
    /// permit, because changes that need no backend are queued behind it.
    pub(crate) async fn outage_blocks_memory(&self) {
        if !self.serves_from_memory() {
            return pending().await;
        }
        while !self.storage.monitor().is_stalled() {
            sleep(OUTAGE_POLL_INTERVAL).await;
        }
    }

    /// Gives a permit to the next turn that ends.
    pub(crate) fn hold_permit(&self, permit: AdmissionPermit) {
        self.lock().permit = Some(TurnPermit { admission: Some(permit), limits: None });
    }

    /// Whether the next turn was admitted together with the activation.
    pub(crate) fn has_permit(&self) -> bool {
        self.lock().permit.is_some()
    }

    /// Called when a message has not led to a turn.
    pub(crate) fn release_permit(&self) {
        self.lock().permit = None;
    }

    /// Called when the code of a turn waits.
    pub(crate) fn suspend_permit(&self) {
        if let Some(TurnPermit { admission: Some(permit), .. }) = &mut self.lock().permit {
            permit.suspend();
        }
    }

    /// Queries the user's tables. If that is slow, further calls of the running method wait for a permit.
    pub(crate) async fn query(&self, sql: &Sql) -> Result<Vec<SqlRow>, StorageError> {
        let permit = self.count_running(|work| work.read());
        let rows = self.storage.select(sql).await;
        permit.finish(rows.is_ok());
        rows
    }

    /// The permit for a load of the record. If loads are slow, further activations of the kind wait.
    pub(super) fn count_load(&self) -> AdmissionPermit {
        self.admission().force_acquire(self.work_of_activation().read())
    }

    /// The permit for a save within the running turn.
    pub(super) fn permit_for_save(&self) -> TurnPermit {
        let held = self.lock().permit.as_mut().and_then(|permit| permit.admission.take());
        let mut permit = held.unwrap_or_else(|| self.count_running(|work| work));
        permit.resume();
        TurnPermit { admission: Some(permit), limits: None }
    }

    /// The permit for the commit of a turn. A turn that has begun without one is counted now.
    pub(super) fn permit_for_commit(&self, held: Option<TurnPermit>, message: Option<&Envelope>) -> TurnPermit {
        let count = |message| self.admission().force_acquire(self.work_of(message));
        let mut permit = held.unwrap_or_else(|| TurnPermit { admission: message.map(count), limits: None });
        if let Some(admission) = &mut permit.admission {
            admission.resume();
        }
        permit
    }

    /// Takes the permit of background work that has awaited something. Any number of such turns can end together, so
    /// their commits have to [wait](Self::commit_when_admitted). A grain that may have to move cannot.
    #[inline]
    pub(super) fn take_if_delayed(&self, held: &mut Option<TurnPermit>) -> Option<AdmissionPermit> {
        held.as_mut()?
            .admission
            .take_if(|permit| permit.is_suspended() && permit.may_delay_commit() && !self.is_movable)
    }

    /// Called when a caller or a drain begins to wait for the grain. From now on, no commit waits for a permit.
    #[inline]
    pub(crate) fn expedite_commits(&self) {
        if !self.is_expedited() {
            self.is_expedited.store(true, Ordering::Relaxed);
            self.lock().earlier.iter().for_each(|earlier| earlier.send_modify(|_| {}));
        }
    }

    #[inline]
    pub(crate) fn is_expedited(&self) -> bool {
        self.is_expedited.load(Ordering::Relaxed)
    }

    /// Undoes [`expedite_commits`](Self::expedite_commits) when nobody waits any more.
    pub(crate) fn allow_commit_delay(&self) {
        self.is_expedited.store(false, Ordering::Relaxed);
    }

    /// Completes when the pending commit is [expedited](Self::expedite_commits) or discarded.
    pub(super) async fn expedited(&self) {
        if let Some(mut earlier) = self.earlier() {
            drop(earlier.wait_for(|_| self.is_expedited()).await);
        }
    }

    /// Counts an operation of the code that runs on this thread.
    fn count_running(&self, adapt: fn(Work<'_>) -> Work<'_>) -> AdmissionPermit {
        if Running::is_grain() && !Running::has_activated() {
            return self.admission().force_acquire(adapt(self.work_of_activation()));
        }
        let method = Running::method().map(|running| running.method).unwrap_or_default();
        self.admission().force_acquire(adapt(Work::call(&self.grain.kind, &method, Running::caller_deadline())))
    }

    fn work_of_activation(&self) -> Work<'_> {
        if self.cluster.original_node().background_targets.contains(&self.grain) {
            Work::background_activation(&self.grain.kind)
        } else {
            Work::activation(&self.grain.kind, None)
        }
    }
}

impl TurnPermit {
    #[inline]
    pub(super) fn finish(self, is_stored: bool) {
        if let Some(admission) = self.admission {
            admission.finish(is_stored);
        }
    }
}
