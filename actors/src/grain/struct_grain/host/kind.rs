//! The kind of a struct grain. This is the only part of the host that is compiled for each type of grain.

use std::marker::PhantomData;
use std::sync::Arc;

use super::changes::{Changes, Dispatch};
use super::handle::{StructHandle, StructKind};
use crate::call::{Call, GrainError};
use crate::grain::cell::AnyGrain;
use crate::grain::kind::{Factory, HandleFactory, Kind};
use crate::grain::settings::OnPanic;
use crate::grain::struct_grain::shared::definition::{GrainState, View};
use crate::grain::struct_grain::shared::erased::{Answer, AnyServices, Definition, Invocation};
use crate::grain::{DeactivationReason, Grain, GrainContext};
use crate::node::context::ClusterContext;
use crate::runtime::erased::downcast;

impl Kind {
    /// Creates the kind of a [struct grain](macro@crate::grain), with the indexes that its block declares.
    #[must_use]
    pub fn of<G: GrainState<Services: NoServices<G>>>() -> Self {
        Self::with::<G>(G::Services::NONE)
    }

    /// Like [`of`](Self::of), for a grain whose methods take a value by reference, such as an HTTP client. All
    /// activations on this member share it. For a `&dyn Trait`, pass an `Arc<dyn Trait>`.
    #[must_use]
    pub fn with<G: GrainState>(services: G::Services) -> Self {
        let kind = StructKind::of::<G>();
        kind.with_factory(Factory::Ready(kind.handle_factory(Arc::new(services))))
    }

    /// Like [`with`](Self::with), for services that call grains or publish.
    ///
    /// Each member calls `build` once, after it has joined and before it activates a grain of this kind. A client does
    /// not call it. It must not block, and its panic fails the start. The context stays valid across rejoins. Calls
    /// that the services make during a turn inherit its deadline and metadata, like those of the grain itself.
    #[doc(alias = "dependency injection")]
    #[must_use]
    pub fn with_context<G: GrainState>(build: impl Fn(ClusterContext) -> G::Services + Send + Sync + 'static) -> Self {
        let kind = StructKind::of::<G>();
        kind.with_factory(Factory::NeedsContext(Arc::new(move |context| kind.handle_factory(Arc::new(build(context))))))
    }
}

/// The services of a grain that takes none. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "a method of `{G}` takes a parameter by reference, so its host has to provide a `{Self}`",
    label = "write `Kind::with::<{G}>(value)`",
    note = "if callers are meant to send it, take the parameter by value, without `&`",
    note = "if the method is a helper function, put it into another `impl` block"
)]
pub trait NoServices<G> {
    /// The value.
    const NONE: Self;
}

#[diagnostic::do_not_recommend]
impl<G> NoServices<G> for () {
    const NONE: Self = ();
}

impl StructKind {
    const fn of<G: GrainState>() -> Self {
        Self { definition: Definition::of::<G>(), grain: TypedChanges::<G>::boxed }
    }

    fn handle_factory(self, services: Arc<AnyServices>) -> Arc<HandleFactory> {
        Arc::new(move |settings, context| StructHandle::new(self, settings, context, Arc::clone(&services)))
    }

    fn with_factory(self, factory: Factory) -> Kind {
        let Definition { kind, accepts_name, indexes, format, .. } = *self.definition;
        let mut kind = Kind::with_factory(kind.into(), factory).on_panic(OnPanic::Keep);
        kind.accepts_name = accepts_name;
        kind.indexes = indexes().into_iter().map(|index| index.0).collect();
        kind.declared_indexes = Some(kind.indexes.len());
        kind.is_movable = self.definition.movable.is_some();
        kind.has_jobs = self.definition.has_jobs();
        kind.has_write_behind = self.definition.has_write_behind;
        kind.needs_storage = format.is_some();
        Arc::make_mut(&mut kind.settings).has_on_deactivate = self.definition.on_deactivate.is_some();
        kind
    }
}

/// Makes the future of a change a part of the cell's own, so that it needs no allocation.
struct TypedChanges<G>(Changes, PhantomData<G>);

impl<G: GrainState> TypedChanges<G> {
    fn boxed(changes: Changes) -> Box<dyn AnyGrain> {
        Box::new(Self(changes, PhantomData))
    }
}

impl<G: GrainState> Grain for TypedChanges<G> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        self.0.on_activate(context).await
    }

    async fn receive(&mut self, call: Call<'_>, _: &GrainContext) -> Answer {
        let mut snapshot = None;
        match self.0.dispatch(call, &mut snapshot)? {
            Dispatch::Change(change) => {
                let Invocation { method, call, state, view, services } = change.invocation();
                let mut state = G::clone(downcast(state));
                let answer = state.__change(method, call, &downcast::<View<G>>(view).0, downcast(services)).await;
                if answer.is_ok() {
                    change.end(Arc::new(state))?;
                }
                answer
            }
            Dispatch::Read(read) => read.await,
            Dispatch::Done(reply) => Ok(reply),
        }
    }

    async fn on_deactivate(&mut self, reason: DeactivationReason, _: &GrainContext) {
        if let Some(hook) = self.0.on_deactivate(reason) {
            hook.await;
        }
    }
}
