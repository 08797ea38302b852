//! The figures as a Markdown table.

use crate::figures::{Figure, Goal};
use crate::results::{Results, Value};

pub(crate) fn markdown(figures: &[Figure], results: &Results<'_>) -> String {
    let mut lines = vec!["| figure | median | range of the rounds | goal |\n| --- | --- | --- | --- |\n".to_owned()];
    for group in figures.chunk_by(|one, next| one.group == next.group) {
        lines.extend(group.first().map(|first| format!("| **{}** | | | |\n", first.group)));
        lines.extend(group.iter().map(|figure| row(figure, results.get(figure))));
    }
    lines.concat()
}

fn row(figure: &Figure, value: Option<Value<'_>>) -> String {
    let median = value.map_or_else(|| "not measured".into(), median);
    let range = value.filter(|value| value.least < value.greatest).map(range).unwrap_or_default();
    let goal = figure.goal.map(|goal| verdict(goal, value)).unwrap_or_default();
    format!("| {} | {median} | {range} | {goal} |\n", figure.label)
}

fn median(value: Value<'_>) -> String {
    let number = value.format(value.median);
    if matches!(value.unit, "times" | "calls" | "grains") { number } else { format!("{number} {}", value.unit) }
}

fn range(value: Value<'_>) -> String {
    format!("{} to {}", value.format(value.least), value.format(value.greatest))
}

fn verdict(goal: Goal, value: Option<Value<'_>>) -> String {
    let bound = match goal {
        Goal::AtLeast(bound) => format!("at least {bound:.1}"),
        Goal::AtMost(bound) => format!("at most {bound}"),
    };
    match value {
        Some(value) if is_met(goal, value) => format!("{bound}: met"),
        Some(_) => format!("{bound}: **missed**"),
        None => bound,
    }
}

/// An upper bound must hold in every round: the median would hide the failed calls of one.
fn is_met(goal: Goal, value: Value<'_>) -> bool {
    match goal {
        Goal::AtLeast(bound) => value.median >= bound,
        Goal::AtMost(bound) => value.greatest <= bound,
    }
}
