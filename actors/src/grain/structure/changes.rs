//! The grain that the cell of a struct grain runs: it loads the state, and makes each change a transaction.

use std::sync::Arc;

use gristmill_storage::StorageError;

use super::definition::{GrainState, Method, View};
use super::reads::Reads;
use super::state::Current;
use crate::call::{Call, GrainError, Reply};
use crate::grain::{Grain, GrainContext};
use crate::persistence::Driver;

pub(super) struct Changes<G: GrainState>(pub(super) Arc<Reads<G>>);

impl<G: GrainState> Grain for Changes<G> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let Reads { driver, view, .. } = &*self.0;
        // A struct grain is never reloaded, so this is the only attempt.
        drop(view.set(activate(context, driver).await?));
        Ok(())
    }

    async fn receive(&mut self, call: Call<'_>, context: &GrainContext) -> Result<Reply, GrainError> {
        let Reads { driver, services, view, .. } = &*self.0;
        let (Some(method), Some(view)) = (Method::find::<G>(call.envelope()), view.get()) else {
            return Err(GrainError::unknown_call(
                context.identity(),
                context.cluster().address().as_str(),
                call.name(),
            ));
        };
        if method.is_read {
            // A trait grain's client can send a read as a durable call, one-way, or with an idempotency key.
            let read = async {
                let snapshot = driver.await_snapshot().await;
                Current::<G>::of(snapshot.as_ref())?.state.__read(method.id, call, view, services).await
            };
            return Box::pin(read).await;
        }
        // While a change waits, its open turn lets a draining grain accept reads.
        let snapshot = driver.begin_change(method.has_context || method.is_async);
        let current = Current::<G>::of(snapshot.as_ref())?;
        let mut state = current.state.clone();
        let reply = state.__change(method.id, call, &view.0, services).await?;
        let (next, save) = current.change_to(state, &view.0.scope)?;
        let needs_commit = driver.end_change(next.into_snapshot(), save);
        // A failed commit would end the activation, and with it the state of a memory grain.
        if needs_commit && context.cluster().instance().config.storage.is_none() {
            return Err(StorageError::NoStorage.into());
        }
        Ok(reply)
    }
}

/// Parses the grain's name, and hands its stored state to the machine.
pub(super) async fn activate<G: GrainState>(
    context: &GrainContext,
    driver: &Arc<Driver>,
) -> Result<View<G>, GrainError> {
    let view = View::new(context, driver)?;
    driver.set_snapshot(Current::<G>::load(&view.0.scope).await?.into_snapshot());
    Ok(view)
}
