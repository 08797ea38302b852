//! Detects that the budget keeps deactivating the same grains. A scan, which loads each grain once, is no thrashing.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::time::Timestamp;

const WINDOW: Duration = Duration::from_secs(60);

/// The first grains of a window are its sample.
const SAMPLE_SIZE: usize = 1_000;

/// It is thrashing if the grains of the sample are deactivated again this often in their window.
const MIN_REPEATS: usize = 200;

/// Counts how often the budget deactivates the grains of a sample again.
#[derive(Debug, Default)]
pub struct Thrashing {
    window_end: Option<Timestamp>,
    sample: BTreeSet<u64>,
    repeats: usize,
    detected_at: Option<Timestamp>,
}

impl Thrashing {
    /// Records that the budget has deactivated the grain with this hash.
    pub fn deactivated(&mut self, now: Timestamp, grain: u64) {
        if self.window_end.is_none_or(|end| end <= now) {
            *self = Self { window_end: Some(now + WINDOW), detected_at: self.detected_at, ..Self::default() };
        }
        if self.sample.contains(&grain) {
            self.repeats += 1;
            if self.repeats >= MIN_REPEATS {
                self.detected_at = Some(now);
            }
        } else if self.sample.len() < SAMPLE_SIZE {
            self.sample.insert(grain);
        }
    }

    /// Whether it was detected recently. That spans the time which the next window needs to detect it again.
    #[must_use]
    pub fn is_detected(&self, now: Timestamp) -> bool {
        self.detected_at.is_some_and(|at| now.since(at) < 2 * WINDOW)
    }
}
