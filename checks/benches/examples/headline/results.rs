//! The `RESULT` lines of benchmarks, as `gristmill_benches::report` prints them.

use std::collections::BTreeMap;

use crate::figures::Figure;

/// By case and metric.
pub(crate) struct Results<'a>(BTreeMap<(&'a str, &'a str), Value<'a>>);

/// One measurement over all its rounds.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a> {
    pub(crate) unit: &'a str,
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) greatest: f64,
}

impl<'a> Results<'a> {
    /// Ignores other lines.
    pub(crate) fn parse(text: &'a str) -> Self {
        let mut results = BTreeMap::new();
        for line in text.lines().filter(|line| line.starts_with("RESULT\t")) {
            let [_, case, metric, unit, median, least, greatest, _] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("a result has eight fields: {line}");
            };
            let number = |text: &str| text.parse().expect(line);
            let value = Value { unit, median: number(median), least: number(least), greatest: number(greatest) };
            results.insert((case, metric), value);
        }
        Self(results)
    }

    /// A ratio is missing if its loops were too short for one of its sides to complete an operation.
    pub(crate) fn get(&self, figure: &Figure) -> Option<Value<'a>> {
        self.0
            .get(&(&*figure.case, &*figure.metric))
            .copied()
            .filter(|value| value.unit != "times" || value.median.is_normal())
    }
}

impl Value<'_> {
    /// Rounds a number of this measurement for a reader.
    pub(crate) fn format(&self, number: f64) -> String {
        let places = match self.unit {
            "calls" | "grains" => 0,
            _ if number >= 100.0 => 0,
            _ if number >= 10.0 => 1,
            _ => 2,
        };
        format!("{number:.places$}")
    }
}
