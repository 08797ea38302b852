//! The calls of the peer, and the other half of the window.
//!
//! 1. A request is open from when it is read until it is answered or cancelled. Only the first sends an answer.
//! 2. A peer that keeps to its window never has more open. One more is refused.
//! 3. Once the connection closes, no request is read any more. The peer is told which was the last, and so knows that
//!    later ones did not run.

use super::by_id::ById;
use crate::frame::LastRead;

#[derive(Default)]
pub(super) struct Requests {
    open: ById<()>,
    last_read: LastRead,
    /// The reader hands requests to the handler, which may answer them at once. The last frame waits for that.
    pub(super) is_dispatching: bool,
}

impl Requests {
    /// Opens a request if fewer than `room` are open.
    #[inline]
    pub(super) fn admit(&mut self, id: u64, is_long: bool, room: usize) -> bool {
        *if is_long { &mut self.last_read.long } else { &mut self.last_read.short } = id;
        self.is_dispatching = true;
        let is_admitted = self.open.len() < room && !self.is_open(id);
        if is_admitted {
            self.open.insert(id, ());
        }
        is_admitted
    }

    /// Returns whether it was open, and so has to be answered now.
    #[inline]
    pub(super) fn end(&mut self, id: u64) -> bool {
        self.open.remove(id).is_some()
    }

    pub(super) fn end_all(&mut self) {
        self.open = ById::default();
    }

    #[inline]
    pub(super) fn is_open(&mut self, id: u64) -> bool {
        self.open.get_mut(id).is_some()
    }

    pub(super) const fn open(&self) -> usize {
        self.open.len()
    }

    pub(super) const fn last_read(&self) -> LastRead {
        self.last_read
    }
}
