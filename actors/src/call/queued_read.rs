//! A read of a struct grain while it waits in the node's work queue, which serves all kinds.

use std::sync::Arc;

use super::activation::Envelope;
use crate::runtime::work_queue::Work;

/// An activation that has reads.
pub(crate) trait Reads: Send + Sync {
    /// Runs a read that it has queued.
    fn run_queued(self: Arc<Self>, method: usize, envelope: Envelope);
}

pub(crate) struct QueuedRead {
    pub(crate) activation: Arc<dyn Reads>,
    /// The id of the method.
    pub(crate) method: usize,
    pub(crate) envelope: Envelope,
}

impl Work for QueuedRead {
    fn run(self) {
        self.activation.run_queued(self.method, self.envelope);
    }
}
