//! The wire format of a request context.
//!
//! [`RequestContext`] is public and exhaustive, so it cannot get a field for the W3C `tracestate`. In memory that
//! follows the `traceparent`, after a line feed, which neither of them can contain. On the wire it is field 4, so that
//! a peer that does not know it reads a valid `traceparent`.

use bytes::BufMut;
use gristmill_messages::ClusterIdentity;
use gristmill_messages::remote::RequestContext;
use prost::{DecodeError, Message};

#[derive(Message)]
struct WireContext {
    #[prost(string, tag = "1")]
    traceparent: String,
    #[prost(message, repeated, tag = "2")]
    callers: Vec<ClusterIdentity>,
    #[prost(string, tag = "4")]
    tracestate: String,
}

pub(super) fn encoded_len(context: &RequestContext) -> usize {
    split(context).map_or_else(|| context.encoded_len(), |wire| wire.encoded_len())
}

pub(super) fn encode(context: &RequestContext, out: &mut impl BufMut) {
    match split(context) {
        Some(wire) => wire.encode_raw(out),
        None => context.encode_raw(out),
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<RequestContext, DecodeError> {
    let WireContext { mut traceparent, callers, tracestate } = WireContext::decode(bytes)?;
    if !tracestate.is_empty() {
        traceparent.extend(["\n", &tracestate]);
    }
    Ok(RequestContext { traceparent, callers })
}

/// Returns `None` if the context has no `tracestate`.
fn split(context: &RequestContext) -> Option<WireContext> {
    let (parent, state) = context.traceparent.split_once('\n').filter(|(_, state)| !state.is_empty())?;
    Some(WireContext { traceparent: parent.into(), callers: context.callers.clone(), tracestate: state.into() })
}
