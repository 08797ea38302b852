//! Lets the jobs of a grain take part in its deletion and its wakes. Their code belongs to a higher layer.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use gristmill_core::transaction::job::{CallingJob, Message};
use gristmill_storage::StorageError;

use super::Driver;
use crate::call::Reply;

/// The jobs of an activation.
pub(crate) trait JobHooks: Send + Sync {
    /// Makes the deleting turn end the jobs whose fallback it must not send.
    fn end_jobs<'a>(&'a self, turn: &'a DeletingTurn<'a>) -> BoxFuture<'a, Result<(), StorageError>>;

    /// Whether a call of a job may run, because the grain was not deleted since the job began.
    fn admits_call(&self, caller: &CallingJob) -> bool;

    /// Handles a wake-up without a commit, if it is on standby. Returns `false` if it needs a turn.
    fn try_wake_up(&self) -> bool;
}

/// A turn that is about to commit a deletion.
#[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have jobs"))]
pub(crate) struct DeletingTurn<'a> {
    /// The job that waits for its reply.
    pub(crate) caller: Option<&'a CallingJob>,
    pub(crate) reply: &'a Reply,
    /// Returns the messages of runners that wait in the mailbox.
    pub(crate) queued_messages: &'a (dyn Fn() -> Vec<Message> + Sync),
}

impl Driver {
    /// `None` if the kind has no jobs.
    pub(crate) fn job_hooks(&self) -> Option<Arc<dyn JobHooks>> {
        self.struct_grain.as_ref()?.job_hooks.get()?.upgrade()
    }

    /// Whether the commit of a deletion is known to be stored.
    pub(crate) fn has_deleted(&self) -> bool {
        self.lock().machine.has_deleted()
    }

    /// Whether the running turn deletes the grain.
    pub(crate) fn is_deleting(&self) -> bool {
        self.turn(|turn| turn.transaction.is_deletion()).unwrap_or(false)
    }
}

#[cfg(feature = "serde")]
impl Driver {
    pub(crate) fn set_job_hooks(&self, hooks: &Arc<impl JobHooks + 'static>) {
        if let Some(struct_grain) = &self.struct_grain {
            struct_grain.job_hooks.get_or_init(|| Arc::downgrade(hooks) as _);
        }
    }
}
