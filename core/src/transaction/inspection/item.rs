//! One durable call or job.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::transaction::changes::{Changes, DurableCallStatus, Entry};
use crate::transaction::job::{JOB, Jobs, OpenWait, QUEUE, Records, StartedJob, WAKE_INTERVAL, job_name};
use crate::transaction::retry;
use crate::transaction::series::Series;
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::format::StoredCall;
use crate::transaction::stored::subscription::DeferredMessage;
use crate::wall_time;
use crate::work::retry::{MAX_BACKOFF, total_backoff};

/// A wake-up that is overdue by less than this is about to run, and not of interest by itself.
const WAKE_UP_DELAY: Duration = Duration::from_secs(10);

/// The status of a call or a job, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Status {
    /// A dead letter.
    Refused = 0,
    /// It will be retried.
    Failing = 1,
    /// A call that is due.
    Waiting = 2,
    /// A job that has started, and has not failed since its last step.
    Running = 3,
    /// A call that is not due yet.
    Scheduled = 4,
}

/// A durable call or a job.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Item {
    /// The id of the call.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(enumeration = "Status", tag = "2")]
    pub(super) status: i32,
    /// The method is a job.
    #[prost(bool, tag = "3")]
    pub is_job: bool,
    /// The target.
    #[prost(message, required, tag = "4")]
    pub grain: ClusterIdentity,
    /// The method.
    #[prost(string, tag = "5")]
    pub method: String,
    /// The sending grain.
    #[prost(message, optional, tag = "6")]
    pub sender: Option<ClusterIdentity>,
    /// When it was sent.
    #[prost(uint64, tag = "7")]
    pub sent: u64,
    /// When it became due or a dead letter, began to fail if it is a job, or else was sent.
    #[prost(uint64, tag = "8")]
    pub since: u64,
    /// The time for which it is scheduled, or of its next retry.
    #[prost(uint64, optional, tag = "9")]
    pub next_attempt: Option<u64>,
    /// The number of failed attempts.
    #[prost(uint32, tag = "10")]
    pub attempts: u32,
    /// The last error; may be empty.
    #[prost(string, tag = "11")]
    pub error: String,
    /// The recorded steps of a job.
    #[prost(uint32, tag = "12")]
    pub steps: u32,
    /// A rejection sends a fallback.
    #[prost(bool, tag = "13")]
    pub has_fallback: bool,
    /// The message. It and the metadata may be confidential.
    #[prost(message, optional, tag = "14")]
    pub message: Option<Excerpt>,
    /// The metadata.
    #[prost(btree_map = "string, string", tag = "15")]
    pub metadata: BTreeMap<String, String>,
    /// For the message of a topic, the number of later ones that wait for it.
    #[prost(uint64, optional, tag = "16")]
    pub behind: Option<u64>,
    /// The rule of a recurring call.
    #[prost(string, optional, tag = "18")]
    pub recurrence: Option<String>,
    /// The waits of a started job, by their deadlines.
    #[prost(message, repeated, tag = "20")]
    pub waits: Vec<OpenWait>,
    /// The job does nothing but wait. Before [`add_waits`](Self::add_waits), it only says that no step is running.
    #[prost(bool, tag = "21")]
    pub is_sleeping: bool,
}

/// The beginning of a stored value, or all of it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Excerpt {
    /// The first bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    /// The size of the value.
    #[prost(uint64, tag = "2")]
    pub size: u64,
}

impl Excerpt {
    /// The first `limit` bytes of a value.
    #[must_use]
    pub fn new(value: &Bytes, limit: usize) -> Self {
        Self { data: value.slice(..limit.min(value.len())), size: value.len() as u64 }
    }
}

impl Item {
    /// The call of an entry. `None` for one that only stands for the [jobs](Self::of_jobs) or the queues of its grain.
    #[must_use]
    pub fn of_call(entry: &Entry, now: u64) -> Option<Self> {
        let call = &entry.call;
        let has_failed_itself = call.deaths > 0 || call.failures > 0 && Jobs::failing_in(call).is_none();
        let is_internal = entry.is_wake_up() || entry.is_queue_call();
        if is_internal && !has_failed_itself && now < wall_time::after(entry.expected_at(), WAKE_UP_DELAY) {
            return None;
        }
        Some(Self::of_entry(entry, now))
    }

    /// The call of an entry, even if it is a wake-up.
    #[must_use]
    pub fn of_entry(entry: &Entry, now: u64) -> Self {
        let call = &entry.call;
        let (status, since) = match entry.status(now) {
            DurableCallStatus::Refused => (Status::Refused, call.refused),
            // An operator has run it early.
            DurableCallStatus::Failing if call.due > now => (Status::Failing, call.sent.min(now)),
            DurableCallStatus::Waiting if call.due > now => (Status::Waiting, call.next.max(call.sent).min(now)),
            DurableCallStatus::Failing => (Status::Failing, call.waits_since().min(now)),
            DurableCallStatus::Waiting => (Status::Waiting, call.waits_since().min(now)),
            DurableCallStatus::Scheduled => (Status::Scheduled, call.sent),
        };
        let series = Series::of(call);
        // A series that is overdue or failing keeps its own method, so that it is not mistaken for one of its runs.
        let shown = series.as_ref().filter(|_| status == Status::Scheduled).map_or(call, |series| &series.call);
        Self {
            status: status.into(),
            since,
            next_attempt: entry.next_attempt(),
            attempts: entry.attempts(),
            error: retry::truncated(entry.last_error().unwrap_or_default()).into(),
            recurrence: series.as_ref().map(|series| series.describe(call)),
            ..Self::new(shown)
        }
    }

    /// The jobs of a grain, in the order of their ids.
    #[must_use]
    pub fn of_jobs(jobs: &Jobs) -> Vec<Self> {
        jobs.iter().map(Self::of_job).collect()
    }

    /// Completes the item of a started job.
    pub fn add_waits(&mut self, records: &Records, now: u64) {
        self.waits = records.waits();
        let runs_no_step = self.is_sleeping || self.status() == Status::Running && records.end_with_only_wait();
        self.is_sleeping = runs_no_step && self.waits.first().is_some_and(|it| it.until.is_none_or(|end| now < end));
    }

    fn of_job(job: &StartedJob) -> Self {
        let progress = job.progress;
        let item = Self { is_job: true, steps: progress.position.steps, ..Self::new(&job.call) };
        let Some(failing) = job.failing() else {
            let is_sleeping = progress.runner.is_none();
            return Self { status: Status::Running.into(), since: job.call.waits_since(), is_sleeping, ..item };
        };
        Self {
            status: Status::Failing.into(),
            since: failing.since,
            next_attempt: Some(progress.retry_at).filter(|at| *at > 0),
            attempts: failing.attempts,
            error: failing.error.into(),
            ..item
        }
    }

    /// What the wake-up of a grain tells about its jobs: the one that has failed most often, or that none is failing.
    pub(super) fn of_wake_up(call: &StoredCall, now: u64) -> Self {
        let item = Self { is_job: true, since: call.sent, attempts: call.failures, ..Self::new(call) };
        // The second interval allows for the difference between two clocks.
        let is_sleeping = call.next > wall_time::after(now, 2 * WAKE_INTERVAL);
        match Jobs::failing_in(call) {
            Some((method, error)) => {
                Self { status: Status::Failing.into(), method: method.into(), error: error.into(), ..item }
            }
            None => Self { status: Status::Running.into(), method: String::new(), is_sleeping, ..item },
        }
    }

    /// When it got its status. The first failure of a call is not stored, so this is the latest time that its backoffs
    /// allow.
    pub(super) fn has_status_since(&self) -> u64 {
        match self.next_attempt.filter(|_| self.status() == Status::Failing && !self.is_job) {
            Some(next) => wall_time::before(next, total_backoff(&self.id, self.attempts)).max(self.since),
            None => self.since,
        }
    }

    fn new(call: &StoredCall) -> Self {
        let handler = DeferredMessage::of(call).map(|message| message.handler_call(call.clone()));
        let call = handler.as_ref().unwrap_or(call);
        Self {
            id: call.id.clone(),
            is_job: call.job.is_some(),
            grain: call.target(),
            method: job_name(&call.method).into(),
            sender: call.sender.clone(),
            sent: call.sent,
            steps: call.job.as_ref().map_or(0, |job| job.steps),
            has_fallback: call.has_fallback(),
            message: Some(Excerpt::new(&call.message, usize::MAX)),
            metadata: call.metadata.clone(),
            ..Self::default()
        }
    }
}

impl Entry {
    /// Whether this is the scheduled call that resumes the jobs of its grain.
    #[must_use]
    pub fn is_wake_up(&self) -> bool {
        self.call.method == JOB && self.is_scheduled()
    }

    /// Whether this is the scheduled call of a grain with a backlog.
    #[must_use]
    pub fn is_queue_call(&self) -> bool {
        self.call.method == QUEUE && self.is_scheduled()
    }

    /// The changes that end the backoffs of this wake-up's jobs: a copy of it in the inbox, which runs before it is
    /// due. Moving the wake-up itself is not enough, because it may be due already, and any turn may replace it.
    #[must_use]
    pub fn end_backoffs(&self, now: u64) -> Vec<(Bytes, RowChange)> {
        let StoredCall { kind, name, method, id, sender, .. } = self.call.clone();
        let mut changes = Changes::default();
        let due = wall_time::after(now, MAX_BACKOFF);
        changes.send(&StoredCall { kind, name, method, id, sender, sent: now, due, ..StoredCall::default() });
        changes.take_rows()
    }
}
