//! Turns the recurring calls of a transaction into series.
//!
//! They are compared with the stored ones before the turn ends. A series that is unchanged is not written, so a grain
//! that schedules it in every turn neither postpones nor starves it.
//!
//! For that, a turn with a recurring call waits for the grain's earlier commits, and reads the stored series. The same
//! rule and call change nothing, not even the metadata. With another call, the times stay, and the runs that have not
//! been sent use it. Another rule restarts the series, once a run that was sent has ended.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use super::Series;
use crate::transaction::batch::turn::{Outgoing, Transaction};
use crate::transaction::changes::Entry;
use crate::transaction::stored::commit::Rows;
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::keys::{self, Table};
use crate::work::recurrence::Timetable;

impl<S> Transaction<S> {
    /// Makes the scheduled call at this position recur. The turn must end with [`start_series`](Self::start_series).
    pub fn set_timetable(&mut self, position: usize, timetable: Timetable) {
        if let Some(Outgoing::Schedule(_, call)) = self.calls.get(position) {
            self.timetables.insert(call.id.clone(), timetable);
        }
    }

    /// Whether the series at this position replaces one with other times, which the same turn has scheduled.
    #[must_use]
    pub fn replaces_own_series(&self, position: usize) -> bool {
        let series = |outgoing: &Outgoing| match outgoing {
            Outgoing::Schedule(id, call) => Some((*id, &self.timetables.get(&call.id)?.rule)),
            _ => None,
        };
        let Some((id, rule)) = self.calls.get(position).and_then(series) else { return false };
        let has_id = |outgoing: &&Outgoing| matches!(outgoing, Outgoing::Schedule(other, _) if *other == id);
        let earlier = self.calls.iter().take(position).rfind(has_id).and_then(series);
        earlier.is_some_and(|(_, earlier)| !earlier.has_times_of(rule))
    }

    /// The rows that the recurring calls replace, one in each range.
    #[must_use]
    pub fn replaced_series(&self, grain: &ClusterIdentity) -> Vec<Range<Bytes>> {
        let range = |outgoing: &Outgoing| match outgoing {
            Outgoing::Schedule(label, call) if self.timetables.contains_key(&call.id) => {
                Some(keys::only(Table::Schedule.key(grain, &[label])))
            }
            _ => None,
        };
        self.calls.iter().filter_map(range).collect()
    }

    /// Stores each recurring call as a series. The [rows](Self::replaced_series) must have been read after the version
    /// of the record, and after all earlier turns were committed.
    pub fn start_series(&mut self, grain: &ClusterIdentity, rows: Rows) {
        let stored = Entry::all(rows).filter_map(|entry| latest_series(&entry.call));
        let mut current: BTreeMap<_, _> = stored.map(|series| (series.label(), series)).collect();
        for outgoing in take(&mut self.calls) {
            match &outgoing {
                Outgoing::Schedule(label, call) if let Some(timetable) = self.timetables.remove(&call.id) => {
                    let series = Series::new(*label, timetable, call.clone(), current.get(label));
                    if current.get(label) != Some(&series) {
                        // The version of a record keeps a late commit from moving the series back.
                        self.changes = self.changes.max(1);
                        self.calls.push(series.schedule(grain, 0, None));
                        current.insert(*label, series);
                    }
                    continue;
                }
                Outgoing::Schedule(label, _) | Outgoing::Cancel(label, _) | Outgoing::Unschedule(label) => {
                    // The commit would only see that one series replaces another, and keep the run.
                    if current.remove(label).is_some() {
                        self.calls.push(Outgoing::Unschedule(keys::paired_id(*label)));
                    }
                }
                Outgoing::Send(_) | Outgoing::Defer(_) | Outgoing::CancelDeferred(_) => {}
            }
            self.calls.push(outgoing);
        }
    }
}

impl Series {
    fn new(label: [u8; 16], timetable: Timetable, call: StoredCall, replaced: Option<&Self>) -> Self {
        let mut series = Self { label: Bytes::copy_from_slice(&label), timetable, call, last_run: None };
        let Some(replaced) = replaced else { return series };

        series.timetable.continue_from(&replaced.timetable);
        series.last_run.clone_from(&replaced.last_run);
        if series.timetable == replaced.timetable && series.call.is_equal(&replaced.call) {
            series.call.clone_from(&replaced.call);
        }
        series
    }
}

/// The series that a stored call is, or that it becomes once its due runs are sent.
fn latest_series(stored: &StoredCall) -> Option<Series> {
    match &stored.successor {
        Some(successor) => Series::of(successor.call.as_ref()?),
        None => Series::of(stored),
    }
}
