//! The steps of a cell around the deletion of its grain. No message that the grain has sent to itself may reach a later
//! activation, where it would create the grain again.

use std::sync::Arc;

use gristmill_core::placement::deactivation::{Cause, Start};
use gristmill_core::transaction::job::{CallingJob, Message};
use gristmill_storage::{Reminder, StorageError};

use super::Cell;
use crate::call::{Envelope, ErrorCode, GrainError, Reply, Reserved, Running};
use crate::persistence::{DeletingTurn, Driver};
use crate::runtime::sync::lock;

impl Cell {
    /// Makes the deleting turn of `message` end the jobs whose fallback it must not send.
    pub(super) async fn end_jobs(
        &self,
        driver: &Driver,
        message: &Envelope,
        reply: &Reply,
    ) -> Result<(), StorageError> {
        let Some(hooks) = driver.readers.job_hooks() else { return Ok(()) };
        let caller = message.origin.metadata.calling_job().filter(|_| message.origin.deadline.is_some());
        hooks.end_jobs(&DeletingTurn { caller, reply, queued_messages: &|| self.queued_job_messages(driver) }).await
    }

    /// Rejects the dequeued call of a job if the grain was deleted since the job began. Returns `true` if it has.
    #[cold]
    pub(super) fn reject_if_deleted(&self, caller: &CallingJob) -> bool {
        let hooks = self.context.known_driver().and_then(|driver| driver.readers.job_hooks());
        if hooks.is_none_or(|hooks| hooks.admits_call(caller)) {
            return false;
        }
        let problem = "the calling job was cancelled, or its grain was deleted";
        self.take_caller().reply.answer(Err(GrainError::new(ErrorCode::NotFound, problem)));
        true
    }

    /// Marks a one-way message that a grain with stored data is sending to itself.
    #[inline]
    pub(super) fn mark_if_self_sent(&self, message: &mut Envelope) {
        if message.is_one_way()
            && self.context.known_driver().is_some()
            && !message.is_hint()
            && Running::sender().is_some_and(|sender| Arc::ptr_eq(&sender, &self.context.identity))
        {
            message.origin.metadata.set_self_sent();
        }
    }

    /// Closes the mailbox, and drops the grain's one-way messages to itself and the calls of its removed reminders.
    /// The timers, tasks and reads that await a call end with the activation.
    pub(super) fn drop_own_messages(&self, reminders: &[Reminder]) {
        let mut dropped = Vec::new();
        {
            let mut work = lock(&self.work);
            let mut inner = self.lock();
            self.apply(&mut inner, Cause::Stopped, Start::Deferred);
            for queue in work.iter_mut().map(|work| &mut work.queue).chain([&mut inner.mailbox]) {
                for message in std::mem::take(queue) {
                    if is_own(&message, reminders) {
                        dropped.push(message);
                    } else {
                        queue.push_back(message);
                    }
                }
            }
        }
        for mut message in dropped {
            // A reminder without a reply would be retried.
            message.reply.take().answer(Reply::empty());
        }
    }

    fn queued_job_messages(&self, driver: &Driver) -> Vec<Message> {
        let work = lock(&self.work);
        let inner = self.lock();
        let queued = work.iter().flat_map(|work| &work.queue).chain(&inner.mailbox);
        let queued = queued.filter(|message| message.is(Reserved::Job)).map(|message| message.data.clone());
        driver.waiting_job_messages().into_iter().chain(queued).filter_map(|data| data.decode().ok()).collect()
    }
}

fn is_own(message: &Envelope, reminders: &[Reminder]) -> bool {
    if message.is_one_way() {
        return message.origin.metadata.is_self_sent();
    }
    let removed = reminders.iter().find(|reminder| reminder.method == message.message);
    removed.is_some_and(|removed| message.data.decode().is_ok_and(|sent: Reminder| sent.version == removed.version))
}
