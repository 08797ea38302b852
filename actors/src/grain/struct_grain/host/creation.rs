//! Keeps the readers of a deleted grain from creating it again through a hook, a tick or a presence call.
//!
//! Such a change keeps its state in memory, and loses its other effects. From then on, the activation serves only
//! those readers. Its start counts as postponed again, so the cell ends it before any other caller's turn.

use gristmill_core::stream::Pull;
use gristmill_core::transaction::Entry;
use gristmill_core::transaction::keys::Table;
use gristmill_messages::Payload;
use gristmill_storage::StorageError;

use crate::call::{Envelope, ErrorCode, GrainError, Reply, Reserved};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::persistence::OpenTurn;
use crate::runtime::clock::wall_clock;

/// A grain without a record has few calls.
const MAX_CHECKED_CALLS: usize = 16;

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

    /// Whether the activation has refused to start for this read, which then fails with [`not_found`].
    #[inline]
    pub(super) fn has_refused_to_start_for(&self, read: &Envelope) -> bool {
        self.needs_record(read) && self.driver.readers.creation.is_prevented()
    }

    /// A grain may read itself before its first commit.
    #[inline]
    fn needs_record(&self, read: &Envelope) -> bool {
        !self.creates_on_read && self.definition.format.is_some() && !read.origin.metadata.is_own()
    }

    /// Whether the grain has no record, and no caller wants one. A memory grain does not load its record.
    pub(super) fn must_not_create(&self) -> bool {
        let pipeline = &self.driver.pipeline;
        self.driver.readers.creation.is_unwanted()
            && self.definition.format.is_some()
            && pipeline.is_settled()
            && !pipeline.has_record()
    }

    /// Counts a stored call that is due as a caller. Readers could otherwise reach each activation before it does.
    /// A wake does not count, because it can arrive after the deletion of its call.
    pub(super) async fn allow_creation_if_called(&self) -> Result<(), StorageError> {
        let ranges = [Table::Inbox, Table::Schedule].map(|table| table.of_grain(self.context.identity()));
        let rows = match self.driver.storage().first_rows_of_each(ranges.into(), MAX_CHECKED_CALLS).await {
            Err(StorageError::NoTurns) => return Ok(()),
            rows => rows?,
        };
        // A topic may defer a message before it learns of the deletion.
        if Entry::all(rows).any(|it| it.call.next <= wall_clock() && it.call.method != Reserved::Deferred.name()) {
            self.driver.readers.creation.allow();
        }
        Ok(())
    }

    /// Drops the effects of the running turn, if the activation [must not create](Self::must_not_create) its grain.
    /// Returns whether it has.
    #[cold]
    pub(super) fn prevent_creation(&self) -> bool {
        let creation = &self.driver.readers.creation;
        let is_prevented = creation.is_prevented() || self.must_not_create() && creation.prevent();
        if is_prevented {
            drop(self.driver.pipeline.turn(std::mem::take::<OpenTurn>));
            self.driver.pipeline.postpone_start_again();
        }
        is_prevented
    }
}

pub(super) fn not_found() -> GrainError {
    GrainError::new(ErrorCode::NotFound, "the grain was deleted, or has not been created yet")
}
