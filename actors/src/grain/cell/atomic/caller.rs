//! Lets the previous grain of an atomic call probe and cancel its attempt.
//!
//! The reply channel of an attempt decides whether it can still be stored. A cancellation takes the channel only before
//! the attempt is passed on, and an attempt without one is never passed on. Both happen under the lock of the batch.

use std::collections::VecDeque;

use gristmill_core::transaction::atomic::Stage;
use gristmill_messages::Payload;
use smol_str::SmolStr;

use crate::call::atomic::{Probe, ProbeReply, cancelled};
use crate::call::{Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::grain::cell::Cell;
use crate::grain::cell::mailbox::PartProgress;
use crate::persistence::{Caller, PartCaller};
use crate::runtime::sync::lock;

impl Cell {
    /// Answers a [`Probe`]. It may be called from any task.
    #[cold]
    pub(in crate::grain) fn answer_probe(&self, message: &Envelope) -> Result<Reply, GrainError> {
        let probe = message.data.decode().ok().filter(|probe: &Probe| probe.hop != 0);
        let probe = probe.ok_or_else(|| GrainError::new(ErrorCode::InvalidArgument, "the probe is malformed"))?;
        let stage = self.probe_dequeued(probe).unwrap_or_else(|| self.probe_others(probe));
        Ok(Reply { message: SmolStr::default(), data: Payload::encode(&ProbeReply { stage: stage.into() }) })
    }

    /// Records that the dequeued message is the part with this id.
    pub(super) fn accept_probes(&self, hop: u32) {
        lock(&self.work).get_or_insert_default().part = PartProgress { hop, ..PartProgress::default() };
    }

    fn probe_dequeued(&self, probe: Probe) -> Option<Stage> {
        let mut slot = lock(&self.work);
        let work = slot.as_mut().filter(|work| work.part.hop == probe.hop && !work.caller.is_none())?;
        let stage = work.part.stage;
        if !probe.cancels {
            return Some(stage);
        }
        work.part.is_cancelled = true;
        let caller = if stage.has_passed_on() { ReplyTo::default() } else { work.caller.take() };
        drop(slot);

        caller.answer(Err(cancelled()));
        // The task cancels the attempt at the next grain.
        let waker = self.lock().waker.clone();
        if let Some(waker) = waker {
            waker.wake();
        }
        Some(stage)
    }

    /// Looks for an attempt that is still queued, or already undone.
    fn probe_others(&self, probe: Probe) -> Stage {
        if probe.cancels
            && let Some(mut queued) = self.remove_queued(probe.hop)
        {
            queued.reply.take().answer(Err(cancelled()));
            return Stage::Waiting;
        }
        self.context.known_driver().map_or(Stage::Waiting, |driver| driver.participant().probe_undone(probe))
    }

    fn remove_queued(&self, hop: u32) -> Option<Envelope> {
        let remove = |queue: &mut VecDeque<Envelope>| {
            let position = queue.iter().position(|message| message.atomic_header().is_some_and(|it| it.hop == hop))?;
            queue.remove(position)
        };
        let mut work = lock(&self.work);
        work.as_mut().and_then(|work| remove(&mut work.queue)).or_else(|| remove(&mut self.lock().mailbox))
    }
}

impl PartCaller for Cell {
    fn advance(&self, stage: Stage) -> bool {
        let mut slot = lock(&self.work);
        let Some(work) = slot.as_mut() else { return false };
        work.part.stage = stage;
        !work.is_caller_gone()
    }

    fn is_gone(&self) -> bool {
        lock(&self.work).as_ref().is_none_or(|work| work.part.is_cancelled || work.is_caller_gone())
    }

    fn take(&self) -> Caller {
        let caller = self.take_caller();
        self.expire_at(&mut self.lock(), caller.deadline.filter(|_| caller.reply.is_local()));
        caller
    }
}
