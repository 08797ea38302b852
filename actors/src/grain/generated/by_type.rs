//! Dispatches a message that is named after its type, as from `ClusterContext::request`, to a trait grain's method.

use std::any::TypeId;
use std::future::{Ready, ready};
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use gristmill_messages::full_name;
use smol_str::SmolStr;

use super::unknown;
use crate::call::{Call, Envelope, GrainError, Reply, ReplyTo, ReservedReply};
use crate::grain::message_types::MessageTypes;
pub use crate::grain::message_types::MethodTypes;
use crate::grain::{Grain, GrainContext, Kind};

/// Provides the name of a message type that may have none: the inherent constant shadows that of [`Unnamed`].
#[derive(Debug)]
pub struct NameOf<M: ?Sized>(PhantomData<M>);

impl<M: prost::Name> NameOf<M> {
    /// The full name.
    pub const __FULL_NAME: Option<&'static str> = Some(full_name::<M>());
}

/// The fallback of [`NameOf`].
pub trait Unnamed {
    /// No name.
    const __FULL_NAME: Option<&'static str> = None;
}

impl<M: ?Sized> Unnamed for NameOf<M> {}

/// The future of the default `receive`. Its type shows that a grain has not overridden that method.
#[derive(Debug)]
pub struct DefaultReceive(Ready<Result<Reply, GrainError>>);

impl DefaultReceive {
    /// Rejects the call.
    #[must_use]
    pub fn new(call: &Call<'_>, context: &GrainContext) -> Self {
        Self(ready(Err(unknown(call, context))))
    }
}

impl Future for DefaultReceive {
    type Output = Result<Reply, GrainError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

type Receive<G, F> = fn(&'static mut G, Call<'static>, &'static GrainContext) -> F;

/// Whether this `receive` is the trait's default. Interceptors need to know that before any grain exists.
#[must_use]
pub fn is_default<G, F: 'static>(_: Receive<G, F>) -> bool {
    TypeId::of::<F>() == TypeId::of::<DefaultReceive>()
}

/// Lets the interceptors and idempotency keys of a kind use the name of the method that a message identifies.
#[must_use]
pub fn register<G, F: 'static>(kind: Kind, methods: &'static [MethodTypes], receive: Receive<G, F>) -> Kind {
    if is_default(receive) { kind.with_message_types(MessageTypes(methods)) } else { kind }
}

/// Calls the method that takes the message, and names its reply. The future is boxed because it is recursive.
pub fn dispatch<'a, G: Grain>(
    grain: &'a mut G,
    methods: &'static [MethodTypes],
    call: Call<'a>,
    context: &'a GrainContext,
) -> BoxFuture<'a, Result<Reply, GrainError>> {
    Box::pin(async move {
        let (types, renamed) = rename(MessageTypes(methods), &call, context)?;
        name_reply(types, grain.receive(Call::new(&renamed), context).await)
    })
}

/// Finds the method that takes the message, and copies the call under its name.
fn rename(
    methods: MessageTypes,
    call: &Call<'_>,
    context: &GrainContext,
) -> Result<(&'static MethodTypes, Envelope), GrainError> {
    let types = methods.find(call.name()).ok_or_else(|| rejection(methods, call, context))?;
    let mut renamed = call.envelope().copy_for(ReplyTo::default());
    renamed.message = SmolStr::new_static(types.method);
    Ok((types, renamed))
}

fn name_reply(types: &MethodTypes, reply: Result<Reply, GrainError>) -> Result<Reply, GrainError> {
    Ok(Reply { message: SmolStr::new_static(types.reply.unwrap_or(ReservedReply::Unnamed.name())), ..reply? })
}

fn rejection(methods: MessageTypes, call: &Call<'_>, context: &GrainContext) -> GrainError {
    let candidates: Vec<_> = methods.candidates(call.name()).map(|types| types.method).collect();
    if candidates.is_empty() {
        return unknown(call, context);
    }
    GrainError::ambiguous_message(context.identity(), call.name(), &candidates)
}
