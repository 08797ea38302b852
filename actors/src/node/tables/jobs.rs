//! The part of jobs that belongs to the node.

use gristmill_transport::watch;

use crate::runtime::counts::Counts;

/// The supervisors of jobs on a node. They outlive their activations, so the shutdown has to end them itself.
#[derive(Debug, Default)]
pub(crate) struct JobSupervisors {
    /// By the kind of their grain.
    pub(crate) running: Counts<String>,
    pub(crate) phase: watch::Sender<JobPhase>,
}

/// The phases occur in this order, and some may be skipped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobPhase {
    #[default]
    Running,
    /// No step begins. Those that are running finish, and their jobs are handed over.
    Finishing,
    /// The grace period is ending. Steps are aborted, and their jobs are handed over.
    Aborting,
    /// Everything is aborted, as in a crash.
    Stopped,
}

impl JobSupervisors {
    pub(crate) fn advance(&self, to: JobPhase) {
        self.phase.send_modify(|phase| *phase = to.max(*phase));
    }
}
