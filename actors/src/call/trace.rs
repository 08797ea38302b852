//! Tracing spans for calls: one at the caller and a child at the grain. Spans are created only with a [`Propagator`].
//!
//! A call that may recur indefinitely starts a new trace, with a link to the span that sent it.

pub(crate) mod w3c;

use std::fmt::{Debug, Display};

use gristmill_messages::ClusterIdentity;
use gristmill_messages::logging::Escaped;
use tracing::field::{Empty, display};
use tracing::span::EnteredSpan;
use tracing::{Span, info_span};

use crate::call::outcome::Outcome;
use crate::call::reserved::is_reserved_kind;
use crate::call::reserved::is_reserved_name;

/// Propagates the W3C trace context of `tracing` spans across processes, for distributed tracing.
///
/// The crate `gristmill-opentelemetry` provides an implementation. See
/// [`ClusterConfigBuilder::traces`](crate::ClusterConfigBuilder::traces).
pub trait Propagator: Debug + Send + Sync + 'static {
    /// Returns the `traceparent` that identifies this span, or `None` if the span is not part of a trace.
    fn traceparent(&self, span: &Span) -> Option<String>;

    /// Sets the parent of a span that has not been entered yet. `traceparent` comes from a caller and may be malformed.
    fn set_parent(&self, span: &Span, traceparent: &str);

    /// Returns the W3C `tracestate` of this span, which may be empty. The default returns `None`, which propagates the
    /// caller's `tracestate` unchanged.
    fn tracestate(&self, span: &Span) -> Option<String> {
        let _ = span;
        None
    }

    /// Like [`set_parent`](Self::set_parent), with the caller's `tracestate`, which may be empty. The default
    /// implementation ignores the `tracestate`.
    fn set_parent_with_tracestate(&self, span: &Span, traceparent: &str, tracestate: &str) {
        let _ = tracestate;
        self.set_parent(span, traceparent);
    }

    /// Links a span that starts a trace, such as that of a scheduled call, to the span that caused it. The default adds
    /// no link.
    fn add_link(&self, span: &Span, traceparent: &str, tracestate: &str) {
        let _ = (span, traceparent, tracestate);
    }
}

/// The relation of a new span to a [trace context](w3c).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Relation<'a> {
    /// With an empty context, the span is a child of the current one.
    ChildOf(&'a str),
    /// The span starts a trace.
    LinkedTo(&'a str),
}

/// The OpenTelemetry span kind.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
    /// The sender of a one-way message or a durable call.
    Producer,
    Consumer,
}

/// The span of one side of a call. It is boxed to keep untraced calls small.
#[derive(Debug)]
pub(crate) struct CallSpan {
    span: Span,
    /// The [trace context](w3c) that identifies this span.
    pub(crate) context: String,
}

impl CallSpan {
    /// Returns `None` for internal calls and disabled spans. `inherited` returns the trace context of the running turn.
    pub(crate) fn new(
        propagator: &dyn Propagator,
        side: Side,
        grain: &ClusterIdentity,
        method: &str,
        relation: Relation<'_>,
        inherited: fn() -> String,
    ) -> Option<Box<Self>> {
        if is_reserved_kind(&grain.kind) || is_reserved_name(method) {
            return None;
        }
        macro_rules! span {
            ($name:literal $(, $parent:expr)?) => {
                info_span!(
                    // Users filter by the target, so it must not follow the module path.
                    target: "gristmill::trace",
                    $(parent: $parent,)?
                    $name,
                    grain.kind = grain.kind,
                    grain.name = grain.identity,
                    rpc.method = method,
                    outcome = Empty,
                    otel.name = format!("{}/{method}", grain.kind),
                    otel.kind = ?side,
                    otel.status_description = Empty,
                )
            };
        }
        let span = match (side, relation) {
            (Side::Client | Side::Producer, Relation::ChildOf(_)) => span!("call"),
            (Side::Client | Side::Producer, Relation::LinkedTo(_)) => span!("call", None),
            (Side::Server | Side::Consumer, Relation::ChildOf(_)) => span!("turn"),
            (Side::Server | Side::Consumer, Relation::LinkedTo(_)) => span!("turn", None),
        };

        let (Relation::ChildOf(cause) | Relation::LinkedTo(cause)) = relation;
        match (relation, w3c::split(cause)) {
            (_, ("", _)) => {}
            (Relation::ChildOf(_), (parent, state)) => propagator.set_parent_with_tracestate(&span, parent, state),
            (Relation::LinkedTo(_), (parent, state)) => propagator.add_link(&span, parent, state),
        }

        let traceparent = propagator.traceparent(&span)?;
        let tracestate = propagator.tracestate(&span).unwrap_or_else(|| match cause {
            "" => w3c::state_for(&traceparent, &inherited()).into(),
            cause => w3c::state_for(&traceparent, cause).into(),
        });
        Some(Box::new(Self { context: w3c::join(traceparent, &tracestate), span }))
    }

    pub(crate) fn enter(&self) -> Box<EnteredSpan> {
        Box::new(self.span.clone().entered())
    }

    pub(crate) fn failed(&self, outcome: Outcome, error: &dyn Display) {
        self.span.record("outcome", outcome.name());
        if outcome.is_failure() {
            // This also sets the status to "error".
            self.span.record("otel.status_description", display(Escaped(error)));
        }
    }
}

#[cfg(test)]
mod tests;
