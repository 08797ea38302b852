//! What an operation works with: a node, its random choices, and direct calls that are recorded.

use std::time::Duration;

use gristmill::{CallError, ClusterContext};
use tokio::time::sleep;

use crate::change::{Call, Change, ChangeId, DurableCall, ErrorKind, ExecutionId, Grain, PlannedError};
use crate::grains::{self, CallOptions, LedgerClient, Refused};
use crate::random::Random;
use crate::recorder::{Moment, Recorder};
use crate::setup::Setup;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

const IDS_PER_OPERATION: u32 = 100;
/// Above the number of operations in a run.
const FORK_OFFSET: u32 = 100;
const KEYED_ATTEMPTS: usize = 3;

pub(crate) struct Caller {
    /// The client's or a member's.
    pub(crate) context: ClusterContext,
    pub(crate) recorder: Recorder,
    pub(crate) setup: Setup,
    pub(crate) random: Random,
    /// The number of the operation in its run.
    pub(crate) operation: u32,
    /// The metadata of its calls.
    pub(crate) tag: Option<u32>,
    ids: u32,
    forks: u32,
}

/// A direct call or a one-way message has started.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) change: ChangeId,
    pub(crate) target: Grain,
    pub(crate) mode: Mode,
    pub(crate) operation: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Plain,
    Keyed,
    OneWay,
}

/// A direct call has returned.
#[derive(Debug)]
pub(crate) struct Returned {
    pub(crate) change: ChangeId,
    pub(crate) target: Grain,
    pub(crate) result: Reply,
    /// The time since its deadline.
    pub(crate) overdue: Duration,
}

/// A one-way message was sent without an error.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) change: ChangeId,
    pub(crate) target: Grain,
}

/// An operation is about to delete this grain.
#[derive(Debug)]
pub(crate) struct Deleting(pub(crate) Grain);

/// An operation is about to deactivate this grain.
#[derive(Debug)]
pub(crate) struct Deactivating {
    pub(crate) grain: Grain,
    pub(crate) started: Moment,
}

/// That request has succeeded.
pub(crate) struct Deactivated {
    pub(crate) started: Moment,
}

pub(crate) type Reply = Result<ExecutionId, CallError<Refused>>;

impl Caller {
    pub(crate) fn new(
        context: ClusterContext,
        recorder: Recorder,
        setup: Setup,
        random: Random,
        operation: u32,
    ) -> Self {
        // Every other operation has no metadata, and must not see that of an earlier turn.
        let tag = operation.is_multiple_of(2).then_some(operation);
        Self { context, recorder, setup, random, operation, tag, ids: 0, forks: 0 }
    }

    /// A caller for a part of the operation, with its own ids. Its messages are not ordered with the others.
    pub(crate) fn fork(&mut self) -> Self {
        self.forks += 1;
        let operation = self.operation + self.forks * FORK_OFFSET;
        Self::new(self.context.clone(), self.recorder.clone(), self.setup, self.random.fork(), operation)
    }

    /// A number that is unique in the run, and independent of faults.
    pub(crate) fn next_id(&mut self) -> u32 {
        self.ids += 1;
        assert!(self.ids < IDS_PER_OPERATION);
        self.operation * IDS_PER_OPERATION + self.ids
    }

    pub(crate) fn any_ledger(&mut self) -> Grain {
        self.random.pick(&Grain::LEDGERS)
    }

    pub(crate) fn ledger_or_tracker(&mut self) -> Grain {
        if self.random.one_in(4) { Grain::Tracker } else { self.any_ledger() }
    }

    /// With a database, it accepts durable calls and idempotency keys.
    pub(crate) fn any_grain(&mut self) -> Grain {
        if !self.setup.has_database() {
            self.random.pick(&Grain::WITHOUT_DATABASE)
        } else if self.random.one_in(2) {
            self.random.pick(&[Grain::Profile, Grain::Tally, Grain::Relay, Grain::Tracker, Grain::Session, Grain::Room])
        } else {
            self.any_ledger()
        }
    }

    pub(crate) fn announce_deletion(&self, grain: Grain) -> Grain {
        self.recorder.record_and_note(Deleting(grain));
        grain
    }

    /// A change that succeeds, and has no effect but its entry in the log.
    pub(crate) fn change(&mut self) -> Change {
        let duration = if self.random.one_in(5) { self.random.milliseconds(1..200) } else { Duration::ZERO };
        Change { tag: self.tag, duration, ..Change::new(self.next_id()) }
    }

    /// A change that may be refused, or may fail or panic at first.
    pub(crate) fn unreliable_change(&mut self) -> Change {
        let error = self.random.pick(&[
            PlannedError { kind: ErrorKind::Refusal, executions: None },
            PlannedError { kind: ErrorKind::Refusal, executions: Some(1) },
            PlannedError { kind: ErrorKind::Failure, executions: Some(1) },
            PlannedError { kind: ErrorKind::Panic, executions: Some(1) },
        ]);
        Change { error: self.random.one_in(4).then_some(error), ..self.change() }
    }

    /// An unreliable change, with or without a fallback.
    pub(crate) fn durable_call(&mut self, target: Grain) -> DurableCall {
        let call = Call { target, change: self.unreliable_change() };
        let fallback = self.random.one_in(2).then(|| Call { target: self.any_ledger(), change: self.change() });
        DurableCall { call, fallback, schedule: None }
    }

    pub(crate) fn ledger(&self, ledger: Grain) -> LedgerClient {
        LedgerClient::new(&self.context, ledger.name())
    }

    pub(crate) async fn deactivate(&self, grain: Grain) {
        self.record_deactivation(grain, self.context.grain(grain.identity()).deactivate()).await;
    }

    pub(crate) async fn record_deactivation<T, E>(&self, grain: Grain, request: impl Future<Output = Result<T, E>>) {
        let started = self.recorder.now();
        self.recorder.record_and_note(Deactivating { grain, started });
        if request.await.is_ok() {
            self.recorder.record(Deactivated { started });
        }
    }

    /// Makes a plain or a keyed call.
    pub(crate) async fn submit(&mut self, target: Grain, change: &Change) {
        if self.random.one_in(2) {
            self.call_with_retries(target, change).await;
        } else {
            self.call(target, change, Mode::Plain, TIMEOUT).await;
        }
    }

    /// An idempotency key needs a database. Without one, this makes a single attempt.
    pub(crate) async fn call_with_retries(&self, target: Grain, change: &Change) {
        if !self.setup.has_database() {
            self.call(target, change, Mode::Plain, TIMEOUT).await;
            return;
        }
        for _ in 0..KEYED_ATTEMPTS {
            if self.call(target, change, Mode::Keyed, TIMEOUT).await {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns `false` if a retry could have another result.
    pub(crate) async fn call(&self, target: Grain, change: &Change, mode: Mode, timeout: Duration) -> bool {
        self.recorder.record_and_note(Sent { change: change.id, target, mode, operation: self.operation });
        if mode == Mode::OneWay {
            let is_accepted = grains::notify(&self.context, target, change).await.is_ok();
            if is_accepted {
                self.recorder.record(Accepted { change: change.id, target });
            }
            return is_accepted;
        }

        let deadline = self.recorder.now().time + timeout;
        let key = (mode == Mode::Keyed).then(|| change.id.number.to_string());
        let result = grains::call(&self.context, target, change, CallOptions { key, timeout }).await;

        let is_final = result.as_ref().err().is_none_or(CallError::is_final);
        let overdue = self.recorder.now().time.saturating_sub(deadline);
        self.recorder.record_and_note(Returned { change: change.id, target, result, overdue });
        is_final
    }
}
