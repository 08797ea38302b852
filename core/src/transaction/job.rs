//! Durable jobs: functions that run concurrently with the turns of their grain, in recorded steps.
//!
//! A job is stored in rows of its grain, which only turns change. [`Jobs`] is the in-memory copy of these rows. It is
//! part of the grain's [`Snapshot`](super::Snapshot), so it is rolled back with a turn, and what runs is decided from
//! stored snapshots alone.
//!
//! # Guarantees
//! - A step begins only while a stored snapshot shows that its [`Runner`] has *claimed* the job. A [`Request`] is
//!   accepted only from that runner, and only at the position at which it was made. So each step is recorded once, and
//!   no runner that could have missed the record begins it again. The exception is an activation that overlaps with
//!   the one that has recorded the step: its snapshot shows the claim until its next commit fails.
//! - A runner outlives its activation. It finishes its running steps and records them through the next activation,
//!   which waits for as long as the runner's member is alive and sends heartbeats.
//! - While a grain has jobs, it has one scheduled call, the *wake-up*. That is due within [`WAKE_INTERVAL`], unless
//!   every job waits for a later time and has seen the stored state. So a job resumes without a caller after a crash,
//!   and one that only waits lets its grain be deactivated. The wake-up also shows a failing job to operators.
//! - A grain with limits or a pause queues its new jobs in its [`Backlog`]. Its [`Scheduler`] decides when a [`Round`]
//!   opens them, and when their steps begin.
//!
//! ```text
//!          start, claim, record                  returned, cancelled ──► removed
//!  free ───────────────────────────► claimed     rejected ──► its fallback, or a dead letter that keeps the steps
//!    ▲  only waits, failed, runner lost  │
//!    └───────────────────────────────────┘
//! ```
//!
//! Source: the journal of Restate and the steps of DBOS. Steps are matched by name instead of by position.

mod atomic_step;
mod backlog;
mod calls;
mod children;
mod crashes;
mod deletion;
mod divergence;
mod failures;
mod head_start;
mod journal;
mod listing;
mod map;
mod message;
mod operator;
mod order;
mod parent;
mod patch;
mod pending;
mod plan;
mod races;
mod refused;
mod round;
mod scheduler;
mod schema;
mod suspicion;
mod table;
#[cfg(test)]
mod tests;
mod turn;
mod waits;
mod wake_up;

pub use self::atomic_step::{AtomicStep, StepPart, UnrecordedCall};
pub use self::backlog::{Backlog, QueueId};
pub use self::calls::OpenCall;
#[doc(hidden)]
pub use self::deletion::CallingJob;
pub use self::divergence::ExpectedSteps;
pub use self::failures::Failures;
pub use self::journal::{DroppedResult, Journal, MAX_JOURNAL_BYTES, Replay};
pub use self::message::{
    Divergence, Heartbeat, JobId, Message, Position, RecordedParts, Refusals, Reply, Request, Runner, Step, StepKind,
};
pub use self::order::StepOrder;
pub use self::patch::Patch;
pub use self::pending::PendingJob;
pub use self::plan::{HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Plan, Planner, Runners};
pub use self::refused::RefusedSteps;
pub use self::round::Round;
pub use self::scheduler::{BegunStep, Limit, Limits, RECHECK_INTERVAL, RoundPlan, Scheduler};
pub use self::schema::{
    Binding, DiscardQueueCommand, EndWaitCommand, ListedQueue, ListedStep, OpenWait, OtherWaits, Pause, PauseCommand,
    QueueGroup, QueuePage, QueueQuery, QueueSelection, QueueSummary, StepEvent, StepQuery,
};
pub use self::suspicion::Suspicion;
pub(crate) use self::table::StartedJob;
pub use self::table::{Admission, Jobs};
pub use self::turn::{JobError, JobTurn};
pub use self::waits::{MAX_DEADLINE, Records};
pub use self::wake_up::{WAKE_INTERVAL, queue_call_id, wake_up_id};
pub use super::stored::child::job_name;
pub use super::stored::format::{CHILD, JOB, MAX_STEPS, QUEUE, is_for_jobs};
pub use super::stored::schema::{ChildMessage, ChildOutcome};
pub use crate::work::concurrency::MAX_JOBS;
