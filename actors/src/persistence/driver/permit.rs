//! Holds the permit of a turn, from before its beginning until its commit has ended.
//!
//! The cell puts the permit into the pipeline before the turn. The end of the turn moves it to the waiter of the
//! commit, or drops it if there is none. A message that leads to no turn has to
//! [release](super::Pipeline::release_permit) it.

use tokio::sync::oneshot;

use crate::call::Envelope;
use crate::node::{AdmissionPermit, Permit};
use crate::persistence::backend::GrainBackend;

/// Lets one turn run.
#[derive(Default)]
pub(crate) struct TurnPermit {
    /// `None` for background work that shares the commit of an earlier turn.
    pub(super) admission: Option<AdmissionPermit>,
    pub(super) limits: Option<Box<LimitPermits>>,
}

/// The permits for the limits on user code. They are held until the commit too, because a crash until then counts
/// against the call.
pub(super) struct LimitPermits {
    /// The highest number of crashes that the call may have.
    pub(super) deaths: u32,
    pub(super) _of_kind: Option<Permit>,
    /// Closing it ends the task that holds the permit for isolation.
    pub(super) _isolation: Option<oneshot::Receiver<()>>,
}

impl TurnPermit {
    /// The permit for the commit of a turn. A turn that has begun without one is counted now.
    pub(super) fn for_commit(backend: &GrainBackend, held: Option<Self>, message: Option<&Envelope>) -> Self {
        let count = |message| backend.admission().force_acquire(backend.work_of(message));
        let mut permit = held.unwrap_or_else(|| Self { admission: message.map(count), limits: None });
        if let Some(admission) = &mut permit.admission {
            admission.resume();
        }
        permit
    }

    #[inline]
    pub(super) fn finish(self, is_stored: bool, rows: usize) {
        if let Some(admission) = self.admission {
            admission.finish_commit(is_stored, rows);
        }
    }

    #[cfg(feature = "serde")]
    pub(super) fn suspend(&mut self) {
        if let Some(admission) = &mut self.admission {
            admission.suspend();
        }
    }

    #[cfg(feature = "serde")]
    pub(super) fn finish_thrashing(self) {
        if let Some(admission) = self.admission {
            admission.finish_thrashing();
        }
    }
}
