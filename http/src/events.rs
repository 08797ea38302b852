//! Writes a stream as server-sent events.
//!
//! An `EventSource` reconnects whenever a response ends, and stops at any status but 200. The last event of a stream
//! that must not be reopened therefore has an id, and a request that returns this id gets the status 204.
//! Another id marks a stream whose grain was stored, so that a reconnection does not undo its deletion.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::time::sleep;

use crate::failure::Failure;

/// Proxies close idle connections, often after 60 s. A write also detects a reader that has disconnected.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

pub(crate) type Shutdown = Shared<BoxFuture<'static, ()>>;

type Items = BoxStream<'static, Result<Bytes, Failure>>;

/// Returns `true` if the request reconnects to a stream that is complete or has failed permanently.
pub(crate) fn has_ended(headers: &HeaderMap) -> bool {
    headers.get("last-event-id").is_some_and(|id| id == "end")
}

/// Returns `true` if the request reconnects to a stream whose grain it must not create again.
pub(crate) fn was_stored(headers: &HeaderMap) -> bool {
    headers.get("last-event-id").is_some_and(|id| id == "stored")
}

/// The items are polled only as fast as the client reads, and are dropped with the response.
pub(crate) fn response(items: Items, shutdown: Option<Shutdown>, was_stored: bool) -> Response {
    let events = stream::unfold(Some(OpenStream { items, shutdown }), |open| async {
        let mut open = open?;
        match next_event(&mut open.items, open.shutdown.as_mut()).await {
            Event::Intermediate(bytes) => Some((bytes, Some(open))),
            Event::Last(bytes) => Some((bytes, None)),
        }
    });
    let preamble = if was_stored { "retry: 1000\nid: stored\n\n" } else { "retry: 1000\n\n" };
    let body = stream::iter([Vec::from(preamble)]).chain(events).map(Ok::<_, Infallible>);
    // nginx buffers a response without the second header.
    ([("content-type", "text/event-stream"), ("x-accel-buffering", "no")], Body::from_stream(body)).into_response()
}

struct OpenStream {
    items: Items,
    shutdown: Option<Shutdown>,
}

/// An encoded event.
enum Event {
    Intermediate(Vec<u8>),
    Last(Vec<u8>),
}

async fn next_event(items: &mut Items, shutdown: Option<&mut Shutdown>) -> Event {
    let shutdown = async {
        match shutdown {
            Some(signal) => signal.await,
            None => pending().await,
        }
    };
    let item = tokio::select! {
        biased;
        () = shutdown => Some(Err(Failure::unavailable())),
        item = items.next() => item,
        () = sleep(KEEP_ALIVE) => return Event::Intermediate(b":\n\n".to_vec()),
    };
    match item {
        Some(Ok(json)) => Event::Intermediate(event("", &json)),
        Some(Err(failure)) => {
            let fields = if failure.is_internal() {
                // Its cause, such as a panic, usually lasts until the next deploy.
                "retry: 10000\nevent: failure\n"
            } else if failure.is_deletion {
                "event: failure\nid: stored\n"
            } else if failure.is_transient() {
                "event: failure\n"
            } else {
                "event: failure\nid: end\n"
            };
            Event::Last(event(fields, &serde_json::to_vec(&failure).unwrap_or_default()))
        }
        None => Event::Last(event("event: end\nid: end\n", b"null")),
    }
}

/// A `RawValue` can contain line breaks. In JSON they are only whitespace, but here they would end the field.
fn event(fields: &str, json: &[u8]) -> Vec<u8> {
    let data = json.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte });
    fields.bytes().chain(*b"data: ").chain(data).chain(*b"\n\n").collect()
}
