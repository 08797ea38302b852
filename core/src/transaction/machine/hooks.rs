//! Keeps a hook from removing a scheduled call that is due.
//!
//! `on_activate` runs before the call that has woken its grain, so it would otherwise replace or cancel that call each
//! time. The call stays under its id instead, and stores the hook's change as its [`Successor`]. A method that cancels
//! or replaces the call thus removes both.
//!
//! The hook's change takes effect once the due call has ended, or was handed to another grain. Until then, operators
//! see only the due call.
//!
//! - The change applies at once if the call is not due, or is a job that has begun. It also does if it replaces a
//!   failing call by one of another method.
//! - If the hook schedules the same method for the same time, or for a time that has passed, the method runs only once.
//! - A series first sends its due runs. A new calendar rule with one time of day then skips a run within 12 hours of
//!   the last one.
//! - `on_deactivate` replaces a call in the same way. Its cancellation applies at once, because the call would activate
//!   the grain again.

use alloc::boxed::Box;

use crate::transaction::batch::hook::{Hook, HookTurn};
use crate::transaction::series::Series;
use crate::transaction::stored::format::{JOB, QUEUE, StoredCall, Successor};
use crate::transaction::stored::subscription::DEFERRED;

impl HookTurn {
    /// The call to keep if the hook replaces `stored` by `new`, or cancels it. `None` if its change applies at once.
    pub(super) fn spare(self, stored: &StoredCall, new: Option<&StoredCall>) -> Option<StoredCall> {
        if !self.is_due(stored) {
            return None;
        }
        let successor = match new {
            // The call would activate the grain again.
            None if self.hook == Hook::Deactivation => return None,
            None => {
                let cancelled = stored.successor.as_deref().filter(|earlier| earlier.call.is_none());
                Successor { since: cancelled.map_or(self.ended, |earlier| earlier.since), call: None }
            }
            // A deploy has replaced a method that may never succeed.
            Some(new) if stored.failures > 0 && stored.method != new.method => return None,
            // An equal call keeps its id, its backoff and its count of crashes.
            Some(new) if self.is_same_run(stored, new) => {
                return stored.is_equal(new).then(|| StoredCall { successor: None, ..stored.clone() });
            }
            Some(new) => Successor { since: self.ended, call: Some(new.clone()) },
        };
        Some(StoredCall { successor: Some(Box::new(successor)), ..stored.clone() })
    }

    fn is_due(self, stored: &StoredCall) -> bool {
        if stored.is_series() {
            // A series that fails cannot evaluate its rule, and would never reach its successor.
            return stored.failures == 0 && next_run(stored).min(stored.next) <= self.ended;
        }
        let is_internal = [JOB, QUEUE, DEFERRED].contains(&&*stored.method);
        !is_internal && (stored.next <= self.ended || stored.failures > 0)
    }

    /// Whether the hook only repeats the run that is due, as it does with a stored deadline.
    fn is_same_run(self, stored: &StoredCall, new: &StoredCall) -> bool {
        // A due time is rounded up.
        let is_immediate = !new.is_series() && new.due <= self.ended + 1;
        stored.method == new.method && (is_immediate || next_run(stored) == next_run(new))
    }
}

fn next_run(call: &StoredCall) -> u64 {
    Series::of(call).map_or(call.due, |series| series.next_run())
}
