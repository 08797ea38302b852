//! The grain that the cell of a struct grain runs: it loads the state, and makes each change a transaction.

mod hooks;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gristmill_core::transaction::StoredCall;
use gristmill_storage::StorageError;

use crate::call::reserved::JOB;
use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::struct_grain::job::supervisor::JobHost;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{GrainState, Method, Shape, View};
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::{DeactivationReason, Grain, GrainContext};
use crate::persistence::Driver;

pub(super) struct Changes<G: GrainState> {
    pub(super) activation: Arc<Activation<G>>,
    /// `None` if the kind has no jobs.
    pub(super) jobs: Option<Arc<JobHost<G>>>,
    /// A caller has changed the grain in this activation. Only grains with hooks keep track of that.
    pub(super) was_called: bool,
}

/// A change that has succeeded.
struct Change<'a> {
    method: &'a Method,
    /// It is a hook, a tick or a presence call.
    is_implicit: bool,
    /// Waiting jobs must see it even if the activation ends now. The wake-up for that keeps the grain active, which a
    /// tick must not.
    wakes_jobs: bool,
}

impl<G: GrainState> Grain for Changes<G> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let Activation { driver, view, .. } = &*self.activation;
        let loaded = if const { has_hooks::<G>() } {
            let Some(loaded) = self.load_or_postpone(context).await? else { return Ok(()) };
            loaded
        } else {
            activate(context, driver).await?
        };
        if let Some(hook) = G::__ON_ACTIVATE {
            Box::pin(self.run_on_activate(hook, &loaded, context)).await?;
        }
        // Reads and jobs wait for this. A struct grain is never reloaded, so it is the only attempt.
        drop(view.set(loaded));
        if let Some(host) = &self.jobs {
            let snapshot = driver.latest_snapshot();
            if let Some(jobs) = &Current::<G>::of(snapshot.as_ref())?.jobs {
                host.changed(jobs);
            }
        }
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let Activation { driver, services, view, .. } = &*self.activation;
        let (method, view) = match (Method::find::<G>(call.envelope()), view.get(), &self.jobs) {
            (Some(method), Some(view), _) => (method, view),
            (None, Some(view), Some(jobs)) if call.name() == JOB => return jobs.handle(&call, view),
            (_, None, _) if const { has_hooks::<G>() } => return self.receive_while_postponed(&call),
            _ => {
                let member = context.cluster().address().as_str();
                return Err(GrainError::unknown_call(context.identity(), member, call.name()));
            }
        };
        let is_own = |sent: &StoredCall| sent.sender.as_ref() == Some(context.identity());
        method.check_caller(|| driver.running_call(is_own).unwrap_or(call.envelope().origin.metadata.is_own()))?;

        match (method.shape, &self.jobs) {
            (Shape::Change, _) => {}
            (Shape::Job, Some(jobs)) => return jobs.start(method.name),
            // A trait grain's client can send a read as a durable call, one-way, or with an idempotency key.
            (Shape::Read, _) => {
                let read = async {
                    let snapshot = driver.await_snapshot().await;
                    Current::<G>::of(snapshot.as_ref())?.state.__read(method.id, call, view, services).await
                };
                return Box::pin(read).await;
            }
            (Shape::Stream | Shape::Job, _) => {
                let problem =
                    format!("`{}` returns a stream: call it directly, without an idempotency key", method.name);
                return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
            }
        }

        // While a change waits, its open turn lets a draining grain accept reads.
        let needs_turn = method.has_context || method.is_async || self.jobs.is_some();
        let snapshot = if needs_turn { driver.begin_change() } else { driver.latest_snapshot() };
        let current = Current::<G>::of(snapshot.as_ref())?;
        if let Some(jobs) = &self.jobs
            && let Some(caller) = call.envelope().origin.metadata.calling_job()
        {
            jobs.act_for(&caller.id, current)?;
        }
        let is_implicit = call.envelope().origin.metadata.is_implicit();
        let mut state = G::clone(&current.state);
        let reply = state.__change(method.id, call, &view.0, services).await?;
        self.end_change(Change { method, is_implicit, wakes_jobs: !is_implicit }, current, state, view)?;
        if const { has_hooks::<G>() } {
            self.was_called |= !is_implicit;
        }
        Ok(reply)
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, _: &GrainContext) {
        if let Some(hook) = G::__ON_DEACTIVATE {
            Box::pin(self.run_on_deactivate(hook, reason)).await;
        }
    }
}

impl<G: GrainState> Changes<G> {
    /// Hands the state that a successful change has left to the machine.
    #[inline(always)]
    fn end_change(
        &self,
        Change { method, is_implicit, wakes_jobs }: Change<'_>,
        current: &Current<G>,
        mut state: G,
        view: &View<G>,
    ) -> Result<(), GrainError> {
        let Activation { driver, context, .. } = &*self.activation;
        let stores_nothing = is_implicit && self.has_nothing_to_store(method, current, &state);
        if const { Method::has_write_behind::<G>() } && method.is_write_behind && !stores_nothing {
            if wakes_jobs && self.jobs.is_some() {
                self.activation.waking_revision.store(current.revision + 1, Ordering::SeqCst);
            }
            match driver.write_behind(state, |state| current.unsaved(state).into_snapshot()) {
                Ok(()) => return Ok(()),
                Err(uncommitted) => state = uncommitted,
            }
        }

        let (next, save) =
            if stores_nothing { (current.unsaved(state), None) } else { current.change_to(state, &view.0.scope)? };
        if let Some(jobs) = &self.jobs {
            return jobs.end_change(next, save, wakes_jobs);
        }
        let needs_commit = driver.end_change(next.into_snapshot(), save);
        // A failed commit would end the activation, and with it the state of a memory grain.
        if needs_commit && context.cluster().instance().config.storage.is_none() {
            return Err(StorageError::NoStorage.into());
        }
        Ok(())
    }

    /// Other changes create the record even if they change nothing. Hooks, ticks and presence calls must not, because
    /// they also run in a grain that was only read, or was deleted.
    #[cold]
    fn has_nothing_to_store(&self, method: &Method, current: &Current<G>, state: &G) -> bool {
        let driver = &self.activation.driver;
        if driver.turn(|turn| !turn.transaction.is_empty()).unwrap_or(false) {
            return false;
        }
        // A flush follows anyway, so the tick of a game loop need not encode the state.
        if method.is_write_behind && driver.has_unsaved_state() && !driver.has_invalid_state() {
            return false;
        }
        // Nothing would repeat the call for a reader that has left, so an invalid state must not make it fail.
        current.has_same_stored_fields(state) || driver.has_unsaved_state() && current.stays_invalid(state)
    }
}

pub(super) const fn has_hooks<G: GrainState>() -> bool {
    G::__ON_ACTIVATE.is_some() || G::__ON_DEACTIVATE.is_some()
}

/// Parses the grain's name, and hands its stored state to the machine.
pub(crate) async fn activate<G: GrainState>(
    context: &GrainContext,
    driver: &Arc<Driver>,
) -> Result<View<G>, GrainError> {
    let view = View::new(context, driver)?;
    driver.set_snapshot(Current::<G>::load(&view.0.scope).await?.into_snapshot());
    Ok(view)
}
