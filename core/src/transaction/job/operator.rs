//! What operators see of a job's records, and how they discard a job whose grain cannot do that.

use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::message::{Message, Runner, Step, StepKind};
use super::schema::{ListedStep, StepEvent};
use super::table::{Admission, Jobs};
use super::turn::JobTurn;
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::changes::{Changes, Entry};
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::JOB;

impl ListedStep {
    /// Describes a record, with this many bytes of its result, or without it.
    #[must_use]
    pub fn new(index: u32, record: &Step, result_limit: Option<usize>) -> Self {
        let event = event_of(record);
        let value = &record.value;
        let result = match event {
            StepEvent::Finished | StepEvent::Refused | StepEvent::Updated => Some(&value[..]),
            StepEvent::ConditionMet => value.strip_prefix(b"[").and_then(|rest| rest.strip_suffix(b"]")),
            StepEvent::WaitBegan | StepEvent::DeadlinePassed | StepEvent::Dropped | StepEvent::Patched => None,
        };
        let shown = result.zip(result_limit);
        Self {
            index,
            name: record.patch_name().unwrap_or(&record.name).into(),
            number: if record.is_timeout() { !record.number } else { record.number },
            event: event.into(),
            until: record.deadline(),
            result: shown.map(|(result, limit)| value.slice_ref(result.get(..limit).unwrap_or(result))),
            result_size: shown.map_or(0, |(result, _)| result.len() as u64),
        }
    }
}

impl Jobs {
    /// The changes for a [discard](super::Request::Discard) without a turn, or `None` if it is stale. With the last
    /// job, they remove the wake-ups among `calls`.
    ///
    /// Their commit has to replace the version that the grain's record had before these jobs were read.
    #[must_use]
    pub fn discard_stored(
        mut self,
        grain: &ClusterIdentity,
        discard: Message,
        calls: Rows,
        now: u64,
    ) -> Option<Vec<(Bytes, RowChange)>> {
        let me = Runner::default();
        if self.admit(&discard, me) != Admission::New {
            return None;
        }
        let mut transaction = Transaction::<()>::default();
        self.apply(discard, &mut JobTurn { grain, me, may_run: false, now, transaction: &mut transaction });

        // These are for the job's parent and its children.
        let mut sent = Changes::default();
        for call in &transaction.calls {
            if let Outgoing::Send(call) = call {
                sent.send(call);
            }
        }
        let wake_ups = Entry::all(calls).filter(|entry| self.is_empty() && entry.call.method == JOB);
        let rows = transaction.rows.into_iter().chain(wake_ups.flat_map(|entry| entry.discard(now)));
        Some(rows.chain(sent.take_rows()).collect())
    }
}

fn event_of(record: &Step) -> StepEvent {
    match record.kind() {
        _ if record.patch_name().is_some() => StepEvent::Patched,
        _ if record.is_timeout() => StepEvent::Dropped,
        _ if record.is_deadline => StepEvent::WaitBegan,
        _ if record.is_refused() => StepEvent::Refused,
        StepKind::Wait if record.is_expired_wait() => StepEvent::DeadlinePassed,
        StepKind::Wait => StepEvent::ConditionMet,
        StepKind::Update => StepEvent::Updated,
        StepKind::Work | StepKind::Unknown => StepEvent::Finished,
    }
}
