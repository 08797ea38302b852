use std::cmp::Reverse;

use gristmill::report::internal::RunningCall;
use gristmill::report::{Activation, FormerOwner, GrainReport, ReportError, StoredCall};
use gristmill::{ClusterIdentity, Reminder};
use serde_json::{Value, json};

use super::format::{failure, time};
use crate::view::ClusterView;

/// Combines the owner's report with the errors that only callers have seen. Those are included even if the owner does
/// not respond.
pub(crate) fn grain(
    grain: &ClusterIdentity,
    owner: Option<String>,
    report: Result<GrainReport, ReportError>,
    view: &ClusterView,
) -> Value {
    let unanswered = report.as_ref().err().map(ToString::to_string);
    let report = report.unwrap_or_default();
    let member = if unanswered.is_none() { Some(report.owner.clone()) } else { owner };

    let callers = view.reports().filter(|(name, _)| *name != report.owner);
    let callers = callers.flat_map(|(name, node)| node.report.failures.iter().map(move |it| (name, it)));
    let own = report.failures.iter().map(|it| (&*report.owner, it));
    let mut failures: Vec<_> = callers.filter(|(_, it)| it.grain == *grain).chain(own).collect();
    failures.sort_by_key(|(_, it)| Reverse(it.at));

    let hosts = view.topology.members().iter().filter(|member| member.kinds.contains(&*grain.kind)).count();
    let why = match hosts {
        1 => "This is the only member that hosts its kind.".into(),
        _ => format!("The hash of its name selects this member among the {hosts} that host its kind."),
    };
    json!({
        "at": time(view.at),
        "kind": grain.kind,
        "name": grain.identity,
        "member": member,
        "why": why,
        "unanswered": unanswered,
        "before": report.former_owner.as_ref().map(former_owner),
        "activation": report.activation.as_ref().map(|it| activation(view.at, it)),
        "failures": failures.iter().map(|it| failure(view, it)).collect::<Value>(),
        "reminders": report.stored.reminders.iter().map(reminder).collect::<Value>(),
        "stored_calls": report.stored.calls.iter().map(stored_call).collect::<Value>(),
        "storage_error": report.stored.error,
    })
}

fn former_owner(owner: &FormerOwner) -> Value {
    let why = match (owner.has_died, owner.has_gone) {
        (true, _) => "that member died",
        (false, true) => "that member left",
        (false, false) => "its current member joined",
    };
    json!({ "member": owner.address, "until": time(owner.until), "why": why })
}

fn activation(now: u64, Activation { since, epoch, waiting, mailbox, is_busy, running, .. }: &Activation) -> Value {
    // The epoch is a string because it exceeds the precision of a JavaScript number.
    let epoch = epoch.to_string();
    let running = running.as_ref().map(|RunningCall { method, milliseconds, .. }| {
        json!({ "method": method, "since": time(now.saturating_sub(*milliseconds)), "ms": milliseconds })
    });
    json!({
        "since": time(*since),
        "epoch": epoch,
        "waiting": waiting,
        "mailbox": mailbox,
        "busy": is_busy,
        "running": running,
    })
}

fn reminder(Reminder { method, due, period, .. }: &Reminder) -> Value {
    json!({ "method": method, "due": time(*due), "every_ms": (*period > 0).then_some(period) })
}

fn stored_call(StoredCall { grain, method, due, failures, refusal, .. }: &StoredCall) -> Value {
    json!({
        "kind": grain.kind,
        "name": grain.identity,
        "method": method,
        "due": time(*due),
        "failures": failures,
        "refusal": refusal,
    })
}
