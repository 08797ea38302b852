//! The messages that wait to be sent to live topics.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::topic::live::{MAX_BYTES, MAX_MESSAGES, Publication, count_within};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::work::WorkGuard;
use crate::call::request_error::RequestError;
use crate::runtime::hash::ConcurrentMap;

/// How long the replies of turns wait for a topic. One that takes longer is failing over.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Outbox {
    /// By the name of the topic. Each has a task that empties and finally removes it.
    pub(crate) queues: ConcurrentMap<String, Queue>,
    /// Nothing is sent before this time.
    pub(crate) paused_until: Mutex<Option<Instant>>,
}

#[derive(Default)]
pub(crate) struct Queue {
    messages: VecDeque<Queued>,
    bytes: usize,
    /// The messages that were dropped since the last batch.
    pub(crate) lost: u64,
    /// Set while the topic owes an answer. From then on, no reply waits for it.
    pub(crate) stalls_at: Option<Instant>,
    pub(crate) changed: Arc<Notify>,
}

pub(crate) struct Queued {
    pub(crate) message: Publication,
    pub(crate) deadline: Instant,
    pub(crate) source: Source,
}

pub(crate) enum Source {
    /// It waits for the outcome.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only typed topics have callers"))]
    Caller(oneshot::Sender<Result<(), RequestError>>),
    /// It has ended, so the readers are told of a loss instead.
    Turn {
        _work: WorkGuard,
        /// Dropping it releases the reply.
        reply: Option<oneshot::Sender<()>>,
    },
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.lost == 0
    }

    /// A full queue drops the message of a turn. Those of callers are bounded by the number of callers.
    pub(crate) fn push(&mut self, mut queued: Queued) {
        let is_full = self.messages.len() >= MAX_MESSAGES || self.bytes + queued.message.size() > MAX_BYTES;
        if is_full && queued.is_of_turn() {
            self.lost += 1;
            return;
        }
        if let Source::Turn { reply, .. } = &mut queued.source {
            reply.take_if(|reply| reply.is_closed() || self.stalls_at.is_some_and(|at| at <= Instant::now()));
        }
        self.bytes += queued.message.size();
        self.messages.push_back(queued);
    }

    pub(crate) fn take_batch(&mut self, max_bytes: usize) -> Vec<Queued> {
        let count = count_within(self.messages.iter().map(|queued| &queued.message), max_bytes);
        self.take(count)
    }

    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<Queued> {
        self.take(self.messages.partition_point(|queued| queued.deadline <= now))
    }

    fn take(&mut self, count: usize) -> Vec<Queued> {
        let batch: Vec<_> = self.messages.drain(..count).collect();
        self.bytes -= batch.iter().map(|queued| queued.message.size()).sum::<usize>();
        batch
    }
}

impl Queued {
    pub(crate) const fn is_of_turn(&self) -> bool {
        matches!(self.source, Source::Turn { .. })
    }
}
