//! The commit of an atomic call, which its last grain sends.

use gristmill_core::departure::Activity;
use gristmill_core::transaction::atomic::CommitOrder;
use gristmill_core::transaction::{CommitError, Write};
use gristmill_storage::internal::Caller as StorageCaller;
use gristmill_storage::{Commit, Sql, StorageError};
use tokio::time::Instant;

use crate::persistence::backend::GrainBackend;
use crate::telemetry::warn_throttled;

/// Takes the writes in the order of the visits, and the index of the argument of each.
pub(super) async fn commit_all(
    backend: &GrainBackend,
    writes: Vec<Write<Sql>>,
    arguments: &[u32],
    deadline: Instant,
) -> Result<(), CommitError<StorageError>> {
    let CommitOrder { positions, retries_in_visit_order } = CommitOrder::new(&writes, arguments);
    let mut visits: Vec<_> = writes.into_iter().map(commit_of).map(Some).collect();
    let mut commits: Vec<_> = positions.iter().filter_map(|position| visits.get_mut(*position)?.take()).collect();
    let Err(mut error) = send(backend, &commits, deadline).await else { return Ok(()) };

    if retries_in_visit_order && is_rejected_statement(&error) {
        let mut numbered = Vec::from_iter(positions.into_iter().zip(commits));
        numbered.sort_by_key(|(position, _)| *position);
        commits = numbered.into_iter().map(|(_, commit)| commit).collect();
        match send(backend, &commits, deadline).await {
            Ok(()) => {
                report_visit_order(backend, &commits, &error);
                return Ok(());
            }
            Err(again) if is_rejected_statement(&again) => {}
            Err(other) => error = other,
        }
    }
    let statements: Vec<_> = commits.into_iter().flat_map(|commit| commit.sql).collect();
    Err(backend.commit_error(error, &statements))
}

/// The caller retries the whole call, so the commit does not keep all its grains waiting for the end of an outage.
async fn send(backend: &GrainBackend, commits: &[Commit], deadline: Instant) -> Result<(), StorageError> {
    let storage = backend.storage.on_behalf_of(StorageCaller { deadline: Some(deadline), ..StorageCaller::default() });
    let committed = backend.departure().during(Activity::Commits, storage.commit_all(commits)).await;
    committed.unwrap_or_else(|| Err(StorageError::Failed("this member has withdrawn".into())))
}

fn commit_of(Write { state, rows, statements }: Write<Sql>) -> Commit {
    let mut commit = Commit::new(state, rows);
    commit.sql = statements;
    commit
}

const fn is_rejected_statement(error: &StorageError) -> bool {
    matches!(error, StorageError::Constraint { .. } | StorageError::Statement(_))
}

fn report_visit_order(backend: &GrainBackend, commits: &[Commit], error: &StorageError) {
    let order: Vec<_> = commits.iter().filter_map(|commit| Some(commit.state.as_ref()?.grain.to_string())).collect();
    warn_throttled!(
        in backend.telemetry(),
        ?order,
        %error,
        "the SQL statements of an atomic call have succeeded only in the order of its grains' kinds and names: reorder \
         the arguments, or other names may make it fail or store something else"
    );
}
