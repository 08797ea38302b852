//! What the simulation of `gristmill-testkit` needs to know about nodes, their errors and their stored data.

mod retryable;

pub use self::retryable::Retryable;
pub use crate::persistence::index_status::incomplete_index;
pub use crate::telemetry::activity::{Activity, ActivityKind, Source, excerpt, json_excerpt};
pub use crate::telemetry::observer::observe;

/// The kind of the grains that store topics.
pub const STORED_TOPIC_KIND: &str = crate::call::reserved::STORED_TOPIC_KIND;

/// The kind of the records that the library keeps for itself.
pub const SYSTEM_KIND: &str = crate::persistence::index_status::KIND;
