//! One grain's part of an attempt, as the driver of `gristmill` runs it.

use std::mem::take;

use gristmill_core::transaction::atomic::{self, Answer, Mode, Part};
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::{AtomicKeys, Outcome, Rejection, StoredAnswer, Transaction, Verdict, Write};
use prost::bytes::Bytes;
use rand::RngExt as _;

use super::io::{Query, Writer};
use super::{DEADLINE, Event, World};
use crate::transactions::atomic::Defect;
use crate::transactions::atomic::cell::{Input, Mail, Message, Phase, Sender, Visit, Waiter, reply_after, returned};
use crate::transactions::atomic::oracle::{GRAINS, Reply};
use crate::transactions::cell::StorageFault;
use crate::transactions::storage::Statement;

impl World {
    pub(super) fn begin_part(&mut self, number: usize, message: Message) {
        let call = self.oracle.call_of(message.attempt);
        let stores_key = self.oracle.calls[call].has_key && message.position == 0;
        let has_one_key = self.has(Defect::OneKey);
        let cell = &mut self.cells[number];
        let keys = AtomicKeys::new(&self.grains[cell.grain], "run", &call.to_string(), &[0; 16], message.owns_key);
        let keys = keys.filter(|_| stores_key);
        let Some(machine) = &cell.machine else { return };
        if !take(&mut cell.has_looked_up)
            && let Some(keys) =
                keys.clone().filter(|it| machine.needs_lookup_of_both(it) || machine.needs_lookup(&it.own))
        {
            cell.mailbox.push_front(Mail::Part(message));
            cell.is_loading = true;
            self.handle(number, Input::LookUp(vec![keys.own, keys.other]));
            return;
        }

        let key = keys.as_ref().map(|keys| if has_one_key { &keys.own } else { machine.choose_key(keys) }).cloned();
        let before = machine.snapshot().cloned();
        cell.visit = Some(Visit { message, phase: Phase::Running, stored_answer: None, before });
        match key {
            Some(key) => self.handle(number, Input::KeyedCall(key, Waiter::Key)),
            None => self.begin_method(number),
        }
    }

    /// The key has an answer, or could not be checked.
    pub(super) fn key_checked(&mut self, cell: usize, verdict: &Verdict<StorageFault>) {
        let is_short = self.has(Defect::ShortDuplicate);
        let Some(visit) = &mut self.cells[cell].visit else { return };
        match verdict {
            Verdict::Duplicate(answer) if is_short => self.leave(cell, stored_reply(answer)),
            Verdict::Duplicate(answer) => {
                visit.stored_answer = Some(stored_reply(answer));
                visit.message.mode = Mode::Duplicate;
                self.report.duplicates += 1;
                self.begin_method(cell);
            }
            _ => self.leave(cell, reply_after(verdict, Reply::Aborted)),
        }
    }

    pub(super) fn begin_method(&mut self, cell: usize) {
        let takes = if self.random.random_bool(0.1) { self.random.random_range(0..30) } else { 0 };
        self.schedule(takes, Event::EndMethod(cell));
    }

    /// Runs the method, and ends its turn.
    pub(super) fn end_part(&mut self, cell: usize) {
        let Some(visit) = &self.cells[cell].visit else { return };
        let Message { attempt, mode, position, sender, .. } = visit.message;
        let ran = if mode == Mode::Duplicate { Some(Box::default()) } else { self.run_method(cell, attempt, position) };
        let (waiter, outcome) = if ran.is_some() {
            (Waiter::Part(attempt), returned())
        } else {
            self.cells[cell].visit = None;
            (self.waiter(sender, attempt, Reply::Refused(attempt)), Outcome::Rejected(refusal(attempt)))
        };

        let mut transaction: Box<Transaction<Statement>> = ran.unwrap_or_default();
        transaction.set_part(Part {
            mode,
            stores_refusal: position == 0 && !self.has(Defect::LostRefusal),
            checks_absence: false,
        });
        self.handle(cell, Input::TurnEnded(waiter, outcome, Some(transaction)));
    }

    /// The machine has undone or stored a part. That needs an answer only if the part was never forwarded.
    pub(super) fn part_ended(&mut self, cell: usize, attempt: usize) {
        if self.visit_of(cell, attempt).is_some_and(|visit| visit.phase == Phase::Running) {
            self.leave(cell, Reply::Aborted);
        }
    }

    pub(super) fn forward(&mut self, cell: usize, write: Option<Write<Statement>>) {
        let Some(visit) = &mut self.cells[cell].visit else { return };
        visit.phase = Phase::Forwarded;
        let writes = take(&mut visit.message.writes);
        let mut message = Message { writes, sender: Sender::Cell(cell), ..visit.message };
        let parts = &self.oracle.calls[self.oracle.call_of(message.attempt)].parts;
        let is_skipped =
            self.has(Defect::UncheckedRead) && message.position > 0 && !parts[message.position].1.is_change();
        message.writes.extend(write.filter(|_| !is_skipped));
        message.position += 1;

        let Some((next, _)) = parts.get(message.position).copied() else {
            self.commit_all(cell, message);
            return;
        };
        if !self.has(Defect::NoWaitLimit) {
            self.schedule(atomic::wait_limit(message.count, DEADLINE), Event::WaitLimit(cell, message.attempt));
        }
        if self.has(Defect::Resend) {
            self.transmit(Event::Deliver(next, Mail::Part(message.clone())));
        }
        self.transmit(Event::Deliver(next, Mail::Part(message)));
    }

    fn commit_all(&mut self, cell: usize, Message { attempt, mut writes, .. }: Message) {
        atomic::complete(&mut writes, &[Bytes::from(attempt.to_string())]);
        for write in writes.iter_mut().filter(|_| self.has(Defect::LostKey)) {
            write.rows.retain(|(key, _)| !Table::Answers.has(key));
        }
        if writes.is_empty() {
            self.schedule(0, Event::Reply(Sender::Cell(cell), attempt, Reply::Returned(attempt)));
        } else {
            self.ask(cell, Query::Commit(Writer::LastPart(attempt), writes));
        }
    }

    /// Handles the answer of the next grain, or the definite result of the commit.
    pub(super) fn receive_answer(&mut self, cell: usize, attempt: usize, reply: Reply) {
        let if_stored = if matches!(reply, Reply::Returned(_)) { reply } else { Reply::Unknown };
        if let Some(sender) = self.cells[cell].relays.remove(&attempt) {
            self.transmit(Event::Reply(sender, attempt, if_stored));
            return;
        }
        let Some(visit) = self.visit_of(cell, attempt) else { return };
        match visit.phase {
            Phase::Forwarded if reply == Reply::Unknown => self.fence(cell, attempt, Some(Reply::Unknown)),
            Phase::Forwarded => self.pass_back(cell, reply),
            Phase::Fencing(None) => visit.phase = Phase::Fencing(Some(if_stored)),
            Phase::Running | Phase::Fencing(Some(_)) => {}
        }
    }

    fn pass_back(&mut self, cell: usize, reply: Reply) {
        let Some(Visit { message, stored_answer, .. }) = self.cells[cell].visit.take() else { return };
        let (answer, reply) = match reply {
            Reply::Returned(_) if message.mode == Mode::Read => (Answer::Succeeded, reply),
            Reply::Returned(_) => (Answer::Succeeded, self.confirm_activation(cell, stored_answer.unwrap_or(reply))),
            Reply::Refused(attempt) => (Answer::Refused(refusal(attempt)), reply),
            Reply::Aborted | Reply::Unknown => (Answer::Failed, Reply::Aborted),
        };
        let waiter = self.waiter(message.sender, message.attempt, reply);
        self.handle(cell, Input::Answered(waiter, answer));
    }

    pub(super) fn reach_wait_limit(&mut self, cell: usize, attempt: usize) {
        if self.visit_of(cell, attempt).is_none_or(|visit| visit.phase != Phase::Forwarded) {
            return;
        }
        let mut awaited = std::iter::successors(self.awaited_by(cell), |cell| self.awaited_by(*cell)).take(GRAINS);
        if awaited.any(|other| other == cell) {
            self.check(Err(("A8", format!("cell {cell} waits for itself"))));
        }
        self.fence(cell, attempt, None);
    }

    /// The activation in whose mailbox the message of this one waits.
    fn awaited_by(&self, cell: usize) -> Option<usize> {
        let attempt = self.cells[cell].visit.as_ref().filter(|it| it.phase == Phase::Forwarded)?.message.attempt;
        let is_own = |mail: &Mail| matches!(mail, Mail::Part(it) if it.attempt == attempt);
        self.cells.iter().position(|other| other.machine.is_some() && other.mailbox.iter().any(is_own))
    }

    /// Ends an attempt that has no definite answer.
    pub(super) fn fence(&mut self, cell: usize, attempt: usize, if_stored: Option<Reply>) {
        let assumed = self.has(Defect::AssumedSuccess).then_some(Reply::Returned(attempt));
        let has_fence = !self.has(Defect::NoFence);
        let Some(visit) = self.visit_of(cell, attempt) else { return };
        if has_fence {
            visit.phase = Phase::Fencing(assumed.or(if_stored));
            self.handle(cell, Input::Answered(Waiter::Fence, Answer::Unknown(StorageFault::MayBeStored)));
        } else {
            self.pass_back(cell, Reply::Aborted);
        }
    }

    pub(super) fn fence_ended(&mut self, cell: usize, verdict: &Verdict<StorageFault>) {
        let Some(Visit { message, phase: Phase::Fencing(if_stored), .. }) = &self.cells[cell].visit else { return };
        let Message { attempt, sender, .. } = *message;
        let is_confirmed = self.confirm_activation(cell, Reply::Returned(attempt)) != Reply::Unknown;
        match (verdict, *if_stored) {
            (Verdict::Confirmed, Some(reply)) if is_confirmed => self.leave(cell, reply),
            (Verdict::Confirmed, None) if is_confirmed => {
                self.cells[cell].visit = None;
                self.cells[cell].relays.insert(attempt, sender);
            }
            (Verdict::Aborted, _) => self.leave(cell, Reply::Aborted),
            _ => self.leave(cell, Reply::Unknown),
        }
    }

    /// Gives up the visit of an activation that is stopped by force.
    pub(super) fn abandon_visit(&mut self, cell: usize) {
        if self.cells[cell].visit.take().is_some_and(|visit| !matches!(visit.phase, Phase::Fencing(_))) {
            self.handle(cell, Input::Answered(Waiter::Fence, Answer::Unknown(StorageFault::MayBeStored)));
        }
    }

    fn confirm_activation(&self, cell: usize, reply: Reply) -> Reply {
        if self.holds_lease(cell) || self.has(Defect::NoLease) { reply } else { Reply::Unknown }
    }

    /// The waiter that sends a reply after the machine has confirmed it.
    fn waiter(&mut self, sender: Sender, attempt: usize, reply: Reply) -> Waiter {
        let is_stored =
            matches!(reply, Reply::Returned(_)) && self.oracle.calls[self.oracle.call_of(attempt)].has_change();
        if self.has(Defect::NoCheck) && !is_stored {
            self.schedule(0, Event::Reply(sender, attempt, reply));
        }
        Waiter::Reply(sender, attempt, reply)
    }

    /// Ends the visit with a reply that needs no confirmation.
    fn leave(&mut self, cell: usize, reply: Reply) {
        if let Some(Visit { message, .. }) = self.cells[cell].visit.take() {
            self.transmit(Event::Reply(message.sender, message.attempt, reply));
        }
    }

    fn visit_of(&mut self, cell: usize, attempt: usize) -> Option<&mut Visit> {
        self.cells[cell].visit.as_mut().filter(|visit| visit.message.attempt == attempt)
    }
}

fn refusal(attempt: usize) -> Rejection {
    Rejection { message: attempt.to_string(), ..Rejection::default() }
}

/// The results and the refusal both name the attempt that has stored them.
fn stored_reply(answer: &StoredAnswer) -> Reply {
    if answer.error.is_empty() {
        String::from_utf8_lossy(&answer.data).trim_matches(['[', ']']).parse().map_or(Reply::Unknown, Reply::Returned)
    } else {
        answer.problem.parse().map_or(Reply::Unknown, Reply::Refused)
    }
}
