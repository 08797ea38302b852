//! What has happened in a run.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gristmill::generated::simulation::Activity;
use gristmill::monitoring::ClusterEvent;
use gristmill::storage::{Commit, StorageError};

use super::fault::Fault;
use super::host::ProcessId;
use crate::stored::CommitSummary;

/// One event of a history.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The simulated time since the start of the run, without jumps of the wall clock.
    pub at: Duration,
    /// The process in which it has happened, or which has sent the commit. `None` for a fault.
    pub process: Option<ProcessId>,
    /// What has happened.
    pub event: Event,
}

/// The content of an [`Entry`].
#[derive(Debug, Clone)]
pub enum Event {
    /// A grain has done something.
    Activity(Activity),
    /// A commit has reached the database, or never will.
    Commit(Arc<SentCommit>, CommitOutcome),
    /// A node has published an event.
    Cluster(ClusterEvent),
    /// A fault begins.
    Fault(Fault),
    /// A process has started, with this version of the kinds.
    Started(Version),
    /// A process has crashed or exited.
    Ended,
    /// Anything else that a reader should know.
    Note(String),
}

/// The version of the user's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// The kinds of `World::start`.
    First,
    /// The kinds of `World::next_version`.
    Next,
}

/// A commit that a process has sent.
#[derive(Debug)]
pub struct SentCommit {
    /// Its changes.
    pub commit: Commit,
    /// `None` for the library's own records.
    pub summary: Option<CommitSummary>,
    /// The time at which it was sent.
    pub sent_at: Duration,
    /// It is a part of an atomic call. The process of the last part sends all of them, and they have one outcome.
    pub is_part: bool,
}

/// What has become of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitOutcome {
    /// It is stored, and the acknowledgement is on its way.
    Applied,
    /// It is stored, but its process has crashed, has given up, or gets an error.
    Unacknowledged,
    /// The database has refused it.
    Rejected(StorageError),
    /// It has not reached the database.
    Lost,
}

impl Event {
    /// Its text in a report; `None` if it would only distract a user.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Activity(activity) => Some(activity.to_string()),
            Self::Commit(commit, outcome) => {
                let CommitSummary { grain, text } = commit.summary.as_ref()?;
                let suffix = if commit.is_part { " (atomic call)" } else { "" };
                Some(format!("{grain}: {outcome}: {text}{suffix}"))
            }
            Self::Cluster(ClusterEvent::Fenced { reason, .. }) => Some(format!("stops its grains: {reason}")),
            Self::Cluster(ClusterEvent::ActivationsDiscarded { .. }) => Some("discards its activations".into()),
            Self::Cluster(ClusterEvent::Started { .. } | ClusterEvent::Rejoined { .. }) => Some("has joined".into()),
            Self::Cluster(_) | Self::Started(Version::First) | Self::Ended => None,
            Self::Fault(fault) => Some(fault.to_string()),
            Self::Started(Version::Next) => Some("starts the next version".into()),
            Self::Note(text) => Some(text.clone()),
        }
    }
}

impl fmt::Display for CommitOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Applied => f.write_str("commit"),
            Self::Unacknowledged => f.write_str("commit (not acknowledged)"),
            Self::Rejected(StorageError::StaleWriter) => f.write_str("REJECTED commit (conflict)"),
            Self::Rejected(error) => write!(f, "REJECTED commit ({error})"),
            Self::Lost => f.write_str("LOST commit"),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.process.map_or_else(|| "FAULT".into(), |process| process.host.to_string());
        let text = self.event.text().unwrap_or_else(|| format!("{:?}", self.event));
        write!(f, "{:>8.3}s  {place:<8}  {}", self.at.as_secs_f64(), text.replace('\n', " "))
    }
}
