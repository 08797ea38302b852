//! Carries out the steps of a stored topic: it calls the subscribers, and passes messages on to streams.

use std::mem::take;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_core::topic::DeliveryStatus::NoLongerReachable;
use gristmill_core::topic::log::{Delivery, Entry, Event, Report, Source, Step};
use gristmill_core::wall_time;
use gristmill_messages::{ActivationId, ClusterIdentity, Payload};
use gristmill_storage::StorageError;
use smol_str::SmolStr;
use tokio::sync::{Notify, oneshot};
use tokio::task::{JoinError, JoinSet};
use tokio::time::sleep;

use crate::call::{Envelope, Origin, ReplyTo};
use crate::grain::GrainContext;
use crate::node::context::ClusterContext;
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::system::topic::handlers::call_handlers;
use crate::system::topic::protocol::json_batch;
use crate::system::topic::untyped::publisher;
use crate::telemetry::losses::MessageLoss;
use crate::telemetry::warn_throttled;

/// The call of the dispatcher to its own activation.
pub(super) const STEP: &str = "step";

/// The longest wait for a step that is due at a time of the wall clock, which may jump.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// What the dispatcher and its grain hand to each other in a [`STEP`].
#[derive(Default)]
pub(super) struct Exchange {
    /// At most one for each delivery in flight.
    pub(super) reports: Vec<Report>,
    pub(super) has_broadcast: bool,
    pub(super) step: Step,
}

/// What the dispatcher shares with its grain.
#[derive(Default)]
pub(super) struct Shared {
    /// A turn locks it while it holds the lock of the grain's driver, so never take the two in the opposite order.
    pub(super) exchange: Mutex<Exchange>,
    /// Asks for a step.
    pub(super) changed: Notify,
}

/// The result of a task that a step has started.
enum Completed {
    Delivery(Report),
    Broadcast,
}

/// A task of the topic's grain. Its deliveries end with it.
pub(super) struct Dispatcher {
    cluster: ClusterContext,
    topic: Arc<ClusterIdentity>,
    activation: ActivationId,
    shared: Arc<Shared>,
}

impl Dispatcher {
    pub(super) fn new(context: &GrainContext, shared: Arc<Shared>) -> Self {
        Self {
            cluster: context.cluster().clone(),
            topic: Arc::clone(&context.identity),
            activation: context.activation(),
            shared,
        }
    }

    /// Returns when the topic is idle or its activation is ending.
    pub(super) async fn run(self) {
        let mut tasks = JoinSet::new();
        let mut next = None;
        loop {
            // Without the report of a failed task, its subscriber would get nothing more from this activation.
            if self.wait_for_work(&mut tasks, next).await.is_err() || self.step().await.is_none() {
                self.cluster.deactivate(self.activation);
                return;
            }

            let step = take(&mut lock(&self.shared.exchange).step);
            for event in step.events {
                self.report(event);
            }
            if step.is_idle {
                return;
            }

            next = step.next;
            for delivery in step.deliveries {
                let cluster = self.cluster.clone();
                let topic = Arc::clone(&self.topic);
                tasks.spawn(async move { Completed::Delivery(deliver(&cluster, &topic, &delivery).await) });
            }
            if !step.broadcast.is_empty() {
                tasks.spawn(broadcast(self.cluster.clone(), streams_of(&self.topic), step.broadcast));
            }
        }
    }

    /// Waits until the grain asks for a step, the time `next` has come, or a task ends. Then passes the results of all
    /// finished tasks to the grain.
    async fn wait_for_work(&self, tasks: &mut JoinSet<Completed>, next: Option<u64>) -> Result<(), JoinError> {
        let delay = Duration::from_millis(next.unwrap_or_default().saturating_sub(wall_clock())).min(MAX_SLEEP);
        tokio::select! {
            biased;
            () = self.shared.changed.notified() => {}
            () = sleep(delay), if next.is_some() => {}
            Some(ended) = tasks.join_next() => self.record(ended?),
        }
        while let Some(ended) = tasks.try_join_next() {
            self.record(ended?);
        }
        Ok(())
    }

    fn record(&self, completed: Completed) {
        let mut exchange = lock(&self.shared.exchange);
        match completed {
            Completed::Delivery(report) => exchange.reports.push(report),
            Completed::Broadcast => exchange.has_broadcast = true,
        }
    }

    /// Runs a step as a turn. Its reply follows the commits of all earlier turns, so no message leaves before it is
    /// stored.
    async fn step(&self) -> Option<()> {
        let (caller, answer) = oneshot::channel();
        let call = Envelope {
            message: SmolStr::new_static(STEP),
            data: Payload::default(),
            origin: Origin::default(),
            reply: ReplyTo::local(caller),
        };
        self.cluster.activation_handle(self.activation)?.deliver_late(call).ok()?;
        answer.await.ok()?.ok().map(drop)
    }

    fn report(&self, event: Event) {
        let node = self.cluster.original_node();
        let topic = &self.topic.identity;
        match event {
            Event::Retried { grain, error, backoff, backlog } => {
                node.telemetry.metrics.failed_stored_calls.add_one();
                warn_throttled!(
                    node,
                    topic,
                    %grain,
                    error,
                    backoff_ms = wall_time::millis(backoff),
                    backlog,
                    "a message of a topic will be delivered again"
                );
            }
            Event::Blocked { grain, backlog } => {
                warn_throttled!(node, topic, %grain, backlog, "messages of a topic are waiting for a subscriber");
            }
            Event::Missed { grain, error, count } => {
                node.telemetry.report_lost_messages(
                    MessageLoss::Subscriber { topic, subscriber: &grain },
                    count,
                    &error,
                );
            }
        }
    }
}

/// The untyped topic that passes the messages of a stored one on to streams while the cluster has older members.
fn streams_of(topic: &ClusterIdentity) -> String {
    format!("gristmill/{}", topic.identity)
}

async fn deliver(cluster: &ClusterContext, topic: &ClusterIdentity, delivery: &Delivery) -> Report {
    let rows = match (&delivery.source, cluster.storage()) {
        (Source::Cached(_), _) => Ok(Vec::new()),
        (Source::Stored { keys, limit, .. }, Some(storage)) => storage.first_rows(keys.clone(), *limit).await,
        (Source::Stored { .. }, None) => Err(StorageError::NoStorage),
    };
    let calls = match rows.and_then(|rows| delivery.calls(topic, rows).map_err(StorageError::Malformed)) {
        Ok(calls) => calls,
        Err(error) => return delivery.unread(error.to_string()),
    };

    delivery.report(&calls, call_handlers(cluster, &delivery.subscription.grain, &calls).await)
}

/// Has no report, because streams receive a message at most once.
async fn broadcast(cluster: ClusterContext, topic: String, entries: Vec<Arc<Entry>>) -> Completed {
    let batch = json_batch(entries.iter().map(|entry| &entry.message));
    let error = match publisher::publish(&cluster, topic.clone(), batch).await {
        Ok(receipt) => match receipt.failed.iter().find(|(_, status)| *status != NoLongerReachable) {
            Some(failure) => format!("{failure:?}"),
            None => return Completed::Broadcast,
        },
        Err(error) => error.to_string(),
    };
    warn_throttled!(cluster.original_node(), topic, error, "a stream may have missed messages of a topic");
    Completed::Broadcast
}
