//! The rules for defaults, conversions and constraints. They report only places whose types have no finding.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Check;
use crate::contract::compare::{Cause, Mismatch};
use crate::contract::constraints::is_stricter;
use crate::contract::finding::Direction;
use crate::contract::place::{Place, by_path, places};
use crate::contract::probe::behaviour::{common_defaults, inputs, is_same_value};
use crate::contract::probe::sample::sample;
use crate::contract::shape::{Presence, Shape, Side};
use crate::contract::version::{Behaviour, Conversion, DefaultValue, Version};

const KEEP_READING: &str = "Keep its `deserialize_with`, `serialize_with`, `from` or `try_from` as it was. An `Option` \
                            with `deserialize_with` also needs `#[serde(default)]`";

impl Check<'_> {
    pub(super) fn behaviour(&mut self, last: &Version) {
        let is_last = std::ptr::eq(self.old, last);
        let new_roots = self.new.roots();
        for old in self.old.roots().iter().filter(|root| is_last || root.is_stored) {
            let Some(new) = new_roots.iter().find(|new| new.path == old.path) else { continue };
            let old_places = places(&self.old.types, old.shape, &old.path, Side::Read);
            let new_places = places(&self.new.types, new.shape, &new.path, Side::Read);
            let old_observed = observed(self.old, &old_places);
            for (path, now) in observed(self.new, &new_places) {
                if self.has_finding(path) {
                    continue;
                }
                if let Some(before) = old_observed.get(path) {
                    self.conversions(before, now, is_last);
                    if may_omit(before) || is_last && may_omit(now) {
                        self.default(path, self.old);
                    }
                } else if omits(&old_places, now, &new_places) {
                    self.default(path, last);
                }
            }
        }
    }

    pub(super) fn constraints(&mut self) {
        let Some((old, new)) = self.details() else { return };
        for (path, keywords) in &new.constraints {
            let Some(before) = old.constraints.get(path) else { continue };
            if self.has_finding(path) {
                continue;
            }
            for (keyword, value) in keywords {
                if is_stricter(keyword, before.get(keyword), value) {
                    let problem = format!("`{keyword}` is now {value}, so HTTP requests that were valid may get 400");
                    self.report(path, problem, "Accept this change once no HTTP client sends such values");
                }
            }
        }
    }

    fn conversions(&mut self, before: &Place<'_>, now: &Place<'_>, is_last: bool) {
        let Some((old, new)) = self.details() else { return };
        let path = &now.path;
        let old_rejection = rejection(&old.behaviour, path);
        let new_rejection = rejection(&new.behaviour, path);
        if old_rejection.is_none() && new_rejection.is_none() {
            let old_inputs = inputs(&self.old.types, before);
            for input in inputs(&self.new.types, now).iter().filter(|input| old_inputs.contains(input)) {
                let conversions = [old, new].map(|details| details.behaviour.conversion(path, input));
                self.conversion(path, &input.to_string(), conversions, is_last);
            }
            return;
        }
        // A field that has got a default is no longer generated, and may have been the rejected one.
        if new_rejection.is_some() || samples(self.old, before) == samples(self.new, now) {
            self.conversion(path, "generated values", [old_rejection, new_rejection], is_last);
        }
    }

    fn conversion(&mut self, path: &str, input: &str, [old, new]: [Option<&Conversion>; 2], is_last: bool) {
        if old == new || self.has_finding(path) {
            return;
        }
        if old != Some(&Conversion::Rejected) {
            let problem = format!("this code {}, but the recorded version {}", words(new, input), words(old, input));
            self.report(path, problem, KEEP_READING);
        } else if is_last && new.is_none() {
            self.report_mismatch(path, &Mismatch::new(Cause::RejectedValue(input.to_owned())), Direction::Forward);
        }
    }

    /// Reports a default that differs from that of the `recorded` version.
    fn default(&mut self, path: &str, recorded: &Version) {
        let default = |version: &Version| version.details.as_ref()?.behaviour.defaults.get(path).cloned();
        let Some((old, new)) = default(recorded).zip(default(self.new)) else { return };
        let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap_or_default();
        let has_changed = match (&old, &new) {
            (DefaultValue::Json(old), DefaultValue::Json(new)) => !is_same_value(&parse(old), &parse(new)),
            (DefaultValue::Json(json), _) | (_, DefaultValue::Json(json)) => {
                common_defaults().any(|common| is_same_value(&common, &parse(json)))
            }
            _ => false,
        };
        if has_changed {
            // The problem has no values, so that accepting it once suffices for a default that differs in each run.
            let was = if let DefaultValue::Json(json) = old { format!(", {json}") } else { String::new() };
            let problem = "the default has changed, so data without this field loads as another value";
            self.report(path, problem, format!("Keep the previous default{was}"));
        }
    }
}

/// Whether the format or the minimum at `path` is only in the schema, so that `reader` takes other values too.
pub(super) fn is_unenforced(reader: &Version, root: &str, shape: &Shape, path: &str) -> bool {
    let Some(details) = &reader.details else { return false };
    let is_observed = observed(reader, &places(&reader.types, shape, root, Side::Read)).contains_key(path);
    is_observed && !details.behaviour.rejected.contains(path) && !details.behaviour.conversions.contains_key(path)
}

/// The places at which values were tried: their paths are unique, and all enclosing types have accepted a value.
fn observed<'a, 'b>(version: &Version, places: &'a [Place<'b>]) -> BTreeMap<&'a str, &'a Place<'b>> {
    let mut observed = BTreeMap::new();
    let Some(details) = &version.details else { return observed };
    let groups = by_path(places);
    for place in places {
        let is_reached = parent_path(place, places)
            .is_none_or(|parent| observed.contains_key(parent) && !details.behaviour.rejected.contains(parent));
        if is_reached && groups.get(place.path.as_str()).is_some_and(|group| group.len() == 1) {
            observed.insert(place.path.as_str(), place);
        }
    }
    observed
}

fn parent_path<'a>(place: &Place<'_>, places: &'a [Place<'_>]) -> Option<&'a str> {
    Some(&places.get(place.parent?.index)?.path)
}

/// Whether the `old` type may write the struct around `field`, which is one of the `new` places, without it.
fn omits(old: &[Place<'_>], field: &Place<'_>, new: &[Place<'_>]) -> bool {
    let find = |path: &str| old.iter().find(|place| place.path == path);
    parent_path(field, new).and_then(find).is_some() && find(&field.path).is_none_or(may_omit)
}

fn may_omit(place: &Place<'_>) -> bool {
    place.field().is_some_and(|field| field.written == Presence::Optional)
}

fn samples(version: &Version, place: &Place<'_>) -> Vec<Value> {
    place.cases.iter().filter_map(|case| sample(&version.types, case, 0)).collect()
}

fn rejection(behaviour: &Behaviour, path: &str) -> Option<&'static Conversion> {
    behaviour.rejected.contains(path).then_some(&Conversion::Rejected)
}

fn words(conversion: Option<&Conversion>, input: &str) -> String {
    match conversion {
        None => format!("accepts {input}"),
        Some(Conversion::Rejected) => format!("rejects {input}"),
        Some(Conversion::Becomes(output)) => format!("turns {input} into {output}"),
    }
}
