//! Calls grains whose reminders are due.
//!
//! Each member with a storage backend leases due reminders from it and calls their grains, wherever they run. It has 30
//! s to mark a reminder as done. After that, the next member that polls leases it again.

mod unknown;

use std::mem::replace;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_messages::{ClusterIdentity, logging};
use gristmill_storage::internal::version;
use gristmill_storage::{Reminder, StorageError};
use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use self::unknown::{UnknownReminders, is_unknown};
use crate::call::Reply;
use crate::call::request_error::RequestError;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::node::{AdmissionPermit, Node, Work};
use crate::request::GrainRef;
use crate::runtime::clock::{milliseconds, since_1970};
use crate::runtime::environment::random_range;
use crate::runtime::ractor_features::local_message;
use crate::runtime::sync::lock;
use crate::runtime::tasks::{TaskPanic, supervised};
use crate::telemetry::event::ClusterEvent;
use crate::telemetry::unhandled::ErrorSource;
use crate::telemetry::warn_throttled;

/// How often a member polls for due reminders.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The poll interval while more reminders are due than fit in one batch.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The number of reminders that are leased at once.
const LEASE_BATCH: usize = 500;

/// The maximum number of calls in flight. It bounds their memory.
const MAX_CALLS: usize = 2_000;

/// No further batch is leased while this many reminders wait for a permit, so that they end within their lease.
const MAX_WAITING: usize = 100;

/// The timeout of a call, and the time after which a failed one is retried.
const LEASE_DURATION: Duration = Duration::from_secs(30);

/// How long the backend may be unresponsive before a warning, and how long a shutdown waits for calls in flight.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// Calls grains whose reminders are due.
pub(crate) struct ReminderActor;

pub(crate) enum ReminderMessage {
    /// Poll for due reminders.
    Poll,
    /// These reminders are due, and leased to this member.
    Leased(Result<Vec<(ClusterIdentity, Reminder)>, StorageError>),
    /// Sent before a graceful stop: wait for the calls in flight.
    Finish,
    Panicked(TaskPanic),
}

local_message!(ReminderMessage);

pub(crate) struct ReminderState {
    cluster: ClusterContext,
    storage: Store,
    calls: JoinSet<()>,
    /// The reminders whose kind has no host. They have their own limit, so that they delay no others.
    unhosted: JoinSet<()>,
    unknown: Arc<Mutex<UnknownReminders>>,
    /// Ends the waits for permits.
    finishing: CancellationToken,
    /// Whether the last poll failed.
    is_failing: bool,
    is_graceful: bool,
}

/// The time for which no other member calls a reminder.
struct Lease {
    began: Instant,
    finishing: CancellationToken,
}

#[async_trait]
impl Actor for ReminderActor {
    type Msg = ReminderMessage;
    type State = ReminderState;
    type Arguments = (Arc<Node>, Store);

    async fn pre_start(
        &self,
        myself: ActorRef<ReminderMessage>,
        (node, storage): Self::Arguments,
    ) -> Result<ReminderState, ActorProcessingErr> {
        myself.cast(ReminderMessage::Poll)?;
        let cluster = ClusterContext::new(node);
        let calls = JoinSet::new();
        Ok(ReminderState {
            cluster,
            storage,
            calls,
            unhosted: JoinSet::new(),
            unknown: Arc::default(),
            finishing: CancellationToken::new(),
            is_failing: false,
            is_graceful: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ReminderMessage>,
        message: ReminderMessage,
        state: &mut ReminderState,
    ) -> Result<(), ActorProcessingErr> {
        // Without jitter, a member that cannot reach a grain would always be the first to lease its reminder again.
        let mut delay = random_range(POLL_INTERVAL * 3 / 4..=POLL_INTERVAL);
        match message {
            ReminderMessage::Poll => {
                while let Some(finished) = state.calls.try_join_next().or_else(|| state.unhosted.try_join_next()) {
                    finished?;
                }
                // Calls in flight continue while this member drains its grains.
                if state.cluster.current_node().departure.has_stopped_serving() {
                    return Ok(());
                }
                let waiting = state.cluster.original_node().admission.backlog_of(Work::NO_KIND);
                if state.calls.len() + LEASE_BATCH <= MAX_CALLS && waiting < MAX_WAITING {
                    let lease = lease_due(myself.clone(), state.storage.clone());
                    state.calls.spawn(supervised("reminder poll", lease, myself, ReminderMessage::Panicked));
                    return Ok(());
                }
                delay = BUSY_POLL_INTERVAL;
            }
            ReminderMessage::Panicked(panic) => return Err(panic.into()),
            ReminderMessage::Leased(Ok(due)) => {
                state.is_failing = false;
                if due.len() >= LEASE_BATCH {
                    delay = BUSY_POLL_INTERVAL;
                }
                state.spawn_calls(due);
            }
            ReminderMessage::Leased(Err(StorageError::NoReminders)) => return Ok(()),
            ReminderMessage::Leased(Err(error)) => {
                if !replace(&mut state.is_failing, true) {
                    logging::warn!(%error, "reminders are paused until the storage backend responds");
                }
            }
            ReminderMessage::Finish => {
                state.finishing.cancel();
                // A member that withdraws would only wait for the backend.
                state.is_graceful = !state.cluster.original_node().departure.has_lost_storage();
                return Ok(());
            }
        }
        myself.send_after(delay, || ReminderMessage::Poll);
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ReminderMessage>,
        state: &mut ReminderState,
    ) -> Result<(), ActorProcessingErr> {
        if state.is_graceful {
            let finished = async {
                while state.calls.join_next().await.is_some() {}
                while state.unhosted.join_next().await.is_some() {}
            };
            let _ = timeout(RESPONSE_TIMEOUT, finished).await;
        }
        Ok(())
    }
}

impl ReminderState {
    fn spawn_calls(&mut self, due: Vec<(ClusterIdentity, Reminder)>) {
        for (grain, reminder) in due {
            let lease = Lease { began: Instant::now(), finishing: self.finishing.clone() };
            let node = self.cluster.current_node();
            if node.owner(&grain).is_none() {
                node.telemetry.metrics.failed_reminders.add_one();
                let error = RequestError::UnknownKind { kind: grain.kind.as_str().into() };
                let method = reminder.method.as_str();
                warn_throttled!(node, %grain, method = method, %error, "a reminder failed and will be retried");
                if self.unhosted.len() < MAX_CALLS {
                    self.unhosted.spawn(await_host(Arc::clone(node), self.storage.clone(), lease, grain, reminder));
                }
                continue;
            }
            let unknown = Arc::clone(&self.unknown);
            self.calls.spawn(deliver(self.cluster.clone(), self.storage.clone(), unknown, lease, grain, reminder));
        }
    }
}

impl Lease {
    /// Returns `None` when the lease is `max_age` old, or the member stops.
    async fn await_permit(
        &self,
        max_age: Duration,
        permit: impl Future<Output = Option<AdmissionPermit>>,
    ) -> Option<AdmissionPermit> {
        self.finishing.run_until_cancelled(timeout_at(self.began + max_age, permit)).await?.ok()?
    }
}

async fn lease_due(actor: ActorRef<ReminderMessage>, storage: Store) {
    let now = since_1970();
    let mut due = pin!(storage.due_reminders(milliseconds(now), milliseconds(now + LEASE_DURATION), LEASE_BATCH));
    let leased = match timeout(RESPONSE_TIMEOUT, &mut due).await {
        Ok(leased) => leased,
        Err(_) => {
            logging::warn!("the storage backend has not responded for {RESPONSE_TIMEOUT:?}; reminders are delayed");
            due.await
        }
    };
    // Fails if this member has stopped.
    let _ = actor.cast(ReminderMessage::Leased(leased));
}

async fn deliver(
    cluster: ClusterContext,
    storage: Store,
    unknown: Arc<Mutex<UnknownReminders>>,
    lease: Lease,
    grain: ClusterIdentity,
    reminder: Reminder,
) {
    let topology = cluster.topology().hash();
    if lock(&unknown).has(&reminder, topology) {
        return;
    }

    let node = Arc::clone(cluster.current_node());
    let admitted = admit(&node, &storage, &grain, &reminder);
    // Without a permit, the reminder is left to its next lease.
    let Some(mut permit) = lease.await_permit(LEASE_DURATION / 2, admitted).await else {
        return release_if_stopping(&node, &storage, &grain, reminder).await;
    };
    permit.suspend();
    let next = next_occurrence(&reminder);
    if let Err(error) = call_grain(cluster, &grain, &reminder).await {
        node.telemetry.metrics.failed_reminders.add_one();
        if is_unknown(&reminder.method, &error) {
            lock(&unknown).add(&reminder, topology);
            node.telemetry.event(ClusterEvent::UnknownReminder { grain, method: reminder.method });
        } else if matches!(error, RequestError::Rejected(_)) {
            node.telemetry.unhandled(ErrorSource::Reminder, &grain, &reminder.method, &error);
        } else {
            warn_throttled!(node, %grain, method = reminder.method, %error, "a reminder failed and will be retried");
            if !error.may_have_run() {
                release_if_stopping(&node, &storage, &grain, reminder).await;
            }
        }
        return;
    }

    node.telemetry.metrics.reminders.add_one();
    // It is marked even without a permit, or it would fire twice.
    let permit = lease.await_permit(LEASE_DURATION * 3 / 4, permit.acquire_again()).await;
    let done = storage.replace_reminder(&grain, &reminder.method, Some(reminder.version), next);
    let done = timeout(LEASE_DURATION, done).await;
    if let Some(permit) = permit {
        // A stale write changes no row, so it is faster than a commit.
        permit.finish(matches!(done, Ok(Ok(()))));
    }
    match done {
        // A stale write means that the grain has replaced the reminder in the meantime.
        Ok(Ok(()) | Err(StorageError::StaleWriter)) => {}
        Ok(Err(error)) => warn_throttled!(node, %grain, method = reminder.method, %error, "a reminder will fire twice"),
        Err(late) => warn_throttled!(node, %grain, method = reminder.method, %late, "a reminder will fire twice"),
    }
}

/// Releases a reminder once its kind has a host. A call would create the grain again if it was deleted in the meantime.
async fn await_host(node: Arc<Node>, storage: Store, lease: Lease, grain: ClusterIdentity, reminder: Reminder) {
    let admitted = async {
        let mut changes = node.view.changes();
        while node.owner(&grain).is_none() {
            changes.changed().await.ok()?;
        }
        admit(&node, &storage, &grain, &reminder).await
    };
    let Some(_permit) = lease.await_permit(LEASE_DURATION.saturating_sub(POLL_INTERVAL), admitted).await else {
        return release_if_stopping(&node, &storage, &grain, reminder).await;
    };
    release(&storage, &grain, reminder).await;
}

async fn release_if_stopping(node: &Node, storage: &Store, grain: &ClusterIdentity, reminder: Reminder) {
    if node.departure.state().cause().is_some() {
        release(storage, grain, reminder).await;
    }
}

/// Lets any member lease a reminder that has not fired, without waiting for this lease to expire.
async fn release(storage: &Store, grain: &ClusterIdentity, reminder: Reminder) {
    let released = Reminder { version: version(), ..reminder.clone() };
    // After an error, the lease expires.
    drop(storage.replace_reminder(grain, &reminder.method, Some(reminder.version), Some(released)).await);
}

/// Returns `None` if the reminder may have been removed during the wait. Its call would create a deleted grain again.
async fn admit(node: &Node, storage: &Store, grain: &ClusterIdentity, reminder: &Reminder) -> Option<AdmissionPermit> {
    let work = Work::background(Work::NO_KIND, Work::REMINDERS);
    if let Some(permit) = node.admission.try_acquire(work) {
        return Some(permit);
    }
    let mut permit = node.admission.acquire(work, 0).await?;
    permit.suspend();
    let stored = storage.reminders(grain).await.ok()?;
    stored.iter().any(|stored| stored.method == reminder.method).then_some(permit)
}

async fn call_grain(
    cluster: ClusterContext,
    grain: &ClusterIdentity,
    reminder: &Reminder,
) -> Result<Reply, RequestError> {
    let call = GrainRef::for_one_call(cluster, grain.clone()).deadline(LEASE_DURATION).idempotent();
    match call.request_encoded(&reminder.method, reminder.encode_to_vec().into()).await {
        // The first call is not marked as the grain's own, because older members reject that.
        Err(RequestError::Rejected(error)) if error.is_denial() => {
            call.own().request_encoded(&reminder.method, reminder.encode_to_vec().into()).await
        }
        answer => answer,
    }
}

/// The next occurrence of a periodic reminder that fires now. Missed periods are skipped.
fn next_occurrence(reminder: &Reminder) -> Option<Reminder> {
    let missed = milliseconds(reminder.late()).checked_div(reminder.period)?;
    Some(Reminder { due: reminder.due + (missed + 1) * reminder.period, version: version(), ..reminder.clone() })
}
