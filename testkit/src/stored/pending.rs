//! Lists the work in a database that is not done yet.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use gristmill::ClusterIdentity;
use gristmill::generated::simulation::{SYSTEM_KIND, incomplete_index};
use gristmill::storage::{GrainStorage, Order, StorageError};
use gristmill_core::topic::log::{self, RESUME, SubscriberKeys, Subscription};
use gristmill_core::transaction::job::{JobId, Jobs, QueueId, Step, job_name};
use gristmill_core::transaction::keys::{self, RowKind, Table};
use gristmill_core::transaction::series::Series;
use gristmill_core::transaction::subscription::{DEFERRED, deferred_key};
use gristmill_core::transaction::{Entry, Rows, StoredCall};
use prost::Message;

use super::text::{counted, describe_call, topic_name};

/// A limit that no simulation reaches, and that every backend can represent.
const ALL: usize = i32::MAX as usize;

const CRASHED: &str = "its member has crashed while running it";

/// Work that a cluster will do without a further call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingWork {
    /// The grain that has to do it.
    pub grain: ClusterIdentity,
    /// The type of work.
    pub kind: WorkKind,
    /// The method or the job that will run, or the name of the index.
    pub method: String,
    /// The time for which it only waits, in milliseconds since 1970. If that has passed, or is `None`, it should be
    /// running.
    pub due: Option<u64>,
    /// The first end of the waits that a job is in. It may run steps concurrently.
    pub deadline: Option<u64>,
    /// Why its last attempt has failed. The errors of reminders are not stored.
    pub error: Option<String>,
    /// A description, without the grain and the error.
    pub text: String,
}

/// The types of [`PendingWork`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    /// A call in an inbox.
    Call,
    /// A scheduled call, or the retry of a durable call.
    ScheduledCall,
    /// A job that has started, or the queued jobs of a grain.
    Job,
    /// The messages of a durable topic that one subscriber has not handled.
    TopicMessages,
    /// A reminder.
    Reminder,
    /// An index that is not complete.
    IndexBuild,
}

impl PendingWork {
    fn new(grain: ClusterIdentity, kind: WorkKind, method: &str, text: String) -> Self {
        Self { grain, kind, method: method.into(), due: None, deadline: None, error: None, text }
    }
}

impl fmt::Display for PendingWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.grain, self.text)?;
        match &self.error {
            Some(error) => write!(f, ", which has failed: {error}"),
            None => Ok(()),
        }
    }
}

/// Lists all pending work, which excludes dead letters. The database must not change meanwhile.
///
/// # Errors
/// A read has failed, or a row is malformed.
pub async fn pending_work(database: &dyn GrainStorage) -> Result<Vec<PendingWork>, StorageError> {
    let inbox = Entry::all(scan(database, Table::Inbox.all()).await?);
    let schedule = Entry::all(scan(database, Table::Schedule.all()).await?);
    let (wake_ups, schedule): (Vec<_>, Vec<_>) =
        schedule.partition(|entry| entry.is_wake_up() || entry.is_queue_call());

    let series: Vec<_> = schedule.iter().filter_map(|entry| Series::of(&entry.call)).collect();

    let mut work: Vec<_> = inbox.chain(schedule).filter_map(|entry| call(&entry, &series)).collect();
    work.extend(jobs(&scan(database, keys::all_jobs()).await?, &wake_ups, &series)?);
    for grain in database.grains(None, ALL).await? {
        if grain.kind == SYSTEM_KIND {
            work.extend(index_build(database, grain).await?);
        } else if let Some(name) = topic_name(&grain) {
            work.extend(topic_messages(database, &grain, name).await?);
        } else {
            work.extend(reminders(database, &grain).await?);
        }
    }
    Ok(work)
}

/// `None` for the scheduled call of a topic, which outlasts its messages, and for a deferred message, which counts
/// among those.
fn call(entry: &Entry, series: &[Series]) -> Option<PendingWork> {
    let grain = entry.call.target();
    let resumes_topic = topic_name(&grain).is_some() && entry.call.method == RESUME && entry.call.due > 0;
    if resumes_topic || entry.call.method == DEFERRED {
        return None;
    }
    let kind = if Table::Inbox.has(&entry.key) { WorkKind::Call } else { WorkKind::ScheduledCall };
    let adjective = if entry.call.due == 0 { "durable" } else { "scheduled" };
    let text = format!("{adjective} call {}", describe_call(&entry.call, &grain));
    let error = error_of(entry);
    let due = entry.next_attempt().or_else(|| time_of_run(&entry.call, series));
    Some(PendingWork { due, error, ..PendingWork::new(grain, kind, &entry.call.method, text) })
}

fn error_of(entry: &Entry) -> Option<String> {
    (entry.attempts() > 0).then(|| entry.last_error().unwrap_or(CRASHED).into())
}

/// `rows` are those of all jobs, so that a job is found even if it has lost its wake-up.
fn jobs(rows: &Rows, wake_ups: &[Entry], series: &[Series]) -> Result<Vec<PendingWork>, StorageError> {
    let is_pending = |(_, kind): &(_, RowKind<'_>)| matches!(kind, RowKind::Job | RowKind::JobQueue);
    let started = rows.iter().filter_map(|(key, _)| keys::classify(key)).filter(is_pending);
    let mut grains: Vec<_> = started.map(|(grain, _)| grain).collect();
    grains.dedup();

    let mut work = Vec::new();
    for grain in grains {
        let own = with_prefix(rows, &keys::jobs(&grain, &[]));
        let jobs = Jobs::load(&grain, own).map_err(|error| StorageError::Invalid(error.to_string()))?;
        let own = |is_wanted: fn(&Entry) -> bool| {
            wake_ups.iter().find(|entry| is_wanted(entry) && entry.call.target() == grain).map(|entry| &entry.call)
        };
        let wake_up = own(Entry::is_wake_up);
        let backlog_due = own(Entry::is_queue_call).and_then(Jobs::backlog_due);
        if jobs.backlog().is_pending() {
            let text = counted(jobs.backlog().length(QueueId::GRAIN) as usize, "queued job");
            work.push(PendingWork { due: backlog_due, ..PendingWork::new(grain.clone(), WorkKind::Job, "", text) });
        }
        let deadlines = |job: &JobId| deadlines(with_prefix(rows, &keys::jobs(&grain, &[b"S", job])));
        for job in jobs.pending(wake_up, backlog_due, |job, time| deadlines(job).contains(&time)) {
            let text = format!("job {}", describe_call(job.call, &grain));
            work.push(PendingWork {
                due: job.due.or_else(|| time_of_run(job.call, series)),
                deadline: deadlines(&job.call.id).into_iter().min(),
                error: job.error.map(String::from),
                ..PendingWork::new(grain.clone(), WorkKind::Job, job_name(&job.call.method), text)
            });
        }
    }
    Ok(work)
}

/// A series may always have a run in progress. Its time shows that it is not the same one.
fn time_of_run(call: &StoredCall, series: &[Series]) -> Option<u64> {
    series.iter().any(|series| series.last_run() == Some(&call.id)).then_some(call.sent)
}

fn with_prefix(rows: &Rows, prefix: &[u8]) -> Rows {
    rows.iter().filter(|(key, _)| key.starts_with(prefix)).cloned().collect()
}

/// The deadlines of the waits of a job that have not recorded their result, including those that have lost a race.
fn deadlines(steps: Rows) -> Vec<u64> {
    let mut latest = BTreeMap::new();
    for step in decode_all::<Step>(steps).unwrap_or_default() {
        latest.insert(step.name.clone(), step);
    }
    let waits = latest.values().filter(|step| step.is_deadline);
    waits.filter_map(|step| str::from_utf8(&step.value).ok()?.parse().ok()).collect()
}

async fn topic_messages(
    database: &dyn GrainStorage,
    topic: &ClusterIdentity,
    name: &str,
) -> Result<Vec<PendingWork>, StorageError> {
    let messages: Vec<log::Entry> = decode_all(scan(database, log::entry_rows(topic)).await?)?;
    if messages.is_empty() {
        return Ok(Vec::new());
    }

    let mut work = Vec::new();
    for Subscription { grain, method, start, .. } in decode_all(scan(database, log::subscriber_rows(topic)).await?)? {
        let keys = SubscriberKeys::new(&grain, topic);
        let Some(position) = keys.position_in(&scan(database, keys.range()).await?) else { continue };
        let unhandled = messages.iter().filter(|message| message.number > position.max(start)).count();
        if unhandled > 0 {
            let text = format!("{} of topic {name} for {method}", counted(unhandled, "message"));
            let deferred = Entry::all(scan(database, keys::only(deferred_key(&grain, topic))).await?).next();
            work.push(PendingWork {
                due: deferred.as_ref().and_then(Entry::next_attempt),
                error: deferred.as_ref().and_then(error_of),
                ..PendingWork::new(grain, WorkKind::TopicMessages, &method, text)
            });
        }
    }
    Ok(work)
}

async fn reminders(database: &dyn GrainStorage, grain: &ClusterIdentity) -> Result<Vec<PendingWork>, StorageError> {
    let mut reminders = database.reminders(grain).await?;
    reminders.sort_by(|one, other| one.method.cmp(&other.method));
    let work = reminders.into_iter().map(|reminder| PendingWork {
        due: Some(reminder.due),
        ..PendingWork::new(grain.clone(), WorkKind::Reminder, &reminder.method, format!("reminder {}", reminder.method))
    });
    Ok(work.collect())
}

async fn index_build(
    database: &dyn GrainStorage,
    record: ClusterIdentity,
) -> Result<Option<PendingWork>, StorageError> {
    let index = incomplete_index(database, &record).await?;
    Ok(index
        .map(|index| PendingWork::new(record, WorkKind::IndexBuild, &index, format!("the build of the index {index}"))))
}

async fn scan(database: &dyn GrainStorage, keys: Range<Bytes>) -> Result<Rows, StorageError> {
    database.scan(&keys.start..&keys.end, Order::Ascending, ALL).await
}

fn decode_all<M: Message + Default>(rows: Rows) -> Result<Vec<M>, StorageError> {
    rows.into_iter().map(|(_, value)| M::decode(value).map_err(StorageError::Malformed)).collect()
}
