//! An operator's commands for the jobs of a ledger.

use gristmill::report::internal::{CallCommand, Filter, Inspector, Status};

use crate::caller::Caller;
use crate::change::Grain;

/// A command has started, and may take effect at any later time.
#[derive(Debug)]
pub(super) struct DiscardingJobs {
    pub(super) ledger: Grain,
    pub(super) status: Status,
}

pub(super) async fn retry(caller: &Caller, ledger: Grain, status: Status) {
    send(caller, command(ledger, status)).await;
}

pub(super) async fn discard(caller: &Caller, ledger: Grain, status: Status) {
    caller.recorder.record_and_note(DiscardingJobs { ledger, status });
    send(caller, CallCommand { discards: true, ..command(ledger, status) }).await;
}

fn command(ledger: Grain, status: Status) -> CallCommand {
    let holder = Some(ledger.identity());
    let filter = Filter { status: Some(status.into()), is_job: Some(true), holder, ..Filter::default() };
    CallCommand { filter, ..CallCommand::default() }
}

/// The rules judge its commits, and not its reply.
async fn send(caller: &Caller, command: CallCommand) {
    drop(Inspector(caller.context.clone()).change_calls(command).await);
}
