//! Waits for the next grain of an atomic call, as its [`WaitLimit`] decides.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_core::transaction::atomic::WaitLimit;
use gristmill_messages::ClusterIdentity;
use tokio::time::{Instant, sleep, timeout};

use crate::call::atomic::Probe;
use crate::persistence::backend::GrainBackend;
use crate::persistence::driver::pipeline::Pipeline;

/// Its methods return `None` if they have stopped waiting.
pub(super) struct Wait<'a> {
    pub(super) backend: &'a GrainBackend,
    pub(super) pipeline: &'a Pipeline,
    pub(super) is_caller_gone: &'a (dyn Fn() -> bool + Sync),
    pub(super) next: &'a ClusterIdentity,
    pub(super) hop: u32,
    pub(super) limit: WaitLimit,
}

impl Wait<'_> {
    /// Waits up to the current limit. This member's own writes show how slow the backend is.
    pub(super) async fn within_limit<T>(&mut self, answer: &mut BoxFuture<'_, T>) -> Option<T> {
        let writes = &self.backend.storage.monitor().writes;
        while let Some(step) = self.limit.next_step(writes.peak_latency()) {
            let began = Instant::now();
            let successes = writes.successes();
            tokio::select! {
                biased;
                answer = &mut *answer => return Some(answer),
                () = self.sleep_unless_pointless(step) => {}
            }
            if self.is_pointless() {
                break;
            }
            let has_stalled = writes.has_in_flight() && writes.successes() == successes;
            self.limit.waited(began.elapsed().max(step), has_stalled);
        }
        None
    }

    /// Extends that limit for as long as the next grain makes progress.
    pub(super) async fn while_in_progress<T>(&mut self, answer: &mut BoxFuture<'_, T>) -> Option<T> {
        loop {
            let answered = self.within_limit(answer).await;
            if answered.is_some() || self.is_pointless() {
                return answered;
            }
            let began = Instant::now();
            let question = Probe { hop: self.hop, cancels: false };
            let stage = tokio::select! {
                biased;
                answer = &mut *answer => return Some(answer),
                stage = Box::pin(self.backend.probe(self.next, question, self.limit.probe_timeout())) => stage,
            };
            self.limit.waited(began.elapsed(), false);
            if !self.limit.extend(stage) {
                return None;
            }
        }
    }

    /// Asks the next grain to abort the attempt, and waits briefly for its answer.
    pub(super) async fn cancel<T>(&self, answer: &mut BoxFuture<'_, T>) -> Option<T> {
        let cancellation = async {
            let question = Probe { hop: self.hop, cancels: true };
            self.backend.probe(self.next, question, self.limit.probe_timeout()).await;
            pending().await
        };
        tokio::select! {
            biased;
            answer = timeout(self.limit.probe_timeout(), answer) => answer.ok(),
            never = cancellation => never,
        }
    }

    /// Whether nobody needs the answer, or the wait would delay changes in memory for the length of an outage.
    fn is_pointless(&self) -> bool {
        (self.is_caller_gone)() || self.pipeline.serves_from_memory() && self.backend.storage.monitor().is_down()
    }

    /// Checks whenever the task is woken, as it is by a cancellation. A dropped call and an outage are noticed only
    /// after the step. Thousands of grains that polled for them would take the CPU from the grains that they wait for.
    async fn sleep_unless_pointless(&self, step: Duration) {
        let mut timer = pin!(sleep(step));
        poll_fn(|cx| if self.is_pointless() { Poll::Ready(()) } else { timer.as_mut().poll(cx) }).await;
    }
}
