//! Copies one storage to another.

mod contents;
mod target;

use futures_util::future::try_join_all;
use gristmill_messages::ClusterIdentity;

use self::contents::{Comparison, Grains, compare, or_none, reminders, rows_after};
use crate::commit::{Commit, RowChange};
use crate::error::StorageError;
use crate::grain_storage::GrainStorage;

/// The prefix of the names of the records that hold the status of an index.
pub const INDEX_PREFIX: &str = "gristmill/index/";

/// Copies all that is stored from one storage to another, such as from a file to PostgreSQL, and returns the number of
/// grains. Your own tables are not copied.
///
/// Stop all members first: what they save later is missing. The target must be empty. After a failure, call it again:
/// it continues a copy as long as the source still has all that was copied, and no member has started on the target.
///
/// # Errors
/// [`StorageError::Failed`] with the reason, before anything is copied, if the target holds other data, is in use, or
/// is the source. In a target without [`GrainStorage::grains`], grains that the source lacks go unnoticed.
///
/// It also fails if one of the storages does, or if members have changed the source or started on the target meanwhile.
pub async fn copy_storage(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<u64, StorageError> {
    target::prepare(from, to).await?;
    let members = target::named_members(from).await?;
    // First, so that a target never has rows whose numbers it would assign again.
    let appended = or_none(from.appended(0).await)?;
    if appended > 0 {
        to.appended(appended).await?;
    }
    let (mut grains, mut copied) = (Grains::of(from), 0);
    while let Some(page) = grains.next_page().await? {
        copy_grains(from, to, &page).await?;
        copied += page.len() as u64;
    }
    copy_rows(from, to).await?;
    // Last, so that no index is complete before its entries are there.
    copy_grains(from, to, &grains.progress).await?;

    if target::is_claimed(to).await? {
        return Err(overlapped("a member has started on the target"));
    }
    if let Some((_, members)) = members.or(target::named_members(from).await?) {
        verify(from, to, appended).await?;
        tracing::warn!("{members} may still be running on the source: what it saves from now on is not in the copy");
    }
    Ok(copied)
}

async fn copy_grains(
    from: &dyn GrainStorage,
    to: &dyn GrainStorage,
    grains: &[ClusterIdentity],
) -> Result<(), StorageError> {
    try_join_all(grains.iter().map(|grain| copy_grain(from, to, grain))).await.map(drop)
}

async fn copy_grain(
    from: &dyn GrainStorage,
    to: &dyn GrainStorage,
    grain: &ClusterIdentity,
) -> Result<(), StorageError> {
    let changed = |error| match error {
        StorageError::StaleWriter => overlapped(&format!("{grain} has changed")),
        error => error,
    };
    let record = from.load(grain).await?;
    if record.is_some() && to.load(grain).await? != record {
        to.replace(grain, None, record).await.map_err(changed)?;
    }
    for reminder in reminders(from, grain).await? {
        if !to.reminders(grain).await?.contains(&reminder) {
            to.replace_reminder(grain, &reminder.method, None, Some(reminder.clone())).await.map_err(changed)?;
        }
    }
    Ok(())
}

async fn copy_rows(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<(), StorageError> {
    let mut rows = rows_after(from, &[]).await?;
    while !rows.is_empty() {
        let changes = rows.iter().map(|(key, value)| (key.clone(), RowChange::Set(value.clone()))).collect();
        to.commit(&Commit::new(None, changes)).await?;
        rows = rows_after(from, &rows).await?;
    }
    Ok(())
}

/// Fails if the source has changed. The copy could then have one half of a transaction, and lose or repeat a call.
async fn verify(from: &dyn GrainStorage, to: &dyn GrainStorage, appended: u64) -> Result<(), StorageError> {
    let missing = compare(from, to, &mut Grains::of(from)).await?;
    let outdated = compare(to, from, &mut target::grains_in(to, from).await?).await?;
    match missing.max(outdated) {
        Comparison::Differs(what) => Err(overlapped(&format!("{what} has changed in the source"))),
        _ if or_none(from.appended(0).await)? != appended => Err(overlapped("the source has stored durable calls")),
        _ => Ok(()),
    }
}

fn overlapped(event: &str) -> StorageError {
    StorageError::Failed(format!("{event} during the copy: stop all members, and copy to an empty target"))
}
