use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::commit::{Commit, NewState, Order, Record, RowChange, StateChange};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;
use crate::sync::lock;

/// Keeps what is stored as long as the process lives: for tests. A clone has the same content.
#[derive(Debug, Clone, Default)]
pub struct MemoryStorage(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    records: HashMap<ClusterIdentity, Record>,
    /// By grain and method, with the time from which it can be taken.
    reminders: HashMap<(ClusterIdentity, String), (Reminder, u64)>,
    rows: BTreeMap<Bytes, Bytes>,
    /// The number of the last row that was appended.
    appended: u64,
}

impl Content {
    fn allows(&self, Commit { state, rows, .. }: &Commit) -> bool {
        let state = state
            .as_ref()
            .is_none_or(|StateChange { grain, old, .. }| self.records.get(grain).map(|record| record.version) == *old);
        state
            && rows.iter().all(|(key, change)| match change {
                RowChange::Add(_) => !self.rows.contains_key(key),
                RowChange::Remove => self.rows.contains_key(key),
                RowChange::Append(_) | RowChange::Set(_) | RowChange::Clear => true,
            })
    }

    fn apply(&mut self, Commit { state, rows, .. }: &Commit) {
        if let Some(StateChange { grain, new, .. }) = state {
            match new {
                NewState::Record(record) => drop(self.records.insert(grain.clone(), record.clone())),
                NewState::Version(version) => {
                    if let Some(record) = self.records.get_mut(grain) {
                        record.version = *version;
                    }
                }
                NewState::Nothing => drop(self.records.remove(grain)),
            }
        }
        for (key, change) in rows {
            match change {
                RowChange::Add(value) | RowChange::Set(value) => drop(self.rows.insert(key.clone(), value.clone())),
                RowChange::Append(value) => {
                    self.appended += 1;
                    self.rows.insert([&**key, &self.appended.to_be_bytes()].concat().into(), value.clone());
                }
                RowChange::Remove | RowChange::Clear => drop(self.rows.remove(key)),
            }
        }
    }
}

impl MemoryStorage {
    /// An empty one.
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
            let content = lock(&self.0);
            let own = content.reminders.iter().filter(|((other, _), _)| other == grain);
            Ok(own.map(|(_, (reminder, _))| reminder.clone()).collect())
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
            let (reminders, key) = (&mut lock(&self.0).reminders, (grain.clone(), method.to_owned()));
            if reminders.get(&key).map(|(reminder, _)| reminder.version) != old {
                return Err(StorageError::StaleWriter);
            }
            match new {
                Some(new) => reminders.insert(key, (new.clone(), new.due)),
                None => reminders.remove(&key),
            };
            Ok(())
        })
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        Box::pin(async move {
            let mut content = lock(&self.0);
            let mut due: Vec<_> = content.reminders.iter_mut().filter(|(_, (_, from))| *from <= now).collect();
            due.sort_unstable_by_key(|(_, (_, from))| *from);
            let taken = due.into_iter().take(limit).map(|((grain, _), (reminder, from))| {
                *from = again;
                (grain.clone(), reminder.clone())
            });
            Ok(taken.collect())
        })
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            let mut content = lock(&self.0);
            if !content.allows(commit) {
                return Err(StorageError::StaleWriter);
            }
            content.apply(commit);
            Ok(())
        })
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        Box::pin(async move {
            if keys.is_empty() {
                return Ok(Vec::new()); // `BTreeMap::range` panics if the start is behind the end
            }
            let content = lock(&self.0);
            let rows = content.rows.range::<[u8], _>((Bound::Included(keys.start), Bound::Excluded(keys.end)));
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
            let content = lock(&self.0);
            let names = content.records.keys().filter(|grain| grain.kind == kind).map(|grain| &*grain.identity);
            let mut names: Vec<_> =
                names.filter(|name| after.is_none_or(|after| compare(name, after).is_gt())).collect();
            names.sort_unstable_by(|one, other| compare(one, other));
            Ok(names.into_iter().take(limit).map(String::from).collect())
        })
    }

    fn appended(&self, at_least: u64) -> StorageFuture<'_, u64> {
        Box::pin(async move {
            let mut content = lock(&self.0);
            content.appended = content.appended.max(at_least);
            Ok(content.appended)
        })
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        Box::pin(async move {
            let (content, after) = (lock(&self.0), after.map(|grain| (&grain.kind, &grain.identity)));
            let grains = content.records.keys().chain(content.reminders.keys().map(|(grain, _)| grain));
            let grains = grains.map(|grain| (&grain.kind, &grain.identity)).filter(|grain| Some(*grain) > after);
            let sorted: BTreeSet<_> = grains.collect();
            Ok(sorted.into_iter().take(limit).map(|(kind, name)| ClusterIdentity::new(kind, name)).collect())
        })
    }
}
