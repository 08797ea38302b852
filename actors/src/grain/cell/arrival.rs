//! Stores the unsaved state of a predecessor, before the grain is created.

use std::time::Duration;

use bytes::Bytes;
use gristmill_core::placement::Unresolved;
use tokio::time::sleep;

use super::Cell;
use crate::persistence::store_parked_flush;
use crate::telemetry::losses::Loss;

const OWNER_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Cell {
    /// The `activation_timeout` does not apply. It fails only if the flush is to move on.
    pub(super) async fn store_arrived_flush(&self, flush: Bytes) -> Result<(), Unresolved> {
        let stored = store_parked_flush(&self.context.cluster, &self.context.identity, flush);
        let moved = async {
            while !self.context.has_successor() {
                sleep(OWNER_POLL_INTERVAL).await;
            }
        };
        let stored_or_moved = || async {
            tokio::select! {
                biased;
                () = stored => Ok(()),
                () = moved => Err(Unresolved::NotStarted),
            }
        };
        // Run like a turn, so that callers time out if their deadline passes in the meantime.
        match self.run("store a moved state", None, &mut self.running(), stored_or_moved).await {
            Ok(result) => result?,
            Err(panic) => {
                let cause = format_args!("indexing the moved state {panic}");
                self.context.report_loss(Loss::UnsavedState, &cause);
            }
        }
        self.context.forget_arrived_flush();
        Ok(())
    }
}
