//! Callers come before a backlog: durable work runs in time slices, between which the waiting callers are served.

use core::time::Duration;

use crate::wall_time;

/// The length of a slice. It lets short turns share a commit.
const SLICE: Duration = Duration::from_millis(10);

/// The time for which a grain has run durable work without serving its callers.
#[derive(Debug, Default)]
pub struct TimeSlice {
    began: Option<u64>,
}

impl TimeSlice {
    /// Whether another turn may begin. The first one of a slice always may, so callers cannot starve a backlog.
    pub fn admits(&mut self, now: u64) -> bool {
        now.abs_diff(*self.began.get_or_insert(now)) < wall_time::millis(SLICE)
    }

    /// Ends the slice. The next turn begins another.
    pub const fn end(&mut self) {
        self.began = None;
    }
}
