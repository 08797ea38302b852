use std::mem::take;

use gristmill::report::internal::Diagnostics;
use gristmill::report::{CallCounts, Minute, NodeReport, Note, ReportError, Wanted};

use super::ByKind;

/// Rates cover the last one to two windows of this many milliseconds.
const WINDOW: u64 = 5_000;

/// Counters older than this many milliseconds are not used for rates.
pub(super) const STALE_AFTER: u64 = 15_000;

/// The polled state of a member or a client.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) id: String,
    pub(crate) is_client: bool,
    /// The kinds that it hosted when it was last in the topology.
    pub(crate) kinds: Vec<String>,
    /// True if the last poll included this node.
    pub(crate) is_polled: bool,
    pub(crate) polled_at: u64,
    pub(crate) unresponsive: Option<Outage>,
    /// The latest report, without its events and history.
    pub(crate) report: NodeReport,
    /// The report at the start of the window.
    baseline: NodeReport,
    /// The report that will replace `baseline`.
    next_baseline: NodeReport,
    last_note: u64,
    /// The counts already seen for the latest minute, which may have been incomplete.
    last_minute: Minute,
    last_served_minute: Minute,
}

/// Since when a node has not responded, and the latest error.
#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) since: u64,
    pub(crate) error: ReportError,
}

/// The diagnostics of a node, with the report that contains them.
#[derive(Clone, Copy)]
pub(crate) struct NodeDiagnostics<'a> {
    pub(crate) name: &'a str,
    pub(crate) report: &'a NodeReport,
    pub(crate) diagnostics: &'a Diagnostics,
}

/// The data that earlier reports did not contain.
#[derive(Default)]
pub(super) struct ReportDelta {
    pub(super) notes: Vec<Note>,
    pub(super) calls: Vec<NewCalls>,
    pub(super) served: Vec<NewCalls>,
}

pub(super) struct NewCalls {
    pub(super) minute: u64,
    pub(super) kind: String,
    pub(super) calls: CallCounts,
}

impl Node {
    /// The length of the window, or `None` if there is only one report.
    pub(crate) fn seconds(&self) -> Option<f64> {
        Some(self.report.at.saturating_sub(self.baseline.at) as f64 / 1e3).filter(|seconds| *seconds > 0.0)
    }

    /// The calls made in the window.
    pub(crate) fn calls(&self) -> ByKind {
        since(&self.report.calls, &self.baseline.calls)
    }

    /// The fraction of the window in which the node's worker threads were busy.
    pub(crate) fn load(&self) -> Option<f64> {
        Some((self.report.busy.saturating_sub(self.baseline.busy) as f64 / 1e3 / self.seconds()?).min(1.0))
    }

    pub(crate) fn diagnostics<'a>(&'a self, name: &'a str) -> Option<NodeDiagnostics<'a>> {
        Some(NodeDiagnostics { name, report: &self.report, diagnostics: self.report.diagnostics.as_deref()? })
    }

    pub(super) fn wanted(&self) -> Wanted {
        // A node ends the minutes of both histories together.
        let incomplete = self.last_minute.at.max(self.last_served_minute.at);
        Wanted::default().notes_after(self.last_note).minutes_from(incomplete).diagnostics()
    }

    pub(super) fn update(&mut self, response: Result<NodeReport, ReportError>, now: u64) -> ReportDelta {
        let silent_since = self.unresponsive.take().map(|outage| outage.since);
        self.is_polled = true;
        self.polled_at = now;
        let mut report = match response {
            Ok(report) => report,
            Err(error) => {
                self.unresponsive = Some(Outage { since: silent_since.unwrap_or(now), error });
                return ReportDelta::default();
            }
        };

        let notes = take(&mut report.notes);
        let minutes = take(&mut report.minutes);
        let served_minutes = report.diagnostics.as_mut().map(|it| take(&mut it.served_minutes)).unwrap_or_default();
        let has_restarted = self.report.at > 0 && self.report.run != report.run;
        if has_restarted || report.at.abs_diff(self.report.at) > STALE_AFTER {
            self.baseline = report.clone();
            self.next_baseline = report.clone();
        } else if report.at >= self.next_baseline.at + WINDOW {
            self.baseline = take(&mut self.next_baseline);
            self.next_baseline = report.clone();
        }
        self.report = report;

        if has_restarted {
            // The request used the event cursor of the previous process. Reset it, so that the next poll fetches
            // everything.
            self.last_note = 0;
            self.last_minute = Minute::default();
            self.last_served_minute = Minute::default();
            return ReportDelta::default();
        }
        if let Some(note) = notes.last() {
            self.last_note = note.number;
        }
        let calls = new_calls(&mut self.last_minute, minutes);
        let served = new_calls(&mut self.last_served_minute, served_minutes);
        ReportDelta { notes, calls, served }
    }
}

/// Returns the calls that no earlier report has counted, and advances `last`.
fn new_calls(last: &mut Minute, minutes: Vec<Minute>) -> Vec<NewCalls> {
    let mut new = Vec::new();
    for minute in minutes {
        let counted = if minute.at == last.at { &last.calls } else { &ByKind::new() };
        for (kind, calls) in since(&minute.calls, counted) {
            new.push(NewCalls { minute: minute.at, kind, calls });
        }
        *last = minute;
    }
    new
}

fn since(now: &ByKind, earlier: &ByKind) -> ByKind {
    let none = CallCounts::default();
    now.iter().map(|(kind, calls)| (kind.clone(), calls.since(earlier.get(kind).unwrap_or(&none)))).collect()
}
