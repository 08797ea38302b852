//! A simulated process: a paused Tokio runtime with its own clocks and random numbers.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use gristmill::generated::Environment;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep_until};

use super::database::Reply;
use super::host::ProcessId;
use super::network::Arrival;
use super::random::hash;
use super::state::{Running, Shared};

/// The resolution of Tokio's timers. A paused clock advances only when all tasks are idle, so a process has reacted
/// to its input when this time has passed.
pub(super) const TICK: Duration = Duration::from_millis(1);

pub(super) struct Process {
    pub(super) id: ProcessId,
    shared: Shared,
    runtime: Runtime,
    environment: Environment,
    /// Its monotonic clock at the start of the run.
    origin: Instant,
    interrupt: Arc<Interrupt>,
    /// What it receives when it runs next.
    pub(super) input: Vec<Input>,
    was_stalled: bool,
}

pub(super) enum Input {
    Network(Arrival),
    Database(Reply),
}

/// The readings of a host's clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalTime {
    /// Since the start of the run, in whole ticks.
    pub(super) monotonic: Duration,
    /// Since the Unix epoch.
    pub(super) wall: Duration,
}

#[derive(Default)]
struct Interrupt {
    is_requested: AtomicBool,
    /// The waker of `block_on`, which belongs to the runtime and so is the same in each call.
    waker: OnceLock<Waker>,
}

impl Process {
    pub(super) fn new(id: ProcessId, seed: u64, shared: Shared) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.unwrap_or_else(|error| panic!("cannot create a runtime: {error}"));
        let origin = runtime.block_on(async { Instant::now() });
        let environment = Environment::new(hash((seed, id)), Duration::ZERO, origin);
        Self {
            id,
            shared,
            runtime,
            environment,
            origin,
            interrupt: Arc::default(),
            input: Vec::new(),
            was_stalled: true,
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime.spawn(task)
    }

    /// Fires the timers up to `time`, delivers the input and lets the tasks react, unless a fault interrupts that.
    /// `poll_main` is called whenever the runtime's main task is polled.
    pub(super) fn run(&mut self, time: LocalTime, poll_main: &mut dyn FnMut(&mut Context<'_>)) {
        let now = self.origin + time.monotonic;
        self.environment.set_clock(time.wall, now);
        self.interrupt.is_requested.store(false, Ordering::Relaxed);
        self.shared.lock().running = Some(Running { process: self.id, interrupt: Arc::clone(&self.interrupt).into() });

        let Self { shared, runtime, environment, interrupt, input, was_stalled, .. } = self;
        {
            let mut steps = pin!(async {
                if std::mem::take(was_stalled) {
                    advance(now - Instant::now()).await;
                } else if Instant::now() < now {
                    sleep_until(now).await;
                }
                if !input.is_empty() {
                    deliver(shared, input);
                    sleep_until(Instant::now() + TICK).await;
                }
            });
            let main = poll_fn(|cx| {
                interrupt.waker.get_or_init(|| cx.waker().clone());
                if interrupt.is_requested.load(Ordering::Relaxed) {
                    return Poll::Ready(None);
                }
                if steps.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(interrupt.waker.get());
                }
                poll_main(cx);
                Poll::Pending
            });
            // Tokio defers the wake of a future that yields, and drops it if `block_on` returns in the same poll.
            if let Some(waker) = environment.scope(|| runtime.block_on(main)) {
                let _entered = runtime.enter();
                environment.scope(|| poll_main(&mut Context::from_waker(waker)));
            }
        }
        deliver(shared, input);
        shared.lock().running = None;
    }

    /// Takes the place of [`run`](Self::run) during a stall. The input waits in the buffers of the sockets.
    pub(super) fn skip(&mut self) {
        self.was_stalled = true;
        deliver(&self.shared, &mut self.input);
    }

    /// Drops `main` and all tasks. Their destructors reach neither the network nor the database.
    pub(super) fn end<T>(mut self, main: T) {
        deliver(&self.shared, &mut self.input);
        {
            let state = &mut *self.shared.lock();
            state.network.close_all(state.now, self.id);
            state.turns.retain(|turn| turn.process != self.id);
        }
        self.environment.scope(|| {
            let entered = self.runtime.enter();
            drop(main);
            drop(entered);
            drop(self.runtime);
        });
    }
}

pub(super) fn deliver(shared: &Shared, input: &mut Vec<Input>) {
    if input.is_empty() {
        return;
    }
    let state = &mut *shared.lock();
    for input in input.drain(..) {
        match input {
            Input::Network(arrival) => state.network.deliver(state.now, arrival),
            Input::Database(reply) => reply.deliver(),
        }
    }
}

impl Wake for Interrupt {
    fn wake(self: Arc<Self>) {
        self.is_requested.store(true, Ordering::Relaxed);
        if let Some(waker) = self.waker.get() {
            waker.wake_by_ref();
        }
    }
}
