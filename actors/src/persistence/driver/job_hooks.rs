//! Lets the jobs of a grain take part in its deletion and its wakes. Their code belongs to a higher layer.

use futures_util::future::BoxFuture;
use gristmill_core::transaction::job::{CallingJob, Message};
use gristmill_storage::StorageError;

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
