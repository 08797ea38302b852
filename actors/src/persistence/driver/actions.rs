//! The effects of a turn that are not stored, such as timers and at-most-once publications.

use std::cell::Cell;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Closures that run in the order of their turns, unless the turn is undone.
#[derive(Default)]
pub(super) struct Actions {
    closures: Cell<Vec<Action>>,
    /// The reply waits until their senders are dropped.
    pub(super) publications: Vec<oneshot::Receiver<()>>,
    /// The commit waits for these tasks.
    pub(super) announcements: Vec<JoinHandle<()>>,
    /// One of the closures stops the grain.
    pub(super) stops: bool,
}

/// The actions of the turns whose commit is left to the grain's next activation.
#[cfg(feature = "serde")]
pub(crate) struct MovedActions(pub(super) Vec<Actions>);

type Action = Box<dyn FnOnce(CommitStatus) + Send>;

/// What is known of a turn that was not undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitStatus {
    Confirmed,
    /// Its commit may have been applied.
    InDoubt,
    /// The same, but the grain is packing the state for that case.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains move a commit"))]
    Moved,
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

    /// Call it under the pipeline's lock, so that those of a later turn cannot overtake these.
    pub(super) fn run(&self, status: CommitStatus) {
        for action in self.closures.take() {
            action(status);
        }
    }
}

#[cfg(feature = "serde")]
impl MovedActions {
    /// Whether one of the turns stops its grain.
    pub(crate) fn has_stop(&self) -> bool {
        self.0.iter().any(|actions| actions.stops)
    }

    pub(crate) fn run(&self) {
        for actions in &self.0 {
            actions.run(CommitStatus::Moved);
        }
    }
}
