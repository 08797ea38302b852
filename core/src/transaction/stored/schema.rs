//! The types that are generated from `proto/internal/transaction.proto`: see `proto/README.md`.
#![allow(unreachable_pub, clippy::all, reason = "generated code")]

use gristmill_messages::ClusterIdentity;

include!("../../../generated/transaction.rs");
