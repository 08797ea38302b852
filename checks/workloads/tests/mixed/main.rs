//! One workload that mixes all features, with an oracle for `docs/semantics.md`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // also in test helpers
