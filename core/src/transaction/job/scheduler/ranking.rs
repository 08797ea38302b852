//! Which queue gets the next permit.
//!
//! The highest priority wins. Among equals, the scarce resource is shared. While under half of the grain's permits are
//! held, that is its rate, so the queues take turns. Otherwise the queue with the fewest permits wins, and then the one
//! that has held them for the least time.
//!
//! Source: start-time fair queueing (Goyal, Vin and Cheng, 1996), with the time of a step as its cost.

use alloc::collections::BTreeSet;
use core::cmp::Reverse;

use super::limit::{Meter, Micros};
use crate::transaction::job::backlog::QueueId;

/// The queues whose own limits allow a step, now or at a known time.
#[derive(Debug, Default)]
pub(super) struct Ranking {
    round_robin: BTreeSet<Rank>,
    by_usage: BTreeSet<Rank>,
    /// Those whose first step needs no further permit, in round-robin order.
    sharing: BTreeSet<Rank>,
    delayed: BTreeSet<(Micros, QueueId)>,
}

/// The lowest wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) priority: Reverse<i32>,
    pub(super) permits: usize,
    pub(super) used: Micros,
    pub(super) last_grant: u64,
    pub(super) queue: QueueId,
}

/// Where a queue is in the [`Ranking`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    None,
    Delayed(Micros, QueueId),
    Ready { rank: Rank, shares_permit: bool },
}

impl Ranking {
    /// Moves a queue.
    pub(super) fn set(&mut self, place: &mut Place, next: Place) {
        match core::mem::replace(place, next) {
            previous if previous == next => return,
            Place::None => {}
            Place::Delayed(time, queue) => _ = self.delayed.remove(&(time, queue)),
            Place::Ready { rank, .. } => {
                self.by_usage.remove(&rank);
                self.round_robin.remove(&rank.round_robin());
                self.sharing.remove(&rank.round_robin());
            }
        }
        match next {
            Place::None => {}
            Place::Delayed(time, queue) => _ = self.delayed.insert((time, queue)),
            Place::Ready { rank, shares_permit } => {
                self.by_usage.insert(rank);
                self.round_robin.insert(rank.round_robin());
                self.sharing.extend(shares_permit.then(|| rank.round_robin()));
            }
        }
    }

    /// The queue that is next as far as the concurrency of the grain is concerned.
    pub(super) fn winner(&self, grain: &Meter) -> Option<QueueId> {
        let order = match (grain.is_full(), grain.is_half_full()) {
            (true, _) => &self.sharing,
            (false, true) => &self.by_usage,
            (false, false) => &self.round_robin,
        };
        order.first().map(|rank| rank.queue)
    }

    /// Whether a step waits only for the limits of the grain.
    pub(super) fn has_ready(&self) -> bool {
        !self.round_robin.is_empty()
    }

    /// The delayed queue whose time comes first.
    pub(super) fn first_delayed(&self) -> Option<(Micros, QueueId)> {
        self.delayed.first().copied()
    }
}

impl Rank {
    const fn round_robin(self) -> Self {
        Self { permits: 0, used: 0, ..self }
    }
}
