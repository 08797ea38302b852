//! The queues of jobs, and the commands that pause, resume and discard them.

use axum::body::Bytes;
use axum::extract::Path;
use axum::{Extension, Json};
use gristmill::ClusterIdentity;
use gristmill::monitoring::Operation;
use gristmill::report::internal::{
    self, Binding, DiscardQueueCommand, Inspector, ListedQueue, Pause, PauseCommand, QueueQuery, QueueSelection, hex,
    wall_clock,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::User;
use crate::commands::{CommandOptions, CommandResult, detached};
use crate::document::{self, capitalized, count, limit_name, time};
use crate::error::ApiError;
use crate::query::{self, Parameters};
use crate::state::SharedState;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParameters {
    kind: Option<String>,
    name: Option<String>,
    after: Option<String>,
    limit: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueueParameters {
    queue: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Pause,
    Resume,
    Discard,
}

pub(crate) async fn list(
    state: SharedState,
    Parameters(ListParameters { kind, name, after, limit }): Parameters<ListParameters>,
) -> Result<Json<Value>, ApiError> {
    let limit = query::limit(limit, 100, 500)?;
    let after = query::bytes("after", after.as_deref())?.unwrap_or_default();
    let page = Inspector(state.context()?).queues(QueueQuery { kind, name, after, limit }).await?;
    let queues = page.queues.iter().map(document::queue).collect::<Value>();
    Ok(Json(json!({ "at": time(wall_clock()), "queues": queues, "next": page.next.as_deref().map(hex) })))
}

pub(crate) async fn plan(
    command: Command,
    state: SharedState,
    Path(grain): Path<(String, String)>,
    Parameters(QueueParameters { queue }): Parameters<QueueParameters>,
) -> CommandResult {
    let grain = ClusterIdentity::from(grain);
    let found = find(command, &Inspector(state.context()?), &grain, queue.as_deref()).await?;
    let subject = capitalized(&describe(&grain, queue.as_deref()));
    let jobs = format!("{} and {} open", count(found.queued, "queued job"), found.open);
    let text = match (command, found.is_paused) {
        (Command::Pause, false) => format!(
            "{subject} will be paused: {jobs}. Running steps finish, and new jobs are queued. The pause lasts until it \
             is resumed.{}",
            unused_queue(queue.as_deref(), &found)
        ),
        (Command::Resume, true) => format!("{subject} will resume, within the limits of the program: {jobs}."),
        (Command::Pause, true) => format!("{subject} are already paused. Nothing to do."),
        (Command::Resume, false) => no_pause(&subject, &found),
        (Command::Discard, _) if found.queued + found.open == 0 => no_jobs(&grain, queue.as_deref()),
        (Command::Discard, _) => format!(
            "{subject} will be discarded: {jobs}, and any that arrive until then. Running steps are aborted, and no \
             fallback is sent. This cannot be undone. Jobs that are scheduled for later remain."
        ),
    };
    Ok(Json(json!({ "text": text, "seconds": 0, "queued": found.queued, "open": found.open })))
}

pub(crate) async fn execute(
    command: Command,
    state: SharedState,
    Extension(user): Extension<User>,
    Path(grain): Path<(String, String)>,
    Parameters(QueueParameters { queue }): Parameters<QueueParameters>,
    body: Bytes,
) -> CommandResult {
    if command == Command::Discard {
        user.check_data_access()?;
    }
    let options = CommandOptions::parse(&body)?;
    let context = state.context()?;
    let grain = ClusterIdentity::from(grain);
    grain.validate().map_err(|error| ApiError::invalid(format!("invalid identity: {error}")))?;

    let found = find(command, &Inspector(context.clone()), &grain, queue.as_deref()).await?;
    let subject = describe(&grain, queue.as_deref());
    if command == Command::Resume && !found.is_paused {
        return Ok(Json(json!({ "text": no_pause(&capitalized(&subject), &found) })));
    }
    if command == Command::Discard && found.queued + found.open == 0 {
        return Ok(Json(json!({ "text": no_jobs(&grain, queue.as_deref()) })));
    }
    let remark = unused_queue(queue.as_deref(), &found);
    let (operation, verb, done) = match command {
        Command::Pause => (Operation::PauseJobs(subject.clone()), "pause", "paused"),
        Command::Resume => (Operation::ResumeJobs(subject.clone()), "resume", "resumed"),
        Command::Discard => (Operation::DiscardCalls(subject.clone()), "discard", "discarded"),
    };
    internal::record_command(&context, operation, &user.name, &options.why);
    detached(async move {
        let inspector = Inspector(context.clone());
        let result = if command == Command::Discard {
            inspector.discard_queue(DiscardQueueCommand { grain, jobs: QueueSelection { queue } }).await
        } else {
            inspector.pause(PauseCommand { grain, pause: Pause { queue, is_paused: command == Command::Pause } }).await
        };
        if let Err(error) = result {
            let text = format!("has failed to {verb} {subject}, for {}", user.name);
            internal::record_result(&context, &text, Some(&error.to_string()));
            return Err(error.into());
        }
        internal::record_result(&context, &format!("has {done} {subject}, for {}", user.name), None);
        Ok(Json(json!({ "text": format!("{} {subject}.{remark}", capitalized(done)) })))
    })
    .await
}

/// Reads the entry of a queue, or of the whole grain. A queue that is not in use has no jobs.
async fn find(
    command: Command,
    inspector: &Inspector,
    grain: &ClusterIdentity,
    queue: Option<&str>,
) -> Result<ListedQueue, ApiError> {
    let kind = Some(grain.kind.clone());
    let name = Some(grain.identity.clone());
    let limit = if queue.is_some() { u32::MAX } else { 2 };
    let page = inspector.queues(QueueQuery { kind, name, after: Bytes::new(), limit }).await?;
    let mut entries = page.queues.into_iter().filter(|listed| listed.name.as_deref() == queue);
    let mut found = entries.next().unwrap_or_default();
    // The default queue follows the grain, and is resumed with it.
    found.is_paused |= command == Command::Resume && entries.any(|default| default.is_paused);
    Ok(found)
}

/// A tenant can be paused before it has jobs, so a name that may be mistyped is no error.
fn unused_queue(queue: Option<&str>, found: &ListedQueue) -> &'static str {
    if queue.is_some() && !found.is_paused && found.queued + found.open == 0 {
        " No job is in a queue with exactly this name. Jobs that are scheduled for later are not counted. If you \
         expected others, compare the name with the list of queues."
    } else {
        ""
    }
}

fn no_jobs(grain: &ClusterIdentity, queue: Option<&str>) -> String {
    let place = queue.map(|queue| format!(" in a queue with exactly the name {queue:?}")).unwrap_or_default();
    format!("{grain} has no job{place}. Nothing to do. Jobs that are scheduled for later remain.")
}

fn no_pause(subject: &str, found: &ListedQueue) -> String {
    let owner = if found.is_bound_by_grain { "the grain" } else { "a queue" };
    let limit = limit_name(found.binding()).map(|limit| format!(" They wait for `{limit}` of {owner}."));
    let limit = limit.unwrap_or_default();
    let is_queue_paused = !found.is_bound_by_grain && found.binding() == Binding::PausedByOperator;
    let advice = if is_queue_paused { " Name that queue to resume it." } else { "" };
    format!("{subject} have no pause of their own by an operator. Nothing to do.{limit}{advice}")
}

fn describe(grain: &ClusterIdentity, queue: Option<&str>) -> String {
    match queue {
        Some(queue) => format!("the jobs in the queue {queue:?} of {grain}"),
        None => format!("the jobs of {grain}"),
    }
}
