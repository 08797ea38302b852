//! Ractor actors that are hosted as grains.

mod activity;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use gristmill_core::placement::Unresolved;
use gristmill_core::placement::deactivation::{Cause, Ending, HookProgress, Phase, Start};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::{ClusterIdentity, logging};
use gristmill_storage::StorageError;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, SpawnErr, SupervisionEvent};
use smol_str::SmolStr;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::span::EnteredSpan;

use self::activity::Activity;
use crate::call::outcome::Outcome;
use crate::call::request_error::RequestError;
use crate::call::trace::CallSpan;
use crate::call::{
    ActivationHandle, ActivationStatus, Call, Ended, Envelope, ErrorCode, GrainError, Refused, Reply, ReplyTo, Reserved,
};
use crate::grain::GrainContext;
use crate::grain::deactivation::SharedEnding;
use crate::grain::settings::KindSettings;
use crate::node::InternalCaller;
use crate::request::serve_backlog;
use crate::runtime::ractor_features::local_message;
use crate::runtime::sync::lock;
use crate::runtime::tasks::{panic_message, spawn_boxed};
use crate::telemetry::losses::Loss;
use crate::telemetry::observer;
use crate::telemetry::statistics::Begun;
use crate::telemetry::unhandled::ErrorSource;

const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// For how long only ractor messages keep an actor active before that is logged.
const IDLE_TIMEOUTS_BEFORE_WARNING: u32 = 10;

/// A message to a ractor actor that is hosted as a grain. If it is dropped without being opened, the caller learns that
/// it was not handled.
#[derive(Debug)]
pub struct HostedCall(
    /// `None` once the call is opened.
    Option<(Envelope, MailboxSlot)>,
);

local_message!(HostedCall);

/// A handle for replying to a [`HostedCall`], now or later, from any task. The actor is not idle while it exists.
#[doc(alias("reply port", "responder"))]
#[derive(Debug)]
#[must_use = "dropping it fails the call with an unknown outcome"]
pub struct Answer {
    reply: ReplyTo,
    mailbox: Mailbox,
    method: SmolStr,
    begun: Begun,
    span: Option<Box<CallSpan>>,
}

/// The shared state of an actor's mailbox. Each unopened call and each [`Answer`] holds a reference. The actor has no
/// call when only the reference of the [`HostedHandle`] remains.
type Mailbox = Arc<MailboxState>;

#[derive(Debug)]
struct MailboxState {
    waiting: AtomicUsize,
    /// The total number of messages admitted.
    taken: AtomicU64,
    ending: Arc<ActorEnding>,
    left: SharedUnhandled,
    context: Arc<GrainContext>,
}

/// `None` once the next activation may start.
type SharedUnhandled = Arc<Mutex<Option<Unhandled>>>;

/// The one-way messages that a stopped actor has not handled, by the sequence number of their [`MailboxSlot`].
#[derive(Debug)]
struct Unhandled {
    /// Only the actor's status reveals that it was killed.
    actor: ActorCell,
    messages: BTreeMap<u64, Envelope>,
}

/// A slot in a mailbox, and its sequence number.
#[derive(Debug)]
struct MailboxSlot {
    mailbox: Mailbox,
    sequence: u64,
}

impl Drop for MailboxSlot {
    fn drop(&mut self) {
        self.mailbox.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HostedCall {
    /// Opens the message: `handle` reads it, and sends the [`Answer`] or keeps it for later.
    pub fn open<T>(self, handle: impl FnOnce(Call<'_>, Answer) -> T) -> T {
        let (envelope, answer, _entered) = self.begin();
        handle(Call::new(&envelope), answer)
    }

    fn begin(mut self) -> (Envelope, Answer, Option<Box<EnteredSpan>>) {
        // Only this method and `drop` take the contents.
        let Some((mut envelope, slot)) = self.0.take() else { unreachable!("a call is opened once") };
        let method = envelope.message.clone();
        let span = slot.mailbox.context.span(&envelope);
        let entered = span.as_deref().map(CallSpan::enter);
        let reply = envelope.reply.take();
        let begun = slot.mailbox.context.begin_call(Instant::now());
        let answer = Answer { reply, mailbox: Arc::clone(&slot.mailbox), method, begun, span };
        slot.mailbox.context.apply_deferred_stop();
        observer::delivered(&slot.mailbox.context.identity, &envelope);
        drop(slot);
        (envelope, answer, entered)
    }
}

impl Drop for HostedCall {
    /// Hands a one-way message that a stopping actor has not handled over to the next activation.
    fn drop(&mut self) {
        let Some((envelope, slot)) = self.0.take() else { return };
        let MailboxState { ending, left, context, .. } = &*slot.mailbox;
        if !envelope.is_one_way() {
            return;
        }
        if let Some(Unhandled { actor, messages }) = &mut *lock(left) {
            if ending.has_begun() || actor.get_status() >= ActorStatus::Stopping {
                messages.insert(slot.sequence, envelope);
            }
            return;
        }
        // The message has outlived its activation.
        let GrainContext { cluster, identity, .. } = &**context;
        cluster.original_node().backlog.add(identity, envelope);
        serve_backlog(cluster.original_node(), identity);
    }
}

impl Answer {
    /// Sends the reply to the caller.
    pub fn send(mut self, answer: Result<Reply, GrainError>) {
        self.mailbox.context.count_call(&self.method, self.begun, answer.as_ref().err());
        if let Err(error) = &answer {
            self.mailbox.context.record_error(&self.method, self.span.as_deref(), Outcome::of(error), error);
            if self.reply.is_none() {
                self.mailbox.context.report_unhandled(ErrorSource::OneWay, &self.method, error);
            }
        }
        self.reply.take().answer(answer);
    }

    /// Reports to the caller that the message was not handled.
    pub(crate) fn refuse(mut self, reason: NotDeliveredReason) {
        self.reply.take().not_delivered(reason);
    }
}

impl Drop for Answer {
    /// Counts a panic as a failure of this member. A one-way message may be dropped for no bad reason.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let error = GrainError::new(ErrorCode::Panicked, "");
            self.mailbox.context.count_call(&self.method, self.begun, Some(&error));
        }
    }
}

/// The handle of a hosted actor. A ractor mailbox is unbounded and has no length, so messages are counted here.
pub(super) struct HostedHandle {
    actor: ActorCell,
    cast: Cast,
    settings: Arc<KindSettings>,
    mailbox: Mailbox,
    activity: Arc<Activity>,
    sweeps_without_call: AtomicU32,
}

/// Sends a call as a message of the actor's type.
type Cast = fn(&HostedHandle, HostedCall);

/// The end of the activation, which the handle shares with the actor.
///
/// Lock order: `admission`, then `state`.
#[derive(Debug)]
struct ActorEnding {
    state: SharedEnding,
    /// Held from the admission of a message until it is in the mailbox. Stopping waits for this lock, because a message
    /// that missed the mailbox would reach the next activation after later messages.
    admission: Mutex<()>,
}

impl ActorEnding {
    fn new(is_local: bool) -> Arc<Self> {
        Arc::new(Self { state: SharedEnding::new(is_local), admission: Mutex::default() })
    }

    /// Returns `None` if the mailbox is closed.
    fn admit(&self) -> Option<MutexGuard<'_, ()>> {
        let admission = lock(&self.admission);
        if self.has_begun() { None } else { Some(admission) }
    }

    fn has_begun(&self) -> bool {
        self.state.has_reached(Phase::Closed)
    }

    fn get(&self) -> Ending {
        self.state.get()
    }

    fn end(&self, cause: Cause, start: Start) {
        // The conversion of a message may ask the grain to stop, while that message is being admitted.
        let closes = cause.rule().phase > Phase::Serving || start == Start::Now;
        let _admission = closes.then(|| lock(&self.admission));
        self.end_during_admission(cause, start);
    }

    fn end_during_admission(&self, cause: Cause, start: Start) {
        self.state.update(|ending| ending.end(cause, start));
    }
}

impl HostedHandle {
    pub(super) fn start<A>(settings: Arc<KindSettings>, context: GrainContext, actor: A) -> Arc<Self>
    where
        A: Actor<Arguments = Arc<GrainContext>>,
        A::Msg: From<HostedCall>,
    {
        let context = Arc::new(context);
        let ending = ActorEnding::new(settings.is_local);
        let activity = Arc::<Activity>::default();
        // The caller may be on another runtime.
        let _on_the_nodes_runtime = context.cluster.current_node().runtime.enter();
        let watched = GuardedActor {
            actor,
            context: Arc::clone(&context),
            settings: Arc::clone(&settings),
            ending: ending.clone(),
            activity: Arc::clone(&activity),
        };
        let (actor, started) = match ActorRuntime::spawn_instant(None, watched, Arc::clone(&context)) {
            Ok(spawned) => spawned,
            // This fails only if the name is already registered.
            Err(error) => unreachable!("failed to spawn an unnamed actor: {error}"),
        };
        Self::new(actor.get_cell(), Self::cast_as::<A::Msg>, started, settings, Arc::clone(&context), ending, activity)
    }

    fn new(
        actor: ActorCell,
        cast: Cast,
        started: JoinHandle<Result<JoinHandle<()>, SpawnErr>>,
        settings: Arc<KindSettings>,
        context: Arc<GrainContext>,
        ending: Arc<ActorEnding>,
        activity: Arc<Activity>,
    ) -> Arc<Self> {
        let unhandled = Unhandled { actor: actor.clone(), messages: BTreeMap::new() };
        let left = Arc::new(Mutex::new(Some(unhandled)));
        spawn_boxed(report_lifecycle(started, Arc::clone(&context), Arc::clone(&ending), Arc::clone(&left)));

        let mailbox = MailboxState { waiting: AtomicUsize::new(0), taken: AtomicU64::new(0), ending, left, context };
        Arc::new(Self {
            actor,
            cast,
            settings,
            mailbox: Arc::new(mailbox),
            activity,
            sweeps_without_call: AtomicU32::new(0),
        })
    }

    /// Enqueues a message unless the mailbox has reached the limit.
    fn enqueue(&self, mut envelope: Envelope, limit: usize) -> Result<(), Refused> {
        if envelope.is_reserved() {
            let problem =
                "a hosted actor does not accept durable calls, atomic calls or idempotency keys (+once): use a grain";
            envelope.reply.take().answer(Err(GrainError::new(ErrorCode::Unimplemented, problem)));
            return Ok(());
        }
        let Some(_admission) = self.mailbox.ending.admit() else {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        };
        let waiting = self.mailbox.waiting.fetch_add(1, Ordering::Relaxed);
        if waiting >= limit {
            self.mailbox.waiting.fetch_sub(1, Ordering::Relaxed);
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        let sequence = self.mailbox.taken.fetch_add(1, Ordering::Relaxed);
        let slot = MailboxSlot { mailbox: Arc::clone(&self.mailbox), sequence };
        self.sweeps_without_call.store(0, Ordering::Relaxed);
        (self.cast)(self, HostedCall(Some((envelope, slot))));
        Ok(())
    }

    fn warn_of_ractor_messages(&self) {
        if !self.settings.has_warned_of_ractor_messages.swap(true, Ordering::Relaxed) {
            logging::warn!(
                identity = %self.mailbox.context.identity,
                "only ractor messages keep this actor active: set Kind::idle_ignores_ractor_messages to true if it \
                 should become idle, or to false if it should not"
            );
        }
    }

    fn cast_as<M: ractor::Message + From<HostedCall>>(&self, call: HostedCall) {
        if let Err(returned) = self.actor.send_message(M::from(call)) {
            // The actor has stopped by itself. Dropping the message notifies the caller.
            self.mailbox.ending.end_during_admission(Cause::Stopped, Start::Now);
            drop(returned);
        }
    }
}

impl ActivationHandle for HostedHandle {
    fn identity(&self) -> &Arc<ClusterIdentity> {
        &self.mailbox.context.identity
    }

    fn status(&self) -> ActivationStatus {
        let MailboxState { waiting, context, .. } = &*self.mailbox;
        let is_busy = Arc::strong_count(&self.mailbox) > 1;
        ActivationStatus {
            since: context.since,
            epoch: context.epoch,
            waiting: waiting.load(Ordering::Relaxed),
            mailbox: self.settings.mailbox,
            is_busy,
            reads: 0,
            is_activating: context.is_activating(),
            is_committing: context.is_committing(),
            running: None,
        }
    }

    fn needs_timers(&self) -> bool {
        true
    }

    fn expire(&self, _: Instant) -> Option<Instant> {
        None
    }

    fn deliver(&self, envelope: Envelope) -> Result<(), Refused> {
        self.enqueue(envelope, self.settings.mailbox)
    }

    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused> {
        if envelope.is(Reserved::Flush) && envelope.reply.is_local() {
            spawn_boxed(hold_marker(envelope, Arc::clone(&self.mailbox), Arc::clone(&self.activity)));
            return Ok(());
        }
        self.enqueue(envelope, usize::MAX)
    }

    fn end(&self, cause: Cause, start: Start) {
        self.mailbox.ending.end(cause, start);
        if cause.rule().phase == Phase::Aborted {
            self.actor.kill();
        }
        if start == Start::Now && self.actor.drain().is_err() {
            logging::debug!("a hosted actor had already stopped when it was drained");
        }
    }

    fn ending(&self) -> Ending {
        self.mailbox.ending.get()
    }

    fn sweep(&self, every: Duration) -> bool {
        if Arc::strong_count(&self.mailbox) > 1 {
            self.sweeps_without_call.store(0, Ordering::Relaxed);
            return false;
        }
        let without_call = self.sweeps_without_call.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        if without_call > 1 && self.actor.get_status() == ActorStatus::Running {
            self.mailbox.context.apply_deferred_stop();
        }
        let is_quiet = self.activity.sweep().is_some_and(|sweeps| self.settings.is_idle(sweeps, every));
        if !self.settings.is_idle(without_call, every) || self.mailbox.context.has_tasks() {
            return false;
        }
        let ignores_messages = self.settings.idle_ignores_ractor_messages;
        let is_long_unused = self.settings.is_idle(without_call, every / IDLE_TIMEOUTS_BEFORE_WARNING);
        if !is_quiet && is_long_unused && ignores_messages.is_none() {
            self.warn_of_ractor_messages();
        }
        is_quiet || ignores_messages == Some(true)
    }

    fn may_use_storage(&self) -> bool {
        self.mailbox.context.known_driver().is_some()
    }
}

/// Drops the marker of a flush once the earlier calls are handled. In the mailbox, the actor would see it.
async fn hold_marker(marker: Envelope, mailbox: Mailbox, activity: Arc<Activity>) {
    let received = || mailbox.taken.load(Ordering::Relaxed);
    let opened = || received().saturating_sub(mailbox.waiting.load(Ordering::Relaxed) as u64);
    let earlier = received();
    while opened() < earlier && !marker.reply.is_cancelled() {
        sleep(FLUSH_POLL_INTERVAL).await;
    }
    let Some(last) = activity.running_handler() else { return };
    while activity.running_handler() == Some(last) && !marker.reply.is_cancelled() {
        sleep(FLUSH_POLL_INTERVAL).await;
    }
}

/// Reports the start and the end of an actor to placement, and hands its unhandled messages over.
async fn report_lifecycle(
    started: JoinHandle<Result<JoinHandle<()>, SpawnErr>>,
    context: Arc<GrainContext>,
    ending: Arc<ActorEnding>,
    left: SharedUnhandled,
) {
    let cluster = &context.cluster;
    let started = started.await.map_err(|error| Unresolved::ActivationFailed(error.to_string()));
    let ended = match started.and_then(|started| started.map_err(activation_error)) {
        Ok(running) => {
            context.activated();
            // Ractor catches panics, so an actor that panics exits like any other.
            context.report_task_end(running.await);
            // Ractor tells only a supervisor of a kill. Any other exit has a cause already, or has run `post_stop`.
            if !ending.state.has_reached(Phase::LastTurn) && ending.get().hook() != HookProgress::Finished {
                ending.end(Cause::Killed, Start::Now);
            }
            Ended::Deactivated(context.activation, ending.get().reason())
        }
        Err(refusal) => {
            ending.end(Cause::Stopped, Start::Now);
            Ended::NotActivated(context.activation, refusal)
        }
    };
    context.shut_down_tasks().await;
    if matches!(ended, Ended::Deactivated(..)) {
        context.report_unfinished_hook(ending.get());
    }

    // Hand them over in one batch, before the next activation can receive later messages.
    let messages = lock(&left).take().map(|left| left.messages).unwrap_or_default();
    cluster.original_node().backlog.give_back(&context.identity, messages.into_values());
    observer::activation_ended(&context.identity, &ended);
    context.ended(ended, ending.get());
    serve_backlog(cluster.original_node(), &context.identity);
}

/// Converts a spawn failure into the error for callers, which says whether a retry may succeed, as for other grains.
fn activation_error(error: SpawnErr) -> Unresolved {
    let why = error.to_string();
    let SpawnErr::StartupFailed(error) = error else { return Unresolved::ActivationFailed(why) };
    match to_grain_error(&error) {
        Some(error) if error.is_transient() => Unresolved::Unavailable(why),
        Some(_) | None => Unresolved::ActivationFailed(why),
    }
}

fn to_grain_error(error: &ActorProcessingErr) -> Option<GrainError> {
    error
        .downcast_ref::<GrainError>()
        .cloned()
        .or_else(|| error.downcast_ref::<StorageError>().cloned().map(GrainError::from))
        .or_else(|| error.downcast_ref::<RequestError>().cloned().map(GrainError::from))
}

/// Wraps a hosted actor. It starts a handler only while the node holds its lease, enforces timeouts, and records
/// failures, which ractor reports only to a supervisor.
struct GuardedActor<A> {
    actor: A,
    context: Arc<GrainContext>,
    settings: Arc<KindSettings>,
    ending: Arc<ActorEnding>,
    activity: Arc<Activity>,
}

async fn with_timeout<T>(
    limit: Option<Duration>,
    turn: impl Future<Output = Result<T, ActorProcessingErr>>,
) -> Result<T, ActorProcessingErr> {
    let Some(limit) = limit else { return turn.await };
    let done = tokio::time::timeout(limit, turn).await;
    done.unwrap_or_else(|_| Err(HandlerTimeout(limit).into()))
}

/// Detects a kill during `post_start`, after which ractor drops the mailbox before it changes the status.
struct EndOnDrop<'a>(Option<&'a ActorEnding>);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(ending) = self.0 {
            ending.end(Cause::Stopped, Start::Now);
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("it took longer than {0:?}")]
struct HandlerTimeout(Duration);

/// Reports the failure of a handler, and resumes its panic.
fn end_handler(
    context: &GrainContext,
    ending: &ActorEnding,
    handler: &str,
    done: std::thread::Result<Result<(), ActorProcessingErr>>,
) -> Result<(), ActorProcessingErr> {
    let (cause, error) = match &done {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) if error.is::<HandlerTimeout>() => (Cause::TurnTimeout, error.to_string()),
        Ok(Err(error)) => (Cause::Panicked, error.to_string()),
        Err(panic) => (Cause::Panicked, format!("it panicked: {}", panic_message(&**panic))),
    };
    ending.end(cause, Start::Now);
    context.report_unhandled(ErrorSource::Actor, handler, &error);
    done.unwrap_or_else(|panic| resume_unwind(panic))
}

impl<A: Actor> GuardedActor<A> {
    async fn watch(
        &self,
        handler: &str,
        turn: impl Future<Output = Result<(), ActorProcessingErr>> + Send,
    ) -> Result<(), ActorProcessingErr> {
        self.context.cluster.lease().held().await;
        if self.ending.state.has_reached(Phase::LastTurn) {
            // Dropping the handler drops its message, which returns a call to its sender.
            return Ok(());
        }
        let done = AssertUnwindSafe(InternalCaller::HostedActor.scope(turn)).catch_unwind().await;
        end_handler(&self.context, &self.ending, handler, done)
    }
}

#[async_trait]
impl<A: Actor> Actor for GuardedActor<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<A::Msg>,
        arguments: A::Arguments,
    ) -> Result<A::State, ActorProcessingErr> {
        self.context.cluster.lease().held().await;
        if self.ending.state.has_reached(Phase::LastTurn) {
            return Err(GrainError::new(ErrorCode::Unavailable, "the activation has ended before it began").into());
        }
        if self.settings.has_on_deactivate {
            self.ending.state.update(Ending::require_hook);
        }
        let start = InternalCaller::HostedActor.scope(self.actor.pre_start(myself, arguments));
        let state = with_timeout(self.settings.activation_timeout, start).await?;
        // The actor may reach `post_stop` before its start is reported.
        self.context.finish_arrival();
        Ok(state)
    }

    async fn post_start(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        let mut killed = EndOnDrop(Some(&self.ending));
        let done = self.watch("post_start", async { self.actor.post_start(myself, state).await }).await;
        killed.0 = None;
        done
    }

    async fn post_stop(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        self.ending.end(Cause::Stopped, Start::Now);
        self.watch("post_stop", async {
            if !self.ending.state.update(Ending::begin_hook) {
                return Ok(());
            }
            let done = AssertUnwindSafe(self.actor.post_stop(myself, state)).catch_unwind().await;
            self.ending.state.update(Ending::finish_hook);
            match &done {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.context.report_loss(Loss::FailedHook, error),
                Err(panic) => self.context.report_loss(Loss::FailedHook, &panic_message(&**panic)),
            }
            done.unwrap_or_else(|panic| resume_unwind(panic))
        })
        .await
    }

    async fn handle(
        &self,
        myself: ActorRef<A::Msg>,
        message: A::Msg,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        let _running = self.activity.begin_handler();
        let turn = self.actor.handle(myself, message, state);
        self.watch("handle", with_timeout(self.settings.turn_timeout, turn)).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        let _running = self.activity.begin_handler();
        // By default, ractor stops the parent and drops the error.
        if let SupervisionEvent::ActorFailed(_, error) = &event {
            self.context.report_unhandled(ErrorSource::Actor, "(child)", error);
        }
        self.watch("handle_supervisor_evt", async { self.actor.handle_supervisor_evt(myself, event, state).await })
            .await
    }
}

impl fmt::Debug for HostedHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostedHandle").field("actor", &self.actor.get_id()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
