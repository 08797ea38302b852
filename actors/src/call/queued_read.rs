//! A read of a struct grain while it waits in the node's work queue, which serves all kinds.

use std::sync::Arc;

use super::activation::Envelope;
use crate::runtime::work_queue::Work;

/// An activation that has reads.
pub(crate) trait Reads: Send + Sync {
    /// Runs a read that it has queued.
    fn run_queued(self: Arc<Self>, method: usize, envelope: Envelope);
}

pub(crate) enum QueuedRead {
    Call {
        activation: Arc<dyn Reads>,
        /// The id of the method.
        method: usize,
        envelope: Envelope,
    },
    /// Measures the delay of the queue.
    Probe(Box<dyn FnOnce() + Send>),
}

impl Work for QueuedRead {
    fn run(self) {
        match self {
            Self::Call { activation, method, envelope } => activation.run_queued(method, envelope),
            Self::Probe(report) => report(),
        }
    }
}
