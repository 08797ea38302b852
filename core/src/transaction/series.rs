//! Stores a recurring call, and sends its runs.
//!
//! A series is the scheduled call [`SERIES`] of a grain to itself, whose message is a [`Series`]. Its turn runs no code
//! of the user: it sends one run and schedules itself again, in one commit. A run is an ordinary durable call, so
//! nothing that happens to it affects the series. Version 0.1.2 does not know the method, and retries the call with its
//! message unchanged.
//!
//! A run for the grain itself is scheduled under the [paired id](keys::paired_id) of the series, and is cancelled with
//! it. A run for another grain goes to that grain's inbox.
//!
//! A run thus costs one more commit than a durable call. Its fallback has the run's due time. While the previous run
//! has not ended, the series polls for it, after a quarter of the delay so far, and at least once a minute. Its listing
//! then says so, with the time of the next check.

mod run;
mod start;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message;

pub use self::run::RUN_SCAN_LIMIT;
use self::run::SentRun;
use super::batch::turn::Outgoing;
use super::changes::Entry;
use super::stored::commit::Rows;
pub use super::stored::format::SERIES;
use super::stored::format::{StoredCall, Successor, encoded};
use super::stored::keys::{self, Table};
use crate::work::recurrence::{Calendar, RecurrenceError, Timetable};

/// The message of [`SERIES`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Series {
    /// Its id in the schedule.
    #[prost(bytes = "bytes", tag = "1")]
    label: Bytes,
    #[prost(message, required, tag = "2")]
    timetable: Timetable,
    /// The call that each run copies.
    #[prost(message, required, tag = "3")]
    pub call: StoredCall,
    #[prost(message, optional, tag = "4")]
    last_run: Option<SentRun>,
}

impl Series {
    /// The series that a call stores, if it does.
    #[must_use]
    pub fn of(stored: &StoredCall) -> Option<Self> {
        if stored.is_series() { Self::decode(stored.message.clone()).ok() } else { None }
    }

    /// The id of the run that was sent last.
    #[must_use]
    pub fn last_run(&self) -> Option<&Bytes> {
        self.last_run.as_ref().map(|run| &run.id)
    }

    /// The nominal time of the first run that has not been sent.
    pub(crate) const fn next_run(&self) -> u64 {
        self.timetable.next()
    }

    /// The rule, for operators. `stored` is the call that stores the series.
    #[must_use]
    pub fn describe(&self, stored: &StoredCall) -> String {
        let delay = if stored.due > self.timetable.next() { "; waits for its previous run" } else { "" };
        format!("{}{delay}", self.timetable.rule)
    }

    /// The ranges to read for [`advance`](Self::advance), up to [`RUN_SCAN_LIMIT`] rows of each. A run only moves to a
    /// later range, so it is not missed if they are read one after another.
    #[must_use]
    pub fn ranges(&self, stored: &StoredCall) -> Vec<Range<Bytes>> {
        let grain = stored.target();
        if is_resent(stored) {
            return vec![keys::only(Table::Schedule.key(&grain, &[&self.label]))];
        }
        let mut ranges = Vec::new();
        // Even without a last run: a series that an operator has discarded may have left one.
        if self.call.is_for(&grain) || self.last_run.as_ref().is_some_and(|run| run.target == grain) {
            ranges.push(keys::only(Table::Schedule.key(&grain, &[&keys::paired_id(self.label())])));
        }
        ranges.extend(self.last_run.iter().flat_map(|run| run.ranges(&grain)));
        ranges
    }

    /// What the turn of the call `stored` sends and schedules, given the rows of its [ranges](Self::ranges).
    ///
    /// # Errors
    /// This member cannot evaluate the rule. The turn must fail, so that it is retried.
    pub fn advance(
        mut self,
        stored: &StoredCall,
        rows: Rows,
        now: u64,
        calendar: Calendar,
    ) -> Result<Vec<Outgoing>, RecurrenceError> {
        let grain = stored.target();
        if is_resent(stored) {
            let is_replaced = !rows.is_empty();
            return Ok(if is_replaced { Vec::new() } else { vec![self.schedule(&grain, now, None)] });
        }
        let successor = stored.successor.as_deref();
        if self.has_pending_run(rows) {
            let sent = self.last_run.as_ref().map_or(0, |run| run.sent);
            return Ok(vec![self.schedule(&grain, self.timetable.next_check(sent, now), successor)]);
        }

        let until = successor.map_or(now, |successor| successor.since.min(now));
        let due = self.timetable.take_run(until, calendar)?;
        let run = StoredCall { sent: now, ..run::copy_for(&self.call, due) };
        self.last_run = Some(SentRun::new(&run));
        let run = if run.is_for(&grain) {
            Outgoing::Schedule(keys::paired_id(self.label()), StoredCall { next: due.min(now), ..run })
        } else {
            Outgoing::Send(run)
        };
        let next = match successor.filter(|successor| self.next_run() > successor.since) {
            None => self.schedule(&grain, now, successor),
            Some(Successor { call: None, .. }) => return Ok(vec![run]),
            Some(Successor { call: Some(call), .. }) => self.hand_over(call, due, now, calendar)?,
        };
        Ok(vec![run, next])
    }

    /// Schedules the successor of a series whose last run was `due`.
    fn hand_over(self, call: &StoredCall, due: u64, now: u64, calendar: Calendar) -> Result<Outgoing, RecurrenceError> {
        let Some(mut series) = Self::of(call) else { return Ok(Outgoing::Schedule(self.label(), call.clone())) };
        series.timetable.follow_run(due, calendar)?;
        series.last_run = self.last_run;
        Ok(series.schedule(&call.target(), now, None))
    }

    fn has_pending_run(&self, rows: Rows) -> bool {
        if self.last_run.as_ref().map(SentRun::queued_key).is_some_and(|it| rows.iter().any(|(key, _)| *key == it)) {
            return true;
        }
        let (inbox, others): (Vec<_>, Vec<_>) = Entry::all(rows).partition(|entry| Table::Inbox.has(&entry.key));
        !others.is_empty() || self.last_run.as_ref().is_some_and(|run| run.may_be_in(&inbox))
    }

    /// Schedules the series for its next run, but not before `earliest`.
    fn schedule(&self, grain: &ClusterIdentity, earliest: u64, successor: Option<&Successor>) -> Outgoing {
        let stored = StoredCall {
            id: self.call.id.clone(),
            sent: self.call.sent,
            due: self.timetable.next().max(earliest),
            sender: Some(grain.clone()),
            successor: successor.cloned().map(Box::new),
            ..StoredCall::new(grain, SERIES, encoded(self), 0)
        };
        Outgoing::Schedule(self.label(), stored)
    }

    fn label(&self) -> [u8; 16] {
        self.label.first_chunk().copied().unwrap_or_default()
    }
}

/// Whether the series itself was a dead letter, which an operator has sent to the inbox.
const fn is_resent(stored: &StoredCall) -> bool {
    stored.next == 0
}
