//! Changes. `GET` says what the `POST` to the same path would do, and `POST` answers when it is done; for the
//! end of a grain, when that has begun.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, Query};
use axum::http::{StatusCode, Uri};
use axum::{Extension, Json};
use gristmill::report::is_drained;
use gristmill::{ClusterContext, DrainPlan, Member, Operator, Returned};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::User;
use crate::document::count;
use crate::refusal::Refusal;
use crate::served::State;

type Answer = Result<Json<Value>, Refusal>;

/// What each rejoin means.
const MEANWHILE: &str = "Calls go on, but it is not ready meanwhile. Its subscriptions and shared values end, and \
                         grains that move lose what they have not saved.";

/// The body of a `POST`, which may be empty.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Terms {
    why: String,
    /// In seconds.
    grace: Option<u32>,
}

pub(crate) async fn plan_drain(served: State, Path(name): Path<String>, uri: Uri) -> Answer {
    let Query::<Terms>(terms) = Query::try_from_uri(&uri).map_err(|error| Refusal::new(error.status(), error))?;
    let context = served.context()?;
    let Member { id, address, .. } = match member(&context, &name)? {
        member if is_drained(&member) => {
            return plan(format!("{} is drained already. Nothing changes.", member.address), 0);
        }
        member => member,
    };
    let DrainPlan { grains, takers, takes, grace, .. } = terms.operator(&context, "").plan_drain(id).await?;
    let (grains, takers, takes) =
        (count(grains, "grain"), count(takers.len() as u64, "other member"), takes.as_secs().max(1));
    let text = format!(
        "{address} hands over {grains} to {takers}, and then hosts none. {MEANWHILE} It takes about {takes} s; \
         grains that still run after {} s are cut off.",
        grace.as_secs()
    );
    plan(text, takes)
}

pub(crate) async fn drain(served: State, user: Extension<User>, Path(name): Path<String>, body: Bytes) -> Answer {
    let context = served.context()?;
    let Member { id, address, .. } = member(&context, &name)?;
    let Returned { id, cut_off, .. } = Terms::read(&body)?.operator(&context, &user.name).drain(id).await?;
    served.changed().await;
    let but = if cut_off > 0 { format!(", but {} had to be cut off", count(cut_off, "grain")) } else { String::new() };
    Ok(Json(json!({ "text": format!("{address} is drained{but}."), "id": id.to_string(), "cut_off": cut_off })))
}

pub(crate) async fn plan_host(served: State, Path(name): Path<String>) -> Answer {
    let context = served.context()?;
    let member = member(&context, &name)?;
    if !is_drained(&member) {
        return plan(format!("{} hosts grains already. Nothing changes.", member.address), 0);
    }
    // It leaves and joins as in a drain, without any grains.
    let takes = context.operator("").plan_drain(member.id).await?.takes.as_secs().max(1);
    let text = format!(
        "{} joins again and takes its share of the grains. {MEANWHILE} It takes about {takes} s.",
        member.address
    );
    plan(text, takes)
}

pub(crate) async fn host(served: State, user: Extension<User>, Path(name): Path<String>, body: Bytes) -> Answer {
    let context = served.context()?;
    let Member { id, address, .. } = member(&context, &name)?;
    let id = Terms::read(&body)?.operator(&context, &user.name).host(id).await?.id;
    served.changed().await;
    Ok(Json(json!({ "text": format!("{address} hosts grains."), "id": id.to_string() })))
}

pub(crate) async fn plan_end(served: State, Path((kind, name)): Path<(String, String)>) -> Answer {
    let report = served.context()?.grain_report((&kind, &name)).await?;
    let Some(activation) = report.activation else {
        return plan(format!("{kind}/{name} is not active. Nothing changes."), 0);
    };
    let text = format!(
        "{kind}/{name} on {} handles {} in its mailbox and ends; after 10 s it is cut off. The next call starts it \
         again, with what it has saved.",
        report.owner,
        count(activation.waiting, "message")
    );
    plan(text, if activation.is_busy { 10 } else { 0 })
}

pub(crate) async fn end(
    served: State,
    user: Extension<User>,
    Path((kind, name)): Path<(String, String)>,
    body: Bytes,
) -> Answer {
    Terms::read(&body)?.operator(&served.context()?, &user.name).end((&kind, &name)).await?;
    served.changed().await;
    Ok(Json(json!({ "text": format!("{kind}/{name} was told to end.") })))
}

impl Terms {
    fn read(body: &[u8]) -> Result<Self, Refusal> {
        let read = if body.is_empty() { Ok(Self::default()) } else { serde_json::from_slice(body) };
        read.map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, error))
    }

    fn operator(self, context: &ClusterContext, user: &str) -> Operator {
        let operator = context.operator(user).reason(self.why);
        match self.grace {
            Some(seconds) => operator.grace(Duration::from_secs(seconds.into())),
            None => operator,
        }
    }
}

fn plan(text: String, seconds: u64) -> Answer {
    Ok(Json(json!({ "text": text, "seconds": seconds })))
}

/// By its address or its id.
fn member(context: &ClusterContext, name: &str) -> Result<Member, Refusal> {
    let topology = context.topology();
    let is_meant = |member: &&Member| member.address.as_str() == name || name.parse() == Ok(member.id);
    if let Some(member) = topology.members().iter().find(is_meant) {
        return Ok(member.clone());
    }
    Err(match topology.leaving().iter().find(is_meant) {
        Some(_) => Refusal::new(StatusCode::CONFLICT, format!("{name} leaves just now: wait until it is back")),
        None => Refusal::new(StatusCode::NOT_FOUND, format!("no member has the address or the id {name:?}")),
    })
}
