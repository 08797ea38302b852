//! What the turns of one activation need outside it: the storage backend, and a few services of its member.
//!
//! Nothing here takes the lock of the activation, or knows its state machine. The node itself stays private.

mod admission;
mod footprint;
#[cfg(feature = "serde")]
mod hops;
mod member;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use gristmill_core::transaction::{CommitError, Rejection, TurnOutcome};
use gristmill_messages::{ActivationId, ClusterIdentity};
use gristmill_storage::{Sql, StorageError};
use tokio::time::{Instant, sleep};

#[cfg(feature = "serde")]
pub(super) use self::admission::rows_of;
use self::footprint::Footprint;
use crate::call::outcome::Outcome;
use crate::call::{ErrorCode, GrainError, Reply};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::telemetry::warn_throttled;

/// How long the result of a commit waits for the membership lease, and how often it checks.
const LEASE_TIMEOUT: Duration = Duration::from_secs(3);
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct GrainBackend {
    pub(super) storage: Store,
    cluster: ClusterContext,
    pub(super) grain: Arc<ClusterIdentity>,
    pub(super) activation: ActivationId,
    /// `None` if the member has no memory budget.
    footprint: Option<Box<Footprint>>,
    /// The size of the latest commit, divided by the number of its admission permits.
    rows_per_permit: AtomicUsize,
}

impl GrainBackend {
    pub(super) fn new(
        storage: Store,
        cluster: ClusterContext,
        grain: Arc<ClusterIdentity>,
        activation: ActivationId,
    ) -> Self {
        let footprint = cluster.original_node().config.memory_budget.map(|_| Box::default());
        Self { storage, cluster, grain, activation, footprint, rows_per_permit: AtomicUsize::new(1) }
    }

    /// The node instance that hosts the activation.
    #[inline]
    fn node(&self) -> &Arc<Node> {
        self.cluster.original_node()
    }

    /// Classifies the error of a commit with these statements.
    pub(super) fn commit_error(&self, error: StorageError, sql: &[Sql]) -> CommitError<StorageError> {
        match error {
            StorageError::StaleWriter => CommitError::Conflict(error),
            StorageError::Constraint { .. } | StorageError::Statement(_) if !sql.is_empty() => {
                let refusal = GrainError::from(error.clone());
                self.report_failed_statement(&refusal, sql);
                CommitError::Statement(error, outcome_of_error(&refusal))
            }
            StorageError::Unavailable(_)
            | StorageError::NotSaved(_)
            | StorageError::NoTurns
            | StorageError::NoAtomicCalls
            | StorageError::NoStorage => CommitError::NotStored(error),
            _ => CommitError::Unknown(error),
        }
    }

    fn report_failed_statement(&self, error: &GrainError, sql: &[Sql]) {
        let node = self.node();
        if !error.is_final() {
            let statements: Vec<_> = sql.iter().take(10).map(Sql::text).collect();
            warn_throttled!(node, identity = %self.grain, %error, ?statements, "a turn failed to commit");
        }
        node.telemetry.failure(&self.grain, "", Outcome::of(error), error);
    }

    /// Fails unless this member still holds its lease, or soon regains it. Otherwise the commit may have been applied
    /// after the grain's next owner loaded the state, which would answer without a write that was acknowledged here.
    pub(super) async fn confirm_membership(&self) -> Result<(), StorageError> {
        let node = self.node();
        let began = Instant::now();
        let mut now = began;
        while node.lease.may_be_evicted(now) {
            if node.departure.fenced().is_some() || now - began >= LEASE_TIMEOUT {
                return Err(StorageError::Failed("this member may have been evicted during the commit".into()));
            }
            sleep(LEASE_POLL_INTERVAL).await;
            now = Instant::now();
        }
        Ok(())
    }

    pub(super) fn outcome_of(&self, answer: &Result<Reply, GrainError>, is_interrupted: bool) -> TurnOutcome {
        match answer {
            Ok(Reply { message, data }) => TurnOutcome::Returned { name: message.as_str().into(), data: data.clone() },
            Err(error) if is_interrupted && !error.is_final() && error.code != ErrorCode::Panicked => {
                let node = self.node();
                warn_throttled!(node, identity = %self.grain, %error, "a turn failed because of the storage backend");
                TurnOutcome::Interrupted
            }
            Err(error) => outcome_of_error(error),
        }
    }
}

pub(super) fn outcome_of_error(error: &GrainError) -> TurnOutcome {
    if !error.is_final() {
        return TurnOutcome::Failed(error.to_string());
    }
    let GrainError { code, message, details } = error.clone();
    TurnOutcome::Rejected(Rejection { code: code.as_str().into(), message, details })
}
