//! Hosts a struct grain: its kind, and the handle that separates its reads from its changes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gristmill_core::placement::DeactivationReason;
use gristmill_core::placement::memory::{MemoryUse, Reclaim};
use gristmill_core::request::NotDeliveredReason;
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use super::changes::{Changes, has_hooks};
use crate::call::reserved::JOB;
use crate::call::{ActivationHandle, ActivationStatus, Envelope, GrainError, KEYED, KeyedCall, Refused, json};
use crate::grain::GrainContext;
use crate::grain::cell::Cell;
use crate::grain::kind::{Factory, HandleFactory, Kind};
use crate::grain::settings::{KindSettings, OnPanic};
use crate::grain::struct_grain::job::supervisor::JobHost;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{GrainState, Method, Shape};
use crate::grain::struct_grain::shared::state::Current;
use crate::node::context::ClusterContext;
use crate::persistence::Driver;
use crate::request::GrainClient;

impl Kind {
    /// Creates the kind of a [struct grain](macro@crate::grain), with the indexes that its block declares.
    #[must_use]
    pub fn of<G: GrainState<Services: NoServices<G>>>() -> Self {
        Self::with::<G>(G::Services::NONE)
    }

    /// Like [`of`](Self::of), for a grain whose methods take a value by reference, such as an HTTP client. All
    /// activations on this member share it. For a `&dyn Trait`, pass an `Arc<dyn Trait>`.
    #[must_use]
    pub fn with<G: GrainState>(services: G::Services) -> Self {
        Self::of_struct::<G>(Factory::Ready(handle_factory::<G>(services)))
    }

    /// Like [`with`](Self::with), for services that call grains or publish.
    ///
    /// Each member calls `build` once, after it has joined and before it activates a grain of this kind. A client does
    /// not call it. It must not block, and its panic fails the start. The context stays valid across rejoins. Calls
    /// that the services make during a turn inherit its deadline and metadata, like those of the grain itself.
    #[doc(alias = "dependency injection")]
    #[must_use]
    pub fn with_context<G: GrainState>(build: impl Fn(ClusterContext) -> G::Services + Send + Sync + 'static) -> Self {
        Self::of_struct::<G>(Factory::NeedsContext(Arc::new(move |context| handle_factory::<G>(build(context)))))
    }

    fn of_struct<G: GrainState>(factory: Factory) -> Self {
        let mut kind = Self::with_factory(G::Client::KIND.into(), factory).on_panic(OnPanic::Keep);
        kind.accepts_name = |name| json::name_from_text::<G::Name>(name).is_some();
        kind.indexes = G::__indexes().into_iter().map(|index| index.0).collect();
        kind.declared_indexes = Some(kind.indexes.len());
        kind.needs_storage = G::__FORMAT.is_some();
        kind
    }
}

/// The services of a grain that takes none. This trait exists only to improve the compiler's error message.
#[diagnostic::on_unimplemented(
    message = "a method of `{G}` takes a parameter by reference, so its host has to provide a `{Self}`",
    label = "write `Kind::with::<{G}>(value)`",
    note = "if callers are meant to send it, take the parameter by value, without `&`",
    note = "if the method is a helper function, put it into another `impl` block"
)]
pub trait NoServices<G> {
    /// The value.
    const NONE: Self;
}

#[diagnostic::do_not_recommend]
impl<G> NoServices<G> for () {
    const NONE: Self = ();
}

struct StructHandle<G: GrainState> {
    cell: Arc<Cell>,
    activation: Arc<Activation<G>>,
    jobs: Option<Arc<JobHost<G>>>,
    max_reads: usize,
    is_draining: AtomicBool,
}

fn handle_factory<G: GrainState>(services: G::Services) -> Arc<HandleFactory> {
    let services = Arc::new(services);
    Arc::new(move |settings, context| StructHandle::<G>::new(settings, context, Arc::clone(&services)))
}

/// Creates the driver of a struct grain's activation.
pub(crate) fn create_driver(context: &GrainContext) -> &Arc<Driver> {
    context.driver.get_or_init(|| {
        let storage = Driver::storage_or_none(context.cluster.storage());
        let cluster = context.cluster.clone();
        let driver = Driver::new(storage, cluster, Arc::clone(&context.identity), (context.activation, context.epoch));
        Arc::new(driver.for_struct_grain())
    })
}

impl<G: GrainState> StructHandle<G> {
    fn new(settings: Arc<KindSettings>, context: GrainContext, services: Arc<G::Services>) -> Arc<Self> {
        let driver = Arc::clone(create_driver(&context));
        let activation = Arc::new(Activation::new(context.for_turn(), driver, services));
        let jobs =
            const { Method::has_jobs::<G>() }.then(|| JobHost::new(Arc::clone(&activation), Arc::clone(&settings)));
        if let Some(jobs) = &jobs {
            activation.driver.set_deletion_hooks(jobs);
        }
        if const { Method::has_write_behind::<G>() } {
            activation.driver.enable_write_behind(&activation, settings.write_behind_delay);
        }
        let make = {
            let activation = Arc::clone(&activation);
            let jobs = jobs.clone();
            move || Changes { activation: Arc::clone(&activation), jobs: jobs.clone(), was_called: false }
        };
        let max_reads = settings.mailbox;
        Arc::new(Self {
            cell: Cell::new(settings, context, Arc::new(move || Box::new(make()))),
            activation,
            jobs,
            max_reads,
            is_draining: AtomicBool::new(false),
        })
    }

    /// Returns the method of a message, if it is a read or a stream whose caller waits.
    fn read_method(envelope: &Envelope) -> Option<&'static Method> {
        envelope
            .origin
            .deadline
            .and_then(|_| Method::find::<G>(envelope))
            .filter(|method| matches!(method.shape, Shape::Read | Shape::Stream))
    }

    /// Does what cannot wait for the mailbox. Returns `false` if the message is answered.
    #[inline]
    fn admit(&self, envelope: &mut Envelope) -> bool {
        if !envelope.is_reserved() {
            return true;
        }
        if let Some(jobs) = &self.jobs
            && envelope.message == JOB
        {
            jobs.arrived(envelope);
        }
        let Err(denial) = Self::check_keyed_caller(envelope) else { return true };
        // Placement may have left the start of the activation to this message.
        self.cell.begin();
        envelope.reply.take().answer(Err(denial));
        false
    }

    /// Checks the caller of a `self_only` method before its idempotency key is looked up. Otherwise another caller
    /// would get the stored reply for the grain's own key, or store its denial.
    #[inline]
    fn check_keyed_caller(envelope: &Envelope) -> Result<(), GrainError> {
        let mut guarded = G::__METHODS.iter().filter(|method| method.is_self_only).peekable();
        if guarded.peek().is_some()
            && envelope.message == KEYED
            && let Ok(call) = envelope.data.decode::<KeyedCall>()
            && let Some(method) = guarded.find(|method| method.name == call.method)
        {
            return method.check_caller(|| envelope.origin.metadata.is_own());
        }
        Ok(())
    }

    fn has_running_job(&self) -> bool {
        if self.jobs.is_none() {
            return false;
        }
        let snapshot = self.activation.driver.latest_snapshot();
        Current::<G>::of(snapshot.as_ref()).is_ok_and(|current| current.jobs.as_ref().is_some_and(|it| it.is_busy()))
    }

    fn read(&self, envelope: Envelope, method: &'static Method, limit: usize) -> Result<(), Refused> {
        // The next activation waits for the running change, which may be slow or may itself wait for this read.
        if self.is_draining.load(Ordering::Acquire) && self.activation.driver.turn(|_| ()).is_none() {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        if !self.activation.view.initialized() {
            if const { has_hooks::<G>() } {
                self.activation.driver.request_start();
            }
            self.cell.begin();
        }
        self.activation.start_read(envelope, method, limit)
    }
}

impl<G: GrainState> ActivationHandle for StructHandle<G> {
    fn identity(&self) -> &Arc<ClusterIdentity> {
        self.cell.identity()
    }

    fn begin(&self) {
        self.cell.begin();
    }

    fn deliver(&self, mut envelope: Envelope) -> Result<(), Refused> {
        match Self::read_method(&envelope) {
            None if !self.admit(&mut envelope) => Ok(()),
            Some(method) => self.read(envelope, method, self.max_reads),
            None => self.cell.deliver(envelope),
        }
    }

    fn deliver_late(&self, mut envelope: Envelope) -> Result<(), Refused> {
        match Self::read_method(&envelope) {
            None if !self.admit(&mut envelope) => Ok(()),
            Some(method) => self.read(envelope, method, usize::MAX),
            None => self.cell.deliver_late(envelope),
        }
    }

    fn drain(&self, reason: DeactivationReason) {
        self.is_draining.store(true, Ordering::Release);
        // The running turn may hang until the activation is stopped.
        self.activation.driver.flush_continuously();
        self.cell.drain(reason);
    }

    fn stop(&self) {
        self.cell.stop();
        // A cold cell has no task that would end the reads. That of a grain which writes behind flushes first.
        if const { !Method::has_write_behind::<G>() } {
            self.activation.driver.end_reads(Driver::stopping());
        }
    }

    fn abandon(&self) {
        if const { Method::has_write_behind::<G>() } {
            self.activation.driver.end_reads(Driver::stopping());
        }
    }

    fn preempt(&self) -> bool {
        let is_preempted = const { Method::has_write_behind::<G>() } && !self.activation.driver.is_closed();
        if is_preempted {
            self.cell.stop();
        }
        is_preempted
    }

    fn discard(&self) {
        self.activation.driver.discard();
        self.cell.discard();
    }

    fn sweep(&self, interval: Duration) -> bool {
        // In an outage, a grain that writes behind can still answer, whereas its next activation could not.
        let is_in_outage = || const { Method::has_write_behind::<G>() } && self.activation.driver.is_in_outage();
        if self.activation.take_was_read() || self.has_running_job() || is_in_outage() {
            self.cell.reset_idle_time();
        }
        self.cell.sweep(interval)
    }

    fn memory_use(&self) -> MemoryUse {
        self.cell.memory_use()
    }

    fn reclaim(&self) -> Reclaim {
        let is_reading = self.activation.reads_in_flight.load(Ordering::Relaxed) > 0;
        if G::__FORMAT.is_none() || is_reading || self.has_running_job() {
            return Reclaim::Refused;
        }
        self.cell.reclaim()
    }

    fn expire(&self, now: Instant) -> Option<Instant> {
        self.cell.expire(now)
    }

    fn status(&self) -> ActivationStatus {
        self.cell.status()
    }

    fn is_caller_gone(&self) -> bool {
        self.cell.is_caller_gone()
    }
}

impl<G: GrainState> fmt::Debug for StructHandle<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cell.fmt(f)
    }
}
