//! The `RESULT` lines of benchmarks, as `gristmill_benches::report` prints them.

use std::collections::BTreeMap;
use std::fmt;

/// Names one line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    case: String,
    metric: String,
}

pub(crate) struct Results(BTreeMap<Key, Value>);

/// One measurement over all its rounds.
pub(crate) struct Value {
    unit: String,
    pub(crate) median: f64,
    least: f64,
    greatest: f64,
}

impl Key {
    pub(crate) fn new(case: impl Into<String>, metric: impl Into<String>) -> Self {
        Self { case: case.into(), metric: metric.into() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}`, `{}`", self.case, self.metric)
    }
}

impl Results {
    /// Ignores other lines. A later line replaces an earlier one.
    pub(crate) fn parse(text: &str) -> Self {
        let mut results = BTreeMap::new();
        for line in text.lines().filter(|line| line.starts_with("RESULT\t")) {
            let [_, case, metric, unit, median, least, greatest, _] = line.split('\t').collect::<Vec<_>>()[..] else {
                panic!("a result has eight fields: {line}");
            };
            let number = |text: &str| text.parse().expect(line);
            let value =
                Value { unit: unit.into(), median: number(median), least: number(least), greatest: number(greatest) };
            results.insert(Key::new(case, metric), value);
        }
        Self(results)
    }

    /// A figure is missing if it has no samples. So is a ratio of which one side has completed no operation.
    pub(crate) fn get(&self, key: &Key) -> Option<&Value> {
        self.0.get(key).filter(|value| value.median.is_finite() && (value.unit != "times" || value.median > 0.0))
    }
}

impl Value {
    /// The rounded median. Only a time, a size or a percentage has its unit, because a heading names the others.
    pub(crate) fn median_text(&self) -> String {
        let unit = match &*self.unit {
            "us" | "us/op" => " µs",
            "ms" => " ms",
            "s" => " s",
            "B/op" => " B",
            "KB" => " KB",
            "MB" => " MB",
            "%" => " %",
            _ => "",
        };
        round(self.median) + unit
    }

    pub(crate) fn range_text(&self) -> String {
        format!("{} to {}", round(self.least), round(self.greatest))
    }
}

/// Keeps two or three significant digits, and separates thousands.
pub(crate) fn round(number: f64) -> String {
    match number {
        0.0 => "0".into(),
        ..10.0 => format!("{number:.2}"),
        ..999.5 => format!("{number:.0}"),
        _ => {
            let step = 10_f64.powf(number.log10().floor() - 2.0);
            let mut digits = format!("{:.0}", (number / step).round() * step);
            for position in (1..digits.len()).rev().skip(2).step_by(3) {
                digits.insert(position, ',');
            }
            digits
        }
    }
}
