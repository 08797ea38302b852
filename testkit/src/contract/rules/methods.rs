//! The rules for changing methods.

use std::collections::BTreeSet;

use super::{Check, Tolerate};
use crate::contract::compare::Cause;
use crate::contract::finding::Direction;
use crate::contract::shape::{Others, Shape, Side, Types};
use crate::contract::version::{Access, Method, argument_path, method_path, refusal_path, result_path};

const HASH: &str = "idempotency keys and scheduled calls are compared by a hash of the arguments";

impl Check<'_> {
    pub(super) fn unordered_arguments(&mut self) {
        for (name, method) in self.new.methods.iter().filter(|(_, method)| method.access.is_stored()) {
            for (argument, shape) in &method.arguments {
                let path = argument_path(name, argument);
                for path in unordered_sets(&self.new.types, shape, path, &mut BTreeSet::new()) {
                    let problem = format!("the order of this set is not reproducible, but {HASH}");
                    self.report(&path, problem, "Use a `BTreeSet` or a `Vec`");
                }
            }
        }
    }

    /// A call of a change or a job may be stored.
    pub(super) fn stored_calls(&mut self) {
        for (name, old) in self.old.methods.iter().filter(|(_, method)| method.access.is_stored()) {
            let is_job = old.access == Access::Job;
            self.old_call(name, old, if is_job { "stored jobs may still run" } else { "durable calls may still wait" });
        }
    }

    pub(super) fn concurrent_calls(&mut self) {
        for (name, old) in &self.old.methods {
            if !old.access.is_stored() {
                self.old_call(name, old, "old nodes still call it during the upgrade");
            }
            let Some(new) = self.new.methods.get(name) else { continue };
            for (argument, before) in &old.arguments {
                if let Some(now) = new.arguments.get(argument) {
                    self.new_argument(&argument_path(name, argument), before, now, new.access);
                }
            }
            for direction in [Direction::Backward, Direction::Forward] {
                self.flow(&result_path(name), &old.result, &new.result, direction, Tolerate::AnyLoss);
                self.flow(&refusal_path(name), &old.refusal, &new.refusal, direction, Tolerate::AnyLoss);
            }
            self.renamed_fields(&result_path(name), &old.result, &new.result);
            self.renamed_fields(&refusal_path(name), &old.refusal, &new.refusal);
        }
    }

    /// Checks that this code accepts a call of the old version.
    fn old_call(&mut self, name: &str, old: &Method, reason: &str) {
        let path = method_path(name);
        let Some(new) = self.new.methods.get(name) else {
            self.report(&path, format!("the method was removed, but {reason}"), "Keep it; it may be private");
            return;
        };
        if self.details().is_some_and(|(old, new)| new.self_only.contains(name) && !old.self_only.contains(name)) {
            let problem = format!("the method is now `self_only`, but {reason}");
            self.report(&path, problem, "Accept this change once no other caller uses it");
        }
        if old.access != new.access {
            let (before, signature) = words(old.access);
            let (now, _) = words(new.access);
            let reason = match (old.access, new.access) {
                (Access::Read, Access::Change) => "old nodes retry it as a read",
                _ => reason,
            };
            let problem = format!("the {before} is now a {now}, but {reason}");
            self.report(&path, problem, format!("Keep {signature}, and add a method with another name"));
        }
        self.old_arguments(name, old, new, reason);
    }

    fn old_arguments(&mut self, name: &str, old: &Method, new: &Method, reason: &str) {
        for (argument, before) in &old.arguments {
            let path = argument_path(name, argument);
            if let Some(now) = new.arguments.get(argument) {
                self.flow(&path, before, now, Direction::Backward, Tolerate::Nothing);
            } else {
                self.report(
                    &path,
                    format!("the argument was removed, but {reason}"),
                    format!("Keep it as `_{argument}`"),
                );
            }
        }
        for (argument, now) in new.arguments.iter().filter(|(argument, _)| !old.arguments.contains_key(*argument)) {
            if !self.new.types.is_nullable(now) {
                let problem = "calls of the recorded version lack this argument";
                self.report(&argument_path(name, argument), problem, "Make it an `Option`");
            }
        }
    }

    /// Checks what the old version makes of an argument that this code sends.
    fn new_argument(&mut self, path: &str, old: &Shape, new: &Shape, access: Access) {
        for mismatch in self.mismatches(path, old, new, Direction::Forward) {
            // The old member answers `UNIMPLEMENTED` without running the method.
            if matches!(mismatch.cause, Cause::UnknownVariant(_)) {
                continue;
            }
            self.report_mismatch(path, &mismatch, Direction::Forward);
            if access.is_stored() && mismatch.cause == (Cause::DroppedField { optional: false }) {
                let problem = format!("the new field is sent with every call, but {HASH}");
                let remedy = r#"Make it an `Option` with `#[serde(default, skip_serializing_if = "Option::is_none")]`"#;
                self.report(&format!("{path}{}", mismatch.path.concat()), problem, remedy);
            }
        }
        if access.is_stored()
            && !self.findings.iter().any(|finding| finding.path.starts_with(path))
            && let Some(path) = self.written_differently(path, old, new)
        {
            let problem = format!("the same value now has other JSON, but {HASH}");
            self.report(&path, problem, "Keep the names that are written, and `skip_serializing_if` as it was");
        }
    }
}

/// The term for such a method, and what makes it one.
const fn words(access: Access) -> (&'static str, &'static str) {
    match access {
        Access::Change => ("change", "`&mut self`"),
        Access::Read => ("read", "`&self` and the result"),
        Access::Stream => ("stream", "`&self` and the stream"),
        Access::Job => ("job", "`&Job<Self>`"),
    }
}

/// The paths of the unordered sets in `shape`. A named type is searched once.
fn unordered_sets<'a>(types: &'a Types, shape: &'a Shape, path: String, seen: &mut BTreeSet<&'a str>) -> Vec<String> {
    let parts: Vec<(String, &Shape)> = match shape {
        Shape::UnorderedSet(_) => return vec![path],
        Shape::Scalar(_) | Shape::Literal(_) => Vec::new(),
        Shape::Ref(name) => match types.0.get(name) {
            Some(named) if seen.insert(name) => vec![(String::new(), named)],
            _ => Vec::new(),
        },
        Shape::Asymmetric { read, .. } => vec![(String::new(), read)],
        Shape::OneOf(cases) => cases.iter().map(|case| (String::new(), case)).collect(),
        Shape::List(element) | Shape::Set(element) => vec![("[]".to_owned(), element)],
        Shape::Tuple(items) => items.iter().enumerate().map(|(index, item)| (format!(".{index}"), item)).collect(),
        Shape::Object(object) => {
            let mut parts: Vec<_> = object.fields(Side::Written).map(|(name, it)| (it.step(name), &it.shape)).collect();
            if let Others::Map { value, .. } = &object.others {
                parts.push(("{}".to_owned(), value));
            }
            parts
        }
    };
    parts.into_iter().flat_map(|(step, part)| unordered_sets(types, part, format!("{path}{step}"), seen)).collect()
}
