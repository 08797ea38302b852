use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::KindName;

use crate::call::{ActivationHandle, GrainError};
use crate::grain::cell::{Cell, GrainFactory};
use crate::grain::hosted::{HostedCall, HostedHandle};
use crate::grain::intercept::{IncomingCall, Intercepted, Interceptor};
use crate::grain::settings::{KindSettings, OnPanic};
use crate::grain::{Grain, GrainContext};
use crate::node::index::key::Key;
use crate::node::index::{AnyIndex, Index};
use crate::request::GrainClient;

/// About 100 KiB of small messages. Not tuned by measurement.
const DEFAULT_MAILBOX: usize = 1_000;

/// A type of grain that a member hosts: its name, its factory and its limits.
#[derive(Clone)]
pub struct Kind {
    name: KindName,
    settings: Arc<KindSettings>,
    open: Arc<HandleFactory>,
    interceptors: Arc<[Interceptor]>,
    pub(crate) indexes: Vec<AnyIndex>,
    /// For a struct grain, the number of indexes that its block declares. It can have no others.
    pub(crate) declared_indexes: Option<usize>,
    /// Every activation loads a state.
    pub(crate) needs_storage: bool,
}

/// The state of an index that [`Kind::index`] adds. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`Kind::index` is for trait grains, whose state is a prost message, but `{Self}` is not one",
    note = "a struct grain declares the index as a constant in its `#[grain]` block, and `Kind::of` registers it"
)]
pub trait ProstState: prost::Message + Default + 'static {}

#[diagnostic::do_not_recommend]
impl<S: prost::Message + Default + 'static> ProstState for S {}

type HandleFactory = dyn Fn(Arc<KindSettings>, GrainContext) -> Arc<dyn ActivationHandle> + Send + Sync;

impl Kind {
    /// Creates a kind whose activations are constructed by `factory`.
    #[must_use]
    pub fn new<G: Grain>(name: impl Into<KindName>, factory: impl Fn() -> G + Send + Sync + 'static) -> Self {
        let make: GrainFactory<G> = Arc::new(factory);
        Self::with_handle_factory(name.into(), move |settings, context| Cell::new(settings, context, Arc::clone(&make)))
    }

    /// Creates a kind whose activations are ractor actors, constructed by `factory`. Each actor takes the
    /// [`GrainContext`] as its argument, and receives each message as a [`HostedCall`]. An actor that panics or returns
    /// an error is deactivated. `factory` must return immediately, so do slow work in `pre_start`. Errors from
    /// `pre_start` are treated like those from [`on_activate`](Grain::on_activate) if they are a
    /// [`GrainError`](crate::GrainError) or convert to one with `?`.
    ///
    /// The actor receives every message that enters its mailbox, even if the caller has stopped waiting: see
    /// [`Call::time_left`](crate::Call::time_left). An idle ractor actor uses about 7 KB, an idle [`Grain`] less than 1
    /// KB.
    #[must_use]
    pub fn actor<A>(name: impl Into<KindName>, factory: impl Fn() -> A + Send + Sync + 'static) -> Self
    where
        A: ractor::Actor<Arguments = Arc<GrainContext>>,
        A::Msg: From<HostedCall>,
    {
        let mut kind = Self::with_handle_factory(name.into(), move |settings, context| {
            HostedHandle::start(settings, context, factory())
        });
        Arc::make_mut(&mut kind.settings).hosted = true;
        kind
    }

    pub(super) fn with_handle_factory<D: ActivationHandle + 'static>(
        name: KindName,
        open: impl Fn(Arc<KindSettings>, GrainContext) -> Arc<D> + Send + Sync + 'static,
    ) -> Self {
        let settings = KindSettings {
            mailbox: DEFAULT_MAILBOX,
            on_panic: OnPanic::default(),
            idle_after: Some(Duration::from_secs(60)),
            activation_timeout: Some(Duration::from_secs(60)),
            turn_timeout: None,
            write_behind_delay: Duration::from_secs(5),
            step_timeout: None,
            max_concurrent_jobs: None,
            max_concurrent_durable_calls: None,
            holds_diverged_jobs: false,
            hosted: false,
        };
        Self {
            name,
            interceptors: Arc::default(),
            indexes: Vec::new(),
            declared_indexes: None,
            needs_storage: false,
            settings: Arc::new(settings),
            open: Arc::new(move |settings, context| open(settings, context) as Arc<dyn ActivationHandle>),
        }
    }

    /// Sets the mailbox capacity. The default is 1,000, which is not tuned by measurement. When the mailbox is full,
    /// senders retry within their node's retry budget. A larger mailbox hides a slow grain for longer; a smaller one
    /// rejects bursts.
    ///
    /// The grain dequeues all waiting messages as one batch, after which the mailbox can fill again.
    ///
    /// The reads of a struct grain bypass the mailbox, and as many of them may be in flight.
    #[must_use]
    pub fn mailbox(mut self, messages: NonZeroUsize) -> Self {
        Arc::make_mut(&mut self.settings).mailbox = messages.get();
        self
    }

    /// Sets the policy for a panic in a turn. The default is [`OnPanic::Deactivate`]. For a struct grain it is
    /// [`OnPanic::Keep`], because the change is undone.
    #[must_use]
    pub fn on_panic(mut self, policy: OnPanic) -> Self {
        Arc::make_mut(&mut self.settings).on_panic = policy;
        self
    }

    /// Sets the idle timeout: a grain that receives no message for this long is deactivated, up to 10 s later. The
    /// default is 60 s; `None` disables it.
    ///
    /// A grain with a [timer](GrainContext::timer) or a [spawned](GrainContext::spawn) task is not idle, nor is a
    /// hosted actor that holds a [`HostedCall`] or an [`Answer`](crate::Answer).
    #[doc(alias("idle timeout", "passivation"))]
    #[must_use]
    pub fn idle_after(mut self, idle: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).idle_after = idle.into();
        self
    }

    /// Sets the timeout for `on_activate`, or for the `pre_start` of a hosted actor. When it expires, the activation is
    /// cancelled and its callers receive an error. The default is 60 s, which is not tuned by measurement. With `None`
    /// there is no timeout, and a hanging activation blocks all other activations of its identity.
    ///
    /// A caller's deadline does not cancel the activation, so the next caller may find the grain active.
    #[must_use]
    pub fn activation_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).activation_timeout = timeout.into();
        self
    }

    /// Sets the timeout for handling one message. When it expires, the activation ends without `on_deactivate`, because
    /// its state may be inconsistent, and the caller receives [`RequestError::UnknownOutcome`](crate::RequestError).
    /// Queued messages go to the next activation. The default is `None`: there is no timeout, and a hanging turn blocks
    /// the grain.
    ///
    /// Code that never awaits cannot be interrupted.
    #[must_use]
    pub fn turn_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).turn_timeout = timeout.into();
        self
    }

    /// Sets the time within which the changes of methods with `#[call(write_behind)]` are stored, and so how much a
    /// crash can lose. The default is 5 s.
    ///
    /// The commit begins after 60 % to 90 % of this time, and stores all changes of the grain up to then.
    #[doc(alias("flush interval", "write-back"))]
    #[must_use]
    pub fn write_behind_delay(mut self, delay: Duration) -> Self {
        Arc::make_mut(&mut self.settings).write_behind_delay = delay;
        self
    }

    /// Sets the timeout for the work of one step of a job. When it expires, the work is dropped and the step fails, so
    /// the job is retried and can reach its fallback. The default is `None`: no timeout. Waits are not limited.
    ///
    /// The work may have had its effect. Code that never awaits cannot be interrupted.
    #[must_use]
    pub fn step_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).step_timeout = timeout.into();
        self
    }

    /// Limits how many jobs of this kind run a step at the same time on each member. The others wait before their next
    /// step, in the order of their arrival. The default is `None`: there is no limit.
    ///
    /// A job that sleeps, waits or updates its grain does not count. The concurrent steps of one job count once. Set a
    /// [`step_timeout`](Self::step_timeout) too, because a step that hangs keeps counting.
    #[doc(alias("concurrency limit", "semaphore"))]
    #[must_use]
    pub fn max_concurrent_jobs(mut self, limit: impl Into<Option<NonZeroUsize>>) -> Self {
        Arc::make_mut(&mut self.settings).max_concurrent_jobs = limit.into();
        self
    }

    /// Limits how many durable calls, scheduled calls and messages of typed topics the grains of this kind handle at
    /// the same time on each member. Each counts until its commit. The default is `None`: there is no limit.
    ///
    /// Direct calls are neither counted nor delayed. Set a [`turn_timeout`](Self::turn_timeout) too, because a method
    /// that hangs keeps counting.
    #[doc(alias("concurrency limit", "semaphore"))]
    #[must_use]
    pub fn max_concurrent_durable_calls(mut self, limit: impl Into<Option<NonZeroUsize>>) -> Self {
        Arc::make_mut(&mut self.settings).max_concurrent_durable_calls = limit.into();
        self
    }

    /// Holds a job that would end without having reached all of its recorded steps, as after a rollback to a version
    /// that lacks one. By default, such a job ends and is reported.
    ///
    /// A held job keeps its steps and is listed as failing, but its fallback is not sent. It is retried at least once a
    /// minute, until a version reaches the steps or declares them with `Job::removed_steps`, or an operator discards
    /// it. The setting takes effect in the version that lacks the step, so deploy it before the version that adds one.
    #[doc(alias = "nondeterminism")]
    #[must_use]
    pub fn hold_diverged_jobs(mut self, holds: bool) -> Self {
        Arc::make_mut(&mut self.settings).holds_diverged_jobs = holds;
        self
    }

    /// Adds an interceptor, which checks each direct call and one-way message to a grain of this kind. If it returns an
    /// error, such as [`GrainError::permission_denied`], the caller receives that and the method does not run.
    ///
    /// It runs on the grain's member, before the mailbox and before the stored reply for an idempotency key is looked
    /// up, so a denial is never stored. It must not block. Interceptors run in the order in which they were added,
    /// after [those of the node](crate::ClusterConfigBuilder::intercept).
    ///
    /// It does not run for durable calls, which a new rule would otherwise reject while they wait, nor for a grain's
    /// timers and calls through `me()`. A reminder is delivered even if it is denied. A retry is checked again. A
    /// stream is checked when it is opened.
    #[doc(alias("middleware", "authorization", "filter"))]
    #[must_use]
    pub fn intercept(
        mut self,
        interceptor: impl Fn(&IncomingCall<'_>) -> Result<(), GrainError> + Send + Sync + 'static,
    ) -> Self {
        self.interceptors = self.interceptors.iter().cloned().chain([Arc::new(interceptor) as Interceptor]).collect();
        self
    }

    /// Adds the interceptors of the node before those of the kind.
    pub(crate) fn intercept_first(&mut self, first: &[Interceptor]) {
        self.interceptors = first.iter().chain(&*self.interceptors).cloned().collect();
    }

    /// Adds an index, by which the grains of this kind can be [queried](crate::ClusterContext::find). A new index is
    /// built from the stored states as soon as all members that host the kind declare it.
    ///
    /// This is for trait grains, and `S` is a prost message. A struct grain declares its indexes in its block.
    #[must_use]
    pub fn index<C, S, K>(mut self, index: Index<C, S, K>) -> Self
    where
        C: GrainClient,
        S: ProstState,
        K: Key + 'static,
    {
        self.indexes.push(AnyIndex::new(C::KIND, index));
        self
    }

    /// The name of the kind.
    #[must_use]
    pub const fn name(&self) -> &KindName {
        &self.name
    }

    pub(crate) fn has_interceptors(&self) -> bool {
        !self.interceptors.is_empty()
    }

    pub(crate) fn is_hosted(&self) -> bool {
        self.settings.hosted
    }

    pub(crate) fn settings(&self) -> Arc<KindSettings> {
        Arc::clone(&self.settings)
    }

    /// Creates the handle of a new activation, which has yet to [begin](ActivationHandle::begin).
    pub(crate) fn open(&self, context: GrainContext) -> Arc<dyn ActivationHandle> {
        if self.interceptors.is_empty() {
            return (self.open)(self.settings(), context);
        }
        let cluster = context.cluster.clone();
        let interceptors = Arc::clone(&self.interceptors);
        Arc::new(Intercepted { inner: (self.open)(self.settings(), context), interceptors, cluster })
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kind").field("name", &self.name).field("settings", &self.settings).finish_non_exhaustive()
    }
}
