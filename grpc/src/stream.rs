//! Forwards the items of a grain's stream.
//!
//! The stream is polled only when HTTP/2 flow control has room, so a slow client slows the grain's stream down. When
//! the client cancels, tonic drops the stream, which ends it in the grain.

use std::task::Poll;

use bytes::Bytes;
use futures_util::stream::{BoxStream, poll_fn};
use futures_util::{FutureExt as _, StreamExt as _};
use gristmill::calls::EncodedStream;
use tokio::time::sleep_until;
use tonic::Status;

use crate::deadline::Deadline;
use crate::status::{Errors, stream_timed_out};

pub(crate) type Items = BoxStream<'static, Result<Bytes, Status>>;

/// In gRPC, the deadline covers the whole stream. tonic enforces it only until the response begins.
pub(crate) fn forward(items: EncodedStream, deadline: Option<Deadline>, errors: Errors, is_idempotent: bool) -> Items {
    let mut expiry = deadline.map(|deadline| Box::pin(sleep_until(deadline.response)));
    let mut items = Some(items);
    Box::pin(poll_fn(move |context| {
        let Some(open) = &mut items else { return Poll::Ready(None) };
        if expiry.as_mut().is_some_and(|expiry| expiry.poll_unpin(context).is_ready()) {
            items = None;
            return Poll::Ready(Some(Err(stream_timed_out(is_idempotent))));
        }
        open.poll_next_unpin(context).map_err(|error| errors.stream_failed(&error, is_idempotent))
    }))
}
