//! What grains do on time: timers, which end with the activation, and reminders, which are stored.
//!
//! Each member with a storage takes reminders that are due from there, and calls their grains, wherever these are. It
//! has half a minute to note a reminder as done. After that, the first member that looks takes it again.

mod unknown;

use std::mem::replace;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_messages::{ClusterIdentity, Payload};
use prost::Message;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use rand::RngExt as _;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use self::unknown::{Unknown, is_unknown};
use crate::ClusterContext;
use crate::call::{Envelope, Origin, ReplyTo, Unanswered};
use crate::event::ClusterEvent;
use crate::grain::GrainContext;
use crate::indexer::keep_indexes;
use crate::node::Node;
use crate::persistence::sweep;
use crate::ractor_features::local_message;
use crate::request::GrainRef;
use crate::state::compare_storages;
use crate::storage::{GrainStorage, Reminder, StorageError, milliseconds};
use crate::sync::lock;
use crate::timer::since_1970;
use crate::trace::{Relation, Side};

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

impl GrainContext {
    /// Calls a method of this activation again and again, each time a `period` after it has returned. The method takes
    /// its turn like any other call. The activation is never idle then; the timer ends with it, or when the handle is
    /// [aborted](AbortHandle::abort). Each call of `timer` starts another one.
    ///
    /// In a typed grain the method is a constant of the trait, such as `Self::FLUSH` for `flush`. It takes no message,
    /// or a [`Reminder`].
    pub fn timer(&self, method: &'static str, period: Duration) -> AbortHandle {
        let (cluster, activation, identity) = (self.cluster.clone(), self.activation, Arc::clone(&self.identity));
        self.spawn(async move {
            loop {
                sleep(period.max(Duration::from_millis(1))).await;
                let Some(door) = cluster.door(activation) else { return };
                let (caller, answer) = oneshot::channel();
                let data = Payload::encode(&Reminder::new(method, Duration::ZERO, period));
                let (message, reply) = (SmolStr::new_static(method), ReplyTo::local(caller));
                let span = cluster.span(Side::Producer, &identity, method, Relation::ChildOf(""));
                let origin = Origin::traced(span.as_ref().map_or("", |span| &span.context));
                // If its mailbox is full, the grain misses this one.
                let _ = door.deliver(Envelope { message, data, origin, reply });
                if let Ok(Err(unanswered)) = answer.await
                    && let Unanswered::Rejected(error) = *unanswered
                {
                    tracing::warn!(%identity, method, %error, "a timer's call has failed");
                }
            }
        })
    }

    /// Has a method of this grain called once, `after` this time or about a second later. The reminder is stored: it
    /// comes also when the grain is not active, and after a restart of the whole cluster. It takes the place of the
    /// former reminder with this method.
    ///
    /// The method is named as for a [`timer`](Self::timer). It is called again until it returns `Ok` within 30 s. So it
    /// may run twice, even after a new reminder has taken the place of this one: compare the `due` of what is returned
    /// here with that of the call. Ask for the next reminder as the last step, since an error after that is not made up
    /// for.
    ///
    /// The name is not checked, since `receive` may handle any. See [`ClusterEvent::UnknownReminder`].
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn remind(&self, method: &str, after: Duration) -> Result<Reminder, StorageError> {
        let reminder = Reminder::new(method, after, Duration::ZERO);
        self.replace_reminder(method, Some(reminder.clone())).await?;
        Ok(reminder)
    }

    /// As [`remind`](Self::remind), again and again, at most once a second. What was missed in an outage is made up for
    /// with one call. A reminder that has the same period already goes on as it is, so this can stand in `on_activate`.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn remind_every(&self, method: &str, period: Duration) -> Result<(), StorageError> {
        let period = period.max(EVERY);
        self.replace_reminder(method, Some(Reminder::new(method, period, period))).await
    }

    /// Ends the reminder with this method, if there is one. A call that is under way still comes.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn cancel_reminder(&self, method: &str) -> Result<(), StorageError> {
        self.replace_reminder(method, None).await
    }

    /// The reminders of this grain, in no order.
    ///
    /// # Errors
    /// See [`StorageError`].
    pub async fn reminders(&self) -> Result<Vec<Reminder>, StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
        self.stored(storage.reminders(&self.identity).await)
    }

    /// A failure of the storage does not count against the durable call that is running.
    fn stored<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let result = if let Some(driver) = self.known_driver() { driver.record_failure(result) } else { result };
        result.map_err(StorageError::after_activation)
    }

    async fn replace_reminder(&self, method: &str, new: Option<Reminder>) -> Result<(), StorageError> {
        let storage = self.cluster.storage().ok_or(StorageError::NoStorage)?;
        loop {
            let old = self.reminders().await?.into_iter().find(|old| old.method == method);
            match (&old, &new) {
                (None, None) => return Ok(()),
                // One that is due later was set by a clock that was wrong.
                (Some(old), Some(new)) if new.period > 0 && new.period == old.period && old.due <= new.due => {
                    return Ok(());
                }
                _ => {}
            }
            match storage.replace_reminder(&self.identity, method, old.map(|old| old.version), new.clone()).await {
                // A periodic one was called meanwhile.
                Err(StorageError::StaleWriter) => {}
                replaced => return self.stored(replaced),
            }
        }
    }
}

/// Calls grains whose reminders are due.
pub(crate) struct ReminderActor;

pub(crate) enum ReminderMessage {
    /// Look for reminders that are due.
    Look,
    /// These are due. No other member gets them for now.
    Taken(Result<Vec<(ClusterIdentity, Reminder)>, StorageError>),
    /// Before the actor is stopped: let the calls come to their end.
    Finish,
    /// A background task has panicked, which fails this actor.
    Panicked(String),
}

local_message!(ReminderMessage);

/// Runs a background task. If it panics, `report` gets the name of the task and the panic message.
pub(crate) async fn report_panic(name: &str, task: impl Future<Output = ()>, report: impl FnOnce(String)) {
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        report(format!("the {name} panicked: {}", message.unwrap_or("see the log")));
    }
}

pub(crate) struct ReminderState {
    cluster: ClusterContext,
    storage: Arc<dyn GrainStorage>,
    calls: JoinSet<()>,
    unknown: Arc<Mutex<Unknown>>,
    /// Whether the storage has failed when it was last asked.
    fails: bool,
    finishes: bool,
    /// Compares the storages of the members, builds indexes, and sweeps durable calls. Ends with the actor.
    _others: JoinSet<()>,
}

#[async_trait]
impl Actor for ReminderActor {
    type Msg = ReminderMessage;
    type State = ReminderState;
    type Arguments = (Arc<Node>, Arc<dyn GrainStorage>);

    async fn pre_start(
        &self,
        myself: ActorRef<ReminderMessage>,
        (node, storage): Self::Arguments,
    ) -> Result<ReminderState, ActorProcessingErr> {
        myself.cast(ReminderMessage::Look)?;
        let (cluster, calls) = (ClusterContext::new(node), JoinSet::new());
        let mut _others = JoinSet::new();
        for (name, task) in [
            ("storage comparison", compare_storages(cluster.clone(), Arc::clone(&storage)).boxed()),
            ("index builder", keep_indexes(Arc::clone(cluster.life()), Arc::clone(&storage)).boxed()),
            ("sweeper", sweep(cluster.clone(), Arc::clone(&storage)).boxed()),
        ] {
            let actor = myself.clone();
            _others.spawn(report_panic(name, task, move |reason| drop(actor.cast(ReminderMessage::Panicked(reason)))));
        }
        Ok(ReminderState { cluster, storage, calls, unknown: Arc::default(), fails: false, finishes: false, _others })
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
                    state.calls.spawn(take(myself, Arc::clone(&state.storage)));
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
                    let (cluster, storage) = (state.cluster.clone(), Arc::clone(&state.storage));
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
            ReminderMessage::Panicked(reason) => return Err(reason.into()),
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

async fn take(actor: ActorRef<ReminderMessage>, storage: Arc<dyn GrainStorage>) {
    let now = since_1970();
    let due = async { storage.due_reminders(milliseconds(now), milliseconds(now + AGAIN_AFTER), TOGETHER).await };
    let mut due = pin!(AssertUnwindSafe(due).catch_unwind());
    let taken = match timeout(PATIENCE, &mut due).await {
        Ok(taken) => taken,
        Err(_) => {
            tracing::warn!("the storage has not answered for {PATIENCE:?}, and reminders wait");
            due.await
        }
    };
    let taken = taken.unwrap_or_else(|_| Err(StorageError::Failed("it panicked".into())));
    // Fails if this member has ended.
    drop(actor.cast(ReminderMessage::Taken(taken)));
}

async fn deliver(
    cluster: ClusterContext,
    storage: Arc<dyn GrainStorage>,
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
        node.metrics.failed_reminders.add_one();
        if is_unknown(&reminder.method, &error) {
            lock(&unknown).add(&reminder, topology);
            return node.events.publish(ClusterEvent::UnknownReminder { grain, method: reminder.method });
        }
        tracing::warn!(%grain, method = reminder.method, %error, "a reminder has failed, and comes again");
        return;
    }
    node.metrics.reminders.add_one();
    let done = storage.replace_reminder(&grain, &reminder.method, Some(reminder.version), next);
    match timeout(AGAIN_AFTER, done).await {
        // If it is stale, the grain has asked for another one meanwhile.
        Ok(Ok(()) | Err(StorageError::StaleWriter)) => {}
        Ok(Err(error)) => tracing::warn!(%grain, method = reminder.method, %error, "a reminder comes twice"),
        Err(late) => tracing::warn!(%grain, method = reminder.method, %late, "a reminder comes twice"),
    }
}
