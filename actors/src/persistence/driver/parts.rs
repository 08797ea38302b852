//! The steps of an atomic call's part for which its [`Participant`](super::Participant) needs other features.

use std::sync::Arc;

use gristmill_core::transaction::atomic::Mode;
use gristmill_storage::StorageError;

use super::Driver;
use super::participant::failed_read;
use crate::call::atomic::Visit;
use crate::call::storage_error::{after_activation, outage};
use crate::call::{Envelope, GrainError, Reply};

impl Driver {
    /// Makes one attempt to store the changes that were written behind.
    pub(crate) async fn flush_before_part(self: &Arc<Self>) -> Result<(), StorageError> {
        let Some(flusher) = self.flusher() else { return Ok(()) };
        self.recovery().check_backend()?;
        tokio::select! {
            biased;
            flushed = flusher.try_flush() => flushed,
            () = self.recovery().outage_blocks_memory() => Err(after_activation(outage())),
        }
    }

    /// Checks what the method has done, and loads what its write needs. After an error, the turn ends as usual.
    pub(crate) async fn prepare_part(
        self: &Arc<Self>,
        visit: &mut Visit,
        message: &Envelope,
        answer: Result<Reply, GrainError>,
    ) -> Result<Reply, GrainError> {
        let result = self.participant().check_turn(visit, message, answer).await?;
        if visit.call.mode() == Mode::Commit {
            self.prepare_exclusive().await.map_err(failed_read)?;
        }
        Ok(result)
    }
}
