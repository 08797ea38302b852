//! The handle of a struct grain, which separates its reads from its changes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gristmill_core::placement::beginning::{Beginning, Step};
use gristmill_core::placement::deactivation::{Cause, Ending, Memory, Phase, Start, Unsaved};
use gristmill_core::placement::demand::Demand;
use gristmill_core::placement::memory::{MemoryUse, Reclaim};
use gristmill_core::request::NotDeliveredReason;
use gristmill_core::transaction::IdempotencyKey;
use gristmill_core::transaction::recovery::Durability;
use gristmill_messages::ClusterIdentity;
use tokio::time::Instant;

use super::changes::Changes;
use crate::call::{ActivationHandle, ActivationStatus, Envelope, GrainError, KeyedCall, Refused, Reply, Reserved};
use crate::grain::GrainContext;
use crate::grain::cell::{AnyGrain, Cell};
use crate::grain::settings::KindSettings;
use crate::grain::struct_grain::job::host::JobHost;
use crate::grain::struct_grain::shared::activation::Activation;
use crate::grain::struct_grain::shared::definition::{Method, Shape};
use crate::grain::struct_grain::shared::erased::{AnyServices, Definition};
use crate::grain::struct_grain::shared::state::Current;
use crate::persistence::Driver;

/// What a member needs to host a kind, apart from its services.
#[derive(Clone, Copy)]
pub(super) struct StructKind {
    pub(super) definition: &'static Definition,
    /// Creates the grain that the cell runs.
    pub(super) grain: fn(Changes) -> Box<dyn AnyGrain>,
}

pub(super) struct StructHandle {
    cell: Arc<Cell>,
    activation: Arc<Activation>,
    jobs: Option<Arc<JobHost>>,
    max_reads: usize,
}

/// Creates the driver of a struct grain's activation.
pub(crate) fn create_driver<'a>(definition: &Definition, context: &'a GrainContext) -> &'a Arc<Driver> {
    context.driver.get_or_init(|| {
        let durability = match definition.format {
            Some(_) => Durability::Stored,
            None if context.cluster.original_node().config.hosting.is_local(&context.identity.kind) => {
                Durability::Local
            }
            None => Durability::Memory,
        };
        let storage = Driver::storage_or_none(context.cluster.storage());
        let cluster = context.cluster.clone();
        let driver = Driver::new(storage, cluster, Arc::clone(&context.identity), (context.activation, context.epoch));
        let driver = driver.for_struct_grain(durability, definition.on_deactivate.is_some());
        Arc::new(if definition.movable.is_some() { driver.movable() } else { driver })
    })
}

impl StructHandle {
    pub(super) fn new(
        StructKind { definition, grain }: StructKind,
        settings: Arc<KindSettings>,
        context: GrainContext,
        services: Arc<AnyServices>,
    ) -> Arc<Self> {
        let driver = Arc::clone(create_driver(definition, &context));
        let activation =
            Arc::new(Activation::new(definition, context.for_turn(), driver, services, settings.creates_on_read));
        let jobs = definition.has_jobs().then(|| JobHost::new(Arc::clone(&activation), Arc::clone(&settings)));
        if let Some(jobs) = &jobs {
            activation.driver.readers.set_job_hooks(jobs);
        }
        if definition.has_write_behind {
            activation.driver.enable_write_behind(Arc::downgrade(&activation) as _, settings.write_behind_delay);
        }
        let make = {
            let activation = Arc::clone(&activation);
            let jobs = jobs.clone();
            let settings = Arc::clone(&settings);
            move || {
                grain(Changes {
                    activation: Arc::clone(&activation),
                    settings: Arc::clone(&settings),
                    jobs: jobs.clone(),
                    was_called: false.into(),
                })
            }
        };
        let max_reads = settings.mailbox;
        Arc::new(Self { cell: Cell::new(settings, context, Arc::new(make)), activation, jobs, max_reads })
    }

    /// Returns the method of a message, if it is a read or a stream whose caller waits. No reserved message is one.
    fn read_method(&self, envelope: &Envelope) -> Option<&'static Method> {
        envelope
            .origin
            .deadline
            .filter(|_| !envelope.is_reserved())
            .and_then(|_| self.activation.definition.find(envelope))
            .filter(|method| matches!(method.shape, Shape::Read | Shape::Stream))
    }

    /// Does what cannot wait for the mailbox. Returns `false` if the message is answered.
    #[inline]
    fn admit(&self, envelope: &mut Envelope) -> bool {
        !envelope.is_reserved() || self.admit_reserved(envelope)
    }

    #[inline(never)]
    fn admit_reserved(&self, envelope: &mut Envelope) -> bool {
        if let Some(jobs) = &self.jobs
            && envelope.is(Reserved::Job)
        {
            jobs.arrived(envelope);
        }
        let has_started = self.activation.context.beginning().is_active();
        let answer = match self.check_keyed_caller(envelope) {
            Err(denial) => Err(denial),
            Ok(()) if envelope.is(Reserved::Probe) => self.cell.answer_probe(envelope),
            Ok(()) if has_started && envelope.atomic_header().is_some_and(|it| it.only_activates) => Reply::empty(),
            Ok(()) => return true,
        };
        // Placement may have left the start of the activation to this message.
        if !has_started {
            self.cell.begin();
        }
        envelope.reply.take().answer(answer);
        false
    }

    /// Checks the caller of a `self_only` method before its idempotency key is looked up. Otherwise another caller
    /// would get the stored reply for the grain's own key, or store its denial.
    #[inline]
    fn check_keyed_caller(&self, envelope: &Envelope) -> Result<(), GrainError> {
        let definition = self.activation.definition;
        if definition.has_self_only
            && envelope.wraps_method()
            && let Some(call) = KeyedCall::decode(&envelope.data)
            && let Some(method) = definition.methods.iter().find(|it| it.is_self_only && it.name == call.method)
        {
            return method.check_caller(|| envelope.origin.metadata.is_own());
        }
        Ok(())
    }

    fn give_up_unsaved_state(&self) {
        self.activation.abandon_move();
        let driver = &self.activation.driver;
        if driver.saves_at_end() || driver.is_movable() || driver.pipeline.has_part() {
            driver.end_reads(Driver::stopping());
        }
    }

    fn begin_last_commits(&self) {
        let driver = &self.activation.driver;
        // The running turn may hang until the activation is stopped.
        if let Some(flusher) = driver.flusher() {
            flusher.drain();
        }
        if !driver.saves_at_end() || driver.is_movable() || driver.readers.is_discarded() {
            driver.recovery().leave();
        }
    }

    fn has_running_job(&self) -> bool {
        if self.jobs.is_none() {
            return false;
        }
        let snapshot = self.activation.driver.pipeline.latest_snapshot();
        Current::of(snapshot.as_ref()).is_ok_and(|current| current.jobs.as_ref().is_some_and(|it| it.is_busy()))
    }

    fn read(&self, envelope: Envelope, method: &'static Method, limit: usize) -> Result<(), Refused> {
        // The next activation waits for the running change, which may be slow or may itself wait for this read.
        if self.cell.has_reached(Phase::Draining) && self.activation.driver.pipeline.turn(|_| ()).is_none() {
            return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
        }
        match self.activation.context.demand_as(self.activation.trigger_of_read(&envelope), &envelope) {
            Step::Serve | Step::Check => {}
            Step::Wait => self.cell.begin(),
            Step::Start if !self.activation.context.beginning().update(Beginning::request_start) => {}
            Step::Start => {
                let mut start = Envelope::start();
                start.origin.metadata.set_implicit();
                self.activation.driver.enqueue_hint(start);
            }
            Step::Restart => {
                // This ends the activation, so that the retry reaches the next one.
                self.activation.driver.enqueue_hint(Envelope::start());
                return Err((NotDeliveredReason::Stopping, Box::new(envelope)));
            }
        }
        self.activation.start_read(envelope, method, limit)
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the cell")]
impl ActivationHandle for StructHandle {
    fn identity(&self) -> &Arc<ClusterIdentity> {
        self.cell.identity()
    }

    fn add_demand(&self, demand: Demand) {
        self.cell.add_demand(demand);
    }

    fn begin(&self) {
        self.cell.begin();
    }

    fn deliver(&self, mut envelope: Envelope) -> Result<(), Refused> {
        match self.read_method(&envelope) {
            None if !self.admit(&mut envelope) => Ok(()),
            Some(method) => self.read(envelope, method, self.max_reads),
            None => self.cell.deliver(envelope),
        }
    }

    fn deliver_late(&self, mut envelope: Envelope) -> Result<(), Refused> {
        match self.read_method(&envelope) {
            None if !self.admit(&mut envelope) => Ok(()),
            Some(method) => self.read(envelope, method, usize::MAX),
            None => self.cell.deliver_late(envelope),
        }
    }

    fn end(&self, cause: Cause, start: Start) {
        let rule = cause.rule();
        let driver = &self.activation.driver;
        match (rule.unsaved, rule.memory) {
            (Unsaved::GivenUp, _) => self.give_up_unsaved_state(),
            (Unsaved::Flushed, Memory::Lost(_)) => driver.readers.discard(),
            (Unsaved::Flushed, Memory::Moves | Memory::Dropped | Memory::Reset) => {}
        }
        if start == Start::Now {
            self.begin_last_commits();
        }

        let stops = rule.phase == Phase::Aborted && !self.cell.has_reached(Phase::Aborted);
        self.cell.end(cause, start);
        // A cold cell has no task that would end the reads.
        if (stops || rule.unsaved == Unsaved::GivenUp) && !driver.has_last_commit() {
            driver.end_reads(Driver::stopping());
        }
    }

    fn ending(&self) -> Ending {
        self.cell.ending()
    }

    fn pack(&self) {
        self.activation.pack();
    }

    fn may_use_storage(&self) -> bool {
        self.cell.may_use_storage()
    }

    fn needs_reserve(&self) -> bool {
        let has_part = self.activation.driver.pipeline.has_part();
        let needs_time = self.activation.definition.has_write_behind || self.activation.moves_memory() || has_part;
        needs_time && !self.activation.driver.pipeline.is_closed()
    }

    fn sweep(&self, interval: Duration) -> bool {
        let driver = &self.activation.driver;
        driver.check_if_watched();
        self.activation.check_movable_state();
        let is_recovering = || driver.recovery().is_in_progress();
        if self.activation.take_was_read() || self.has_running_job() || is_recovering() {
            self.cell.reset_idle_time();
        }
        self.cell.sweep(interval)
    }

    fn needs_timers(&self) -> bool {
        self.cell.needs_timers()
    }

    fn memory_use(&self) -> MemoryUse {
        self.cell.memory_use()
    }

    fn reclaim(&self) -> Reclaim {
        let is_reading = self.activation.reads_in_flight.load(Ordering::Relaxed) > 0;
        if self.activation.definition.format.is_none() || is_reading {
            return Reclaim::Refused;
        }
        match &self.jobs {
            Some(jobs) if jobs.is_reclaiming() => Reclaim::Storing,
            Some(jobs) if self.has_running_job() => {
                // A wake-up would wait behind a turn, or activate the grain again.
                let is_ending = self.cell.has_reached(Phase::Draining) || self.activation.driver.pipeline.has_deleted();
                if is_ending || self.cell.status().is_busy { Reclaim::Refused } else { jobs.reclaim() }
            }
            _ => self.cell.reclaim(),
        }
    }

    fn expire(&self, now: Instant) -> Option<Instant> {
        self.cell.expire(now)
    }

    fn status(&self) -> ActivationStatus {
        ActivationStatus { reads: self.activation.reads_in_flight.load(Ordering::Relaxed), ..self.cell.status() }
    }

    fn is_caller_gone(&self) -> bool {
        self.cell.is_caller_gone()
    }

    fn queued_keys(&self) -> Vec<IdempotencyKey> {
        self.cell.queued_keys()
    }
}

impl fmt::Debug for StructHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cell.fmt(f)
    }
}
