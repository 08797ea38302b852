//! The latest messages of a topic.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::format::{Position, Publication};

/// The number of messages in each queue between a publisher and a reader.
pub const MAX_MESSAGES: usize = if cfg!(test) { 8 } else { 100_000 };
/// Their total size.
pub const MAX_BYTES: usize = 16 * 1024 * 1024;

/// Consecutive messages. At its limits, it drops the oldest.
#[derive(Debug)]
pub(super) struct Buffer {
    end: Position,
    messages: VecDeque<Publication>,
    bytes: usize,
}

/// The number of leading messages that fit into a call. The first always does.
pub fn count_within<'a>(messages: impl IntoIterator<Item = &'a Publication>, max_bytes: usize) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for message in messages {
        bytes += message.size();
        if count > 0 && bytes > max_bytes {
            break;
        }
        count += 1;
    }
    count
}

impl Buffer {
    pub(super) fn new(end: Position, messages: Vec<Publication>) -> Self {
        Self { end, bytes: messages.iter().map(Publication::size).sum(), messages: messages.into() }
    }

    pub(super) fn into_messages(self) -> Vec<Publication> {
        self.messages.into()
    }

    pub(super) const fn end(&self) -> Position {
        self.end
    }

    pub(super) const fn last(&self) -> u64 {
        self.end.number
    }

    /// The number of the last message that is no longer kept.
    pub(super) fn dropped(&self) -> u64 {
        self.last().saturating_sub(self.messages.len() as u64)
    }

    /// The messages that are kept after a number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = &Publication> + Clone {
        let passed = usize::try_from(number.saturating_sub(self.dropped())).unwrap_or(usize::MAX);
        self.messages.range(passed.min(self.messages.len())..)
    }

    pub(super) fn extend(&mut self, messages: Vec<Publication>) {
        self.end.number = self.last().saturating_add(messages.len() as u64);
        self.bytes += messages.iter().map(Publication::size).sum::<usize>();
        self.messages.extend(messages);
        while self.messages.len() > MAX_MESSAGES || self.bytes > MAX_BYTES {
            self.drop_oldest();
        }
    }

    /// Counts messages that may never arrive.
    pub(super) const fn record_loss(&mut self, count: u64) {
        self.end.lost = self.end.lost.saturating_add(count);
    }

    /// Drops the messages up to a number.
    pub(super) fn trim(&mut self, passed: u64) {
        while self.dropped() < passed.min(self.last()) {
            self.drop_oldest();
        }
    }

    /// Frees the memory of a past burst.
    pub(super) fn shrink(&mut self) {
        self.messages.shrink_to(2 * self.messages.len());
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.messages.len() <= MAX_MESSAGES && self.bytes <= MAX_BYTES, "the buffer exceeds its limits");
        let newest = self.messages.back().map(Publication::size);
        assert!(newest.map_or(self.bytes == 0, |newest| newest <= self.bytes), "the size of the buffer is wrong");
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.messages.pop_front() {
            self.bytes -= oldest.size();
        }
    }
}
