//! Runs the [jobs](gristmill_core::transaction::job) of a struct grain, which are part of its snapshot.
//!
//! The decisions are made in `core/src/transaction/job/`, which is called *core* here. This module has the tasks and
//! the I/O. The [`steps`] of a job's function share a [`run`](super::shared::run) with its [`runner`].
//!
//! # The path of a job
//! 1. A change sends the job. `table` in core adds its rows to the commit, and schedules the grain's wake-up.
//! 2. The [`supervisor`] sees the stored snapshot, and starts a [`runner`] for each attempt that `plan` in core names.
//! 3. The runner polls the function. [`attempt`] replays the steps that `journal` in core has, and begins the others.
//!    The runner sends each result to the grain, where [`turns`] records it. In core, `divergence` finds the records
//!    that the replay has missed, and `atomic_step` matches the record of an atomic call with its parts.
//!    A [`last_step`] commits the end of the job instead of its record.
//! 4. If the activation ends, the supervisor lets the running steps finish. Their results go to the next activation.
//! 5. If the attempt ends with an error, [`ending`] finds out what has become of its unrecorded calls, before any
//!    fallback. `races` in core lets one that has succeeded win against its time limit. [`ending`] also collects the
//!    refusals that an operator's retry removes.
//! 6. If the grain is deleted, [`deletion`] replays each job that has a fallback in a [`dry_run`], and treats its calls
//!    in the same way. Only a job that is unfinished sends its fallback.
//!
//! # The path of a queued job
//! 1. `backlog` in core stores the job by queue and number. Memory has only a row for each queue.
//! 2. After each change, [`rounds`] gets a plan from `scheduler::planning` in core, and reads the first jobs of the
//!    chosen queues. One turn opens them (`round` in core), and they continue like any job.
//! 3. Before each step, [`limited`] waits for a grant of `scheduler` in core, which is behind the lock of
//!    [`scheduler`](super::shared::scheduler). It then waits for any commit that may have changed the limits, and
//!    checks them again.
//! 4. [`child`] starts a child job in the turn that records its parent's wait (`parent` in core). The answer is stored
//!    as the child's fallback (`transaction::stored::child`), so whatever ends the child also notifies the parent.

mod atomic;
mod attempt;
mod calls;
pub(super) mod child;
mod deletion;
mod divergence;
mod dry_run;
mod ending;
pub(super) mod host;
pub(super) mod last_step;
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
