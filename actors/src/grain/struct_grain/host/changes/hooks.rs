//! The changes at the start and the end of an activation. No message causes them, so they end their turns themselves.
//!
//! # When the hooks run
//! A grain stays [dormant](Phase::Dormant) until it has work, although it is listed as active until it is idle. The
//! [trigger](Trigger::rule) of each message says whether it needs the hooks.
//!
//! Placement cannot report the failed hook of a dormant grain. A second activation therefore runs the hook at once, and
//! its callers receive the error. That holds until the hook succeeds, or the stored state is changed or deleted.
//!
//! # Jobs
//! A job that waits for the state sees the change of a hook, tick or presence call while the grain is active. If the
//! activation ends first, the job sees it only in the next one, which nothing starts for that purpose. The exception is
//! a change by `on_deactivate`, if a caller has also changed the grain in the same activation.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt as _;
use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::beginning::{Beginning, Phase};
use gristmill_core::placement::demand::{Demand, Trigger};
use gristmill_core::transaction::Hook;
use gristmill_core::transaction::job::is_for_jobs;
use gristmill_messages::Payload;
use gristmill_storage::{Reminder, StorageError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Change, Changes, activate};
use crate::call::metadata::Values;
use crate::call::outcome::Outcome;
use crate::call::storage_error::read_error;
use crate::call::{Call, Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::grain::own_call::{OwnCall, result_of};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::definition::{Method, no_method};
use crate::grain::struct_grain::shared::erased::{AnyView, Changed};
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::{GrainContext, panic_message};
use crate::persistence::{Caller, DeletingTurn};
use crate::runtime::clock::wall_clock;
use crate::telemetry::activity::Source;
use crate::telemetry::losses::Loss;
use crate::telemetry::observer;

impl Changes {
    /// Returns `None` if the grain stays dormant. The cell then repeats the activation before the first method.
    pub(super) async fn load_for_hook(&self, context: &GrainContext) -> Result<Option<Box<dyn AnyView>>, GrainError> {
        let Activation { definition, driver, .. } = &*self.activation;
        if !definition.has_hooks() {
            return activate(definition, context, driver).await.map(Some);
        }
        let node = context.cluster.original_node();
        let grain = context.identity();
        let beginning = context.beginning();
        if beginning.phase() == Phase::Starting {
            if definition.on_activate.is_some() && !context.must_not_create() {
                // In advance, because a timeout drops the hook.
                node.failed_starts.insert(grain, self.stored_version());
            }
            return definition.view(context, driver).map(Some);
        }

        let view = activate(definition, context, driver).await?;
        // No late message reaches a local grain.
        if node.config.hosting.is_local(&grain.kind)
            || node.singletons.contains(grain)
            || node.failed_starts.contains(grain, self.stored_version())
        {
            beginning.update(|beginning| beginning.demand(Demand::new(Trigger::Autostart)));
        }
        Ok(beginning.update(Beginning::end_load).then_some(view))
    }

    fn stored_version(&self) -> Option<u64> {
        self.activation.driver.pipeline.stored_version().filter(|_| self.activation.definition.format.is_some())
    }

    /// Handles a call that has reached a grain which is not active.
    #[cold]
    pub(super) fn receive_too_early(&self, call: &Call<'_>) -> Result<Reply, GrainError> {
        let Activation { definition, context, driver, .. } = &*self.activation;
        if let Some(jobs) = self.jobs.as_ref().filter(|_| is_for_jobs(call.name())) {
            return jobs.handle(call, &*definition.view(context, driver)?);
        }
        // The durable call was not known to lead to a method when its turn began.
        driver.enqueue_hint(Envelope::start());
        Err(GrainError::new(ErrorCode::Unavailable, "the grain is activating"))
    }

    pub(super) async fn run_on_activate(
        &self,
        hook: &Method,
        view: &dyn AnyView,
        context: &GrainContext,
    ) -> Result<(), GrainError> {
        let driver = &self.activation.driver;
        let had_record = driver.pipeline.has_record();
        // The lease may have expired while the state was loaded.
        context.cluster.lease().held().await;
        if driver.readers.is_discarded() {
            return Err(aborted());
        }
        // Its readers fail whatever the hook does.
        if !self.activation.creates_on_read && context.prevent_creation() {
            return Ok(());
        }

        match self.run_hook(hook, Hook::Activation, Payload::default(), view).await {
            // Its callers would otherwise activate and delete it in a loop.
            Ok(()) if driver.pipeline.has_deleted() && !had_record => {
                Err(GrainError::internal(format_args!("`{}` deletes a grain that has no stored state", hook.name)))
            }
            // Whether or not its commit was stored, no call has run, so the callers may retry.
            Err(error) if error.code == ErrorCode::Unknown => Err(GrainError { code: ErrorCode::Aborted, ..error }),
            result => result.inspect(|()| context.cluster.original_node().failed_starts.remove(context.identity())),
        }
    }

    pub(super) async fn run_on_deactivate(&self, hook: &Method, reason: DeactivationReason) {
        let Some(view) = self.activation.view.get() else { return };
        if !self.activation.creates_on_read && self.activation.context.prevent_creation() {
            return;
        }
        // What a failed commit was to save moves with the grain, whereas retries could outlast the grace period.
        let keeps_memory = self.activation.moves_memory() && self.activation.context.has_successor();
        if !keeps_memory {
            self.activation.driver.recovery().begin_last_turn();
        }
        let reason = Bytes::from_static(reason.as_str().as_bytes());
        if let Err(error) = self.run_hook(hook, Hook::Deactivation, reason.into(), &**view).await {
            self.activation.context.report_loss(Loss::FailedHook, &error);
        } else if !self.activation.moves_memory() {
            self.activation.driver.memory.release();
        }
    }

    /// Runs a hook, and waits for its commit.
    async fn run_hook(
        &self,
        hook: &Method,
        kind: Hook,
        arguments: Payload,
        view: &dyn AnyView,
    ) -> Result<(), GrainError> {
        let context = &self.activation.context;
        let call = OwnCall::new(hook.name, arguments, Values::default()).envelope();
        self.activation.driver.pipeline.resume();
        let begun = context.begin_call(Instant::now());
        observer::turn_began(&context.identity, &call, Source::Hook);
        let ended = AssertUnwindSafe(self.run_change(hook, kind, Call::new(&call), view)).catch_unwind().await;

        if let Err(panic) = &ended {
            context.log_panic(hook.name, panic_message(&**panic));
        }
        // Operators can see the message of a panic, but callers cannot.
        let panic = ended.as_ref().err().map(|panic| format!("the grain panicked: {}", panic_message(&**panic)));
        let describe = |error: &GrainError| panic.clone().unwrap_or_else(|| error.to_string());
        let answer = ended.unwrap_or_else(|_| Err(GrainError::new(ErrorCode::Panicked, "the grain panicked")));
        let ending = || panic.clone().or_else(|| answer.as_ref().err().map(observer::describe_error));
        observer::turn_ended(&context.identity, &call, ending);

        let result = self.commit(kind, answer).await;
        context.count_call(&call.message, begun, result.as_ref().err());
        if let Err(error) = &result {
            context.record_error(hook.name, None, Outcome::of(error), &describe(error));
        }
        result
    }

    async fn run_change(
        &self,
        hook: &Method,
        kind: Hook,
        call: Call<'_>,
        view: &dyn AnyView,
    ) -> Result<Reply, GrainError> {
        let snapshot = self.activation.driver.pipeline.begin_change();
        let current = Current::of(snapshot.as_ref())?;
        let run = self.activation.definition.hook.ok_or_else(|| no_method(hook.id))?;
        let Changed { state, reply } = run(self.activation.invocation(hook, call, &*current.state, view)).await?;
        let is_deactivation = kind == Hook::Deactivation;
        let is_write_behind = hook.is_write_behind || is_deactivation && self.joins_last_flush(current, &*state);
        if let Some(flusher) = self.activation.driver.flusher().filter(|it| is_deactivation && it.has_unsaved_state())
            && self.commits(is_write_behind, current, &*state)
        {
            // Nothing would repeat the hook if a failed flush undid it.
            flusher.flush().await;
        }
        self.activation.driver.pipeline.turn(|turn| turn.transaction.end_hook(kind, wall_clock()));
        // An activation that only a wake-up has caused must not cause the next one.
        let wakes_jobs = is_deactivation && self.was_called.load(Ordering::Relaxed);
        self.end_change(Change { is_write_behind, is_implicit: true, wakes_jobs }, current, state, view).map(|()| reply)
    }

    /// Whether the state of `on_deactivate` is left to the last flush, which a successor can store. A state that cannot
    /// be stored must fail the hook instead, or it would cost the earlier changes.
    fn joins_last_flush(&self, current: &Current, state: &AnyState) -> bool {
        let Activation { driver, context, .. } = &*self.activation;
        let may_park = driver.flusher().is_some_and(|flusher| flusher.has_unsaved_state() || context.has_successor());
        may_park && !driver.pipeline.turn_commits() && current.can_store(state)
    }

    fn commits(&self, is_write_behind: bool, current: &Current, state: &AnyState) -> bool {
        let driver = &self.activation.driver;
        let saves = || !is_write_behind && !current.has_same_stored_fields(state);
        driver.pipeline.turn_commits() || saves()
    }

    async fn commit(&self, kind: Hook, mut answer: Result<Reply, GrainError>) -> Result<(), GrainError> {
        let driver = &self.activation.driver;
        let mut reminders = Vec::new();
        if let Ok(reply) = &answer
            && driver.is_exclusive()
        {
            match self.prepare_exclusive(reply).await {
                Ok(removed) => reminders = removed,
                Err(error) => answer = Err(read_error(error).into()),
            }
        }

        if kind == Hook::Activation && driver.pipeline.turn_commits() {
            driver.pipeline.hold_permit(driver.backend.admission().force_acquire(driver.backend.work_of_activation()));
        }
        let (caller, verdict) = oneshot::channel();
        driver.end_turn(Caller { reply: ReplyTo::local(caller), ..Caller::default() }, answer, None);
        let result = result_of(verdict).await;
        if !reminders.is_empty() {
            driver.pipeline.settled().await;
            driver.restore_reminders(reminders).await;
        }
        result.ok_or_else(aborted)?
    }

    async fn prepare_exclusive(&self, reply: &Reply) -> Result<Vec<Reminder>, StorageError> {
        let driver = &self.activation.driver;
        if let Some(jobs) = driver.readers.job_hooks().filter(|_| driver.pipeline.is_deleting()) {
            jobs.end_jobs(&DeletingTurn { caller: None, reply, queued_messages: &Vec::new }).await?;
        }
        driver.prepare_exclusive().await
    }
}

fn aborted() -> GrainError {
    GrainError::new(ErrorCode::Aborted, "the activation has ended")
}
