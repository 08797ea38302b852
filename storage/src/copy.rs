//! Copies all data from one storage backend to another.

mod contents;
mod target;

use futures_util::future::try_join_all;
use gristmill_messages::{ClusterIdentity, logging};

use self::contents::{Comparison, GrainCursor, compare, or_empty, reminders, rows_after};
use crate::commit::{Commit, RowChange};
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};

/// The name prefix of the records that hold index status.
pub const INDEX_PREFIX: &str = "gristmill/index/";

/// Copies all data from one storage backend to another, for example from SQLite to PostgreSQL, and returns the number
/// of grains copied. The application's own SQL tables are not copied.
///
/// Stop all members first, because later writes are not copied. The target must be empty. To resume after a failure,
/// call this function again. That works as long as the source still contains everything that was copied, and no member
/// has started on the target.
///
/// # Errors
/// Returns [`StorageError::Failed`] before copying anything if the target contains other data, is in use, or is the
/// source. If the target does not implement [`GrainStorage::grains`], grains that exist only there are not detected.
///
/// Also fails if either backend fails, or if members change the source or start on the target during the copy.
pub async fn copy_storage(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<u64, StorageError> {
    copy_storage_boxed(from, to).await
}

#[inline(never)]
fn copy_storage_boxed<'a>(from: &'a dyn GrainStorage, to: &'a dyn GrainStorage) -> StorageFuture<'a, u64> {
    Box::pin(async move {
        target::prepare(from, to).await?;
        let members = target::registered_members(from).await?;
        // Copy the sequence first, so that the target never reuses the sequence number of a copied row.
        let appended = or_empty(from.appended(0).await)?;
        if appended > 0 {
            to.appended(appended).await?;
        }
        let mut grains = GrainCursor::of(from);
        let mut copied = 0;
        while let Some(page) = grains.next_page().await? {
            copy_grains(from, to, &page).await?;
            copied += page.len() as u64;
        }
        copy_rows(from, to).await?;
        // Copy these last, so that no index is marked complete before its entries exist.
        copy_grains(from, to, &grains.progress).await?;

        if target::is_claimed(to).await? {
            return Err(concurrent_change("a member has started on the target"));
        }
        if let Some((_, members)) = members.or(target::registered_members(from).await?) {
            verify(from, to, appended).await?;
            logging::warn!("{members} may still be running on the source: its later writes are not in the copy");
        }
        Ok(copied)
    })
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
        StorageError::StaleWriter => concurrent_change(&format!("{grain} has changed")),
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

/// Fails if the source has changed. The copy might then contain half a transaction, and lose or repeat a call.
async fn verify(from: &dyn GrainStorage, to: &dyn GrainStorage, appended: u64) -> Result<(), StorageError> {
    let missing = compare(from, to, &mut GrainCursor::of(from)).await?;
    let outdated = compare(to, from, &mut target::grains_in(to, from).await?).await?;
    match missing.max(outdated) {
        Comparison::Differs(what) => Err(concurrent_change(&format!("{what} has changed in the source"))),
        _ if or_empty(from.appended(0).await)? != appended => {
            Err(concurrent_change("the source has stored durable calls"))
        }
        _ => Ok(()),
    }
}

fn concurrent_change(event: &str) -> StorageError {
    StorageError::Failed(format!("{event} during the copy: stop all members, and copy to an empty target"))
}
