//! An operator drains members, deactivates grains, and retries and discards calls.

mod rules;

use std::time::Duration;

use bytes::Bytes;
use gristmill::membership::MemberId;
use gristmill::report::internal::{CallCommand, CallQuery, Filter, Inspector, Status};
use gristmill_testkit::internal::ProcessId;
use tokio::time::{sleep, timeout};

use crate::caller::{Caller, TIMEOUT};
use crate::change::ChangeId;
use crate::feature::Clusters::All;
use crate::feature::{Feature, operation};
use crate::history::{History, started_member};
use crate::recorder::Moment;

pub(crate) const FEATURE: Feature = Feature {
    operations: &[
        operation!(drain_and_host).rarity(4).on(All),
        operation!(deactivate).weight(2).on(All),
        operation!(retry).weight(2),
        operation!(discard).rarity(3),
    ],
    final_operations: &[],
    rules: rules::RULES,
    expected_counts: &[
        "operator: drained",
        "operator: hosts again",
        "operator: Retry Refused",
        "operator: Retry Failing",
        "operator: Retry Scheduled",
        "operator: Discard Refused",
        "operator: Discard Failing",
        "operator: Discard Scheduled",
        "operator: Discard Waiting",
    ],
};

const GRACE_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Retry,
    Discard,
}

/// A command for the stored call with this id is about to be sent.
#[derive(Debug)]
struct Commanding {
    command: Command,
    call: Bytes,
}

/// The command has reported that it has changed the call.
#[derive(Debug)]
struct Commanded {
    command: Command,
    call: Bytes,
    status: Status,
    started: Moment,
}

/// A member has rejoined with this id, after a drain.
#[derive(Debug)]
struct Drained(MemberId);

/// A drain is about to begin.
struct Draining;

/// One has been undone.
struct HostsAgain;

/// Whether an operator has sent this command for a change, with any outcome.
pub(crate) fn is_commanded(history: &History, command: Command, change: ChangeId) -> bool {
    let mut commands = history.observed::<Commanding>().filter(|it| it.command == command);
    commands.any(|it| history.stored_calls.iter().any(|stored| stored.id == it.call && stored.change.id == change))
}

/// Whether the workload has drained the member of a process by then. Such a member rejoins without a warm-up.
pub(crate) fn was_drained(history: &History, process: ProcessId, by: Moment) -> bool {
    let mut drains = history.observed::<Drained>().filter(|drained| drained.at < by);
    drains.any(|drained| history.events_of(process).any(|event| started_member(event) == Some(drained.0)))
}

/// If either command fails, the member may stay drained.
pub(crate) async fn drain_and_host(mut caller: Caller) {
    let members: Vec<_> = caller.context.topology().members().iter().map(|member| member.id).collect();
    if members.is_empty() || may_leave_only_extra_hosts(&caller) {
        return;
    }
    caller.recorder.record(Draining);
    let operator = caller.context.operator("workload").grace(GRACE_PERIOD);
    let Ok(Ok(drained)) = timeout(TIMEOUT, operator.drain(caller.random.pick(&members))).await else { return };
    caller.recorder.counts.add("operator: drained");
    caller.recorder.record_and_note(Drained(drained.id));

    sleep(caller.random.milliseconds(0..1_000)).await;
    if let Ok(Ok(_)) = timeout(TIMEOUT, operator.host(drained.id)).await {
        caller.recorder.counts.add("operator: hosts again");
        caller.recorder.record(HostsAgain);
    }
}

/// The cluster would accept such a drain, and have no host once the deploy has removed its extra members.
fn may_leave_only_extra_hosts(Caller { context, recorder, setup, .. }: &Caller) -> bool {
    let is_permanent = |address: &str| (0..setup.members).any(|it| address.starts_with(&format!("member-{it}:")));
    let has_extra_member = context.topology().members().iter().any(|it| !is_permanent(it.address.as_str()));
    let drained = recorder.recorded::<Draining>(|_| true) - recorder.recorded::<HostsAgain>(|_| true);
    has_extra_member && drained + 1 >= setup.members
}

async fn deactivate(mut caller: Caller) {
    let grain = caller.any_grain();
    caller.record_deactivation(grain, caller.context.operator("workload").end(grain.identity())).await;
}

async fn retry(caller: Caller) {
    command_any_call(caller, Command::Retry).await;
}

async fn discard(caller: Caller) {
    command_any_call(caller, Command::Discard).await;
}

/// Uses the requests of the admin server, which also work on a client.
async fn command_any_call(mut caller: Caller, command: Command) {
    let inspector = Inspector(caller.context);
    let Ok(mut page) = inspector.calls(CallQuery { limit: 100, ..CallQuery::default() }).await else { return };
    page.items.retain(|item| matches!(&*item.method, "apply" | "receive"));
    if page.items.is_empty() {
        return;
    }
    let item = &page.items[caller.random.range(0..page.items.len())];
    let status = item.status();

    let started = caller.recorder.now();
    caller.recorder.record_and_note(Commanding { command, call: item.id.clone() });
    let filter = Filter { id: Some(item.id.clone()), status: Some(status.into()), ..Filter::default() };
    let request = CallCommand { filter, after: Bytes::new(), discards: command == Command::Discard };
    if inspector.change_calls(request).await.is_ok_and(|changed| changed.count > 0) {
        caller.recorder.counts.add(format!("operator: {command:?} {status:?}"));
        caller.recorder.record_and_note(Commanded { command, call: item.id.clone(), status, started });
    }
}
