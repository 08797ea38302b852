//! Kinds with recent errors that no caller has received.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gristmill::report::{Failure, Level};

use super::problem::{About, Facts, Problem};
use super::symptom::Symptom;
use crate::document::format::count;

/// The number of methods whose last error a problem quotes.
const MAX_QUOTES: usize = 3;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let diagnostics = facts.view.reports().filter_map(|(_, node)| node.report.diagnostics.as_ref());
    let mut by_kind = BTreeMap::<_, Vec<_>>::new();
    for entry in diagnostics.flat_map(|it| &it.unhandled_errors) {
        by_kind.entry(&entry.grain.kind).or_default().push(entry);
    }
    by_kind.into_iter().map(|(kind, entries)| problem(kind, entries)).collect()
}

fn problem(kind: &str, mut entries: Vec<&Failure>) -> Problem {
    entries.sort_by_key(|it| Reverse(it.at));
    let times = entries.iter().map(|it| it.times).fold(0, u64::saturating_add);
    let text = format!("has had {} that no caller received", count(times, "error"));

    let mut methods = BTreeSet::new();
    let last_of_each = entries.iter().copied().filter(|&it| methods.insert(&it.method));
    let quotes = Vec::from_iter(last_of_each.take(MAX_QUOTES).map(quote));
    Problem::new(Level::Warning, "unhandled_errors", About::Kind(kind), text)
        .since(entries.iter().map(|it| it.since).min())
        .effect(format!("That work was not done. {}", quotes.join(" ")))
        .see(entries.first().map(|it| &it.grain))
        .symptoms(entries.iter().map(|it| Symptom::of_grain(&it.grain).method(&it.method).failing()))
        .explains(entries.iter().map(|it| Symptom::of_kind(kind).method(&it.method).failing()))
}

fn quote(Failure { grain, method, text, .. }: &Failure) -> String {
    if method.is_empty() { format!("In {grain}, {text}.") } else { format!("In {method} of {grain}, {text}.") }
}
