//! Uses the documented functions, methods and fields of 0.1.2 with their exact types, which `cargo semver-checks` does
//! not compare. The code is only compiled. It was generated from rustdoc's JSON output, and leaves out the signatures
//! that name a hidden item.
#![allow(irrefutable_let_patterns)]

mod actors;
mod admin;
mod build;
mod core;
mod grpc;
mod http;
mod messages;
mod testkit;
mod transport;

const _: &dyn gristmill::Propagator = &gristmill_opentelemetry::OpenTelemetry;
