//! The spans of calls: one at the caller, and its child at the grain. There are none without a [`Propagator`].

use std::fmt::{Debug, Display};

use gristmill_messages::ClusterIdentity;
use tracing::field::{Empty, display};
use tracing::span::EnteredSpan;
use tracing::{Span, info_span};

use crate::kinds::is_own;
use crate::record::Outcome;

/// Connects the spans of `tracing` across processes, by the W3C `traceparent` that travels with a call. The crate
/// `gristmill-opentelemetry` has one: see [`ClusterConfigBuilder::traces`](crate::ClusterConfigBuilder::traces).
pub trait Propagator: Debug + Send + Sync + 'static {
    /// What makes this span the parent of another one; none if it is in no trace.
    fn traceparent(&self, span: &Span) -> Option<String>;

    /// Gives its parent to a span that was not entered yet. The text comes from a caller, and may be malformed.
    fn set_parent(&self, span: &Span, traceparent: &str);
}

/// Which end of a call a span is, as OpenTelemetry names it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
    /// Sends a one-way message or a stored call.
    Producer,
    Consumer,
}

/// The span of one end of a call. Boxed, so that it takes little room where there is none.
#[derive(Debug)]
pub(crate) struct CallSpan {
    span: Span,
    /// Names this span.
    pub(crate) traceparent: String,
}

impl CallSpan {
    /// Without a `parent` it is a child of the current span. None for the library's own calls, and if it is filtered.
    pub(crate) fn new(
        propagator: &dyn Propagator,
        side: Side,
        grain: &ClusterIdentity,
        method: &str,
        parent: &str,
    ) -> Option<Box<Self>> {
        if is_own(&grain.kind) || method.starts_with('+') {
            return None;
        }
        macro_rules! span {
            ($name:literal) => {
                info_span!(
                    // Users filter by the target, so it must not follow the module path.
                    target: "gristmill::trace",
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
        let span = match side {
            Side::Client | Side::Producer => span!("call"),
            Side::Server | Side::Consumer => span!("turn"),
        };
        if !parent.is_empty() {
            propagator.set_parent(&span, parent);
        }
        Some(Box::new(Self { traceparent: propagator.traceparent(&span)?, span }))
    }

    pub(crate) fn enter(&self) -> Box<EnteredSpan> {
        Box::new(self.span.clone().entered())
    }

    pub(crate) fn failed(&self, outcome: Outcome, error: &dyn Display) {
        self.span.record("outcome", outcome.name());
        if outcome.is_failure() {
            // This sets the status to "error", too.
            self.span.record("otel.status_description", display(error));
        }
    }
}
