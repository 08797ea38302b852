//! Delivers the durable calls of an inbox or a schedule to the grain in order, and detects poison messages.
//!
//! Calls are read in pages, and the next page only once the previous one is committed. An activation's first page has
//! one call, and each further page twice as many.
//!
//! A call that may be a [poison message](poison) is marked with the member's id, in a commit just before its turn. It
//! keeps its position until it is rejected. A grain that deactivates normally removes its markers.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::MemberId;

use crate::transaction::batch::pipeline::{Batch, BatchKind, Pipeline};
use crate::transaction::changes::Entry;
use crate::transaction::interface::Environment;
use crate::transaction::retry;
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::subscription::DEFERRED;
use crate::wall_time;
use crate::work::poison::{self, AfterCrash};

/// The maximum number of calls in a page.
pub const MAX_WINDOW: usize = 128;

const DEATH: &str = "its process has ended while it was handled";

#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The number of pages that were read.
    pages: u32,
    /// A call has run without crashing the process.
    pub(crate) has_run: bool,
    ready: VecDeque<Entry>,
    is_running: bool,
    /// The last batch with changes for this page.
    last_batch: u64,
    /// The only call of the page is suspect, and has no marker yet. This is its row with the marker.
    unmarked: Option<Box<StoredCall>>,
    /// The call that has a marker of this activation.
    marked: Option<Box<Entry>>,
}

impl Reader {
    /// The size of the next page.
    pub(crate) fn window(&self) -> usize {
        1 << self.pages.min(MAX_WINDOW.ilog2())
    }

    /// Whether all calls of the page have run and are stored.
    pub(crate) fn is_done<W, S>(&mut self, pipeline: &Pipeline<W, S>) -> bool {
        let is_done = self.ready.is_empty() && !self.is_running && pipeline.is_stored(self.last_batch);
        if is_done {
            self.unmarked = None;
            self.marked = None;
            self.ready = VecDeque::new();
        }
        is_done
    }

    pub(crate) fn has_next(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next call, with the crashes that were found when it was read.
    pub(crate) fn next(&self) -> Option<&StoredCall> {
        self.ready.front().map(|entry| self.unmarked.as_deref().unwrap_or(&entry.call))
    }

    /// Whether the next call has a marker, so that no other may run before it.
    pub(crate) fn is_marked(&self) -> bool {
        self.marked.is_some() && self.has_next()
    }

    /// Begins the next call. None if its marker has to be stored first.
    pub(crate) fn begin<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) -> Option<Entry> {
        let mut entry = self.ready.pop_front()?;
        if let Some(call) = self.unmarked.take() {
            entry = self.batch(pipeline).changes.rewrite(&entry, *call);
            self.marked = Some(Box::new(entry.clone()));
        }

        self.is_running = self.marked.is_none() || pipeline.is_stored(self.last_batch);
        if !self.is_running {
            self.ready.push_front(entry);
            return None;
        }
        Some(entry)
    }

    /// The turn of the running call has ended, and this batch stores the outcome.
    pub(crate) const fn ended(&mut self, batch: u64) {
        self.is_running = false;
        self.has_run = true;
        self.last_batch = batch;
    }

    /// The batch for a change that belongs to this page.
    pub(crate) fn batch<'a, W, S>(&mut self, pipeline: &'a mut Pipeline<W, S>) -> &'a mut Batch<W, S> {
        let batch = pipeline.open(BatchKind::Shared);
        self.last_batch = batch.number;
        batch
    }

    /// Accepts a page, and returns the calls that have to be read again; `None` if they are waiting for a backoff.
    pub(crate) fn admit<W, S>(
        &mut self,
        mut page: Vec<Entry>,
        member: MemberId,
        environment: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) -> Option<Vec<Entry>> {
        self.pages = self.pages.saturating_add(1);
        let is_old = |call: &StoredCall| {
            poison::is_suspect(call.next.max(call.sent), environment.now, environment.last_departure)
        };
        let is_suspect = |(position, Entry { call, has_marker, .. }): (usize, &Entry)| {
            let has_history = *has_marker || call.deaths > 0 || !call.running_on.is_empty();
            // Its topic has deferred it because a delivery got no answer.
            let is_unanswered = call.method == DEFERRED && call.failures == 0;
            call.runs_user_code() && (has_history || is_unanswered || position == 0 && !self.has_run && is_old(call))
        };
        match page.iter().enumerate().position(is_suspect) {
            Some(0) => self.admit_suspect(&page.remove(0), member, environment, pipeline).then_some(page),
            position => {
                let rest = page.split_off(position.unwrap_or(page.len()));
                self.ready.reserve_exact(page.len());
                self.ready.extend(page);
                Some(rest)
            }
        }
    }

    /// Skips a call that a turn has cancelled or rescheduled.
    pub(crate) fn forget(&mut self, key: &Bytes) {
        self.ready.retain(|entry| entry.key != key);
    }

    /// Leaves the rest of the page in the backend, with the running call if there is one.
    pub(crate) fn abandon<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        if (self.is_running || !self.ready.is_empty()) && self.marked.is_some() {
            self.release(pipeline);
        }
        self.ready.clear();
        self.is_running = false;
    }

    /// Removes the marker of a call whose outcome was not stored.
    pub(crate) fn release<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        if let Some(entry) = self.marked.take() {
            let batch = pipeline.open(BatchKind::Release);
            batch.changes.rewrite(&entry, StoredCall { running_on: Bytes::new(), ..entry.call.clone() });
            self.last_batch = batch.number;
        }
    }

    /// Returns false if the call is waiting for a backoff.
    fn admit_suspect<W, S>(
        &mut self,
        entry: &Entry,
        member: MemberId,
        Environment { now, is_alive, .. }: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) -> bool {
        let mut call = entry.call.clone();
        // Ignore a later `paused_until`, which comes from a clock that is ahead.
        if (now + 1..=wall_time::after(now, poison::longest_pause(call.deaths))).contains(&call.paused_until) {
            return false;
        }

        let is_gone = |other| other != member && !is_alive(other);
        if entry.has_marker || MemberId::try_from(&*call.running_on).is_ok_and(is_gone) {
            call.deaths = call.deaths.saturating_add(1);
            call.set_own_error(DEATH);
            match poison::after_crash(&call.id, call.deaths) {
                AfterCrash::Retry => {}
                AfterCrash::Pause(backoff) => {
                    call.paused_until = wall_time::after(now, backoff);
                    call.running_on = Bytes::new();
                    self.batch(pipeline).changes.rewrite(entry, call);
                    return false;
                }
                AfterCrash::Reject => {
                    let entry = Entry { call, ..entry.clone() };
                    let batch = self.batch(pipeline);
                    batch.events.push(retry::reject(&mut batch.changes, &entry, format!("DEADLY: {DEATH}"), now));
                    return true;
                }
            }
        }

        call.paused_until = 0;
        call.running_on = Bytes::copy_from_slice(&member.to_bytes());
        self.unmarked = Some(Box::new(call));
        self.ready.push_back(entry.clone());
        true
    }
}
