//! What the engine shares with the processes of a run. No code of a node or of the user runs under its lock.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;
use std::time::Duration;

use gristmill::generated::simulation::{Activity, ActivityKind, Source};
use gristmill::network::BoxFuture;
use gristmill::storage::GrainStorage;
use gristmill::{ClusterConfig, ClusterContext, ClusterIdentity, Kind};

use super::database::{Database, Request};
use super::fault::{Action, Fault};
use super::history::{Entry, Event, Version};
use super::host::{Host, ProcessId, SPARE_HOSTS};
use super::injector::Injector;
use super::network::Network;
use super::plan::{PlannedFault, PointKind};
use super::queue::Queue;
use super::random::Random;

/// The wall clock at the start of each run: 2030-01-01 00:00 UTC.
const START_TIME: Duration = Duration::from_secs(1_893_456_000);

/// Further turns of timers in a row are no injection points, or a short period would multiply the runs.
const MAX_TIMER_TURNS: u32 = 3;

#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<State>>);

pub(super) struct State {
    /// The simulated time since the start.
    pub(super) now: Duration,
    /// The sum of the jumps of all wall clocks.
    pub(super) jumped: Duration,
    pub(super) running: Option<Running>,
    pub(super) network: Network,
    pub(super) database: Database,
    pub(super) backend: Option<Arc<dyn GrainStorage>>,
    /// Zero until the test starts the cluster.
    pub(super) members: usize,
    /// The spare hosts on which a deploy keeps a member running.
    pub(super) extra_members: usize,
    /// The host whose seeds include a member of the second cluster.
    pub(super) has_foreign_seed: Option<Host>,
    /// The client owns it, because its network refers to this state.
    pub(super) client_config: Weak<ClusterConfig>,
    pub(super) commands: Vec<Command>,

    pub(super) injector: Injector,
    pub(super) injection: Injection,
    /// The faults that were triggered, and have not begun.
    pub(super) faults: Queue<Fault>,
    /// They begin when the next commit of an atomic call is sent.
    pub(super) faults_at_atomic_commit: Vec<Fault>,
    /// Since when no fault is in effect, and all nodes agree on the members.
    pub(super) stable_since: Option<Duration>,
    /// Why the nodes do not agree on the members.
    pub(super) disagreement: Option<String>,
    /// The methods of `World` that the test awaits.
    pub(super) waits: Vec<Weak<str>>,
    /// The one that it has called last.
    pub(super) last_wait: Option<String>,

    pub(super) history: Vec<Entry>,
    /// The length of the history at the end of the last `settle`.
    pub(super) settled_entries: usize,
    pub(super) turns: Vec<RunningTurn>,
    pub(super) last_activity: Duration,
    /// A member has yet to store write-behind changes, or those of an `on_deactivate`, or it holds a moving state.
    pub(super) has_unsaved_state: bool,
    /// For each grain whose last turns were those of timers, their number.
    timer_turns: HashMap<ClusterIdentity, u32>,
    pub(super) violation: Option<Violation>,
    pub(super) random_of_test: Random,
    pub(super) random_of_members: Random,
}

/// Whether events are injection points.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Injection {
    On,
    Off,
    /// Off, until a grain whose last turn was a direct call commits.
    AfterChange {
        called: Vec<ClusterIdentity>,
    },
}

/// The process that the engine is running.
pub(super) struct Running {
    pub(super) process: ProcessId,
    /// Makes the engine regain control before the clock of the process advances.
    pub(super) interrupt: Waker,
}

pub(super) struct RunningTurn {
    pub(super) process: ProcessId,
    pub(super) grain: ClusterIdentity,
    /// By the wall clock.
    pub(super) began: Duration,
}

/// A request of the test to the engine.
pub(super) enum Command {
    StartMembers(Arc<CreateKinds>),
    SetNextVersion(Vec<Kind>),
    ClientStarted(ClusterContext),
    Spawn(usize, Task),
    StartNow(usize),
    Heal,
}

/// Each process of a member calls it once.
pub(super) type CreateKinds = dyn Fn() -> Vec<Kind> + Send + Sync;

pub(super) struct Task {
    pub(super) run: Box<dyn FnOnce(ClusterContext) -> BoxFuture<'static, ()> + Send>,
    /// Keeps the sender of its output until its process has ended. A runtime drops its tasks in a random order, which
    /// must not become the order in which their receivers wake.
    pub(super) sender: Arc<dyn Send + Sync>,
}

/// The reason why a run has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The place of a panic, or the name of a check. Shrinking preserves it.
    pub rule: String,
    /// The details.
    pub message: String,
}

impl Shared {
    pub(super) fn new(injector: Injector, backend: Option<Arc<dyn GrainStorage>>) -> Self {
        let seed = injector.injected.seed;
        Self(Arc::new(Mutex::new(State {
            now: Duration::ZERO,
            jumped: Duration::ZERO,
            running: None,
            network: Network::new(seed),
            database: Database::new(seed),
            backend,
            members: 0,
            extra_members: 0,
            has_foreign_seed: None,
            client_config: Weak::new(),
            commands: Vec::new(),
            injector,
            injection: Injection::Off,
            faults: Queue::new(),
            faults_at_atomic_commit: Vec::new(),
            stable_since: None,
            disagreement: None,
            waits: Vec::new(),
            last_wait: None,
            history: Vec::new(),
            settled_entries: 0,
            turns: Vec::new(),
            last_activity: Duration::ZERO,
            has_unsaved_state: false,
            timer_turns: HashMap::new(),
            violation: None,
            random_of_test: Random::new(seed, "test"),
            random_of_members: Random::new(seed, "members"),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, State>> {
        self.0.try_lock().ok()
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl State {
    /// The true time since the Unix epoch.
    pub(super) fn wall_clock(&self) -> Duration {
        START_TIME + self.jumped + self.now
    }

    pub(super) const fn hosts_in_use(&self) -> usize {
        self.members + self.extra_members
    }

    /// The first host of the second cluster.
    pub(super) const fn foreign_host(&self) -> Host {
        Host::Member(self.members + SPARE_HOSTS)
    }

    pub(super) fn foreign_seed_for(&self, host: Host) -> Option<Host> {
        (self.has_foreign_seed == Some(host)).then(|| self.foreign_host())
    }

    pub(super) fn process(&self) -> Option<ProcessId> {
        self.running.as_ref().map(|running| running.process)
    }

    pub(super) fn record(&mut self, event: Event) {
        self.history.push(Entry { at: self.now, process: self.process(), event });
    }

    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.record(Event::Note(text.into()));
    }

    /// The wait lasts until the result is dropped.
    pub(super) fn begin_wait(&mut self, what: &str) -> Arc<str> {
        let wait = Arc::from(what);
        self.waits.retain(|wait| wait.strong_count() > 0);
        self.waits.push(Arc::downgrade(&wait));
        self.last_wait = Some(what.into());
        wait
    }

    /// Ends the run. The first violation counts.
    pub(super) fn fail(&mut self, rule: impl Into<String>, message: impl Into<String>) {
        self.violation.get_or_insert(Violation { rule: rule.into(), message: message.into() });
        self.interrupt();
    }

    fn has_deployed(&self) -> bool {
        self.history.iter().any(|entry| matches!(entry.event, Event::Started(Version::Next)))
    }

    pub(super) fn observe(&mut self, activity: Activity) {
        // Without a running process, this is a destructor in one that has crashed.
        let Some(process) = self.process() else { return };
        let grain = &activity.grain;
        let is_other = |turn: &RunningTurn| turn.process != process || turn.grain != *grain;
        match activity.kind {
            ActivityKind::TurnBegan { source, .. } => self.begin_turn(process, grain, source),
            ActivityKind::TurnEnded { .. } => {
                self.turns.retain(is_other);
                self.reach(PointKind::TurnEnd, Some(grain));
            }
            ActivityKind::Deactivated { .. } => self.turns.retain(is_other),
            ActivityKind::StepBegan { .. } => {
                self.timer_turns.remove(grain);
                self.reach(PointKind::StepBegin, Some(grain));
            }
            ActivityKind::StepEnded { .. } => {
                self.timer_turns.remove(grain);
                self.reach(PointKind::StepEnd, Some(grain));
            }
            // Another version may add and remove steps, but the same code has to replay its own.
            ActivityKind::JobDiverged { .. } if !self.has_deployed() => {
                let advice = "Code between steps may depend only on the job's arguments and on the results of steps";
                self.fail("a job diverges", format!("{activity}. {advice}"));
            }
            _ => {}
        }
        self.last_activity = self.now;
        self.record(Event::Activity(activity));
    }

    pub(super) fn submit(&mut self, request: Request) {
        for summary in request.summaries() {
            self.last_activity = self.now;
            if matches!(&self.injection, Injection::AfterChange { called } if called.contains(&summary.grain)) {
                self.injection = Injection::On;
            }
            self.reach(PointKind::Commit, Some(&summary.grain));
            if let Some(fault) = self.faults.iter().find(|fault| fault.action == Action::GrainOutage) {
                self.database.fail_commits_of(&summary.grain, self.now + fault.duration);
            }
        }
        if request.commits.iter().any(|commit| commit.is_part) {
            for fault in std::mem::take(&mut self.faults_at_atomic_commit) {
                self.inject_here(Duration::ZERO, fault);
            }
        }
        self.database.submit(self.now, request, &mut self.history);
    }

    /// Triggers the faults of an injection point.
    pub(super) fn reach(&mut self, kind: PointKind, grain: Option<&ClusterIdentity>) {
        let timer_turns = grain.and_then(|grain| self.timer_turns.get(grain));
        if self.injection != Injection::On
            || self.members == 0
            || timer_turns.is_some_and(|turns| *turns > MAX_TIMER_TURNS)
        {
            return;
        }
        for PlannedFault { delay, fault, .. } in self.injector.reach(self.now, kind, grain) {
            self.inject_here(delay, fault);
        }
    }

    pub(super) fn inject(&mut self, delay: Duration, fault: Fault) {
        self.faults.push(self.now + delay, fault);
        self.stable_since = None;
        if delay.is_zero() {
            self.interrupt();
        }
    }

    /// Counts the members of the fault from the running one.
    fn inject_here(&mut self, delay: Duration, mut fault: Fault) {
        let here = match self.process() {
            Some(ProcessId { host: Host::Member(member), .. }) => member,
            _ => 0,
        };
        // An extra member may still be shutting down.
        let hosts = self.hosts_in_use().max(here + 1);
        fault.member = (here + fault.member) % hosts;
        fault.peer = (here + fault.peer) % hosts;
        self.inject(delay, fault);
    }

    fn begin_turn(&mut self, process: ProcessId, grain: &ClusterIdentity, source: Source) {
        // A tick may publish, and so cause a turn of each subscriber.
        if matches!(source, Source::Timer | Source::LiveTopic) {
            *self.timer_turns.entry(grain.clone()).or_default() += 1;
        } else {
            self.timer_turns.remove(grain);
        }
        if let Injection::AfterChange { called } = &mut self.injection {
            called.retain(|other| other != grain);
            // The test has not made the calls of a tick.
            let is_ticking = self.turns.iter().any(|turn| self.timer_turns.contains_key(&turn.grain));
            if source == Source::Direct && !is_ticking {
                called.push(grain.clone());
            }
        }
        self.reach(PointKind::TurnBegin, Some(grain));
        self.turns.push(RunningTurn { process, grain: grain.clone(), began: self.wall_clock() });
    }

    fn interrupt(&self) {
        if let Some(running) = &self.running {
            running.interrupt.wake_by_ref();
        }
    }
}
