//! What an attempt does about the failures and crashes of earlier ones.
//!
//! A crash is counted only against a claimed job, so a suspect claims its job before any of its code runs. Recording a
//! step resets the counts, and so does reaching a wait.

use std::future::pending;

use gristmill_core::transaction::job::{Jobs, Request, Suspicion};

use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::run::{Milestone, Run};
use crate::grain::struct_grain::shared::state::Current;
use crate::node::Permit;
use crate::runtime::clock::wall_clock;

/// Whether the last process may have crashed in a job that it had not claimed.
pub(super) async fn is_wake_up_suspect(activation: &Activation) -> bool {
    let snapshot = activation.driver.pipeline.latest_snapshot();
    if !Current::of(snapshot.as_ref()).is_ok_and(|current| current.jobs.as_deref().is_some_and(Jobs::has_free_job)) {
        return false;
    }
    let row = Jobs::wake_up_row(activation.context.identity());
    let rows = activation.driver.storage().first_rows(row, 1).await;
    rows.is_ok_and(|rows| {
        Jobs::is_suspect(rows, wall_clock(), activation.context.cluster.original_node().view.last_departure())
    })
}

/// Runs an attempt, up to the commit of its end, unless it halts first.
pub(super) async fn guard(activation: &Activation, run: &Run, suspicion: Suspicion, attempt: impl Future<Output = ()>) {
    let isolation = tokio::select! {
        biased;
        () = run.halted() => return,
        permit = activation.context.cluster.original_node().permits.isolate(suspicion.deaths) => permit,
    };
    if suspicion.needs_claim && run.request(Request::Claim(()), None).await.is_none() {
        return;
    }
    tokio::select! {
        biased;
        () = attempt => {}
        () = report_recovery(run, isolation), if suspicion.has_failed => {}
    }
}

/// Never returns.
async fn report_recovery(run: &Run, isolation: Option<Permit>) {
    let preempted = async {
        match &isolation {
            Some(permit) => permit.preempted().await,
            None => pending().await,
        }
    };
    let is_stored = tokio::select! {
        biased;
        milestone = run.first_milestone.wait() => *milestone == Milestone::Recorded,
        () = preempted => false,
    };
    if !is_stored {
        run.request(Request::Recovered(()), None).await;
    }
    drop(isolation);
    pending().await
}
