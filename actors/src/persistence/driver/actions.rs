//! The effects of a turn that are not stored, such as timers and at-most-once publications.

use std::cell::Cell;

use futures_util::future::join_all;
use gristmill_messages::ActivationId;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::call::{GrainError, Reply, ReplyTo};
use crate::node::Node;
use crate::node::topics::outbox::STALL_TIMEOUT;
use crate::node::topics::work::TopicWork;

/// Closures that run in the order of their turns, unless the turn is undone.
#[derive(Default)]
pub(super) struct Actions {
    closures: Cell<Vec<Action>>,
    /// The reply waits until their senders are dropped.
    pub(super) publications: Vec<oneshot::Receiver<()>>,
    /// The commit waits for these tasks.
    pub(super) announcements: Vec<JoinHandle<()>>,
}

type Action = Box<dyn FnOnce(CommitStatus) + Send>;

/// What is known of a turn that was not undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitStatus {
    Confirmed,
    /// Its commit may have been applied.
    InDoubt,
}

impl Actions {
    pub(super) fn push(&mut self, action: impl FnOnce(CommitStatus) + Send + 'static) {
        self.closures.get_mut().push(Box::new(action));
    }

    /// Separates what delays the reply from what follows the commit.
    #[cfg(feature = "serde")]
    pub(super) fn take_publications(&mut self) -> Option<Box<Self>> {
        let publications = std::mem::take(&mut self.publications);
        (!publications.is_empty()).then(|| Box::new(Self { publications, ..Self::default() }))
    }

    /// Call it under the driver's lock, so that those of a later turn cannot overtake these.
    pub(super) fn run(&self, status: CommitStatus) {
        for action in self.closures.take() {
            action(status);
        }
    }

    /// Replies once the topics have a turn's messages, so that what the caller does next cannot overtake them. The turn
    /// has succeeded, so an unreachable topic must not make its call fail.
    pub(super) fn answer_after_publications(
        self,
        node: &Node,
        activation: ActivationId,
        reply: ReplyTo,
        deadline: Option<Instant>,
        answer: Result<Reply, GrainError>,
    ) {
        if self.publications.is_empty() || reply.is_none() {
            reply.answer(answer);
            return;
        }
        let remaining = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let limit = remaining.map_or(STALL_TIMEOUT, |remaining| STALL_TIMEOUT.min(remaining / 2));
        let work = node.topics.work.begin(TopicWork::Publication(activation));
        node.runtime.spawn(async move {
            drop(timeout(limit, join_all(self.publications)).await);
            reply.answer(answer);
            drop(work);
        });
    }
}
