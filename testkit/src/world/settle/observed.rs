//! What the history shows about pending work, and the database does not.

use std::collections::BTreeMap;
use std::time::Duration;

use gristmill::ClusterIdentity;
use gristmill::generated::simulation::{Activity, ActivityKind};
use gristmill::storage::StorageError;
use gristmill_core::work::retry;

use crate::stored::{PendingWork, WorkKind};
use crate::world::history::{CommitOutcome, Event, Version};
use crate::world::host::{Host, ProcessId};
use crate::world::state::State;

/// The shortest backoff of a reminder. The estimate only decides how much time is skipped.
const REMINDER_LEASE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Observed {
    /// The number of entries of the history that were read.
    position: usize,
    /// By the text of their identity.
    grains: BTreeMap<String, ObservedGrain>,
    versions: BTreeMap<Host, Version>,
}

#[derive(Default)]
struct ObservedGrain {
    /// The process of each running attempt of a job.
    attempts: Vec<ProcessId>,
    /// The process of each running step.
    steps: Vec<ProcessId>,
    /// The methods whose last turn has failed.
    failures: BTreeMap<String, TurnFailure>,
    activation_error: Option<String>,
    /// Why the database has rejected its last SQL statements.
    statement_error: Option<String>,
    /// Its last commit has not reached the database, and may be waiting for a retry.
    has_lost_commit: bool,
}

struct TurnFailure {
    error: String,
    /// By the wall clock.
    at: Duration,
    /// The number of consecutive failures.
    count: u32,
}

impl Observed {
    /// Reads the entries that were added since the last call.
    pub(super) fn update(&mut self, state: &State) {
        for entry in state.history.iter().skip(self.position) {
            match (&entry.event, entry.process) {
                (Event::Activity(Activity { grain, kind }), Some(process)) => {
                    let at = state.wall_clock().saturating_sub(state.now.saturating_sub(entry.at));
                    self.grains.entry(grain.to_string()).or_default().apply(kind, process, at);
                }
                (Event::Started(version), Some(process)) => {
                    self.versions.insert(process.host, *version);
                }
                (Event::Commit(sent, outcome), _) => {
                    let Some(summary) = &sent.summary else { continue };
                    let grain = self.grains.entry(summary.grain.to_string()).or_default();
                    grain.has_lost_commit = *outcome == CommitOutcome::Lost;
                    if !sent.commit.sql.is_empty() {
                        grain.statement_error = match outcome {
                            CommitOutcome::Rejected(error @ StorageError::Statement(_)) => Some(error.to_string()),
                            _ => None,
                        };
                    }
                }
                (Event::Ended, Some(process)) => {
                    for grain in self.grains.values_mut() {
                        grain.attempts.retain(|other| *other != process);
                        grain.steps.retain(|other| *other != process);
                    }
                }
                _ => {}
            }
        }
        self.position = state.history.len();
    }

    pub(super) fn has_mixed_versions(&self) -> bool {
        [Version::First, Version::Next].iter().all(|wanted| self.versions.values().any(|version| version == wanted))
    }

    /// Whether all jobs of a grain have resumed, and none runs a step. The database shows that up to ten seconds later.
    pub(super) fn are_jobs_idle(&self, grain: &ClusterIdentity, work: &[PendingWork]) -> bool {
        let jobs = work.iter().filter(|work| work.kind == WorkKind::Job && work.grain == *grain).count();
        self.grain(grain)
            .is_some_and(|grain| grain.attempts.len() >= jobs && grain.steps.is_empty() && !grain.has_lost_commit)
    }

    pub(super) fn runs_step(&self, grain: &ClusterIdentity) -> bool {
        self.grain(grain).is_some_and(|grain| !grain.steps.is_empty())
    }

    /// Adds the error and the backoff of a reminder whose last turn has failed.
    pub(super) fn add_turn_failure(&self, work: &mut PendingWork) {
        if work.kind == WorkKind::Reminder
            && let Some(failure) = self.grain(&work.grain).and_then(|grain| grain.failures.get(&work.method))
        {
            let backoff = retry::shortest_backoff(failure.count).max(REMINDER_LEASE);
            work.error = Some(failure.error.clone());
            work.due = (failure.at + backoff).as_millis().try_into().ok();
        }
    }

    /// Adds the reason why the grain cannot be activated, or cannot commit.
    pub(super) fn add_grain_error(&self, work: &mut PendingWork) {
        let Some(grain) = self.grain(&work.grain) else { return };
        if let Some(error) = &grain.activation_error {
            work.error = Some(format!("the grain cannot be activated: {error}"));
        } else if work.error.is_none() {
            work.error.clone_from(&grain.statement_error);
        }
    }

    fn grain(&self, grain: &ClusterIdentity) -> Option<&ObservedGrain> {
        self.grains.get(&grain.to_string())
    }
}

impl ObservedGrain {
    fn apply(&mut self, activity: &ActivityKind, process: ProcessId, at: Duration) {
        match activity {
            ActivityKind::Activated => self.activation_error = None,
            ActivityKind::ActivationFailed { error } => self.activation_error = Some(error.clone()),
            ActivityKind::Deactivated { .. } => self.attempts.retain(|other| *other != process),
            ActivityKind::JobBegan { .. } => self.attempts.push(process),
            ActivityKind::JobEnded { .. } => remove_one(&mut self.attempts, process),
            ActivityKind::StepBegan { .. } => self.steps.push(process),
            ActivityKind::StepEnded { .. } => remove_one(&mut self.steps, process),
            ActivityKind::TurnEnded { method, error } => {
                let last = self.failures.remove(method);
                if let Some(error) = error {
                    let count = last.map_or(1, |last| last.count + 1);
                    self.failures.insert(method.clone(), TurnFailure { error: error.clone(), at, count });
                }
            }
            ActivityKind::StateArrived
            | ActivityKind::StateLost { .. }
            | ActivityKind::TurnBegan { .. }
            | ActivityKind::Read { .. }
            | ActivityKind::JobDiverged { .. } => {}
        }
    }
}

fn remove_one(processes: &mut Vec<ProcessId>, process: ProcessId) {
    if let Some(index) = processes.iter().position(|other| *other == process) {
        processes.swap_remove(index);
    }
}
