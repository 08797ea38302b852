//! The work for topics that must end before an activation or the node does.

use std::time::Duration;

use gristmill_messages::ActivationId;
use tokio::time::{sleep, timeout};

use crate::runtime::counts::{Counted, Counts};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(crate) struct PendingWork(Counts<TopicWork>);

/// Work that a graceful shutdown waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicWork {
    /// A message of this activation has not reached its topic.
    Publication(ActivationId),
    /// A topic would take the end of this member for a loss of messages.
    OpenQueue,
    Delivery,
    Handover,
}

/// Ends its work when it is dropped.
pub(crate) struct WorkGuard {
    _counted: Option<Counted<TopicWork>>,
}

impl PendingWork {
    pub(crate) fn begin(&self, work: TopicWork) -> WorkGuard {
        WorkGuard { _counted: self.0.enter(work, usize::MAX) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.0.any(|_| true)
    }

    /// Whether a message is on its way to a topic or to a subscriber.
    pub(crate) fn has_messages(&self) -> bool {
        self.0.any(|work| matches!(work, TopicWork::Publication(_) | TopicWork::Delivery))
    }

    /// Waits until the messages of an activation have left, so that those of the next one cannot overtake them.
    pub(crate) async fn await_publications(&self, activation: ActivationId, limit: Duration) {
        let sent = async {
            while self.0.contains(&TopicWork::Publication(activation)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        drop(timeout(limit, sent).await);
    }
}
