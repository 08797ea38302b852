//! The methods that a grain's cell calls before, during and after a turn.

use std::mem::take;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use gristmill_core::transaction::{IdempotencyKey, NewData, Scan, StoredCall, StoredTrace, keys};
use gristmill_messages::{Payload, logging};
use gristmill_storage::{Reminder, RowChange, StorageError};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::actions::CommitStatus;
use super::keyed::{KeyedStep, begin_keyed, key_too_long};
use super::open_turn::OpenTurn;
use super::permit::TurnPermit;
use super::pipeline::PipelineState;
use super::{Caller, CommitWaiter, Driver, Executor, Input, Lookup, WaiterKind};
use crate::call::metadata::Values;
use crate::call::storage_error::read_error;
use crate::call::trace::w3c;
use crate::call::{Envelope, GrainError, KeyedCall, Origin, Reply, ReplyTo, Running};
use crate::node::{AdmissionPermit, Subqueue, Work, index};
use crate::persistence::index_status::scan_entries;
use crate::persistence::orphans::{has_no_orphans, is_recorded_as_clean};

/// The information that the cell needs after a turn.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TurnEnd {
    /// The caller may not have received its reply yet.
    pub(crate) is_pending: bool,
    /// See [`Driver::take_reload`].
    pub(crate) must_reload: bool,
}

impl Driver {
    /// Redeems a ticket from the mailbox: begins the turn of the next durable call, if there is one.
    pub(crate) async fn begin_durable(self: &Arc<Self>) -> Option<Envelope> {
        let mut next = self.submit(self.pipeline.lock(), Input::Ticket);
        while next.pauses {
            self.pipeline.settled().await;
            next = self.submit(self.pipeline.lock(), Input::Ticket);
        }
        Some(self.open_durable_turn(*next.durable?))
    }

    /// Returns the call to run in the turn.
    fn open_durable_turn(&self, call: StoredCall) -> Envelope {
        let id = call.id.first_chunk().copied().map(u128::from_be_bytes);
        let mut turn = OpenTurn { id, due: call.due, ..OpenTurn::default() };
        turn.transaction.set_job_depth(call.job_depth);

        let StoredTrace { tracestate, is_link, depth } = call.trace.map(|trace| *trace).unwrap_or_default();
        let trace = w3c::join(call.traceparent, &tracestate);
        // Version 0.1.1 does not set `is_link`.
        let mut origin = if is_link || call.due != 0 {
            turn.trace_link = Some(trace.into());
            turn.trace_depth = 1;
            Origin::default()
        } else {
            turn.trace_depth = depth.saturating_add(1);
            Origin::traced(&trace)
        };
        origin.metadata = Values::stored(call.metadata);

        self.pipeline.lock().turn = Some(Box::new(turn));
        Envelope {
            message: SmolStr::new(&call.method),
            data: Payload::from(call.message),
            origin,
            reply: ReplyTo::default(),
        }
    }

    /// Builds the idempotency key of a call.
    pub(crate) fn key_of(&self, call: &KeyedCall<'_>) -> Result<IdempotencyKey, GrainError> {
        let message = match self.durability {
            #[cfg(feature = "serde")]
            Some(_) => &crate::call::json::canonical(call.message),
            _ => call.message,
        };
        let key = IdempotencyKey::new(&self.backend.grain, call.method, call.key, message);
        let key = key.ok_or_else(|| key_too_long(call.key))?;
        Ok(key.with_original(call.original_hashes))
    }

    /// Looks up the stored replies for these keys.
    pub(crate) async fn look_up(self: &Arc<Self>, keys: Vec<IdempotencyKey>) -> Result<(), StorageError> {
        self.recovery().check_backend()?;
        let Lookup { ranges, limit } = self.submit(self.pipeline.lock(), Input::LookUp(keys)).lookup;
        self.resize_key_filter();
        let rows = self.backend.storage.first_rows_of_each(ranges, limit).await.map_err(read_error);
        let result = rows.as_ref().map(drop).map_err(Clone::clone);
        self.submit(self.pipeline.lock(), Input::Scanned(Scan::Answers, rows));
        result
    }

    /// Begins the turn of a call with an idempotency key, leaving `caller` in place. For a duplicate, takes `caller`
    /// instead.
    pub(crate) fn begin_keyed(
        self: &Arc<Self>,
        key: &IdempotencyKey,
        caller: &mut ReplyTo,
        deadline: Option<Instant>,
    ) -> KeyedStep {
        begin_keyed(&self.pipeline, self, key, caller, deadline)
    }

    /// Lets the filter of idempotency keys grow, as long as the member has memory left for such filters.
    fn resize_key_filter(&self) {
        let PipelineState { machine, key_filter_memory: held, .. } = &mut *self.pipeline.lock();
        machine.resize_key_filter(|bytes| {
            held.take_if(|permit| permit.num_permits() > bytes);
            let missing = bytes - held.as_ref().map_or(0, |permit| permit.num_permits());
            if missing == 0 {
                return true;
            }
            let Some(permit) = self.node().memory.reserve_for_key_filter(missing) else { return false };
            match held {
                Some(held) => held.merge(permit),
                None => *held = Some(permit),
            }
            true
        });
    }

    /// Saves a state outside a transactional turn, after all finished turns have committed.
    pub(crate) async fn save(
        self: &Arc<Self>,
        state: NewData,
        entries: Vec<(Bytes, RowChange)>,
    ) -> Result<(), StorageError> {
        let (done, saved) = oneshot::channel();
        let kind = WaiterKind::Save { done, is_activating: !Running::has_activated() };
        let caller = CommitWaiter { permit: self.permit_for_save(), ..CommitWaiter::new(Running::deadline(), kind) };
        self.submit(self.pipeline.lock(), Input::Save(caller, state, entries));
        let mut guard = SaveGuard(Some(self));
        let saved = saved.await.unwrap_or_else(|_| Err(StorageError::Failed("the node has stopped".into())));
        guard.0 = None;
        saved
    }

    /// Returns `true` if the running turn must end with [`prepare_exclusive`](Self::prepare_exclusive), and commit
    /// before the next turn starts.
    pub(crate) fn is_exclusive(&self) -> bool {
        let announces = |turn: &OpenTurn| turn.actions.as_ref().is_some_and(|it| !it.announcements.is_empty());
        self.pipeline
            .turn(|turn| turn.transaction.is_exclusive() || turn.probes_backend || announces(turn))
            .unwrap_or(false)
    }

    /// Loads what the commit of an exclusive turn needs. For a deletion, also removes and returns the reminders: they
    /// cannot be part of a commit, and a remaining one would reactivate the grain.
    pub(crate) async fn prepare_exclusive(self: &Arc<Self>) -> Result<Vec<Reminder>, StorageError> {
        if self.pipeline.turn(|turn| take(&mut turn.probes_backend)) == Some(true) {
            self.pipeline.record_failure(self.backend.storage.load(&self.backend.grain).await)?;
            if !self.is_exclusive() {
                return Ok(Vec::new());
            }
        }

        let deletes =
            self.pipeline.turn(|turn| turn.transaction.is_deletion() && turn.problem.is_none()).unwrap_or(false);
        if let Some(flusher) = self.flusher() {
            flusher.try_flush().await?;
        }
        if !deletes {
            self.await_announcements().await;
            self.learn_version().await?;
            self.start_series().await?;
            return Ok(Vec::new());
        }

        if !has_no_orphans(self.node()) {
            self.pipeline.record_failure(Box::pin(self.check_for_orphans()).await)?;
        }
        let entries = self.stored_index_entries().await?;
        self.pipeline.turn(|turn| turn.transaction.delete_grain(entries));
        self.remove_reminders().await
    }

    /// A backend without transactions never has a clean schedule. It fails here, before any reminder is removed.
    async fn check_for_orphans(&self) -> Result<(), StorageError> {
        self.backend.storage.first_rows(keys::collections(&self.backend.grain), 1).await?;
        if !is_recorded_as_clean(self.node(), &self.backend.storage).await? {
            self.pipeline.turn(|turn| turn.transaction.delete_orphans());
        }
        Ok(())
    }

    /// The record is loaded first, so that its version rejects the commit if the entries change afterwards.
    async fn stored_index_entries(self: &Arc<Self>) -> Result<Vec<Bytes>, StorageError> {
        let indexes = self.node().config.indexes.iter().filter(|index| index.id.kind == self.backend.grain.kind);
        let is_host = self.node().me.kinds.contains(&*self.backend.grain.kind);
        if is_host && indexes.clone().next().is_none() {
            self.pipeline.settled().await;
            self.learn_version().await?;
            return Ok(Vec::new());
        }

        let record = self.load().await?;
        // Any node deletes a grain that cannot activate, but only a host of its kind has the index functions.
        if record.is_some() && !is_host {
            return self
                .pipeline
                .record_failure(Box::pin(scan_entries(&self.backend.storage, &self.backend.grain)).await);
        }

        let name = &self.backend.grain.identity;
        let mut entries = index::entries(self.telemetry(), indexes.clone(), name, record.as_ref());
        entries.extend(index::entries_of_versions(self.telemetry(), indexes, name, record.as_ref()));
        Ok(entries.into_iter().collect())
    }

    async fn remove_reminders(self: &Arc<Self>) -> Result<Vec<Reminder>, StorageError> {
        let mut removed = Vec::new();
        loop {
            let reminders = match self.backend.storage.reminders(&self.backend.grain).await {
                Err(StorageError::NoReminders) => Vec::new(),
                reminders => self.pipeline.record_failure(reminders)?,
            };
            if reminders.is_empty() {
                return Ok(removed);
            }
            // This fails in a stale activation, whose deletion would be rejected.
            self.load().await?;
            for reminder in reminders {
                match self
                    .backend
                    .storage
                    .replace_reminder(&self.backend.grain, &reminder.method, Some(reminder.version), None)
                    .await
                {
                    // A periodic reminder fired in the meantime.
                    Err(StorageError::StaleWriter) => {}
                    result => {
                        self.pipeline.record_failure(result)?;
                        removed.push(reminder);
                    }
                }
            }
        }
    }

    /// Restores the reminders after a rejected deletion. Call it once the pipeline has
    /// [settled](super::Pipeline::settled).
    pub(crate) async fn restore_reminders(&self, reminders: Vec<Reminder>) {
        // After a failed commit, the grain may have been deleted anyway.
        if self.pipeline.lock().machine.is_broken() {
            return;
        }
        for reminder in reminders {
            let method = reminder.method.clone();
            if let Err(error) =
                self.backend.storage.replace_reminder(&self.backend.grain, &method, None, Some(reminder)).await
            {
                logging::warn!(
                    identity = %self.backend.grain,
                    %method,
                    %error,
                    "failed to restore a reminder after a deletion was rolled back"
                );
            }
        }
    }

    /// The work of a keyed call, or of the first part of an atomic call.
    #[inline]
    pub(crate) fn work_of_wrapped<'a>(&'a self, method: &'a str, message: &Envelope) -> Work<'a> {
        let subqueue = if self.pipeline.serves_from_memory() { Subqueue::Commits } else { Subqueue::Shared };
        Work::call(&self.backend.grain.kind, method, message.origin.deadline).in_subqueue(subqueue)
    }

    /// The permit for a save within the running turn.
    fn permit_for_save(&self) -> TurnPermit {
        let held = self.pipeline.lock().permit.as_mut().and_then(|permit| permit.admission.take());
        let mut permit = held.unwrap_or_else(|| self.backend.count_running(|work| work));
        permit.resume();
        TurnPermit { admission: Some(permit), limits: None }
    }

    /// Takes the permit of background work that has awaited something. Any number of such turns can end together, so
    /// their commits have to [wait](Self::commit_when_admitted). A grain that may have to move cannot.
    #[inline]
    fn take_if_delayed(&self, held: &mut Option<TurnPermit>) -> Option<AdmissionPermit> {
        held.as_mut()?
            .admission
            .take_if(|permit| permit.is_suspended() && permit.may_delay_commit() && !self.is_movable)
    }

    /// Ends the running turn. The reply is sent once this turn and all earlier ones have committed. Without a
    /// permit, its commit is counted as work of `message`.
    pub(crate) fn end_turn(
        self: &Arc<Self>,
        Caller { reply, deadline, is_one_way, hop }: Caller,
        answer: Result<Reply, GrainError>,
        message: Option<&Envelope>,
    ) -> TurnEnd {
        let mut inner = self.pipeline.lock();
        let mut turn = inner.turn.take();
        let keeps_state = turn.as_ref().is_some_and(|turn| turn.keeps_state);
        if let Some(turn) = turn.as_mut().filter(|turn| turn.stops) {
            turn.stop_grain(&self.backend, answer.is_ok());
        }
        if self.pipeline.end_without_commit(&mut inner, turn.as_deref_mut(), answer.is_ok()) {
            if let Some(actions) = turn.as_mut().and_then(|turn| turn.actions.take()) {
                actions.run(CommitStatus::Confirmed);
                drop(inner);
                self.readers.turn_ended(keeps_state);
                self.backend.replier().answer_after(actions.publications, reply, deadline, answer);
                return TurnEnd::default();
            }
            drop(inner);
            self.readers.turn_ended(keeps_state);
            reply.answer(answer);
            return TurnEnd::default();
        }

        let is_interrupted = turn.as_ref().is_some_and(|turn| turn.is_interrupted);
        let problem = turn.as_mut().and_then(|turn| turn.problem.take());
        let actions = turn.as_mut().and_then(|turn| turn.actions.take());
        let transaction = turn.map(|turn| turn.transaction);
        // The cell has reported the error of a method.
        let reports_error = is_one_way && answer.is_ok();
        let answer = problem.map_or(answer, Err);
        let outcome = self.backend.outcome_of(&answer, is_interrupted);
        let has_failed = answer.is_err();
        let actions = actions.filter(|_| !has_failed);

        let commits = inner.machine.turn_commits(transaction.as_deref().filter(|_| !has_failed));
        let mut held = inner.permit.take();
        let delayed = self.take_if_delayed(&mut held).filter(|_| commits);
        // Admission control must not count a reply without a commit as a commit with no latency.
        let permit = if commits && inner.machine.stores(&outcome) {
            TurnPermit::for_commit(&self.backend, held, message)
        } else {
            TurnPermit::default()
        };
        if let Some(flusher) = self.flusher().filter(|_| commits) {
            drop(inner);
            // After an error, the machine fails the turn.
            drop(flusher.enqueue());
            inner = self.pipeline.lock();
        }
        inner.read = Weak::new();
        let kind = if reports_error { WaiterKind::OneWay(answer) } else { WaiterKind::Call(reply, answer) };
        let caller = CommitWaiter { deadline, kind, actions, permit, hop };
        let mut io = None;
        self.handle(inner, Input::TurnEnded(caller, outcome, transaction), &mut io);
        match (io, delayed) {
            (Some(io), Some(permit)) => self.commit_when_admitted(io, permit),
            (Some(io), None) => self.spawn(io),
            (None, _) => {}
        }
        self.readers.turn_ended(keeps_state);
        TurnEnd { is_pending: true, must_reload: has_failed && self.pipeline.lock().must_reload }
    }

    /// Returns `true` if the grain must be recreated because it holds changes in memory that were rolled back. Call it
    /// once the pipeline has [settled](super::Pipeline::settled).
    pub(crate) fn take_reload(&self) -> bool {
        let mut inner = self.pipeline.lock();
        if !take(&mut inner.must_reload) {
            return false;
        }
        inner.has_state = false;
        inner.machine.is_open()
    }
}

/// Deactivates a grain whose save was dropped, because its memory may differ from what is stored.
struct SaveGuard<'a>(Option<&'a Arc<Driver>>);

impl Drop for SaveGuard<'_> {
    fn drop(&mut self) {
        if let Some(driver) = self.0 {
            driver.close();
            driver.backend.deactivate();
        }
    }
}
