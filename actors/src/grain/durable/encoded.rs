//! A durable call that the application sends in its own transaction: [`EncodedCall`].

use std::fmt;
use std::sync::Arc;

use gristmill_core::transaction::{StoredCall, StoredTrace, encoded, scoped_key};

use super::outgoing::{Captured, OutgoingCall};
use crate::call::trace::w3c;
use crate::call::{ErrorCode, GrainError};
use crate::grain::local;
use crate::persistence::wakes::wake_on_request;
use crate::request::GrainRef;

/// A durable call that your own PostgreSQL transaction sends, with `SELECT gristmill_send_encoded($1)`.
///
/// The call takes effect exactly once if that transaction commits, and otherwise never. The transaction must be in the
/// database of the storage backend. SQLite and Citus do not have the function.
///
/// Like any durable call, it skips interceptors. It keeps its metadata, its trace context, and the name and the queue
/// of a job. See `docs/guide/sending.md`.
///
/// ```
/// # #[cfg(feature = "serde")] mod example {
/// use gristmill::durable::EncodedCall;
/// # #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// # pub struct Account;
/// # #[gristmill::grain]
/// # impl Account { pub fn deposit(&mut self, _cents: u64) {} }
/// # struct Transaction;
/// # impl Transaction {
/// #     async fn execute(&self, _: &str, _: &[&&[u8]]) -> std::io::Result<()> { Ok(()) }
/// #     async fn commit(self) -> std::io::Result<()> { Ok(()) }
/// # }
///
/// async fn refund(tx: Transaction, account: &AccountClient) -> Result<(), Box<dyn std::error::Error>> {
///     let call = EncodedCall::new(account.deposit(500))?;
///     tx.execute("SELECT gristmill_send_encoded($1)", &[&call.as_bytes()]).await?;
///     tx.commit().await?;
///     call.wake_target();
///     Ok(())
/// }
/// # }
/// ```
#[derive(Clone)]
#[must_use = "nothing is sent unless the bytes are passed to `gristmill_send_encoded`"]
#[doc(alias("outbox", "enqueue", "gristmill_send"))]
pub struct EncodedCall {
    target: Arc<GrainRef>,
    call: StoredCall,
    bytes: Vec<u8>,
}

impl EncodedCall {
    /// Encodes a change or a job that has not been awaited. This does no I/O.
    ///
    /// # Errors
    /// The call cannot be stored, and a retry does not help: its name or arguments are invalid or too large, or its
    /// kind is local. The same holds if it has an idempotency key: use [`unique`](Self::unique) instead.
    pub fn new(call: impl OutgoingCall) -> Result<Self, GrainError> {
        Self::from_captured(call.__capture())
    }

    /// Makes the call unique. The SQL function then sends nothing and returns `false` if a committed transaction has
    /// sent a call with this key to the same grain and method, within the `idempotency_retention`.
    ///
    /// The arguments are not compared, and the keys of awaited calls are separate. An
    /// [idempotency scope](crate::calls::MetadataKey::idempotency_scope) of the call applies. The function raises an
    /// error if the key and the method have more than 1,000 bytes together.
    #[doc(alias = "once")]
    pub fn unique(mut self, key: impl AsRef<str>) -> Self {
        let key = scoped_key(&self.target.metadata().idempotency_scope(), key.as_ref());
        self.bytes = encoded::encode(&self.call, Some(&key));
        self
    }

    /// The `bytea` parameter of `gristmill_send_encoded`. Without a [key](Self::unique), each execution sends a call.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Asks the target to read its inbox now. Call this after the commit, so that the call begins within milliseconds
    /// instead of within a second. A node wakes one grain at most every 50 ms, so that frequent calls share commits.
    ///
    /// It returns at once, and is only a hint: a committed call is delivered without it. Before the commit or after a
    /// rollback, it only activates the target.
    pub fn wake_target(&self) {
        wake_on_request(self.target.cluster(), self.target.identity());
    }

    fn from_captured(mut captured: Captured) -> Result<Self, GrainError> {
        let target = captured.target.take();
        if target.as_ref().is_some_and(|target| target.has_key()) {
            let problem = "an encoded call cannot have an idempotency key: use `EncodedCall::unique` instead of `once`";
            return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
        }
        let (mut call, _) = captured.checked()?;
        let target = target.ok_or_else(|| GrainError::internal("the call has no target"))?;
        if target.cluster().original_node().config.hosting.is_local(&call.kind) {
            return Err(local::unsupported(&call.kind, local::RECEIVE_DURABLE_CALLS));
        }

        let trace = target.trace_of_durable_call(&call.method);
        if !trace.is_empty() {
            let (traceparent, tracestate) = w3c::split(&trace);
            call.traceparent = traceparent.into();
            call.trace = Some(Box::new(StoredTrace { tracestate: tracestate.into(), ..StoredTrace::default() }));
        }
        let bytes = encoded::encode(&call, None);
        Ok(Self { target, call, bytes })
    }
}

impl fmt::Debug for EncodedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("EncodedCall");
        fields.field("target", self.target.identity()).field("method", &self.call.method).finish_non_exhaustive()
    }
}
