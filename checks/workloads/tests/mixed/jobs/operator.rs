//! An operator's commands for the jobs of a ledger.

use gristmill::report::internal::{CallCommand, CallQuery, EndWaitCommand, Filter, Inspector, Status};

use crate::caller::Caller;
use crate::change::Grain;
use crate::change::job::{JobNumber, PlannedJob};
use crate::recorder::Moment;

/// A command has started. Unless it succeeds, it may take effect at any later time.
#[derive(Debug)]
pub(super) struct DiscardingJobs {
    pub(super) ledger: Grain,
    pub(super) status: Status,
    pub(super) started: Moment,
}

/// The command has succeeded.
pub(super) struct DiscardedJobs {
    pub(super) started: Moment,
}

/// A retry of the jobs of this ledger has started.
pub(super) struct RetryingJobs(pub(super) Grain);

/// A command to end the sleep of this job has started.
pub(super) struct WakingJob(pub(super) JobNumber);

/// It has succeeded.
pub(super) struct WokenJob(pub(super) JobNumber);

pub(super) async fn wake(caller: &Caller, job: &PlannedJob) {
    let number = job.program.number;
    let inspector = Inspector(caller.context.clone());
    let filter = command(job.target, Status::Running).filter;
    let page = inspector.calls(CallQuery { filter, limit: 100, with_data: true, ..CallQuery::default() }).await;
    for item in page.unwrap_or_default().items {
        if item.message.is_some_and(|message| number.is_in(&message.data))
            && let [wait] = &*item.waits
        {
            caller.recorder.record(WakingJob(number));
            let command = EndWaitCommand { grain: item.grain, job: item.id, steps: item.steps, wait: wait.index };
            if inspector.wake(command).await == Ok(true) {
                caller.recorder.record(WokenJob(number));
            }
        }
    }
}

pub(super) async fn retry(caller: &Caller, ledger: Grain, status: Status) {
    caller.recorder.record(RetryingJobs(ledger));
    send(caller, command(ledger, status)).await;
}

pub(super) async fn discard(caller: &Caller, ledger: Grain, status: Status) {
    let started = caller.recorder.now();
    caller.recorder.record_and_note(DiscardingJobs { ledger, status, started });
    if send(caller, CallCommand { discards: true, ..command(ledger, status) }).await {
        caller.recorder.record(DiscardedJobs { started });
    }
}

fn command(ledger: Grain, status: Status) -> CallCommand {
    let holder = Some(ledger.identity());
    let filter = Filter { status: Some(status.into()), is_job: Some(true), holder, ..Filter::default() };
    CallCommand { filter, ..CallCommand::default() }
}

/// Returns whether it has succeeded.
async fn send(caller: &Caller, command: CallCommand) -> bool {
    Inspector(caller.context.clone()).change_calls(command).await.is_ok()
}
