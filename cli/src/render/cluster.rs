//! `status`, `members` and `errors`.

use serde_json::Value;

use super::calls::totals;
use super::load::storage_summary;
use super::parts::{field, style, texts, time_field};
use crate::format::{counted, list, milliseconds, percent, rate, relative, text};
use crate::output::Column::{Left, Right};
use crate::output::Style::{Plain, Warning};
use crate::output::TextBuffer;
use crate::shell;

pub(crate) fn status(buffer: &mut TextBuffer, cluster: &Value) {
    summary(buffer, cluster);
    problems(buffer, cluster);
    kinds(buffer, cluster);
}

fn summary(buffer: &mut TextBuffer, cluster: &Value) {
    let [headline, name, seen_by] = texts(cluster, ["headline", "cluster", "seen_by"]);
    let members = list(&cluster["members"]);
    let up = members.iter().filter(|member| member["state"] == "up" || member["state"] == "drained").count();
    buffer.line(style(&cluster["level"]), &headline);
    buffer.line(Plain, &format!("{name}: {up} of {} up, as seen by {seen_by}", counted(members.len(), "member")));

    if let storage @ Value::Object(_) = &cluster["storage"] {
        buffer.line(style(&storage["state"]), &format!("storage: {}", storage_summary(storage)));
    }
    if let counted @ Value::String(_) = &cluster["durable_calls"]["at"] {
        let totals = totals(&cluster["durable_calls"]);
        let age = relative(counted, &cluster["at"]);
        buffer.line(Plain, &format!("durable calls: {totals}; counted {age}"));
    }
    for unchecked in list(&cluster["unchecked"]) {
        buffer.line(Warning, &format!("unchecked: {}", text(unchecked)));
    }
}

fn problems(buffer: &mut TextBuffer, cluster: &Value) {
    for problem in list(&cluster["problems"]) {
        if problem["is_consequence"] == true {
            continue;
        }
        buffer.paragraph(style(&problem["level"]), &texts(problem, ["who", "text"]).join(" "));
        time_field(buffer, "since", &problem["since"], &cluster["at"]);
        field(buffer, "impact", &text(&problem["effect"]));
        for consequence in list(&problem["consequences"]) {
            field(buffer, "also", &texts(consequence, ["who", "text"]).join(" "));
        }
        for command in next_commands(problem) {
            field(buffer, "see", &format!("gristmill {command}"));
        }
    }
}

fn kinds(buffer: &mut TextBuffer, cluster: &Value) {
    let columns =
        [Left("KIND"), Right("HOSTS"), Right("GRAINS"), Right("CALLS/S"), Right("ERRORS"), Right("P50"), Right("P99")];
    let row = |kind: &Value| {
        let [name, hosts, grains] = texts(kind, ["name", "hosts", "grains"]);
        // An older node has only the statistics of the callers.
        let work = kind.get("work").unwrap_or(kind);
        let p50 = milliseconds(&work["p50"]);
        let p99 = milliseconds(&work["p99"]);
        (Plain, [name, hosts, grains, rate(&work["calls"]), percent(&work["errors"]), p50, p99])
    };
    buffer.table(columns, list(&cluster["kinds"]).iter().map(row));
}

pub(crate) fn members(buffer: &mut TextBuffer, cluster: &Value) {
    let columns = [
        Left("NAME"),
        Left("STATE"),
        Left("SINCE"),
        Left("VERSION"),
        Right("GRAINS"),
        Right("LOAD"),
        Right("SERVED/S"),
        Right("ERRORS"),
        Right("OUTGOING/S"),
        Right("ERRORS"),
        Left("REASON"),
    ];
    let row = |node: &Value| {
        let [name, state, version, grains, why] = texts(node, ["name", "state", "version", "grains", "why"]);
        let since = relative(&node["since"], &cluster["at"]);
        let load = percent(&node["load"]);
        let served = rate(&node["served"]["calls"]);
        let failed = percent(&node["served"]["errors"]);
        let calls = rate(&node["calls"]);
        let errors = percent(&node["errors"]);
        (style(&node["state"]), [name, state, since, version, grains, load, served, failed, calls, errors, why])
    };
    buffer.table(columns, list(&cluster["members"]).iter().chain(list(&cluster["clients"])).map(row));

    if let versions @ [_, _, ..] = list(&cluster["versions"]) {
        let row = |it: &Value| {
            (Plain, [text(&it["version"]), text(&it["members"]), rate(&it["calls"]), percent(&it["errors"])])
        };
        buffer.table([Left("VERSION"), Right("MEMBERS"), Right("SERVED/S"), Right("ERRORS")], versions.iter().map(row));
    }
}

pub(crate) fn errors(buffer: &mut TextBuffer, document: &Value) {
    let row = |it: &Value| {
        let [method, outcome, times, what] = texts(it, ["method", "outcome", "times", "text"]);
        let [seen_by, version] = texts(it, ["seen_by", "version"]);
        (
            Plain,
            [relative(&it["at"], &document["at"]), shell::grain(it), method, outcome, times, seen_by, version, what],
        )
    };
    let columns = [
        Left("LAST"),
        Left("GRAIN"),
        Left("METHOD"),
        Left("OUTCOME"),
        Right("COUNT"),
        Left("SEEN BY"),
        Left("VERSION"),
        Left("ERROR"),
    ];
    match list(&document["failures"]) {
        [] => buffer.line(Plain, "No recent errors."),
        failures => buffer.table(columns, failures.iter().map(row)),
    }
}

/// Returns the commands that show more about a problem.
fn next_commands(problem: &Value) -> impl Iterator<Item = String> {
    let calls = problem["filter"].is_object().then(|| format!("calls {}", shell::filter(&problem["filter"])));
    let grain = problem["see"].is_object().then(|| format!("grain {}", shell::grain(&problem["see"])));
    let stored =
        (problem["condition"] == "unhosted_kind").then(|| format!("grains {}", shell::quoted(&text(&problem["who"]))));
    let overview = match (problem["condition"].as_str(), problem["about"].as_str()) {
        (Some("hot_grain" | "stuck" | "ticks_missed"), _) => Some("top"),
        (Some("version_fails"), _) => Some("members"),
        (Some("withdrawn"), _) | (_, Some("storage")) => Some("storage"),
        _ if calls.is_some() || grain.is_some() || stored.is_some() => None,
        (Some("dead" | "broken_link" | "last_member" | "isolated" | "handover" | "stalled" | "configuration"), _) => {
            Some("events")
        }
        (Some("state_lost" | "moved_state_lost" | "deactivation_failed" | "messages_lost"), _) | (_, Some("kind")) => {
            Some("errors")
        }
        _ => Some("members"),
    };
    [calls, grain, stored, overview.map(str::to_owned)].into_iter().flatten()
}
