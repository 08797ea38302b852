//! The JSON documents that the dashboard and the CLI read, built from a [`ClusterView`]. See `docs/admin.md`.
//!
//! Human-readable messages are composed here, so that both front ends show the same text. Programs depend on the
//! fields: add new ones, but never change existing ones.

mod format;
mod grain;
mod kinds;
mod members;
mod problems;

use gristmill::report::Subject;
use serde_json::{Value, json};

pub(crate) use self::format::count;
use self::format::{level, time};
pub(crate) use self::grain::grain;
pub(crate) use self::kinds::history;
use crate::view::{ClusterView, Event};

/// The maximum number of events in the cluster document.
const MAX_EVENTS: usize = 50;

pub(crate) fn cluster(name: &str, view: &ClusterView) -> Value {
    let (members, (kinds, all)) = (members::all(view), kinds::all(view));
    let problems = problems::all(view, &members, &kinds);
    let rows =
        |clients| members.iter().filter(|it| it.is_client() == clients).map(members::Row::json).collect::<Value>();
    json!({
        "at": time(view.at),
        "cluster": name,
        "seen_by": view.seen_by,
        "level": problems.first().map_or("well", |worst| level(worst.level)),
        "headline": problems::headline(&problems, &members),
        "problems": problems.iter().map(problems::Problem::json).collect::<Value>(),
        "members": rows(false),
        "clients": rows(true),
        "all": all.json(),
        "kinds": kinds.iter().map(kinds::Kind::json).collect::<Value>(),
        "events": events(view, MAX_EVENTS),
    })
}

/// Returns up to `limit` events, newest first.
pub(crate) fn events(view: &ClusterView, limit: usize) -> Value {
    let event = |Event { id, note, .. }: &Event| {
        let topic = match note.subject() {
            Subject::Grains => "grains",
            Subject::Operators => "operators",
            _ => "members",
        };
        json!({
            "id": id,
            "at": time(note.at),
            "topic": topic,
            "level": level(note.level()),
            "who": note.about,
            "text": view.with_names(&note.text),
            "why": view.with_names(&note.why),
        })
    };
    view.events.newest_first().take(limit).map(event).collect()
}
