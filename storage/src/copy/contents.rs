//! Reads all that a storage holds, page by page, and compares it with another storage.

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
const BATCH: usize = 200;

/// Greater than the keys of all rows.
const END: &[u8] = &[0xff; 4_096];

/// What a record is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// A grain of the program.
    Grain,
    /// The progress of an index or of upkeep. It is true only together with all grains and rows.
    Progress,
    /// The identity of the storage, and who uses it. It is not copied.
    Storage,
}

impl Subject {
    pub(super) fn of(grain: &ClusterIdentity) -> Self {
        match (grain.kind.as_str(), grain.identity.as_str()) {
            ("gristmill", "members" | "storage" | "copy") => Self::Storage,
            ("gristmill", name) if name.starts_with(INDEX_PREFIX) || name.starts_with("upkeep/") => Self::Progress,
            _ => Self::Grain,
        }
    }
}

/// The grains of a storage.
pub(super) struct Grains<'a> {
    storage: &'a dyn GrainStorage,
    last: Option<ClusterIdentity>,
    /// The records of [`Subject::Progress`] that were passed so far.
    pub(super) progress: Vec<ClusterIdentity>,
}

impl<'a> Grains<'a> {
    pub(super) const fn of(storage: &'a dyn GrainStorage) -> Self {
        Self { storage, last: None, progress: Vec::new() }
    }

    /// The next grains of the program. A page may be empty.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<ClusterIdentity>>, StorageError> {
        let mut page = self.storage.grains(self.last.as_ref(), BATCH).await?;
        let Some(last) = page.last() else { return Ok(None) };
        self.last = Some(last.clone());
        self.progress.extend(page.iter().filter(|grain| Subject::of(grain) == Subject::Progress).cloned());
        page.retain(|grain| Subject::of(grain) == Subject::Grain);
        Ok(Some(page))
    }
}

/// The rows that follow those of the `previous` page. A storage without transactions has none.
pub(super) async fn rows_after(
    storage: &dyn GrainStorage,
    previous: &[(Bytes, Bytes)],
) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
    let start = previous.last().map(|(key, _)| keys::after(key)).unwrap_or_default();
    or_none(storage.scan(&*start..END, Order::Ascending, BATCH).await)
}

pub(super) async fn reminders(
    storage: &dyn GrainStorage,
    grain: &ClusterIdentity,
) -> Result<Vec<Reminder>, StorageError> {
    or_none(storage.reminders(grain).await)
}

/// Takes a storage that does not support something for one that has none of it.
pub(super) fn or_none<T: Default>(read: Result<T, StorageError>) -> Result<T, StorageError> {
    match read {
        Err(StorageError::NoTurns | StorageError::NoReminders) => Ok(T::default()),
        read => read,
    }
}

/// The result of comparing one storage with another. Results are combined by taking their maximum.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    Empty,
    /// The other storage has all of it, with the same versions.
    Contained,
    /// The other storage lacks this, or has something else in its place.
    Differs(String),
}

/// Compares the rows of `part`, and what it has of these grains, with `whole`.
pub(super) async fn compare(
    part: &dyn GrainStorage,
    whole: &dyn GrainStorage,
    grains: &mut Grains<'_>,
) -> Result<Comparison, StorageError> {
    let mut result = Comparison::Empty;
    while !matches!(result, Comparison::Differs(_))
        && let Some(page) = grains.next_page().await?
    {
        let compared = try_join_all(page.iter().map(|grain| compare_grain(part, whole, grain))).await?;
        result = compared.into_iter().fold(result, Ord::max);
    }
    let mut rows = rows_after(part, &[]).await?;
    while !matches!(result, Comparison::Differs(_)) && !rows.is_empty() {
        let compared = try_join_all(rows.iter().map(|row| compare_row(whole, row))).await?;
        result = compared.into_iter().fold(result, Ord::max);
        rows = rows_after(part, &rows).await?;
    }
    Ok(result)
}

async fn compare_grain(
    part: &dyn GrainStorage,
    whole: &dyn GrainStorage,
    grain: &ClusterIdentity,
) -> Result<Comparison, StorageError> {
    let (record, own) = (part.load(grain).await?, reminders(part, grain).await?);
    if record.is_some() && whole.load(grain).await? != record {
        return Ok(Comparison::Differs(format!("the state of {grain}")));
    }
    if own.is_empty() {
        return Ok(if record.is_some() { Comparison::Contained } else { Comparison::Empty });
    }
    let others = reminders(whole, grain).await?;
    Ok(match own.iter().find(|reminder| !others.contains(reminder)) {
        Some(reminder) => Comparison::Differs(format!("the reminder {} of {grain}", reminder.method)),
        None => Comparison::Contained,
    })
}

async fn compare_row(whole: &dyn GrainStorage, row: &(Bytes, Bytes)) -> Result<Comparison, StorageError> {
    let range = keys::only(row.0.clone());
    if or_none(whole.scan(&*range.start..&*range.end, Order::Ascending, 1).await)?.first() == Some(row) {
        return Ok(Comparison::Contained);
    }
    let calls = [keys::Table::Inbox, keys::Table::Schedule, keys::Table::DeadLetters];
    Ok(Comparison::Differs(match keys::parse(&row.0).filter(|_| calls.iter().any(|table| table.has(&row.0))) {
        Some((grain, _)) => format!("a durable call to {grain}"),
        None => "a row".into(),
    }))
}
