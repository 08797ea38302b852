//! The task that starts and aborts the attempts of an activation's jobs, as [`Runners::plan`] decides.
//!
//! When the activation ends or the node shuts down, it hands the jobs over: it lets their running steps finish, and
//! meanwhile sends heartbeats to the grain, wherever that is.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::transaction::job::{
    HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Heartbeat, JobId, Jobs, Message, Request, Runner, Runners,
};
use gristmill_messages::logging;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::runner::{attempt, own_grain, send};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::GrainState;
use crate::grain::struct_grain::shared::run::Run;
use crate::grain::struct_grain::shared::state::Current;
use crate::node::JobPhase;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;

/// How long running steps continue while their grain cannot be reached. This outlasts a failover of the database.
const MAX_UNREACHABLE: Duration = Duration::from_secs(10 * 60);

/// What the turns of an activation share with its supervisor.
pub(crate) struct JobHost<G: GrainState> {
    pub(super) activation: Arc<Activation<G>>,
    pub(super) me: Runner,
    pub(super) runners: Mutex<Runners>,
    /// The attempts that are running.
    pub(super) runs: Mutex<BTreeMap<JobId, Arc<Run<G>>>>,
    /// The last turn has left a job claimed by this activation.
    has_claims: AtomicBool,
    is_supervised: AtomicBool,
}

struct Supervisor<G: GrainState> {
    host: Arc<JobHost<G>>,
    tasks: JoinSet<()>,
    handles: BTreeMap<JobId, AbortHandle>,
}

impl<G: GrainState> JobHost<G> {
    pub(crate) fn new(activation: Arc<Activation<G>>) -> Arc<Self> {
        let me = Runner::new(activation.context.cluster.instance().me.id, activation.context.activation.get());
        let runners = Mutex::new(Runners::new(me, wall_clock()));
        let (runs, has_claims, is_supervised) = Default::default();
        Arc::new(Self { activation, me, runners, runs, has_claims, is_supervised })
    }

    /// Called with the jobs that were loaded, or that a turn is about to leave. The first job starts the supervisor.
    pub(crate) fn changed(self: &Arc<Self>, jobs: &Jobs) {
        self.has_claims.store(jobs.claimed_by(self.me).next().is_some(), Ordering::SeqCst);
        if jobs.is_empty() || self.is_supervised.swap(true, Ordering::SeqCst) {
            return;
        }
        let context = &self.activation.context;
        let counted = context.cluster.instance().jobs.running.enter(context.identity.kind.clone(), usize::MAX);
        let host = Arc::clone(self);
        let tasks = JoinSet::new();
        let handles = BTreeMap::new();
        context.cluster.instance().runtime.spawn(async move {
            let mut supervisor = Supervisor { host: Arc::clone(&host), tasks, handles };
            let run = async {
                tokio::select! {
                    biased;
                    () = host.phase(JobPhase::Finishing) => {}
                    () = host.activation.driver.reads_ended() => {}
                    () = supervisor.supervise() => {}
                }
                supervisor.hand_over().await;
                tokio::select! {
                    () = host.phase(JobPhase::Aborting) => {}
                    () = host.await_other_runners() => {}
                }
            };
            tokio::select! {
                biased;
                () = host.phase(JobPhase::Stopped) => {}
                () = run => {}
            }
            lock(&host.runs).clear();
            drop(counted);
        });
    }

    /// Whether the node lets jobs begin.
    pub(super) fn may_run(&self) -> bool {
        *self.activation.context.cluster.instance().jobs.phase.borrow() == JobPhase::Running
    }

    /// Keeps a grain that has no other host active while steps finish on its previous member.
    async fn await_other_runners(&self) {
        let has_other = |jobs: &Arc<Jobs>| jobs.has_other_runner(self.me);
        let mut snapshot = self.activation.driver.readable_snapshot().await;
        while let Some(last) = &snapshot
            && Current::<G>::of(Some(last)).is_ok_and(|current| current.jobs.as_ref().is_some_and(has_other))
        {
            snapshot = self.activation.driver.snapshot_after(last).await;
        }
    }

    async fn phase(&self, reached: JobPhase) {
        // The node has the sender.
        drop(
            self.activation.context.cluster.instance().jobs.phase.subscribe().wait_for(|phase| *phase >= reached).await,
        );
    }
}

impl<G: GrainState> Supervisor<G> {
    /// Returns when the activation is ending.
    async fn supervise(&mut self) {
        let host = Arc::clone(&self.host);
        let Activation { context, driver, .. } = &*host.activation;
        let grain = own_grain(&host.activation.context);
        // An attempt is forgotten only before this wait, so the snapshot has its end.
        while let Some(snapshot) = driver.readable_snapshot().await {
            let Ok(Current { jobs: Some(jobs), .. }) = Current::<G>::of(Some(&snapshot)) else { return };
            let running = self.handles.keys().cloned().collect();
            let now = wall_clock();
            let plan = lock(&host.runners).plan(jobs, &running, now, &|member| context.cluster.is_alive(member));
            self.abort(&plan.abort);
            plan.start.into_iter().for_each(|job| self.start(job, jobs));
            if plan.needs_wake_up && send(&grain, &Message::default()).await.is_ok() {
                continue;
            }
            tokio::select! {
                _ = driver.snapshot_after(&snapshot) => {}
                Some(ended) = self.tasks.join_next_with_id() => self.forget(ended),
                () = sleep(Duration::from_millis(plan.next.map_or(0, |next| next - now))), if plan.next.is_some() => {}
            }
        }
    }

    async fn hand_over(&mut self) {
        let host = Arc::clone(&self.host);
        lock(&host.runs).values().for_each(|run| run.halt(None));
        // Otherwise a heartbeat would activate a grain that was deactivated because it is idle.
        let is_needed = host.has_claims.load(Ordering::SeqCst) || lock(&host.runs).values().any(|run| run.is_busy());
        if host.activation.driver.is_broken() {
            // The heartbeat activates the grain again, whose next commit may fail too.
            sleep(Duration::from_millis(HEARTBEAT_INTERVAL)).await;
        }
        let grain = own_grain(&host.activation.context);
        let heartbeat = async |running: Vec<JobId>| {
            let is_last = running.is_empty();
            let request = Some(Request::Heartbeat(Heartbeat { running }));
            (is_last, send(&grain, &Message { runner: host.me, request, ..Message::default() }).await)
        };
        // A heartbeat that is lost, or waits behind a slow change, must not delay the next.
        let mut heartbeats = FuturesUnordered::new();
        let mut next = Instant::now();
        let mut reached = Instant::now();
        while is_needed || !self.handles.is_empty() {
            tokio::select! {
                Some(ended) = self.tasks.join_next_with_id() => {
                    self.forget(ended);
                    next = Instant::now();
                }
                () = host.phase(JobPhase::Aborting), if !self.handles.is_empty() => {
                    let (identity, jobs) = (&host.activation.context.identity, self.handles.len());
                    logging::warn!(%identity, jobs, "the grace period has ended; the running steps will be repeated");
                    self.tasks.shutdown().await;
                    self.handles.clear();
                    next = Instant::now();
                }
                () = sleep_until(next), if is_needed => {
                    // The last heartbeat only saves the next activation from waiting for its timeout.
                    let limit = if self.handles.is_empty() { Duration::from_millis(HEARTBEAT_TIMEOUT) } else { MAX_UNREACHABLE };
                    if reached.elapsed() > limit {
                        return;
                    }
                    heartbeats.push(heartbeat(self.handles.keys().cloned().collect()));
                    next = Instant::now() + Duration::from_millis(HEARTBEAT_INTERVAL);
                }
                Some(answered) = heartbeats.next() => match answered {
                    (true, Ok(_)) => return,
                    (false, Ok(reply)) => {
                        reached = Instant::now();
                        self.abort(&reply.lost);
                    }
                    (_, Err(_)) => {}
                },
            }
        }
    }

    fn start(&mut self, job: JobId, jobs: &Jobs) {
        let Some((call, position)) = jobs.get(&job) else { return };
        let (run, queue) = Run::new(job.clone(), self.host.me, position);
        run.lock().failures = jobs.failures(&job).cloned();
        let run = Arc::new(run);
        lock(&self.host.runs).insert(job.clone(), Arc::clone(&run));
        self.handles
            .insert(job, self.tasks.spawn(attempt(Arc::clone(&self.host.activation), Arc::clone(call), run, queue)));
    }

    fn abort(&self, jobs: &[JobId]) {
        jobs.iter().filter_map(|job| self.handles.get(job)).for_each(AbortHandle::abort);
    }

    /// Forgets an attempt that has ended, and any others that have.
    fn forget(&mut self, ended: Result<(tokio::task::Id, ()), JoinError>) {
        let ended = [ended].into_iter().chain(std::iter::from_fn(|| self.tasks.try_join_next_with_id()));
        let ended: Vec<_> = ended.map(|task| task.map_or_else(|error| error.id(), |(id, ())| id)).collect();
        for (job, _) in self.handles.extract_if(.., |_, task| ended.contains(&task.id())) {
            // The destructor of an update's closure is the user's code, so it runs after the lock is released.
            let run = lock(&self.host.runs).remove(&job);
            drop(run);
        }
    }
}
