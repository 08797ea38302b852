//! Runs the [jobs](gristmill_core::transaction::job) of a struct grain, which are part of its snapshot.
//!
//! A [`supervisor`] watches the stored snapshots, and starts a [`runner`] for each attempt. The [`steps`] of the job's
//! function share a [`run`](super::shared::run) with the runner, which records each step by calling the grain.
//! [`turns`] handles those calls. If the grain has limits, [`rounds`] opens its queued jobs, and a step waits in
//! [`limited`].

mod atomic;
mod attempt;
mod calls;
pub(super) mod child;
mod deletion;
mod divergence;
mod dry_run;
mod ending;
pub(super) mod host;
mod limited;
mod permit;
mod polling;
mod reclaim;
mod recovery;
mod requests;
mod rounds;
mod runner;
pub(super) mod steps;
mod supervisor;
mod turns;
