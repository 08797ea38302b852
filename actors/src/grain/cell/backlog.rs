//! The background work in a mailbox: durable calls, the messages of topics, and the requests of jobs. It begins when it
//! has its permits, and lets callers pass.

use std::collections::VecDeque;
use std::sync::Arc;

use gristmill_core::request::NotDeliveredReason;
use gristmill_core::topic::log::Published;
use smol_str::SmolStr;

use super::Cell;
use super::transactions::InternalStep;
use crate::call::{Call, Envelope, GrainError, Purpose, ReplyTo, Reserved};
use crate::node::Work;
use crate::persistence::{Driver, Needs, TurnPermit};
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::activity::Source;

/// The number of messages that wait outside the mailbox, so that they leave its capacity to callers.
const MAX_BACKLOG: usize = 16_384;

impl Cell {
    /// Begins background work, or makes it wait outside the mailbox. `granted` is the permit that it has waited for.
    pub(super) async fn begin_background(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        granted: Option<TurnPermit>,
    ) -> Result<InternalStep, GrainError> {
        let published = message.is(Reserved::Published).then(|| Call::new(message).decode_unnamed()).transpose()?;
        let needs = match &published {
            Some(published) => self.needs_of_published(driver, published),
            None if message.is(Reserved::Ticket) => driver.needs_of_ticket(self.settings.max_concurrent_durable_calls),
            None => self.needs_of_job(),
        };
        if !driver.try_admit(message, &needs, granted) {
            driver.defer(message, self.take_caller().reply, needs);
            return Ok(InternalStep::Done);
        }
        if needs.method.is_some() {
            self.allow_commit_delay(driver);
        }
        match published {
            Some(published) => Box::pin(self.handle_published(driver, message, published)).await,
            None if message.is(Reserved::Ticket) => Ok(self.handle_ticket(driver).await),
            None => Ok(InternalStep::Call(Box::new(message.copy_for(ReplyTo::default())), Source::Direct)),
        }
    }

    /// Handles a [`Reserved::Permitted`]: begins the first message that has waited, and puts the others behind it.
    pub(super) async fn resume_background(&self, driver: &Arc<Driver>) -> Result<InternalStep, GrainError> {
        let Some((mut messages, permit)) = driver.take_permitted() else { return Ok(InternalStep::Done) };
        let Some(mut first) = messages.pop_front() else { return Ok(InternalStep::Done) };
        {
            let mut slot = lock(&self.work);
            let Some(work) = slot.as_deref_mut().filter(|_| self.may_begin_turn()) else {
                return Ok(InternalStep::Done);
            };
            work.resume(&mut first);
            while let Some(message) = messages.pop_back() {
                work.queue.push_front(message);
            }
        }
        self.begin_background(driver, &first, Some(permit)).await
    }

    /// Lets the commit of the next turn wait for a permit, unless a caller or a drain would wait with it.
    fn allow_commit_delay(&self, driver: &Driver) {
        if !driver.pipeline.is_expedited() || !driver.pipeline.is_settled() {
            return;
        }
        let work = lock(&self.work);
        let inner = self.lock();
        let mut queued = work.iter().flat_map(|work| &work.queue).chain(&inner.mailbox);
        if !self.is_closed() && !queued.any(Envelope::is_direct_call) {
            driver.pipeline.allow_commit_delay();
        }
    }

    fn needs_of_published(&self, driver: &Driver, published: &Published) -> Needs {
        let is_in_memory =
            published.live.is_some() && (driver.pipeline.serves_from_memory() || driver.is_memory_grain());
        Needs {
            method: (!is_in_memory).then(|| SmolStr::new(&published.method)),
            limit: self.settings.max_concurrent_durable_calls.filter(|_| published.may_run_handler()),
            deaths: 0,
        }
    }

    /// A handover has a grace period. So a runner on another member does not wait, nor one whose grain is draining.
    fn needs_of_job(&self) -> Needs {
        let is_local = lock(&self.work).as_ref().is_some_and(|work| work.caller.is_local());
        let may_wait = is_local && !self.is_closed();
        Needs { method: may_wait.then(|| SmolStr::new_static(Work::JOBS)), ..Needs::default() }
    }

    /// If the time slice is used up, puts this message and the rest of the backlog behind the waiting callers, and
    /// returns `true`.
    pub(super) fn yield_to_callers(&self, message: &Envelope) -> bool {
        let mut slot = lock(&self.work);
        let Some(work) = slot.as_deref_mut() else { return false };
        if work.slice.admits(wall_clock()) {
            return false;
        }
        let mut inner = self.lock();
        if !self.may_begin_turn() {
            return false;
        }
        if self.is_closed() && message.is(Reserved::Published) {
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
    message.purpose() == Some(Purpose::Background) || message.is(Reserved::Permitted)
}
