//! Background maintenance: periodic passes over the rows of a slot, for work that needs no activation.
//!
//! A long pass checkpoints its cursor in a record, so that the next owner of the slot can continue it. Each commit is
//! conditional on the version of that record, which fences a former owner and its late commits.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec;
use alloc::vec::Vec;
use core::mem::{replace, take};
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, StableHasher};
use prost::Message;

use super::expiry::{Expiry, answered};
use super::sweeper::{Request, Response, SlotOut};
use super::tracker;
use crate::transaction::changes::{Changes, DurableCallStatus, Entry, Row, due_row};
use crate::transaction::inspection::Summary;
use crate::transaction::outcome::CallEvent;
use crate::transaction::retry;
use crate::transaction::stored::commit::{NewState, Record, RowChange, Rows, StateChange, Write};
use crate::transaction::stored::format::encoded;
use crate::transaction::stored::keys::{self, Table};
use crate::wall_time;

const PAGE: usize = 500;

/// A pass that has taken less than this is cheap to repeat, and stores its cursor only together with other changes.
const LONG_PASS: Duration = Duration::from_secs(5);

/// How often a backend without an index is asked again, because an operator may create it.
const INDEX_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The bounds of the time between the starts of two passes, unless the backend has an old snapshot.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// A maintenance job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// Removes expired answers. If the backend has no index of their times, reads them all, at least every 30 minutes.
    Answers {
        /// How long an answer is kept.
        retention: Duration,
    },
    /// Every 10 s, a page in each tick: counts the calls, sends the fallbacks of those that have waited for a day,
    /// removes orphaned markers, and restores missing `D` rows. Much less often while the backend has an old snapshot.
    Calls(Table),
}

/// The durable calls of a table in a slot, by status.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[allow(missing_docs)] // as in `DurableCallStatus`
pub struct Census {
    #[prost(uint64, tag = "1")]
    pub waiting: u64,
    #[prost(uint64, tag = "2")]
    pub failing: u64,
    #[prost(uint64, tag = "3")]
    pub scheduled: u64,
    #[prost(uint64, tag = "4")]
    pub refused: u64,
    /// The time since which the oldest waiting or failing call has been waiting.
    #[prost(uint64, optional, tag = "5")]
    pub oldest: Option<u64>,
}

/// Runs the passes of one maintenance job over one slot.
#[derive(Debug)]
#[doc(alias = "maintenance")]
pub struct Upkeep {
    job: Job,
    slot: u8,
    random: u64,
    /// The version of the record, if it exists. The outer `None` means that it has to be loaded.
    version: Option<Option<u64>>,
    /// The record has a cursor, which has to be removed at the end of the pass.
    has_stored_cursor: bool,
    progress: Checkpoint,
    step: UpkeepStep,
    expiry: Expiry,
    /// When the backend was last found to have no index of the answers.
    index_missed_at: Option<u64>,
    /// Since when the backend has had an old snapshot.
    snapshot: Option<u64>,
    summaries: Summaries,
}

/// Summaries contain names and errors, which must not outlive their grain, so they are not stored.
#[derive(Debug, Default)]
struct Summaries {
    /// That of the current pass, as far as this member has read it.
    counting: Summary,
    /// This member has read the current pass from its start.
    is_from_start: bool,
    /// That of the last pass that this member has read entirely, and the time at which it ended.
    counted: Summary,
    counted_at: Option<u64>,
    /// When this member took over the slot.
    first_tick: Option<u64>,
}

/// The data of the record.
#[derive(Clone, PartialEq, Eq, Message)]
struct Checkpoint {
    /// Empty between passes.
    #[prost(bytes = "bytes", tag = "1")]
    cursor: Bytes,
    #[prost(uint64, tag = "2")]
    started: u64,
    /// The start of the previous pass. Only calls that had expired by then get their fallback, so that grains can
    /// recover after an outage.
    #[prost(uint64, tag = "3")]
    previous: u64,
    #[prost(message, required, tag = "4")]
    counting: Census,
    #[prost(message, required, tag = "5")]
    counted: Census,
}

#[derive(Debug)]
enum UpkeepStep {
    Idle,
    Loading,
    Scanning,
    /// Reads the index of the answers.
    Expiring,
    /// Reads the `D` rows of overdue calls.
    Checking(Box<Page>),
    /// Reads those calls again whose `D` row is missing, since they may have run meanwhile.
    Confirming(Box<Page>),
    Committing(Box<Page>, u64),
}

/// The result of processing a page.
#[derive(Debug, Default)]
struct Page {
    progress: Checkpoint,
    /// The summary of the pass, including this page.
    summary: Summary,
    is_full: bool,
    /// For a page of the index, where the next one begins.
    expired_until: Option<u64>,
    overdue: Vec<Entry>,
    changes: Changes,
    events: Vec<CallEvent>,
}

impl Job {
    /// Each table of calls has its own passes, so that a backlog does not delay the count of the dead letters.
    pub const CALLS: [Self; 3] =
        [Self::Calls(Table::Inbox), Self::Calls(Table::DeadLetters), Self::Calls(Table::Schedule)];

    const fn table(self) -> Table {
        match self {
            Self::Answers { .. } => Table::Answers,
            Self::Calls(table) => table,
        }
    }

    fn interval(self) -> Duration {
        match self {
            Self::Answers { retention } => wall_time::truncate(retention).clamp(MIN_INTERVAL, MAX_INTERVAL),
            Self::Calls(_) => MIN_INTERVAL,
        }
    }
}

impl Upkeep {
    /// The versions of its record are derived from `random`.
    #[must_use]
    pub fn new(job: Job, slot: u8, random: u64) -> Self {
        Self {
            job,
            slot,
            random,
            version: None,
            has_stored_cursor: false,
            progress: Checkpoint::default(),
            step: UpkeepStep::Idle,
            expiry: Expiry::default(),
            index_missed_at: None,
            snapshot: None,
            summaries: Summaries::default(),
        }
    }

    /// The counts of the last pass, or those of the current pass where they are higher.
    #[must_use]
    pub fn census(&self) -> Census {
        let Checkpoint { counting, counted, .. } = &self.progress;
        Census {
            waiting: counted.waiting.max(counting.waiting),
            failing: counted.failing.max(counting.failing),
            scheduled: counted.scheduled.max(counting.scheduled),
            refused: counted.refused.max(counting.refused),
            // With an old snapshot the last pass may be long ago, and its calls would seem to be still waiting.
            oldest: counted.oldest.filter(|_| self.snapshot.is_none()).into_iter().chain(counting.oldest).min(),
        }
    }

    /// Like the [census](Self::census), in more detail. The time is the end of the last pass, if there was one.
    #[must_use]
    pub fn summary(&self) -> (Summary, Option<u64>) {
        (self.summaries.counted.updated_by(&self.summaries.counting), self.summaries.counted_at)
    }

    /// The time since which no pass has ended, which makes a first pass that never ends noticeable too.
    #[must_use]
    pub fn uncounted_since(&self) -> Option<u64> {
        self.summaries.counted_at.or(self.summaries.first_tick)
    }

    /// Processes one input.
    pub fn handle(&mut self, now: u64, response: Response, out: &mut SlotOut) {
        if let Response::Tick(horizon) = response {
            self.snapshot = horizon.map(|_| self.snapshot.unwrap_or(now));
            self.summaries.first_tick.get_or_insert(now);
        }
        match (response, replace(&mut self.step, UpkeepStep::Idle)) {
            (Response::Tick(_), _) if self.version.is_none() => {
                out.effect(Request::Load(self.record()));
                self.step = UpkeepStep::Loading;
            }
            (Response::Tick(_), _) => self.begin(now, out),
            (Response::NoIndex, _) => {
                self.index_missed_at = Some(now);
                self.scan(now, out);
            }
            (Response::Loaded(record), UpkeepStep::Loading) => {
                self.restore(record);
                self.begin(now, out);
            }
            (Response::Scanned(rows), UpkeepStep::Expiring) => self.remove_expired(rows, now, out),
            (Response::Scanned(rows), UpkeepStep::Scanning) => self.page_scanned(rows, now, out),
            (Response::Scanned(rows), UpkeepStep::Checking(page)) => self.check_due_rows(page, rows, now, out),
            (Response::Scanned(rows), UpkeepStep::Confirming(page)) => self.repair_due_rows(page, rows, now, out),
            (Response::Committed, UpkeepStep::Committing(page, version)) => self.committed(*page, version, now, out),
            (_, UpkeepStep::Committing(..)) => self.version = None,
            (Response::Scanned(_) | Response::Loaded(_) | Response::Committed | Response::Failed, _) => {}
        }
    }

    /// Continues from the stored checkpoint.
    fn restore(&mut self, record: Option<Record>) {
        self.version = Some(record.as_ref().map(|record| record.version));
        let stored = record.and_then(|record| Checkpoint::decode(record.data).ok()).unwrap_or_default();
        self.has_stored_cursor = !stored.cursor.is_empty();
        // After a failed commit, this member's progress may be newer than the rarely written record.
        if self.has_stored_cursor || stored.started >= self.progress.started {
            if stored != self.progress {
                self.summaries.counting = Summary::default();
                self.summaries.is_from_start = false;
            }
            self.progress = stored;
        }
    }

    /// Handles a page of the index of the answers.
    fn remove_expired(&mut self, rows: Rows, now: u64, out: &mut SlotOut) {
        let progress = Checkpoint { cursor: Bytes::new(), ..self.progress.clone() };
        let mut page = Page::new(progress);
        page.expired_until = Some(self.expiry.next(&rows, rows.len() >= PAGE));
        page.add(self.job, rows, now);
        self.commit(page, now, out);
    }

    fn page_scanned(&mut self, rows: Rows, now: u64, out: &mut SlotOut) {
        let page = self.read(rows, now);
        let ranges = page.overdue.iter().map(|entry| keys::only(keys::due(&entry.key, entry.call.next)));
        self.continue_with(ranges.collect(), page, UpkeepStep::Checking, now, out);
    }

    /// Handles the `D` rows of the overdue calls, and reads the calls again that have none.
    fn check_due_rows(&mut self, mut page: Box<Page>, rows: Rows, now: u64, out: &mut SlotOut) {
        let due = BTreeMap::from_iter(rows);
        for entry in take(&mut page.overdue) {
            if due.contains_key(&keys::due(&entry.key, entry.call.next)) {
                page.expire(&entry, now);
            } else {
                page.overdue.push(entry);
            }
        }
        let ranges = page.overdue.iter().map(|entry| keys::only(entry.key.clone()));
        self.continue_with(ranges.collect(), page, UpkeepStep::Confirming, now, out);
    }

    /// Restores the missing `D` rows of the calls that have not changed.
    fn repair_due_rows(&mut self, mut page: Box<Page>, rows: Rows, now: u64, out: &mut SlotOut) {
        for Entry { key, call, .. } in Entry::all(rows) {
            if page.overdue.iter().any(|before| before.key == key && before.call == call) {
                page.changes.put(keys::due(&key, call.next), due_row(&call));
            }
        }
        self.commit(page, now, out);
    }

    fn committed(&mut self, mut page: Page, version: u64, now: u64, out: &mut SlotOut) {
        self.version = Some(Some(version));
        self.has_stored_cursor = !page.progress.cursor.is_empty();
        for (grain, due) in page.changes.wakes(&[]) {
            out.effect(Request::Wake(grain, due));
        }
        for event in take(&mut page.events) {
            out.event(event);
        }
        self.finish(page, now, out);
    }

    fn record(&self) -> ClusterIdentity {
        let job = match self.job {
            Job::Answers { .. } => "answers",
            Job::Calls(Table::DeadLetters) => "dead-letters",
            Job::Calls(Table::Schedule) => "schedule",
            Job::Calls(_) => "calls",
        };
        ClusterIdentity::new("gristmill", format!("upkeep/{job}/{}", self.slot))
    }

    fn begin(&mut self, now: u64, out: &mut SlotOut) {
        let Job::Answers { retention } = self.job else {
            self.scan(now, out);
            return;
        };
        if self.index_missed_at.is_some_and(|time| wall_time::distance(time, now) < INDEX_CHECK_INTERVAL) {
            self.scan(now, out);
        } else if let Some(scan) = self.expiry.scan(self.slot, retention, now, PAGE) {
            out.effect(Request::ScanIndex(scan));
            self.step = UpkeepStep::Expiring;
        }
    }

    fn scan(&mut self, now: u64, out: &mut SlotOut) {
        let table = self.job.table();
        // Between passes, or the cursor is of an older version, whose pass over the inbox went on to the other tables.
        if !table.has(&self.progress.cursor) {
            let Checkpoint { started, counted, .. } = self.progress;
            // An old snapshot keeps the rows of handled calls, which makes a pass expensive. Dead letters are few.
            let snapshot = self.snapshot.filter(|_| table != Table::DeadLetters);
            let deferred = snapshot.map_or(Duration::ZERO, |since| tracker::pass_interval(since, started));
            if wall_time::distance(started, now) < self.job.interval().max(deferred) {
                return;
            }
            self.progress = Checkpoint {
                cursor: table.of_slot(self.slot).start,
                started: now,
                previous: started.min(now),
                counting: Census::default(),
                counted,
            };
            self.summaries.is_from_start = true;
        }
        out.effect(Request::Scan(vec![self.progress.cursor.clone()..table.of_slot(self.slot).end], PAGE));
        self.step = UpkeepStep::Scanning;
    }

    fn read(&self, mut rows: Rows, now: u64) -> Box<Page> {
        let mut progress = self.progress.clone();
        let is_full = rows.len() >= PAGE;
        // The marker of the last call may be on the next page.
        rows.pop_if(|(_, value)| is_full && !value.is_empty());
        progress.cursor = rows.last().filter(|_| is_full).map(|(last, _)| keys::after(last)).unwrap_or_default();

        let mut page = Page::new(progress);
        page.is_full = is_full;
        page.summary = self.summaries.counting.clone();
        page.add(self.job, rows, now);
        if page.progress.cursor.is_empty() {
            page.progress.counted = take(&mut page.progress.counting);
        }
        page
    }

    fn continue_with(
        &mut self,
        ranges: Vec<core::ops::Range<Bytes>>,
        page: Box<Page>,
        step: fn(Box<Page>) -> UpkeepStep,
        now: u64,
        out: &mut SlotOut,
    ) {
        if ranges.is_empty() {
            return self.commit(page, now, out);
        }
        out.effect(Request::Scan(ranges, 1));
        self.step = step(page);
    }

    fn commit(&mut self, page: Box<Page>, now: u64, out: &mut SlotOut) {
        let is_long = page.is_full && wall_time::distance(page.progress.started, now) >= LONG_PASS;
        let removes_cursor = self.has_stored_cursor && page.progress.cursor.is_empty();
        if page.changes.is_empty() && !is_long && !removes_cursor {
            self.finish(*page, now, out);
            return;
        }

        self.random = self.random.wrapping_add(1);
        let version = StableHasher::mix(self.random) >> 1;
        let new = NewState::Record(Record { version, schema: 1, data: encoded(&page.progress) });
        let state = Some(StateChange { grain: self.record(), old: self.version.flatten(), new });
        out.effect(Request::Commit(Write { state, ..Write::of_rows(page.changes.to_rows()) }));
        self.step = UpkeepStep::Committing(page, version);
    }

    fn finish(&mut self, page: Page, now: u64, out: &mut SlotOut) {
        self.progress = page.progress;
        self.summaries.counting = page.summary;
        if self.progress.cursor.is_empty() {
            self.summaries.end_pass(now);
        }
        // Answers have to be removed as fast as they are added.
        if let Some(time) = page.expired_until {
            self.expiry.from = time;
            self.begin(now, out);
        } else if !self.progress.cursor.is_empty() && matches!(self.job, Job::Answers { .. }) {
            self.scan(now, out);
        }
    }
}

impl Summaries {
    fn end_pass(&mut self, now: u64) {
        let summary = take(&mut self.counting);
        if take(&mut self.is_from_start) {
            self.counted = summary.following(&self.counted);
            self.counted_at = Some(now);
        }
    }
}

impl Page {
    fn new(progress: Checkpoint) -> Box<Self> {
        Box::new(Self { progress, ..Self::default() })
    }

    fn add(&mut self, job: Job, rows: Rows, now: u64) {
        match job {
            Job::Calls(_) => {
                for row in Row::all(rows) {
                    self.inspect(row, now);
                }
            }
            Job::Answers { retention } => {
                for (key, value) in rows {
                    if answered(&value).is_some_and(|time| wall_time::between(time, now) > retention) {
                        self.changes.put(key, RowChange::Clear);
                    }
                }
            }
        }
    }

    fn inspect(&mut self, row: Row, now: u64) {
        match row {
            Row::Call(entry) => self.inspect_call(entry, now),
            Row::Orphan(key) => self.changes.put(key, RowChange::Clear),
            Row::Malformed { key, value, grain } => {
                let call = self.changes.quarantine(key, value, &grain, now);
                self.events.push(CallEvent::quarantined(call));
            }
        }
    }

    fn inspect_call(&mut self, entry: Entry, now: u64) {
        self.summary.add(&entry, now);
        let census = &mut self.progress.counting;
        let status = entry.status(now);
        let count = match status {
            DurableCallStatus::Waiting => &mut census.waiting,
            DurableCallStatus::Failing => &mut census.failing,
            DurableCallStatus::Scheduled => &mut census.scheduled,
            DurableCallStatus::Refused => &mut census.refused,
        };
        *count = count.saturating_add(1);
        if matches!(status, DurableCallStatus::Scheduled | DurableCallStatus::Refused) {
            return;
        }

        census.oldest = census.oldest.into_iter().chain([entry.call.waits_since()]).min();
        let previous = self.progress.previous;
        if !entry.is_scheduled() {
            self.expire(&entry, now);
        } else if entry.call.next < previous || retry::is_expired(&entry.call, previous) {
            self.overdue.push(entry);
        }
    }

    /// Sends the fallback of a call that has waited for too long.
    fn expire(&mut self, entry: &Entry, now: u64) {
        if retry::is_expired(&entry.call, self.progress.previous) {
            self.events.push(retry::reject(&mut self.changes, entry, "it was not handled within a day".into(), now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transaction::StoredCall;

    #[test]
    fn damaged_count_in_a_checkpoint_does_not_overflow() {
        let grain = ClusterIdentity::new("account", "alice");
        let key = Table::Inbox.key(&grain, &[&[0; 8]]);
        let call = StoredCall::new(&grain, "pay", Bytes::new(), 1);
        let counting = Census { waiting: u64::MAX, ..Census::default() };
        let data = encoded(&Checkpoint { cursor: key.clone(), counting, ..Checkpoint::default() });

        let mut upkeep = Upkeep::new(Job::Calls(Table::Inbox), keys::slot(&grain), 1);
        for response in [
            Response::Tick(None),
            Response::Loaded(Some(Record { version: 1, schema: 1, data })),
            Response::Scanned(vec![(key, encoded(&call))]),
            Response::Committed,
        ] {
            upkeep.handle(1, response, &mut SlotOut::new());
        }
        assert_eq!(upkeep.census().waiting, u64::MAX);
    }
}
