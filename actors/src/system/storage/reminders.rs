//! Calls grains whose reminders are due.
//!
//! Each member with a storage takes reminders that are due from there, and calls their grains, wherever these are. It
//! has half a minute to note a reminder as done. After that, the first member that looks takes it again.

mod unknown;

use std::mem::replace;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::{milliseconds, since_1970};
use gristmill_storage::{GrainStorage, Reminder, StorageError};
use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use rand::RngExt as _;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::unknown::{Unknown, is_unknown};
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::Store;
use crate::request::GrainRef;
use crate::runtime::ractor_features::local_message;
use crate::runtime::sync::lock;
use crate::telemetry::event::ClusterEvent;
use crate::telemetry::warn_throttled;

/// How often a member looks for reminders that are due.
const EVERY: Duration = Duration::from_secs(1);

/// The same while there are more than it takes at once.
const BUSY_EVERY: Duration = Duration::from_millis(10);

/// Reminders that are taken at once.
const TOGETHER: usize = 500;

/// Calls under way, at most. With more, they would wait for too long for a connection to the database.
const CALLS: usize = 2_000;

/// How long a call may take. If it has failed, the next one comes after that.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

/// How long the storage may be silent before that is logged, and how long a shutdown waits for calls under way.
const PATIENCE: Duration = Duration::from_secs(4);

/// Calls grains whose reminders are due.
pub(crate) struct ReminderActor;

pub(crate) enum ReminderMessage {
    /// Look for reminders that are due.
    Look,
    /// These are due. No other member gets them for now.
    Taken(Result<Vec<(ClusterIdentity, Reminder)>, StorageError>),
    /// Before the actor is stopped: let the calls come to their end.
    Finish,
}

local_message!(ReminderMessage);

pub(crate) struct ReminderState {
    cluster: ClusterContext,
    storage: Store,
    calls: JoinSet<()>,
    unknown: Arc<Mutex<Unknown>>,
    /// Whether the storage has failed when it was last asked.
    fails: bool,
    finishes: bool,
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
        myself.cast(ReminderMessage::Look)?;
        let (cluster, calls) = (ClusterContext::new(node), JoinSet::new());
        Ok(ReminderState { cluster, storage, calls, unknown: Arc::default(), fails: false, finishes: false })
    }

    async fn handle(
        &self,
        myself: ActorRef<ReminderMessage>,
        message: ReminderMessage,
        state: &mut ReminderState,
    ) -> Result<(), ActorProcessingErr> {
        // At random, or the member that does not reach a grain would always be the first to take its reminder again.
        let mut pause = rand::rng().random_range(EVERY / 2..=EVERY);
        match message {
            ReminderMessage::Look => {
                while state.calls.try_join_next().is_some() {}
                // The calls go on while this member drains its grains.
                if state.cluster.node().is_stopping() {
                    return Ok(());
                }
                if state.calls.len() + TOGETHER <= CALLS {
                    state.calls.spawn(take(myself, state.storage.clone()));
                    return Ok(());
                }
                pause = BUSY_EVERY;
            }
            ReminderMessage::Taken(Ok(due)) => {
                state.fails = false;
                if due.len() >= TOGETHER {
                    pause = BUSY_EVERY;
                }
                for (grain, reminder) in due {
                    let (cluster, storage) = (state.cluster.clone(), state.storage.clone());
                    state.calls.spawn(deliver(cluster, storage, Arc::clone(&state.unknown), grain, reminder));
                }
            }
            ReminderMessage::Taken(Err(StorageError::NoReminders)) => return Ok(()),
            ReminderMessage::Taken(Err(error)) => {
                if !replace(&mut state.fails, true) {
                    tracing::warn!(%error, "no reminders until the storage answers");
                }
            }
            ReminderMessage::Finish => {
                state.finishes = true;
                return Ok(());
            }
        }
        myself.send_after(pause, || ReminderMessage::Look);
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<ReminderMessage>,
        state: &mut ReminderState,
    ) -> Result<(), ActorProcessingErr> {
        if state.finishes {
            drop(timeout(PATIENCE, async { while state.calls.join_next().await.is_some() {} }).await);
        }
        Ok(())
    }
}

async fn take(actor: ActorRef<ReminderMessage>, storage: Store) {
    let now = since_1970();
    let mut due = pin!(storage.due_reminders(milliseconds(now), milliseconds(now + AGAIN_AFTER), TOGETHER));
    let taken = match timeout(PATIENCE, &mut due).await {
        Ok(taken) => taken,
        Err(_) => {
            tracing::warn!("the storage has not answered for {PATIENCE:?}, and reminders wait");
            due.await
        }
    };
    // Fails if this member has ended.
    drop(actor.cast(ReminderMessage::Taken(taken)));
}

async fn deliver(
    cluster: ClusterContext,
    storage: Store,
    unknown: Arc<Mutex<Unknown>>,
    grain: ClusterIdentity,
    reminder: Reminder,
) {
    let topology = cluster.topology().hash();
    if lock(&unknown).has(&reminder, topology) {
        return;
    }
    let (node, next) = (Arc::clone(cluster.node()), reminder.next());
    let call = GrainRef::for_one_call(cluster, grain.clone()).deadline(AGAIN_AFTER).idempotent();
    if let Err(error) = call.request_encoded(&reminder.method, reminder.encode_to_vec().into()).await {
        node.telemetry.metrics.failed_reminders.add_one();
        if is_unknown(&reminder.method, &error) {
            lock(&unknown).add(&reminder, topology);
            return node.telemetry.event(ClusterEvent::UnknownReminder { grain, method: reminder.method });
        }
        warn_throttled!(node, %grain, method = reminder.method, %error, "a reminder has failed, and comes again");
        return;
    }
    node.telemetry.metrics.reminders.add_one();
    let done = storage.replace_reminder(&grain, &reminder.method, Some(reminder.version), next);
    match timeout(AGAIN_AFTER, done).await {
        // If it is stale, the grain has asked for another one meanwhile.
        Ok(Ok(()) | Err(StorageError::StaleWriter)) => {}
        Ok(Err(error)) => warn_throttled!(node, %grain, method = reminder.method, %error, "a reminder comes twice"),
        Err(late) => warn_throttled!(node, %grain, method = reminder.method, %late, "a reminder comes twice"),
    }
}
