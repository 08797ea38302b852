//! Carries out an operator's [`Command`].

use gristmill_core::transaction::inspection::Command;
use gristmill_core::transaction::{MAX_ROWS, RowChange, Write};
use gristmill_storage::{Commit, StorageError};
use prost::Message as _;

use super::Driver;
use super::answers::stored_refusals;
use crate::call::request_error::RequestError;
use crate::call::{ErrorCode, GrainError, Reply, Reserved};
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::runtime::clock::wall_clock;

/// The number of conflicts after which a grain counts as too busy to be changed from outside.
const ATTEMPTS: usize = 3;

/// Adds the calls that it changes to `count`. The others have changed since they were listed.
pub(super) async fn change(cluster: &ClusterContext, command: &Command, count: &mut u64) -> Result<(), StorageError> {
    let storage = cluster.storage().ok_or(StorageError::NoStorage)?;
    let Some(grain) = command.guarded() else { return commit(&storage, command, count).await };
    let attempts = if storage.load(&grain).await?.is_some() { ATTEMPTS } else { 0 };
    for _ in 0..attempts {
        match commit(&storage, command, count).await {
            Err(StorageError::StaleWriter) => {}
            result => return result,
        }
    }

    // A busy grain changes its version too often, and one without a record has none. Its turns have to wait instead.
    let error = match cluster
        .grain(&grain)
        .own()
        .request_encoded(Reserved::Change.name(), command.encode_to_vec().into())
        .await
    {
        Ok(reply) => {
            *count += reply.data.decode::<u64>().map_err(|error| StorageError::Failed(error.to_string()))?;
            return Ok(());
        }
        Err(error) => error,
    };

    // It is stuck, cannot activate, or is on an older member. Only in the last case can it still schedule calls.
    let is_unknown = matches!(&error, RequestError::Rejected(error) if error.code == ErrorCode::Unknown);
    let is_late = matches!(error, RequestError::UnknownOutcome { .. } | RequestError::DeadlineExceeded { .. });
    let may_have_run = is_unknown || is_late;
    let before = *count;
    match commit(&storage, command, count).await {
        Err(StorageError::StaleWriter) => Err(StorageError::Failed(format!("{grain} is too busy: {error}"))),
        Ok(()) if may_have_run && *count == before => {
            Err(StorageError::Failed(format!("{grain} may have carried out the command: {error}")))
        }
        result => result,
    }
}

/// Changes all calls in one commit or, if one has just changed or they are too many, each half. Fails with
/// `StaleWriter` only if the command has a guarded grain.
async fn commit(storage: &Store, command: &Command, count: &mut u64) -> Result<(), StorageError> {
    let mut parts = vec![command.clone()];
    while let Some(mut part) = parts.pop() {
        let guarded = part.guarded();
        let record = if let Some(grain) = &guarded { storage.load(grain).await? } else { None };
        let rows = storage.first_rows_of_each(part.ranges(), 2).await?;
        let now = wall_clock();
        let refusals = stored_refusals(storage, part.refusals(rows.clone(), now)).await?;
        let (Write::<()> { state, mut rows, .. }, calls) = part.write(record.map(|it| it.version), rows, now);
        rows.extend(refusals.into_iter().map(|row| (row, RowChange::Clear)));

        let is_too_large = rows.len() > MAX_ROWS && part.calls.len() > 1;
        if !is_too_large {
            let committed = if rows.is_empty() { Ok(()) } else { storage.commit(&Commit::new(state, rows)).await };
            match committed {
                Ok(()) => {
                    *count += calls;
                    continue;
                }
                Err(StorageError::StaleWriter) if guarded.is_none() => {}
                Err(error) => return Err(error),
            }
        }
        if part.calls.len() > 1 {
            let second = Command { calls: part.calls.split_off(part.calls.len() / 2), ..part };
            parts.extend([second, part]);
        }
    }
    Ok(())
}

impl Driver {
    /// Carries out a command in place of a turn. Replies with the number of changed calls.
    pub(crate) async fn change(&self, command: &Command) -> Result<Reply, GrainError> {
        self.pipeline.settled().await;
        let mut count = 0;
        match commit(&self.backend.storage, command, &mut count).await {
            Ok(()) | Err(StorageError::StaleWriter) => Ok(Reply::encoded("", count.encode_to_vec().into())),
            Err(error) => Err(error.into()),
        }
    }
}
