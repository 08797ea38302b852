//! The steps of a cell before and after the method of a part of an atomic call.

mod caller;

use std::sync::Arc;

use gristmill_core::transaction::AtomicKeys;
use gristmill_core::transaction::atomic::{Mode, Stage};
use smol_str::{SmolStr, format_smolstr};

use super::Cell;
use super::transactions::InternalStep;
use crate::call::atomic::{AtomicCall, Visit, cancelled};
use crate::call::{Envelope, ErrorCode, GrainError, Reply, ReplyTo};
use crate::persistence::{Driver, KeyCheck, PartCaller as _};
use crate::runtime::sync::lock;
use crate::telemetry::activity::Source;

impl Cell {
    /// Begins the turn of a part, once the grain's earlier changes are stored.
    pub(super) async fn begin_part(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
    ) -> Result<InternalStep, GrainError> {
        let participant = driver.participant();
        let call = decode(message)?;
        participant.check_kind(&call)?;
        driver.backend.record_use();
        if call.only_activates {
            self.take_caller().reply.answer(Reply::empty());
            return Ok(InternalStep::Done);
        }
        self.accept_probes(call.hop);
        if self.is_gone() {
            return Err(cancelled());
        }
        let may_commit = call.mode() == Mode::Commit || call.refusal.is_some();
        if !self.await_earlier_changes(driver, message).await? {
            return Ok(InternalStep::Done);
        }

        // The permit of the first part covers the later ones, which must not wait while it holds its grain.
        if call.position() == 0 {
            // A later part holds other grains while it waits. Here only an older call passes, because newer ones
            // would reorder the calls of a task and could starve this one.
            if self.try_let_part_pass(message, |part| part.is_part_of_older_call(message)) {
                return Ok(InternalStep::Done);
            }
            let work = driver.work_of_wrapped(&call.method, message);
            let work = if may_commit { work } else { work.read() };
            if !self.admit(driver, message, work.at_job_depth(call.job_depth)).await
                // A commit without a turn may have begun during the wait.
                || !participant.may_begin() && !self.await_earlier_changes(driver, message).await?
            {
                return Ok(InternalStep::Done);
            }
        }

        let keys = participant.keys(&call)?;
        let mut visit = Visit { call, stored_answer: None };
        if let Some(keys) = keys.as_ref().filter(|_| may_commit && visit.call.stores_key)
            && !self.check_key(driver, message, keys, &mut visit).await?
        {
            return Ok(InternalStep::Done);
        }

        let part = unwrapped(&visit.call, message);
        let is_duplicate = visit.call.mode() == Mode::Duplicate;
        let copied_refusal = visit.call.refusal.take().filter(|_| visit.stored_answer.is_none());
        participant.begin(visit, keys.as_ref());
        if let Some(refusal) = copied_refusal {
            self.end_turn(Err(GrainError::from(*refusal)));
            return Ok(InternalStep::Done);
        }
        self.advance(Stage::Running);
        if is_duplicate {
            self.end_exclusive_turn(driver, &part, Reply::empty()).await;
            return Ok(InternalStep::Done);
        }
        Ok(InternalStep::Call(Box::new(part), Source::Direct))
    }

    /// Marks the visit as a duplicate if its key has an answer. Returns `false` like
    /// [`await_earlier_changes`](Self::await_earlier_changes).
    async fn check_key(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        keys: &AtomicKeys,
        visit: &mut Visit,
    ) -> Result<bool, GrainError> {
        let participant = driver.participant();
        let mut needs_lookup = participant.needs_lookup(keys);
        loop {
            if needs_lookup && !self.await_lookup(driver, message, &[keys.own.clone(), keys.other.clone()]).await? {
                return Ok(false);
            }
            let checked = self.run("check a key", None, &mut None, || participant.check_key(&visit.call, keys)).await;
            match checked.map_err(GrainError::internal)?? {
                KeyCheck::New => return Ok(true),
                KeyCheck::Duplicate(answer) => {
                    visit.found(answer);
                    return Ok(true);
                }
                KeyCheck::NeedsLookup => needs_lookup = true,
            }
        }
    }

    /// Returns `false` if the message is queued again, or has been answered.
    async fn await_earlier_changes(&self, driver: &Arc<Driver>, message: &Envelope) -> Result<bool, GrainError> {
        let participant = driver.participant();
        if driver.flusher().is_some() {
            let flushed = self.run("flush", None, &mut self.running(), || driver.flush_before_part()).await;
            flushed.map_err(GrainError::internal)??;
            if !self.is_still_wanted(message).await {
                return Ok(false);
            }
        }
        if participant.may_begin() {
            return Ok(true);
        }
        // The wait may outlast an outage. In the queue, the message expires without having run.
        self.requeue_first(message);
        self.await_commits(driver).await;
        Ok(false)
    }

    /// Ends the turn of a part, and waits for its outcome.
    pub(super) async fn end_part(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        mut visit: Visit,
        answer: Result<Reply, GrainError>,
    ) {
        let participant = driver.participant();
        let ended = || async {
            match driver.prepare_part(&mut visit, message, answer).await {
                Ok(result) => {
                    self.report_wait(&visit.call);
                    participant.complete(visit, message, result, self).await;
                }
                Err(error) => drop(self.end_turn(Err(error))),
            }
        };

        let mut running = self.running();
        if let Some(running) = &mut running {
            // The wait limit ends a deadlock, so the call to the next grain needs no call chain.
            running.is_read = true;
        }
        if let Err(interruption) = self.run("end a part", None, &mut running, ended).await {
            self.end_turn(Err(GrainError::new(ErrorCode::Unknown, format!("the atomic call {interruption}"))));
        }
    }

    /// Shows operators which grain the running turn waits for.
    fn report_wait(&self, call: &AtomicCall) {
        if let Some(next) = call.later_parts.first()
            && let Some(work) = &mut *lock(&self.work)
        {
            work.method = format_smolstr!("{} (waiting for {})", call.method, next.grain);
            work.registration = None;
        }
    }
}

fn decode(message: &Envelope) -> Result<AtomicCall, GrainError> {
    let call = message.data.decode().ok().filter(|call: &AtomicCall| Mode::is_valid(call.mode));
    call.ok_or_else(|| GrainError::new(ErrorCode::InvalidArgument, "the atomic call is malformed"))
}

/// The call of the part's method.
fn unwrapped(call: &AtomicCall, message: &Envelope) -> Envelope {
    let mut origin = message.origin.clone();
    origin.metadata.set_atomic_part();
    Envelope {
        message: SmolStr::new(&call.method),
        data: call.message.clone().into(),
        origin,
        reply: ReplyTo::default(),
    }
}
