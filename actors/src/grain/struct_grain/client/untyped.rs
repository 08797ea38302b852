//! The part of a request that does not depend on the types of its result and its refusal.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use gristmill_core::transaction::StoredCall;
use gristmill_messages::{ClusterIdentity, Payload};
use smol_str::SmolStr;

use crate::call::call_error::CallError;
use crate::call::json::{self, arguments};
use crate::call::request_error::RequestError;
use crate::call::{GrainError, Reply, Running};
use crate::grain::durable::outgoing::{Captured, stored_call};
use crate::grain::own_call::OwnCall;
use crate::request::atomic::Part;
use crate::request::stream::EncodedStream;
use crate::request::{GrainRef, Outgoing};
use crate::runtime::boxed::SyncFuture;

pub(crate) struct UntypedRequest {
    message: JsonCall,
    grain: Arc<GrainRef>,
    progress: Progress,
}

/// What a request calls.
pub(crate) struct Callee<'a> {
    pub(crate) grain: &'a ClusterIdentity,
    pub(crate) method: &'static str,
}

pub(super) type Opening = SyncFuture<'static, Result<EncodedStream, RequestError>>;

/// What a stream does when it is interrupted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnInterruption {
    End,
    Reopen,
}

#[derive(Clone)]
struct JsonCall {
    method: &'static str,
    arguments: Payload,
    is_read: bool,
}

enum Progress {
    Unsent,
    /// The arguments or the name would not arrive unchanged.
    Invalid(String),
    Sent(SyncFuture<'static, Result<Reply, RequestError>>),
}

impl UntypedRequest {
    #[inline]
    pub(crate) fn new(grain: Arc<GrainRef>, method: &'static str, arguments: Result<Payload, String>) -> Self {
        let (arguments, progress) = match arguments {
            Ok(json) => (json, Progress::Unsent),
            Err(problem) => (Payload::default(), Progress::Invalid(problem)),
        };
        Self { message: JsonCall { method, arguments, is_read: false }, grain, progress }
    }

    #[inline]
    pub(super) fn into_read(mut self) -> Self {
        self.message.is_read = true;
        if self.grain.has_key() { self.with_options(|grain| grain.without_key()) } else { self }
    }

    pub(super) fn once(self, key: &str) -> Self {
        self.with_options(|grain| grain.once(key))
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Reply, RequestError>> {
        loop {
            match &mut self.progress {
                Progress::Sent(reply) => return reply.as_mut().poll(context),
                Progress::Invalid(problem) => return Poll::Ready(Err(self.message.invalid(problem.clone()))),
                Progress::Unsent => {
                    let grain = Arc::clone(&self.grain);
                    let message = self.message.clone();
                    let reply = async move { grain.call_method(&message, message.is_read).await };
                    self.progress = Progress::Sent(Box::pin(reply));
                }
            }
        }
    }

    #[cold]
    pub(super) fn unexpected_reply(&self, error: serde_json::Error) -> RequestError {
        let expected = format!("the result of {}", self.message.method);
        RequestError::UnexpectedReply { expected, problem: json::describe(&error) }
    }

    /// Sends a read as the call that opens a stream.
    #[inline(never)]
    pub(super) fn open_stream(self, on_interruption: OnInterruption) -> Opening {
        let Self { message, grain, progress } = self;
        Box::pin(async move {
            match progress {
                Progress::Invalid(problem) => Err(message.invalid(problem)),
                _ if on_interruption == OnInterruption::Reopen => grain.follow_stream(Box::new(message)).await,
                _ => grain.open_stream_unboxed(&message).await,
            }
        })
    }

    pub(super) async fn one_way(self) -> Result<(), CallError> {
        self.check_arguments()?;
        // The message would wait for the activation that awaits it.
        if self.grain.metadata().is_own() && Running::is_activating(self.grain.cluster().id(), self.grain.identity()) {
            let problem = "`on_activate` cannot send to its own grain: use `turn.send` or `turn.start_timer`";
            return Err(self.message.invalid(problem.into()).into());
        }
        let arguments = arguments::without_typed_caller(&self.message.arguments);
        Ok(self.grain.tell(JsonCall { arguments, ..self.message }).await?)
    }

    pub(super) fn with_options(mut self, set: impl FnOnce(GrainRef) -> GrainRef) -> Self {
        self.grain = Arc::new(set(Arc::unwrap_or_clone(self.grain)));
        self
    }

    pub(super) fn callee(&self) -> Callee<'_> {
        Callee { grain: self.grain.identity(), method: self.message.method }
    }

    /// Converts it to a call that the runtime makes to the running grain `me`. An error names the `subject` that takes
    /// it.
    pub(super) fn into_own(self, me: &ClusterIdentity, subject: &str) -> Result<OwnCall, GrainError> {
        let JsonCall { method, arguments, .. } = &self.message;
        self.check_arguments().and_then(|()| self.grain.metadata().check(method)).map_err(GrainError::internal)?;
        let target = self.grain.identity();
        if target != me {
            let problem = format!("{subject} calls its own grain, but `{method}` is for {target}: use `me()`");
            return Err(GrainError::internal(problem));
        }
        if self.grain.has_key() {
            return Err(GrainError::internal(format_args!("{subject} cannot call `{method}` with an idempotency key")));
        }
        let metadata = self.grain.metadata().inheriting(&Running::metadata());
        Ok(OwnCall::new(method, arguments::without_typed_caller(arguments), metadata))
    }

    pub(super) fn to_part(&self) -> Result<Part, RequestError> {
        self.check_arguments()?;
        let JsonCall { method, arguments, is_read } = self.message.clone();
        Ok(Part { grain: Arc::clone(&self.grain), method, arguments, is_read })
    }

    /// Checks a call that is not sent by awaiting it.
    fn check_arguments(&self) -> Result<(), RequestError> {
        let checked = match &self.progress {
            Progress::Unsent => Ok(()),
            Progress::Invalid(problem) => Err(problem.clone()),
            Progress::Sent(_) => Err("the call was already awaited".into()),
        };
        checked.map_err(|problem| self.message.invalid(problem))
    }

    pub(super) fn capture(self) -> Captured {
        let JsonCall { method, arguments, .. } = &self.message;
        let call = match self.check_arguments() {
            Err(error) => Err(GrainError::internal(error)),
            Ok(()) if self.grain.has_key() => Err(GrainError::internal(format_args!(
                "the durable call `{method}` cannot have an idempotency key: it takes effect once without one"
            ))),
            Ok(()) => stored_call(&self.grain, method, Bytes::from(&arguments::without_typed_caller(arguments))),
        };
        Captured { call, hash: hash_by_value, target: Some(self.grain) }
    }
}

/// The hash that calls with equal arguments share, however their JSON is ordered.
pub(crate) fn hash_by_value(call: &StoredCall) -> [u8; 16] {
    StoredCall { message: json::canonical(&call.message).into(), ..call.clone() }.hash()
}

impl JsonCall {
    fn invalid(&self, problem: String) -> RequestError {
        RequestError::InvalidArguments { method: self.method.into(), problem }
    }
}

impl Outgoing for JsonCall {
    fn name(&self) -> &str {
        self.method
    }

    fn owned_name(&self) -> SmolStr {
        SmolStr::new_static(self.method)
    }

    fn encode(&self) -> Payload {
        self.arguments.clone()
    }

    fn is_read(&self) -> bool {
        self.is_read
    }
}

impl fmt::Debug for UntypedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("grain", self.grain.identity())
            .field("method", &self.message.method)
            .finish_non_exhaustive()
    }
}
