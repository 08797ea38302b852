//! The calls of this side, and its half of the window.
//!
//! 1. A call takes a place in the window when it is queued. Without a free one it waits.
//! 2. The peer's answer gives the place back. The peer answers each call exactly once.
//! 3. A call that expires or is given up keeps its place until the peer has answered its cancellation. So cancellations
//!    are bounded, too.
//! 4. A long call that is taken back before its last part gives its place back at once: the peer never learns of it.

use tokio::time::Instant;

use super::by_id::ById;
use super::caller::Caller;

#[derive(Default)]
pub(super) struct Calls {
    last_id: u64,
    /// Those whose caller waits.
    waiting: ById<Call>,
    /// Places of the window that are taken.
    unanswered: usize,
}

pub(super) struct Call {
    pub(super) deadline: Instant,
    pub(super) caller: Caller,
    pub(super) is_long: bool,
    /// The batch that carries it, or its last part; none until then.
    pub(super) batch: Option<u64>,
}

impl Calls {
    pub(super) const fn has_room(&self, window: usize) -> bool {
        self.unanswered < window
    }

    pub(super) const fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns its id.
    #[inline]
    pub(super) fn begin(&mut self, call: Call) -> u64 {
        self.last_id += 1;
        self.unanswered += 1;
        self.waiting.insert(self.last_id, call);
        self.last_id
    }

    /// The last part of a long call is in this batch.
    pub(super) fn sent(&mut self, id: u64, batch: u64) {
        if let Some(call) = self.waiting.get_mut(id) {
            call.batch = Some(batch);
        }
    }

    /// Gives the place of a call back. Returns its caller, if that still waits.
    #[inline]
    pub(super) fn end(&mut self, id: u64) -> Option<Caller> {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.give_up(id)
    }

    /// Takes the caller out. The call keeps its place.
    #[inline]
    pub(super) fn give_up(&mut self, id: u64) -> Option<Caller> {
        self.waiting.remove(id).map(|call| call.caller)
    }

    /// As [`give_up`](Self::give_up), for all of which this holds.
    pub(super) fn give_up_if(&mut self, holds: impl Fn(u64, &Call) -> bool) -> Vec<(u64, Caller)> {
        self.waiting.remove_if(holds).into_iter().map(|(id, call)| (id, call.caller)).collect()
    }
}
