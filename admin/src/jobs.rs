//! The steps of one job, and the command that ends its wait.

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use gristmill::ClusterIdentity;
use gristmill::monitoring::Operation;
use gristmill::report::internal::{
    self, CallQuery, EndWaitCommand, Filter, Inspector, Item, OpenWait, Status, StepQuery, hex, wall_clock,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::User;
use crate::commands::{CommandOptions, CommandResult, detached};
use crate::document::{self, capitalized, time};
use crate::error::ApiError;
use crate::query::{self, Parameters};
use crate::state::SharedState;

#[derive(Deserialize)]
pub(crate) struct JobPath {
    kind: String,
    name: String,
    id: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepParameters {
    after: Option<u32>,
    limit: Option<u32>,
}

/// Selects a wait by its name, or by the index of its record.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WaitParameters {
    step: Option<String>,
    index: Option<u32>,
}

pub(crate) async fn show(
    state: SharedState,
    user: Extension<User>,
    Path(path): Path<JobPath>,
    Parameters(StepParameters { after, limit }): Parameters<StepParameters>,
) -> Result<Json<Value>, ApiError> {
    let limit = query::limit(limit, 100, 500)?;
    let with_data = user.has_data_access;
    let inspector = Inspector(state.context()?);
    let job = path.find(&inspector, with_data).await?;

    let start = after.map_or(0, |index| index.saturating_add(1));
    let end = start.saturating_add(limit).min(job.steps);
    let query = StepQuery { grain: job.grain.clone(), job: job.id.clone(), start, end, with_data };
    let steps = inspector.steps(query).await?.iter().map(document::step).collect::<Value>();
    if with_data {
        internal::log_read(&user.name, &format!("the steps of {}", describe_job(&job)));
    }
    let next = (end < job.steps).then(|| (end - 1).to_string());
    Ok(Json(json!({ "at": time(wall_clock()), "job": document::call(&job), "steps": steps, "next": next })))
}

pub(crate) async fn plan_wake(
    state: SharedState,
    Path(path): Path<JobPath>,
    Parameters(parameters): Parameters<WaitParameters>,
) -> CommandResult {
    let job = path.find(&Inspector(state.context()?), false).await?;
    let wait = parameters.select(&job)?;
    let subject = capitalized(&describe_wait(&job, wait));
    let text = format!("{subject} will end now. {} Its index is {}.", consequence(&job, wait), wait.index);
    Ok(Json(json!({ "text": text, "seconds": 0, "index": wait.index })))
}

pub(crate) async fn wake(
    state: SharedState,
    Extension(user): Extension<User>,
    Path(path): Path<JobPath>,
    Parameters(parameters): Parameters<WaitParameters>,
    body: Bytes,
) -> CommandResult {
    // With only a name, a repeated command would also end the next sleep of a loop.
    if parameters.index.is_none() {
        return Err(ApiError::invalid("the command needs the `index` of the wait, which its dry run returns"));
    }
    let options = CommandOptions::parse(&body)?;
    let context = state.context()?;
    let inspector = Inspector(context.clone());
    let job = path.find(&inspector, false).await?;
    let wait = parameters.select(&job)?;

    let subject = describe_wait(&job, wait);
    let text = format!("Ended {subject}. {}", consequence(&job, wait));
    let command = EndWaitCommand { grain: job.grain.clone(), job: job.id.clone(), steps: job.steps, wait: wait.index };
    internal::record_command(&context, Operation::WakeJob(subject.clone()), &user.name, &options.why);
    detached(async move {
        const CHANGED: &str = "the job has continued in the meantime: repeat the command if it is still in that wait";
        let (why, error) = match inspector.wake(command).await {
            Ok(true) => {
                internal::record_result(&context, &format!("has ended {subject}, for {}", user.name), None);
                return Ok(Json(json!({ "text": text })));
            }
            Ok(false) => (CHANGED.to_owned(), conflict(CHANGED)),
            Err(error) => (error.to_string(), error.into()),
        };
        internal::record_result(&context, &format!("has failed to end {subject}, for {}", user.name), Some(&why));
        Err(error)
    })
    .await
}

impl JobPath {
    async fn find(self, inspector: &Inspector, with_data: bool) -> Result<Item, ApiError> {
        let grain = ClusterIdentity::new(&self.kind, &self.name);
        grain.validate().map_err(|error| ApiError::invalid(format!("invalid identity: {error}")))?;
        let id = query::bytes("id", Some(&self.id))?;
        let filter = Filter { is_job: Some(true), id, holder: Some(grain.clone()), ..Filter::default() };

        let mut next = Some(Bytes::new());
        while let Some(after) = next {
            let mut page = inspector.calls(CallQuery { filter: filter.clone(), after, limit: 1, with_data }).await?;
            if let Some(job) = page.items.pop() {
                return Ok(job);
            }
            next = page.next;
        }
        let why = format!("{grain} has no job {}: it may have ended, or not have started yet", self.id);
        Err(ApiError::new(StatusCode::NOT_FOUND, why))
    }
}

impl WaitParameters {
    fn select<'a>(&self, job: &'a Item) -> Result<&'a OpenWait, ApiError> {
        let mut selected = Vec::from_iter(&job.waits);
        selected.retain(|wait| self.step.as_ref().is_none_or(|name| *name == wait.name));
        selected.retain(|wait| self.index.is_none_or(|index| index == wait.index));

        let all = job.waits.iter().map(|wait| format!("{:?} (index {})", wait.name, wait.index));
        let all = Vec::from_iter(all).join(", ");
        Err(conflict(match selected[..] {
            [wait] if wait.until.is_some() => return Ok(wait),
            // The job's code need not expect a timeout, and might take it for an approval.
            [wait] => format!("the wait {:?} has no timeout: meet its condition, or discard the job", wait.name),
            [] if job.waits.is_empty() && job.status() == Status::Running => {
                "the job is running, and in no wait".into()
            }
            [] if job.waits.is_empty() => "the job is neither running nor in a wait: to run it now, retry it".into(),
            [] => format!("the job is not in that wait, but in {all}"),
            _ => format!("the job is in several waits, so select one with `--step` or `?step=`: {all}"),
        }))
    }
}

fn conflict(why: impl ToString) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, why)
}

fn describe_job(job: &Item) -> String {
    format!("the job {} of {} (id {})", job.method, job.grain, hex(&job.id))
}

fn describe_wait(job: &Item, wait: &OpenWait) -> String {
    let noun = if wait.has_condition == Some(false) { "sleep" } else { "wait" };
    format!("the {noun} {:?} of {}", wait.name, describe_job(job))
}

fn consequence(job: &Item, wait: &OpenWait) -> String {
    let when = if job.status() == Status::Failing { " at its next retry," } else { "" };
    let cause = if wait.has_condition == Some(false) { "the time had passed" } else { "the wait had timed out" };
    format!("The job continues{when} as if {cause}.")
}
