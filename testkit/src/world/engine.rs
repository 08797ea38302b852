//! Performs one run: advances the time, and runs each process that has something to do.

mod clock;
mod deploy;
mod faults;
mod member;
mod neighbors;
mod supervisor;
mod watchdog;

use std::any::Any;
use std::hash::{Hash as _, Hasher as _};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use gristmill::ClusterContext;
use gristmill::generated::Environment;
use gristmill::generated::simulation::observe;
use tokio::time::Instant;

use self::supervisor::Supervisor;
use self::watchdog::Heartbeat;
use super::handle::World;
use super::history::{Entry, Event};
use super::host::ProcessId;
use super::injector::Injector;
use super::panics;
use super::plan::{Plan, ReachedPoint};
use super::process::{self, Input, LocalTime, Process, TICK};
use super::settings::Settings;
use super::state::{Command, Shared, Violation};
use super::waits::describe_waits;

/// Tokio does not reveal its next timer, so a process without input runs this often. What its timers send is late by
/// up to this time.
const TIMER_INTERVAL: Duration = Duration::from_millis(10);

/// How often the engine starts processes and checks the cluster.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(50);

/// Clusters that have formed independently merge within about two minutes.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(4 * 60);

/// It also ends a crash loop, in which each recovery restarts the other timeouts.
const RUN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How much longer than usual a run may take after its faults, before it reports what it waits for.
const OVERDUE_AFTER: Duration = Duration::from_secs(20);

/// The unoptimized futures of a test and of a node's startup are large.
const STACK_SIZE: usize = 16 * 1024 * 1024;

/// The body of a test.
pub(super) type Body<'a> = dyn Fn(World) -> BodyFuture<'a> + Sync + 'a;
pub(super) type BodyFuture<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// The result of one run.
#[derive(Debug)]
pub struct Run {
    /// The plan that repeats it.
    pub plan: Plan,
    /// Why it has failed, if it has.
    pub violation: Option<Violation>,
    /// Its events, in order.
    pub history: Vec<Entry>,
    /// The simulated time, without jumps of the wall clock.
    pub duration: Duration,
    network_trace: u64,
    pub(super) points: Vec<ReachedPoint>,
    pub(super) members: usize,
    pub(super) has_next_version: bool,
}

struct Engine<'a> {
    shared: Shared,
    now: Duration,
    next_timers: Duration,
    next_supervision: Duration,
    supervisor: Supervisor,
    client: Process,
    client_context: Option<ClusterContext>,
    /// `None` once it has returned or panicked.
    body: Option<BodyFuture<'a>>,
    /// The last time at which a fault was in effect, or the cluster was stable.
    recovery_start: Duration,
    /// The last time at which a fault was in effect.
    last_fault: Duration,
}

impl Run {
    /// A hash of the time and the bytes of each network write and commit, and of the rest of the history.
    #[must_use]
    pub fn trace(&self) -> u64 {
        let mut trace = std::hash::DefaultHasher::new();
        self.network_trace.hash(&mut trace);
        for Entry { at, process, event } in &self.history {
            (at, process, event.text()).hash(&mut trace);
            if let Event::Commit(sent, _) = event {
                format!("{:?}", sent.commit).hash(&mut trace);
            }
        }
        trace.finish()
    }
}

/// Runs the body on a new thread, which has no thread-local values of an earlier run and no runtime of the caller.
/// If it takes much longer than `usual_duration`, it reports what it waits for.
pub(super) fn run(
    settings: &Arc<Settings>,
    injector: Injector,
    body: &Body<'_>,
    usual_duration: Option<Duration>,
) -> Run {
    let (heartbeat, watchdog) = watchdog::new();
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("gristmill-simulation".into()).stack_size(STACK_SIZE);
        let thread = builder.spawn_scoped(scope, || {
            // For the backend. Each process has an environment of its own.
            let mut environment = Environment::new(injector.injected.seed, Duration::ZERO, Instant::now());
            environment.scope(|| Engine::new(settings, injector, body).run(heartbeat, usual_duration))
        });
        let thread = thread.unwrap_or_else(|error| panic!("cannot start a thread: {error}"));
        watchdog.watch();
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

impl<'a> Engine<'a> {
    fn new(settings: &Arc<Settings>, injector: Injector, body: &Body<'a>) -> Self {
        let seed = injector.injected.seed;
        let shared = Shared::new(injector, settings.create_backend());
        panics::report_to(shared.clone());
        let observer = shared.clone();
        observe(move |activity| observer.lock().observe(activity));

        Self {
            now: Duration::ZERO,
            next_timers: Duration::ZERO,
            next_supervision: Duration::ZERO,
            supervisor: Supervisor::new(shared.clone(), Arc::clone(settings), seed),
            client: Process::new(ProcessId::CLIENT, seed, shared.clone()),
            client_context: None,
            body: Some(body(World { shared: shared.clone(), settings: Arc::clone(settings) })),
            recovery_start: Duration::ZERO,
            last_fault: Duration::ZERO,
            shared,
        }
    }

    fn run(mut self, heartbeat: Heartbeat, usual_duration: Option<Duration>) -> Run {
        while self.body.is_some() && self.shared.lock().violation.is_none() {
            self.route_input();
            self.run_processes();
            self.perform_commands();
            if self.now >= self.next_supervision {
                self.next_supervision += SUPERVISION_INTERVAL;
                self.supervisor.supervise(self.now);
                self.check_liveness();
                self.shared.lock().has_unsaved_state = self.supervisor.has_unsaved_state();
                heartbeat.beat();
                if usual_duration.is_some_and(|usual| self.is_overdue(usual)) {
                    heartbeat.explain(|| self.describe_delay());
                }
            }
            self.advance();
        }
        self.finish()
    }

    /// Lets the database work, and hands what has arrived to the processes.
    fn route_input(&mut self) {
        let mut undeliverable = Vec::new();
        let mut route = |id, input| {
            let process = if id == ProcessId::CLIENT { Some(&mut self.client) } else { self.supervisor.process(id) };
            process.map_or(&mut undeliverable, |process| &mut process.input).push(input);
        };
        {
            let state = &mut *self.shared.lock();
            if let Some(backend) = &state.backend {
                state.database.execute_due(self.now, &**backend, &mut state.history);
            }
            while let Some(reply) = state.database.replies.pop_due(self.now) {
                route(reply.process, Input::Database(reply));
            }
            while let Some(arrival) = state.network.arrivals.pop_due(self.now) {
                route(arrival.process, Input::Network(arrival));
            }
        }
        process::deliver(&self.shared, &mut undeliverable);
    }

    fn run_processes(&mut self) {
        let timers_are_due = self.now >= self.next_timers;
        if timers_are_due {
            self.next_timers += TIMER_INTERVAL;
        }
        let time = LocalTime { monotonic: self.now, wall: self.shared.lock().wall_clock() };
        for member in &mut self.supervisor.members {
            if timers_are_due || member.has_input() {
                member.run(time);
            }
        }
        self.supervisor.neighbors.run(time, timers_are_due);
        if timers_are_due || !self.client.input.is_empty() {
            self.client.run(time, &mut |cx| poll_body(&mut self.body, &self.shared, cx));
        }
    }

    fn perform_commands(&mut self) {
        loop {
            let Some(fault) = self.shared.lock().faults.pop_due(self.now) else { break };
            faults::begin(fault, &self.shared, &mut self.supervisor);
        }
        let commands = std::mem::take(&mut self.shared.lock().commands);
        for command in commands {
            match command {
                Command::StartMembers(kinds) => self.supervisor.start(kinds),
                Command::SetNextVersion(kinds) => self.supervisor.next_kinds.get_or_insert_default().extend(kinds),
                Command::ClientStarted(context) => self.client_context = Some(context),
                Command::Spawn(member, task) => self.supervisor.member(member).spawn(task),
                Command::StartNow(member) => self.supervisor.member(member).down_until = self.now,
                Command::Heal => faults::heal(&self.shared, &mut self.supervisor),
            }
        }
    }

    /// Tracks whether the cluster is stable, and fails a run that would never end.
    fn check_liveness(&mut self) {
        let disagreement = self.supervisor.check_agreement(self.client_context.as_ref()).err();
        let mut state = self.shared.lock();
        let has_faults = self.supervisor.has_faults(self.now)
            || state.faults.iter().next().is_some()
            || state.database.has_late_commits();

        if has_faults {
            self.last_fault = self.now;
        }
        if has_faults || disagreement.is_none() {
            self.recovery_start = self.now;
        }
        if let Some(disagreement) = &disagreement
            && self.now > self.recovery_start.max(self.supervisor.downtime_until) + RECOVERY_TIMEOUT
        {
            state.fail("the cluster does not recover", format!("after {RECOVERY_TIMEOUT:?}, {disagreement}"));
        }

        if has_faults || disagreement.is_some() {
            state.stable_since = None;
        } else {
            state.stable_since.get_or_insert(self.now);
        }
        state.disagreement = disagreement;
        if self.now > RUN_TIMEOUT {
            let advice = "To skip a long time, use `world.jump` instead of `sleep`";
            let waits = describe_waits(&state);
            let message = format!("it still runs after {RUN_TIMEOUT:?} of simulated time. {advice}.\n{waits}");
            state.fail("the test hangs", message);
        }
    }

    fn is_overdue(&self, usual_duration: Duration) -> bool {
        self.now > self.last_fault.max(self.supervisor.downtime_until) + usual_duration + OVERDUE_AFTER
    }

    fn describe_delay(&self) -> String {
        let state = self.shared.lock();
        format!("the run GRISTMILL_REPLAY={} may hang:\n{}", state.injector.injected, describe_waits(&state))
    }

    fn advance(&mut self) {
        let mut state = self.shared.lock();
        let event = state.database.next_due().min(state.network.arrivals.next_due()).min(state.faults.next_due());
        self.now = event.min(self.next_timers).max(self.now + TICK);
        state.now = self.now;
    }

    fn finish(self) -> Run {
        let mut state = self.shared.lock();
        let mut run = Run {
            plan: state.injector.injected.clone(),
            violation: state.violation.take(),
            history: std::mem::take(&mut state.history),
            duration: self.now,
            network_trace: state.network.trace.finish(),
            points: std::mem::take(&mut state.injector.points),
            members: state.members,
            has_next_version: self.supervisor.next_kinds.is_some(),
        };
        // The test may have kept a clone of its `World`.
        state.backend = None;
        state.database.model = None;
        drop(state);

        // A mock checks its expectations when the last kind that has it is dropped.
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.end_processes())) {
            let message = panic_message(&*panic).into();
            run.violation.get_or_insert(Violation { rule: "a destructor panicked".into(), message });
        }
        run
    }

    fn end_processes(mut self) {
        self.client.end((self.body, self.client_context));
        for member in &mut self.supervisor.members {
            member.end_process();
        }
        self.supervisor.neighbors.stop();
    }
}

fn poll_body(body: &mut Option<BodyFuture<'_>>, shared: &Shared, cx: &mut Context<'_>) {
    let Some(future) = body else { return };
    match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(Poll::Pending) => return,
        Ok(Poll::Ready(())) => {}
        // The panic hook has reported it with its place, unless the program has replaced the hook.
        Err(panic) => shared.lock().fail("the test panicked", panic_message(&*panic)),
    }
    *body = None;
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let literal = || panic.downcast_ref::<&str>().copied();
    panic.downcast_ref::<String>().map(String::as_str).or_else(literal).unwrap_or("the panic has no message")
}
