//! Runs one attempt of a job: polls its function, and sends its requests to the grain one at a time.
//!
//! The requests are ordinary calls, so they reach the next activation if this one has ended.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::select;
use gristmill_core::transaction::StoredCall;
use gristmill_core::transaction::job::{self, Journal, Message, Position, Request};
use gristmill_storage::Order;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::call::call_error::{CallError, Never};
use crate::call::metadata::Values;
use crate::call::outcome::Outcome;
use crate::call::request_error::RequestError;
use crate::call::reserved::JOB;
use crate::call::trace::{CallSpan, Relation, Side, w3c};
use crate::call::{Call, Envelope, ErrorCode, GrainError, Origin, ReplyTo, Running};
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{GrainState, Job, Method, Shape, View};
use crate::grain::struct_grain::shared::run::{Queued, Run, ending};
use crate::grain::{GrainContext, panic_message};
use crate::request::{GrainRef, Typed};
use crate::runtime::sync::lock;
use crate::telemetry::warn_throttled;

/// The pause after the grain or its storage could not be reached.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The deadline of a request, which may have to wait for slow changes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the reference through which a runner calls its grain.
pub(super) fn own_grain(context: &GrainContext) -> GrainRef {
    context.cluster.grain(context.identity().clone()).idempotent().deadline(REQUEST_TIMEOUT)
}

pub(super) async fn send(grain: &GrainRef, message: &Message) -> Result<job::Reply, RequestError> {
    let reply = grain.call(&Typed(JOB, message), true).await?;
    let malformed = |problem| RequestError::UnexpectedReply { expected: "the reply to a job".into(), problem };
    reply.data.decode().map_err(|error| malformed(error.to_string()))
}

pub(super) async fn attempt<G: GrainState>(
    activation: Arc<Activation<G>>,
    call: Arc<StoredCall>,
    run: Arc<Run<G>>,
    queue: UnboundedReceiver<Queued<G>>,
) {
    let GrainContext { cluster, identity, .. } = &activation.context;
    let trace = w3c::join(&*call.traceparent, call.trace.as_ref().map_or("", |trace| &trace.tracestate));
    let is_link = call.trace.as_ref().is_some_and(|trace| trace.is_link);
    let (relation, parent) =
        if is_link { (Relation::LinkedTo(&trace), "") } else { (Relation::ChildOf(&trace), &*trace) };
    let span = cluster.span(Side::Consumer, identity, &call.method, relation);
    let origin = Origin { metadata: Values::stored(call.metadata.clone()), ..Origin::traced(parent) };
    let running = Box::new(Running { origin, span, ..Running::new(Arc::clone(identity), cluster.id()) });
    let function = pin!(async {
        let Some(end) = run_function(&activation, &call, &run).await else { return };
        if let Request::Failed(error) | Request::Rejected(error) = &end {
            let outcome = if matches!(end, Request::Failed(_)) { Outcome::Failed } else { Outcome::Refused };
            Running::with_span(|span: Option<&CallSpan>| {
                activation.context.record_error(&call.method, span, outcome, error)
            });
        }
        run.request(end, None).await;
    });
    let requests = pin!(send_requests(&activation, &run, queue));
    // Only a destructor of the user can panic here.
    if running.scope(&call.method, pin!(AssertUnwindSafe(select(function, requests)).catch_unwind())).await.is_err() {
        sleep(RETRY_DELAY).await;
    }
}

/// Returns how the attempt has ended, or `None` if another one has to continue.
async fn run_function<G: GrainState>(
    activation: &Activation<G>,
    call: &StoredCall,
    run: &Arc<Run<G>>,
) -> Option<Request> {
    let Activation { context, driver, services, .. } = activation;
    let steps = run.lock().position.steps;
    if steps > 0 {
        let range = Journal::rows(context.identity(), &run.id, steps);
        let rows = driver.storage().scan(&range.start..&range.end, Order::Ascending, steps as usize).await;
        match rows.map(|rows| (rows.len(), Journal::new(rows))) {
            // They would all run again.
            Ok((found, _)) if found != steps as usize => {
                return Some(Request::Rejected("its steps were deleted".into()));
            }
            Ok((_, Ok(journal))) => run.lock().journal = journal,
            Ok((_, Err(error))) => return Some(Request::Failed(format!("a recorded step is damaged: {error}"))),
            Err(error) => {
                warn_throttled!(context.cluster.instance(), identity = %context.identity, %error, "failed to load a job");
                sleep(RETRY_DELAY).await;
                return None;
            }
        }
    }
    let message = call.method.as_str().into();
    let data = call.message.clone().into();
    let envelope = Envelope { message, data, origin: Origin::default(), reply: ReplyTo::default() };
    let Some(method) = Method::find::<G>(&envelope).filter(|method| method.shape == Shape::Job) else {
        let member = context.cluster.address().as_str();
        return Some(ending(&GrainError::unknown_call(context.identity(), member, &call.method)));
    };
    let job = Job { view: View::new(context, driver).ok()?, run: Arc::clone(run), method: method.name };
    let mut function = pin!(AssertUnwindSafe(G::__job(method.id, Call::new(&envelope), &job, services)).catch_unwind());
    let mut stalled = pin!(run.stalled());
    poll_fn(|cx| match function.as_mut().poll(cx) {
        Poll::Ready(Ok(Ok(_))) => Poll::Ready(Some(Request::Returned(()))),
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

/// Returns when the job is lost, or this node has stopped.
async fn send_requests<G: GrainState>(
    activation: &Activation<G>,
    run: &Run<G>,
    mut queue: UnboundedReceiver<Queued<G>>,
) {
    let grain = own_grain(&activation.context);
    while let Some((request, update, done)) = queue.recv().await {
        let is_update = update.is_some();
        let is_step = matches!(request, Request::Record(_) | Request::Update(_));
        *lock(&run.update) =
            if let Request::Update(step) = &request { update.map(|it| (step.clone(), it)) } else { None };
        let has_run = || is_update && lock(&run.update).is_none();
        let position = run.lock().position;
        let has_failed = matches!(request, Request::Failed(_));
        let failed_steps = if has_failed { run.lock().unfinished.iter().copied().collect() } else { Vec::new() };
        let message = Message { runner: run.me, job: run.id.clone(), position, request: Some(request), failed_steps };
        loop {
            let error = match send(&grain, &message).await {
                Ok(reply) if reply.lost.is_empty() => {
                    if is_step {
                        run.lock().position = Position { steps: position.steps + 1, failures: 0 };
                    }
                    drop(done.send(std::mem::take(&mut *lock(&run.updated))));
                    break;
                }
                // The job was cancelled, or has another runner.
                Ok(_) if !is_update => return,
                // The grain has moved, but other steps can still be recorded.
                Ok(_) if !has_run() => break run.halt(None),
                Ok(_) => break run.halt(Some(Request::Failed("the commit of an update has failed".into()))),
                Err(RequestError::NotRunning) => return sleep(RETRY_DELAY).await,
                // The grain's new member repeats the step, and needs no frame to record it.
                Err(RequestError::TooLarge { .. }) => break run.halt(None),
                Err(error) => CallError::<Never>::Failed(error),
            };
            // Without its closure, an update that was undone cannot be repeated in this attempt.
            if has_run() && !error.may_have_committed() {
                let failure = if error.is_final() { Request::Rejected } else { Request::Failed };
                break run.halt(Some(failure(error.to_string())));
            }
            let node = activation.context.cluster.instance();
            let identity = &activation.context.identity;
            warn_throttled!(node, %identity, %error, "a job cannot reach its grain; retrying");
            sleep(RETRY_DELAY).await;
        }
        run.lock().requests -= 1;
    }
}
