//! Plans, reads and stores the [rounds](Round) of an activation, which open its queued jobs.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use gristmill_core::transaction::RowScan;
use gristmill_core::transaction::job::{Jobs, Limit, Message, Request, Round, RoundPlan};
use tokio::time::sleep;

use super::host::JobHost;
use super::runner::{own_grain, send};
use crate::grain::panic_message;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::codec::AnyState;
use crate::grain::struct_grain::shared::erased::LimitInvocation;
use crate::grain::struct_grain::shared::scheduler::SharedScheduler;
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::Watched;
use crate::runtime::clock::since_1970;
use crate::runtime::sync::lock;
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;

/// The backoff after a round has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The longest sleep, after which a jump of the wall clock is noticed.
const MAX_SLEEP: Duration = Duration::from_secs(60);

impl JobHost {
    /// Creates the scheduler. Only an operator's pause or a crash can do that while attempts are running.
    pub(super) fn start_scheduler(&self, jobs: &Jobs) {
        let activation = Arc::clone(&self.activation);
        let scheduler = Arc::new(SharedScheduler::new(Box::new(move |state, queue| limit(&activation, state, queue))));
        let runs = lock(&self.runs);
        if self.scheduler.set(Arc::clone(&scheduler)).is_ok() {
            for (job, run) in &*runs {
                let queue = jobs.get(job).and_then(|(call, _)| call.queue());
                let is_retry = run.lock().position.failures > 0;
                run.slot.get_or_init(|| Box::new(scheduler.add(job, queue, is_retry)));
            }
        }
    }

    /// Drives the scheduler once there is one. Returns when the activation is ending.
    pub(super) async fn schedule(&self) {
        let scheduler = self.scheduler.wait().await;
        let run = async {
            tokio::select! {
                biased;
                () = scheduler.run_timer() => {}
                () = self.run_rounds(scheduler) => {}
            }
        };
        // Boxed, so that the supervisor of a kind without limits stays small.
        Box::pin(run).await;
    }

    /// Until when the queues need no round, unless these jobs or this revision of the state change.
    pub(super) fn backlog_until(&self, jobs: &Jobs, revision: u64) -> Option<u64> {
        self.scheduler.get()?.read(|scheduler| scheduler.idle_until(jobs, revision, since_1970()))
    }

    async fn run_rounds(&self, scheduler: &SharedScheduler) {
        let driver = &self.activation.driver;
        let mut next = driver.readable_snapshot().await;
        while let Some(snapshot) = next {
            let Some(source) = Current::of(Some(&snapshot)).ok().and_then(Current::limit_source) else { return };
            let RoundPlan { round, next: time } = scheduler.plan(source, self.me);
            if !round.is_empty() {
                drop(snapshot);
                self.store_round(scheduler, round).await;
                next = driver.readable_snapshot().await;
                continue;
            }

            let delay = time.map(|time| time.saturating_sub(since_1970()).min(MAX_SLEEP));
            next = tokio::select! {
                biased;
                later = driver.next_snapshot(Watched::Jobs, |latest| *latest == snapshot) => later,
                () = scheduler.changed.notified() => driver.readable_snapshot().await,
                () = sleep(delay.unwrap_or_default()), if delay.is_some() => driver.readable_snapshot().await,
            };
        }
    }

    /// Once it has returned, the round is either part of a turn or discarded.
    async fn store_round(&self, scheduler: &SharedScheduler, round: Round) {
        let result = self.read_and_send(scheduler, round).await;
        lock(&self.round).take();
        if let Err(error) = result {
            let context = &self.activation.context;
            let identity = &context.identity;
            warn_throttled!(context.cluster.original_node(), %identity, %error, "failed to open queued jobs; retrying");
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read_and_send(&self, scheduler: &SharedScheduler, mut round: Round) -> Result<(), String> {
        let Activation { context, driver, .. } = &*self.activation;
        let scan = |RowScan { keys, limit }| driver.storage().first_rows(keys, limit);
        let rows = try_join_all(round.scans(driver.grain()).into_iter().map(scan)).await;
        round.set_rows(rows.map_err(|error| error.to_string())?);
        scheduler.update(|scheduler, now| scheduler.expect(&round, now));

        *lock(&self.round) = Some(Box::new(round));
        let message = Message { runner: self.me, request: Some(Request::Round(())), ..Message::default() };
        send(&own_grain(context), &message).await.map(drop).map_err(|error| error.to_string())
    }
}

/// Whether the `job_limit` method can decode the name of a queue. Its panic is reported when a round runs it.
pub(super) fn check_queue_name(activation: &Activation, queue: Option<&str>) -> Result<(), String> {
    let Some(method) = activation.definition.job_limit.filter(|_| queue.is_some()) else { return Ok(()) };
    let snapshot = activation.driver.pipeline.latest_snapshot();
    let Some((current, view)) = Current::of(snapshot.as_ref()).ok().zip(activation.view.get()) else { return Ok(()) };
    let invocation = LimitInvocation { state: &*current.state, queue, view: &**view, services: &*activation.services };
    catch_unwind(AssertUnwindSafe(|| method(invocation))).map_or(Ok(()), |limit| limit.map(drop))
}

/// Runs the method of the program, if it has one. A failure is reported, and pauses the jobs that it concerns.
fn limit(activation: &Activation, state: &AnyState, queue: Option<&str>) -> Option<Limit> {
    let Some(method) = activation.definition.job_limit else { return Some(Limit::NONE) };
    let invocation = LimitInvocation { state, queue, view: &**activation.view.get()?, services: &*activation.services };
    let problem = match catch_unwind(AssertUnwindSafe(|| method(invocation))) {
        Ok(Ok(limit)) => return Some(limit.0),
        Ok(Err(problem)) => problem,
        Err(panic) => format!("it panicked: {}", panic_message(&*panic)),
    };
    let driver = &activation.driver;
    driver.telemetry().unhandled(ErrorSource::JobLimit, driver.grain(), "", &problem);
    None
}
