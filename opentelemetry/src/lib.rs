//! Joins the spans of grain calls into traces of OpenTelemetry 0.33, across processes.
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
//! With another version of these crates there are no traces: implement [`Propagator`] for yours, as it is done here.

use std::collections::HashMap;

use gristmill::Propagator;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

const HEADER: &str = "traceparent";

/// The [`Propagator`] for spans that the layer of `tracing-opentelemetry` exports.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenTelemetry;

impl Propagator for OpenTelemetry {
    fn traceparent(&self, span: &Span) -> Option<String> {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
        headers.remove(HEADER)
    }

    fn set_parent(&self, span: &Span, traceparent: &str) {
        let headers = HashMap::from([(HEADER.to_owned(), traceparent.to_owned())]);
        // Fails for a span that is not exported.
        _ = span.set_parent(TraceContextPropagator::new().extract(&headers));
    }
}
