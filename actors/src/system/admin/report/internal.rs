//! For the crate `gristmill-admin` only, which depends on this exact version. Not a stable API.

pub use gristmill_core::transaction::inspection::*;
pub use gristmill_core::transaction::job::JOB;
use gristmill_messages::logging;
pub use gristmill_storage::internal::{from_hex, hex, wall_clock};

use crate::call::reserved::{SWEEPER_KIND, WITNESS_KIND};
use crate::node::context::ClusterContext;
pub use crate::persistence::inspect::{
    CallCommand, CallPage, CallQuery, Changed, CollectionData, GrainData, GrainQuery, InspectError, Inspector,
    NameQuery, RowData,
};
pub use crate::system::admin::request::diagnostics::Diagnostics;
pub use crate::telemetry::CountedCalls;
pub use crate::telemetry::event::descriptions::event_text;
use crate::telemetry::event::{ClusterEvent, Operation};
pub use crate::telemetry::incidents::Increase;
pub use crate::telemetry::losses::{LossMetric, LossProblem, MemberLoss};
pub use crate::telemetry::statistics::{
    AdmissionQueue, AdmissionReport, BETWEEN_STEPS, BrokenLink, HotGrain, LiveCounts, MemoryReport, MethodCalls,
    OperationsReport, RunningCall, SlowCall, StorageReport, TickCounts, Withdrawal,
};
use crate::telemetry::statistics::{Level, Note, Subject, truncated};

/// The calls that the grains of this node have run since the process started.
#[must_use]
pub fn method_totals(context: &ClusterContext) -> Vec<MethodCalls> {
    context.current_node().telemetry.statistics.served.totals()
}

/// Whether a member has a storage backend, and is not drained.
#[must_use]
pub fn has_storage(member: &gristmill_core::Member) -> bool {
    member.kinds.contains(SWEEPER_KIND)
}

/// Whether a member uses the witness.
#[must_use]
pub fn has_witness(member: &gristmill_core::Member) -> bool {
    member.kinds.contains(WITNESS_KIND)
}

/// Records a command that this node is about to carry out.
pub fn record_command(context: &ClusterContext, operation: Operation, user: &str, reason: &str) {
    let user = truncated(user);
    let reason = truncated(reason);
    context.current_node().telemetry.event(ClusterEvent::Ordered { operation, user, reason });
}

/// Records the result of a command. The text begins with a verb.
pub fn record_result(context: &ClusterContext, text: &str, error: Option<&str>) {
    logging::info!(text, error, "an operator command has finished");
    let level = if error.is_some() { Level::Warning } else { Level::Info };
    context.current_node().telemetry.events.log.add(Note::new(
        Subject::Operators,
        level,
        text,
        error.unwrap_or_default(),
    ));
}

/// Logs that a user has read stored data. That is too frequent for the event log.
pub fn log_read(user: &str, what: &str) {
    logging::info!(user, what, "a user has read stored data");
}
