//! The turns that start a [child](super::children), store its answer, or cancel it.
//!
//! A child in its parent's grain is opened at once, also beyond `max_open` or in a pause. So is a grandchild that
//! arrives in a queue whose jobs await children, because one of those may be its ancestor. Their steps are limited as
//! usual.
//!
//! The answer and the cancellation are durable calls, so they can cross. A late answer is dropped, and does not create
//! a deleted parent again. A deletion of the child's grain is a failure for the parent, unless the child returns `()`
//! and has no step left.
//!
//! A child that refuses leaves no row. Its answer carries its records instead, so that an operator's retry of the
//! parent can start it again under the same id. It then resumes like a dead letter, and repeats no step that has
//! succeeded.

use alloc::boxed::Box;

use bytes::Bytes;
use prost::Message as _;

use super::backlog::QueueId;
use super::message::{JobId, Message, Request, Step};
use super::table::Jobs;
use super::turn::{JobError, JobTurn};
use crate::transaction::batch::turn::Outgoing;
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::format::{StoredCall, encoded};
use crate::transaction::stored::keys;
use crate::transaction::stored::schema::{ChildMessage, PendingChild};
use crate::work::concurrency::has_room_for_child;

impl Jobs {
    /// Starts the child of an [admitted](Self::admit) request, if it has one. Then [apply](Self::apply) the request.
    ///
    /// # Errors
    /// The grain has too many children, or too many jobs for a child of its own.
    pub fn start_child<S>(&mut self, message: &mut Message, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        let (Some(call), Some(Request::Update(record))) = (message.child.take(), &message.request) else {
            return Ok(());
        };
        let parent = &message.job;
        let index = message.position.steps;
        let id = Bytes::copy_from_slice(&record.key(parent).to_be_bytes());
        let job_depth = self.get(parent).map_or(0, |(call, _)| call.job_depth).saturating_add(1);
        let child = PendingChild { grain: call.target(), id: id.clone(), record: encoded(record) };
        self.children.add(parent, index, child, turn)?;

        let mut call = StoredCall { id, job_depth, ..*call }.into_child(turn.grain, parent, index);
        if !call.is_for(turn.grain) {
            turn.send(call);
            return Ok(());
        }
        turn.restore_steps(&mut call);
        self.open_child(call, turn)
    }

    /// Opens a child without queueing it, because its ancestor may be what keeps the queue from opening another job.
    pub(super) fn open_child<S>(&mut self, call: StoredCall, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        if !has_room_for_child(call.job_depth, self.jobs.values().map(|job| job.call.job_depth)) {
            return Err(JobError::TooManyOpenJobs);
        }
        self.open(call, turn);
        Ok(())
    }

    /// Whether it is a child, and an open job of its queue may be an ancestor that waits for it through other grains.
    pub(super) fn may_be_awaited_by_its_queue(&self, call: &StoredCall) -> bool {
        if !call.is_child() || self.children.len() == 0 {
            return false;
        }
        let queue = QueueId::of(call.queue());
        let mut outer =
            self.iter().filter(|job| job.queue == queue && job.call.job_depth.saturating_add(1) < call.job_depth);
        outer.any(|job| self.children.has_any(&job.call.id))
    }

    /// Whether the child that a job has started with the record `index` has yet to answer.
    #[must_use]
    pub fn awaits_child(&self, parent: &JobId, index: u32) -> bool {
        self.children.get(parent, index).is_some()
    }

    /// Handles the durable call [`CHILD`](super::CHILD). It changes nothing in a grain that was deleted.
    ///
    /// # Errors
    /// The grain has too many pending cancellations.
    pub fn receive<S>(&mut self, message: ChildMessage, turn: &mut JobTurn<'_, S>) -> Result<(), JobError> {
        let ChildMessage { child, parent, index, outcome } = message;
        if parent.is_empty() {
            // The call that starts it may be waiting for a retry, under its id.
            turn.transaction.calls.extend(child.first_chunk().copied().map(Outgoing::Unschedule));
            return self.cancel(&child, turn);
        }

        let Some(pending) = self.children.get(&parent, index).filter(|pending| pending.id == child) else {
            return Ok(());
        };
        // Version 0.1.4 ends a parent without removing the rows of its children.
        if let Some(record) = Step::decode(pending.record.clone()).ok().filter(|_| self.get(&parent).is_some()) {
            let record = Step { child: Some(Box::new(outcome)), ..record };
            turn.put(keys::step(turn.grain, &parent, index), RowChange::Set(encoded(&record)));
        }
        self.children.remove(&parent, index, turn);
        self.watch(turn);
        Ok(())
    }
}
