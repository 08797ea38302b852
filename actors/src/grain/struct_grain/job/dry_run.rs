//! Replays a job in memory, to find out whether it has a step left. No step begins, and nothing is recorded.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_core::transaction::job::{Journal, OpenCall, Position, Step, job_name};
use gristmill_core::transaction::{Rows, StoredCall};
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use super::host::JobHost;
use super::runner::{call_context, function};
use crate::call::Envelope;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::Shape;
use crate::grain::struct_grain::shared::run::{Run, UnrecordedStep};

/// How long a function may wait outside its steps, which it should never do.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) enum DryRun {
    Returned,
    Unfinished(Unfinished),
}

/// The function has not returned successfully. It has reached these steps and calls, and perhaps updates and waits.
#[derive(Default)]
pub(super) struct Unfinished {
    pub(super) unrecorded: Vec<UnrecordedStep>,
    pub(super) calls: Vec<OpenCall>,
    /// See [`Journal::take_reversal`].
    pub(super) reversal: Option<Step>,
    has_new_patch: bool,
}

/// What a replay does with the patches that the job has neither recorded nor passed.
#[derive(PartialEq, Eq)]
enum NewPatches {
    Apply,
    Skip,
}

pub(super) async fn dry_run(host: &JobHost, call: &StoredCall, steps: Rows) -> DryRun {
    let mut outcome = replay(host, call, steps.clone(), NewPatches::Apply).await;
    // A version without the patch may have begun a call, which has to be settled like any other.
    if let DryRun::Unfinished(Unfinished { calls, has_new_patch: true, .. }) = &mut outcome
        && let DryRun::Unfinished(mut unpatched) = replay(host, call, steps, NewPatches::Skip).await
    {
        unpatched.calls.retain(|call| calls.iter().all(|other| other.key != call.key));
        calls.append(&mut unpatched.calls);
    }
    outcome
}

async fn replay(host: &JobHost, call: &StoredCall, steps: Rows, patches: NewPatches) -> DryRun {
    let JobHost { activation, me, settings, .. } = host;
    let Ok(journal) = Journal::of_job(call, steps) else { return DryRun::Unfinished(Unfinished::default()) };
    let (run, _) = Run::new(call.id.clone(), *me, Position::default(), Arc::clone(settings));
    run.lock().journal = journal;
    run.lock().dry_run = Some(Vec::new());
    run.lock().skips_new_patches = patches == NewPatches::Skip;
    run.halt(None);
    let run = Arc::new(run);

    let replay =
        pin!(AssertUnwindSafe(async { timeout(TIMEOUT, returns(activation, call, &run)).await }).catch_unwind());
    if let Ok(Ok(true)) = call_context(&activation.context, call, *me).scope(job_name(&call.method), replay).await {
        return DryRun::Returned;
    }
    let mut state = run.lock();
    DryRun::Unfinished(Unfinished {
        unrecorded: state.dry_run.take().unwrap_or_default(),
        calls: state.journal.open_calls(),
        reversal: state.journal.take_reversal(),
        has_new_patch: state.has_new_patch,
    })
}

/// Polls the function until it ends or waits for a step.
async fn returns(activation: &Activation, call: &StoredCall, run: &Arc<Run>) -> bool {
    let envelope = Envelope::new(call.method.as_str().into(), call.message.clone().into());
    let Some(method) = activation.definition.find(&envelope).filter(|method| method.shape == Shape::Job) else {
        return false;
    };
    let Some(function) = function(activation, method, &envelope, call, run) else { return false };

    let mut function = pin!(function);
    // Out of budget, the function would seem to wait for a step that is recorded.
    unconstrained(poll_fn(|cx| match run.poll_function(function.as_mut(), cx) {
        Poll::Pending if run.is_in_step() => Poll::Ready(false),
        polled => polled.map(|result| result.is_ok()),
    }))
    .await
}
