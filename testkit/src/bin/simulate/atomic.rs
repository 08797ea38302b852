//! Explores [atomic calls](gristmill_core::transaction::atomic) on simulated real nodes.
//!
//! A seed draws a few rounds ([`plan`]), each on three new grains ([`account`]). The [`client`] performs them through
//! the public API. The [`rules`] then compare its [`trace`] with what the database has applied ([`timeline`]).

// Grains, calls, requests and executions are indexed by numbers that this module assigns, and are never removed.
#![allow(clippy::indexing_slicing)]

mod account;
mod client;
mod generator;
mod plan;
mod rules;
mod timeline;
mod trace;

use gristmill::Timing;
use gristmill_testkit::World;
use gristmill_testkit::internal::{Plan, Run, Violation, search};

use self::timeline::Timeline;
use self::trace::SharedTrace;

/// The result of one seed.
pub(crate) struct Report {
    pub(crate) run: Run,
    pub(crate) violations: Vec<Violation>,
    /// Atomic calls that were stored.
    pub(crate) calls: usize,
    pub(crate) faults: usize,
}

pub(crate) fn run(seed: u64) -> Report {
    let plan = generator::draw(seed);
    let mut builder = World::builder().configure(|config| config.timing(Timing::fast_lan()));
    if plan.has_sql {
        builder = builder.tables(account::TABLES);
    }
    let trace = SharedTrace::default();
    let body = async |world: &World| client::perform(world, &plan, &trace).await;
    let run = search(builder, &body).run(&Plan::new(seed));

    let trace = trace.lock();
    let timeline = Timeline::new(&trace, &run.history);
    Report {
        violations: run.violation.clone().into_iter().chain(rules::check(&trace, &timeline)).collect(),
        calls: timeline.attempts.iter().filter(|attempt| trace.call_of(attempt.request).is_atomic).count(),
        faults: timeline.faults.len(),
        run,
    }
}
