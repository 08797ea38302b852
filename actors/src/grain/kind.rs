use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroUsize;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use gristmill_core::KindName;
use gristmill_messages::ClusterIdentity;

use crate::call::reserved::is_reserved_kind;
use crate::call::{ActivationHandle, GrainError};
use crate::grain::cell::{Cell, GrainFactory};
use crate::grain::hosted::{HostedCall, HostedHandle};
use crate::grain::intercept::{IncomingCall, Intercepted, Interceptor};
use crate::grain::message_types::MessageTypes;
use crate::grain::settings::{DEFAULT_WRITE_BEHIND_DELAY, KindSettings, OnPanic};
use crate::grain::{Grain, GrainContext, panic_message};
use crate::node::context::ClusterContext;
use crate::node::index::key::Key;
use crate::node::index::{AnyIndex, Index};
use crate::request::GrainClient;

/// About 100 KiB of small messages. Not tuned by measurement.
const DEFAULT_MAILBOX: usize = 1_000;

/// A type of grain that a member hosts: its name, its factory and its limits.
#[derive(Clone)]
pub struct Kind {
    name: KindName,
    pub(super) settings: Arc<KindSettings>,
    factory: Factory,
    /// The names of the grains that are kept active.
    singletons: BTreeSet<String>,
    /// Whether a text is a value of the kind's name type.
    pub(crate) accepts_name: fn(&str) -> bool,
    interceptors: Arc<[Interceptor]>,
    pub(crate) indexes: Vec<AnyIndex>,
    /// For a struct grain, the number of indexes that its block declares. It can have no others.
    pub(crate) declared_indexes: Option<usize>,
    /// Every activation loads a state.
    pub(crate) needs_storage: bool,
    /// It is a struct kind whose memory moves.
    pub(crate) is_movable: bool,
    pub(crate) has_jobs: bool,
    pub(crate) has_write_behind: bool,
}

/// The state of an index that [`Kind::index`] adds. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "`Kind::index` is for trait grains, whose state is a prost message, but `{Self}` is not one",
    note = "a struct grain declares the index as a constant in its `#[grain]` block, and `Kind::of` registers it"
)]
pub trait ProstState: prost::Message + Default + 'static {}

#[diagnostic::do_not_recommend]
impl<S: prost::Message + Default + 'static> ProstState for S {}

#[derive(Clone)]
pub(super) enum Factory {
    Ready(Arc<HandleFactory>),
    /// The services have yet to be built.
    #[cfg_attr(not(feature = "serde"), expect(dead_code, reason = "only struct grains have services"))]
    NeedsContext(Arc<dyn Fn(ClusterContext) -> Arc<HandleFactory> + Send + Sync>),
}

pub(super) type HandleFactory = dyn Fn(Arc<KindSettings>, GrainContext) -> Arc<dyn ActivationHandle> + Send + Sync;

impl Kind {
    /// Creates a kind whose activations are constructed by `factory`.
    #[must_use]
    pub fn new<G: Grain>(name: impl Into<KindName>, factory: impl Fn() -> G + Send + Sync + 'static) -> Self {
        Self::in_cells(name.into(), Arc::new(move || Box::new(factory())))
    }

    fn in_cells(name: KindName, make: GrainFactory) -> Self {
        Self::with_handle_factory(name, move |settings, context| Cell::new(settings, context, Arc::clone(&make)))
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

    fn with_handle_factory<D: ActivationHandle + 'static>(
        name: KindName,
        open: impl Fn(Arc<KindSettings>, GrainContext) -> Arc<D> + Send + Sync + 'static,
    ) -> Self {
        Self::with_factory(name, Factory::Ready(Arc::new(move |settings, context| open(settings, context))))
    }

    pub(super) fn with_factory(name: KindName, factory: Factory) -> Self {
        let settings = KindSettings {
            mailbox: DEFAULT_MAILBOX,
            message_types: MessageTypes::default(),
            on_panic: OnPanic::default(),
            idle_after: Some(Duration::from_secs(60)),
            activation_timeout: Some(Duration::from_secs(60)),
            turn_timeout: None,
            write_behind_delay: DEFAULT_WRITE_BEHIND_DELAY,
            deactivation_timeout: None,
            has_on_deactivate: !is_reserved_kind(name.as_str()),
            step_timeout: None,
            max_concurrent_jobs: None,
            max_concurrent_durable_calls: None,
            holds_diverged_jobs: false,
            creates_on_read: true,
            idle_ignores_ractor_messages: None,
            has_warned_of_ractor_messages: Arc::default(),
            hosted: false,
            is_local: false,
        };
        Self {
            name,
            interceptors: Arc::default(),
            indexes: Vec::new(),
            declared_indexes: None,
            needs_storage: false,
            is_movable: false,
            has_jobs: false,
            has_write_behind: false,
            settings: Arc::new(settings),
            factory,
            singletons: BTreeSet::new(),
            accepts_name: |_| true,
        }
    }

    /// Keeps the grain with this name active, without a caller and without a storage backend. Call it once for each
    /// such grain. If the kind has a `name_type`, pass a number or a string as it is, and any other value as JSON.
    ///
    /// The grain is never idle. It is activated when the first member starts, and again after a move, a failover, a
    /// panic or [`stop`](GrainContext::stop). A failed activation is retried with a backoff of up to 30 s. As for any
    /// grain, two activations may overlap after a partition or a long stall.
    #[doc(alias("always on", "daemon", "leader"))]
    #[must_use]
    pub fn singleton(mut self, name: impl fmt::Display) -> Self {
        self.singletons.insert(name.to_string());
        self
    }

    /// Gives each member that hosts this kind its own activation of each name, for caches and batching. Calls from
    /// such a member stay on it, and other nodes reach one of the hosts. A local grain never moves, and a shutdown
    /// deactivates it after the other grains. It handles one change at a time, so use several names for parallelism.
    ///
    /// The kind cannot have a stored state, an index, a job or a [singleton](Self::singleton). Its grains can send
    /// durable calls. They cannot receive or schedule them, take an idempotency key, subscribe or execute SQL:
    /// the turn that tries fails with [`FailedPrecondition`](crate::ErrorCode::FailedPrecondition).
    #[doc(alias("stateless worker", "StatelessWorker"))]
    #[must_use]
    pub fn local(mut self) -> Self {
        Arc::make_mut(&mut self.settings).is_local = true;
        self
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
    /// hosted actor that holds a [`HostedCall`] or an [`Answer`](crate::Answer). Each ractor message of a hosted actor
    /// counts as a message [by default](Self::idle_ignores_ractor_messages), but the ticks of `Turn::start_timer` do
    /// not. A grain that may have data to save does not become idle in a database outage.
    #[doc(alias("idle timeout", "passivation"))]
    #[must_use]
    pub fn idle_after(mut self, idle: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).idle_after = idle.into();
        self
    }

    /// Sets whether only the calls and one-way messages of the cluster keep a hosted actor active.
    ///
    /// With `true`, an actor that only sends itself ticks becomes [idle](Self::idle_after), as in version 0.1.3. With
    /// `false`, each ractor message and supervision event keeps it active. That is also the default, but it logs one
    /// warning when an actor has had nothing else for ten idle timeouts.
    #[must_use]
    pub fn idle_ignores_ractor_messages(mut self, ignores: bool) -> Self {
        Arc::make_mut(&mut self.settings).idle_ignores_ractor_messages = Some(ignores);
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
    /// A movable grain undoes the turn instead, and stays active. Code that never awaits cannot be interrupted.
    #[must_use]
    pub fn turn_timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.settings).turn_timeout = timeout.into();
        self
    }

    /// Sets the time within which the changes of methods with `#[call(write_behind)]` are stored, and so how much a
    /// crash can lose while the storage backend is available. The default is 5 s.
    ///
    /// The commit begins after 70 % to 90 % of this time, and stores all changes of the grain up to then.
    #[doc(alias("flush interval", "write-back"))]
    #[must_use]
    pub fn write_behind_delay(mut self, delay: Duration) -> Self {
        Arc::make_mut(&mut self.settings).write_behind_delay = delay;
        self
    }

    /// Sets how long a grain that moves or deactivates may take for its running turn, its mailbox and `on_deactivate`.
    /// Then it is stopped at its next await. Calls to the grain wait meanwhile, within their deadlines.
    ///
    /// The default is 10 s, also if the [`turn_timeout`](Self::turn_timeout) is longer, which logs a warning.
    ///
    /// When the member shuts down or is drained, its grace period applies instead. After
    /// [`GrainRef::deactivate`](crate::GrainRef::deactivate), a grain gets at most 10 s.
    ///
    /// The same 10 s apply after an operator has ended the grain, and after a discard. One-way messages wait for the
    /// deactivation for the node's `request_timeout`. An expired timeout logs a warning.
    ///
    /// If many grains of the kind end together, the timeout excludes the wait for the others.
    #[doc(alias("handover", "drain timeout"))]
    #[must_use]
    pub fn deactivation_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.settings).deactivation_timeout = Some(timeout);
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
    ///
    /// A job is always held if a recorded result has another type than its step, or belongs to other atomic parts.
    #[doc(alias = "nondeterminism")]
    #[must_use]
    pub fn hold_diverged_jobs(mut self, holds: bool) -> Self {
        Arc::make_mut(&mut self.settings).holds_diverged_jobs = holds;
        self
    }

    /// Sets whether a read or a stream starts a grain that is not stored, with its default state. That is the default,
    /// so a hook that writes then creates the grain, even a deleted one.
    ///
    /// With `false`, they fail with [`NotFound`](crate::ErrorCode::NotFound) and store nothing, also through a gateway.
    /// This applies to struct grains with a stored state, but not to the reads in an atomic call. A unit struct is
    /// stored once it has written a row or run an SQL statement.
    #[doc(alias("must_exist", "404"))]
    #[must_use]
    pub fn create_on_read(mut self, creates: bool) -> Self {
        Arc::make_mut(&mut self.settings).creates_on_read = creates;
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

    pub(super) fn with_message_types(mut self, types: MessageTypes) -> Self {
        Arc::make_mut(&mut self.settings).message_types = types;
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

    /// Hosts another actor for the grains that meet a condition.
    pub(crate) fn except<A>(self, condition: fn(&GrainContext) -> bool, actor: fn() -> A) -> Self
    where
        A: ractor::Actor<Arguments = Arc<GrainContext>>,
        A::Msg: From<HostedCall>,
    {
        let Factory::Ready(usual) = self.factory.clone() else { return self };
        let open = move |settings, context| -> Arc<dyn ActivationHandle> {
            if condition(&context) { HostedHandle::start(settings, context, actor()) } else { usual(settings, context) }
        };
        Self { factory: Factory::Ready(Arc::new(open)), ..self }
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

    pub(crate) fn is_local(&self) -> bool {
        self.settings.is_local
    }

    pub(crate) fn singletons(&self) -> impl Iterator<Item = ClusterIdentity> {
        self.singletons.iter().map(|name| ClusterIdentity::new(self.name.as_str(), name))
    }

    /// Whether no grain can be activated before [`build_services`](Self::build_services).
    pub(crate) const fn needs_context(&self) -> bool {
        matches!(self.factory, Factory::NeedsContext(_))
    }

    /// Runs the user's function that builds the services, unless it has run. The error describes its panic.
    pub(crate) fn build_services(&mut self, context: ClusterContext) -> Result<(), String> {
        let Factory::NeedsContext(build) = &self.factory else { return Ok(()) };
        let open = catch_unwind(AssertUnwindSafe(|| build(context))).map_err(|panic| {
            format!("the function that builds them for the kind `{}` panicked: {}", self.name, panic_message(&*panic))
        })?;
        self.factory = Factory::Ready(open);
        Ok(())
    }

    /// Creates the handle of a new activation, which has yet to [begin](ActivationHandle::begin). `None` while the kind
    /// [needs a context](Self::needs_context).
    pub(crate) fn open(&self, context: GrainContext) -> Option<Arc<dyn ActivationHandle>> {
        let Factory::Ready(open) = &self.factory else { return None };
        let mut settings = self.settings();
        if self.singletons.contains(&context.identity.identity) {
            Arc::make_mut(&mut settings).idle_after = None;
        }

        if self.interceptors.is_empty() {
            return Some(open(settings, context));
        }
        let cluster = context.cluster.clone();
        let interceptors = Arc::clone(&self.interceptors);
        let message_types = self.settings.message_types;
        Some(Arc::new(Intercepted { inner: open(settings, context), interceptors, message_types, cluster }))
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kind").field("name", &self.name).field("settings", &self.settings).finish_non_exhaustive()
    }
}
