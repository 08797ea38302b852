//! Refuses the commands that would strand work. The library's own calls are listed like any other, but jobs and
//! subscriptions depend on them.

use super::filter::Filter;
use super::item::{Item, Status};
use crate::transaction::stored::format::{CHILD, JOB, QUEUE, SERIES, STORED_TOPIC_KIND};
use crate::transaction::stored::subscription::{RESUME, SUBSCRIBE, UNSUBSCRIBE};
use crate::work::poison::MAX_DEATHS;

/// Why an operator's command leaves a call as it is. Repeating the command does not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // the messages describe them
pub enum Refusal {
    #[error("the call `+job` resumes jobs: retry it, cancel them, or delete their grain")]
    ResumesJobs,
    #[error("the call `+queue` resumes queued jobs: retry it, cancel them, or delete their grain")]
    ResumesQueues,
    #[error("the call `+child` has the result of a child job, or cancels one: retry it instead")]
    ConcernsChild,
    #[error("the call `+every` continues a recurring call: to end that, select it by its id or by this method")]
    ContinuesSeries,
    #[error("the call `resume` delivers the stored messages of its topic, and ends with them: retry it instead")]
    ResumesTopic,
    #[error("a grain has already committed this change of its subscription: retry the call instead")]
    ChangesSubscription,
    #[error("the grain may have subscribed again since this `unsubscribe`: discard it instead")]
    OutdatedUnsubscription,
    #[error("a retry only ends backoffs, and the job is not failing: to end its sleep, use `gristmill wake`")]
    JobIsNotFailing,
}

impl Item {
    /// Checks that no other work depends on this call, which `filter` has selected.
    ///
    /// # Errors
    /// The call must be kept.
    pub fn check_discard(&self, filter: &Filter) -> Result<(), Refusal> {
        match &*self.method {
            JOB => return Err(Refusal::ResumesJobs),
            QUEUE => return Err(Refusal::ResumesQueues),
            CHILD => return Err(Refusal::ConcernsChild),
            _ => {}
        }
        // A series is due or failing for a moment, in which a command that clears a backlog must not end it.
        let is_intended = filter.id.is_some() || filter.method.is_some();
        if self.method == SERIES && self.status() != Status::Refused && !is_intended {
            return Err(Refusal::ContinuesSeries);
        }
        if self.grain.kind != STORED_TOPIC_KIND {
            return Ok(());
        }

        let is_dead_letter = self.status() == Status::Refused;
        match &*self.method {
            RESUME => Err(Refusal::ResumesTopic),
            // A full topic has rejected it, and would do so again.
            SUBSCRIBE if is_dead_letter && self.attempts < MAX_DEATHS => Ok(()),
            // The topic learns of it from the answer to its next message.
            UNSUBSCRIBE if is_dead_letter => Ok(()),
            SUBSCRIBE | UNSUBSCRIBE => Err(Refusal::ChangesSubscription),
            _ => Ok(()),
        }
    }

    /// Checks that this call may run out of order, and that a retry does something for it.
    ///
    /// # Errors
    /// The call must not be sent again.
    pub fn check_retry(&self) -> Result<(), Refusal> {
        if self.status() == Status::Running {
            return Err(Refusal::JobIsNotFailing);
        }
        if self.grain.kind == STORED_TOPIC_KIND && self.method == UNSUBSCRIBE && self.status() == Status::Refused {
            return Err(Refusal::OutdatedUnsubscription);
        }
        Ok(())
    }
}
