//! Outbound calls, and the sender's side of the flow control window.
//!
//! 1. A call takes a slot in the window when it is queued. If none is free, it waits.
//! 2. The peer's reply releases the slot. The peer answers each call exactly once.
//! 3. A call that expires or is dropped keeps its slot until the peer has answered the cancellation. This bounds
//!    cancellations, too.
//! 4. A large call that is withdrawn before its last part releases its slot immediately: the peer never handles it.

use tokio::time::Instant;

use super::caller::Caller;
use crate::connection::by_id::ById;

#[derive(Default)]
pub(crate) struct Calls {
    last_id: u64,
    /// Calls whose caller is still waiting.
    waiting: ById<Call>,
    /// The number of occupied slots in the window.
    unanswered: usize,
}

pub(crate) struct Call {
    pub(crate) deadline: Instant,
    pub(crate) caller: Caller,
    pub(crate) is_large: bool,
    /// The number of the batch that contains the call or its last part, once that is known.
    pub(crate) batch: Option<u64>,
}

impl Calls {
    pub(crate) const fn has_room(&self, window: usize) -> bool {
        self.unanswered < window
    }

    pub(crate) const fn has_unanswered(&self) -> bool {
        self.unanswered > 0
    }

    pub(crate) const fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Registers a call and returns its id.
    #[inline]
    pub(crate) fn begin(&mut self, call: Call) -> u64 {
        self.last_id += 1;
        self.unanswered += 1;
        self.waiting.insert(self.last_id, call);
        self.last_id
    }

    /// Records the batch that contains the last part of a large call.
    pub(crate) fn sent(&mut self, id: u64, batch: u64) {
        if let Some(call) = self.waiting.get_mut(id) {
            call.batch = Some(batch);
        }
    }

    /// Releases the slot of a call. Returns its caller, if it is still waiting.
    #[inline]
    pub(crate) fn end(&mut self, id: u64) -> Option<Caller> {
        self.unanswered = self.unanswered.saturating_sub(1);
        self.abandon(id)
    }

    /// Removes the caller. The call keeps its slot.
    #[inline]
    pub(crate) fn abandon(&mut self, id: u64) -> Option<Caller> {
        self.waiting.remove(id).map(|call| call.caller)
    }

    /// Like [`abandon`](Self::abandon), for every call that matches the predicate.
    pub(crate) fn abandon_if(&mut self, predicate: impl Fn(u64, &Call) -> bool) -> Vec<(u64, Caller)> {
        self.waiting.remove_if(predicate).into_iter().map(|(id, call)| (id, call.caller)).collect()
    }
}
