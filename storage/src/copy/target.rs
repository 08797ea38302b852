//! Checks that the target can become an exact copy of the source.
//!
//! The target may contain only a subset of the source, and no member may have used that data: the member may have
//! handled and removed a durable call, which a second copy would restore. Members leave records in every backend they
//! use. A copy first removes those records from an empty target, so an interrupted copy never contains them.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::Timestamp;
use gristmill_core::membership::witness;
use gristmill_core::ownership::{self, Challenge, ChallengeStatus, Owners};
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use tokio::time::{Instant, sleep};

use super::contents::{Comparison, GrainCursor, compare, or_empty, rows_after};
use crate::commit::{Order, Record, version};
use crate::error::StorageError;
use crate::grain_storage::GrainStorage;

/// The author of the challenge, in place of a member id.
const CHALLENGER: &str = "copy_storage";

/// The poll interval of members with the default timing. It is assumed unless their record states a longer one.
const MIN_OWNER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How often the ownership record is polled for a response.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Rejects an unsuitable target. Otherwise removes the records that members have left in it.
pub(super) async fn prepare(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<(), StorageError> {
    let id_record = ClusterIdentity::new("gristmill", "storage");
    let id = to.load(&id_record).await?;
    if id.is_some() && from.load(&id_record).await? == id {
        return Err(invalid_target("is the same database as the source, or a backup of it"));
    }
    if !rows_after(from, &[]).await?.is_empty() {
        // Fails if the target cannot hold rows.
        to.scan(b"".as_slice()..b"\0", Order::Ascending, 1).await?;
    }
    let mut grains = grains_in(to, from).await?;
    let has_data = match compare(to, from, &mut grains).await? {
        Comparison::Differs(what) => {
            return Err(invalid_target(&format!(
                "holds other data, perhaps of an earlier copy: {what} is not in the source"
            )));
        }
        Comparison::Contained => true,
        Comparison::Empty => or_empty(to.appended(0).await)? > 0,
    };
    if has_data && (id.is_some() || is_claimed(to).await?) {
        return Err(invalid_target("has been used by a cluster, whose handled calls would run again"));
    }
    if has_data && is_same(from, to).await? {
        return Err(invalid_target("is the same database as the source"));
    }
    if let Some(members) = live_members(to).await? {
        return Err(invalid_target(&format!("is in use by {members}")));
    }
    for key in grains.progress.iter().chain([&id_record, &ownership::record(), &witness::record()]) {
        remove(to, key).await?;
    }
    Ok(())
}

/// Returns the grains to check in the target. If it cannot list its grains, those of the source are checked.
pub(super) async fn grains_in<'a>(
    to: &'a dyn GrainStorage,
    from: &'a dyn GrainStorage,
) -> Result<GrainCursor<'a>, StorageError> {
    match to.grains(None, 1).await {
        Err(StorageError::NoList) => Ok(GrainCursor::of(from)),
        listed => listed.map(|_| GrainCursor::of(to)),
    }
}

/// Returns whether a member has ever started on the backend.
pub(super) async fn is_claimed(storage: &dyn GrainStorage) -> Result<bool, StorageError> {
    Ok(storage.load(&ownership::record()).await?.is_some())
}

/// Returns the ownership record and its version if it lists members, which are running or did not shut down gracefully.
pub(super) async fn registered_members(storage: &dyn GrainStorage) -> Result<Option<(u64, Owners)>, StorageError> {
    let record = storage.load(&ownership::record()).await?;
    let owners = record.and_then(|record| Some((record.version, Owners::decode(record.data).ok()?)));
    Ok(owners.filter(|(_, owners)| !owners.members.is_empty()))
}

/// Challenges the listed members, as a starting member does. A live member responds by clearing the challenge.
async fn live_members(storage: &dyn GrainStorage) -> Result<Option<Owners>, StorageError> {
    let Some((old, mut owners)) = registered_members(storage).await? else { return Ok(None) };
    // Replacing the challenge of a starting member could hide the response from it.
    if owners.challenged_by.is_empty() {
        owners.challenged_by = CHALLENGER.into();
        let record = Record { version: version(), schema: 0, data: owners.encode_to_vec().into() };
        match storage.replace(&ownership::record(), Some(old), Some(record)).await {
            Err(StorageError::StaleWriter) => return Ok(Some(owners)),
            result => result?,
        }
    }
    await_response(storage, owners).await
}

/// Returns the members if they respond in time to the challenge in their record.
async fn await_response(storage: &dyn GrainStorage, mut owners: Owners) -> Result<Option<Owners>, StorageError> {
    let origin = Instant::now();
    let now = || Timestamp::new(origin.elapsed());
    let challenge_in = |owners: &Owners| {
        Challenge::new(owners.challenged_by.clone(), now(), owners.poll_interval(MIN_OWNER_POLL_INTERVAL))
    };

    let mut awaited = challenge_in(&owners);
    loop {
        sleep(POLL_INTERVAL).await;
        let polled_at = now();
        // If the listed members have left, others of their cluster may still respond.
        if let Some((_, current)) = registered_members(storage).await? {
            owners = current;
        }
        match ChallengeStatus::of(Some(&awaited), &owners.challenged_by, polled_at) {
            ChallengeStatus::Pending => {}
            ChallengeStatus::Concurrent => awaited = challenge_in(&owners),
            ChallengeStatus::Answered | ChallengeStatus::Absent => return Ok(Some(owners)),
            ChallengeStatus::Expired => return Ok(None),
        }
    }
}

/// Returns whether a record written to `to` appears in `from`. Used for backends that have no id yet.
async fn is_same(from: &dyn GrainStorage, to: &dyn GrainStorage) -> Result<bool, StorageError> {
    let key = ClusterIdentity::new("gristmill", "copy");
    let probe = Some(Record { version: version(), schema: 0, data: Bytes::new() });
    remove(to, &key).await?;
    to.replace(&key, None, probe.clone()).await?;
    let is_same = from.load(&key).await? == probe;
    remove(to, &key).await?;
    Ok(is_same)
}

async fn remove(storage: &dyn GrainStorage, key: &ClusterIdentity) -> Result<(), StorageError> {
    match storage.load(key).await? {
        Some(record) => storage.replace(key, Some(record.version), None).await,
        None => Ok(()),
    }
}

fn invalid_target(reason: &str) -> StorageError {
    StorageError::Failed(format!("the target {reason}. Nothing was copied: use an empty target that no member uses"))
}
