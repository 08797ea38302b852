//! The effects that have to wait, most of them for the storage backend.

use std::mem::take;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use gristmill_core::departure::Activity;
use gristmill_core::transaction::recovery;
use gristmill_core::transaction::{Appended, CommitError, Load, NewState, Rows, Scan, StateChange, Write};
use gristmill_storage::internal::Caller as StorageCaller;
use gristmill_storage::{Commit, Sql, StorageError};
use tokio::time::{Instant, sleep};

use super::{Driver, Executor as _, Input, Io, WaiterKind};
use crate::call::storage_error::changed_nothing;
use crate::node::{AdmissionPermit, Work};
use crate::persistence::wakes::wake_receiver;
use crate::runtime::tasks::spawn_boxed_on;

/// How long a commit without a deadline waits in an outage, as in the backends, and the backoff between its attempts.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
const OUTAGE_BACKOFF: Duration = Duration::from_millis(250);

/// How long the commit of background work waits for a permit. A topic waits 30 s for its subscriber.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(20);

impl Driver {
    /// Like [`spawn`](super::Executor::spawn), but a commit first waits for a permit that replaces the suspended one.
    #[cold]
    pub(super) fn commit_when_admitted(self: &Arc<Self>, io: Io, suspended: AdmissionPermit) {
        if !matches!(io, Io::Prepare) {
            return self.spawn(io);
        }
        let this = Arc::clone(self);
        spawn_boxed_on(&self.node().runtime, async move {
            let permit = tokio::select! {
                biased;
                permit = suspended.acquire_again() => permit,
                () = this.node().departure.end_of(Activity::Commits) => None,
                () = this.pipeline.expedited() => None,
                () = this.recovery().outage_blocks_memory() => None,
                () = sleep(MAX_COMMIT_DELAY) => None,
            };
            this.run(io, permit).await;
        });
    }

    /// The timer does not keep the driver alive.
    pub(super) fn submit_after(self: &Arc<Self>, delay: Duration, input: fn() -> Input) {
        let this = Arc::downgrade(self);
        self.node().runtime.spawn(async move {
            sleep(delay).await;
            if let Some(this) = this.upgrade() {
                this.submit(this.pipeline.lock(), input());
            }
        });
    }

    /// Performs an effect, and then those that follow from it. Boxed, because spawning copies a future several times.
    ///
    /// `permit` is for a commit among them whose turns have none.
    pub(super) fn run(self: Arc<Self>, io: Io, mut permit: Option<AdmissionPermit>) -> BoxFuture<'static, ()> {
        let mut next = Some(io);
        Box::pin(async move {
            while let Some(io) = &mut next
                && let Some(input) = self.perform(io).await
            {
                if let Input::Committed(result) = &input
                    && let Some(permit) = permit.take()
                {
                    permit.finish_commit(result.is_ok(), self.backend.rows_per_permit());
                }
                let has_read_schedule = matches!(input, Input::Scanned(Scan::Schedule, _));
                next = None;
                self.handle(self.pipeline.lock(), input, &mut next);
                // This commit forwards scheduled calls to other grains. While it is slow, further scans wait.
                if has_read_schedule && matches!(next, Some(Io::Prepare)) {
                    permit = Some(
                        self.backend
                            .admission()
                            .force_acquire(Work::background(&self.backend.grain.kind, Work::SCHEDULE)),
                    );
                }
            }
        })
    }

    /// Consumes the contents of an effect, and returns the machine's next input if there is one.
    ///
    /// Each commit allocates this future. So the larger paths are boxed, and a write is passed by reference.
    async fn perform(self: &Arc<Self>, io: &mut Io) -> Option<Input> {
        match io {
            Io::Wake(grain, due) => {
                Box::pin(wake_receiver(&self.cluster, take(grain), take(due))).await;
                None
            }
            Io::Prepare => Some(Input::Prepare),
            Io::Sleep(delay) => {
                sleep(*delay).await;
                Some(Input::Timer)
            }
            Io::Commit(write) => Some(Input::Committed(self.commit_as_member(write).await)),
            Io::CommitWithLease(write) => Some(Input::Committed(Box::pin(self.commit_with_lease(write)).await)),
            Io::Fence(write) => Some(Input::Recovery(match Box::pin(self.commit_with_lease(write)).await {
                Ok(_) => recovery::Input::Fenced,
                Err(_) => recovery::Input::FenceFailed,
            })),
            &mut Io::Scan(Scan::Commit, ref ranges, limit) if self.is_movable => {
                let attempt = |caller| async move {
                    self.backend.storage.on_behalf_of(caller).first_rows_of_each(ranges.clone(), limit).await
                };
                let rows = Box::pin(self.retry_until_drain(attempt)).await;
                Some(Input::Scanned(Scan::Commit, rows.map_err(changed_nothing)))
            }
            Io::Scan(purpose, ranges, limit) => {
                let rows = Box::pin(self.scan(*purpose, take(ranges), *limit)).await;
                Some(Input::Scanned(*purpose, rows.map_err(changed_nothing)))
            }
            Io::Load(purpose) => Some(Input::Loaded(*purpose, Box::pin(self.load_version(*purpose)).await)),
        }
    }

    async fn scan(&self, purpose: Scan, ranges: Vec<Range<Bytes>>, limit: usize) -> Result<Rows, StorageError> {
        if matches!(purpose, Scan::Commit | Scan::Receipt) {
            return self.backend.storage.on_behalf_of(self.caller_of_commit()).first_rows_of_each(ranges, limit).await;
        }
        let activity = if purpose == Scan::Schedule { Work::SCHEDULE } else { Work::INBOX };
        let permit =
            self.backend.admission().acquire(Work::background(&self.backend.grain.kind, activity).read(), 0).await;
        let caller = StorageCaller { is_last_attempt: true, ..StorageCaller::default() };
        let rows = self.backend.storage.on_behalf_of(caller).first_rows_of_each(ranges, limit).await;
        if let Some(permit) = permit {
            permit.finish(rows.is_ok());
        }
        rows
    }

    async fn load_version(&self, purpose: Load) -> Result<Option<u64>, StorageError> {
        let resolves_commit = matches!(purpose, Load::Resolve | Load::Conflict | Load::Doubt);
        // Any other load is retried, so it does not wait for the end of an outage.
        let caller = if resolves_commit { self.caller_of_commit() } else { StorageCaller::default() };
        let record =
            self.backend.storage.on_behalf_of(caller).load(&self.backend.grain).await.map_err(changed_nothing)?;
        let version = record.map(|record| record.version);
        if resolves_commit {
            self.backend.confirm_membership().await.map_err(changed_nothing)?;
        }
        Ok(version)
    }

    /// Retries or fences a commit of a struct grain, unless its activation ends first.
    async fn commit_with_lease(&self, write: &mut Write<Sql>) -> Result<Vec<Appended>, CommitError<StorageError>> {
        let stale = || Err(CommitError::NotStored(StorageError::StaleWriter));
        tokio::select! {
            biased;
            () = self.readers.ended() => return stale(),
            () = self.cluster.lease().held() => {}
        }
        // A commit that waits for a connection could otherwise create the record after a successor has deleted it.
        let committed = tokio::select! {
            biased;
            committed = self.commit_as_member(write) => committed,
            () = self.readers.ended() => Err(CommitError::Unknown(StorageError::StaleWriter)),
        };
        match committed {
            // The turns that fail with the error of a flush have stored nothing.
            Err(CommitError::Unknown(error)) => Err(CommitError::Unknown(changed_nothing(error))),
            result => result,
        }
    }

    /// Leaves `write` empty. The outcome is unknown if this member withdraws or loses its lease in the meantime.
    async fn commit_as_member(&self, write: &mut Write<Sql>) -> Result<Vec<Appended>, CommitError<StorageError>> {
        let committed = {
            // Pinned, so that this future holds only one copy of it.
            let commit = pin!(self.commit(write));
            self.node().departure.during(Activity::Commits, commit).await
        };
        let withdrawn = || CommitError::Unknown(StorageError::Failed("this member has withdrawn".into()));
        let appended = committed.ok_or_else(withdrawn)??;
        self.backend.confirm_membership().await.map_err(CommitError::Unknown)?;
        Ok(appended)
    }

    async fn commit(&self, write: &mut Write<Sql>) -> Result<Vec<Appended>, CommitError<StorageError>> {
        self.backend.record_size_after(write.state.as_ref());
        let is_save = {
            let machine = &self.pipeline.lock().machine;
            let permits = machine.committing_for().filter(|waiter| waiter.permit.admission.is_some());
            self.backend.weigh_commit(write, permits.count());
            machine.is_saving()
        };
        if is_save || self.is_movable || !write.statements.is_empty() {
            return Box::pin(self.commit_borrowed(take_commit(write), is_save)).await;
        }
        let stored = self.backend.storage.commit_owned(self.caller_of_commit(), || take_commit(write)).await;
        stored.map_err(|error| self.backend.commit_error(error, &[]))
    }

    /// Stores a save, or a commit that is needed again after an error.
    async fn commit_borrowed(&self, commit: Commit, is_save: bool) -> Result<Vec<Appended>, CommitError<StorageError>> {
        let storage = self.backend.storage.on_behalf_of(self.caller_of_commit());
        // A backend without transactions supports only `replace`.
        let stored = match commit.state.as_ref().filter(|_| is_save && commit.rows.is_empty()) {
            Some(StateChange { grain, old, new: NewState::Record(new) }) => {
                storage.replace(grain, *old, Some(new.clone())).await.map(|()| Vec::new())
            }
            Some(StateChange { grain, old, new: NewState::Nothing }) => {
                storage.replace(grain, *old, None).await.map(|()| Vec::new())
            }
            _ if self.is_movable => {
                let commit = &commit;
                let attempt =
                    |caller| async move { self.backend.storage.on_behalf_of(caller).commit_and_locate(commit).await };
                Box::pin(self.retry_until_drain(attempt)).await
            }
            _ => storage.commit_and_locate(&commit).await,
        };
        stored.map_err(|error| self.backend.commit_error(error, &commit.sql))
    }

    /// Waits for the end of an outage in short attempts. One long attempt could outlast the grace period of a move, and
    /// its outcome would then be unknown.
    async fn retry_until_drain<T, F>(&self, attempt: impl Fn(StorageCaller) -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        let caller = self.caller_of_commit();
        let waits = caller.is_last_attempt && caller.deadline.is_none() && !self.memory.is_arriving();
        let began = Instant::now();
        let may_retry = || waits && began.elapsed() < OUTAGE_TIMEOUT && self.pipeline.lock().machine.is_serving();
        loop {
            let result = attempt(StorageCaller { is_last_attempt: false, ..caller.clone() }).await;
            if !matches!(result, Err(StorageError::Unavailable(_))) || !may_retry() {
                return result;
            }
            sleep(OUTAGE_BACKOFF).await;
            if !may_retry() {
                return result;
            }
        }
    }

    /// A commit may take until the latest deadline of its callers.
    fn caller_of_commit(&self) -> StorageCaller {
        let inner = self.pipeline.lock();
        if inner.machine.retries_commit() || inner.machine.is_in_doubt() {
            return StorageCaller::default();
        }
        let callers = || inner.machine.committing_for().filter(|caller| !matches!(caller.kind, WaiterKind::Read(_)));
        let deadlines = callers().map(|caller| caller.deadline);
        let end = deadlines.reduce(|one, other| one.zip(other).map(|(one, other)| one.max(other))).flatten();

        // Changes that need no backend are queued behind it. The caller of a memory grain decides for how long.
        let has_one_way = || callers().any(|caller| matches!(caller.kind, WaiterKind::OneWay(_)));
        if inner.machine.serves_from_memory() && !(self.is_memory_grain() && has_one_way()) {
            let deadline = end.filter(|_| self.is_memory_grain());
            return StorageCaller { deadline, ..StorageCaller::default() };
        }

        // The next activation waits while this one removes its attempt marker.
        let is_release = !inner.machine.is_open() && callers().next().is_none();
        let activates =
            is_release || callers().any(|caller| matches!(caller.kind, WaiterKind::Save { is_activating: true, .. }));
        StorageCaller { deadline: end, is_last_attempt: !activates, is_control_plane: false }
    }
}

fn take_commit(write: &mut Write<Sql>) -> Commit {
    let mut commit = Commit::new(write.state.take(), take(&mut write.rows));
    commit.sql = take(&mut write.statements);
    commit
}
