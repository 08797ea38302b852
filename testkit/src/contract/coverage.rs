//! Lists what the check does not cover, for the contract file and the output of the test.
//!
//! A contract file records only what the release that wrote it has checked. A file of 0.1.2 lacks defaults,
//! conversions, constraints, topics, metadata and steps. It passes `assert_contract` while its types are unchanged, but
//! `ContractCheck` asks for a new recording. Those of 0.1.3 and 0.1.4 lack atomic steps, and those up to 0.1.5 the
//! names of queues, so a change of only those passes.

use super::place::{MAX_PLACES, places};
use super::shape::{Shape, Side};
use super::version::{DefaultValue, Details, Version, step_path};

const ALWAYS: [&str; 8] = [
    "a changed meaning of the same JSON, such as a unit, or `serde(skip)` on a top-level field that had a default",
    "topics, metadata keys and collections that are neither in the `#[grain]` block nor added to a `ContractCheck`",
    "steps with computed names or in other functions, unless added to a `ContractCheck`; the request of a `job.call`",
    "the kinds, names and arguments of the parts of a `job.atomically`",
    "names given at run time: of grains, `named` calls, reminders, topic keys, idempotency keys and HTTP routes",
    "index functions, and hand-written implementations of `Key`",
    "conversions that no generated value triggers, and the text within a string, such as the digits of a timestamp",
    "prost data, untyped messages and your own SQL",
];

pub(super) fn not_covered(version: &Version) -> Vec<String> {
    let mut gaps = Vec::new();
    for root in version.roots() {
        let places = places(&version.types, root.shape, &root.path, Side::Read);
        for place in places.iter().filter(|place| place.cases.contains(&&Shape::ANY)) {
            gaps.push(format!("{}: its schema allows any JSON", place.path));
        }
        if places.len() >= MAX_PLACES {
            gaps.push(format!("{}: defaults and conversions beyond its first {MAX_PLACES} fields", root.path));
        }
    }
    if let Some(details) = &version.details {
        for path in &details.behaviour.rejected {
            gaps.push(format!("{path}: its aliases, defaults and conversions, since it rejects generated values"));
        }
        for (path, default) in &details.behaviour.defaults {
            match default {
                DefaultValue::Json(_) => {}
                DefaultValue::Varies => gaps.push(format!("{path}: its default, which may be random or a time")),
                DefaultValue::Uncommon => gaps.push(format!("{path}: its default, which is never written")),
            }
        }
        for job in version.methods.keys() {
            gaps.extend(gaps_of_job(details, job));
        }
    }
    gaps.extend(version.without_schema.iter().map(|name| format!("`{name}`: derive `JsonSchema` for its value")));
    gaps.extend(ALWAYS.map(Into::into));
    gaps
}

fn gaps_of_job(details: &Details, job: &str) -> Vec<String> {
    let mut gaps = Vec::new();
    for (name, step) in details.steps_of(job) {
        let path = step_path(job, name);
        if step.result.is_none() {
            gaps.push(format!("{path}: its result; add it with `ContractCheck::step`"));
        }
        if step.parts.is_some_and(|parts| parts.iter().any(|method| method == "?")) {
            gaps.push(format!("{path}: the parts that are recorded as `?`; write their calls in the job's body"));
        }
    }
    gaps
}
