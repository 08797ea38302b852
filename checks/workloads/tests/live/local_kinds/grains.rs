//! A local worker, and the grains around it.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use gristmill::pubsub::Topic;
use gristmill::{CallError, RequestError, Turn, View};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const NEWS: Topic<u64> = Topic::durable("news");

/// What a local grain cannot do.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Misuse {
    SendToItself,
    FallBackToItself,
    Schedule,
    Subscribe,
}

#[derive(Default, Clone)]
pub(super) struct Batcher {
    count: u64,
}

#[gristmill::grain(memory, kind = "batcher")]
impl Batcher {
    pub(super) fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    pub(super) fn counts(&self, view: &View<Self>) -> impl Stream<Item = u64> {
        view.changes().map(|batcher| batcher.count)
    }

    pub(super) fn send(&mut self, turn: &Turn<Self>) {
        turn.send(TotalClient::new(turn.cluster(), "all").add(self.count));
        self.count = 0;
    }

    pub(super) async fn call_relay(&mut self, turn: &Turn<Self>, relay: String) -> Result<bool, CallError> {
        RelayClient::new(turn.cluster(), relay).finds_cycle().await
    }

    pub(super) fn misuse(&mut self, turn: &Turn<Self>, misuse: Misuse) {
        let total = TotalClient::new(turn.cluster(), "all");
        match misuse {
            Misuse::SendToItself => _ = turn.send(turn.me().add()),
            Misuse::FallBackToItself => turn.send(total.add(1)).or(turn.me().add()),
            Misuse::Schedule => _ = turn.after(Duration::ZERO).send(total.add(1)),
            Misuse::Subscribe => turn.subscribe(&NEWS),
        }
    }

    #[call(subscriber)]
    fn on_news(&mut self, count: u64) {
        self.count += count;
    }

    #[call(on_deactivate)]
    async fn flush(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        TotalClient::new(turn.cluster(), "all").add(self.count).await
    }
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Total {
    batches: Vec<u64>,
}

#[gristmill::grain]
impl Total {
    pub(super) fn add(&mut self, count: u64) {
        self.batches.push(count);
    }

    pub(super) fn batches(&self) -> Vec<u64> {
        self.batches.clone()
    }
}

/// An ordinary grain that calls the batcher.
#[derive(Default, Clone)]
pub(super) struct Relay {
    last_call_after: Option<Duration>,
}

#[gristmill::grain(memory, kind = "relay")]
impl Relay {
    pub(super) async fn finds_cycle(&mut self, turn: &Turn<Self>) -> Result<bool, CallError> {
        match BatcherClient::new(turn.cluster(), "a").add().await {
            Err(CallError::Failed(RequestError::CallCycle { .. })) => Ok(true),
            other => other.map(|_| false),
        }
    }

    pub(super) fn send(&mut self, turn: &Turn<Self>) {
        turn.send(BatcherClient::new(turn.cluster(), "a").add()).or(TotalClient::new(turn.cluster(), "all").add(0));
    }

    pub(super) fn call_on_deactivate(&mut self, after: Duration) {
        self.last_call_after = Some(after);
    }

    #[call(on_deactivate)]
    async fn stop(&mut self, turn: &Turn<Self>) -> Result<(), CallError> {
        let Some(delay) = self.last_call_after else { return Ok(()) };
        sleep(delay).await;
        BatcherClient::new(turn.cluster(), "a").add().await?;
        BatcherClient::new(turn.cluster(), "new").add().await.map(drop)
    }
}
