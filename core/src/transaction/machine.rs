//! The transactions of one activation.

mod committing;
mod flushing;
mod hooks;
mod parts;
mod reads;
mod recovering;
mod turns;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::{ActivationEpoch, ClusterIdentity, MemberId};

use super::batch::idempotency::{AnswerLookups, IdempotencyKey};
use super::batch::pipeline::{Batch, BatchKind, BatchPhase, Cause, Pipeline};
use super::batch::turn::Transaction;
use super::delivery::inbox::Inbox;
use super::delivery::schedule::Schedule;
use super::interface::{Effect, Environment, Event, Input, Load, Scan};
use super::outcome::Verdict;
use super::recovery::{Receipt, Recovery, Stage};
use super::row_read::{RowRead, RowScan};
use super::snapshot::Snapshot;
use super::stored::commit::{RowChange, Rows};
use super::stored::format::{Due, Sequence};
use super::stored::version::Version;
use super::write_behind::WriteBehind;
use crate::outbox::Outbox;
use crate::work::priority::TimeSlice;

/// The outbox of a [`Machine`].
pub type Out<C, S, E> = Outbox<Effect<C, S, E>, Event<E>>;

/// A caller, and its result if nothing fails.
type Waiter<C, E> = (C, Verdict<E>);

/// Decides what an activation commits and when, which durable calls it runs, and what its callers receive.
///
/// Commits are pipelined: the next turn may begin before the last one is stored. If a commit fails, nothing that ran on
/// top of it is stored or confirmed. The grain is deactivated, unless it can [recover](super::recovery).
///
/// `C` is a caller, `S` an SQL statement, and `E` a storage error.
#[derive(Debug)]
pub struct Machine<C, S, E> {
    grain: Arc<ClusterIdentity>,
    member: MemberId,
    status: Status,
    version: Version,
    pipeline: Pipeline<Waiter<C, E>, S>,
    /// The error of a save whose outcome is being resolved, or of a conflict whose cause is.
    unresolved: Option<Box<E>>,
    /// The cause of the running turn.
    running: Option<Box<Cause>>,
    /// A save of the running turn has finished, so that earlier commits have too.
    has_saved: bool,
    /// The grain's in-memory state differs from the stored state.
    has_diverged: bool,
    has_deleted: bool,
    /// See [`is_suspended`](Self::is_suspended).
    is_suspended: bool,
    /// A turn has needed no commit.
    has_plain_turns: bool,
    recovery: Recovery<E>,
    /// The state after the last successful turn. None for a grain that keeps its own state.
    snapshot: Option<Snapshot>,
    /// None until the first lookup.
    lookups: Option<Box<AnswerLookups>>,
    /// The time of the first input.
    activated: Option<u64>,
    /// None unless a check of the version is in flight.
    checks: Option<Box<Checks<C, E>>>,
    /// The sequence of the next call that the grain schedules.
    sequence: Sequence,
    /// None until the first wake.
    calls: Option<Box<Calls>>,
    /// None if the kind has no write-behind methods, and once nothing more may be flushed.
    write_behind: Option<Box<WriteBehind<E>>>,
}

/// Transitions only go down this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    Open,
    /// No new turn begins, but finished turns are committed.
    Closed,
    /// Nothing is committed except flushes and the removal of attempt markers.
    Broken,
}

/// Duplicates that wait for a check of the version.
#[derive(Debug)]
struct Checks<C, E> {
    in_flight: Vec<Waiter<C, E>>,
    /// Duplicates whose answer was found after that check began.
    next: Vec<Waiter<C, E>>,
}

/// The durable calls that the grain has to run.
#[derive(Debug, Default)]
struct Calls {
    inbox: Inbox,
    schedule: Schedule,
    has_ticket: bool,
    /// It begins when the ticket is first in the mailbox.
    slice: TimeSlice,
}

impl<C, S: Clone, E: Clone> Machine<C, S, E> {
    /// The versions of the record are derived from `random`.
    #[must_use]
    pub fn new(grain: Arc<ClusterIdentity>, member: MemberId, epoch: ActivationEpoch, random: u64) -> Self {
        Self {
            grain,
            member,
            status: Status::Open,
            version: Version::new(random),
            pipeline: Pipeline::new(),
            unresolved: None,
            running: None,
            has_saved: false,
            has_diverged: false,
            has_deleted: false,
            is_suspended: false,
            has_plain_turns: false,
            recovery: Recovery::new(),
            snapshot: None,
            lookups: None,
            activated: None,
            checks: None,
            sequence: Sequence { epoch: epoch.get(), number: 1 },
            calls: None,
            write_behind: None,
        }
    }

    /// Processes one input.
    pub fn handle(&mut self, environment: Environment<'_>, input: Input<C, S, E>, out: &mut Out<C, S, E>) {
        let now = environment.now;
        self.activated.get_or_insert(now);
        match input {
            Input::Wake(due) => self.wake(due, environment),
            Input::Timer => {
                if let Some(calls) = &mut self.calls {
                    calls.schedule.timer_expired();
                }
            }
            Input::Ticket => self.take_ticket(now, out),
            Input::LookUp(keys) => self.look_up(keys, out),
            Input::KeyedCall(key, caller) => self.begin_keyed(key, caller, out),
            Input::TurnEnded(caller, outcome, Some(transaction)) if transaction.part.is_some() => {
                self.end_part(caller, outcome, transaction, now, out);
            }
            Input::TurnEnded(caller, outcome, transaction) => self.end_turn(caller, outcome, transaction, now, out),
            Input::Read(caller) => self.read(caller, now, out),
            Input::Save(caller, state, entries) => self.save(caller, state, entries, out),
            Input::Prepare => self.prepare(now, out),
            Input::Committed(result) => self.committed(result, environment, out),
            Input::Answered(caller, answer) => self.answered(caller, answer, environment, out),
            Input::Scanned(scan, result) => self.scanned(scan, result, environment, out),
            Input::Loaded(load, result) => self.loaded(load, result, environment, out),
            Input::WriteBehind(input) => self.handle_write_behind(input, now, out),
            Input::Recovery(input) => self.handle_recovery(input, environment, out),
            Input::Watched => self.check_if_due(now, out),
            Input::Close => {
                self.status = self.status.max(Status::Closed);
                self.advance_stage(Stage::Leaving, out);
            }
            Input::Abort => {
                self.status = self.status.max(Status::Closed);
                self.calls = None;
            }
        }
        self.advance(environment, out);
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    fn check_invariants(&self) {
        self.pipeline.check_invariants();
        if let Some(write_behind) = &self.write_behind {
            write_behind.check_invariants();
        }
        let is_sent = self.pipeline.phase > BatchPhase::Collecting;
        assert!(is_sent || self.recovery.error().is_none() && self.unresolved.is_none(), "a failure has no commit");
        assert!(is_sent || self.version.pending().is_none() || self.is_broken(), "a version has no commit");
        let may_run_turns = !self.is_suspended && self.recovery.stage < Stage::Saving;
        let has_turn_in_doubt = self.is_in_doubt() && self.pipeline.batches().take(1).any(|batch| batch.has_turn);
        assert!(!may_run_turns || !has_turn_in_doubt, "turns may run on top of a commit in doubt");
        assert!(!self.has_deleted || self.is_broken(), "a deleted grain may commit");
    }

    /// Whether turns may begin.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.status == Status::Open
    }

    /// Whether the activation has deleted its grain, is stale, or cannot recover from a failed commit.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.status == Status::Broken
    }

    /// Whether the activation has deleted its grain, and knows that the commit is stored.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_deleted(&self) -> bool {
        self.has_deleted
    }

    /// Whether the grain is known to have a stored record.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_record(&self) -> bool {
        self.version.has_record()
    }

    /// The version of that record.
    #[must_use]
    pub fn stored_version(&self) -> Option<u64> {
        self.version.current()
    }

    /// The time of the first input.
    #[must_use]
    pub const fn activated(&self) -> Option<u64> {
        self.activated
    }

    /// Whether no commit is pending, other than flushes.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.pipeline.is_empty() || self.write_behind.is_some() && self.pipeline.batches().all(Batch::is_flush)
    }

    /// Whether turns were lost, or the state is out of date. Nothing that the grain does may leave the member then.
    #[must_use]
    pub const fn is_void(&self) -> bool {
        self.has_diverged || self.is_suspended
    }

    /// Whether the next turn has to wait until the machine is settled.
    #[must_use]
    pub fn is_full(&self) -> bool {
        // The next commit needs a flush, which cannot be queued behind a turn.
        let awaits_flush = || self.write_behind.as_ref().is_some_and(|it| it.has_changes()) && self.pipeline.has_turn();
        let must_wait = || self.pipeline.batches().any(Batch::is_exclusive) || awaits_flush();
        self.pipeline.is_full() || self.is_in_doubt() || self.has_part() || self.serves_from_memory() && must_wait()
    }

    /// Whether the grain has loaded the version of its record, which it must do before it reads rows or tables.
    #[must_use]
    pub const fn knows_version(&self) -> bool {
        self.version.is_known()
    }

    /// The purpose for [`Input::Loaded`] of a load that begins now. The grain may use what was loaded if the machine is
    /// still open after that input.
    #[must_use]
    pub const fn begin_load(&self) -> Load {
        Load::Grain(self.version.commits())
    }

    /// Whether [`Input::LookUp`] has to come before [`Input::KeyedCall`].
    #[must_use]
    pub fn needs_lookup(&self, key: &IdempotencyKey) -> bool {
        self.is_open() && self.may_be_stored(key) && !self.lookups.as_ref().is_some_and(|lookups| lookups.has(key))
    }

    /// The fast path of [`Input::TurnEnded`] for a turn without a transaction. True if the reply can leave now, and no
    /// input is needed.
    #[inline]
    pub fn end_plain_turn(&mut self, now: impl FnOnce() -> u64) -> bool {
        let is_done = self.running.is_none() && self.is_settled() && !self.is_void() && !self.version.needs_check(now);
        if is_done {
            self.has_saved = false;
            self.has_plain_turns = true;
        }
        is_done
    }

    /// The row changes that are not known to be stored, oldest first.
    pub fn pending_rows(&self) -> impl Iterator<Item = &BTreeMap<Bytes, RowChange>> {
        self.pipeline.batches().map(|batch| &batch.changes.rows)
    }

    /// Advances a read that sees those changes, and those of the running turn. Returns `None` once it is complete.
    pub fn continue_read(&mut self, read: &mut RowRead, turn: Option<&mut Transaction<S>>) -> Option<RowScan> {
        read.advance(&mut self.pipeline, turn)
    }

    /// The callers that wait for the commit in flight.
    pub fn committing_for(&self) -> impl Iterator<Item = &C> {
        self.pipeline.batches().take(1).flat_map(|batch| &batch.waiters).map(|(caller, _)| caller)
    }

    /// Like [`committing_for`](Self::committing_for).
    pub fn committing_for_mut(&mut self) -> impl Iterator<Item = &mut C> {
        self.pipeline.first().into_iter().flat_map(|batch| &mut batch.waiters).map(|(caller, _)| caller)
    }

    /// Whether the commit in flight is a [save](Input::Save), which does not need a transactional backend.
    #[must_use]
    pub fn is_saving(&self) -> bool {
        self.pipeline.batches().next().is_some_and(|batch| batch.kind == BatchKind::Save)
    }

    /// All callers that wait, so that the driver can enforce their deadlines.
    pub fn callers(&mut self) -> impl Iterator<Item = &mut C> {
        let awaiting_check =
            self.checks.iter_mut().flat_map(|checks| checks.in_flight.iter_mut().chain(&mut checks.next));
        self.pipeline.waiters().chain(awaiting_check).map(|(caller, _)| caller)
    }

    /// If callers await a check of the version, adds one that is answered after them. That causes no further load.
    ///
    /// An activation that has failed or has parked its flush must end at once, so it adds none.
    pub fn reply_after_checks(&mut self, caller: impl FnOnce() -> C) {
        let may_wait = !self.is_broken() || self.has_deleted;
        let Some(checks) = self.checks.as_mut().filter(|_| may_wait) else { return };
        let last = if checks.next.is_empty() { &mut checks.in_flight } else { &mut checks.next };
        if !last.is_empty() {
            last.push((caller(), Verdict::Confirmed));
        }
    }

    fn wake(&mut self, due: Due, environment: Environment<'_>) {
        if !self.is_open() {
            return;
        }
        let calls = self.calls.get_or_insert_default();
        let activated = self.activated.unwrap_or(environment.now);
        // The sweeper sends a separate wake for the inbox.
        if due.calls.is_empty() {
            calls.inbox.wake(&self.grain, due, self.member, activated, environment, &mut self.pipeline);
        } else {
            calls.inbox.prepare_for(&due.calls, environment.now);
            calls.schedule.wake(&self.grain, due.calls);
            // The calls for which a scheduled call waits may have been abandoned, or their scan may have failed.
            calls.inbox.has_more |= calls.awaited_time().is_some();
        }
    }

    /// Starts all work that is ready.
    #[inline(always)]
    fn advance(&mut self, environment: Environment<'_>, out: &mut Out<C, S, E>) {
        self.discard_batches(out);
        if self.is_open() {
            self.read_calls(environment, out);
        } else if self.is_settled() {
            self.release_calls(out);
        }
        if self.write_behind.is_some() {
            self.schedule_flush(environment.now, out);
        }
        if self.pipeline.phase == BatchPhase::Idle && !self.pipeline.is_empty() {
            self.pipeline.phase = BatchPhase::Collecting;
            out.effect(Effect::Prepare);
        }
    }

    /// Leaves the remaining durable calls to the next activation.
    fn release_calls(&mut self, out: &mut Out<C, S, E>) {
        let Some(mut calls) = self.calls.take() else { return };
        if self.status == Status::Closed && calls.inbox.is_unfinished(&self.pipeline) {
            out.effect(Effect::WakeGrain(ClusterIdentity::clone(&self.grain), Due::default()));
        }
        calls.release_markers(&mut self.pipeline);
    }

    fn read_calls(&mut self, environment: Environment<'_>, out: &mut Out<C, S, E>) {
        let Some(calls) = &mut self.calls else { return };
        // Their turns could not commit.
        if self.recovery.error().is_some() {
            return;
        }
        if let Some(time) = calls.awaited_time() {
            calls.inbox.catch_up(time);
        }
        if let Some((range, limit)) = calls.inbox.scan(&self.grain, environment, &self.pipeline) {
            out.effect(Effect::Scan(Scan::Inbox, vec![range], limit));
        }
        if let Some((ranges, limit)) = calls.schedule.scan(&self.grain, self.sequence, environment.now, &self.pipeline)
        {
            out.effect(Effect::Scan(Scan::Schedule, ranges, limit));
        }
        if calls.has_next() && !calls.has_ticket {
            calls.has_ticket = true;
            out.effect(Effect::Enqueue);
        }
    }

    fn scanned(&mut self, scan: Scan, result: Result<Rows, E>, environment: Environment<'_>, out: &mut Out<C, S, E>) {
        let calls = self.calls.as_deref_mut().filter(|_| self.status == Status::Open);
        // What the calls would add to the pipeline could not commit.
        let is_blocked = self.recovery.error().is_some();
        match (scan, result, calls) {
            (Scan::Receipt, result, _) => {
                let applied = result.ok().map(|mut rows| Receipt::applied(rows.pop().map(|(_, value)| value)));
                self.resolve_doubt(applied, environment, out);
            }
            (Scan::Inbox, _, Some(calls)) if is_blocked => calls.inbox.scan_failed(),
            (Scan::Schedule, _, Some(calls)) if is_blocked => calls.schedule.scan_failed(),
            (Scan::Commit, result, _) => self.prepared(result, environment.now, out),
            (Scan::Answers, Ok(rows), _) => self.lookups.get_or_insert_default().scanned(rows),
            (Scan::Inbox, Ok(rows), Some(calls)) => {
                calls.inbox.scanned(rows, self.member, environment, &mut self.pipeline)
            }
            (Scan::Schedule, Ok(rows), Some(calls)) => {
                let epoch = self.sequence.epoch;
                calls.schedule.scanned(&self.grain, rows, self.member, epoch, environment, &mut self.pipeline);
            }
            (Scan::Inbox, Err(error), Some(calls)) => {
                calls.inbox.scan_failed();
                out.event(Event::ScanFailed(error));
            }
            (Scan::Schedule, Err(error), Some(calls)) => {
                calls.schedule.scan_failed();
                out.event(Event::ScanFailed(error));
            }
            (Scan::Answers, Err(_), _) | (Scan::Inbox | Scan::Schedule, _, None) => {}
        }
    }

    fn loaded(
        &mut self,
        load: Load,
        result: Result<Option<u64>, E>,
        environment: Environment<'_>,
        out: &mut Out<C, S, E>,
    ) {
        let commits = match load {
            Load::Conflict => {
                self.conflict_examined(result, environment, out);
                return;
            }
            Load::Doubt => {
                self.resolve_doubt(result.ok().map(|found| self.writer_of(found)), environment, out);
                return;
            }
            Load::Resolve => {
                self.resolved(result.ok(), environment, out);
                return;
            }
            Load::Grain(commits) | Load::Check(commits) => commits,
        };
        let is_stale = result.as_ref().is_ok_and(|found| !self.version.loaded(commits, *found, environment.now));
        if result.is_err() && self.version.is_known() && !self.version.is_fenced() {
            // Otherwise the next check would follow an outage only after its duration.
            self.version.distrust(environment.now);
        }
        if is_stale {
            out.event(Event::FoundStale);
            self.has_diverged = true;
            self.shut(out);
        }

        if matches!(load, Load::Check(_))
            && let Some(checks) = self.checks.take()
        {
            for (caller, verdict) in checks.in_flight {
                let verdict = match &result {
                    Ok(_) if is_stale => Verdict::Aborted,
                    Ok(_) => verdict,
                    Err(error) => Verdict::Failed(error.clone()),
                };
                out.effect(Effect::Reply(caller, verdict));
            }
            if !checks.next.is_empty() {
                self.check(checks.next, out);
            }
        }
    }

    /// Checks whether a late commit has made the activation stale, if that is due. No caller waits for the result.
    fn check_if_due(&mut self, now: u64, out: &mut Out<C, S, E>) {
        if self.is_open() && self.checks.is_none() && self.version.needs_check(|| now) {
            self.version.checked(now);
            self.check(Vec::new(), out);
        }
    }

    /// Answers these callers once a load that starts after this call has shown that the activation is not stale.
    fn check(&mut self, waiters: Vec<Waiter<C, E>>, out: &mut Out<C, S, E>) {
        match &mut self.checks {
            Some(checks) => checks.next.extend(waiters),
            None => {
                self.checks = Some(Box::new(Checks { in_flight: waiters, next: Vec::new() }));
                out.effect(Effect::Load(Load::Check(self.version.commits())));
            }
        }
    }

    /// Prevents further commits of turns, and deactivates the grain once its acknowledged changes are flushed.
    fn shut(&mut self, out: &mut Out<C, S, E>) {
        if self.status != Status::Broken {
            self.status = Status::Broken;
            if self.write_behind.is_none() {
                out.effect(Effect::Deactivate);
            }
        }
    }
}

impl Calls {
    /// Removes the attempt markers of the calls whose outcomes are not stored.
    fn release_markers<W, S>(&mut self, pipeline: &mut Pipeline<W, S>) {
        for reader in [&mut self.inbox.reader, &mut self.schedule.reader] {
            if !reader.is_done(pipeline) {
                reader.release(pipeline);
            }
        }
    }
}
