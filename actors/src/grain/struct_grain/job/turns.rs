//! The turns that start jobs and handle the messages of their runners. [`Jobs`] decides what they store.

use std::collections::BTreeMap;
use std::sync::Arc;

use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::{
    self, Admission, ChildMessage, JobId, JobTurn, Jobs, Message, Request, Step, job_name,
};
use gristmill_messages::Payload;
use gristmill_storage::{Sql, StorageError};
use smol_str::SmolStr;

use super::attempt::journal_is_full;
use super::divergence::DivergingJob;
use super::host::JobHost;
use super::rounds::check_queue_name;
use crate::call::other_codes::RESOURCE_EXHAUSTED;
use crate::call::{Call, Envelope, ErrorCode, GrainError, Reply, Reserved};
use crate::grain::struct_grain::client::untyped::hash_by_value;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::definition::Method;
use crate::grain::struct_grain::shared::erased::AnyView;
use crate::grain::struct_grain::shared::run::{Run, Updated};
use crate::grain::struct_grain::shared::state::{Current, Save};
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::observer::struct_grain as observer;

impl JobHost {
    /// Starts the job of a durable call.
    pub(crate) fn start(self: &Arc<Self>, method: &Method, message: &Call<'_>) -> Result<Reply, GrainError> {
        let Some(mut call) = self.activation.driver.pipeline.running_call(StoredCall::clone) else {
            let problem = format!("`{}` is a job, which cannot be called directly: a turn has to send it", method.name);
            return Err(GrainError::new(ErrorCode::InvalidArgument, problem));
        };
        // An equal call cancels a job by its label. A call from SQL or from a trait's client has none.
        if call.label().is_empty() {
            self.check_arguments(method, message, call.queue())?;
            let label = hash_by_value(&call).to_vec().into();
            call.job.get_or_insert_default().label = label;
        }
        let snapshot = self.activation.driver.pipeline.begin_job_turn();
        let current = Current::of(snapshot.as_ref())?;
        let mut jobs = current.jobs.as_deref().cloned().unwrap_or_default();
        self.in_turn(|turn| jobs.start(call, turn))?.map_err(GrainError::internal)?;
        self.end_turn(current.unchanged(), Some(jobs), None);
        Reply::empty()
    }

    /// No compiler has checked a call from SQL. A malformed job would occupy a place in its queue, so the call fails
    /// before the job starts.
    fn check_arguments(&self, method: &Method, message: &Call<'_>, queue: Option<&str>) -> Result<(), GrainError> {
        let Activation { definition, context, .. } = &*self.activation;
        let checked = definition.check_job.map_or(Ok(()), |check| check(method.id, message));
        let checked = checked.and_then(|()| check_queue_name(&self.activation, queue));
        let member = context.cluster().address().as_str();
        checked.map_err(|problem| GrainError::unknown_arguments(context.identity(), member, method.name, &problem))
    }

    /// Notes a heartbeat before it waits in the mailbox, where slow changes would make its runner seem silent.
    pub(crate) fn arrived(&self, envelope: &Envelope) {
        if let Ok(Message { runner, request: Some(Request::Heartbeat(_)), .. }) = envelope.data.decode() {
            lock(&self.runners).heard(runner, wall_clock());
        }
    }

    /// Handles a call that [is for the jobs](job::is_for_jobs) of the grain.
    pub(crate) fn handle(self: &Arc<Self>, call: &Call<'_>, view: &dyn AnyView) -> Result<Reply, GrainError> {
        match Reserved::of(call.name()) {
            Some(Reserved::Child) => self.receive_from_relative(call.decode_unnamed()?),
            // Its message is for operators.
            Some(Reserved::Queue) => self.handle_message(Message::default(), view),
            _ => self.handle_message(call.decode_unnamed()?, view),
        }
    }

    /// Stores the answer of a child, or cancels a child for its parent.
    fn receive_from_relative(self: &Arc<Self>, message: ChildMessage) -> Result<Reply, GrainError> {
        let pipeline = &self.activation.driver.pipeline;
        let snapshot = pipeline.begin_job_turn();
        let current = Current::of(snapshot.as_ref())?;
        let parent = lock(&self.runs).get(&message.parent).cloned();
        if let Some(parent) = parent {
            let index = message.index;
            pipeline.turn(|turn| turn.after_verdict(move |_| parent.child_answered(index)));
        }

        let mut jobs = current.jobs.as_deref().cloned().unwrap_or_default();
        self.in_turn(|turn| jobs.receive(message, turn))?.map_err(GrainError::internal)?;
        self.end_turn(current.unchanged(), Some(jobs), None);
        Reply::empty()
    }

    /// Handles the message of a runner or an operator, or a wake-up.
    fn handle_message(self: &Arc<Self>, mut message: Message, view: &dyn AnyView) -> Result<Reply, GrainError> {
        let snapshot = self.activation.driver.pipeline.begin_job_turn();
        let current = Current::of(snapshot.as_ref())?;

        let mut jobs = current.jobs.as_deref().cloned().unwrap_or_default();
        let admission = jobs.admit(&message, self.me);
        let is_applied = message.is_from_operator().then_some(admission == Admission::New);

        let mut lost = Vec::new();
        let mut updated = None;
        match &mut message.request {
            None => self.wake_up(&mut jobs, current.revision)?,
            Some(Request::Heartbeat(heartbeat)) => {
                lost.extend(heartbeat.running.iter().filter(|job| !jobs.is_claimed(job, message.runner)).cloned());
            }
            Some(_) if admission == Admission::Duplicate => return Ok(reply(Vec::new(), is_applied)),
            Some(_) if admission == Admission::Stale => return Ok(reply(vec![message.job], is_applied)),
            Some(Request::Record(step)) if message.runner == self.me && self.is_overtaken(&message.job, step) => {
                return Ok(encoded(&job::Reply { is_overtaken: true, ..job::Reply::default() }));
            }
            Some(Request::Update(_)) if message.child.is_some() => {
                let started = self.in_turn(|turn| jobs.start_child(&mut message, turn))?;
                started.map_err(|error| GrainError::new(RESOURCE_EXHAUSTED.to_owned().into(), error.to_string()))?;
            }
            Some(Request::Update(step)) => {
                self.act_for(&message.job, current)?;
                let method = jobs.get(&message.job).map_or("", |(call, _)| job_name(&call.method));
                updated = Some(self.run_update(&message.job, method, step, current, view)?);
            }
            Some(Request::EndWait(wait)) => self.end_wait(&message.job, wait, &jobs),
            Some(Request::Round(())) => {
                let round = lock(&self.round).take_if(|_| message.runner == self.me);
                let Some(mut round) = round else { return Ok(reply(lost, None)) };
                if let Some((scheduler, source)) = self.scheduler.get().zip(current.limit_source()) {
                    scheduler.with_limits(source, |limits| round.restrict(limits));
                }
                self.in_turn(|turn| jobs.store_round(*round, turn))?;
            }
            // The command would create the grain, whose name is probably mistyped.
            Some(Request::Pause(_) | Request::DiscardQueue(_)) if !self.activation.driver.pipeline.has_record() => {
                return Ok(reply(lost, Some(false)));
            }
            Some(Request::Pause(pause)) => {
                self.in_turn(|turn| jobs.pause(pause, turn))?.map_err(GrainError::internal)?
            }
            Some(_) => {}
        }
        let diverging = DivergingJob::of(&message, &jobs);
        self.in_turn(|turn| jobs.apply(message, turn))?;
        if let Some(job) = diverging {
            job.check(&jobs, &self.activation.context)?;
        }

        match updated {
            Some(state) => self.end_update(current, state, jobs, view)?,
            None => self.end_turn(current.unchanged(), Some(jobs), None),
        }
        Ok(reply(lost, is_applied))
    }

    /// Makes the running turn one that this job has caused.
    pub(crate) fn act_for(&self, job: &JobId, current: &Current) -> Result<(), GrainError> {
        let Some(jobs) = &current.jobs else { return Ok(()) };
        self.in_turn(|turn| jobs.act_for(job, turn))
    }

    /// Tells a job that the running turn may be one of its calls. A part counts once it is stored, because its attempts
    /// may be undone for a long time. The commit of any other call may still be in flight during the next turn.
    pub(crate) fn note_call(&self, job: &JobId) {
        let Some(run) = lock(&self.runs).get(job).cloned() else { return };
        self.activation.driver.pipeline.turn(|turn| {
            let id = turn.id().to_be_bytes();
            let note = move || run.lock().journal.ran_here(id);
            if turn.is_part() { turn.after_commit(note) } else { note() }
        });
    }

    /// The attempt learns of it before the commit, so that no later wake-up is scheduled for the old deadline.
    fn end_wait(&self, job: &JobId, wait: &Step, jobs: &Jobs) {
        let id = wait.id(job);
        lock(&self.ended_waits).retain(|(job, _)| jobs.get(job).is_some());
        lock(&self.ended_waits).push((job.clone(), id));
        if let Some(run) = lock(&self.runs).get(job) {
            run.end_wait(id);
        }
    }

    fn is_overtaken(&self, job: &JobId, step: &Step) -> bool {
        lock(&self.runs).get(job).is_some_and(|run| run.lock().journal.overtaking_call(step).is_some())
    }

    /// Handles a wake-up, which is a scheduled call or comes from the supervisor.
    fn wake_up(&self, jobs: &mut Jobs, revision: u64) -> Result<(), GrainError> {
        let scheduled = self.activation.driver.pipeline.running_call(StoredCall::clone);
        let cluster = &self.activation.context.cluster;

        let may_stand_by = self.may_stand_by(jobs);
        // Only the memory budget postpones a job that waits for its permit.
        let deadline_of = if self.is_reclaiming() { Run::could_wait_until } else { Run::idle_until };
        let runners = lock(&self.runners);
        let runs = lock(&self.runs);
        // These lock the scheduler, which comes before the pipeline.
        let deadlines = runs.iter().filter_map(|(job, run)| Some((job, deadline_of(run, jobs, revision)?)));
        let deadlines = BTreeMap::from_iter(deadlines);
        let backlog_until = self.backlog_until(jobs, revision);
        let waits_until = |job: &_| deadlines.get(job).copied();
        self.in_turn(|turn| {
            if let Some(call) = &scheduled {
                jobs.woken(call, turn);
            }
            runners.wake_up(jobs, waits_until, backlog_until, &|member| cluster.is_alive(member), turn);
            if may_stand_by {
                jobs.stand_by(turn);
            }
        })?;
        for (job, run) in &*runs {
            run.lock().has_stored_claim &= jobs.is_claimed(job, self.me);
            run.woken.notify_waiters();
        }
        Ok(())
    }

    /// Does the part of a wake-up that needs no commit, if it is on standby or this member is stopping. Returns `false`
    /// if it has to run.
    pub(super) fn try_wake_up_in_memory(&self) -> bool {
        let snapshot = self.activation.driver.pipeline.latest_snapshot();
        let Ok(Current { jobs: Some(jobs), .. }) = Current::of(snapshot.as_ref()) else { return false };
        if !self.may_run() && !jobs.has_other_runner(self.me) {
            // It stays due for the next owner.
            return true;
        }
        if !jobs.is_on_standby(wall_clock()) || !self.may_stand_by(jobs) {
            return false;
        }
        for run in lock(&self.runs).values() {
            run.woken.notify_waiters();
        }
        true
    }

    /// Whether a job waits for a permit. No job may have failed, because operators see the wake-up of such a grain.
    fn may_stand_by(&self, jobs: &Jobs) -> bool {
        let awaits_admission = self.activation.driver.awaits_permit();
        let runs = lock(&self.runs);
        let waits = awaits_admission || runs.values().any(|run| run.awaits_permit());
        waits && jobs.are_all_healthy(|job| runs.contains_key(job))
    }

    /// Runs the closure of an update on a clone of the state, and returns that clone. `step` receives the result.
    fn run_update(
        &self,
        job: &JobId,
        method: &str,
        step: &mut Step,
        current: &Current,
        view: &dyn AnyView,
    ) -> Result<Arc<AnyState>, GrainError> {
        let undone = || GrainError::internal(format_args!("the update `{}` was undone", step.name));
        let run = lock(&self.runs).get(job).cloned().ok_or_else(undone)?;
        let update = lock(&run.update).take_if(|pending| pending.step == *step).ok_or_else(undone)?;

        let grain = self.activation.context.identity();
        let apply = || (update.apply)(&*current.state, view);
        let Updated { state, result } = observer::update(grain, method, &step.name, apply)?;
        step.value = result;
        step.is_refused_update = step.has_error()
            && self.activation.driver.pipeline.turn(|turn| !turn.has_effects()).unwrap_or(false)
            && current.has_same_stored_fields(&*state);
        run.lock().is_update_refused = step.is_refused_update;

        if !run.lock().journal.reserve(step) {
            return Err(journal_is_full());
        }
        lock(&run.updated).clone_from(&step.value);
        Ok(state)
    }

    fn end_update(
        self: &Arc<Self>,
        current: &Current,
        state: Arc<AnyState>,
        jobs: Jobs,
        view: &dyn AnyView,
    ) -> Result<(), GrainError> {
        self.activation.driver.pipeline.turn(|turn| turn.keeps_state = false);
        let (mut next, save) = current.change_to(state, view.scope())?;
        self.changed(&jobs);
        next.jobs = Some(Arc::new(jobs));
        self.end_change(next, save, true)
    }

    /// Ends a turn in which the user's code has run, and may have started or cancelled jobs.
    pub(crate) fn end_change(
        self: &Arc<Self>,
        next: Current,
        save: Option<Save>,
        wakes_jobs: bool,
    ) -> Result<(), GrainError> {
        let changed = self.in_turn(|turn| match &next.jobs {
            Some(jobs) => jobs.end_turn(save.is_some() && wakes_jobs, turn),
            None => Ok(None),
        })?;
        self.end_turn(next, changed.map_err(GrainError::internal)?, save);
        Ok(())
    }

    fn end_turn(self: &Arc<Self>, mut next: Current, changed: Option<Jobs>, save: Option<Save>) {
        if let Some(mut jobs) = changed {
            if let Some(scheduler) = self.scheduler.get() {
                // Without a turn, nothing is stored.
                drop(scheduler.read(|scheduler| self.in_turn(|turn| scheduler.store_steps(&mut jobs, turn))));
            }
            self.changed(&jobs);
            next.jobs = Some(Arc::new(jobs));
        }
        self.activation.driver.end_change(next.into_snapshot(), save);
    }

    fn in_turn<T>(&self, change: impl FnOnce(&mut JobTurn<'_, Sql>) -> T) -> Result<T, GrainError> {
        let driver = &self.activation.driver;
        let may_run = self.may_run();
        let now = wall_clock();
        let changed = driver.pipeline.turn(|turn| {
            change(&mut JobTurn {
                grain: driver.grain(),
                me: self.me,
                may_run,
                now,
                transaction: &mut turn.transaction,
            })
        });
        Ok(changed.ok_or(StorageError::StaleWriter)?)
    }
}

fn reply(lost: Vec<JobId>, is_applied: Option<bool>) -> Reply {
    encoded(&job::Reply { lost, is_applied, is_overtaken: false })
}

fn encoded(reply: &job::Reply) -> Reply {
    Reply { message: SmolStr::default(), data: Payload::encode(reply) }
}
