//! Kinds whose stored grains no member hosts.

use std::collections::BTreeMap;

use gristmill::report::Level;

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut kinds = BTreeMap::<&str, u64>::new();
    for (kind, since) in facts.view.diagnostics().flat_map(|node| &node.diagnostics.unhosted_kinds) {
        let earliest = kinds.entry(kind).or_insert(*since);
        *earliest = u64::min(*earliest, *since);
    }
    kinds.into_iter().map(|(kind, since)| problem(kind).since(since)).collect()
}

fn problem(kind: &str) -> Problem {
    let is_plain = !kind.starts_with('-') && kind.chars().all(|it| it.is_alphanumeric() || "/-_.".contains(it));
    let argument = if is_plain { kind.into() } else { format!("-- '{}'", kind.replace('\'', r"'\''")) };
    let effect = format!(
        "Its grains cannot be called, and their pending work waits. Host it under its stored name, after a rename with \
         `#[gristmill::grain(kind = {kind:?})]`. If it is obsolete, delete its data with \
         `gristmill erase-all --whole-kind {argument}`."
    );
    Problem::new(Level::Warning, "unhosted_kind", About::Kind(kind), "has stored grains but no host")
        .effect(effect)
        .explains([Symptom::of_kind(kind)])
}
