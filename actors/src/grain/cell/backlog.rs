//! Lets callers pass the durable work that arrives in the mailbox: the messages of topics, and the requests of jobs.

use std::collections::VecDeque;

use gristmill_core::request::NotDeliveredReason;

use super::Cell;
use crate::call::Envelope;
use crate::call::reserved::{JOB, PERMITTED, PUBLISHED};
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// The number of messages that wait outside the mailbox, so that they leave its capacity to callers.
const MAX_BACKLOG: usize = 16_384;

impl Cell {
    /// If the time slice is used up, puts this message and the rest of the backlog behind the waiting callers, and
    /// returns `true`.
    pub(super) fn yield_to_callers(&self, message: &Envelope) -> bool {
        let mut slot = lock(&self.work);
        let Some(work) = slot.as_deref_mut() else { return false };
        if work.slice.admits(wall_clock()) {
            return false;
        }
        let mut inner = self.lock();
        if inner.is_discarded() {
            return false;
        }
        if inner.drain.is_some() && message.message == PUBLISHED {
            // Callers wait for the next activation, which can take over the messages.
            let caller = work.take_caller().reply;
            drop(inner);
            drop(slot);
            caller.not_delivered(NotDeliveredReason::Stopping);
            return true;
        }

        work.slice.end();
        let current = message.copy_for(work.take_caller().reply);
        let waiting = [current].into_iter().chain(work.queue.drain(..)).chain(inner.mailbox.drain(..));
        let (mut backlog, callers): (VecDeque<_>, VecDeque<_>) = waiting.partition(is_backlog);
        inner.mailbox.extend(backlog.drain(backlog.len().min(MAX_BACKLOG)..));
        work.queue.extend(callers.into_iter().chain(backlog));
        true
    }
}

fn is_backlog(message: &Envelope) -> bool {
    message.is_reserved() && [PUBLISHED, PERMITTED, JOB].contains(&&*message.message)
}
