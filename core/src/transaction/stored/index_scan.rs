//! Reads through the optional secondary indexes of a storage backend.

use core::ops::Range;
use core::time::Duration;

use crate::wall_time;

/// A read of rows through a secondary index, which a storage backend may lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexScan {
    /// The answers of a slot by age, oldest first. The backend may round all times down to a multiple of
    /// [`TIME_STEP`](Self::TIME_STEP), and cut each value off after its first field, the time.
    Answers {
        /// The slot.
        slot: u8,
        /// The times of the answers.
        times: Range<u64>,
        /// The maximum number of rows.
        limit: usize,
    },
    /// The keys in the inboxes of a slot whose last 8 bytes are above a sequence number, in any order and without their
    /// values. The key of a call that was rewritten ends with a much higher number than its own.
    Inbox {
        /// The slot.
        slot: u8,
        /// The sequence number.
        after: u64,
        /// The maximum number of rows.
        limit: usize,
    },
}

impl IndexScan {
    /// The resolution of the times of [`Answers`](Self::Answers).
    pub const TIME_STEP: Duration = Duration::from_millis(1 << 14);

    /// Rounds a time down to a multiple of [`TIME_STEP`](Self::TIME_STEP).
    #[must_use]
    pub const fn round_down(time: u64) -> u64 {
        time - time % wall_time::millis(Self::TIME_STEP)
    }
}
