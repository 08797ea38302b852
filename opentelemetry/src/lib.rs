//! Distributed tracing of grain calls with OpenTelemetry 0.33.
//!
//! Set up `tracing-opentelemetry` 0.34 as for any service, and give [`OpenTelemetry`] to each member and client:
//!
//! ```
//! use gristmill::ClusterConfig;
//! use gristmill_opentelemetry::OpenTelemetry;
//! use opentelemetry::trace::TracerProvider as _;
//! use tracing_subscriber::prelude::*;
//!
//! let provider = opentelemetry_sdk::trace::SdkTracerProvider::builder().build(); // with your exporter
//! tracing_subscriber::registry().with(tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"))).init();
//! let config = ClusterConfig::builder("shop").traces(OpenTelemetry).build()?;
//! # Ok::<_, gristmill::ConfigError>(())
//! ```
//!
//! Other versions of these crates produce no traces. For those, implement [`Propagator`] as this crate does.

use std::collections::HashMap;

use gristmill::Propagator;
use gristmill::generated::is_traceparent;
use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

/// The [`Propagator`] for spans that the layer of `tracing-opentelemetry` exports.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenTelemetry;

impl Propagator for OpenTelemetry {
    fn traceparent(&self, span: &Span) -> Option<String> {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
        headers.remove(TRACEPARENT)
    }

    fn set_parent(&self, span: &Span, traceparent: &str) {
        self.set_parent_with_tracestate(span, traceparent, "");
    }

    fn tracestate(&self, span: &Span) -> Option<String> {
        Some(span.context().span().span_context().trace_state().header())
    }

    fn set_parent_with_tracestate(&self, span: &Span, traceparent: &str, tracestate: &str) {
        if let Some(parent) = extract(traceparent, tracestate) {
            // Fails for a span that is not exported.
            _ = span.set_parent(parent);
        }
    }

    fn add_link(&self, span: &Span, traceparent: &str, tracestate: &str) {
        if let Some(cause) = extract(traceparent, tracestate) {
            span.add_link(cause.span().span_context().clone());
        }
    }
}

/// Returns `None` for an invalid `traceparent`. The SDK alone would accept some, such as those with short ids.
fn extract(traceparent: &str, tracestate: &str) -> Option<Context> {
    if !is_traceparent(traceparent) {
        return None;
    }
    let headers = [(TRACEPARENT, traceparent), (TRACESTATE, tracestate)];
    let headers: HashMap<String, String> = headers.map(|(name, value)| (name.into(), value.into())).into();
    Some(TraceContextPropagator::new().extract(&headers))
}
