//! The setup and the assertions that all scenarios share.

use std::sync::Arc;

use gristmill_support::lab::{Lab, skip};
use gristmill_support::wait::eventually_blocking;
use gristmill_support::witness::database::Database;
use gristmill_support::witness::deployment::{Deployment, agree};
use gristmill_support::witness::history::{Call, Time, now};
use gristmill_support::witness::program::run_if_node;
use gristmill_support::witness::replica::Replica;

use crate::oracle;

/// Runs a test with this many hosts for nodes, and a database on one more. Every test must begin with this call.
pub(crate) fn on_hosts(hosts: usize, test: impl FnOnce(&Lab, &mut Database)) {
    run_if_node();
    let lab = match Lab::set_up(hosts + 1) {
        Ok(lab) => lab,
        Err(why) => return skip(&format!("no network namespaces: {why}")),
    };
    if let Some(mut database) = Database::start(&lab, hosts + 1) {
        test(&lab, &mut database);
    }
}

/// Prints what happens next, and returns the time.
pub(crate) fn step(what: &str) -> Time {
    let time = now();
    println!("{time} {what}");
    time
}

/// Waits until exactly these members form the cluster, and all grains answer through each of them and the client.
pub(crate) fn serve(members: &[&Arc<Replica>], client: &Replica) {
    agree(members);
    members.iter().for_each(|member| member.serves());
    client.serves();
}

pub(crate) fn stops(member: &Replica) {
    eventually_blocking(&format!("the member on host {} stops", member.host), || member.has_stopped());
}

/// Asserts that the oracle finds no violation.
pub(crate) fn verify(deployment: &Deployment<'_>, database: &Database) {
    let history = deployment.history();
    let journals = database.journals();
    assert!(!history.turns.is_empty() && !history.calls.is_empty(), "the history is empty");
    let violations = oracle::check(&history, &journals);
    step(&format!("checked {} turns and {} calls", history.turns.len(), history.calls.len()));
    let listed: Vec<_> = violations.iter().take(20).map(|violation| format!("{violation:?}")).collect();
    assert!(violations.is_empty(), "{} violations, beginning with:\n{}", violations.len(), listed.join("\n"));
}

/// Asserts that all of the selected calls succeeded.
pub(crate) fn assert_none_failed(deployment: &Deployment<'_>, is_selected: impl Fn(&Call) -> bool) {
    let calls: Vec<_> = deployment.history().calls.into_iter().filter(is_selected).collect();
    let failed: Vec<_> = calls.iter().filter(|call| call.outcome.is_err()).map(Call::to_string).collect();
    assert!(
        !calls.is_empty() && failed.is_empty(),
        "{} of {} calls failed:\n{}",
        failed.len(),
        calls.len(),
        failed.join("\n")
    );
}
