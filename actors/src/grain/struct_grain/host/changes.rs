//! The grain that the cell of a struct grain runs: it loads the state, and makes each change a transaction.

use std::sync::Arc;

use gristmill_core::transaction::StoredCall;
use gristmill_storage::StorageError;

use crate::call::reserved::JOB;
use crate::call::{Call, ErrorCode, GrainError, Reply};
use crate::grain::struct_grain::job::supervisor::JobHost;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{GrainState, Method, Shape, View};
use crate::grain::struct_grain::shared::state::Current;
use crate::grain::{Grain, GrainContext};
use crate::persistence::Driver;

pub(super) struct Changes<G: GrainState> {
    pub(super) activation: Arc<Activation<G>>,
    /// `None` if the kind has no jobs.
    pub(super) jobs: Option<Arc<JobHost<G>>>,
}

impl<G: GrainState> Grain for Changes<G> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let Activation { driver, view, .. } = &*self.activation;
        // A struct grain is never reloaded, so this is the only attempt.
        drop(view.set(activate(context, driver).await?));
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
        let mut state = G::clone(&current.state);
        let reply = state.__change(method.id, call, &view.0, services).await?;

        if const { Method::has_write_behind::<G>() } && method.is_write_behind {
            match driver.write_behind(state, |state| current.unsaved(state).into_snapshot()) {
                Ok(()) => return Ok(reply),
                Err(uncommitted) => state = uncommitted,
            }
        }
        let (next, save) = current.change_to(state, &view.0.scope)?;
        if let Some(jobs) = &self.jobs {
            return jobs.end_change(next, save).map(|()| reply);
        }
        let needs_commit = driver.end_change(next.into_snapshot(), save);
        // A failed commit would end the activation, and with it the state of a memory grain.
        if needs_commit && context.cluster().instance().config.storage.is_none() {
            return Err(StorageError::NoStorage.into());
        }
        Ok(reply)
    }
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
