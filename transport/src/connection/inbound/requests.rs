//! Inbound calls, and the receiver's side of the flow control window.
//!
//! 1. A request is open from when it is read until it is answered or cancelled. Only the first of these sends a reply.
//! 2. A peer that respects the window never has more requests open than it allows. Excess requests are refused.
//! 3. Once the connection is closing, no more requests are read. The peer receives the id of the last one, and so knows
//!    that later ones did not run.

use crate::connection::by_id::ById;
use crate::frame::LastRead;

#[derive(Default)]
pub(crate) struct Requests {
    open: ById<()>,
    last_read: LastRead,
    /// Set while the reader passes requests to the handler, which may answer them immediately. The disconnect frame
    /// waits until this is cleared.
    pub(crate) is_dispatching: bool,
}

impl Requests {
    /// Opens a request if fewer than `room` are open.
    #[inline]
    pub(crate) fn admit(&mut self, id: u64, is_large: bool, room: usize) -> bool {
        if is_large {
            self.last_read.large = id;
        } else {
            self.last_read.small = id;
        }
        self.is_dispatching = true;

        let is_admitted = self.open.len() < room && !self.is_open(id);
        if is_admitted {
            self.open.insert(id, ());
        }
        is_admitted
    }

    /// Closes a request. Returns whether it was open, in which case it must be answered now.
    #[inline]
    pub(crate) fn end(&mut self, id: u64) -> bool {
        self.open.remove(id).is_some()
    }

    pub(crate) fn end_all(&mut self) {
        self.open = ById::default();
    }

    #[inline]
    pub(crate) fn is_open(&mut self, id: u64) -> bool {
        self.open.get_mut(id).is_some()
    }

    pub(crate) const fn open(&self) -> usize {
        self.open.len()
    }

    pub(crate) const fn last_read(&self) -> LastRead {
        self.last_read
    }
}
