//! What the callers and the methods have observed.

use std::ops::{Index, Range};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gristmill_testkit::World;
use gristmill_testkit::internal::{Host, Internals as _};
use serde::{Deserialize, Serialize};

use super::plan::{Call, Grain, Theme};

/// The last change of a grain. `None` if it is new or deleted.
pub(super) type State = Option<ExecutionId>;

#[derive(Default)]
pub(super) struct Trace {
    pub(super) requests: Vec<Request>,
    pub(super) executions: Vec<Execution>,
    pub(super) reads: Vec<Read>,
    pub(super) rounds: Vec<FinishedRound>,
}

#[derive(Default, Clone)]
pub(super) struct SharedTrace(Arc<Mutex<Trace>>);

/// Adds to the trace, and to the history of the run.
#[derive(Clone)]
pub(super) struct Recorder {
    pub(super) world: World,
    pub(super) trace: SharedTrace,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    /// In the history of the run.
    pub(super) position: usize,
    pub(super) time: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestId(pub(super) usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExecutionId(usize);

/// A call that was sent once. The library may make several attempts for it.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) id: RequestId,
    pub(super) call: Call,
    /// It is empty until the reply.
    pub(super) period: Range<Moment>,
    pub(super) reply: Reply,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// In the order of the arguments.
    Returned(Vec<ExecutionId>),
    Refused(ExecutionId),
    ReusedKey,
    ViolatedConstraint,
    Undone,
    /// Also if the caller has crashed.
    Unknown,
}

/// One run of a method.
#[derive(Debug)]
pub(super) struct Execution {
    pub(super) request: RequestId,
    pub(super) grain: Grain,
    pub(super) found: State,
    pub(super) host: Option<Host>,
    pub(super) at: Moment,
}

/// A plain read that has succeeded.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) grain: Grain,
    pub(super) found: State,
    pub(super) period: Range<Moment>,
}

pub(super) struct FinishedRound {
    pub(super) theme: Theme,
    /// Until the cluster has recovered.
    pub(super) steps: Range<Moment>,
    pub(super) end: Moment,
}

impl Trace {
    pub(super) fn call_of(&self, request: RequestId) -> &Call {
        &self[request].call
    }

    pub(super) fn requests_during(&self, period: Range<Moment>) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(move |request| period.contains(&request.period.start))
    }

    /// One for each attempt that has reached the grain.
    pub(super) fn executions_of(&self, request: RequestId, grain: Grain) -> impl Iterator<Item = &Execution> {
        self.executions.iter().filter(move |execution| execution.request == request && execution.grain == grain)
    }
}

impl Index<RequestId> for Trace {
    type Output = Request;

    fn index(&self, id: RequestId) -> &Request {
        &self.requests[id.0]
    }
}

impl Index<ExecutionId> for Trace {
    type Output = Execution;

    fn index(&self, id: ExecutionId) -> &Execution {
        &self.executions[id.0]
    }
}

impl SharedTrace {
    pub(super) fn lock(&self) -> MutexGuard<'_, Trace> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reply {
    pub(super) const fn is_final(&self) -> bool {
        !matches!(self, Self::Undone | Self::Unknown)
    }
}

impl Recorder {
    pub(super) fn note(&self, text: impl std::fmt::Display) -> Moment {
        let moment = Moment { position: self.world.position(), time: self.world.elapsed() };
        self.world.note(text);
        moment
    }

    pub(super) fn begin_request(&self, call: &Call) -> RequestId {
        let mut trace = self.trace.lock();
        let id = RequestId(trace.requests.len());
        let now = self.note(format!("{id:?} sends {call:?}"));
        trace.requests.push(Request { id, call: call.clone(), period: now..now, reply: Reply::Unknown });
        id
    }

    pub(super) fn end_request(&self, id: RequestId, reply: Reply, at: Moment) {
        let request = &mut self.trace.lock().requests[id.0];
        request.period.end = at;
        request.reply = reply;
    }

    pub(super) fn execute(&self, request: RequestId, grain: Grain, found: State) -> ExecutionId {
        let mut trace = self.trace.lock();
        let id = ExecutionId(trace.executions.len());
        let at = self.note(format!("{id:?} of {request:?} finds {found:?} in {grain:?}"));
        let host = self.world.process().map(|process| process.host);
        trace.executions.push(Execution { request, grain, found, host, at });
        id
    }
}
