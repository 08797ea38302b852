//! Reads the rows that a [`Series`] needs when it is scheduled, and when it is due.

use std::sync::Arc;

use gristmill_core::transaction::series::{RUN_SCAN_LIMIT, Series};
use gristmill_core::work::recurrence::RecurrenceError;
use gristmill_storage::StorageError;

use super::Driver;
use crate::call::{ErrorCode, GrainError, Reply};
use crate::runtime::clock::{CALENDAR, wall_clock};

impl Driver {
    /// Stores the recurring calls of the running turn. The version of the record must be known.
    pub(super) async fn start_series(&self) -> Result<(), StorageError> {
        let ranges =
            self.pipeline.turn(|turn| turn.transaction.replaced_series(&self.backend.grain)).unwrap_or_default();
        if ranges.is_empty() {
            return Ok(());
        }
        self.pipeline.settled().await;
        let rows = self.pipeline.record_failure(self.backend.storage.first_rows_of_each(ranges, 1).await)?;
        self.pipeline.turn(|turn| turn.transaction.start_series(&self.backend.grain, rows));
        Ok(())
    }

    /// Handles the running durable call, which stores a series. No error is final, because that would end the series.
    pub(crate) async fn advance_series(self: &Arc<Self>) -> Result<Reply, GrainError> {
        let stored = self.pipeline.lock().machine.running_call().cloned().unwrap_or_default();
        let series = Series::of(&stored).ok_or_else(|| GrainError::internal("the stored series is damaged"))?;

        self.learn_version().await.map_err(GrainError::internal)?;
        self.pipeline.settled().await;
        let mut rows = Vec::new();
        for range in series.ranges(&stored) {
            let found = self.pipeline.record_failure(self.backend.storage.first_rows(range, RUN_SCAN_LIMIT).await);
            rows.extend(found.map_err(GrainError::internal)?);
        }

        let unsupported = |error: RecurrenceError| GrainError::new(ErrorCode::Unimplemented, error.to_string());
        for call in series.advance(&stored, rows, wall_clock(), CALENDAR).map_err(unsupported)? {
            self.pipeline.turn(|turn| turn.transaction.push(call)).transpose().map_err(GrainError::internal)?;
        }
        Reply::empty()
    }
}
