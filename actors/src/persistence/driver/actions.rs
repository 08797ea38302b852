//! The effects of a turn that are not stored, such as timers and at-most-once publications.

use std::cell::Cell;

/// Closures that run in the order of their turns, once the turn is confirmed.
#[derive(Default)]
pub(super) struct Actions(Cell<Vec<Box<dyn FnOnce() + Send>>>);

impl Actions {
    pub(super) fn push(&mut self, action: impl FnOnce() + Send + 'static) {
        self.0.get_mut().push(Box::new(action));
    }

    /// Call it under the driver's lock, so that those of a later turn cannot overtake these.
    pub(super) fn run(&self) {
        for action in self.0.take() {
            action();
        }
    }
}
