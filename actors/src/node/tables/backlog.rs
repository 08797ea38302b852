//! Messages whose activation ended before handling them. They wait here, in order, for the next activation.
//!
//! A call is added only behind a one-way message. Otherwise it is refused, and its caller retries.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use crate::call::{Envelope, ReplyTo};
use crate::runtime::hash::HashMap;
use crate::runtime::sync::lock;

/// The waiting messages of a node, by grain.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The number of grains with waiting messages. It is nearly always zero, which lets readers skip the lock.
    grains: AtomicUsize,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    by_grain: HashMap<Arc<ClusterIdentity>, Queue>,
    messages: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Queue {
    /// Messages that an activation had accepted. They are older than all others.
    returned: Vec<BacklogEntry>,
    refused: Vec<BacklogEntry>,
    /// The number of one-way messages dropped because the backlog was full.
    lost: usize,
    /// Whether a task is delivering this queue.
    has_task: bool,
}

/// A message and the time at which it began to wait.
pub(crate) type BacklogEntry = (Instant, Envelope);

impl Backlog {
    /// The maximum number of waiting messages on a node. Further messages are dropped.
    pub(crate) const MESSAGES: usize = 100_000;

    /// The maximum total size of the waiting messages. The last message admitted may exceed it.
    pub(crate) const BYTES: usize = 64 * 1024 * 1024;

    /// Whether the grain has waiting messages. If so, later messages must queue behind them.
    #[inline]
    pub(crate) fn has(&self, grain: &ClusterIdentity) -> bool {
        self.grains.load(Ordering::Acquire) > 0 && self.has_queue(grain)
    }

    #[cold]
    fn has_queue(&self, grain: &ClusterIdentity) -> bool {
        lock(&self.queues).by_grain.contains_key(grain)
    }

    /// Whether no grain has waiting messages.
    pub(crate) fn is_empty(&self) -> bool {
        self.grains.load(Ordering::Acquire) == 0
    }

    /// Adds a message that the activation refused, or that must queue behind such a message.
    pub(crate) fn add(&self, grain: &Arc<ClusterIdentity>, message: Envelope) {
        self.insert(grain, [message], |queue| &mut queue.refused);
    }

    /// Adds messages that an activation had accepted but not handled.
    pub(crate) fn give_back(&self, grain: &Arc<ClusterIdentity>, messages: impl IntoIterator<Item = Envelope>) {
        self.insert(grain, messages, |queue| &mut queue.returned);
    }

    fn insert(
        &self,
        grain: &Arc<ClusterIdentity>,
        messages: impl IntoIterator<Item = Envelope>,
        select_list: fn(&mut Queue) -> &mut Vec<BacklogEntry>,
    ) {
        let mut messages = messages.into_iter().peekable();
        if messages.peek().is_none() {
            return;
        }

        let mut queues = lock(&self.queues);
        let now = Instant::now();
        let Queues { by_grain, messages: count, bytes } = &mut *queues;
        let queue = by_grain.entry(Arc::clone(grain)).or_default();
        for mut message in messages {
            if *count >= Self::MESSAGES || *bytes >= Self::BYTES {
                queue.lost += usize::from(message.is_one_way() && !message.is_hint());
                continue;
            }
            *count += 1;
            *bytes += message.data.len();
            // Keep the original time, so that a message that is returned repeatedly still expires.
            let since = message.reply.late_since().unwrap_or(now);
            if message.is_one_way() {
                message.reply = ReplyTo::late(since);
            }
            select_list(queue).push((since, message));
        }
        self.grains.store(by_grain.len(), Ordering::Release);
    }

    /// Returns true if the grain has messages but no delivery task. The caller must then start one.
    pub(crate) fn claim_delivery(&self, grain: &ClusterIdentity) -> bool {
        let mut queues = lock(&self.queues);
        queues.by_grain.get_mut(grain).is_some_and(|queue| !std::mem::replace(&mut queue.has_task, true))
    }

    /// Merges new messages into `messages`, the undelivered rest of earlier takes. Returns the number of messages that
    /// were dropped because the backlog was full.
    ///
    /// If no messages remain, the queue is removed, and the next message goes directly to the grain.
    pub(crate) fn take(&self, grain: &ClusterIdentity, messages: &mut VecDeque<BacklogEntry>) -> usize {
        let mut queues = lock(&self.queues);
        let Queues { by_grain, messages: count, bytes } = &mut *queues;
        let Some(queue) = by_grain.get_mut(grain) else { return 0 };
        let returned = take(&mut queue.returned);
        let refused = take(&mut queue.refused);
        let lost = take(&mut queue.lost);
        for (_, message) in returned.iter().chain(&refused) {
            *count -= 1;
            *bytes -= message.data.len();
        }

        for late in returned.into_iter().rev() {
            messages.push_front(late);
        }
        messages.extend(refused);
        if messages.is_empty() && lost == 0 {
            by_grain.remove(grain);
            self.grains.store(by_grain.len(), Ordering::Release);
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
        let data = Payload::from(vec![0; bytes]);
        let origin = Origin::default();
        Envelope { message: name.into(), data, origin, reply: ReplyTo::default() }
    }

    fn names(messages: &VecDeque<BacklogEntry>) -> Vec<&str> {
        messages.iter().map(|(_, message)| &*message.message).collect()
    }

    #[test]
    fn returned_messages_precede_refused_ones() {
        let backlog = Backlog::default();
        let grain = Arc::new(ClusterIdentity::new("account", "alice"));
        backlog.add(&grain, message("c", 1));
        backlog.give_back(&grain, [message("a", 1), message("b", 1)]);
        assert!(backlog.has(&grain) && backlog.claim_delivery(&grain) && !backlog.claim_delivery(&grain));
        let mut taken = VecDeque::new();
        assert_eq!(backlog.take(&grain, &mut taken), 0);
        assert_eq!(names(&taken), ["a", "b", "c"]);

        taken.pop_front();
        backlog.add(&grain, message("d", 1));
        backlog.give_back(&grain, [message("a", 1)]);
        backlog.take(&grain, &mut taken);
        assert_eq!(names(&taken), ["a", "b", "c", "d"]);

        taken.clear();
        assert!(backlog.has(&grain), "delivered messages may be returned");
        backlog.take(&grain, &mut taken);
        assert!(!backlog.has(&grain) && backlog.is_empty());
    }

    #[test]
    fn message_count_and_size_are_bounded() {
        for (bytes, fit) in [(0, Backlog::MESSAGES), (Backlog::BYTES / 4, 4)] {
            let backlog = Backlog::default();
            let grain = Arc::new(ClusterIdentity::new("account", "alice"));
            let mut taken = VecDeque::new();
            for _ in 0..2 {
                (0..fit + 3).for_each(|_| backlog.add(&grain, message("a", bytes)));
                assert_eq!((backlog.take(&grain, &mut taken), taken.len()), (3, fit));
                taken.clear();
            }
        }
    }
}
