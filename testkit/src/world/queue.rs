use std::collections::BTreeMap;
use std::time::Duration;

/// Items in the order of their due times. Those with equal times keep the order in which they were added.
#[derive(Debug)]
pub(super) struct Queue<T> {
    items: BTreeMap<(Duration, u64), T>,
    added: u64,
    /// Cached, because the engine asks for it several times per simulated millisecond.
    next_due: Duration,
}

impl<T> Queue<T> {
    pub(super) const fn new() -> Self {
        Self { items: BTreeMap::new(), added: 0, next_due: Duration::MAX }
    }

    pub(super) fn push(&mut self, due: Duration, item: T) {
        self.added += 1;
        self.items.insert((due, self.added), item);
        self.next_due = self.next_due.min(due);
    }

    /// `Duration::MAX` if the queue is empty.
    pub(super) const fn next_due(&self) -> Duration {
        self.next_due
    }

    pub(super) fn pop_due(&mut self, now: Duration) -> Option<T> {
        if now < self.next_due {
            return None;
        }
        let (_, item) = self.items.pop_first()?;
        self.update_next_due();
        Some(item)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.values()
    }

    /// Removes and returns the matching items.
    pub(super) fn extract(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        self.extract_before(Duration::MAX, matches)
    }

    /// The same for those that are due by this time.
    pub(super) fn extract_before(&mut self, time: Duration, matches: impl Fn(&T) -> bool) -> Vec<T> {
        let extracted = self.items.extract_if(.., |(due, _), item| *due <= time && matches(item));
        let extracted = extracted.map(|(_, item)| item).collect();
        self.update_next_due();
        extracted
    }

    fn update_next_due(&mut self) {
        self.next_due = self.items.first_key_value().map_or(Duration::MAX, |((due, _), _)| *due);
    }
}
