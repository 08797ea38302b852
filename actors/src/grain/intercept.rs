//! Interceptors: checks that run before a call reaches its grain.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::placement::deactivation::{Cause, Ending, Start};
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::memory::{MemoryUse, Reclaim};
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::call::metadata::{MetadataKey, MetadataValue, Values};
use crate::call::outcome::Outcome;
use crate::call::{ActivationHandle, ActivationStatus, Envelope, ErrorCode, GrainError, KeyedCall, Refused, Reserved};
use crate::grain::message_types::MessageTypes;
use crate::node::context::ClusterContext;
use crate::runtime::tasks::panic_message;
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;

pub(crate) type Interceptor = Arc<dyn Fn(&IncomingCall<'_>) -> Result<(), GrainError> + Send + Sync>;

/// A call as an [interceptor](crate::Kind::intercept) sees it.
#[derive(Debug)]
pub struct IncomingCall<'a> {
    identity: &'a ClusterIdentity,
    method: &'a str,
    metadata: &'a Values,
}

impl IncomingCall<'_> {
    /// The identity (kind and name) of the called grain.
    #[must_use]
    pub const fn identity(&self) -> &ClusterIdentity {
        self.identity
    }

    /// The name of the method, also if the caller has sent only its message, or else the full name of an untyped
    /// message. It is `+delete` for [`GrainRef::delete`](crate::GrainRef::delete).
    #[must_use]
    pub const fn method(&self) -> &str {
        self.method
    }

    /// Returns a value of the call's [metadata](MetadataKey). `None` if it is missing or has another type.
    #[must_use]
    pub fn metadata<T: MetadataValue>(&self, key: MetadataKey<T>) -> Option<T> {
        self.metadata.get(key)
    }
}

/// Wraps the handle of an activation whose kind has interceptors, so that other kinds pay nothing for them.
pub(super) struct Intercepted {
    pub(super) inner: Arc<dyn ActivationHandle>,
    pub(super) interceptors: Arc<[Interceptor]>,
    pub(super) message_types: MessageTypes,
    pub(super) cluster: ClusterContext,
}

impl Intercepted {
    /// Returns the message if it may pass, and otherwise answers it.
    fn admit(&self, mut envelope: Envelope) -> Option<Envelope> {
        #[cfg(feature = "serde")]
        if let Some(header) = envelope.atomic_header().filter(|header| header.skips_interceptors) {
            if !header.only_activates {
                return Some(envelope);
            }
            // The grain loads its state. Its hooks wait for a call that has passed.
            self.inner.begin();
            envelope.reply.take().answer(crate::call::Reply::empty());
            return None;
        }

        // The grain rejects a malformed call.
        let keyed = envelope.wraps_method().then(|| KeyedCall::decode(&envelope.data).unwrap_or_default());
        let is_internal = envelope.is_reserved() && keyed.is_none() && !envelope.is(Reserved::Delete);
        let name = keyed.as_ref().map_or(&*envelope.message, |call| call.method);
        let by_type = self.message_types.find(name);
        // An untyped topic marks its messages as the grain's own, which must not let any publisher call a method.
        let is_own = envelope.origin.metadata.is_own() && by_type.is_none();
        if is_internal || is_own {
            return Some(envelope);
        }

        let identity = &**self.identity();
        let method = by_type.map_or(name, |types| types.method);
        let call = IncomingCall { identity, method, metadata: &envelope.origin.metadata };
        // This may be the reader task of a connection.
        let verdict = catch_unwind(AssertUnwindSafe(|| self.interceptors.iter().try_for_each(|check| check(&call))));
        let node = self.cluster.original_node();
        // Operators can see the message of a panic, but callers cannot.
        let panic = verdict.as_ref().err().map(|panic| format!("an interceptor panicked: {}", panic_message(&**panic)));
        let error = match verdict {
            Ok(Ok(())) => return Some(envelope),
            Ok(Err(error)) => error.into_denial(),
            Err(_) => GrainError::new(ErrorCode::Panicked, "an interceptor panicked"),
        };

        let text: &dyn fmt::Display = if let Some(panic) = &panic { panic } else { &error };
        node.telemetry.failure(identity, method, Outcome::of(&error), text);
        if envelope.is_one_way() {
            node.telemetry.unhandled(ErrorSource::Interceptor, identity, method, text);
        } else if panic.is_some() {
            warn_throttled!(node, %identity, method, "{text}");
        }
        // Placement may have left the start of the activation to this message.
        self.inner.begin();
        envelope.reply.take().answer(Err(error));
        None
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the grain")]
impl ActivationHandle for Intercepted {
    fn deliver(&self, envelope: Envelope) -> Result<(), Refused> {
        self.admit(envelope).map_or(Ok(()), |envelope| self.inner.deliver(envelope))
    }

    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused> {
        self.admit(envelope).map_or(Ok(()), |envelope| self.inner.deliver_late(envelope))
    }

    fn identity(&self) -> &Arc<ClusterIdentity> {
        self.inner.identity()
    }

    fn add_demand(&self, demand: Demand) {
        self.inner.add_demand(demand);
    }

    fn begin(&self) {
        self.inner.begin();
    }

    fn end(&self, cause: Cause, start: Start) {
        self.inner.end(cause, start);
    }

    fn ending(&self) -> Ending {
        self.inner.ending()
    }

    fn pack(&self) {
        self.inner.pack();
    }

    fn sweep(&self, interval: Duration) -> bool {
        self.inner.sweep(interval)
    }

    fn needs_reserve(&self) -> bool {
        self.inner.needs_reserve()
    }

    fn memory_use(&self) -> MemoryUse {
        self.inner.memory_use()
    }

    fn reclaim(&self) -> Reclaim {
        self.inner.reclaim()
    }

    fn expire(&self, now: Instant) -> Option<Instant> {
        self.inner.expire(now)
    }

    fn status(&self) -> ActivationStatus {
        self.inner.status()
    }

    #[cfg(feature = "serde")]
    fn is_caller_gone(&self) -> bool {
        self.inner.is_caller_gone()
    }

    #[cfg(feature = "serde")]
    fn queued_keys(&self) -> Vec<gristmill_core::transaction::IdempotencyKey> {
        self.inner.queued_keys()
    }

    fn needs_timers(&self) -> bool {
        self.inner.needs_timers()
    }

    fn may_use_storage(&self) -> bool {
        self.inner.may_use_storage()
    }
}

impl fmt::Debug for Intercepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
