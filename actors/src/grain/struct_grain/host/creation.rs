//! Which reads may create their grain. The [driver](crate::persistence::Driver::prevent_creation) enforces that.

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

    /// Whether the hooks, ticks and presence calls that this read causes may create the grain.
    #[inline]
    pub(super) fn may_create(&self, read: &Envelope) -> bool {
        !self.needs_record(read) && !read.origin.metadata.must_not_create()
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
