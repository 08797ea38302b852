//! Describes a commit in one line.

use std::collections::BTreeMap;

use bytes::Bytes;
use gristmill::ClusterIdentity;
use gristmill::generated::simulation::{SYSTEM_KIND, excerpt, json_excerpt};
use gristmill::storage::{Commit, NewState, RowChange, StateChange};
use gristmill_core::topic::log::{RESUME, entry_rows};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::encoded::SENT;
use gristmill_core::transaction::job::{JOB, Step, queue_call_id, wake_up_id};
use gristmill_core::transaction::keys::{self, RowKind, Table};
use gristmill_core::transaction::recovery::RECEIPT;
use gristmill_core::transaction::subscription::DeferredMessage;
use prost::Message as _;

use super::text::{counted, describe_call, topic_name};

/// The number of changes that a summary names.
const MAX_PARTS: usize = 10;

/// What a commit does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitSummary {
    /// The grain that it belongs to.
    pub grain: ClusterIdentity,
    /// Its changes, on one line.
    pub text: String,
}

/// Describes a commit. `None` if it has only the library's bookkeeping, such as the renewal of a wake-up.
#[must_use]
pub fn summarize(commit: &Commit) -> Option<CommitSummary> {
    let grain = owner(commit).filter(|grain| grain.kind != SYSTEM_KIND)?;
    let is_deletion = matches!(commit.state, Some(StateChange { old: Some(_), new: NewState::Nothing, .. }));
    let rows = commit.rows.iter().filter_map(|(key, change)| Row::new(key, change));
    let rows: Vec<_> = rows.filter(|row| !is_deletion || row.value.is_some()).collect();

    let mut parts = Vec::from_iter(commit.state.as_ref().and_then(describe_state));
    parts.extend(rows.iter().filter_map(|row| row.describe(&grain)));
    parts.extend(describe_collections(&grain, &rows));
    parts.extend(commit.sql.iter().map(|sql| format!("SQL {}", excerpt(sql.text()))));
    if parts.is_empty() {
        parts.push(rows.iter().find_map(|row| row.describe_minor(&grain))?.into());
    }

    if parts.len() > MAX_PARTS {
        let omitted = parts.split_off(MAX_PARTS);
        parts.push(format!("and {} more", omitted.len()));
    }
    Some(CommitSummary { grain, text: parts.join(", ") })
}

/// Without a record, this is the grain whose rows change, or else the sender of the calls.
fn owner(commit: &Commit) -> Option<ClusterIdentity> {
    if let Some(state) = &commit.state {
        return Some(state.grain.clone());
    }
    let mut changed = commit.rows.iter().filter(|(_, change)| !matches!(change, RowChange::Append(_)));
    if let Some((grain, _)) = changed.find_map(|(key, _)| keys::classify(key)) {
        return Some(grain);
    }
    let call = commit.rows.iter().find_map(|(key, change)| Row::new(key, change)?.call())?;
    Some(call.sender.clone().unwrap_or_else(|| call.target()))
}

fn describe_state(state: &StateChange) -> Option<String> {
    match &state.new {
        NewState::Record(_) if topic_name(&state.grain).is_some() => None,
        NewState::Record(record) if record.schema == 0 && record.data.is_empty() => None,
        NewState::Record(record) => Some(match json_excerpt(&record.data).or_else(|| unit_variant(&record.data)) {
            Some(json) => format!("state {json}"),
            None => format!("state of {}", counted(record.data.len(), "byte")),
        }),
        NewState::Version(_) => None,
        NewState::Nothing => state.old.map(|_| "deletes the grain".into()),
    }
}

/// The JSON of an enum's unit variant, which is a quoted name. Other strings are omitted, because protobuf can begin
/// with a quote too.
fn unit_variant(data: &[u8]) -> Option<String> {
    let json = str::from_utf8(data).ok()?;
    let name = json.strip_prefix('"')?.strip_suffix('"')?;
    name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-')).then(|| excerpt(json))
}

fn describe_collections(grain: &ClusterIdentity, rows: &[Row<'_>]) -> Vec<String> {
    let mut counts = BTreeMap::new();
    for row in rows {
        if let RowKind::Collection { name } = row.kind {
            let verb = if row.value.is_some() { "stores" } else { "removes" };
            *counts.entry((name, verb)).or_default() += 1;
        }
    }
    let describe = |name, count| match topic_name(grain) {
        None => format!("{} of {name}", counted(count, "row")),
        Some(_) if entry_rows(grain).start == keys::collection(grain, name) => counted(count, "message"),
        Some(_) => counted(count, "subscriber"),
    };
    counts.into_iter().map(|((name, verb), count)| format!("{verb} {}", describe(name, count))).collect()
}

/// The change of a grain's row.
struct Row<'a> {
    key: &'a Bytes,
    kind: RowKind<'a>,
    change: &'a RowChange,
    /// `None` if the row is removed.
    value: Option<&'a Bytes>,
}

impl<'a> Row<'a> {
    fn new(key: &'a Bytes, change: &'a RowChange) -> Option<Self> {
        let (_, kind) = keys::classify(key)?;
        let value = match change {
            RowChange::Add(value) | RowChange::Set(value) | RowChange::Append(value) => Some(value),
            RowChange::Remove | RowChange::Clear => None,
        };
        Some(Self { key, kind, change, value })
    }

    fn call(&self) -> Option<StoredCall> {
        let call = StoredCall::decode(self.value?.clone()).ok()?;
        Some(match DeferredMessage::of(&call) {
            Some(message) => message.handler_call(call),
            None => call,
        })
    }

    /// Whether this is the call that resumes the jobs of a grain, or a topic.
    fn is_wake_up(&self, grain: &ClusterIdentity) -> bool {
        let id = if topic_name(grain).is_some() { StoredCall::hash_of_name(RESUME) } else { wake_up_id() };
        [id, queue_call_id()].iter().any(|id| *self.key == Table::Schedule.key(grain, &[id]))
    }

    fn describe(&self, grain: &ClusterIdentity) -> Option<String> {
        Some(match (self.kind, self.value) {
            (RowKind::Answer { method: RECEIPT | SENT }, _) => return None,
            (RowKind::Answer { method }, Some(_)) => format!("stores the reply to {method}"),
            (RowKind::Inbox, Some(_)) => self.describe_inbox(grain)?,
            (RowKind::Schedule, _) if !self.is_wake_up(grain) => self.describe_schedule(grain)?,
            (RowKind::DeadLetter, Some(_)) => {
                let call = self.call()?;
                format!("dead letter {}: {}", call.method, excerpt(&call.refusal))
            }
            (RowKind::DeadLetter, None) => "removes a dead letter".into(),
            (RowKind::Job, Some(_)) => format!("starts job {}", self.call()?.method),
            (RowKind::QueuedJob, Some(_)) => format!("queues job {}", self.call()?.method),
            (RowKind::Job, None) => "ends a job".into(),
            (RowKind::JobFailures, Some(_)) => "records the failure of a job".into(),
            (RowKind::JobStep, Some(value)) => {
                let step = Step::decode(value.clone()).ok()?;
                if let Some(patch) = step.patch_name() {
                    return Some(format!("records the patch {patch:?}"));
                }
                let what = if step.is_timeout() {
                    "the timeout of"
                } else if step.is_deadline {
                    "the deadline of"
                } else {
                    "step"
                };
                format!("records {what} {:?}", step.name)
            }
            _ => return None,
        })
    }

    fn describe_inbox(&self, grain: &ClusterIdentity) -> Option<String> {
        let call = self.call()?;
        Some(match self.change {
            _ if call.method == JOB => "retries its jobs".into(),
            RowChange::Append(_) => format!("sends {}", describe_call(&call, grain)),
            _ => format!("records an attempt of {}", call.method),
        })
    }

    fn describe_schedule(&self, grain: &ClusterIdentity) -> Option<String> {
        if *self.change == RowChange::Clear {
            return Some("cancels a scheduled call".into());
        }
        let call = self.call()?;
        Some(if !call.running_on.is_empty() {
            format!("records an attempt of {}", call.method)
        } else if call.failures > 0 || call.deaths > 0 {
            format!("schedules a retry of {}", call.method)
        } else {
            format!("schedules {}", describe_call(&call, grain))
        })
    }

    /// Describes a change that is worth mentioning only if the commit has no other.
    fn describe_minor(&self, grain: &ClusterIdentity) -> Option<&'static str> {
        match self.kind {
            RowKind::Inbox => Some("removes a call from its inbox"),
            RowKind::Schedule if !self.is_wake_up(grain) => Some("removes a call from its schedule"),
            RowKind::Subscription => Some("records its position in a topic"),
            RowKind::QueuedJob => Some("removes a cancelled job"),
            RowKind::JobQueue => Some("records the state of a queue"),
            RowKind::JobProgress => Some("claims or releases a job"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_variant_is_shown_but_protobuf_is_not() {
        assert_eq!(unit_variant(br#""Open""#).unwrap(), r#""Open""#);
        assert_eq!(unit_variant(b"\x22\x02a\x22"), None);
    }
}
