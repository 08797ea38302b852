//! Durable calls as read from storage, and the row changes that send, move and remove them.
//!
//! A change that depends on a read must fail if the call was modified since. A storage backend can only check that a
//! key exists, so each change of a call removes a key: the call's own key in an inbox, or its `D` key in the schedule.
//! A rewritten call moves to a new such key. A turn that cancels or replaces a scheduled call does so unconditionally,
//! and is fenced only by the version of the grain's record.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry as MapEntry;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter::repeat;
use core::mem::take;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;

use super::stored::commit::{Appended, RowChange, Rows, put_row};
use super::stored::format::{Due, MAX_STEPS, StoredCall, encoded};
use super::stored::keys::{self, Table};
use super::stored::schema::ChildOutcome;
use super::stored::subscription::{self, DeferredMessage, SubscriberKeys};
use crate::wall_time;
use crate::work::poison::MAX_DEATHS;

/// A wake carries no larger call, so that it is never too large to send.
const MAX_CARRIED_BYTES: usize = 8 * 1024;

/// How long the wake-up of jobs stays on standby. Such a call is due this long after its `next` time.
/// That marks the stored call, so this value must not change.
pub(super) const STANDBY: Duration = Duration::from_secs(60 * 60);

/// A call in an inbox, in a schedule or among the dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key of its row.
    pub key: Bytes,
    /// The value of its row.
    pub call: StoredCall,
    /// The call is followed by an attempt marker that version 0.1.1 wrote.
    pub(super) has_marker: bool,
}

/// The status of a durable call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DurableCallStatus {
    /// The call is ready to run.
    Waiting,
    /// Its method failed, or a process crashed while running it. It will be retried.
    Failing,
    /// The call is not due yet.
    Scheduled,
    /// A dead letter: its grain rejected it. It is kept until it is retried or removed.
    #[doc(alias = "dead letter")]
    Refused,
}

/// A row of an inbox, a schedule or the dead letters.
#[expect(clippy::large_enum_variant, reason = "nearly all rows are calls")]
pub(super) enum Row {
    Call(Entry),
    /// An attempt marker without its call, or a row that belongs to no grain.
    Orphan(Bytes),
    /// A value that does not decode as a call, with the grain from its key.
    Malformed {
        key: Bytes,
        value: Bytes,
        grain: ClusterIdentity,
    },
}

/// Row changes that are stored together.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub(super) rows: BTreeMap<Bytes, RowChange>,
    /// In order.
    appended: Vec<InboxCall>,
    /// Keyed by `S` key.
    pub(super) schedule: BTreeMap<Bytes, ScheduleChange>,
    /// The size of the keys and values.
    pub(super) bytes: usize,
}

/// A call to append to an inbox.
#[derive(Debug)]
struct InboxCall {
    /// The key prefix of the inbox.
    inbox: Bytes,
    value: Bytes,
}

#[derive(Debug)]
pub(super) struct ScheduleChange {
    pub(super) stored: Stored,
    pub(super) new: Option<StoredCall>,
    /// The method or the name of the call, if it is cancelled and nothing else happens to it.
    pub(super) cancels: Option<String>,
    /// The calls that were scheduled under its key, and that a later one has replaced.
    pub(super) replaced: Vec<StoredCall>,
}

/// The stored content of an `S` key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stored {
    /// Must be read before the commit, to find its `D` row.
    Unknown,
    /// A call with this time, or none. It is overwritten unconditionally.
    Read(Option<u64>),
    /// A call with this time, on which the commit depends.
    Taken(u64),
}

impl Entry {
    /// The calls among scanned rows.
    pub fn all(rows: Rows) -> impl Iterator<Item = Self> {
        Row::all(rows).filter_map(|row| if let Row::Call(entry) = row { Some(entry) } else { None })
    }

    /// The status of the call at time `now`.
    #[must_use]
    pub fn status(&self, now: u64) -> DurableCallStatus {
        if Table::DeadLetters.has(&self.key) {
            DurableCallStatus::Refused
        } else if self.call.failures > 0 || self.call.deaths > 0 {
            DurableCallStatus::Failing
        } else if self.is_scheduled() && self.expected_at() > now {
            DurableCallStatus::Scheduled
        } else {
            DurableCallStatus::Waiting
        }
    }

    /// The time after which a scheduled call is late.
    pub(crate) fn expected_at(&self) -> u64 {
        let is_on_standby = self.is_wake_up() && self.call.due == wall_time::after(self.call.next, STANDBY);
        if is_on_standby { self.call.due } else { self.call.next }
    }

    /// The grain that stores the call: its target, or its sender while it is scheduled.
    #[must_use]
    pub fn holder(&self) -> Option<ClusterIdentity> {
        Some(keys::parse(&self.key)?.0)
    }

    /// The time for which the call is scheduled, or the time of its next retry.
    #[must_use]
    pub fn next_attempt(&self) -> Option<u64> {
        let next = if self.is_scheduled() { self.call.next } else { 0 };
        Some(next.max(self.call.paused_until)).filter(|next| *next > 0)
    }

    /// The number of attempts that failed, crashed their process, or rejected the call.
    #[must_use]
    pub const fn attempts(&self) -> u32 {
        let was_rejected = self.call.refused > 0 && self.call.deaths < MAX_DEATHS;
        self.call.failures.saturating_add(self.call.deaths).saturating_add(was_rejected as u32)
    }

    /// The error of the last attempt.
    #[must_use]
    pub fn last_error(&self) -> Option<&str> {
        [&self.call.refusal, &self.call.last_error].into_iter().map(String::as_str).find(|error| !error.is_empty())
    }

    /// The changes for an operator's command to discard the call.
    #[must_use]
    pub fn discard(&self, now: u64) -> Vec<(Bytes, RowChange)> {
        let mut changes = Changes::default();
        changes.finish(self);
        if let Some(message) = DeferredMessage::of(&self.call) {
            let grain = self.call.target();
            changes
                .put(SubscriberKeys::new(&grain, &message.topic).skipped(), subscription::set_number(message.number));
            changes.send(&subscription::resumption(grain, &message, 0, now));
        }
        if let Some(answer) = self.call.answer(ChildOutcome::default(), now) {
            changes.send(&answer);
        }
        let steps = self.call.job.as_ref().map_or(0, |job| job.steps);
        // A damaged row may claim billions of steps.
        for index in 0..steps.min(MAX_STEPS) {
            changes.put(keys::step(&self.call.target(), &self.call.id, index), RowChange::Clear);
        }
        changes.take_rows()
    }

    /// The changes for an operator's command to run the call now. A dead letter restarts at the end of its inbox.
    #[must_use]
    pub fn retry(&self, now: u64) -> Vec<(Bytes, RowChange)> {
        let mut changes = Changes::default();
        let call = self.call.clone();
        if Table::DeadLetters.has(&self.key) {
            let StoredCall { kind, name, method, message, id, traceparent, trace, sender, metadata, job, .. } = call;
            let call = StoredCall { kind, name, method, message, id, sender, metadata, job, ..StoredCall::default() };
            changes.remove(self);
            let StoredCall { due, job_depth, .. } = self.call;
            changes.send(&StoredCall { sent: now, traceparent, trace, due, job_depth, ..call });
        } else if call.paused_until > 0 {
            changes.rewrite(self, StoredCall { paused_until: 0, ..call });
        } else if self.is_scheduled() && call.next > now {
            changes.remove(self);
            changes.schedule(self.key.clone(), Stored::Read(None), StoredCall { next: now, ..call });
        }
        changes.take_rows()
    }

    pub(super) fn is_scheduled(&self) -> bool {
        Table::Schedule.has(&self.key)
    }
}

impl Row {
    pub(super) fn all(rows: Rows) -> impl Iterator<Item = Self> {
        let mut rows = rows.into_iter().peekable();
        core::iter::from_fn(move || {
            let (key, value) = rows.next()?;
            if value.is_empty() {
                return Some(Self::Orphan(key));
            }
            let has_marker = rows.next_if(|(next, value)| value.is_empty() && *next == keys::marker(&key)).is_some();
            let is_valid = |call: &StoredCall| call.id.len() == 16 && !call.kind.is_empty() && !call.name.is_empty();
            Some(match StoredCall::decode(value.clone()).ok().filter(is_valid) {
                Some(call) => Self::Call(Entry { key, call, has_marker }),
                None => match keys::parse(&key) {
                    Some((grain, _)) => Self::Malformed { key, value, grain },
                    None => Self::Orphan(key),
                },
            })
        })
    }
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of rows and scheduled calls.
    pub(super) fn len(&self) -> usize {
        self.rows.len() + self.appended.len() + self.schedule.len()
    }

    pub(super) fn put(&mut self, key: Bytes, change: RowChange) {
        self.bytes += key.len() + change.value_len();
        put_row(&mut self.rows, key, change);
    }

    /// Appends a call to the inbox of its target.
    pub(super) fn send(&mut self, call: &StoredCall) {
        let inbox = Table::Inbox.key(&call.target(), &[]);
        let value = encoded(call);
        self.bytes += inbox.len() + value.len();
        self.appended.push(InboxCall { inbox, value });
    }

    /// Puts a call into a schedule, at its time `next`.
    pub(super) fn schedule(&mut self, key: Bytes, stored: Stored, call: StoredCall) {
        self.bytes += 2 * key.len() + call.encoded_len();
        self.change_schedule(key, ScheduleChange { stored, new: Some(call), cancels: None, replaced: Vec::new() });
    }

    pub(super) fn cancel(&mut self, key: Bytes, what: Option<String>) {
        self.bytes += key.len();
        self.change_schedule(
            key,
            ScheduleChange { stored: Stored::Unknown, new: None, cancels: what, replaced: Vec::new() },
        );
    }

    /// Removes a call. The commit fails if its key is gone.
    pub(super) fn remove(&mut self, entry: &Entry) {
        if entry.has_marker {
            self.put(keys::marker(&entry.key), RowChange::Clear);
        }
        if entry.is_scheduled() {
            let change = ScheduleChange {
                stored: Stored::Taken(entry.call.next),
                new: None,
                cancels: None,
                replaced: Vec::new(),
            };
            self.change_schedule(entry.key.clone(), change);
        } else {
            self.put(entry.key.clone(), RowChange::Remove);
        }
    }

    /// Removes a call for good, and schedules its successor. A series decides itself when its successor begins.
    pub(super) fn finish(&mut self, entry: &Entry) {
        self.remove(entry);
        if let Some(next) = entry.call.successor.as_ref().and_then(|successor| successor.call.as_ref())
            && entry.is_scheduled()
            && !entry.call.is_series()
        {
            self.schedule(entry.key.clone(), Stored::Read(None), next.clone());
        }
    }

    /// Replaces a call, keeping its position, and returns it as it will be stored.
    pub(super) fn rewrite(&mut self, entry: &Entry, mut call: StoredCall) -> Entry {
        self.remove(entry);
        let key = if entry.is_scheduled() {
            call.next = another_time(entry.call.next);
            self.schedule(entry.key.clone(), Stored::Read(None), call.clone());
            entry.key.clone()
        } else {
            let key = keys::next_revision(&entry.key);
            self.put(key.clone(), RowChange::Set(encoded(&call)));
            key
        };
        Entry { key, call, has_marker: false }
    }

    /// Moves a malformed value to the dead letters, as the message of a call without a method.
    pub(super) fn quarantine(&mut self, key: Bytes, value: Bytes, grain: &ClusterIdentity, now: u64) -> StoredCall {
        let id = u128::from_be_bytes(super::stored::format::hash_128(&[&key]));
        let refusal = format!("the stored row {} is not a call", key.escape_ascii());
        let call = StoredCall { refusal, refused: now, sent: now, ..StoredCall::new(grain, "", value, id) };
        self.put(key, RowChange::Remove);
        self.put(Table::DeadLetters.key(grain, &[&call.id]), RowChange::Set(encoded(&call)));
        call
    }

    /// One wake for each target of the appended calls. `positions` is what their commit has returned.
    pub(super) fn wakes(&self, positions: &[Appended]) -> Vec<(ClusterIdentity, Due)> {
        if self.appended.is_empty() {
            return Vec::new();
        }
        let positions = positions.iter().map(Some).chain(repeat(None));
        let mut calls: Vec<_> = self.appended.iter().zip(positions).collect();
        calls.sort_unstable_by_key(|(call, _)| &call.inbox);
        calls.chunk_by(|(one, _), (other, _)| one.inbox == other.inbox).filter_map(wake_for).collect()
    }

    /// The row changes to commit. No part of the schedule may be [`Stored::Unknown`].
    pub(super) fn to_rows(&self) -> Vec<(Bytes, RowChange)> {
        let mut rows = Cow::Borrowed(&self.rows);
        for (key, change) in &self.schedule {
            change.write(key, rows.to_mut());
        }
        let appended = self.appended.iter().map(|call| (call.inbox.clone(), RowChange::Append(call.value.clone())));
        rows.iter().map(|(key, change)| (key.clone(), change.clone())).chain(appended).collect()
    }

    pub(super) fn take_rows(&mut self) -> Vec<(Bytes, RowChange)> {
        take(self).to_rows()
    }

    /// A later change of the same call keeps the first change's knowledge of the stored row.
    fn change_schedule(&mut self, key: Bytes, change: ScheduleChange) {
        if change.ends_series(self.schedule.get(&key).and_then(|earlier| earlier.new.as_ref())) {
            self.cancel(keys::paired(&key), None);
        }
        match self.schedule.entry(key) {
            MapEntry::Vacant(place) => {
                place.insert(change);
            }
            MapEntry::Occupied(first) => {
                let first = first.into_mut();
                first.replaced.extend(first.new.take().filter(|_| change.stored == Stored::Unknown));
                first.new = change.new;
                first.cancels = first.cancels.take().and(change.cancels);
            }
        }
    }
}

impl ScheduleChange {
    /// Whether a turn cancels a series, or replaces it by a single call. Its pending run is then cancelled too.
    pub(super) fn ends_series(&self, replaced: Option<&StoredCall>) -> bool {
        let is_series = self.new.as_ref().is_some_and(StoredCall::is_series);
        self.stored == Stored::Unknown && replaced.is_some_and(StoredCall::is_series) && !is_series
    }

    /// Rewrites the stored call instead of replacing it. The commit then fails if that call is gone.
    pub(super) fn keep(&mut self, call: StoredCall) {
        self.stored = Stored::Taken(call.next);
        self.new = Some(StoredCall { next: another_time(call.next), ..call });
    }

    fn write(&self, key: &Bytes, rows: &mut BTreeMap<Bytes, RowChange>) {
        let (time, removal) = match self.stored {
            Stored::Taken(time) => (Some(time), RowChange::Remove),
            Stored::Read(time) => (time, RowChange::Clear),
            Stored::Unknown => (None, RowChange::Clear),
        };
        if let Some(time) = time {
            rows.insert(keys::due(key, time), removal.clone());
        }
        let Some(call) = &self.new else {
            rows.insert(key.clone(), removal);
            return;
        };

        // Setting the `D` row that is removed would drop the condition.
        let moved =
            (self.stored == Stored::Taken(call.next)).then(|| StoredCall { next: call.next + 1, ..call.clone() });
        let call = moved.as_ref().unwrap_or(call);
        rows.insert(key.clone(), RowChange::Set(encoded(call)));
        rows.insert(keys::due(key, call.next), due_row(call));
    }
}

/// The wake for the calls that a commit has appended to one inbox. It carries a call that is alone there.
fn wake_for(calls: &[(&InboxCall, Option<&Appended>)]) -> Option<(ClusterIdentity, Due)> {
    let due = match calls {
        [(call, Some(Appended { number, is_first: true }))] if call.value.len() <= MAX_CARRIED_BYTES => {
            Due { number: *number, call: call.value.clone(), ..Due::default() }
        }
        _ => Due::default(),
    };
    let (first, _) = calls.first()?;
    let (target, _) = keys::parse(&first.inbox)?;
    Some((target, due))
}

/// Sets the `D` row of a call.
pub(super) fn due_row(call: &StoredCall) -> RowChange {
    RowChange::Set(encoded(&call.sequence.unwrap_or_default()))
}

/// The new time of a due call that is rewritten: just before the old one, so that it stays first.
const fn another_time(time: u64) -> u64 {
    if time == 0 { 1 } else { time - 1 }
}
