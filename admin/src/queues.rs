//! The queues of jobs, and the commands that pause and resume them.

use axum::body::Bytes;
use axum::extract::Path;
use axum::{Extension, Json};
use gristmill::ClusterIdentity;
use gristmill::monitoring::Operation;
use gristmill::report::internal::{self, Inspector, ListedQueue, Pause, PauseCommand, QueueQuery, hex, wall_clock};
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
pub(crate) struct PauseParameters {
    queue: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Switch {
    Pause,
    Resume,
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
    switch: Switch,
    state: SharedState,
    Path(grain): Path<(String, String)>,
    Parameters(PauseParameters { queue }): Parameters<PauseParameters>,
) -> CommandResult {
    let grain = ClusterIdentity::from(grain);
    let found = find(&Inspector(state.context()?), &grain, queue.as_deref()).await?;
    let subject = capitalized(&describe(&grain, queue.as_deref()));
    let jobs = format!("{} and {} open", count(found.queued, "queued job"), found.open);
    let text = match (switch, found.is_paused) {
        (Switch::Pause, false) => format!(
            "{subject} will be paused: {jobs}. Running steps finish, and new jobs are queued. The pause lasts until it \
             is resumed.{}",
            unused_queue(queue.as_deref(), &found)
        ),
        (Switch::Resume, true) => format!("{subject} will resume, within the limits of the program: {jobs}."),
        (Switch::Pause, true) => format!("{subject} are already paused. Nothing to do."),
        (Switch::Resume, false) => no_pause(&subject, &found),
    };
    Ok(Json(json!({ "text": text, "seconds": 0 })))
}

pub(crate) async fn execute(
    switch: Switch,
    state: SharedState,
    Extension(user): Extension<User>,
    Path(grain): Path<(String, String)>,
    Parameters(PauseParameters { queue }): Parameters<PauseParameters>,
    body: Bytes,
) -> CommandResult {
    let options = CommandOptions::parse(&body)?;
    let context = state.context()?;
    let grain = ClusterIdentity::from(grain);
    grain.validate().map_err(|error| ApiError::invalid(format!("invalid identity: {error}")))?;

    let found = find(&Inspector(context.clone()), &grain, queue.as_deref()).await?;
    let subject = describe(&grain, queue.as_deref());
    if switch == Switch::Resume && !found.is_paused {
        return Ok(Json(json!({ "text": no_pause(&capitalized(&subject), &found) })));
    }
    let remark = unused_queue(queue.as_deref(), &found);
    let (operation, verb, done) = match switch {
        Switch::Pause => (Operation::PauseJobs(subject.clone()), "pause", "paused"),
        Switch::Resume => (Operation::ResumeJobs(subject.clone()), "resume", "resumed"),
    };
    internal::record_command(&context, operation, &user.name, &options.why);
    detached(async move {
        let command = PauseCommand { grain, pause: Pause { queue, is_paused: switch == Switch::Pause } };
        if let Err(error) = Inspector(context.clone()).pause(command).await {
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
async fn find(inspector: &Inspector, grain: &ClusterIdentity, queue: Option<&str>) -> Result<ListedQueue, ApiError> {
    let kind = Some(grain.kind.clone());
    let name = Some(grain.identity.clone());
    let limit = if queue.is_some() { u32::MAX } else { 1 };
    let page = inspector.queues(QueueQuery { kind, name, after: Bytes::new(), limit }).await?;
    Ok(page.queues.into_iter().find(|listed| listed.name.as_deref() == queue).unwrap_or_default())
}

/// A tenant can be paused before it has jobs, so a name that may be mistyped is no error.
fn unused_queue(queue: Option<&str>, found: &ListedQueue) -> &'static str {
    if queue.is_some() && !found.is_paused && found.queued + found.open == 0 {
        " No job is in a queue with exactly this name. If you expected some, compare it with the list of queues."
    } else {
        ""
    }
}

fn no_pause(subject: &str, found: &ListedQueue) -> String {
    let owner = if found.is_bound_by_grain { "the grain" } else { "a queue" };
    let limit = limit_name(found.binding()).map(|limit| format!(" They wait for `{limit}` of {owner}."));
    format!("{subject} have no pause of their own by an operator. Nothing to do.{}", limit.unwrap_or_default())
}

fn describe(grain: &ClusterIdentity, queue: Option<&str>) -> String {
    match queue {
        Some(queue) => format!("the jobs in the queue {queue:?} of {grain}"),
        None => format!("the jobs of {grain}"),
    }
}
