//! Encodes the changes that were written behind, and packs those that move.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use gristmill_core::transaction::Snapshot;
use gristmill_core::transaction::write_behind::Flush;
use gristmill_storage::StorageError;

use crate::call::GrainError;
use crate::grain::durable::turn::Scope;
use crate::grain::panic_message;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::FlushHost;
use crate::runtime::clock::wall_clock;

/// The tag and the length of a flush in its parcel, in bytes.
const FIELD_OVERHEAD: usize = 4;

impl FlushHost for Activation {
    fn encode(&self, snapshot: &Snapshot) -> Result<Option<Box<Flush>>, StorageError> {
        let scope = Scope { context: self.context.for_turn(), driver: Arc::clone(&self.driver) };
        match catch_unwind(AssertUnwindSafe(|| self.flush_of(snapshot, &scope))) {
            Ok(flush) => flush.map_err(|error| StorageError::Invalid(error.message)),
            Err(panic) => {
                Err(StorageError::Invalid(format!("encoding the state panicked: {}", panic_message(&*panic))))
            }
        }
    }

    fn has_successor(&self) -> bool {
        self.context.has_successor()
    }

    fn max_flush_len(&self) -> usize {
        self.context.max_parcel_len().saturating_sub(FIELD_OVERHEAD)
    }

    fn pack_flush(&self, flush: Bytes) {
        self.context.pack(|parcel| parcel.flush = Some(flush));
    }
}

impl Activation {
    fn flush_of(&self, snapshot: &Snapshot, scope: &Scope) -> Result<Option<Box<Flush>>, GrainError> {
        let current = Current::of(Some(snapshot))?;
        let Some((state, entries)) = current.take_unsaved(scope)? else { return Ok(None) };

        // A change that is newer than the snapshot needs the next flush to wake the jobs too.
        let waking = self.waking_revision.load(SeqCst);
        if waking <= current.revision {
            let _ = self.waking_revision.compare_exchange(waking, 0, SeqCst, SeqCst);
        }
        let jobs = current.jobs.as_ref().filter(|_| waking != 0);
        let wake_up = jobs.and_then(|jobs| jobs.wake_up_for_flush(scope.driver.grain(), wall_clock()));
        Ok(Some(Box::new(Flush { state, entries, wake_up })))
    }
}
