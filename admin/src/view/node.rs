use std::mem::take;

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
    /// The time at which the node stopped responding, and the error.
    pub(crate) unresponsive: Option<(u64, ReportError)>,
    /// The latest report, without its events and history.
    pub(crate) report: NodeReport,
    /// The report at the start of the window, and the one that will replace it.
    earlier: [NodeReport; 2],
    last_note: u64,
    /// The counts already seen for the latest minute, which may have been incomplete.
    last_minute: Minute,
}

/// The data that earlier reports did not contain.
#[derive(Default)]
pub(super) struct ReportDelta {
    pub(super) notes: Vec<Note>,
    /// Call counts, each with its minute and kind.
    pub(super) calls: Vec<(u64, String, CallCounts)>,
}

impl Node {
    /// The length of the window, or `None` if there is only one report.
    pub(crate) fn seconds(&self) -> Option<f64> {
        Some(self.report.at.saturating_sub(self.earlier[0].at) as f64 / 1e3).filter(|seconds| *seconds > 0.0)
    }

    /// The calls made in the window.
    pub(crate) fn calls(&self) -> ByKind {
        since(&self.report.calls, &self.earlier[0].calls)
    }

    /// The fraction of the window in which the node's worker threads were busy.
    pub(crate) fn load(&self) -> Option<f64> {
        Some((self.report.busy.saturating_sub(self.earlier[0].busy) as f64 / 1e3 / self.seconds()?).min(1.0))
    }

    pub(super) fn wanted(&self) -> Wanted {
        Wanted::default().notes_after(self.last_note).minutes_from(self.last_minute.at).diagnostics()
    }

    pub(super) fn update(&mut self, response: Result<NodeReport, ReportError>, now: u64) -> ReportDelta {
        let silent_since = self.unresponsive.take().map(|(since, _)| since);
        (self.is_polled, self.polled_at) = (true, now);
        let mut report = match response {
            Ok(report) => report,
            Err(error) => {
                self.unresponsive = Some((silent_since.unwrap_or(now), error));
                return ReportDelta::default();
            }
        };
        let notes = take(&mut report.notes);
        let minutes = take(&mut report.minutes);
        let has_restarted = self.report.at > 0 && self.report.run != report.run;
        if has_restarted || report.at.abs_diff(self.report.at) > STALE_AFTER {
            self.earlier = [report.clone(), report.clone()];
        } else if report.at >= self.earlier[1].at + WINDOW {
            self.earlier = [take(&mut self.earlier[1]), report.clone()];
        }
        self.report = report;
        if has_restarted {
            // The request used the event cursor of the previous process. Reset it, so that the next poll fetches
            // everything.
            (self.last_note, self.last_minute) = Default::default();
            return ReportDelta::default();
        }
        self.last_note = notes.last().map_or(self.last_note, |note| note.number);
        let mut calls = Vec::new();
        for minute in minutes {
            let counted = if minute.at == self.last_minute.at { &self.last_minute.calls } else { &ByKind::new() };
            calls.extend(since(&minute.calls, counted).into_iter().map(|(kind, calls)| (minute.at, kind, calls)));
            self.last_minute = minute;
        }
        ReportDelta { notes, calls }
    }
}

fn since(now: &ByKind, earlier: &ByKind) -> ByKind {
    let none = CallCounts::default();
    now.iter().map(|(kind, calls)| (kind.clone(), calls.since(earlier.get(kind).unwrap_or(&none)))).collect()
}
