//! The calls of the peer, and the other half of the window.
//!
//! 1. A request is open from when it is read until it is answered or cancelled. Only the first sends an answer.
//! 2. A peer that keeps to its window never has more open. One more is refused.
//! 3. Once the connection closes, no request is read any more. The peer is told which was the last, and so knows that
//!    later ones did not run.

use rustc_hash::FxHashSet;

use crate::frame::LastRead;

#[derive(Default)]
pub(super) struct Requests {
    open: FxHashSet<u64>,
    last_read: LastRead,
    /// The reader hands requests to the handler, which may answer them at once. The last frame waits for that.
    pub(super) is_dispatching: bool,
}

impl Requests {
    /// Opens a request if fewer than `room` are open.
    pub(super) fn admit(&mut self, id: u64, is_long: bool, room: usize) -> bool {
        *if is_long { &mut self.last_read.long } else { &mut self.last_read.short } = id;
        self.is_dispatching = true;
        self.open.len() < room && self.open.insert(id)
    }

    /// Returns whether it was open, and so has to be answered now.
    pub(super) fn end(&mut self, id: u64) -> bool {
        self.open.remove(&id)
    }

    pub(super) fn end_all(&mut self) {
        self.open.clear();
    }

    pub(super) fn is_open(&self, id: u64) -> bool {
        self.open.contains(&id)
    }

    pub(super) fn open(&self) -> usize {
        self.open.len()
    }

    pub(super) const fn last_read(&self) -> LastRead {
        self.last_read
    }
}
