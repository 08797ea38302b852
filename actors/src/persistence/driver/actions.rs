//! The effects of a turn that are not stored, such as timers and at-most-once publications.

use std::cell::Cell;

/// Closures that run in the order of their turns, unless the turn is undone.
#[derive(Default)]
pub(super) struct Actions(Cell<Vec<Action>>);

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
        self.0.get_mut().push(Box::new(action));
    }

    /// Call it under the driver's lock, so that those of a later turn cannot overtake these.
    pub(super) fn run(&self, status: CommitStatus) {
        for action in self.0.take() {
            action(status);
        }
    }
}
