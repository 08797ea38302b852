//! The task that starts and aborts the attempts of an activation's jobs, as a [`Planner`] decides.
//!
//! When the activation ends or the node shuts down, it hands the jobs over: it lets their running steps finish, and
//! meanwhile sends heartbeats to the grain, wherever that is.
//!
//! A member that is stopping begins no step, and leaves the wake-up due. So a job continues about a second after its
//! grain has a new owner, without a caller.
//!
//! # When a step is repeated
//! - It is still running when its share of the grace period ends. That is half a second before the end. On the last
//!   host of a kind, the grain has to stay active for the records, so the steps end up to 5 s early.
//! - The other hosts leave before it is recorded.
//! - The next activation gets no heartbeat for 10 s, by its own clock. The step may still be running here.
//!
//! When the steps are aborted, the record that a job is sending goes into the last heartbeats, unless the job has an
//! unrecorded call. The member waits for those until half a second after its grace period. Any other step that has
//! finished without a record is repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use gristmill_core::departure::Activity;
use gristmill_core::transaction::Snapshot;
use gristmill_core::transaction::job::{
    HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Heartbeat, JobId, Jobs, Message, Planner, Request, Runner, Suspicion,
};
use gristmill_messages::logging;
use prost::Message as _;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::host::JobHost;
use super::permit::recall_jobs;
use super::recovery::is_wake_up_suspect;
use super::runner::{attempt, own_grain, send};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::run::Run;
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::Watched;
use crate::request::GrainRef;
use crate::runtime::clock::wall_clock;
use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// How long running steps continue while their grain cannot be reached. This outlasts a failover of the database.
const MAX_UNREACHABLE: Duration = Duration::from_secs(10 * 60);

struct Supervisor {
    host: Arc<JobHost>,
    planner: Planner,
    tasks: JoinSet<()>,
    handles: BTreeMap<JobId, AbortHandle>,
    job_of_task: HashMap<tokio::task::Id, JobId>,
}

impl JobHost {
    /// Called with the jobs that were loaded, or that a turn is about to leave. The first job starts the supervisor.
    pub(crate) fn changed(self: &Arc<Self>, jobs: &Jobs) {
        self.activation.driver.backend.record_job_memory(jobs.estimated_memory());
        if let Some(latest) = &mut *lock(&self.latest) {
            latest.clone_from(jobs);
        }
        if jobs.needs_scheduler() && !self.scheduler.initialized() {
            self.start_scheduler(jobs);
        }
        if jobs.is_empty() && !jobs.needs_scheduler() || self.is_supervised.swap(true, Ordering::SeqCst) {
            return;
        }

        let context = &self.activation.context;
        let counted = context.cluster.original_node().job_supervisors.enter(context.identity.kind.clone(), usize::MAX);
        let host = Arc::clone(self);
        context.cluster.original_node().runtime.spawn(async move {
            let mut supervisor = Supervisor::new(Arc::clone(&host));
            tokio::select! {
                biased;
                () = host.end_of(Activity::Jobs) => {}
                () = supervisor.run() => {}
            }
            lock(&host.runs).clear();
            *lock(&host.latest) = None;
            drop(counted);
        });
    }

    /// Keeps a grain that has no other host active while steps finish on its previous member.
    async fn await_other_runners(&self) {
        let driver = &self.activation.driver;
        let has_other = |snapshot: &Snapshot| Self::jobs_of(snapshot).is_some_and(|it| it.has_other_runner(self.me));
        if driver.readable_snapshot().await.as_ref().is_some_and(has_other) {
            driver.next_snapshot(Watched::Jobs, has_other).await;
        }
    }

    /// Lets the jobs of a grain that was [reclaimed](Self::reclaim) keep their positions in the queue for permits.
    fn keep_positions(&self) {
        let Activation { context, driver, .. } = &*self.activation;
        // In any other deactivation, the wake-up is due soon.
        if !self.may_run() || driver.pipeline.has_deleted() || lock(&self.latest).as_ref().is_none_or(Jobs::is_busy) {
            return;
        }
        for run in lock(&self.runs).values() {
            let permit = run.lock().permit.upgrade();
            if let Some(recall) = permit.and_then(|permit| permit.postpone(context.identity(), &run.id)) {
                context.cluster.original_node().runtime.spawn(recall_jobs(context.cluster.clone(), recall));
            }
        }
    }

    /// Whether the grain leaves this member with a job that may have to continue before its wake-up.
    fn moves_with_due_job(&self) -> bool {
        let Activation { context, driver, .. } = &*self.activation;
        let node = context.cluster.original_node();
        let stays = self.may_run() && node.owner(context.identity()).is_some_and(|owner| owner.id == node.me.id);
        if stays || !self.has_served || driver.pipeline.is_broken() {
            return false;
        }
        let Some(jobs) = lock(&self.latest).clone() else { return false };
        let runners = lock(&self.runners);
        let runs = lock(&self.runs);
        // Any revision will do, because a change of the state makes the jobs busy.
        let waits_until = |job: &JobId| runs.get(job)?.waits_until(0);
        jobs.is_busy() || jobs.backlog().is_pending() || !runners.are_all_waiting(&jobs, waits_until, wall_clock())
    }

    /// The records that an abort of the attempts would cancel, as far as they fit into a heartbeat.
    fn records_in_flight(&self) -> Vec<Message> {
        let mut room = self.activation.context.cluster.original_node().peers.local().config().frame_limit / 2;
        let mut records = Vec::new();
        for record in lock(&self.runs).values().filter_map(|run| run.independent_record()) {
            if let Some(rest) = room.checked_sub(record.encoded_len()) {
                room = rest;
                records.push(record);
            }
        }
        records
    }

    fn jobs_of(snapshot: &Snapshot) -> Option<&Jobs> {
        Current::of(Some(snapshot)).ok()?.jobs.as_deref()
    }

    async fn end_of(&self, activity: Activity) {
        self.activation.context.cluster.original_node().departure.end_of(activity).await;
    }
}

impl Supervisor {
    fn new(host: Arc<JobHost>) -> Self {
        Self {
            host,
            planner: Planner::default(),
            tasks: JoinSet::new(),
            handles: BTreeMap::new(),
            job_of_task: HashMap::default(),
        }
    }

    /// Supervises the jobs until the activation or the node ends, and then hands them over.
    async fn run(&mut self) {
        let host = Arc::clone(&self.host);
        // A hook that starts a job has not left its state yet.
        tokio::select! {
            biased;
            _ = host.activation.view.wait() => {}
            () = host.activation.driver.readers.ended() => return,
        }
        tokio::select! {
            biased;
            () = host.end_of(Activity::Serving) => {}
            () = host.activation.driver.readers.ended() => {}
            () = self.supervise() => {}
            () = host.schedule() => {}
        }
        self.hand_over(host.moves_with_due_job()).await;
        tokio::select! {
            biased;
            () = host.end_of(Activity::Steps) => {}
            () = host.await_other_runners() => {}
        }
    }

    /// Returns when the activation is ending.
    async fn supervise(&mut self) {
        let host = Arc::clone(&self.host);
        let Activation { context, driver, .. } = &*host.activation;
        let grain = own_grain(&host.activation.context);
        let mut is_suspect = is_wake_up_suspect(&host.activation).await;
        if lock(&host.latest).as_ref().is_some_and(Jobs::may_have_crashed_again) {
            // If this fails, the first plan asks for the wake-up again.
            drop(send(&grain, &Message::default()).await);
        }
        // An attempt is forgotten only before this wait, so the snapshot has its end.
        while let Some(snapshot) = driver.readable_snapshot().await {
            let Some(jobs) = JobHost::jobs_of(&snapshot) else { return };
            let now = wall_clock();
            let plan = self.planner.plan(&lock(&host.runners), jobs, now, &|member| context.cluster.is_alive(member));

            self.abort(&plan.abort);
            for job in plan.start {
                let suspicion = jobs.suspicion(&job, is_suspect);
                self.start(job, jobs, suspicion);
            }
            is_suspect = false;
            if plan.needs_wake_up && send(&grain, &Message::default()).await.is_ok() {
                continue;
            }

            // Only a plan with a time keeps its snapshot, and with it an old state.
            let timed = plan.next.map(|_| snapshot);
            let planner = &self.planner;
            let is_known = |latest: &Snapshot| match &timed {
                // Each turn is an occasion to notice that the wall clock has jumped.
                Some(planned) => latest == planned,
                None => JobHost::jobs_of(latest).is_some_and(|jobs| planner.has_seen(jobs)),
            };
            tokio::select! {
                biased;
                // First, because a busy grain may always have a newer snapshot.
                Some(ended) = self.tasks.join_next_with_id() => self.forget(ended),
                _ = driver.next_snapshot(Watched::Jobs, is_known) => {}
                () = sleep(Duration::from_millis(plan.next.map_or(0, |next| next - now))), if plan.next.is_some() => {}
            }
        }
    }

    async fn hand_over(&mut self, has_due_job: bool) {
        let host = &self.host;
        host.keep_positions();
        for run in lock(&host.runs).values() {
            run.halt(None);
        }
        if host.activation.driver.pipeline.has_deleted() {
            return self.abort_after_deletion().await;
        }
        // Otherwise a heartbeat would activate a grain that was deactivated because it is idle.
        let has_claims = lock(&host.latest).as_ref().is_some_and(|jobs| jobs.claimed_by(host.me).next().is_some());
        let needs_heartbeats = has_due_job || has_claims || lock(&host.runs).values().any(|run| run.is_busy());
        if host.activation.driver.pipeline.is_broken() {
            // The heartbeat activates the grain again, whose next commit may fail too.
            sleep(HEARTBEAT_INTERVAL).await;
        }
        self.finish_steps(needs_heartbeats).await;
    }

    /// Sends no heartbeat, which would activate the grain again. The step that has deleted it gets a moment to finish.
    async fn abort_after_deletion(&mut self) {
        let deleting_job = lock(&self.host.deleting_job).take();
        let others: Vec<_> = self.handles.keys().filter(|job| Some(*job) != deleting_job.as_ref()).cloned().collect();
        self.abort(&others);
        if deleting_job.is_some() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        self.tasks.shutdown().await;
    }

    /// Waits for the halted attempts to end, and for the grain to receive the heartbeat that says so.
    async fn finish_steps(&mut self, needs_heartbeats: bool) {
        let host = Arc::clone(&self.host);
        let grain = own_grain(&host.activation.context);
        // A heartbeat that is lost, or waits behind a slow change, must not delay the next.
        let mut heartbeats = FuturesUnordered::new();
        let mut next = Instant::now();
        let mut reached = Instant::now();
        let mut records = Vec::new();
        while needs_heartbeats || !self.handles.is_empty() {
            tokio::select! {
                biased;
                Some(ended) = self.tasks.join_next_with_id() => {
                    self.forget(ended);
                    next = Instant::now();
                }
                () = host.end_of(Activity::Steps), if !self.handles.is_empty() => {
                    records = host.records_in_flight();
                    self.abort_all().await;
                    next = Instant::now();
                }
                Some(answered) = heartbeats.next() => match answered {
                    HeartbeatOutcome::HandedOver => return,
                    HeartbeatOutcome::Received { lost } => {
                        reached = Instant::now();
                        self.abort(&lost);
                    }
                    HeartbeatOutcome::Failed => {}
                },
                // Last, so that an answer that has arrived counts before the timeout is checked.
                () = sleep_until(next), if needs_heartbeats => {
                    if reached.elapsed() > self.unreachable_timeout() {
                        return;
                    }
                    let running = self.handles.keys().cloned().collect();
                    heartbeats.push(send_heartbeat(&grain, host.me, Heartbeat { running, records: records.clone() }));
                    next = Instant::now() + HEARTBEAT_INTERVAL;
                }
            }
        }
    }

    /// Aborts the running steps at the end of the grace period.
    async fn abort_all(&mut self) {
        let identity = &self.host.activation.context.identity;
        let jobs = self.handles.len();
        logging::warn!(%identity, jobs, "the grace period has ended; the running steps will be repeated");
        self.tasks.shutdown().await;
        self.handles.clear();
        self.job_of_task.clear();
    }

    /// How long heartbeats are sent to a grain that does not answer.
    fn unreachable_timeout(&self) -> Duration {
        // The last heartbeat only saves the next activation from waiting for its timeout.
        if self.handles.is_empty() { HEARTBEAT_TIMEOUT } else { MAX_UNREACHABLE }
    }

    fn start(&mut self, job: JobId, jobs: &Jobs, suspicion: Suspicion) {
        let Some((call, position)) = jobs.get(&job) else { return };
        let (run, queue) = Run::new(job.clone(), self.host.me, position, Arc::clone(&self.host.settings));
        run.lock().failures = jobs.failures(&job).cloned();
        run.lock().has_stored_claim = jobs.is_claimed(&job, self.host.me);
        let run = Arc::new(run);
        let mut runs = lock(&self.host.runs);
        if let Some(scheduler) = self.host.scheduler.get() {
            run.slot.get_or_init(|| Box::new(scheduler.add(&job, call.queue(), position.failures > 0)));
        }
        runs.insert(job.clone(), Arc::clone(&run));
        drop(runs);
        for (_, wait) in lock(&self.host.ended_waits).iter().filter(|(of, _)| *of == job) {
            run.end_wait(*wait);
        }

        let task =
            self.tasks.spawn(attempt(Arc::clone(&self.host.activation), Arc::clone(call), suspicion, run, queue));
        self.job_of_task.insert(task.id(), job.clone());
        self.handles.insert(job, task);
    }

    fn abort(&self, jobs: &[JobId]) {
        for task in jobs.iter().filter_map(|job| self.handles.get(job)) {
            task.abort();
        }
    }

    /// Forgets an attempt that has ended, and any others that have.
    fn forget(&mut self, ended: Result<(tokio::task::Id, ()), JoinError>) {
        let ended = [ended].into_iter().chain(std::iter::from_fn(|| self.tasks.try_join_next_with_id()));
        for task in ended.map(|task| task.map_or_else(|error| error.id(), |(id, ())| id)) {
            let Some(job) = self.job_of_task.remove(&task) else { continue };
            self.handles.remove(&job);
            // The destructor of an update's closure is the user's code, so it runs after the lock is released.
            let run = lock(&self.host.runs).remove(&job);
            if let Some(slot) = run.as_ref().and_then(|run| run.slot.get()) {
                slot.remove();
            }
            drop(run);
            self.planner.attempt_ended(job);
        }
    }
}

enum HeartbeatOutcome {
    /// The grain knows that no attempt is running here.
    HandedOver,
    /// The `lost` jobs were cancelled, or have another runner.
    Received { lost: Vec<JobId> },
    /// The grain could not be reached.
    Failed,
}

async fn send_heartbeat(grain: &GrainRef, runner: Runner, heartbeat: Heartbeat) -> HeartbeatOutcome {
    let is_last = heartbeat.running.is_empty();
    let request = Some(Request::Heartbeat(heartbeat));
    match send(grain, &Message { runner, request, ..Message::default() }).await {
        Ok(_) if is_last => HeartbeatOutcome::HandedOver,
        Ok(reply) => HeartbeatOutcome::Received { lost: reply.lost },
        Err(_) => HeartbeatOutcome::Failed,
    }
}
