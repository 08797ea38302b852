use std::mem::take;

use gristmill::report::{CallCounts, Minute, NodeReport, Note, ReportError, Wanted};

use super::ByKind;

/// Rates are those of the last one or two of these, in milliseconds.
const WINDOW: u64 = 5_000;

/// Counters that are older say nothing about the present.
pub(super) const STALE: u64 = 15_000;

/// What the surveys know of a member or a client.
#[derive(Debug, Default)]
pub(crate) struct Node {
    pub(crate) id: String,
    pub(crate) is_client: bool,
    /// Whether it was in the last survey.
    pub(crate) is_asked: bool,
    pub(crate) asked_at: u64,
    /// Since when it does not answer, and why.
    pub(crate) silence: Option<(u64, ReportError)>,
    /// Its last one, without notes and minutes.
    pub(crate) report: NodeReport,
    /// The report at the begin of the window, and the one that takes its place next.
    earlier: [NodeReport; 2],
    last_note: u64,
    /// As far as it was counted: it may have been running.
    last_minute: Minute,
}

/// What no earlier report has told.
#[derive(Default)]
pub(super) struct News {
    pub(super) notes: Vec<Note>,
    /// With their minute and their kind.
    pub(super) calls: Vec<(u64, String, CallCounts)>,
}

impl Node {
    /// The length of the window; none after its first report.
    pub(crate) fn seconds(&self) -> Option<f64> {
        Some(self.report.at.saturating_sub(self.earlier[0].at) as f64 / 1e3).filter(|seconds| *seconds > 0.0)
    }

    /// In the window.
    pub(crate) fn calls(&self) -> ByKind {
        since(&self.report.calls, &self.earlier[0].calls)
    }

    /// The share of the window in which its threads were busy.
    pub(crate) fn load(&self) -> Option<f64> {
        Some((self.report.busy.saturating_sub(self.earlier[0].busy) as f64 / 1e3 / self.seconds()?).min(1.0))
    }

    pub(super) fn wanted(&self) -> Wanted {
        Wanted::default().notes_after(self.last_note).minutes_from(self.last_minute.at)
    }

    pub(super) fn take(&mut self, answer: Result<NodeReport, ReportError>, now: u64) -> News {
        let silent_since = self.silence.take().filter(|_| now.abs_diff(self.asked_at) <= STALE).map(|(since, _)| since);
        (self.is_asked, self.asked_at) = (true, now);
        let mut report = match answer {
            Ok(report) => report,
            Err(error) => {
                self.silence = Some((silent_since.unwrap_or(now), error));
                return News::default();
            }
        };
        let (notes, minutes) = (take(&mut report.notes), take(&mut report.minutes));
        let has_restarted = self.report.at > 0 && self.report.run != report.run;
        if has_restarted || report.at.abs_diff(self.report.at) > STALE {
            self.earlier = [report.clone(), report.clone()];
        } else if report.at >= self.earlier[1].at + WINDOW {
            self.earlier = [take(&mut self.earlier[1]), report.clone()];
        }
        self.report = report;
        if has_restarted {
            // It was asked for what follows the notes of another process. The next survey asks for all.
            (self.last_note, self.last_minute) = Default::default();
            return News::default();
        }
        self.last_note = notes.last().map_or(self.last_note, |note| note.number);
        let mut calls = Vec::new();
        for minute in minutes {
            let counted = if minute.at == self.last_minute.at { &self.last_minute.calls } else { &ByKind::new() };
            calls.extend(since(&minute.calls, counted).into_iter().map(|(kind, calls)| (minute.at, kind, calls)));
            self.last_minute = minute;
        }
        News { notes, calls }
    }
}

fn since(now: &ByKind, earlier: &ByKind) -> ByKind {
    let none = CallCounts::default();
    now.iter().map(|(kind, calls)| (kind.clone(), calls.since(earlier.get(kind).unwrap_or(&none)))).collect()
}
