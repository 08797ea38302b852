//! The queues of jobs.

use gristmill::report::internal::{Binding, ListedQueue, QueueGroup};
use serde_json::{Value, json};

use super::format::time;

pub(crate) fn queue(queue: &ListedQueue) -> Value {
    let limit = limit_name(queue.binding());
    json!({
        "kind": queue.grain.kind,
        "name": queue.grain.identity,
        "is_whole_grain": queue.is_whole_grain,
        "queue": queue.name,
        "queued": queue.queued,
        "open": queue.open,
        "since": queue.since.map(time),
        "limit": limit,
        "limit_of": limit.map(|_| if queue.is_bound_by_grain { "grain" } else { "queue" }),
        "is_paused": queue.is_paused,
    })
}

pub(super) fn group(group: &QueueGroup) -> Value {
    json!({
        "kind": Some(&group.kind).filter(|kind| !kind.is_empty()),
        "name": Some(&group.name).filter(|name| !name.is_empty()),
        "limit": limit_name(group.binding()),
        "queues": group.queues,
        "queued": group.length,
        "since": (group.since > 0).then(|| time(group.since)),
    })
}

/// The name of a binding limit in documents and metrics.
pub(crate) const fn limit_name(binding: Binding) -> Option<&'static str> {
    Some(match binding {
        Binding::None => return None,
        Binding::Concurrency => "concurrency",
        Binding::Rate => "rate",
        Binding::MaxOpen => "max_open",
        Binding::NotBefore => "not_before",
        Binding::Paused => "paused",
        Binding::PausedByOperator => "paused_by_operator",
        Binding::LimitFailed => "limit_failed",
        Binding::OpenJobs => "open_jobs",
        Binding::Crashed => "crashed",
    })
}
