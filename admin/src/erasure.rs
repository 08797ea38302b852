//! The command that erases all grains of some kinds, or those of one tenant.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::{Extension, Json};
use gristmill::Operator;
use gristmill::monitoring::{Erasure, ErasureCounts, ErasureError};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::access::User;
use crate::commands::{CommandOptions, CommandResult, detached};
use crate::document::count;
use crate::error::ApiError;
use crate::query::Parameters;
use crate::state::SharedState;

/// How long a dry run counts. The command-line interface waits for twice as long.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// An estimate of the number of grains that are deleted per second.
const GRAINS_PER_SECOND: u64 = 500;

const EFFECTS: &str = "Their pending calls and jobs end, and send their fallbacks. This cannot be undone. It does not \
                       change your own SQL tables, logs or backups. A later call creates a new grain.";

/// A list, because `kind` may be repeated.
type Scope = Parameters<Vec<(String, String)>>;

pub(crate) async fn plan(state: SharedState, scope: Scope) -> CommandResult {
    let (erasure, latest) = observed(erasure(&state.context()?.operator(""), scope)?);
    let complete = timeout(COUNT_TIMEOUT, erasure.dry_run()).await.ok().transpose()?;
    let is_partial = complete.is_none();
    let counts = complete.unwrap_or_else(|| latest.borrow().clone());

    let text = if is_partial {
        format!("Erasing {erasure} deletes at least {}; the count is incomplete. {EFFECTS}", describe(&counts))
    } else {
        format!("Erasing {erasure} deletes {}. {EFFECTS}{}", describe(&counts), warnings(&counts))
    };
    Ok(Json(json!({
        "text": text,
        "selection": erasure.to_string(),
        "seconds": 1 + counts.total_grains() / GRAINS_PER_SECOND,
        "grains": counts.grains,
        "scheduled_calls": counts.scheduled_calls,
        "unknown_kinds": counts.unknown_kinds,
        "is_partial": is_partial,
    })))
}

pub(crate) async fn execute(state: SharedState, user: Extension<User>, scope: Scope, body: Bytes) -> CommandResult {
    user.check_data_access()?;
    let options = CommandOptions::parse(&body)?;
    let (erasure, latest) = observed(erasure(&state.context()?.operator(&user.name).reason(options.why), scope)?);
    detached(async move {
        let result = erasure.run().await;
        state.invalidate().await;
        let has_begun = *latest.borrow() != ErasureCounts::default();
        let counts = result.map_err(|error| match error {
            ErasureError::Invalid(_) | ErasureError::Unsupported(_) if !has_begun => error.into(),
            _ => ApiError::partial("The erasure is incomplete.", &error),
        })?;
        let text = format!("Erased {}.{}", describe(&counts), warnings(&counts));
        Ok(Json(json!({
            "text": text,
            "grains": counts.grains,
            "scheduled_calls": counts.scheduled_calls,
            "unknown_kinds": counts.unknown_kinds,
        })))
    })
    .await
}

fn erasure(operator: &Operator, Parameters(parameters): Scope) -> Result<Erasure, ApiError> {
    let (kinds, others): (Vec<_>, Vec<_>) = parameters.into_iter().partition(|(name, _)| name == "kind");
    let erasure = operator.erase_all(kinds.into_iter().map(|(_, kind)| kind));
    match &others[..] {
        [(name, value)] if name == "whole_kind" && value == "true" => Ok(erasure.whole_kind()),
        [(name, part)] if name == "first_part" => Ok(erasure.__first_part_text(part.clone())),
        _ => Err(ApiError::invalid("besides `kind`, pass exactly one `first_part=PART` or `whole_kind=true`")),
    }
}

/// Also returns its latest progress.
fn observed(erasure: Erasure) -> (Erasure, watch::Receiver<ErasureCounts>) {
    let (progress, latest) = watch::channel(ErasureCounts::default());
    (erasure.on_progress(move |counts| drop(progress.send_replace(counts.clone()))), latest)
}

fn describe(counts: &ErasureCounts) -> String {
    let mut text = count(counts.total_grains(), "grain");
    if counts.grains.len() > 1 {
        let kinds: Vec<_> = counts.grains.iter().map(|(kind, grains)| format!("{kind}: {grains}")).collect();
        text += &format!(" ({})", kinds.join(", "));
    }
    if counts.scheduled_calls > 0 {
        text += &format!(" and {} from other grains", count(counts.scheduled_calls, "scheduled call"));
    }
    text
}

fn warnings(counts: &ErasureCounts) -> String {
    let mut text = String::new();
    if !counts.unknown_kinds.is_empty() {
        text += &format!(" No host and no grain of {} was found: check the spelling.", counts.unknown_kinds.join(", "));
    }
    let empty = counts.grains.iter().filter(|(kind, grains)| **grains == 0 && !counts.unknown_kinds.contains(kind));
    let empty = Vec::from_iter(empty.map(|(kind, _)| kind.as_str())).join(", ");
    if !empty.is_empty() {
        text += &format!(
            " No grain of {empty} matches. If you expect some, check their names with `gristmill grains KIND`: \
             only a tuple has a first part."
        );
    }
    text
}

impl From<ErasureError> for ApiError {
    fn from(error: ErasureError) -> Self {
        let status = match error {
            ErasureError::Invalid(_) => StatusCode::BAD_REQUEST,
            ErasureError::Unsupported(_) => StatusCode::CONFLICT,
            _ => StatusCode::GATEWAY_TIMEOUT,
        };
        Self::new(status, error)
    }
}
