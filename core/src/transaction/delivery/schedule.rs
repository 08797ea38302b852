//! Reads the scheduled calls of a grain that are due, by time and then in the order in which they were scheduled.
//!
//! A wake names only some of them, so the grain lists them itself. They appear both among its own `S` rows and among
//! the due `D` rows of its slot, and either range may be long. The two ranges are scanned alternately until one ends,
//! which costs at most a small multiple of the shorter one. The calls are then read by key, a page at a time.
//!
//! A call to the grain itself runs from the schedule, so that it can be cancelled until its turn begins. A call to
//! another grain moves to the inbox of its target.
//!
//! # Clocks
//! A call runs once two clocks have reached its time. The sweeper of the slot wakes the grain by the clock of its
//! member, and the grain then lists what is due by its own. So a sweeper that is ahead makes no call early, but one
//! that is behind delays the calls of grains on every member. Only a call that is due within `TIMER_HORIZON` needs no
//! sweeper. The retry of a failed durable call is in the schedule of its target, and so follows the clock of that
//! member.
//!
//! Calls with equal times are ordered by the epoch of the activation that has scheduled them, and then by their number
//! in it. After a crash or during an overlap, the order of the epochs can differ from real time.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::mem::{replace, take};
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};
use prost::Message as _;

use super::reader::Reader;
use crate::transaction::batch::pipeline::{BatchKind, Pipeline};
use crate::transaction::changes::{Entry, Row};
use crate::transaction::interface::Environment;
use crate::transaction::outcome::CallEvent;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::format::{DueCall, JOB, Sequence, StoredCall};
use crate::transaction::stored::keys::{self, Table};
use crate::wall_time;
use crate::work::poison;

/// The size of the first page of a listing. It doubles with each round.
const FIRST_PAGE: usize = 32;

const MAX_PAGE: usize = 1_024;

/// A call due within this time gets a local timer, because the sweeper may pass its time before it is stored.
const TIMER_HORIZON: Duration = Duration::from_secs(1);

/// Keeps a call that schedules itself for now from spinning.
const MIN_TIMER: Duration = Duration::from_millis(100);

/// The number of due calls that an activation remembers. Later ones are listed again.
const MAX_BACKLOG: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) reader: Reader,
    /// A wake has arrived since the last listing began.
    is_woken: bool,
    has_timer: bool,
    /// The `D` rows of that wake, by time and `S` key. They reveal rows whose call is gone.
    hints: BTreeSet<(u64, Bytes)>,
    /// Due calls that have not been read.
    backlog: BTreeSet<Position>,
    step: ScheduleStep,
}

/// Sorts in execution order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    time: u64,
    /// None if only a wake has named the row: it is removed if its call is gone, and never run.
    sequence: Option<Sequence>,
    key: Bytes,
}

#[derive(Debug, Default)]
enum ScheduleStep {
    #[default]
    Idle,
    Listing(Box<Listing>),
    Reading(Vec<Position>),
}

#[derive(Debug)]
struct Listing {
    /// The `S` range and the `D` range.
    sides: [ListedRange; 2],
    pages: usize,
    is_scanning: bool,
    until: u64,
    /// The first sequence that was not committed when the listing began. The listing skips it and later ones.
    unstored: Sequence,
    hints: BTreeSet<(u64, Bytes)>,
}

#[derive(Debug)]
struct ListedRange {
    /// The part that has not been read.
    rest: Range<Bytes>,
    found: BTreeSet<Position>,
}

/// Whether this activation is to run a call that it has just stored. A wake-up of jobs that is due at once is for the
/// next one, and is only repeated if its commit was so slow that the sweeper may miss it.
pub(crate) fn needs_timer(call: &StoredCall, now: u64) -> bool {
    call.running_on.is_empty() && (call.method != JOB || poison::is_overdue(call.due, now))
}

/// The delay after which a grain checks for a call that it has just stored; `None` if the sweeper will find it in time.
pub(crate) fn timer_for(time: u64, now: u64) -> Option<Duration> {
    let delay = wall_time::between(now, time);
    (delay < TIMER_HORIZON).then(|| (delay + Duration::from_millis(1)).max(MIN_TIMER))
}

impl Schedule {
    /// Returns false if the timer is already set.
    pub(crate) const fn set_timer(&mut self) -> bool {
        !replace(&mut self.has_timer, true)
    }

    pub(crate) const fn timer_expired(&mut self) {
        self.has_timer = false;
        self.is_woken = true;
    }

    pub(crate) fn wake(&mut self, grain: &ClusterIdentity, due: Vec<DueCall>) {
        self.is_woken = true;
        self.hints = due.into_iter().map(|call| (call.time, Table::Schedule.key(grain, &[&call.id]))).collect();
    }

    /// The next scan, with its limit. `next` is the sequence of the next call that the grain schedules.
    pub(crate) fn scan<W, S>(
        &mut self,
        grain: &ClusterIdentity,
        next: Sequence,
        now: u64,
        pipeline: &Pipeline<W, S>,
    ) -> Option<(Vec<Range<Bytes>>, usize)> {
        // If calls are being handled, the rows of the wake will be gone by the next listing.
        let hints = take(&mut self.hints);
        if matches!(self.step, ScheduleStep::Idle) && self.reader.is_done(pipeline) && !may_be_rejected(pipeline) {
            if !self.backlog.is_empty() {
                return Some((self.begin_reading(pipeline), 2));
            }
            if take(&mut self.is_woken) {
                let unstored = first_unstored(pipeline, next);
                self.step = ScheduleStep::Listing(Box::new(Listing::new(grain, now, unstored, hints)));
            }
        }
        let ScheduleStep::Listing(listing) = &mut self.step else { return None };
        listing.scan()
    }

    pub(crate) fn scanned<W, S>(
        &mut self,
        grain: &ClusterIdentity,
        rows: Rows,
        member: MemberId,
        epoch: u64,
        environment: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) {
        match take(&mut self.step) {
            ScheduleStep::Idle => {}
            ScheduleStep::Listing(mut listing) => {
                let named = listing.named_call(&rows).filter(|_| pipeline.is_unused());
                match listing.scanned(grain, rows) {
                    Some(backlog) => self.backlog = backlog,
                    None => self.step = ScheduleStep::Listing(listing),
                }
                // Most activations by a wake have one due call, which no turn can have changed since it was listed.
                if let Some(rows) = named
                    && self.backlog.len() == 1
                    && self.backlog.iter().all(|position| position.sequence.is_some())
                {
                    self.step = ScheduleStep::Reading(take(&mut self.backlog).into_iter().collect());
                    self.scanned(grain, rows, member, epoch, environment, pipeline);
                }
            }
            ScheduleStep::Reading(_) if may_be_rejected(pipeline) => {
                self.backlog = BTreeSet::new();
                self.is_woken = true;
            }
            ScheduleStep::Reading(positions) => {
                let page = self.check(positions, rows, epoch, environment.now, pipeline);
                let (own, others): (Vec<_>, _) = page.into_iter().partition(|entry| entry.call.is_for(grain));
                for entry in others {
                    let changes = &mut self.reader.batch(pipeline).changes;
                    changes.finish(&entry);
                    changes.send(&StoredCall { sequence: None, successor: None, ..entry.call });
                }
                match self.reader.admit(own, member, environment, pipeline) {
                    Some(rest) => self.backlog.extend(rest.into_iter().map(Position::from)),
                    None => self.backlog.clear(),
                }
            }
        }
    }

    /// No call may overtake those that were not read, so the next wake starts over.
    pub(crate) fn scan_failed(&mut self) {
        self.step = ScheduleStep::Idle;
        self.backlog.clear();
    }

    /// Discards what was read of a call that a turn has cancelled or rescheduled, and of its run if it is a series.
    pub(crate) fn forget(&mut self, key: &Bytes) {
        let run = keys::paired(key);
        self.reader.forget(key);
        self.reader.forget(&run);
        if let ScheduleStep::Reading(positions) = &mut self.step {
            positions.retain(|position| position.key != key && position.key != run);
        }
    }

    /// Forgets what was read, and waits for the next wake.
    pub(crate) fn abandon<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        self.reader.abandon(pipeline);
        self.backlog.clear();
        if let ScheduleStep::Reading(positions) = &mut self.step {
            positions.clear();
        }
    }

    /// Forgets what was read, and lists it again.
    pub(crate) fn start_over<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        let is_reading = matches!(self.step, ScheduleStep::Reading(_));
        self.is_woken |= is_reading || self.reader.has_next() || !self.backlog.is_empty();
        self.abandon(pipeline);
    }

    /// Takes the next page from the backlog, and returns the ranges of its rows.
    fn begin_reading<W, S>(&mut self, pipeline: &Pipeline<W, S>) -> Vec<Range<Bytes>> {
        let is_changed = |key: &Bytes| pipeline.batches().any(|batch| batch.changes.schedule.contains_key(key));
        let mut ranges = Vec::new();
        let mut unchanged = Vec::new();
        for _ in 0..self.reader.window() {
            let Some(position) = self.backlog.pop_first() else { break };
            ranges.push(keys::only(keys::due(&position.key, position.time)));
            ranges.push(keys::with_marker(&position.key));
            // The call may be the run of a series that is being cancelled.
            if !is_changed(&position.key) && !is_changed(&keys::paired(&position.key)) {
                unchanged.push(position);
            }
        }
        self.step = ScheduleStep::Reading(unchanged);
        ranges
    }

    /// The calls that are still at their positions. Removes `D` rows without a call.
    fn check<W, S>(
        &mut self,
        positions: Vec<Position>,
        rows: Rows,
        epoch: u64,
        now: u64,
        pipeline: &mut Pipeline<W, S>,
    ) -> Vec<Entry> {
        let mut rows = BTreeMap::from_iter(rows);
        let mut page = Vec::new();
        let mut positions = positions.into_iter();
        while let Some(Position { time, sequence, key }) = positions.next() {
            let due = keys::due(&key, time);
            let is_listed = rows.remove(&due).is_some();
            match row_at(&rows, key) {
                // An earlier activation has removed its marker meanwhile. No later call may overtake it.
                Some(Row::Call(entry)) if !is_listed && sequence.is_some() && entry.call.next < time => {
                    self.backlog.insert(Position::from(entry));
                    self.backlog.extend(&mut positions);
                }
                // The upkeep restores a missing `D` row.
                _ if !is_listed => {}
                Some(Row::Call(entry)) if entry.call.next == time => {
                    let is_newer = entry.call.sequence.is_some_and(|own| own.epoch == epoch && Some(own) > sequence);
                    if sequence.is_some() && !is_newer {
                        page.push(entry);
                    }
                }
                row => {
                    let batch = self.reader.batch(pipeline);
                    batch.changes.put(due, RowChange::Clear);
                    if let Some(Row::Malformed { key, value, grain }) = row {
                        let call = batch.changes.quarantine(key, value, &grain, now);
                        batch.events.push(CallEvent::quarantined(call));
                    }
                }
            }
        }
        page
    }
}

/// The first sequence of this activation that is not committed. `next` is the one that it assigns next.
fn first_unstored<W, S>(pipeline: &Pipeline<W, S>, next: Sequence) -> Sequence {
    let changes = pipeline.batches().flat_map(|batch| batch.changes.schedule.values());
    let unstored = changes.filter_map(|change| change.new.as_ref()?.sequence);
    unstored.filter(|other| other.epoch == next.epoch).min().unwrap_or(next)
}

/// Decodes the row with this key, together with its marker.
fn row_at(rows: &BTreeMap<Bytes, Bytes>, key: Bytes) -> Option<Row> {
    let marker = keys::marker(&key);
    let found = [key, marker].into_iter().filter_map(|key| rows.get_key_value(&key));
    Row::all(found.map(|(key, value)| (key.clone(), value.clone())).collect()).next()
}

/// Whether a turn whose SQL may be rejected has changed the schedule. No call may overtake those that it cancelled.
fn may_be_rejected<W, S>(pipeline: &Pipeline<W, S>) -> bool {
    pipeline.batches().any(|batch| matches!(batch.kind, BatchKind::Exclusive(_)) && !batch.changes.schedule.is_empty())
}

impl Listing {
    fn new(grain: &ClusterIdentity, until: u64, unstored: Sequence, mut hints: BTreeSet<(u64, Bytes)>) -> Self {
        // The clock of the sweeper may be ahead.
        hints.retain(|(time, _)| *time <= until);
        let ranges = [Table::Schedule.of_grain(grain), keys::due_until(keys::slot(grain), until)];
        Self {
            sides: ranges.map(|rest| ListedRange { rest, found: BTreeSet::new() }),
            pages: 0,
            is_scanning: false,
            until,
            unstored,
            hints,
        }
    }

    fn limit(&self) -> usize {
        (FIRST_PAGE << (self.pages / 2).min(16)).min(MAX_PAGE)
    }

    fn scan(&mut self) -> Option<(Vec<Range<Bytes>>, usize)> {
        if self.is_scanning {
            return None;
        }
        let side = self.sides.get(self.pages % 2)?;
        self.is_scanning = true;
        Some((vec![side.rest.clone()], self.limit()))
    }

    /// What a read by key would return for the first call that the wake has named, if this is the first page. The
    /// sweeper has seen its `D` row, and the commit of the call fails if that is gone.
    fn named_call(&self, page: &Rows) -> Option<Rows> {
        let (time, key) = self.hints.first().filter(|_| self.pages == 0)?;
        let rows = page.iter().filter(|(other, _)| other.starts_with(key)).cloned();
        Some(rows.chain([(keys::due(key, *time), Bytes::new())]).collect())
    }

    /// Returns the due calls once one of the ranges has ended.
    fn scanned(&mut self, grain: &ClusterIdentity, rows: Rows) -> Option<BTreeSet<Position>> {
        let is_last = rows.len() < self.limit();
        let ListedRange { rest, found } = self.sides.get_mut(self.pages % 2)?;
        self.pages += 1;
        self.is_scanning = false;
        if let Some((last, _)) = rows.last() {
            rest.start = keys::after(last);
        }

        let positions = if Table::Due.has(&rest.start) {
            due_positions(grain, rows)
        } else {
            Entry::all(rows).map(Position::from).collect()
        };
        let is_stored = |sequence: Sequence| sequence.epoch != self.unstored.epoch || sequence < self.unstored;
        for position in positions.into_iter().filter(|it| it.time <= self.until && it.sequence.is_some_and(is_stored)) {
            self.hints.remove(&(position.time, position.key.clone()));
            found.insert(position);
            if found.len() > MAX_BACKLOG {
                found.pop_last();
            }
        }
        if !is_last {
            return None;
        }

        let unlisted = take(&mut self.hints).into_iter().map(|(time, key)| Position { time, sequence: None, key });
        Some(take(found).into_iter().chain(unlisted).collect())
    }
}

/// The positions of a grain's calls among the `D` rows of its slot.
fn due_positions(grain: &ClusterIdentity, rows: Rows) -> Vec<Position> {
    let own = Table::Schedule.of_grain(grain);
    let position = |(key, value): (Bytes, Bytes)| {
        let (time, key) = keys::parse_due(&key).filter(|(_, key)| own.contains(key))?;
        Some(Position { time, sequence: Some(Sequence::decode(value).unwrap_or_default()), key })
    };
    rows.into_iter().filter_map(position).collect()
}

impl From<Entry> for Position {
    fn from(Entry { key, call, .. }: Entry) -> Self {
        Self { time: call.next, sequence: Some(call.sequence.unwrap_or_default()), key }
    }
}
