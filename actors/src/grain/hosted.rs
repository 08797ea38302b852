//! Ractor actors that are hosted as grains.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt;
use gristmill_core::placement::{DeactivationReason, Unresolved};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::StorageError;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorRuntime, ActorStatus, SpawnErr, SupervisionEvent};
use smol_str::SmolStr;
use tokio::time::Instant;

use crate::call::outcome::Outcome;
use crate::call::request_error::RequestError;
use crate::call::trace::CallSpan;
use crate::call::{
    ActivationHandle, ActivationStatus, Call, Ended, Envelope, ErrorCode, GrainError, Refused, Reply, ReplyTo,
};
use crate::grain::GrainContext;
use crate::grain::settings::KindSettings;
use crate::request::serve_backlog;
use crate::runtime::ractor_features::local_message;
use crate::runtime::sync::lock;

/// A message to a ractor actor that is hosted as a grain. If it is dropped unopened, the caller is told that it was not
/// handled.
#[derive(Debug)]
pub struct HostedCall(
    /// None once it is opened.
    Option<(Envelope, Place)>,
);

local_message!(HostedCall);

/// The right to answer a [`HostedCall`], now or later, from any task. Until then the actor is not idle.
#[derive(Debug)]
#[must_use = "dropped, it tells the caller that the outcome is unknown"]
pub struct Answer {
    reply: ReplyTo,
    mailbox: Mailbox,
    method: SmolStr,
    span: Option<Box<CallSpan>>,
}

/// What is known of an actor's mailbox. Each unopened call and each [`Answer`] holds a reference. With only the handle's
/// left, the actor is idle.
type Mailbox = Arc<Mail>;

#[derive(Debug)]
struct Mail {
    waiting: AtomicUsize,
    /// Messages that it ever got.
    taken: AtomicU64,
    ending: Arc<Ending>,
    left: Left,
    context: Arc<GrainContext>,
}

/// None once the next activation may begin.
type Left = Arc<Mutex<Option<Unhandled>>>;

/// The one-way messages that an actor leaves behind when it ends, by their [`Place`].
#[derive(Debug)]
struct Unhandled {
    /// Only its status shows that an actor was killed.
    actor: ActorCell,
    messages: BTreeMap<u64, Envelope>,
}

/// A place in a mailbox, and its number.
#[derive(Debug)]
struct Place(Mailbox, u64);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl HostedCall {
    /// Opens the message: `handle` reads it, and keeps or uses the [`Answer`].
    pub fn open<T>(self, handle: impl FnOnce(Call<'_>, Answer) -> T) -> T {
        let mut this = self;
        // Only this and `drop` take it.
        let Some((mut envelope, place)) = this.0.take() else { unreachable!("a call is opened once") };
        let (method, span) = (envelope.message.clone(), place.0.context.span(&envelope));
        let _entered = span.as_deref().map(CallSpan::enter);
        let answer = Answer { reply: envelope.reply.take(), mailbox: Arc::clone(&place.0), method, span };
        place.0.context.has_begun();
        drop(place);
        handle(Call::new(&envelope), answer)
    }
}

impl Drop for HostedCall {
    /// A one-way message that an actor leaves behind when it ends goes to the next activation.
    fn drop(&mut self) {
        let Some((envelope, place)) = self.0.take() else { return };
        let Mail { ending, left, context, .. } = &*place.0;
        if !envelope.is_one_way() {
            return;
        }
        if let Some(Unhandled { actor, messages }) = &mut *lock(left) {
            if ending.has_begun() || actor.get_status() >= ActorStatus::Stopping {
                messages.insert(place.1, envelope);
            }
            return;
        }
        // It has outlived its activation.
        let GrainContext { cluster, identity, .. } = &**context;
        cluster.instance().backlog.add(identity, envelope);
        serve_backlog(cluster.instance(), identity);
    }
}

impl Answer {
    /// Answers the caller.
    pub fn send(self, answer: Result<Reply, GrainError>) {
        if let Err(error) = &answer {
            self.mailbox.context.failed(&self.method, self.span.as_deref(), Outcome::of(error), error);
        }
        self.reply.answer(answer);
    }

    /// Tells the caller that the message was not handled.
    pub(crate) fn refuse(self, reason: NotDeliveredReason) {
        self.reply.not_delivered(reason);
    }
}

/// The handle of a hosted actor. A ractor mailbox has neither bound nor length, so messages are counted here.
pub(super) struct HostedHandle<A: Actor> {
    actor: ActorRef<A::Msg>,
    settings: Arc<KindSettings>,
    mailbox: Mailbox,
    idle_sweeps: AtomicU32,
}

/// Why the actor ends. Once this is set, it gets no messages.
#[derive(Debug, Default)]
struct Ending {
    reason: Mutex<Option<DeactivationReason>>,
    /// Held from the admission of a message until it is in the mailbox. The end waits for it, since a message that
    /// misses the mailbox would reach the next activation after later ones.
    admission: Mutex<()>,
}

impl Ending {
    /// None if the end has begun.
    fn admit(&self) -> Option<MutexGuard<'_, ()>> {
        Some(lock(&self.admission)).filter(|_| !self.has_begun())
    }

    fn has_begun(&self) -> bool {
        lock(&self.reason).is_some()
    }

    /// Returns the reason that applies, which may be an earlier one.
    fn begin(&self, reason: DeactivationReason) -> DeactivationReason {
        let _admission = lock(&self.admission);
        *lock(&self.reason).get_or_insert(reason)
    }

    /// A failure replaces an earlier reason.
    fn fail(&self, reason: DeactivationReason) {
        let _admission = lock(&self.admission);
        *lock(&self.reason) = Some(reason);
    }
}

impl<A> HostedHandle<A>
where
    A: Actor<Arguments = Arc<GrainContext>>,
    A::Msg: From<HostedCall>,
{
    pub(super) fn start(settings: Arc<KindSettings>, context: GrainContext, actor: A) -> Arc<Self> {
        let (context, ending) = (Arc::new(context), Arc::<Ending>::default());
        // The caller may be on another runtime.
        let _on_the_nodes_runtime = context.cluster.node().runtime.enter();
        let watched =
            Watched { actor, context: Arc::clone(&context), settings: Arc::clone(&settings), ending: ending.clone() };
        let (actor, started) = match ActorRuntime::spawn_instant(None, watched, Arc::clone(&context)) {
            Ok(spawned) => spawned,
            // Only a taken name fails here.
            Err(error) => unreachable!("an actor without a name did not spawn: {error}"),
        };
        let left = Left::new(Mutex::new(Some(Unhandled { actor: actor.get_cell(), messages: BTreeMap::new() })));
        let (ends, leaves, this) = (ending.clone(), Arc::clone(&left), Arc::clone(&context));
        tokio::spawn(async move {
            let cluster = &context.cluster;
            let started = started.await.map_err(|error| Unresolved::ActivationFailed(error.to_string()));
            let ended = match started.and_then(|started| started.map_err(refusal)) {
                Ok(running) => {
                    context.activated();
                    // Ractor catches a panic of the actor, which ends like any other.
                    let _ = running.await;
                    Ended::Deactivated(context.activation, ends.begin(DeactivationReason::Stopped))
                }
                Err(refusal) => {
                    ends.begin(DeactivationReason::Stopped);
                    Ended::NotActivated(context.activation, refusal)
                }
            };
            context.end_work().await;
            // In one piece, and before the next activation can get later messages.
            let left = lock(&leaves).take().map(|left| left.messages).unwrap_or_default();
            cluster.instance().backlog.give_back(&context.identity, left.into_values());
            cluster.ended(ended);
            serve_backlog(cluster.instance(), &context.identity);
        });
        let (waiting, taken) = (AtomicUsize::new(0), AtomicU64::new(0));
        let mail = Mail { waiting, taken, ending, left, context: this };
        Arc::new(Self { actor, settings, mailbox: Arc::new(mail), idle_sweeps: AtomicU32::new(0) })
    }

    /// Queues a message, if there are fewer than the limit.
    fn take_in(&self, mut envelope: Envelope, limit: usize) -> Result<(), Refused> {
        if envelope.is_own() {
            let problem = "an actor takes no stored calls, and no calls with a key (+once): that needs a grain";
            envelope.reply.take().answer(Err(GrainError::new(ErrorCode::Unimplemented, problem)));
            return Ok(());
        }
        let Some(_admission) = self.mailbox.ending.admit() else {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        };
        let waiting = self.mailbox.waiting.fetch_add(1, Ordering::Relaxed);
        let place = Place(Arc::clone(&self.mailbox), self.mailbox.taken.fetch_add(1, Ordering::Relaxed));
        if waiting >= limit {
            return Err((NotDeliveredReason::Overloaded, Box::new(envelope)));
        }
        self.idle_sweeps.store(0, Ordering::Relaxed);
        if let Err(returned) = self.actor.cast(A::Msg::from(HostedCall(Some((envelope, place))))) {
            // It has ended by itself. Dropping the message tells the caller.
            lock(&self.mailbox.ending.reason).get_or_insert(DeactivationReason::Stopped);
            drop(returned);
        }
        Ok(())
    }
}

impl<A> ActivationHandle for HostedHandle<A>
where
    A: Actor<Arguments = Arc<GrainContext>>,
    A::Msg: From<HostedCall>,
{
    fn identity(&self) -> &Arc<ClusterIdentity> {
        &self.mailbox.context.identity
    }

    fn status(&self) -> ActivationStatus {
        let (Mail { waiting, context, .. }, is_busy) = (&*self.mailbox, Arc::strong_count(&self.mailbox) > 1);
        let (waiting, mailbox) = (waiting.load(Ordering::Relaxed), self.settings.mailbox);
        ActivationStatus { since: context.since, epoch: context.epoch, waiting, mailbox, is_busy }
    }

    fn needs_timers(&self) -> bool {
        true
    }

    fn expire(&self, _: Instant) -> Option<Instant> {
        None
    }

    fn deliver(&self, envelope: Envelope) -> Result<(), Refused> {
        self.take_in(envelope, self.settings.mailbox)
    }

    fn deliver_late(&self, envelope: Envelope) -> Result<(), Refused> {
        self.take_in(envelope, usize::MAX)
    }

    fn drain(&self, reason: DeactivationReason) {
        self.mailbox.ending.begin(reason);
        if self.actor.drain().is_err() {
            tracing::debug!("a hosted actor had ended before it was drained");
        }
    }

    fn stop(&self) {
        self.mailbox.ending.begin(DeactivationReason::Unresponsive);
        self.actor.kill();
    }

    fn sweep(&self, every: Duration) -> bool {
        if Arc::strong_count(&self.mailbox) > 1 {
            self.idle_sweeps.store(0, Ordering::Relaxed);
            return false;
        }
        let idle_sweeps = self.idle_sweeps.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        if idle_sweeps > 1 && self.actor.get_status() == ActorStatus::Running {
            self.mailbox.context.has_begun();
        }
        self.settings.is_idle(idle_sweeps, every) && !self.mailbox.context.works()
    }
}

/// What callers are told of an actor that did not start: as of other grains, whether another activation may.
fn refusal(error: SpawnErr) -> Unresolved {
    let why = error.to_string();
    let SpawnErr::StartupFailed(error) = error else { return Unresolved::ActivationFailed(why) };
    let known = error
        .downcast::<GrainError>()
        .map(|error| *error)
        .or_else(|error| error.downcast::<StorageError>().map(|error| GrainError::from(*error)))
        .or_else(|error| error.downcast::<RequestError>().map(|error| GrainError::from(*error)));
    match known {
        Ok(error) if error.may_pass() => Unresolved::Unavailable(why),
        Ok(_) | Err(_) => Unresolved::ActivationFailed(why),
    }
}

/// Lets an actor begin something only while this node surely lives, ends one that takes too long, and notes that it
/// failed, which ractor tells only to a supervisor.
struct Watched<A> {
    actor: A,
    context: Arc<GrainContext>,
    settings: Arc<KindSettings>,
    ending: Arc<Ending>,
}

async fn within<T>(
    limit: Option<Duration>,
    turn: impl Future<Output = Result<T, ActorProcessingErr>>,
) -> Result<T, ActorProcessingErr> {
    let Some(limit) = limit else { return turn.await };
    let done = tokio::time::timeout(limit, turn).await;
    done.unwrap_or_else(|_| Err(TookTooLong(limit).into()))
}

/// Notices a kill during `post_start`, after which ractor drops the mailbox before it changes the status.
struct EndOnDrop<'a>(Option<&'a Ending>);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(ending) = self.0 {
            ending.begin(DeactivationReason::Stopped);
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("it took longer than {0:?}")]
struct TookTooLong(Duration);

impl<A: Actor> Watched<A> {
    async fn watch(
        &self,
        turn: impl Future<Output = Result<(), ActorProcessingErr>> + Send,
    ) -> Result<(), ActorProcessingErr> {
        self.context.cluster.lease().held().await;
        let done = AssertUnwindSafe(turn).catch_unwind().await;
        match &done {
            Ok(Ok(())) => {}
            Ok(Err(error)) if error.is::<TookTooLong>() => self.ending.fail(DeactivationReason::Unresponsive),
            Ok(Err(_)) | Err(_) => self.ending.fail(DeactivationReason::Panicked),
        }
        done.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

#[async_trait]
impl<A: Actor> Actor for Watched<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(
        &self,
        myself: ActorRef<A::Msg>,
        arguments: A::Arguments,
    ) -> Result<A::State, ActorProcessingErr> {
        self.context.cluster.lease().held().await;
        within(self.settings.activation_timeout, self.actor.pre_start(myself, arguments)).await
    }

    async fn post_start(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        let mut killed = EndOnDrop(Some(&self.ending));
        let done = self.watch(async { self.actor.post_start(myself, state).await }).await;
        killed.0 = None;
        done
    }

    async fn post_stop(&self, myself: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        self.ending.begin(DeactivationReason::Stopped);
        self.watch(async { self.actor.post_stop(myself, state).await }).await
    }

    async fn handle(
        &self,
        myself: ActorRef<A::Msg>,
        message: A::Msg,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        let turn = self.actor.handle(myself, message, state);
        self.watch(within(self.settings.turn_timeout, turn)).await
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.watch(async { self.actor.handle_supervisor_evt(myself, event, state).await }).await
    }
}

impl<A: Actor> fmt::Debug for HostedHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostedHandle").field("actor", &self.actor.get_id()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
