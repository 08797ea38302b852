//! Messages whose grain has ended before it handled them. They wait here for its next activation, in their order.
//!
//! A call comes here only behind a one-way message: otherwise it is refused, and its caller sends it again.

use std::collections::{HashMap, VecDeque};
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::call::{Envelope, ReplyTo};
use crate::runtime::sync::lock;

/// The waiting messages of a node, by grain.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Grains with waiting messages. Nearly always none, and then nothing is locked.
    grains: AtomicUsize,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    of: HashMap<Arc<ClusterIdentity>, Queue>,
    messages: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Queue {
    /// An activation had taken them in: they are older than all others.
    returned: Vec<Late>,
    refused: Vec<Late>,
    /// One-way messages for which there was no room.
    lost: usize,
    /// Whether a task delivers them.
    is_served: bool,
}

/// A message, and since when it waits.
pub(crate) type Late = (Instant, Envelope);

impl Backlog {
    /// Messages that may wait on one node. Further ones are lost.
    pub(crate) const MESSAGES: usize = 100_000;

    /// Their bytes, unless a single one has more.
    pub(crate) const BYTES: usize = 64 * 1024 * 1024;

    /// Whether messages of the grain wait. Later ones then have to wait behind them.
    #[inline]
    pub(crate) fn has(&self, grain: &ClusterIdentity) -> bool {
        self.grains.load(Ordering::Acquire) > 0 && lock(&self.queues).of.contains_key(grain)
    }

    /// Whether nothing waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.grains.load(Ordering::Acquire) == 0
    }

    /// Adds a message that the grain has refused, or that comes behind such a one.
    pub(crate) fn add(&self, grain: &Arc<ClusterIdentity>, message: Envelope) {
        self.insert(grain, [message], |queue| &mut queue.refused);
    }

    /// Adds messages that an activation had taken in.
    pub(crate) fn give_back(&self, grain: &Arc<ClusterIdentity>, messages: impl IntoIterator<Item = Envelope>) {
        self.insert(grain, messages, |queue| &mut queue.returned);
    }

    fn insert(
        &self,
        grain: &Arc<ClusterIdentity>,
        messages: impl IntoIterator<Item = Envelope>,
        place: fn(&mut Queue) -> &mut Vec<Late>,
    ) {
        let mut messages = messages.into_iter().peekable();
        if messages.peek().is_none() {
            return;
        }
        let (mut queues, now) = (lock(&self.queues), Instant::now());
        let Queues { of, messages: count, bytes } = &mut *queues;
        let queue = of.entry(Arc::clone(grain)).or_default();
        for mut message in messages {
            if *count >= Self::MESSAGES || *bytes >= Self::BYTES {
                queue.lost += usize::from(message.is_one_way());
                continue;
            }
            *count += 1;
            *bytes += message.data.len();
            // One that comes back again and again is given up in time.
            let since = message.reply.late_since().unwrap_or(now);
            if message.is_one_way() {
                message.reply = ReplyTo::late(since);
            }
            place(queue).push((since, message));
        }
        self.grains.store(of.len(), Ordering::Release);
    }

    /// Whether the grain has messages that no task delivers yet. The caller has to start one.
    pub(crate) fn needs_service(&self, grain: &ClusterIdentity) -> bool {
        let mut queues = lock(&self.queues);
        queues.of.get_mut(grain).is_some_and(|queue| !std::mem::replace(&mut queue.is_served, true))
    }

    /// Brings `messages` up to date, which were taken before and not delivered. Returns how many there was no room for.
    ///
    /// If nothing is left, the wait is over: the next message goes straight to the grain.
    pub(crate) fn take(&self, grain: &ClusterIdentity, messages: &mut VecDeque<Late>) -> usize {
        let mut queues = lock(&self.queues);
        let Queues { of, messages: count, bytes } = &mut *queues;
        let Some(queue) = of.get_mut(grain) else { return 0 };
        let (returned, refused, lost) = (take(&mut queue.returned), take(&mut queue.refused), take(&mut queue.lost));
        for (_, message) in returned.iter().chain(&refused) {
            *count -= 1;
            *bytes -= message.data.len();
        }
        returned.into_iter().rev().for_each(|late| messages.push_front(late));
        messages.extend(refused);
        if messages.is_empty() && lost == 0 {
            of.remove(grain);
            self.grains.store(of.len(), Ordering::Release);
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use gristmill_messages::Payload;

    use super::*;
    use crate::call::Origin;

    fn message(name: &str, bytes: usize) -> Envelope {
        let (data, origin) = (Payload::from(vec![0; bytes]), Origin::default());
        Envelope { message: name.into(), data, origin, reply: ReplyTo::default() }
    }

    fn names(messages: &VecDeque<Late>) -> Vec<&str> {
        messages.iter().map(|(_, message)| &*message.message).collect()
    }

    #[test]
    fn what_was_taken_in_comes_first() {
        let (backlog, grain) = (Backlog::default(), Arc::new(ClusterIdentity::new("account", "alice")));
        backlog.add(&grain, message("c", 1));
        backlog.give_back(&grain, [message("a", 1), message("b", 1)]);
        assert!(backlog.has(&grain) && backlog.needs_service(&grain) && !backlog.needs_service(&grain));
        let mut taken = VecDeque::new();
        assert_eq!(backlog.take(&grain, &mut taken), 0);
        assert_eq!(names(&taken), ["a", "b", "c"]);

        taken.pop_front();
        backlog.add(&grain, message("d", 1));
        backlog.give_back(&grain, [message("a", 1)]);
        backlog.take(&grain, &mut taken);
        assert_eq!(names(&taken), ["a", "b", "c", "d"]);

        taken.clear();
        assert!(backlog.has(&grain), "they may come back");
        backlog.take(&grain, &mut taken);
        assert!(!backlog.has(&grain) && backlog.is_empty());
    }

    #[test]
    fn number_and_bytes_are_bounded() {
        for (bytes, fit) in [(0, Backlog::MESSAGES), (Backlog::BYTES / 4, 4)] {
            let (backlog, grain) = (Backlog::default(), Arc::new(ClusterIdentity::new("account", "alice")));
            let mut taken = VecDeque::new();
            for _ in 0..2 {
                (0..fit + 3).for_each(|_| backlog.add(&grain, message("a", bytes)));
                assert_eq!((backlog.take(&grain, &mut taken), taken.len()), (3, fit));
                taken.clear();
            }
        }
    }
}
