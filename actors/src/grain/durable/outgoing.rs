//! Calls that a turn can send as durable calls.

use std::cell::RefCell;
use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use gristmill_core::transaction::{StoredCall, encode_canonical};
use pin_project_lite::pin_project;
use prost::Message;

use crate::call::metadata::{MAX_METADATA_BYTES, size_of_entries};
use crate::call::request_error::BLOB_ADVICE;
use crate::call::{ErrorCode, GrainError, Running};
use crate::request::GrainRef;
use crate::runtime::environment::random;

/// The maximum size of the message of a durable call.
pub(crate) const MAX_CALL_BYTES: usize = 64 * 1024;

/// A call that has not been awaited, and that a [`Turn`](crate::Turn) or an
/// [`EncodedCall`](crate::durable::EncodedCall) can send: what a method of a generated client returns, unless it is a
/// read. This trait is sealed.
#[diagnostic::on_unimplemented(
    message = "a turn cannot send `{Self}`",
    label = "not a call that changes a grain",
    note = "pass the call without awaiting it, as in `turn.send(account.deposit(cents))`",
    note = "a read or a stream (`&self`) cannot be a durable call, because nothing would receive its result: await it instead"
)]
pub trait OutgoingCall {
    #[doc(hidden)]
    fn __capture(self) -> Captured;
}

/// The target and message of a call that was not sent.
#[derive(Debug)]
pub struct Captured {
    pub(crate) call: Result<StoredCall, GrainError>,
    pub(crate) hash: Hash,
    /// The reference on which a client has made the call.
    pub(crate) target: Option<Arc<GrainRef>>,
}

/// Computes the id of a scheduled call, which equal calls share.
pub(crate) type Hash = fn(&StoredCall) -> [u8; 16];

pin_project! {
    /// A call to a trait grain. Await it to call directly, or pass it to a [`Turn`](crate::Turn) to
    /// send it as a durable call.
    #[must_use = "a call does nothing unless it is awaited or passed to a turn"]
    pub struct GrainCall<F> {
        #[pin]
        call: F,
    }
}

thread_local! {
    static CAPTURE: RefCell<Option<CaptureSlot>> = const { RefCell::new(None) };
}

/// Exists while the next call is to be captured instead of sent, and receives that call.
type CaptureSlot = Option<Captured>;

impl<F> GrainCall<F> {
    pub(crate) const fn new(call: F) -> Self {
        Self { call }
    }
}

impl<F: Future> Future for GrainCall<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.project().call.poll(context)
    }
}

impl<F> fmt::Debug for GrainCall<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrainCall").finish_non_exhaustive()
    }
}

impl<F: Future> OutgoingCall for GrainCall<F> {
    fn __capture(self) -> Captured {
        let mut call = pin!(self);
        // The future stays pending once the call is captured.
        Captured::by_polling(&mut |context| drop(call.as_mut().poll(context)))
    }
}

impl Captured {
    fn by_polling(poll: &mut dyn FnMut(&mut Context<'_>)) -> Self {
        let before = CAPTURE.replace(Some(None));
        poll(&mut Context::from_waker(Waker::noop()));
        CAPTURE.replace(before).flatten().unwrap_or_else(|| {
            let call = Err(GrainError::internal("a turn cannot send a call that was already awaited"));
            Self { call, hash: StoredCall::hash, target: None }
        })
    }

    /// Returns the call if it can be stored.
    pub(crate) fn checked(self) -> Result<(StoredCall, Hash), GrainError> {
        let call = self.call?;
        let invalid = |problem| GrainError::new(ErrorCode::InvalidArgument, problem);
        call.target().validate().map_err(|error| invalid(error.to_string()))?;
        if call.message.len() > MAX_CALL_BYTES {
            return Err(invalid(format!(
                "a durable call has {} bytes; the limit is {MAX_CALL_BYTES}{BLOB_ADVICE}",
                call.message.len()
            )));
        }
        let bytes = size_of_entries(&call.metadata);
        if bytes > MAX_METADATA_BYTES {
            return Err(invalid(format!(
                "a durable call has {bytes} bytes of metadata; the limit is {MAX_METADATA_BYTES}"
            )));
        }
        Ok((call, self.hash))
    }
}

/// Captures the call if a turn is asking for it. If this returns `true`, the call must not be sent.
#[inline]
pub(crate) fn try_capture<M: Message + Default>(grain: &GrainRef, method: &str, message: &M) -> bool {
    if !is_capturing() {
        return false;
    }
    capture(grain, method, encode_canonical(message));
    true
}

#[inline]
fn is_capturing() -> bool {
    CAPTURE.with_borrow(Option::is_some)
}

fn capture(grain: &GrainRef, method: &str, message: Vec<u8>) {
    let call = stored_call(grain, method, message.into());
    CAPTURE.set(Some(Some(Captured { call, hash: StoredCall::hash, target: Some(Arc::new(grain.clone())) })));
}

/// Creates a durable call with the metadata of the reference, and that of the running grain.
pub(crate) fn stored_call(grain: &GrainRef, method: &str, message: Bytes) -> Result<StoredCall, GrainError> {
    grain.metadata().check(method).map_err(GrainError::internal)?;
    let metadata = grain.metadata().inheriting(&Running::metadata()).entries();
    Ok(StoredCall { metadata, ..StoredCall::new(grain.identity(), method, message, random()) })
}
