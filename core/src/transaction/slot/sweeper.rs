//! Wakes the grains of a slot that have pending durable calls, because no wake has reached them or a call is due.
//!
//! A sweeper modifies no calls, so it is harmless if two members sweep one slot. Each sweeper performs one [`Sweep`],
//! and its work per tick is bounded regardless of the backlog:
//!
//! - [`Sweep::Inboxes`] moves a cursor through the inboxes of each kind, so that the backlog of one kind does not
//!   delay the others. The inboxes of a misspelled kind never drain.
//! - [`Sweep::Schedule`] moves a cursor through the overdue `D` rows. A second cursor reads each `D` row once when it
//!   becomes due, so that a backlog does not delay newly due calls. The first cursor adapts its speed to the rate
//!   at which the calls are handled.
//!
//! The cursors through the inboxes and the overdue rows wrap around. While the backend has an old snapshot, they start
//! from what the sweeper's [`SlotTracker`] remembers.
//!
//! So a call without a wake is found within about a second. A backlog adds up to a second for every 2,000 grains of its
//! kind with pending calls. It also does for each page of overdue `D` rows in the slot, which grows from 128 to 4,096
//! rows. An old snapshot can delay fallbacks, and scheduled calls that were stored after their due time.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::mem::take;
use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::tracker::{MAX_INBOXES, SlotTracker};
use crate::outbox::Outbox;
use crate::transaction::outcome::CallEvent;
use crate::transaction::stored::commit::{Record, RowChange, Rows, Write};
use crate::transaction::stored::format::{Due, DueCall, StoredCall};
use crate::transaction::stored::index_scan::IndexScan;
use crate::transaction::stored::keys::{self, Table};
use crate::wall_time;

/// The number of overdue rows that a tick visits. After this many inboxes of one kind, it continues with the next kind.
const PAGE: usize = 128;

/// The number of inboxes of all kinds that a tick visits.
const MAX_VISITED: usize = 5 * PAGE;

/// A scan counts as at least this many of them, because each long inbox needs a scan of its own.
const MIN_COST_OF_SCAN: usize = 4;

/// The page of overdue rows grows up to this size while their grains keep up.
const MAX_OVERDUE_PAGE: usize = 4_096;

/// The number of inbox rows that a tick reads first. The limit then follows the number of grains that a scan finds.
const FIRST_INBOX_PAGE: usize = 16;

/// The size of a page of rows that have become due.
const NEW_PAGE: usize = 512;

/// The number of such pages in a tick.
const MAX_NEW_PAGES: usize = 16;

/// A more recent call is left to its sender's wake. One from the application's own transaction has no sender.
const WAKE_TIMEOUT: Duration = Duration::from_millis(500);

/// An action requested by a [`Sweeper`] or an [`Upkeep`](crate::transaction::Upkeep). Each except a wake gets one
/// [`Response`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Reads the first rows of each range, up to a limit for each.
    Scan(Vec<Range<Bytes>>, usize),
    /// Reads rows through an index.
    ScanIndex(IndexScan),
    /// Reads a record.
    Load(ClusterIdentity),
    /// Stores all changes atomically.
    Commit(Write<Infallible>),
    /// Notifies a grain to check for durable calls. The message may be lost.
    Wake(ClusterIdentity, Due),
}

/// The input of a [`Sweeper`] or an [`Upkeep`](crate::transaction::Upkeep).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// Arrives about once per second, while no request is in flight, with the backend's
    /// [horizon](crate::transaction::Environment::horizon).
    Tick(Option<u64>),
    /// The rows of a scan.
    Scanned(Rows),
    /// The backend does not have the index.
    NoIndex,
    /// The record of a load.
    Loaded(Option<Record>),
    /// The commit is stored.
    Committed,
    /// The request has failed.
    Failed,
}

pub(crate) type SlotOut = Outbox<Request, CallEvent>;

/// What a [`Sweeper`] reads. A slot has one for each, so that a backlog in the inboxes delays no scheduled call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sweep {
    /// The first call of each inbox.
    Inboxes,
    /// The scheduled calls that are due.
    Schedule,
}

/// Finds the grains of one slot that have to be woken.
#[derive(Debug)]
pub struct Sweeper {
    sweep: Sweep,
    slot: u8,
    step: SweepStep,
    /// Where the next tick continues among the inboxes.
    inboxes: Option<Bytes>,
    kinds: KindCursors,
    /// The overdue row after whose grain the next tick continues.
    overdue: Option<Bytes>,
    /// The number of overdue rows that the next tick reads.
    overdue_page: usize,
    /// Each `D` row before this key was read at least once.
    seen: Bytes,
    oldest: Option<u64>,
    /// `D` rows that belong to no grain.
    orphans: Vec<(Bytes, RowChange)>,
    /// `Some` while the backend has an old snapshot.
    tracker: Option<Box<SlotTracker>>,
}

/// Where the kinds continue that have had their share of a lap through the slot. Each is known by its key prefix.
#[derive(Debug, Default)]
struct KindCursors {
    for_this_lap: BTreeMap<Bytes, Bytes>,
    for_next_lap: BTreeMap<Bytes, Bytes>,
    /// The kind of the last inbox, and how many of them this lap has visited.
    current: Bytes,
    visited: usize,
}

#[derive(Debug)]
enum SweepStep {
    Idle,
    Inboxes { limit: usize, visited: usize },
    Appended,
    KnownInboxes,
    Overdue { until: u64, limit: usize, previous: Option<Bytes> },
    New { end: Bytes, pages: usize },
}

impl Sweep {
    /// The sweeps that each slot needs.
    pub const ALL: [Self; 2] = [Self::Schedule, Self::Inboxes];
}

impl Sweeper {
    /// Creates a sweeper that starts at the beginning of the slot.
    #[must_use]
    pub fn new(sweep: Sweep, slot: u8) -> Self {
        Self {
            sweep,
            slot,
            step: SweepStep::Idle,
            inboxes: None,
            kinds: KindCursors::default(),
            overdue: None,
            overdue_page: PAGE,
            seen: Table::Due.of_slot(slot).start,
            oldest: None,
            orphans: Vec::new(),
            tracker: None,
        }
    }

    /// The time since which the oldest call seen in the last tick has been waiting.
    #[must_use]
    pub const fn oldest(&self) -> Option<u64> {
        self.oldest
    }

    /// Processes one input.
    pub fn handle(&mut self, now: u64, response: Response, out: &mut SlotOut) {
        match (response, core::mem::replace(&mut self.step, SweepStep::Idle)) {
            (Response::Tick(horizon), _) => self.tick(horizon, now, out),
            (Response::Scanned(rows), SweepStep::Inboxes { limit, visited }) => {
                self.inboxes_scanned(rows, limit, visited, now, out);
            }
            (Response::NoIndex, _) => self.scan_inboxes(FIRST_INBOX_PAGE, 0, out),
            (Response::Scanned(rows), SweepStep::Appended) => self.appended_scanned(&rows, out),
            (Response::Scanned(rows), SweepStep::KnownInboxes) => self.known_inboxes_scanned(rows, now, out),
            (Response::Scanned(rows), SweepStep::Overdue { until, limit, previous }) => {
                self.overdue_scanned(rows, until, limit, previous, out);
            }
            (Response::Scanned(rows), SweepStep::New { end, pages }) => {
                self.seen = rows.get(NEW_PAGE - 1).map_or_else(|| end.clone(), |(key, _)| behind_due_rows(key));
                self.wake_due(rows, out);
                self.scan_new(end, pages + 1, out);
            }
            (Response::Scanned(_), SweepStep::Idle)
            | (Response::Loaded(_) | Response::Committed | Response::Failed, _) => {}
        }
    }

    fn tick(&mut self, horizon: Option<u64>, now: u64, out: &mut SlotOut) {
        self.oldest = None;
        let known_until = if let Some(horizon) = horizon {
            let tracker = self.tracker.get_or_insert_with(|| Box::new(SlotTracker::new(now)));
            tracker.tick(now, horizon)
        } else {
            self.tracker = None;
            None
        };

        if self.sweep == Sweep::Schedule {
            self.scan_overdue(now, out);
        } else if let Some(after) = known_until {
            out.effect(Request::ScanIndex(IndexScan::Inbox { slot: self.slot, after, limit: MAX_INBOXES }));
            self.step = SweepStep::Appended;
        } else {
            self.scan_inboxes(FIRST_INBOX_PAGE, 0, out);
        }
    }

    fn inboxes_scanned(&mut self, rows: Rows, limit: usize, visited: usize, now: u64, out: &mut SlotOut) {
        let is_last = rows.len() < limit;
        let grains = self.wake_inboxes(rows, now, out);
        if is_last {
            return self.end_lap();
        }
        let mut limit = if grains == 0 { FIRST_INBOX_PAGE } else { (2 * grains).min(PAGE) };
        if self.kinds.visited >= PAGE
            && self.inboxes.as_ref().is_some_and(|cursor| cursor.starts_with(&self.kinds.current))
            && let Some(cursor) = self.inboxes.replace(keys::behind(&self.kinds.current))
        {
            self.kinds.for_next_lap.insert(take(&mut self.kinds.current), cursor);
            self.kinds.visited = 0;
            limit = FIRST_INBOX_PAGE;
        }
        let visited = visited + grains.max(MIN_COST_OF_SCAN);
        if visited < MAX_VISITED {
            self.scan_inboxes(limit, visited, out);
        }
    }

    /// A pass over the slot ends with a lap in which every kind has reached its end.
    fn end_lap(&mut self) {
        self.inboxes = None;
        self.kinds = KindCursors { for_this_lap: take(&mut self.kinds.for_next_lap), ..KindCursors::default() };
        if let Some(tracker) = self.tracker.as_mut().filter(|_| self.kinds.for_this_lap.is_empty()) {
            tracker.end_pass();
        }
    }

    fn appended_scanned(&mut self, rows: &Rows, out: &mut SlotOut) {
        match self.tracker.as_mut().and_then(|tracker| tracker.appended(rows)) {
            None => self.scan_inboxes(FIRST_INBOX_PAGE, 0, out),
            Some(inboxes) if inboxes.is_empty() => {}
            Some(inboxes) => {
                out.effect(Request::Scan(inboxes, 1));
                self.step = SweepStep::KnownInboxes;
            }
        }
    }

    fn known_inboxes_scanned(&mut self, rows: Rows, now: u64, out: &mut SlotOut) {
        if let Some(tracker) = &mut self.tracker {
            tracker.checked(&rows);
        }
        for (key, value) in rows {
            if let Some((grain, _)) = keys::parse(&key) {
                self.wake_inbox(grain, &key, &value, now, out);
            }
        }
    }

    fn overdue_scanned(
        &mut self,
        mut rows: Rows,
        until: u64,
        limit: usize,
        previous: Option<Bytes>,
        out: &mut SlotOut,
    ) {
        let end = keys::due_until(self.slot, until).end;
        if let Some(tracker) = &mut self.tracker
            && previous.is_none()
        {
            tracker.found_due(&rows, until);
        }

        let is_pending = rows.extract_if(.., |(key, _)| Some(&*key) == previous.as_ref()).next().is_some();
        // Shrinking slowly keeps wakes queued between two ticks.
        let page = if previous.is_some() && !is_pending { self.overdue_page * 2 } else { self.overdue_page * 7 / 8 };
        self.overdue_page = page.clamp(PAGE, MAX_OVERDUE_PAGE);

        self.overdue = rows.get(limit - 1).map(|(key, _)| key.clone());
        self.seen = self.seen.clone().max(self.overdue.as_deref().map_or_else(|| end.clone(), behind_due_rows));
        self.wake_due(rows, out);
        self.scan_new(end, 0, out);
    }

    fn scan_inboxes(&mut self, limit: usize, visited: usize, out: &mut SlotOut) {
        let Range { start, end } = Table::Inbox.of_slot(self.slot);
        if let Some(tracker) = &mut self.tracker
            && self.inboxes.is_none()
            && self.kinds.for_this_lap.is_empty()
        {
            tracker.begin_pass();
        }
        out.effect(Request::Scan(vec![self.inboxes.clone().unwrap_or(start)..end], limit));
        self.step = SweepStep::Inboxes { limit, visited };
    }

    fn scan_overdue(&mut self, now: u64, out: &mut SlotOut) {
        let Range { mut start, end } = keys::due_until(self.slot, now);
        // The clock may have been set back.
        self.seen = self.seen.clone().min(end.clone());
        if let Some(tracker) = self.tracker.as_ref().filter(|tracker| tracker.due_from > 0) {
            start = keys::due(&start, tracker.due_from.min(now));
        }
        let previous = self.overdue.take().filter(|last| behind_due_rows(last) < end);
        let (ranges, limit) = match &previous {
            // The last row of the previous page shows whether the grains keep up.
            Some(last) => (vec![keys::only(last.clone()), behind_due_rows(last)..end], self.overdue_page - 1),
            None => (vec![start..end], self.overdue_page),
        };
        self.step = SweepStep::Overdue { until: now, limit, previous };
        out.effect(Request::Scan(ranges, limit));
    }

    fn scan_new(&mut self, end: Bytes, pages: usize, out: &mut SlotOut) {
        if self.seen < end && pages < MAX_NEW_PAGES {
            out.effect(Request::Scan(vec![self.seen.clone()..end.clone()], NEW_PAGE));
            self.step = SweepStep::New { end, pages };
        } else if !self.orphans.is_empty() {
            out.effect(Request::Commit(Write::of_rows(take(&mut self.orphans))));
        }
    }

    /// Checks the first call of each inbox. Returns the number of inboxes.
    fn wake_inboxes(&mut self, rows: Rows, now: u64, out: &mut SlotOut) -> usize {
        let mut grains = 0;
        for (key, value) in rows {
            if self.inboxes.as_ref().is_some_and(|cursor| key < cursor) {
                continue;
            }
            // Use the key, so that a corrupt value hides no other row. Markers are empty.
            let Some((grain, rest)) = keys::parse(&key).filter(|_| !value.is_empty()) else {
                self.inboxes = Some(keys::after(&key));
                continue;
            };
            let kind = keys::kind_prefix(&key, &grain);
            if kind != self.kinds.current {
                let cursor = self.kinds.for_this_lap.remove(&kind);
                self.kinds.current = kind;
                self.kinds.visited = 0;
                if let Some(cursor) = cursor.filter(|cursor| key < cursor) {
                    self.inboxes = Some(cursor);
                    continue;
                }
            }
            self.inboxes = key.get(..key.len() - rest.len()).map(keys::behind);
            self.kinds.visited += 1;
            grains += 1;
            if let Some(tracker) = &mut self.tracker {
                tracker.found(&key);
            }
            self.wake_inbox(grain, &key, &value, now, out);
        }
        grains
    }

    /// Wakes a grain, unless another grain has just sent the first call of its inbox.
    fn wake_inbox(&mut self, grain: ClusterIdentity, key: &[u8], value: &Bytes, now: u64, out: &mut SlotOut) {
        let call = StoredCall::decode(value.clone()).unwrap_or_default();
        let since = Some(call.waits_since()).filter(|since| *since > 0);
        self.oldest = self.oldest.into_iter().chain(since).min();
        // A time in the future comes from a clock that is ahead, and delays nothing.
        let is_recent = since.is_some_and(|since| since <= now && wall_time::between(since, now) < WAKE_TIMEOUT);
        if !is_recent || call.sender.is_none() {
            let number = keys::parse_inbox(key).map_or(0, |(_, number)| number);
            out.effect(Request::Wake(grain, Due { number, ..Due::default() }));
        }
    }

    fn wake_due(&mut self, rows: Rows, out: &mut SlotOut) {
        let mut grains: BTreeMap<Bytes, (ClusterIdentity, Due)> = BTreeMap::new();
        for (key, _) in rows {
            let parsed = keys::parse_due(&key).and_then(|(time, scheduled)| {
                let (grain, id) = keys::parse(&scheduled)?;
                let prefix = scheduled.slice(..scheduled.len() - id.len());
                let id = scheduled.slice_ref(id);
                Some((prefix, grain, DueCall { time, id }))
            });
            let Some((prefix, grain, call)) = parsed else {
                if !self.orphans.iter().any(|(other, _)| *other == key) {
                    self.orphans.push((key, RowChange::Clear));
                }
                continue;
            };
            // The upkeep reports the age of these rows, because only the call itself records when it was sent.
            let (_, due) = grains.entry(prefix).or_insert_with(|| (grain, Due::default()));
            due.calls.push(call);
        }
        for (grain, due) in grains.into_values() {
            out.effect(Request::Wake(grain, due));
        }
    }
}

/// The first key after the `D` rows that have the time and the grain of this one. The grain lists the others itself.
fn behind_due_rows(key: &[u8]) -> Bytes {
    let prefix = key.get(..key.len().saturating_sub(16)).filter(|prefix| prefix.ends_with(&[0]));
    prefix.map_or_else(|| keys::after(key), keys::behind)
}
