//! The JSON that the page and the command line read, made from a [`Survey`]. `docs/admin.md` describes it.
//!
//! Sentences are made here, so that both say the same. Programs depend on the fields: add some, and change none.

mod grain;
mod kinds;
mod members;
mod problems;
mod words;

use gristmill::report::Subject;
use serde_json::{Value, json};

pub(crate) use self::grain::grain;
pub(crate) use self::kinds::history;
pub(crate) use self::words::count;
use self::words::{level, time};
use crate::survey::{Event, Survey};

/// Events in the document of the cluster.
const EVENTS: usize = 50;

pub(crate) fn cluster(name: &str, survey: &Survey) -> Value {
    let (members, (kinds, all)) = (members::all(survey), kinds::all(survey));
    let problems = problems::all(survey, &members, &kinds);
    let rows =
        |clients| members.iter().filter(|it| it.is_client() == clients).map(members::Row::json).collect::<Value>();
    json!({
        "at": time(survey.at),
        "cluster": name,
        "seen_by": survey.seen_by,
        "level": problems.first().map_or("well", |worst| level(worst.level)),
        "headline": problems::headline(&problems, &members),
        "problems": problems.iter().map(problems::Problem::json).collect::<Value>(),
        "members": rows(false),
        "clients": rows(true),
        "all": all.json(),
        "kinds": kinds.iter().map(kinds::Kind::json).collect::<Value>(),
        "events": events(survey, EVENTS),
    })
}

/// Newest first.
pub(crate) fn events(survey: &Survey, most: usize) -> Value {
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
            "text": survey.with_names(&note.text),
            "why": survey.with_names(&note.why),
        })
    };
    survey.events.newest_first().take(most).map(event).collect()
}
