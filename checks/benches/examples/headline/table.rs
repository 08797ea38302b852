//! The figures as a Markdown table.

use crate::figures::Figure;
use crate::results::{Results, Value};

pub(crate) fn markdown(figures: &[Figure], results: &Results<'_>) -> String {
    let mut lines = vec!["| figure | median | range of the rounds |\n| --- | --- | --- |\n".to_owned()];
    for group in figures.chunk_by(|one, next| one.group == next.group) {
        lines.extend(group.first().map(|first| format!("| **{}** | | |\n", first.group)));
        lines.extend(group.iter().map(|figure| row(figure, results.get(figure))));
    }
    lines.concat()
}

fn row(figure: &Figure, value: Option<Value<'_>>) -> String {
    let median = value.map_or_else(|| "not measured".into(), median);
    let range = value.filter(|value| value.least < value.greatest).map(range).unwrap_or_default();
    format!("| {} | {median} | {range} |\n", figure.label)
}

fn median(value: Value<'_>) -> String {
    let number = value.format(value.median);
    if matches!(value.unit, "times" | "calls" | "grains") { number } else { format!("{number} {}", value.unit) }
}

fn range(value: Value<'_>) -> String {
    format!("{} to {}", value.format(value.least), value.format(value.greatest))
}
