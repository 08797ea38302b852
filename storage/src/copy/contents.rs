//! Reads the contents of a backend page by page, and compares them with another backend.

use bytes::Bytes;
use futures_util::future::try_join_all;
use gristmill_core::transaction::keys;
use gristmill_messages::ClusterIdentity;

use super::INDEX_PREFIX;
use crate::commit::Order;
use crate::error::StorageError;
use crate::grain_storage::GrainStorage;
use crate::reminder::Reminder;

/// The number of grains or rows that are read and written concurrently.
const PAGE_SIZE: usize = 200;

/// An upper bound for all row keys.
const MAX_KEY: &[u8] = &[0xff; 4_096];

/// The purpose of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// The state of an application's grain.
    Grain,
    /// The progress of an index build or of maintenance. It is valid only together with all grains and rows.
    Progress,
    /// The backend's identity, ownership or roster. It is not copied.
    Storage,
}

impl RecordKind {
    pub(super) fn of(grain: &ClusterIdentity) -> Self {
        match (grain.kind.as_str(), grain.identity.as_str()) {
            ("gristmill", "members" | "witness" | "storage" | "copy") => Self::Storage,
            ("gristmill", name) if name.starts_with(INDEX_PREFIX) || name.starts_with("upkeep/") => Self::Progress,
            _ => Self::Grain,
        }
    }
}

/// A cursor over the grains in a backend.
pub(super) struct GrainCursor<'a> {
    storage: &'a dyn GrainStorage,
    last: Option<ClusterIdentity>,
    /// The [`RecordKind::Progress`] records skipped so far.
    pub(super) progress: Vec<ClusterIdentity>,
}

impl<'a> GrainCursor<'a> {
    pub(super) const fn of(storage: &'a dyn GrainStorage) -> Self {
        Self { storage, last: None, progress: Vec::new() }
    }

    /// Returns the next page of the application's grains, which may be empty, or `None` at the end.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<ClusterIdentity>>, StorageError> {
        let mut page = self.storage.grains(self.last.as_ref(), PAGE_SIZE).await?;
        let Some(last) = page.last() else { return Ok(None) };
        self.last = Some(last.clone());
        self.progress.extend(page.iter().filter(|grain| RecordKind::of(grain) == RecordKind::Progress).cloned());
        page.retain(|grain| RecordKind::of(grain) == RecordKind::Grain);
        Ok(Some(page))
    }
}

/// Returns the page of rows after `previous`. A backend without transactions has no rows.
pub(super) async fn rows_after(
    storage: &dyn GrainStorage,
    previous: &[(Bytes, Bytes)],
) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
    let start = previous.last().map(|(key, _)| keys::after(key)).unwrap_or_default();
    or_empty(storage.scan(&*start..MAX_KEY, Order::Ascending, PAGE_SIZE).await)
}

pub(super) async fn reminders(
    storage: &dyn GrainStorage,
    grain: &ClusterIdentity,
) -> Result<Vec<Reminder>, StorageError> {
    or_empty(storage.reminders(grain).await)
}

/// Treats an unsupported feature as an empty result.
pub(super) fn or_empty<T: Default>(read: Result<T, StorageError>) -> Result<T, StorageError> {
    match read {
        Err(StorageError::NoTurns | StorageError::NoReminders) => Ok(T::default()),
        read => read,
    }
}

/// The result of comparing one backend with another. Results are combined by taking their maximum.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    Empty,
    /// The other backend contains all the data, with the same versions.
    Contained,
    /// The described item is missing or different in the other backend.
    Differs(String),
}

/// Checks that `superset` contains all rows of `subset`, and its records and reminders for `grains`.
pub(super) async fn compare(
    subset: &dyn GrainStorage,
    superset: &dyn GrainStorage,
    grains: &mut GrainCursor<'_>,
) -> Result<Comparison, StorageError> {
    let mut result = Comparison::Empty;
    while !matches!(result, Comparison::Differs(_))
        && let Some(page) = grains.next_page().await?
    {
        let compared = try_join_all(page.iter().map(|grain| compare_grain(subset, superset, grain))).await?;
        result = compared.into_iter().fold(result, Ord::max);
    }
    let mut rows = rows_after(subset, &[]).await?;
    while !matches!(result, Comparison::Differs(_)) && !rows.is_empty() {
        let compared = try_join_all(rows.iter().map(|row| compare_row(superset, row))).await?;
        result = compared.into_iter().fold(result, Ord::max);
        rows = rows_after(subset, &rows).await?;
    }
    Ok(result)
}

async fn compare_grain(
    subset: &dyn GrainStorage,
    superset: &dyn GrainStorage,
    grain: &ClusterIdentity,
) -> Result<Comparison, StorageError> {
    let record = subset.load(grain).await?;
    let expected = reminders(subset, grain).await?;
    if record.is_some() && superset.load(grain).await? != record {
        return Ok(Comparison::Differs(format!("the state of {grain}")));
    }
    if expected.is_empty() {
        return Ok(if record.is_some() { Comparison::Contained } else { Comparison::Empty });
    }
    let others = reminders(superset, grain).await?;
    Ok(match expected.iter().find(|reminder| !others.contains(reminder)) {
        Some(reminder) => Comparison::Differs(format!("the reminder {} of {grain}", reminder.method)),
        None => Comparison::Contained,
    })
}

async fn compare_row(superset: &dyn GrainStorage, row: &(Bytes, Bytes)) -> Result<Comparison, StorageError> {
    let range = keys::only(row.0.clone());
    if or_empty(superset.scan(&*range.start..&*range.end, Order::Ascending, 1).await)?.first() == Some(row) {
        return Ok(Comparison::Contained);
    }
    let calls = [keys::Table::Inbox, keys::Table::Schedule, keys::Table::DeadLetters];
    Ok(Comparison::Differs(match keys::parse(&row.0).filter(|_| calls.iter().any(|table| table.has(&row.0))) {
        Some((grain, _)) => format!("a durable call to {grain}"),
        None => "a row".into(),
    }))
}
