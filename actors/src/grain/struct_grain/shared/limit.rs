//! The limits of a grain's jobs, and their numbers.

use std::time::{Duration, SystemTime};

use gristmill_core::transaction::job::Limit;

use crate::runtime::clock::milliseconds;

/// The limits of the jobs in one queue, or in a whole grain. A `#[call(job_limit)]` method returns it.
///
/// A grain has one activation, so its limits hold for the whole cluster. A step has to meet those of its queue and
/// those of its grain.
///
/// ```
/// use std::time::Duration;
///
/// use gristmill::Turn;
/// use gristmill::durable::{Job, JobLimit};
///
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// pub struct Mailer;
///
/// #[gristmill::grain]
/// impl Mailer {
///     #[call(job_limit)]
///     fn limit(&self, queue: Option<String>) -> JobLimit {
///         match queue {
///             None => JobLimit::new().rate(50, Duration::from_secs(1)),
///             Some(_tenant) => JobLimit::new().concurrency(5),
///         }
///     }
///
///     pub fn send(&mut self, turn: &Turn<Self>, tenant: String, to: String) {
///         turn.send(turn.me().deliver(tenant.clone(), to).queue(tenant));
///     }
///
///     async fn deliver(job: &Job<Self>, tenant: String, to: String) {
///         job.step("send", |_| async move { Ok(println!("from {tenant} to {to}")) }).await;
///     }
/// }
/// ```
#[doc(alias("rate limit", "throttle", "flow control", "job queue", "fairness"))]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct JobLimit(pub(crate) Limit);

/// The numbers of the jobs that have not ended: see [`Turn::job_count`](crate::Turn::job_count).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobCount {
    /// Those that have not started. Cancelled ones count until their rows are removed.
    pub queued: u64,
    /// Those that have started, including those that wait or back off.
    pub open: u64,
}

impl JobLimit {
    /// No limit, and the priority 0.
    pub const fn new() -> Self {
        Self(Limit::NONE)
    }

    /// Lets at most this many jobs be inside a [`step`](crate::durable::Job::step). The concurrent steps of one job
    /// count once, and a job that waits or backs off does not count.
    ///
    /// Zero pauses the jobs: none is opened, and no `step`, `call` or `atomically` begins.
    #[doc(alias = "pause")]
    pub const fn concurrency(mut self, jobs: usize) -> Self {
        self.0.concurrency = jobs;
        self
    }

    /// Lets at most this many [steps](crate::durable::Job::step) begin in any `period`. They are evenly spaced, and
    /// each retry counts. Zero steps are a pause.
    ///
    /// If it is called again, both rates hold, so the slower one sets the pace.
    pub fn rate(self, steps: u32, period: Duration) -> Self {
        Self(self.0.with_rate(steps, period))
    }

    /// Lets at most this many jobs be open, including those that wait or back off. With 1, the jobs of a queue run in
    /// strict order.
    #[doc(alias("FIFO", "ordering"))]
    pub const fn max_open(mut self, jobs: usize) -> Self {
        self.0.max_open = jobs;
        self
    }

    /// Lets no [step](crate::durable::Job::step) begin before this time, if there is one.
    pub fn not_before(mut self, time: impl Into<Option<SystemTime>>) -> Self {
        let since_1970 = time.into().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        // Rounded up, so that no step is early.
        self.0.not_before =
            since_1970.map_or(0, |time| milliseconds(time.saturating_add(Duration::from_nanos(999_999))));
        self
    }

    /// Serves this queue before those with a lower priority, which it can starve. It has no effect for the whole grain.
    pub const fn priority(mut self, priority: i32) -> Self {
        self.0.priority = priority;
        self
    }
}

impl Default for JobLimit {
    fn default() -> Self {
        Self::new()
    }
}

impl JobCount {
    /// The sum of both.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.queued + self.open
    }
}

/// A grain whose queues have names of the type `Q`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no queues",
    note = "add `#[call(job_limit)] fn limit(&self, queue: Option<Name>) -> JobLimit` to its `#[grain]` block"
)]
pub trait HasQueues<Q> {}
