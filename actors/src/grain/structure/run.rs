//! One attempt of a job, as its function, its runner, its supervisor and the turns of its grain share it.

use std::sync::{Mutex, MutexGuard};
use std::task::Waker;

use bytes::Bytes;
use gristmill_core::transaction::job::{JobId, Journal, Position, Request, Runner};
use tokio::sync::{mpsc, oneshot};

use crate::call::GrainError;
use crate::grain::durable::turn::Turn;
use crate::runtime::sync::lock;

/// The closure of an update. It returns its encoded result.
pub(super) type Update<G> = Box<dyn FnOnce(&mut G, &Turn<G>) -> Result<Bytes, GrainError> + Send>;

pub(super) struct Run<G> {
    pub(super) id: JobId,
    pub(super) me: Runner,
    state: Mutex<RunState>,
    /// Each running step has at most one request. The runner sends them, so that a step which is dropped or no longer
    /// polled cannot leave the position in doubt.
    requests: mpsc::UnboundedSender<Queued<G>>,
    /// The closure of the update that is being sent, until its turn takes it.
    pub(super) update: Mutex<Option<Update<G>>>,
    /// The result of that closure.
    pub(super) updated: Mutex<Bytes>,
}

#[derive(Default)]
pub(super) struct RunState {
    pub(super) journal: Journal,
    pub(super) position: Position,
    /// The number of steps that have begun and are not recorded yet.
    busy: usize,
    waits: Vec<Wait>,
    /// The first deadline and the oldest revision of the waits, if the function did nothing else when it last yielded.
    idle: Option<Wait>,
    /// No further step begins.
    is_halted: bool,
    /// The first failure.
    failure: Option<Request>,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) end: u64,
    /// The revision of the state that it has seen.
    pub(super) revision: u64,
}

/// A request that waits for the runner. The sender receives the result of an update, or is dropped if the attempt halts.
pub(super) type Queued<G> = (Request, Option<Update<G>>, oneshot::Sender<Bytes>);

/// Counts a running step, for which a halted attempt waits.
pub(super) struct Busy<'a, G>(&'a Run<G>);

/// Counts a wait.
pub(super) struct Waiting<'a, G>(&'a Run<G>, Wait);

impl<G> Run<G> {
    pub(super) fn new(id: JobId, me: Runner, position: Position) -> (Self, mpsc::UnboundedReceiver<Queued<G>>) {
        let ((requests, queue), state) = (mpsc::unbounded_channel(), RunState { position, ..RunState::default() });
        (
            Self { id, me, state: Mutex::new(state), requests, update: Mutex::default(), updated: Mutex::default() },
            queue,
        )
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, RunState> {
        lock(&self.state)
    }

    /// Begins a step, unless the attempt has halted.
    pub(super) fn enter(&self) -> Option<Busy<'_, G>> {
        let mut state = self.lock();
        (!state.is_halted).then(|| {
            (state.busy, state.idle) = (state.busy + 1, None);
            Busy(self)
        })
    }

    pub(super) fn wait(&self, wait: Wait) -> Waiting<'_, G> {
        let mut state = self.lock();
        state.waits.push(wait);
        state.idle = None;
        Waiting(self, wait)
    }

    /// Has the runner send a request. Returns `None` if it was not accepted, in which case the attempt has halted.
    pub(super) async fn request(&self, request: Request, update: Option<Update<G>>) -> Option<Bytes> {
        let (done, accepted) = oneshot::channel();
        self.requests.send((request, update, done)).ok()?;
        accepted.await.ok()
    }

    /// Lets no further step begin. The attempt ends, with its first failure if it has one, once no step is running.
    pub(super) fn halt(&self, failure: Option<Request>) {
        let mut state = self.lock();
        state.is_halted = true;
        state.failure = state.failure.take().or(failure);
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn is_halted(&self) -> bool {
        self.lock().is_halted
    }

    pub(super) fn is_busy(&self) -> bool {
        self.lock().busy > 0
    }

    /// Called whenever the function yields. Returns `Some` with the failure, if any, when a halted attempt is to end.
    pub(super) fn yielded(&self, waker: &Waker) -> Option<Option<Request>> {
        let mut state = self.lock();
        let earliest =
            |one: Wait, other: Wait| Wait { end: one.end.min(other.end), revision: one.revision.min(other.revision) };
        state.idle = state.waits.iter().copied().reduce(earliest).filter(|_| state.busy == 0 && !state.is_halted);
        state.waker = Some(waker.clone());
        (state.is_halted && state.busy == 0).then(|| state.failure.take())
    }

    /// The first deadline, if the function only waits and has seen this revision of the state.
    pub(super) fn waits_until(&self, revision: u64) -> Option<u64> {
        self.lock().idle.filter(|wait| wait.revision == revision).map(|wait| wait.end)
    }
}

/// The request that ends an attempt with this error.
pub(super) fn ending(error: &GrainError) -> Request {
    if error.is_final() { Request::Rejected(error.to_string()) } else { Request::Failed(error.to_string()) }
}

impl<G> Drop for Busy<'_, G> {
    fn drop(&mut self) {
        self.0.lock().busy -= 1;
    }
}

impl<G> Drop for Waiting<'_, G> {
    fn drop(&mut self) {
        let waits = &mut self.0.lock().waits;
        if let Some(index) = waits.iter().position(|wait| *wait == self.1) {
            waits.swap_remove(index);
        }
    }
}
