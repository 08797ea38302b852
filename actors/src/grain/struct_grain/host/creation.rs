//! Which reads may [create](gristmill_core::placement::demand::Creation) their grain.
//!
//! A follower or an `EventSource` forbids that if the grain was stored at an earlier opening, or if it was waiting for
//! an item at the deletion. This has an effect only on struct grains with a stored state.
//!
//! With `Kind::create_on_read(false)`, a read of a missing grain runs no hook. The exception is an `on_activate` that
//! has failed for a change of a new grain, which a read repeats.

use gristmill_core::placement::demand::Trigger;
use gristmill_core::stream::Pull;
use gristmill_messages::Payload;

use crate::call::{Envelope, ErrorCode, GrainError, Reply};
use crate::grain::struct_grain::shared::activation::Activation;

impl Activation {
    /// Tells the reader of a new stream if the grain has a record. A missing one then means a deletion.
    pub(super) fn announce_record(&self, mut opened: Reply) -> Reply {
        if self.definition.format.is_some()
            && self.driver.pipeline.has_record()
            && let Ok(pull) = opened.data.decode()
        {
            opened.data = Payload::encode(&Pull { reopen_without_creating: true, ..pull });
        }
        opened
    }

    #[inline]
    pub(super) fn trigger_of_read(&self, read: &Envelope) -> Trigger {
        if self.needs_record(read) || read.origin.metadata.must_not_create() {
            Trigger::ReadOfExisting
        } else if read.origin.metadata.is_own() || read.is_awaited_by(self.context.identity()) {
            Trigger::OwnRead
        } else {
            Trigger::Read
        }
    }

    /// Whether this read fails with [`not_found`].
    #[inline]
    pub(super) fn is_missing_for(&self, read: &Envelope) -> bool {
        let awaits_flush = || self.driver.flusher().is_some_and(|flusher| flusher.has_unsaved_state());
        self.needs_record(read) && !awaits_flush() && !self.driver.pipeline.has_record()
    }

    /// A grain may read itself before its first commit.
    #[inline]
    fn needs_record(&self, read: &Envelope) -> bool {
        !self.creates_on_read && self.definition.format.is_some() && !read.origin.metadata.is_own()
    }
}

pub(super) fn not_found() -> GrainError {
    GrainError::new(ErrorCode::NotFound, "the grain was deleted, or has not been created yet")
}
