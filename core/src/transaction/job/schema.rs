//! The types that are generated from `proto/internal/job.proto`: see `proto/README.md`.
#![allow(unreachable_pub, clippy::all, reason = "generated code")]

use gristmill_messages::ClusterIdentity;

include!("../../../generated/job.rs");
