//! Decides whether a storage can become an exact copy of another one.
//!
//! That is so if it holds nothing but a part of the source, and no member has worked on that part: a member may have
//! handled a call and removed it, and a second copy would bring it back. Members leave records in each storage that
//! they use. A copy removes these from an empty target first, so they never accompany an interrupted copy.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::ownership::{self, Owners};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use tokio::time::sleep;

use super::contents::{Comparison, Grains, compare, or_none, rows_after};
use crate::commit::{Order, Record, version};
use crate::error::StorageError;
use crate::grain_storage::GrainStorage;

/// How often the claim is read for an answer. Together this is as long as a starting member waits by default.
const POLLS: u32 = 20;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Refuses a target that is not fit for the copy. Otherwise removes the records that members have left in it.
pub(super) async fn prepare(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<(), StorageError> {
    let id_place = ClusterIdentity::new("gristmill", "storage");
    let id = to.load(&id_place).await?;
    if id.is_some() && from.load(&id_place).await? == id {
        return Err(refusal("is the same storage as the source, or a backup of it"));
    }
    if !rows_after(from, &[]).await?.is_empty() {
        // Fails if the target cannot hold rows.
        to.scan(b"".as_slice()..b"\0", Order::Ascending, 1).await?;
    }
    let mut grains = grains_in(to, from).await?;
    let has_data = match compare(to, from, &mut grains).await? {
        Comparison::Differs(what) => {
            return Err(refusal(&format!("holds other data, perhaps of an earlier copy: {what} is not in the source")));
        }
        Comparison::Contained => true,
        Comparison::Empty => or_none(to.appended(0).await)? > 0,
    };
    if has_data && (id.is_some() || is_claimed(to).await?) {
        return Err(refusal("has been used by a cluster, whose handled calls would run again"));
    }
    if has_data && is_same(from, to).await? {
        return Err(refusal("is the same storage as the source"));
    }
    if let Some(members) = live_members(to).await? {
        return Err(refusal(&format!("is in use by {members}")));
    }
    for place in grains.progress.iter().chain([&id_place, &ownership::record()]) {
        remove(to, place).await?;
    }
    Ok(())
}

/// The grains that the target may have. If it cannot list them, only those of the source can be checked.
pub(super) async fn grains_in<'a>(
    to: &'a dyn GrainStorage,
    from: &'a dyn GrainStorage,
) -> Result<Grains<'a>, StorageError> {
    match to.grains(None, 1).await {
        Err(StorageError::NoList) => Ok(Grains::of(from)),
        listed => listed.map(|_| Grains::of(to)),
    }
}

/// Whether a member has ever started on the storage.
pub(super) async fn is_claimed(storage: &dyn GrainStorage) -> Result<bool, StorageError> {
    Ok(storage.load(&ownership::record()).await?.is_some())
}

/// The claim with its version, if it names members. They are running, or have not shut down gracefully.
pub(super) async fn named_members(storage: &dyn GrainStorage) -> Result<Option<(u64, Owners)>, StorageError> {
    let record = storage.load(&ownership::record()).await?;
    let claim = record.and_then(|record| Some((record.version, Owners::decode(record.data).ok()?)));
    Ok(claim.filter(|(_, claim)| !claim.members.is_empty()))
}

/// Asks the named members whether they live, as a starting member does. They answer by clearing the question.
async fn live_members(storage: &dyn GrainStorage) -> Result<Option<Owners>, StorageError> {
    let Some((old, claim)) = named_members(storage).await? else { return Ok(None) };
    let data = Owners { challenged_by: "copy_storage".into(), ..claim.clone() }.encode_to_vec().into();
    match storage.replace(&ownership::record(), Some(old), Some(Record { version: version(), schema: 0, data })).await {
        Err(StorageError::StaleWriter) => return Ok(Some(claim)),
        asked => asked?,
    }
    for _ in 0..POLLS {
        sleep(POLL_INTERVAL).await;
        if let Some((_, answer)) = named_members(storage).await?.filter(|(_, claim)| claim.challenged_by.is_empty()) {
            return Ok(Some(answer));
        }
    }
    Ok(None)
}

/// Whether a record that is written to one storage appears in the other. No member has given these an id yet.
async fn is_same(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<bool, StorageError> {
    let place = ClusterIdentity::new("gristmill", "copy");
    let probe = Some(Record { version: version(), schema: 0, data: Bytes::new() });
    remove(to, &place).await?;
    to.replace(&place, None, probe.clone()).await?;
    let is_same = from.load(&place).await? == probe;
    remove(to, &place).await?;
    Ok(is_same)
}

async fn remove(storage: &dyn GrainStorage, place: &ClusterIdentity) -> Result<(), StorageError> {
    match storage.load(place).await? {
        Some(record) => storage.replace(place, Some(record.version), None).await,
        None => Ok(()),
    }
}

fn refusal(reason: &str) -> StorageError {
    StorageError::Failed(format!("the target {reason}. Nothing was copied: use an empty target that no member uses"))
}
