//! A part of the test that may crash, like a request handler whose process dies.
//!
//! It can crash before and after each poll of its future. Before one, a reply has arrived that it never sees. After
//! one, it has made a request that never leaves its host.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::fault::Action;
use super::handle::World;
use super::history::{Entry, Event};
use super::host::{Host, ProcessId};
use super::plan::PointKind;

/// Tells the wakes of the caller from the other polls of the test, which occur every few milliseconds.
struct Signal {
    is_woken: AtomicBool,
    task: Mutex<Waker>,
}

impl World {
    /// Runs code that calls grains from outside, such as an HTTP handler, and lets it crash in some runs: during each
    /// of its calls, and between any two. Returns `None` if it has crashed.
    ///
    /// A crash drops the future, but not the tasks that it has spawned. It also resets the client's connections, so
    /// concurrent calls of the test may fail. It is a [`FaultKind::Crash`](crate::FaultKind::Crash).
    ///
    /// # Panics
    /// If a member awaits it instead of the test.
    pub async fn may_crash<F: IntoFuture>(&self, caller: F) -> Option<F::Output> {
        let is_test = self.shared.lock().process() == Some(ProcessId::CLIENT);
        assert!(is_test, "only the test may await `may_crash`: members crash anyway");
        self.resume_faults();

        let mut caller = pin!(caller.into_future());
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task: Mutex::new(Waker::noop().clone()) });
        poll_fn(|cx| self.poll_caller(caller.as_mut(), &signal, cx)).await
    }

    fn poll_caller<F: Future>(
        &self,
        caller: Pin<&mut F>,
        signal: &Arc<Signal>,
        cx: &Context<'_>,
    ) -> Poll<Option<F::Output>> {
        signal.task.lock().unwrap_or_else(PoisonError::into_inner).clone_from(cx.waker());
        if !signal.is_woken.swap(false, Ordering::Relaxed) {
            return Poll::Pending;
        }
        if self.crash_caller_if_due() {
            return Poll::Ready(None);
        }
        match caller.poll(&mut Context::from_waker(&Arc::clone(signal).into())) {
            Poll::Pending if self.crash_caller_if_due() => Poll::Ready(None),
            poll => poll.map(Some),
        }
    }

    /// An injection point. The engine would begin the fault too late, when the caller has continued.
    fn crash_caller_if_due(&self) -> bool {
        let state = &mut *self.shared.lock();
        state.reach(PointKind::Caller, None);
        let Some(fault) = state.faults.extract(|fault| fault.action == Action::CallerCrash).pop() else { return false };
        state.history.push(Entry { at: state.now, process: None, event: Event::Fault(fault) });
        state.network.reset_connections(Host::Client);
        true
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.task.lock().unwrap_or_else(PoisonError::into_inner).wake_by_ref();
    }
}
