//! Reads the inbox of a grain.
//!
//! Rows may become visible out of order, so a scan starts at the beginning of the inbox. While an old snapshot makes
//! that expensive, it skips the numbers that an earlier scan has found empty and that are behind the backend's horizon.
//!
//! A wake carries its call if the sender's commit found the inbox empty, so that no earlier call of that sender is
//! left. The grain then runs it without a scan, unless it may have been handled already. A duplicate would be safe, but
//! its commit would fail and deactivate the grain.
//!
//! A scheduled call waits for the calls that were sent before it was due, because one of them may replace or cancel it.
//! Their wake may be late or lost, so the inbox is scanned first. A call that fails or is paused holds nothing up.

use alloc::vec;
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};

use super::reader::Reader;
use crate::transaction::batch::pipeline::Pipeline;
use crate::transaction::changes::{Entry, Row};
use crate::transaction::interface::Environment;
use crate::transaction::job::{queue_call_id, wake_up_id};
use crate::transaction::outcome::CallEvent;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::{Due, DueCall};
use crate::transaction::stored::keys::{self, Table};
use crate::work::poison;

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) reader: Reader,
    /// There may be calls that have not been read.
    pub(crate) has_more: bool,
    /// Set during a scan: the highest `floor` that its result can prove.
    scanning: Option<u64>,
    /// No row has a lower sequence number, now or later.
    floor: u64,
    /// The highest sequence number that this activation has read.
    highest: u64,
    /// A scheduled call has asked for the calls that were committed before this time.
    wanted_until: u64,
    /// When the last scan began. It is at least the `wanted_until` of that moment, in case the clock has gone back.
    scan_time: u64,
    /// The `scan_time` of the last scan that has left no call to read.
    read_until: u64,
}

impl Inbox {
    /// Handles a wake. `activated` is the time from which no other activation should have run calls.
    pub(crate) fn wake<W, S>(
        &mut self,
        grain: &ClusterIdentity,
        Due { number, call, .. }: Due,
        member: MemberId,
        activated: u64,
        environment: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) {
        if call.is_empty() && number > 0 {
            // The sweeper has seen this row. A database that has crashed may reuse numbers that it never committed.
            self.floor = self.floor.min(number);
            self.scanning = self.scanning.map(|floor| floor.min(number));
        }

        let is_idle = !self.has_more && self.scanning.is_none() && self.reader.is_done(pipeline);
        let is_new =
            |Entry { call, .. }: &Entry| call.sent >= activated && !poison::is_overdue(call.sent, environment.now);
        if is_idle
            && number > self.highest
            && let Some(entry) = carried(grain, number, call).filter(is_new)
        {
            self.highest = number;
            self.reader.admit(vec![entry], member, environment, pipeline);
        } else {
            self.has_more = true;
        }
    }

    /// Whether a call that was sent before this time may still have to run.
    pub(crate) fn may_precede(&self, time: u64) -> bool {
        self.reader.next().map_or(self.read_until < time, |call| call.waits_since() <= time)
    }

    /// Causes a scan, unless an earlier one covers the calls that were committed before this time.
    pub(crate) fn catch_up(&mut self, time: u64) {
        self.wanted_until = self.wanted_until.max(time);
        self.has_more |= self.scan_time < time;
    }

    /// Catches up for the scheduled calls of a wake while they are being read, so that they wait for no further round
    /// trip. The wake-up of jobs needs no scan.
    pub(crate) fn prepare_for(&mut self, scheduled: &[DueCall], now: u64) {
        let of_jobs = [wake_up_id(), queue_call_id()];
        let waiting = scheduled.iter().filter(|call| call.time <= now && !of_jobs.iter().any(|id| call.id == id[..]));
        if let Some(time) = waiting.map(|call| call.time).max() {
            self.catch_up(time);
        }
    }

    /// The next scan, with its limit.
    pub(crate) fn scan<W, S>(
        &mut self,
        grain: &ClusterIdentity,
        environment: Environment<'_>,
        pipeline: &Pipeline<W, S>,
    ) -> Option<(Range<Bytes>, usize)> {
        if self.scanning.is_some() || !self.reader.is_done(pipeline) || !take(&mut self.has_more) {
            return None;
        }
        let mut range = Table::Inbox.of_grain(grain);
        let horizon = (environment.horizon)();
        if horizon.is_none() {
            self.floor = 0;
        } else if self.floor > 0 {
            range.start = Table::Inbox.key(grain, &[&self.floor.to_be_bytes()]);
        }
        self.scanning = Some(horizon.map_or(0, |horizon| horizon.saturating_add(1)));
        self.scan_time = environment.now.max(self.wanted_until);
        // One more row shows whether others follow, or is the marker of the last call.
        Some((range, self.reader.window() + 1))
    }

    pub(crate) fn scanned<W, S>(
        &mut self,
        mut rows: Rows,
        member: MemberId,
        environment: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) {
        let numbers = || rows.iter().filter_map(|(key, _)| Some(keys::parse_inbox(key)?.1));
        self.floor = numbers().fold(self.scanning.take().unwrap_or_default(), u64::min).max(self.floor);
        self.highest = numbers().fold(self.highest, u64::max);

        let is_full = rows.len() > self.reader.window();
        rows.pop_if(|(_, value)| is_full && !value.is_empty());
        let mut page = Vec::new();
        for row in Row::all(rows) {
            match row {
                Row::Call(entry) => page.push(entry),
                Row::Orphan(key) => self.reader.batch(pipeline).changes.put(key, RowChange::Clear),
                Row::Malformed { key, value, grain } => {
                    let batch = self.reader.batch(pipeline);
                    let call = batch.changes.quarantine(key, value, &grain, environment.now);
                    batch.events.push(CallEvent::quarantined(call));
                }
            }
        }

        match self.reader.admit(page, member, environment, pipeline) {
            Some(rest) if is_full || !rest.is_empty() => self.has_more = true,
            _ => self.read_until = self.scan_time,
        }
    }

    /// Leaves the calls that were read in the backend, until the next wake. A scheduled call waits for them.
    pub(crate) fn abandon<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        self.reader.abandon(pipeline);
        self.read_until = 0;
    }

    pub(crate) const fn scan_failed(&mut self) {
        self.scanning = None;
    }

    /// Whether the activation has made progress, and has left calls for the next one.
    pub(crate) fn is_unfinished<W, S>(&mut self, pipeline: &Pipeline<W, S>) -> bool {
        self.reader.has_run && (self.has_more || self.scanning.is_some() || !self.reader.is_done(pipeline))
    }
}

/// The call in a wake, if it has a valid one.
fn carried(grain: &ClusterIdentity, number: u64, call: Bytes) -> Option<Entry> {
    Entry::all(vec![(Table::Inbox.key(grain, &[&number.to_be_bytes()]), call)]).next()
}
