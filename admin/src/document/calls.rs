//! Durable calls and jobs: their counts, and the entries of their list.

use std::cmp::Reverse;
use std::time::Duration;

use gristmill::report::internal::{
    Backlog, CountedCalls, Group, Item, LARGE_BACKLOG, LONG_WAIT, Status, Summary, TopicBacklog, has_storage, hex,
    topic_name,
};
use serde_json::{Map, Value, json};

use super::format::{extended, time};
use super::job::wait;
use super::queue;
use super::value::value;
use crate::view::ClusterView;

/// Most urgent first.
pub(crate) const STATUSES: [Status; 5] =
    [Status::Refused, Status::Failing, Status::Waiting, Status::Running, Status::Scheduled];

/// The counts of all members.
pub(super) struct DurableCalls {
    /// Its groups are the most urgent first, and its backlogs only those worth showing.
    pub(super) summary: Summary,
    /// `None` until all slots are counted.
    pub(super) at: Option<u64>,
}

pub(crate) const fn status_name(status: Status) -> &'static str {
    match status {
        Status::Refused => "refused",
        Status::Failing => "failing",
        Status::Waiting => "waiting",
        Status::Running => "running",
        Status::Scheduled => "scheduled",
    }
}

impl DurableCalls {
    /// Returns `None` if no member has a storage backend.
    pub(super) fn of(view: &ClusterView) -> Option<Self> {
        if !view.topology.members().iter().any(has_storage) {
            return None;
        }

        let mut summary = Summary::default();
        let mut slots = 0;
        let mut at = view.at;
        for node in view.diagnostics() {
            let counted = &node.diagnostics.durable_calls;
            summary.merge(counted.summary.clone());
            slots |= counted.slots;
            if let Some(counted_at) = counted.at {
                at = at.min(counted_at);
            }
        }

        summary.groups.sort_by_key(|group| (group.status(), Reverse(group.count), group.since));
        summary.backlogs.retain(|it| it.count >= LARGE_BACKLOG || Duration::from_millis(it.waited) >= LONG_WAIT);
        summary.queues.sort_by_key(|group| (Reverse(group.length), group.kind.clone(), group.binding));
        summary.topics.retain(|it| Duration::from_millis(it.waited) >= LONG_WAIT);
        Some(Self { summary, at: (slots == CountedCalls::ALL_SLOTS).then_some(at) })
    }

    pub(super) fn json(&self) -> Value {
        let counts = STATUSES.into_iter().map(|status| (status_name(status), self.summary.count(status)));
        let details = json!({
            "at": self.at.map(time),
            "sleeping": self.summary.groups.iter().map(|group| group.sleeping).sum::<u64>(),
            "groups": self.summary.groups.iter().map(group).collect::<Value>(),
            "backlogs": self.summary.backlogs.iter().map(backlog).collect::<Value>(),
            "topics": self.summary.topics.iter().map(topic_backlog).collect::<Value>(),
            "queues": self.summary.queues.iter().map(queue::group).collect::<Value>(),
        });
        extended(counts.collect(), details)
    }
}

/// The error of a group, for display.
pub(super) fn error_text(group: &Group) -> Option<String> {
    let has_errors = matches!(group.status(), Status::Refused | Status::Failing);
    let text = format!("{}{}", group.error, if group.is_prefix { "…" } else { "" });
    Some(text).filter(|text| has_errors && !text.is_empty())
}

pub(super) fn trend(backlog: &Backlog) -> Option<&'static str> {
    Some(match backlog.change()? {
        0.0 => "steady",
        ..0.0 => "shrinking",
        _ => "growing",
    })
}

pub(crate) fn call(item: &Item) -> Value {
    json!({
        "id": hex(&item.id),
        "status": status_name(item.status()),
        "job": item.is_job,
        "kind": item.grain.kind,
        "name": item.grain.identity,
        "method": item.method,
        "sender": item.sender.as_ref().map(|grain| json!({ "kind": grain.kind, "name": grain.identity })),
        "topic": item.sender.as_ref().filter(|sender| **sender != item.grain).and_then(topic_name),
        "behind": item.behind,
        "sent": time(item.sent),
        "since": time(item.since),
        "next_attempt": item.next_attempt.filter(|_| item.status() != Status::Refused).map(time),
        "attempts": item.attempts,
        "error": non_empty(&item.error),
        "steps": item.is_job.then_some(item.steps),
        "is_sleeping": item.is_sleeping,
        "waits": item.waits.iter().map(wait).collect::<Value>(),
        "has_fallback": item.has_fallback,
        "recurrence": item.recurrence,
        "message": item.message.as_ref().map(value),
        "metadata": item.message.as_ref().map(|_| &item.metadata),
    })
}

fn group(group: &Group) -> Value {
    let status = status_name(group.status());
    let kind = non_empty(&group.grain.kind);
    let method = non_empty(&group.method);

    let conditions = [("status", Some(status)), ("kind", kind), ("method", method), ("error", non_empty(&group.error))];
    let mut filter = Map::new();
    for (name, value) in conditions {
        if let Some(value) = value {
            filter.insert(name.into(), value.into());
        }
    }
    if kind.is_some() {
        filter.insert("job".into(), group.is_job.into());
    }

    json!({
        "status": status,
        "job": group.is_job,
        "kind": kind,
        "method": method,
        "error": error_text(group),
        "count": group.count,
        "sleeping": group.sleeping,
        "since": time(group.since),
        "attempts": group.attempts,
        "name": non_empty(&group.grain.identity),
        "filter": filter,
    })
}

fn backlog(backlog: &Backlog) -> Value {
    json!({
        "kind": backlog.grain.kind,
        "name": backlog.grain.identity,
        "count": backlog.count,
        "since": time(backlog.since),
        "trend": trend(backlog),
        "change": backlog.change(),
    })
}

fn topic_backlog(backlog: &TopicBacklog) -> Value {
    json!({
        "topic": backlog.topic,
        "kind": backlog.subscriber.kind,
        "name": backlog.subscriber.identity,
        "method": backlog.method,
        "count": backlog.count,
        "since": time(backlog.since),
    })
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
