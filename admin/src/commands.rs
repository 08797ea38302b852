//! Operator commands. `GET` is a dry run of the `POST` to the same path. `POST` responds when the command has completed
//! or, for a deactivation, when it has started.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Extension, Json};
use gristmill::report::is_drained;
use gristmill::{ClusterContext, DrainPlan, Member, Operator, Returned};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::User;
use crate::document::count;
use crate::error::ApiError;
use crate::query::Parameters;
use crate::state::SharedState;

pub(crate) type CommandResult = Result<Json<Value>, ApiError>;

/// The side effects of the commands that make a member rejoin.
const REJOIN_EFFECTS: &str = "Calls continue, but it reports not ready until it has rejoined. Its subscriptions and \
                              shared values are dropped, and so is the memory of grains that are not movable.";

/// The body of a `POST`, which may be empty.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CommandOptions {
    pub(crate) why: String,
    /// The grace period, in seconds.
    grace: Option<u32>,
}

pub(crate) async fn plan_drain(
    state: SharedState,
    Path(name): Path<String>,
    Parameters(options): Parameters<CommandOptions>,
) -> CommandResult {
    let context = state.context()?;
    let member = member(&context, &name)?;
    if is_drained(&member) {
        return plan(format!("{} is already drained. Nothing to do.", member.address), 0);
    }

    let Member { id, address, .. } = member;
    let DrainPlan { grains, takers, takes, grace, .. } = options.operator(&context, "").plan_drain(id).await?;
    let grains = count(grains, "grain");
    let takers = count(takers.len() as u64, "other member");
    let takes = takes.as_secs().max(1);
    let text = format!(
        "{address} will hand over {grains} to {takers} and stop hosting. {REJOIN_EFFECTS} This takes about {takes} s; \
         grains still running after {} s are aborted.",
        grace.as_secs()
    );
    plan(text, takes)
}

pub(crate) async fn drain(
    state: SharedState,
    user: Extension<User>,
    Path(name): Path<String>,
    body: Bytes,
) -> CommandResult {
    let context = state.context()?;
    let Member { id, address, .. } = member(&context, &name)?;
    let operator = CommandOptions::parse(&body)?.operator(&context, &user.name);

    let Returned { id, cut_off, .. } = operator.drain(id).await?;
    state.invalidate().await;

    let caveat =
        if cut_off > 0 { format!(", but {} had to be aborted", count(cut_off, "grain")) } else { String::new() };
    Ok(Json(json!({ "text": format!("{address} is drained{caveat}."), "id": id.to_string(), "cut_off": cut_off })))
}

pub(crate) async fn plan_host(state: SharedState, Path(name): Path<String>) -> CommandResult {
    let context = state.context()?;
    let member = member(&context, &name)?;
    if !is_drained(&member) {
        return plan(format!("{} is already hosting grains. Nothing to do.", member.address), 0);
    }
    // The member leaves and rejoins as in a drain, but has no grains to hand over.
    let takes = context.operator("").plan_drain(member.id).await?.takes.as_secs().max(1);
    let text = format!(
        "{} will rejoin and take its share of the grains. {REJOIN_EFFECTS} This takes about {takes} s.",
        member.address
    );
    plan(text, takes)
}

pub(crate) async fn host(
    state: SharedState,
    user: Extension<User>,
    Path(name): Path<String>,
    body: Bytes,
) -> CommandResult {
    let context = state.context()?;
    let Member { id, address, .. } = member(&context, &name)?;
    let operator = CommandOptions::parse(&body)?.operator(&context, &user.name);

    let Returned { id, .. } = operator.host(id).await?;
    state.invalidate().await;
    Ok(Json(json!({ "text": format!("{address} is hosting grains."), "id": id.to_string() })))
}

pub(crate) async fn plan_deactivate(state: SharedState, Path((kind, name)): Path<(String, String)>) -> CommandResult {
    let report = state.context()?.grain_report((&kind, &name)).await?;
    let Some(activation) = report.activation else {
        let text = format!("{kind}/{name} is not active. If it cannot start from a moved state, that will be dropped.");
        return plan(text, 0);
    };
    let text = format!(
        "{kind}/{name} on {} will process {} in its mailbox and deactivate; after 10 s it is aborted. The next call \
         reactivates it from its saved state.",
        report.owner,
        count(activation.waiting, "message")
    );
    plan(text, if activation.is_busy { 10 } else { 0 })
}

pub(crate) async fn deactivate(
    state: SharedState,
    user: Extension<User>,
    Path((kind, name)): Path<(String, String)>,
    body: Bytes,
) -> CommandResult {
    let operator = CommandOptions::parse(&body)?.operator(&state.context()?, &user.name);
    operator.end((&kind, &name)).await?;
    state.invalidate().await;
    Ok(Json(json!({ "text": format!("Requested deactivation of {kind}/{name}.") })))
}

impl CommandOptions {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        let parsed = if body.is_empty() { Ok(Self::default()) } else { serde_json::from_slice(body) };
        parsed.map_err(ApiError::invalid)
    }

    fn operator(self, context: &ClusterContext, user: &str) -> Operator {
        let operator = context.operator(user).reason(self.why);
        match self.grace {
            Some(seconds) => operator.grace(Duration::from_secs(seconds.into())),
            None => operator,
        }
    }
}

/// Runs a command to its end, even if the client disconnects.
pub(crate) async fn detached(command: impl Future<Output = CommandResult> + Send + 'static) -> CommandResult {
    tokio::spawn(command).await.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error))?
}

fn plan(text: String, seconds: u64) -> CommandResult {
    Ok(Json(json!({ "text": text, "seconds": seconds })))
}

/// Finds a member by address or id.
fn member(context: &ClusterContext, name: &str) -> Result<Member, ApiError> {
    let topology = context.topology();
    let is_match = |member: &&Member| member.address.as_str() == name || name.parse() == Ok(member.id);
    if let Some(member) = topology.members().iter().find(is_match) {
        return Ok(member.clone());
    }
    Err(match topology.leaving().iter().find(is_match) {
        Some(_) => ApiError::new(StatusCode::CONFLICT, format!("{name} is leaving; retry after it rejoins")),
        None => ApiError::new(StatusCode::NOT_FOUND, format!("no member has the address or id {name:?}")),
    })
}
