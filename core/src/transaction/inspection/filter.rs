//! Selects calls and jobs, and the rows among which they are found.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::item::{Item, Status};
use crate::transaction::changes::Entry;
use crate::transaction::stored::keys::{self, Table};

/// Conditions that must all hold. A member ignores a field that it does not know, so a command that uses a new one
/// needs a new request.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[allow(missing_docs)] // as in `Item`
pub struct Filter {
    #[prost(enumeration = "Status", optional, tag = "1")]
    pub status: Option<i32>,
    #[prost(bool, optional, tag = "2")]
    pub is_job: Option<bool>,
    #[prost(string, optional, tag = "3")]
    pub kind: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub name: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub method: Option<String>,
    /// A part of the error.
    #[prost(string, optional, tag = "6")]
    pub error: Option<String>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub id: Option<Bytes>,
    /// It was sent by this time and, if it is a dead letter or the filter has a status, already had its status.
    #[prost(uint64, optional, tag = "8")]
    pub until: Option<u64>,
    /// The grain that stores it. That is its target, or the sender of a scheduled call.
    #[prost(message, optional, tag = "9")]
    pub holder: Option<ClusterIdentity>,
}

impl Filter {
    /// Whether the item meets all conditions.
    #[must_use]
    pub fn matches(&self, item: &Item) -> bool {
        let needs_status = self.status.is_some() || item.status() == Status::Refused;
        let changed = if needs_status { item.has_status_since() } else { item.sent };
        self.status.is_none_or(|status| status == item.status)
            && self.is_job.is_none_or(|is_job| is_job == item.is_job)
            && self.allows_grain(&item.grain)
            && self.method.as_ref().is_none_or(|method| *method == item.method)
            && self.error.as_deref().is_none_or(|part| item.error.contains(part))
            && self.id.as_ref().is_none_or(|id| *id == item.id)
            && self.until.is_none_or(|until| changed <= until)
    }

    /// Whether the entry is the wake-up of a grain whose jobs may match, so that they have to be read.
    #[must_use]
    pub fn needs_jobs_of(&self, entry: &Entry) -> bool {
        let may_match = self.allows([Status::Running]) || self.allows([Status::Failing]) && entry.call.failures > 0;
        entry.is_wake_up() && may_match && self.is_job != Some(false) && self.allows_grain(&entry.call.target())
    }

    /// The rows to read, from the one with the key `from`, or from the first if that is empty. The inboxes come last,
    /// so that a backlog does not hide dead letters and failing calls. `None` if the key is not among these rows.
    #[must_use]
    pub fn ranges(&self, from: &Bytes) -> Option<Vec<Range<Bytes>>> {
        let tables: &[Table] = match self.status.map(|_| self.status()) {
            None => &[Table::DeadLetters, Table::Schedule, Table::Inbox],
            Some(Status::Refused) => &[Table::DeadLetters],
            Some(Status::Scheduled | Status::Running) => &[Table::Schedule],
            Some(Status::Failing | Status::Waiting) => &[Table::Schedule, Table::Inbox],
        };
        let mut ranges = Vec::from_iter(tables.iter().flat_map(|table| self.rows(*table)));
        // Until it is due, a scheduled call is stored with its sender, which may be any grain.
        if self.holder.is_none() && self.allows([Status::Scheduled, Status::Waiting]) {
            let Range { mut start, end } = Table::Schedule.all();
            let searched = self.rows(Table::Schedule);
            for next in searched.into_iter().chain([end.clone()..end]) {
                if start < next.start {
                    ranges.push(start..next.start);
                }
                start = next.end;
            }
        }

        if from.is_empty() {
            return Some(ranges);
        }
        let mut ranges: Vec<_> = ranges.into_iter().skip_while(|range| !range.contains(from)).collect();
        ranges.first_mut()?.start = from.clone();
        Some(ranges)
    }

    /// The rows of a table that the holder or the targets store, in order.
    fn rows(&self, table: Table) -> Vec<Range<Bytes>> {
        match (&self.holder, &self.kind, &self.name) {
            (Some(holder), ..) => vec![table.of_grain(holder)],
            (_, Some(kind), Some(name)) => vec![table.of_grain(&ClusterIdentity::new(kind, name))],
            (_, Some(kind), None) => (0..keys::SLOTS).map(|slot| table.of_kind(slot, kind)).collect(),
            (_, None, _) => vec![table.all()],
        }
    }

    fn allows_grain(&self, grain: &ClusterIdentity) -> bool {
        self.kind.as_ref().is_none_or(|kind| *kind == grain.kind)
            && self.name.as_ref().is_none_or(|name| *name == grain.identity)
    }

    fn allows<const N: usize>(&self, any: [Status; N]) -> bool {
        self.status.is_none() || any.contains(&self.status())
    }
}
