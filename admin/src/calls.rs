//! The list of durable calls and jobs, and the commands that retry and discard them.

mod filter;

use std::time::Duration;

use axum::body::Bytes;
use axum::{Extension, Json};
use gristmill::monitoring::Operation;
use gristmill::report::internal::{
    self, CallCommand, CallQuery, Changed, Filter, InspectError, Inspector, Item, Refusal, Status, hex, wall_clock,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::filter::{CallParameters, describe};
use crate::access::User;
use crate::commands::{CommandOptions, CommandResult, detached};
use crate::document::{self, time};
use crate::error::ApiError;
use crate::query::{self, Parameters};
use crate::state::SharedState;

/// How long a dry run counts.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

const COUNT_PAGE: u32 = 2_000;

/// The number of calls that a dry run shows.
const EXAMPLES: u32 = 5;

/// A conservative estimate of the number of calls that a command changes per second.
const CALLS_PER_SECOND: u64 = 500;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Retry,
    Discard,
}

pub(crate) async fn list(
    state: SharedState,
    user: Extension<User>,
    Parameters(parameters): Parameters<CallParameters>,
) -> Result<Json<Value>, ApiError> {
    let filter = parameters.filter()?;
    let limit = query::limit(parameters.limit, 50, 500)?;
    let after = query::bytes("after", parameters.after.as_deref())?.unwrap_or_default();
    let query = CallQuery { filter: filter.clone(), after, limit, with_data: user.has_data_access };
    let page = Inspector(state.context()?).calls(query).await?;
    log_messages(&user, &filter, &page.items);
    let calls = page.items.iter().map(document::call).collect::<Value>();
    let next = page.next.as_deref().map(hex);
    Ok(Json(json!({ "at": time(wall_clock()), "calls": calls, "next": next })))
}

pub(crate) async fn plan(
    action: Action,
    state: SharedState,
    user: Extension<User>,
    Parameters(parameters): Parameters<CallParameters>,
) -> CommandResult {
    let mut filter = parameters.command_filter()?;
    let inspector = Inspector(state.context()?);
    // A call that is named by its id must match even if its sender's clock is ahead.
    if filter.until.is_none() && filter.id.is_none() {
        filter.until = Some(wall_clock());
    }

    let Matches { count, examples, is_partial, refusal } = count_matches(&inspector, &filter, action, &user).await?;
    log_messages(&user, &filter, &examples);

    let matches = describe(&filter, Some(count));
    let mut text = match (examples.first(), is_partial) {
        (None, false) if refusal.is_some() => "Nothing to do.".into(),
        (None, false) => format!("There are no {}. Nothing to do.", describe(&filter, None)),
        (None, true) => format!("No {} were found so far. The command searches further.", describe(&filter, None)),
        (Some(first), true) => format!("At least {matches} {}", action.effect(first)),
        (Some(first), false) => format!("{matches} {}", action.effect(first)),
    };
    if let Some(refusal) = refusal {
        text += &format!(" Some matches are left as they are, because {refusal}.");
    }
    let until =
        filter.until.unwrap_or_else(|| examples.iter().map(|it| it.since.max(it.sent)).fold(wall_clock(), u64::max));
    Ok(Json(json!({
        "at": time(wall_clock()),
        "text": text,
        "seconds": count / CALLS_PER_SECOND,
        "count": count,
        "is_partial": is_partial,
        "calls": examples.iter().map(document::call).collect::<Value>(),
        "until": time(until),
    })))
}

/// The calls that a dry run has found.
#[derive(Default)]
struct Matches {
    count: u64,
    examples: Vec<Item>,
    /// The count was stopped after [`COUNT_TIMEOUT`].
    is_partial: bool,
    /// Why one of the matches is not counted.
    refusal: Option<Refusal>,
}

impl Matches {
    fn add(&mut self, item: Item, checked: Result<(), Refusal>) {
        if let Err(refusal) = checked {
            self.refusal = Some(refusal);
            return;
        }
        self.count += 1;
        if self.examples.len() < EXAMPLES as usize {
            self.examples.push(item);
        }
    }
}

async fn count_matches(
    inspector: &Inspector,
    filter: &Filter,
    action: Action,
    user: &User,
) -> Result<Matches, InspectError> {
    let deadline = Instant::now() + COUNT_TIMEOUT;
    let mut matches = Matches::default();
    let mut next = Some(Bytes::new());
    while let Some(after) = next {
        if Instant::now() >= deadline {
            return Ok(Matches { is_partial: true, ..matches });
        }

        let missing = EXAMPLES - matches.examples.len() as u32;
        let limit = if missing > 0 { missing } else { COUNT_PAGE };
        let with_data = missing > 0 && user.has_data_access;
        let page = inspector.calls(CallQuery { filter: filter.clone(), after, limit, with_data }).await?;

        for item in page.items {
            let checked = match action {
                Action::Retry => item.check_retry(),
                Action::Discard => item.check_discard(filter),
            };
            matches.add(item, checked);
        }
        next = page.next;
    }
    Ok(matches)
}

pub(crate) async fn execute(
    action: Action,
    state: SharedState,
    Extension(user): Extension<User>,
    Parameters(parameters): Parameters<CallParameters>,
    body: Bytes,
) -> CommandResult {
    if action == Action::Discard {
        user.check_data_access()?;
    }
    let filter = parameters.command_filter()?;
    let options = CommandOptions::parse(&body)?;
    let context = state.context()?;

    internal::record_command(&context, action.operation(describe(&filter, None)), &user.name, &options.why);
    detached(async move {
        let Changed { count, skipped, refusal, remarks, error, .. } =
            change_all(&Inspector(context.clone()), &filter, action).await;
        let done = format!("{} {}", action.past_participle(), describe(&filter, Some(count)));
        let why = error.as_ref().map(ToString::to_string);
        internal::record_result(&context, &format!("has {done}, for {}", user.name), why.as_deref());
        state.invalidate().await;

        let mut text = format!("{}.", document::capitalized(&done));
        match refusal {
            Some(refusal) if skipped == 1 => text += &format!(" Skipped 1, because {refusal}."),
            Some(refusal) => text += &format!(" Skipped {skipped}, at least one of them because {refusal}."),
            None if skipped > 0 => text += &format!(" Skipped {skipped} that had changed in the meantime."),
            None if count == 0 => text += " Nothing matches the filter now.",
            None => {}
        }
        for remark in remarks {
            text += &format!(" {remark}");
        }
        match error {
            Some(error) if count > 0 => Err(ApiError::partial(&text, &error)),
            Some(error) => Err(error.into()),
            None => Ok(Json(json!({ "text": text, "count": count, "skipped": skipped }))),
        }
    })
    .await
}

/// The failure of one grain does not end the command, but a batch in which nothing succeeds does.
async fn change_all(inspector: &Inspector, filter: &Filter, action: Action) -> Changed {
    let mut progress = Changed::default();
    let mut next = Some(Bytes::new());
    while let Some(after) = next {
        let command = CallCommand { filter: filter.clone(), after, discards: action == Action::Discard };
        let batch = match inspector.change_calls(command).await {
            Ok(batch) => batch,
            Err(error) => {
                progress.error.get_or_insert(error);
                break;
            }
        };

        let has_failed = batch.error.is_some() && batch.count == 0;
        next = batch.next.clone().filter(|_| !has_failed);
        progress.add(batch);
    }
    progress
}

fn log_messages(user: &User, filter: &Filter, shown: &[Item]) {
    if user.has_data_access && !shown.is_empty() {
        internal::log_read(&user.name, &describe(filter, Some(shown.len() as u64)));
    }
}

impl Action {
    const fn operation(self, calls: String) -> Operation {
        match self {
            Self::Retry => Operation::RetryCalls(calls),
            Self::Discard => Operation::DiscardCalls(calls),
        }
    }

    const fn past_participle(self) -> &'static str {
        match self {
            Self::Retry => "retried",
            Self::Discard => "discarded",
        }
    }

    /// The rest of a sentence about calls with the status of this one.
    fn effect(self, call: &Item) -> &'static str {
        match (self, call.status()) {
            (Self::Retry, Status::Refused) => {
                "will be sent again. A call takes effect once, or becomes a dead letter again."
            }
            (Self::Retry, Status::Failing) => "will be retried now, without waiting for the backoff.",
            (Self::Retry, Status::Scheduled) => "will run now, before the scheduled time.",
            (Self::Retry, Status::Waiting) => "will stay in order. Each grain is notified to check its inbox.",
            (Self::Retry, Status::Running) => "will continue.",
            (Self::Discard, _) if call.recurrence.is_some() => {
                "will be deleted, and no fallback is sent. A recurring call sends no further runs. \
                 This cannot be undone."
            }
            (Self::Discard, _) if call.behind.is_some() => {
                "will be deleted without running again, and no fallback is sent. A subscriber misses the message of \
                 its topic, and continues with the next. This cannot be undone."
            }
            (Self::Discard, Status::Refused) => "will be deleted without running. This cannot be undone.",
            (Self::Discard, Status::Failing | Status::Scheduled) => {
                "will be deleted without running again, and no fallback is sent. This cannot be undone."
            }
            (Self::Discard, Status::Waiting) => {
                "will be deleted without running, and no fallback is sent. A grain that has already read one is \
                 reactivated, which fails its calls in flight. This cannot be undone."
            }
            (Self::Discard, Status::Running) => {
                "will be cancelled, and no fallback is sent. Finished steps stay in effect. This cannot be undone."
            }
        }
    }
}
