//! The text of a failed simulation.
//!
//! Repeated lines, such as the ticks of a timer, are folded, except in a replay. A state that is too large for its line
//! is shown as a difference from the stored one: `state changes {players[2].score: 7 → 8}`. If the test is not
//! deterministic, the report shows where two runs of one plan diverged.

mod changes;
mod lines;

use std::fmt;

use self::lines::{fold, lines};
use super::engine::Run;
use super::history::{Entry, Event};
use super::state::Violation;

/// The lines of a history that a report shows, unless it is that of a replay.
const MAX_LINES: usize = 150;

/// A run that has failed.
#[derive(Debug)]
pub struct Failure {
    /// The run, after shrinking.
    pub run: Run,
    /// Set if a second run of its plan was different.
    pub divergence: Option<Divergence>,
}

/// The first lines in which the histories of two runs of one plan differ.
#[derive(Debug)]
pub struct Divergence {
    previous: Option<String>,
    first: String,
    second: String,
}

impl Divergence {
    /// Compares what a user can see of two runs.
    #[must_use]
    pub fn between(first: &Run, second: &Run) -> Option<Self> {
        let mut ones = visible(first);
        let mut others = visible(second);
        let mut previous = None;
        loop {
            let one = ones.next();
            let other = others.next();
            let first = one.map_or_else(|| describe_end(first), ToString::to_string);
            let mut second = other.map_or_else(|| describe_end(second), ToString::to_string);
            if first == second && store_other_data(one?, other?) {
                second += " (with other data)";
            }
            if first != second {
                return Some(Self { previous, first, second });
            }
            previous = Some(first);
        }
    }
}

/// Prints the whole history of a run that has passed.
pub(super) fn print_history(run: &Run) {
    for line in lines(visible(run)) {
        eprintln!("{}", line.text);
    }
}

/// The text of a commit omits rows, and truncates values.
fn store_other_data(one: &Entry, other: &Entry) -> bool {
    matches!((&one.event, &other.event), (Event::Commit(one, _), Event::Commit(other, _)) if one.commit != other.commit)
}

fn describe_end(run: &Run) -> String {
    match &run.violation {
        Some(Violation { rule, message }) => format!("   {rule}: {}", message.replace('\n', " ")),
        None => "   the test passes".into(),
    }
}

fn visible(run: &Run) -> impl Iterator<Item = &Entry> {
    let is_startup = |entry: &&Entry| matches!(entry.event, Event::Cluster(_));
    run.history.iter().filter(|entry| entry.event.text().is_some()).skip_while(is_startup)
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "The test is not deterministic, so a replay may differ. Two runs with equal faults diverged here:"
        )?;
        if let Some(previous) = &self.previous {
            writeln!(f, "  both:  {previous}")?;
        }
        writeln!(f, "  first: {}", self.first)?;
        writeln!(f, "  second:{}", self.second)?;
        writeln!(f, "Common causes: SystemTime::now, Instant::now, random numbers and UUIDs, the order of a HashMap,")?;
        writeln!(f, "select! without `biased`, spawn_blocking, destructors, and state from outside the test's closure.")
    }
}

/// The alternate form has the whole history.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_history(f)?;

        let faults: Vec<_> = self.run.history.iter().filter(|entry| matches!(entry.event, Event::Fault(_))).collect();
        match faults.len() {
            0 => writeln!(f, "\nThe test fails without any fault:")?,
            1 => writeln!(f, "\nThe test fails after 1 fault:")?,
            count => writeln!(f, "\nThe test fails after {count} faults:")?,
        }
        for fault in faults {
            writeln!(f, "{fault}")?;
        }
        if let Some(Violation { rule, message }) = &self.run.violation {
            writeln!(f, "\n{rule}:\n{message}\n")?;
        }
        if let Some(divergence) = &self.divergence {
            writeln!(f, "{divergence}")?;
        }
        write!(f, "To replay it, run this test with GRISTMILL_REPLAY={}", self.run.plan)
    }
}

impl Failure {
    /// Repetitions are folded. A history that is still long is cut to the lines around its first fault, and its end.
    fn write_history(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = lines(visible(&self.run));
        let lines = if f.alternate() { lines } else { fold(lines) };
        let first_fault = lines.iter().position(|line| line.is_fault).unwrap_or(0);
        let start = first_fault.saturating_sub(MAX_LINES / 3);
        let around_fault = start..start + 2 * MAX_LINES / 3;
        let shows_all = f.alternate() || lines.len() <= MAX_LINES;

        writeln!(f, "History:")?;
        let mut omitted = 0;
        for (index, line) in lines.iter().enumerate() {
            if !shows_all && !around_fault.contains(&index) && index + MAX_LINES / 3 < lines.len() {
                omitted += 1;
                continue;
            }
            if omitted > 0 {
                writeln!(f, "      ...  ({omitted} more, which a replay shows)")?;
                omitted = 0;
            }
            writeln!(f, "{}", line.text)?;
        }
        Ok(())
    }
}
