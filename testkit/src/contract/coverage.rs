//! Lists what the check does not cover, for the contract file and the output of the test.

use super::place::{MAX_PLACES, places};
use super::shape::{Shape, Side};
use super::version::{DefaultValue, Version, step_path};

const ALWAYS: [&str; 7] = [
    "a changed meaning of the same JSON, such as a unit, or `serde(skip)` on a top-level field that had a default",
    "topics, metadata keys and collections that are neither in the `#[grain]` block nor added to a `ContractCheck`",
    "steps with computed names or in other functions, unless added to a `ContractCheck`; the request of a `job.call`",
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
        for (job, steps) in &details.steps {
            for (name, _) in steps.iter().filter(|(_, step)| step.result.is_none()) {
                gaps.push(format!("{}: its result; add it with `ContractCheck::step`", step_path(job, name)));
            }
        }
    }
    gaps.extend(version.without_schema.iter().map(|name| format!("`{name}`: derive `JsonSchema` for its value")));
    gaps.extend(ALWAYS.map(Into::into));
    gaps
}
