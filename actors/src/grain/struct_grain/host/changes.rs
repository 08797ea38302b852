//! The grain that the cell of a struct grain runs: it loads the state, and makes each change a transaction.

mod hooks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use gristmill_core::placement::beginning::Step;
use gristmill_core::transaction::job::is_for_jobs;
use gristmill_core::transaction::{Snapshot, StoredCall};
use gristmill_storage::StorageError;

use crate::call::{Call, Envelope, ErrorCode, GrainError, Reply};
use crate::grain::settings::KindSettings;
use crate::grain::struct_grain::job::host::JobHost;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::context::abandoned;
use crate::grain::struct_grain::shared::definition::{Method, Shape, has_waiting_caller};
use crate::grain::struct_grain::shared::erased::{Answer, AnyView, Definition, Invocation};
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::{DeactivationReason, GrainContext};
use crate::persistence::{Driver, OpenTurn};
use crate::runtime::timer::deadline_in;

pub(super) struct Changes {
    pub(super) activation: Arc<Activation>,
    pub(super) settings: Arc<KindSettings>,
    /// `None` if the kind has no jobs.
    pub(super) jobs: Option<Arc<JobHost>>,
    /// A caller has changed the grain in this activation.
    pub(super) was_called: AtomicBool,
}

/// A change that has succeeded.
struct Change {
    is_write_behind: bool,
    /// It is a hook, a tick or a presence call.
    is_implicit: bool,
    /// Waiting jobs must see it even if the activation ends now. The wake-up for that keeps the grain active, which a
    /// tick must not.
    wakes_jobs: bool,
}

/// What a message leads to.
pub(super) enum Dispatch<'a> {
    Change(OpenChange<'a>),
    Read(BoxFuture<'a, Answer>),
    Done(Reply),
}

/// A change whose method has yet to return.
pub(super) struct OpenChange<'a> {
    changes: &'a Changes,
    method: &'static Method,
    message: &'a Envelope,
    view: &'a dyn AnyView,
    current: &'a Current,
}

impl Changes {
    #[inline(never)]
    pub(super) fn on_activate<'a>(&'a self, context: &'a GrainContext) -> BoxFuture<'a, Result<(), GrainError>> {
        Box::pin(self.start(context))
    }

    async fn start(&self, context: &GrainContext) -> Result<(), GrainError> {
        let Activation { definition, driver, view, .. } = &*self.activation;
        let parcel = context.arrived_parcel();
        let Some(loaded) = self.load_for_hook(context).await? else { return Ok(()) };
        if let Some(parcel) = &parcel {
            self.activation.unpack(parcel, loaded.scope())?;
        }
        if let Some(hook) = definition.on_activate {
            Box::pin(self.run_on_activate(hook, &*loaded, context)).await?;
        }
        if parcel.is_some() {
            driver.memory.end_arrival();
        }
        // Reads and jobs wait for this. A struct grain is never reloaded, so it is the only attempt.
        drop(view.set(loaded));
        if let Some(host) = &self.jobs {
            let snapshot = driver.pipeline.latest_snapshot();
            if let Some(jobs) = &Current::of(snapshot.as_ref())?.jobs {
                host.changed(jobs);
            }
        }
        Ok(())
    }

    /// Begins to handle a message. `snapshot` keeps the state from which a change starts.
    pub(super) fn dispatch<'a>(
        &'a self,
        call: Call<'a>,
        snapshot: &'a mut Option<Snapshot>,
    ) -> Result<Dispatch<'a>, GrainError> {
        let Activation { definition, context, driver, view, .. } = &*self.activation;
        let (method, view) = match (definition.find(call.envelope()), view.get().map(Box::as_ref), &self.jobs) {
            (Some(method), Some(view), _) => (method, view),
            (None, Some(view), Some(jobs)) if is_for_jobs(call.name()) => {
                return jobs.handle(&call, view).map(Dispatch::Done);
            }
            (_, None, _) if definition.has_hooks() => return self.receive_too_early(&call).map(Dispatch::Done),
            _ => {
                let member = context.cluster().address().as_str();
                return Err(GrainError::unknown_call(context.identity(), member, call.name()));
            }
        };
        // A durable call or a message of a topic has made no demand yet.
        if context.demand(call.envelope()) != Step::Serve {
            return self.receive_too_early(&call).map(Dispatch::Done);
        }
        let is_own = |sent: &StoredCall| sent.sender.as_ref() == Some(context.identity());
        method.check_caller(|| {
            driver.pipeline.running_call(is_own).unwrap_or(call.envelope().origin.metadata.is_own())
        })?;
        if let Some((jobs, caller)) = self.jobs.as_ref().zip(call.envelope().origin.metadata.calling_job()) {
            jobs.note_call(&caller.id);
        }

        match (method.shape, &self.jobs) {
            (Shape::Change, _) if has_waiting_caller(call.envelope()) => {}
            (Shape::Change, _) => self.check_no_queue(method)?,
            (Shape::Job, Some(jobs)) => return jobs.start(method, &call).map(Dispatch::Done),
            (Shape::Read, _) => return Ok(Dispatch::Read(Box::pin(self.read_in_turn(view, method, call.envelope())))),
            (Shape::Stream | Shape::Job, _) => {
                let problem =
                    format!("`{}` returns a stream: call it directly, without an idempotency key", method.name);
                return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
            }
        }

        // While a change waits, its open turn lets a draining grain accept reads.
        let needs_turn = method.has_context || method.is_async || self.jobs.is_some();
        *snapshot = if needs_turn { driver.pipeline.begin_change() } else { driver.pipeline.latest_snapshot() };
        let current = Current::of(snapshot.as_ref())?;
        if let Some(jobs) = &self.jobs
            && let Some(caller) = call.envelope().origin.metadata.calling_job()
        {
            jobs.act_for(&caller.id, current)?;
        }
        Ok(Dispatch::Change(OpenChange { changes: self, method, message: call.envelope(), view, current }))
    }

    /// The SQL function does not know which methods are jobs. Any other call with a queue has a label.
    fn check_no_queue(&self, method: &Method) -> Result<(), GrainError> {
        let has_queue = |call: &StoredCall| call.queue().is_some() && call.label().is_empty();
        if self.activation.driver.pipeline.running_call(has_queue) != Some(true) {
            return Ok(());
        }
        let problem = format!("`{}` is a change, and only a job has a queue: send it without one", method.name);
        Err(GrainError::new(ErrorCode::InvalidArgument, problem))
    }

    /// Runs a read that is a part of an atomic call. A trait grain's client can also send one as a durable call,
    /// one-way, or with an idempotency key.
    async fn read_in_turn(&self, view: &dyn AnyView, method: &Method, message: &Envelope) -> Answer {
        let Activation { driver, context, .. } = &*self.activation;
        let snapshot = driver.await_snapshot().await.ok_or(StorageError::StaleWriter)?;
        let read = self.activation.read(view, &snapshot, method, message);
        let Some(deadline) = message.origin.deadline.filter(|_| message.origin.metadata.atomic_part().is_some()) else {
            return read.await;
        };
        // The turn timeout would end the activation, which a read never does.
        let end =
            self.settings.turn_timeout.map_or(deadline.end, |limit| deadline.end.min(deadline_in(limit - limit / 8)));
        // A read may wait for a change of the state, which this turn prevents.
        let is_gone = || context.cluster.activation_handle(context.activation).is_none_or(|it| it.is_caller_gone());
        tokio::select! {
            biased;
            answer = read => answer,
            () = abandoned(end, is_gone) => Err(GrainError::new(ErrorCode::Aborted, "the read has timed out")),
        }
    }

    #[inline(never)]
    pub(super) fn on_deactivate(&self, reason: DeactivationReason) -> Option<BoxFuture<'_, ()>> {
        let hook = self.activation.definition.on_deactivate;
        if hook.is_none() && matches!(reason, DeactivationReason::Idle | DeactivationReason::Stopped) {
            if reason == DeactivationReason::Idle && self.activation.definition.movable.is_some() {
                self.activation
                    .explain_reset("idleness resets this movable grain: to keep it, set Kind::idle_after(None)");
            }
            self.activation.driver.memory.release();
        }
        Some(Box::pin(self.run_on_deactivate(hook?, reason)))
    }

    /// Hands the state that a successful change has left to the machine.
    #[inline(always)]
    fn end_change(
        &self,
        Change { is_write_behind, is_implicit, wakes_jobs }: Change,
        current: &Current,
        mut state: Arc<AnyState>,
        view: &dyn AnyView,
    ) -> Result<(), GrainError> {
        let Activation { driver, context, .. } = &*self.activation;
        self.activation.note_change(&*state);
        let mut stores_nothing = is_implicit && self.has_nothing_to_store(is_write_behind, current, &*state);
        if is_implicit && !stores_nothing && context.prevent_creation() {
            drop(driver.pipeline.turn(std::mem::take::<OpenTurn>));
            stores_nothing = true;
        }
        if is_write_behind
            && !stores_nothing
            && let Some(flusher) = driver.flusher()
        {
            if wakes_jobs && self.jobs.is_some() {
                self.activation.waking_revision.store(current.revision + 1, Ordering::SeqCst);
            }
            match flusher.write_behind(state, |state| current.unsaved(state).into_snapshot()) {
                Ok(()) => return Ok(()),
                Err(uncommitted) => state = uncommitted,
            }
        }

        let (next, save) =
            if stores_nothing { (current.unsaved(state), None) } else { current.change_to(state, view.scope())? };
        if let Some(jobs) = &self.jobs {
            return jobs.end_change(next, save, wakes_jobs);
        }
        let needs_commit = driver.end_change(next.into_snapshot(), save);
        if needs_commit && self.activation.definition.format.is_none() {
            context.cluster().original_node().config.storage.as_ref().ok_or(StorageError::NoStorage)?;
            if self.activation.moves_memory() {
                // A commit that stays in doubt would delay the move.
                driver.recovery().check_backend()?;
            }
            driver.recovery().probe_backend();
        }
        Ok(())
    }

    /// Other changes create the record even if they change nothing. Hooks, ticks and presence calls must not, because
    /// they also run in a grain that was only read, or was deleted.
    #[cold]
    fn has_nothing_to_store(&self, is_write_behind: bool, current: &Current, state: &AnyState) -> bool {
        let driver = &self.activation.driver;
        if driver.pipeline.turn(|turn| !turn.transaction.is_empty()).unwrap_or(false) {
            return false;
        }
        let unsaved = driver.flusher().filter(|flusher| flusher.has_unsaved_state());
        // A flush follows anyway, so the tick of a game loop need not encode the state.
        if is_write_behind && unsaved.is_some_and(|flusher| !flusher.has_invalid_state()) {
            return false;
        }
        // Nothing would repeat the call for a reader that has left, so an invalid state must not make it fail.
        current.has_same_stored_fields(state) || unsaved.is_some() && current.stays_invalid(state)
    }
}

impl<'a> OpenChange<'a> {
    #[inline]
    pub(super) fn invocation(&self) -> Invocation<'a> {
        self.changes.activation.invocation(self.method, Call::new(self.message), &*self.current.state, self.view)
    }

    /// Takes the state of a method that has succeeded.
    pub(super) fn end(&self, state: Arc<AnyState>) -> Result<(), GrainError> {
        let Self { changes, method, message, view, current } = *self;
        let is_implicit = message.origin.metadata.is_implicit();
        let change = Change { is_write_behind: method.is_write_behind, is_implicit, wakes_jobs: !is_implicit };
        changes.end_change(change, current, state, view)?;
        if !is_implicit {
            changes.was_called.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Parses the grain's name, and hands its stored state to the machine.
pub(crate) async fn activate(
    definition: &'static Definition,
    context: &GrainContext,
    driver: &Arc<Driver>,
) -> Result<Box<dyn AnyView>, GrainError> {
    let view = definition.view(context, driver)?;
    driver.pipeline.set_snapshot(Current::load(definition, view.scope()).await?.into_snapshot());
    Ok(view)
}
