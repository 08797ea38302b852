use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use gristmill_core::transaction::Appended;
use gristmill_messages::ClusterIdentity;

use crate::commit::{Commit, NewState, Order, Record, RowChange, StateChange};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;
use crate::sync::lock;

/// An in-memory storage backend for tests. Clones share their data, which is lost when the process exits.
#[derive(Debug, Clone, Default)]
pub struct MemoryStorage(Arc<Mutex<MemoryData>>);

#[derive(Debug, Default)]
struct MemoryData {
    records: HashMap<ClusterIdentity, Record>,
    /// The reminders by grain and method, each with the time from which it can be leased.
    reminders: HashMap<ClusterIdentity, BTreeMap<String, StoredReminder>>,
    rows: BTreeMap<Bytes, Bytes>,
    /// The sequence number of the last appended row.
    appended: u64,
}

#[derive(Debug)]
struct StoredReminder {
    reminder: Reminder,
    /// The time from which `due_reminders` returns it.
    taken_until: u64,
}

impl MemoryData {
    #[inline(always)]
    fn meets_preconditions(&self, Commit { state, rows, .. }: &Commit) -> bool {
        if let Some(StateChange { grain, old, .. }) = state
            && self.records.get(grain).map(|record| record.version) != *old
        {
            return false;
        }
        rows.iter().all(|(key, change)| match change {
            RowChange::Add(_) => !self.rows.contains_key(key),
            RowChange::Remove => self.rows.contains_key(key),
            RowChange::Append(_) | RowChange::Set(_) | RowChange::Clear => true,
        })
    }

    #[inline(always)]
    fn apply(&mut self, Commit { state, rows, .. }: &Commit) -> Vec<Appended> {
        if let Some(StateChange { grain, new, .. }) = state {
            match new {
                NewState::Record(record) => {
                    self.records.insert(grain.clone(), record.clone());
                }
                NewState::Version(version) => {
                    if let Some(record) = self.records.get_mut(grain) {
                        record.version = *version;
                    }
                }
                NewState::Nothing => {
                    self.records.remove(grain);
                }
            }
        }

        let mut appended = Vec::new();
        for (key, change) in rows {
            match change {
                RowChange::Add(value) | RowChange::Set(value) => {
                    self.rows.insert(key.clone(), value.clone());
                }
                RowChange::Append(value) => {
                    self.appended += 1;
                    let first = self.rows.range(key.clone()..).next().filter(|(first, _)| first.starts_with(key));
                    appended.push(Appended { number: self.appended, is_first: first.is_none() });
                    self.rows.insert([&**key, &self.appended.to_be_bytes()].concat().into(), value.clone());
                }
                RowChange::Remove | RowChange::Clear => {
                    self.rows.remove(key);
                }
            }
        }
        appended
    }
}

impl MemoryStorage {
    /// Creates an empty backend.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl GrainStorage for MemoryStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        Box::pin(async { Ok(lock(&self.0).records.get(grain).cloned()) })
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        Box::pin(async move {
            let data = lock(&self.0);
            let reminders = data.reminders.get(grain).into_iter().flat_map(BTreeMap::values);
            Ok(reminders.map(|stored| stored.reminder.clone()).collect())
        })
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            let mut data = lock(&self.0);
            let stored = data.reminders.get(grain).and_then(|reminders| reminders.get(method));
            if stored.map(|stored| stored.reminder.version) != old {
                return Err(StorageError::StaleWriter);
            }
            let reminders = data.reminders.entry(grain.clone()).or_default();
            match new {
                Some(new) => reminders.insert(method.into(), StoredReminder { taken_until: new.due, reminder: new }),
                None => reminders.remove(method),
            };
            if reminders.is_empty() {
                data.reminders.remove(grain);
            }
            Ok(())
        })
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        Box::pin(async move {
            let mut data = lock(&self.0);
            let all = data.reminders.iter_mut().flat_map(|(grain, own)| own.values_mut().map(move |it| (grain, it)));
            let mut due: Vec<_> = all.filter(|(_, stored)| stored.taken_until <= now).collect();
            due.sort_by_key(|&(grain, ref stored)| (stored.taken_until, &grain.kind, &grain.identity));

            let mut leased = Vec::new();
            for (grain, stored) in due.into_iter().take(limit) {
                stored.taken_until = again;
                leased.push((grain.clone(), stored.reminder.clone()));
            }
            Ok(leased)
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move { self.commit_and_locate(commit).await.map(drop) })
    }

    fn commit_and_locate<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, Vec<Appended>> {
        Box::pin(async move {
            let mut data = lock(&self.0);
            if !data.meets_preconditions(commit) {
                return Err(StorageError::StaleWriter);
            }
            Ok(data.apply(commit))
        })
    }

    fn fingerprint(&self) -> StorageFuture<'_, Option<String>> {
        Box::pin(async { Ok(Some(format!("{:p}", self.0))) })
    }

    fn locks_missing_records(&self) -> bool {
        true
    }

    fn commit_all<'a>(&'a self, commits: &'a [Commit]) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            let mut data = lock(&self.0);
            if !commits.iter().all(|commit| data.meets_preconditions(commit)) {
                return Err(StorageError::StaleWriter);
            }
            for commit in commits {
                data.apply(commit);
            }
            Ok(())
        })
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        Box::pin(async move {
            if keys.is_empty() {
                return Ok(Vec::new()); // `BTreeMap::range` panics if the start is after the end
            }
            let data = lock(&self.0);
            let rows = data.rows.range::<[u8], _>((Bound::Included(keys.start), Bound::Excluded(keys.end)));
            let copy = |(key, value): (&Bytes, &Bytes)| (key.clone(), value.clone());
            Ok(match order {
                Order::Ascending => rows.take(limit).map(copy).collect(),
                Order::Descending => rows.rev().take(limit).map(copy).collect(),
            })
        })
    }

    fn names<'a>(
        &'a self,
        kind: &'a str,
        after: Option<&'a str>,
        order: Order,
        limit: usize,
    ) -> StorageFuture<'a, Vec<String>> {
        Box::pin(async move {
            let compare =
                |one: &str, other: &str| if order == Order::Ascending { one.cmp(other) } else { other.cmp(one) };
            let data = lock(&self.0);
            let names = data.records.keys().filter(|grain| grain.kind == kind).map(|grain| &*grain.identity);
            let mut names: Vec<_> =
                names.filter(|name| after.is_none_or(|after| compare(name, after).is_gt())).collect();
            names.sort_unstable_by(|one, other| compare(one, other));
            Ok(names.into_iter().take(limit).map(String::from).collect())
        })
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        Box::pin(async move {
            let mut data = lock(&self.0);
            data.appended = data.appended.max(at_least);
            Ok(data.appended)
        })
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        Box::pin(async move {
            let data = lock(&self.0);
            let grains = data.records.keys().chain(data.reminders.keys());
            let kinds: BTreeSet<_> = grains.map(|grain| &grain.kind).collect();
            Ok(kinds.into_iter().cloned().collect())
        })
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        Box::pin(async move {
            let data = lock(&self.0);
            let after = after.map(|grain| (&grain.kind, &grain.identity));
            let grains = data.records.keys().chain(data.reminders.keys());
            let grains = grains.map(|grain| (&grain.kind, &grain.identity)).filter(|grain| Some(*grain) > after);
            let sorted: BTreeSet<_> = grains.collect();
            Ok(sorted.into_iter().take(limit).map(|(kind, name)| ClusterIdentity::new(kind, name)).collect())
        })
    }
}
