//! Stores the unsaved state of a predecessor, or resolves its commit in doubt, before the grain is created.

use std::time::Duration;

use gristmill_core::placement::Unresolved;
use gristmill_core::transaction::recovery::Resolution;
use tokio::time::sleep;

use super::Cell;
use crate::call::parcel::MovedMemory;
use crate::persistence::{resolve_moved_commit, store_parked_flush};
use crate::telemetry::losses::Loss;

const OWNER_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Cell {
    /// The `activation_timeout` does not apply. It fails only if the parcel is to move on.
    pub(super) async fn finish_moved_commits(&self) -> Result<(), Unresolved> {
        let finished = async {
            self.store_arrived_flush().await;
            self.resolve_arrived_commit().await;
        };
        let moved = async {
            while !self.context.has_successor() {
                sleep(OWNER_POLL_INTERVAL).await;
            }
        };
        let finished_or_moved = || async {
            tokio::select! {
                biased;
                () = finished => Ok(()),
                () = moved => Err(Unresolved::NotStarted),
            }
        };
        // Run like a turn, so that callers time out if their deadline passes in the meantime.
        match self.run("store a moved state", None, &mut self.running(), finished_or_moved).await {
            Ok(result) => result,
            // A flush cannot be given up on request, so it would make its grain unavailable for ever.
            Err(panic) if self.context.arrived_flush().is_some() => {
                self.context.report_loss(Loss::UnsavedState, &format_args!("indexing the moved state {panic}"));
                self.context.forget_arrived_flush();
                Ok(())
            }
            Err(panic) => Err(Unresolved::ActivationFailed(format!("the storage backend {panic}"))),
        }
    }

    async fn store_arrived_flush(&self) {
        let Some(flush) = self.context.arrived_flush() else { return };
        store_parked_flush(&self.context.cluster, &self.context.identity, flush).await;
        self.context.forget_arrived_flush();
    }

    async fn resolve_arrived_commit(&self) {
        let Some(commit) = self.context.arrived_doubt() else { return };
        let memory = match resolve_moved_commit(&self.context.cluster, &self.context.identity, &commit.evidence()).await
        {
            Ok(Resolution::Stored) => commit.if_stored,
            Ok(Resolution::Undone) => commit.if_undone,
            Err(cause) => {
                self.context.report_loss(Loss::MovedState, &cause);
                MovedMemory::default()
            }
        };
        self.context.resolve_arrived_doubt(memory);
    }
}
