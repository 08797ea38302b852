//! Runs one attempt of a job: polls its function, and sends its requests to the grain one at a time.
//!
//! The requests are ordinary calls, so they reach the next activation if this one has ended.

use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, select};
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::{self, CallingJob, Journal, Message, Request, Runner, Suspicion, job_name};
use gristmill_storage::Order;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep};

use super::ending::EndingAttempt;
use super::recovery;
use super::requests::Requests;
use crate::call::call_error::{CallError, Never};
use crate::call::metadata::Values;
use crate::call::other_codes::RESOURCE_EXHAUSTED;
use crate::call::outcome::Outcome;
use crate::call::request_error::{BLOB_ADVICE, RequestError};
use crate::call::trace::{CallSpan, Relation, Side, w3c};
use crate::call::{Call, Envelope, ErrorCode, GrainError, Origin, Reply, Reserved, Running};
use crate::grain::durable::outgoing::MAX_CALL_BYTES;
use crate::grain::durable::turn::Scope;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{Method, Shape};
use crate::grain::struct_grain::shared::erased::{Answer, JobInvocation};
use crate::grain::struct_grain::shared::run::{Milestone, PendingUpdate, QueuedRequest, Run, ending};
use crate::grain::{GrainContext, panic_message};
use crate::request::{GrainRef, Typed};
use crate::runtime::sync::lock;
use crate::telemetry::observer::struct_grain as observer;
use crate::telemetry::statistics::{BETWEEN_STEPS, RunningWork};
use crate::telemetry::warn_throttled;

/// The backoff after the grain or its storage could not be reached.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The deadline of a request, which may have to wait for slow changes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the reference through which a runner calls its grain.
pub(super) fn own_grain(context: &GrainContext) -> GrainRef {
    context.cluster.grain(context.identity().clone()).idempotent().deadline(REQUEST_TIMEOUT)
}

pub(super) async fn send(grain: &GrainRef, message: &Message) -> Result<job::Reply, RequestError> {
    let reply = grain.call_idempotent(&Typed(Reserved::Job.name(), message)).await?;
    let malformed = |problem| RequestError::UnexpectedReply { expected: "the reply to a job".into(), problem };
    reply.data.decode().map_err(|error| malformed(error.to_string()))
}

pub(super) async fn attempt(
    activation: Arc<Activation>,
    call: Arc<StoredCall>,
    suspicion: Suspicion,
    run: Arc<Run>,
    queue: UnboundedReceiver<QueuedRequest>,
) {
    let permits = &activation.context.cluster.original_node().permits;
    let kind = &activation.context.identity.kind;
    let _replay = run.settings.max_concurrent_jobs.and_then(|_| permits.begin_replay(kind, &run.id));
    let name = job_name(&call.method);
    let running = call_context(&activation.context, &call, run.me);
    let function = pin!(async {
        observer::job_began(&activation.context.identity, name);
        run.lock().may_end_in_step = !call.is_child();
        let end = run_function(&activation, &call, &run).await;
        if run.lock().has_ended {
            return;
        }
        let end = match run.divergence() {
            Some(divergence) => end.map(|end| divergence.ending(end)),
            None => end,
        };
        observer::job_ended(&activation.context.identity, name, end.as_ref());
        let Some(end) = end else { return };
        let ending = EndingAttempt { activation: &activation, call: &call, run: &run };
        if Box::pin(ending.prepare(&end)).await.is_break() {
            return;
        }
        record_end(&activation.context, name, &end);
        run.request(end, None).await;
    });
    let function = pin!(recovery::guard(&activation, &run, suspicion, function));
    let requests = pin!(send_requests(&activation, &run, queue));
    // Only a destructor of the user can panic here.
    if running.scope(name, pin!(AssertUnwindSafe(select(function, requests)).catch_unwind())).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
}

/// The trace and the metadata that the calls of a job inherit.
pub(super) fn call_context(
    GrainContext { cluster, identity, .. }: &GrainContext,
    call: &StoredCall,
    runner: Runner,
) -> Box<Running> {
    let trace = w3c::join(&*call.traceparent, call.trace.as_ref().map_or("", |trace| &trace.tracestate));
    let is_link = call.trace.as_ref().is_some_and(|trace| trace.is_link);
    let relation = if is_link { Relation::LinkedTo(&trace) } else { Relation::ChildOf(&trace) };
    let span = cluster.span(Side::Consumer, identity, job_name(&call.method), relation);

    let parent = if is_link { "" } else { &*trace };
    let origin = Origin { metadata: Values::stored(call.metadata.clone()), ..Origin::traced(parent) };
    let job = Some(Box::new(CallingJob { id: call.id.clone(), runner, is_detached: false }));
    let job_depth = call.job_depth.saturating_add(1);
    Box::new(Running { origin, span, job, job_depth, ..Running::new(Arc::clone(identity), cluster.id()) })
}

/// Counts the end of an attempt, and records its error if there is one.
fn record_end(context: &GrainContext, method: &str, end: &Request) {
    let (outcome, error) = match end {
        Request::Failed(error) => (Outcome::Failed, error),
        Request::Rejected(error) => (Outcome::Refused, error),
        Request::Returned(()) => return count_step(context, Outcome::Ok),
        _ => return,
    };
    Running::with_span(|span: Option<&CallSpan>| context.record_error(method, span, outcome, error));
    count_step(context, outcome);
}

pub(super) fn count_step(context: &GrainContext, outcome: Outcome) {
    if let Some(counters) = context.cluster.original_node().telemetry.statistics.served.live(context.counters) {
        counters.add_step(outcome);
    }
}

/// Returns how the attempt has ended, or `None` if another one has to continue.
async fn run_function(activation: &Activation, call: &StoredCall, run: &Arc<Run>) -> Option<Request> {
    let Activation { definition, context, .. } = activation;
    if let Break(end) = load_journal(activation, call, run).await {
        return end;
    }

    let envelope = Envelope::new(call.method.as_str().into(), call.message.clone().into());
    let Some(method) = definition.find(&envelope).filter(|method| method.shape == Shape::Job) else {
        let member = context.cluster.address().as_str();
        return Some(ending(&GrainError::unknown_call(context.identity(), member, job_name(&call.method))));
    };

    run.lock().between_steps = context.register_running(method.name, RunningWork::Step(BETWEEN_STEPS), Instant::now());
    let mut function = pin!(AssertUnwindSafe(function(activation, method, &envelope, call, run)?).catch_unwind());
    let mut stalled = pin!(async {
        if run.settings.max_concurrent_jobs.is_some() || run.slot.get().is_some() {
            Box::pin(run.revoke_unused_permits()).await;
        }
        run.stalled().await;
    });
    poll_fn(|cx| match run.poll_function(function.as_mut(), cx) {
        Poll::Ready(Ok(Ok(reply))) => Poll::Ready(Some(returned(call, run, &reply))),
        Poll::Ready(Ok(Err(error))) => Poll::Ready(Some(ending(&error))),
        Poll::Ready(Err(panic)) => {
            let problem = format!("the job panicked: {}", panic_message(&*panic));
            Poll::Ready(Some(ending(&GrainError::new(ErrorCode::Panicked, problem))))
        }
        // `stalled` also wakes this task when the attempt halts.
        Poll::Pending if stalled.as_mut().poll(cx).is_ready() || run.yielded() => Poll::Ready(run.take_failure()),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// The request that ends a job whose function has returned.
fn returned(call: &StoredCall, run: &Run, reply: &Reply) -> Request {
    if !call.is_child() {
        return Request::Returned(());
    }
    let size = reply.data.len();
    if size > MAX_CALL_BYTES {
        return Request::Rejected(format!("its result has {size} bytes; the limit is {MAX_CALL_BYTES}{BLOB_ADVICE}"));
    }
    run.lock().result = Some(reply.data());
    Request::Returned(())
}

/// Creates the future of a job's function. `None` if the name of the grain is not valid.
pub(super) fn function<'a>(
    Activation { definition, context, driver, services, .. }: &'a Activation,
    method: &'static Method,
    envelope: &'a Envelope,
    call: &StoredCall,
    run: &Arc<Run>,
) -> Option<BoxFuture<'a, Answer>> {
    Some(definition.job?(JobInvocation {
        method,
        call: Call::new(envelope),
        scope: Scope { context: context.for_turn(), driver: Arc::clone(driver) },
        name: definition.name(context).ok()?,
        run: Arc::clone(run),
        due: call.due,
        services: &**services,
    }))
}

/// Loads the recorded steps. If that fails, it breaks with the result for [`run_function`].
async fn load_journal(activation: &Activation, call: &StoredCall, run: &Run) -> ControlFlow<Option<Request>> {
    let Activation { context, driver, .. } = activation;
    let steps = run.lock().position.steps;
    if steps == 0 {
        return Continue(());
    }

    let range = Journal::rows(context.identity(), &run.id, steps);
    let scanned = driver.storage().scan(&range.start..&range.end, Order::Ascending, steps as usize).await;
    let rows = match scanned {
        Ok(rows) => rows,
        Err(error) => {
            warn_throttled!(context.cluster.original_node(), identity = %context.identity, %error, "failed to load a job");
            sleep(RETRY_DELAY).await;
            return Break(None);
        }
    };
    if rows.len() != steps as usize {
        // They would all run again.
        return Break(Some(Request::Rejected("its steps were deleted".into())));
    }

    match Journal::of_job(call, rows) {
        Ok(journal) => {
            run.lock().journal = journal;
            Continue(())
        }
        Err(error) => Break(Some(Request::Failed(format!("a recorded step is damaged: {error}")))),
    }
}

/// Returns when the job is lost, or this node has stopped.
async fn send_requests(activation: &Activation, run: &Run, queue: UnboundedReceiver<QueuedRequest>) {
    let grain = own_grain(&activation.context);
    let mut requests = Requests::new(run, queue);
    while let Some(QueuedRequest { mut request, update, child, done }) = requests.next().await {
        // Only now has the function polled all branches of the step's `select!` or `join!`.
        if let Request::Record(step) | Request::Update(step) = &mut request {
            run.lock().journal.annotate(step);
        }
        *lock(&run.update) = match (&request, update) {
            (Request::Update(step), Some(apply)) => Some(PendingUpdate { step: step.clone(), apply }),
            _ => None,
        };

        let position = run.lock().position;
        let has_failed = matches!(request, Request::Failed(_));
        let failed_steps = if has_failed { run.lock().unfinished.iter().copied().collect() } else { Vec::new() };
        let is_last = has_failed || matches!(request, Request::Rejected(_));
        let refusals = run.lock().refusals.take_if(|_| is_last);
        let has_open_calls = run.lock().has_open_calls;
        let retry_after = run.lock().retry_after.filter(|_| has_failed);
        let result = run.lock().result.take_if(|_| request == Request::Returned(()));
        let records = if is_last { std::mem::take(&mut run.lock().records) } else { Vec::new() };
        let message = Arc::new(Message {
            runner: run.me,
            job: run.id.clone(),
            position,
            request: Some(request),
            failed_steps,
            divergence: run.divergence(),
            refusals,
            has_open_calls,
            deadline_index: 0,
            retry_after,
            child,
            result,
            records,
        });

        run.lock().in_flight = Some(Arc::clone(&message));
        let outcome = send_with_retries(&activation.context, &grain, run, &message).await;
        run.lock().in_flight = None;
        match outcome {
            RequestOutcome::Accepted => {
                if let Some(Request::Record(step) | Request::Update(step)) = &message.request {
                    run.recorded(step, position.steps);
                    run.reach(Milestone::Recorded);
                    count_step(&activation.context, Outcome::Ok);
                } else if message.request == Some(Request::Recovered(())) {
                    run.lock().position.failures = 0;
                }
                drop(done.send(std::mem::take(&mut *lock(&run.updated))));
            }
            RequestOutcome::Overtaken => {
                if let Some(request) = Arc::unwrap_or_clone(message).request {
                    requests.postpone(QueuedRequest { request, update: None, child: None, done });
                    continue;
                }
            }
            RequestOutcome::Halt(failure) => run.halt(failure),
            RequestOutcome::JobLost => return,
            RequestOutcome::NodeStopped => {
                sleep(RETRY_DELAY).await;
                return;
            }
        }
        run.finish_request();
    }
}

/// What a request means for its attempt.
enum RequestOutcome {
    Accepted,
    /// The result of a call has to be recorded first.
    Overtaken,
    /// The attempt has to [halt](Run::halt), with this failure if there is one.
    Halt(Option<Request>),
    /// The job was cancelled, or has another runner.
    JobLost,
    NodeStopped,
}

async fn send_with_retries(context: &GrainContext, grain: &GrainRef, run: &Run, message: &Message) -> RequestOutcome {
    let is_update = matches!(message.request, Some(Request::Update(_)));
    let has_run = || is_update && message.child.is_none() && lock(&run.update).is_none();
    loop {
        let error = match send(grain, message).await {
            Ok(reply) if reply.is_overtaken => return RequestOutcome::Overtaken,
            Ok(reply) if reply.lost.is_empty() => return RequestOutcome::Accepted,
            Ok(_) if !is_update => return RequestOutcome::JobLost,
            // The grain has moved, but other steps can still be recorded.
            Ok(_) if !has_run() => return RequestOutcome::Halt(None),
            Ok(_) => return RequestOutcome::Halt(Some(Request::Failed("the commit of an update has failed".into()))),
            Err(RequestError::NotRunning) => return RequestOutcome::NodeStopped,
            // The grain's new member repeats the step, and needs no frame to record it.
            Err(RequestError::TooLarge { .. }) => return RequestOutcome::Halt(None),
            // Retrying it here would keep the job's other steps from being recorded.
            Err(RequestError::Rejected(error))
                if message.child.is_some() && error.code.as_str() == RESOURCE_EXHAUSTED =>
            {
                return RequestOutcome::Halt(Some(Request::Failed(error.to_string())));
            }
            Err(error) => CallError::<Never>::Failed(error),
        };
        // Without its closure, an update that was undone cannot be repeated in this attempt.
        if has_run() && !error.may_have_committed() {
            let failure = if error.is_final() { Request::Rejected } else { Request::Failed };
            return RequestOutcome::Halt(Some(failure(error.to_string())));
        }

        let identity = &context.identity;
        warn_throttled!(context.cluster.original_node(), %identity, %error, "a job cannot reach its grain; retrying");
        sleep(RETRY_DELAY).await;
    }
}
