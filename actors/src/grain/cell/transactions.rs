//! The steps of a cell that only transactional turns need.

use std::ops::ControlFlow::{self, Break, Continue};
use std::slice;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use gristmill_core::placement::deactivation::Cause;
#[cfg(feature = "serde")]
use gristmill_core::placement::deactivation::Start;
use gristmill_core::request::NotDeliveredReason;
use gristmill_core::transaction::IdempotencyKey;
use gristmill_messages::Payload;
use gristmill_storage::StorageError;
use smol_str::SmolStr;
use tokio::time::{Instant, timeout_at};

use super::{AnyGrain, Cell};
use crate::call::storage_error::read_error;
use crate::call::{Envelope, ErrorCode, GrainError, KeyedCall, Reply, ReplyTo, Reserved};
use crate::grain::local;
use crate::persistence::{Driver, KeyedStep};
use crate::runtime::sync::lock;
use crate::telemetry::activity::Source;
use crate::telemetry::unhandled::ErrorSource;

/// The number of idempotency keys that are looked up together.
const LOOKUP_BATCH: usize = 256;

/// The result of handling an internal message.
pub(super) enum InternalStep {
    /// This call is to run as a turn.
    Call(Box<Envelope>, Source),
    Done,
}

impl Cell {
    #[inline(never)]
    pub(super) fn handle_internal<'a>(&'a self, message: &'a Envelope) -> BoxFuture<'a, InternalStep> {
        Box::pin(self.dispatch_internal(message))
    }

    /// The rare paths are boxed, since this future is allocated for each call.
    async fn dispatch_internal(&self, message: &Envelope) -> InternalStep {
        let Some(driver) = self.context.driver() else { return self.refuse(StorageError::NoStorage.into()) };
        let Some(reserved) = message.reserved() else { return self.refuse_unknown(message) };
        match reserved {
            Reserved::Keyed if self.settings.is_local => {
                self.refuse(local::unsupported(&self.context.identity.kind, local::USE_IDEMPOTENCY_KEYS))
            }
            Reserved::Keyed => self.handle_keyed(driver, message).await.unwrap_or_else(|error| self.refuse(error)),
            #[cfg(feature = "serde")]
            Reserved::Atomic => {
                Box::pin(self.begin_part(driver, message)).await.unwrap_or_else(|error| self.refuse(error))
            }
            Reserved::Published | Reserved::Job if self.yield_to_callers(message) => InternalStep::Done,
            Reserved::Ticket | Reserved::Published | Reserved::Job => {
                Box::pin(self.begin_background(driver, message, None)).await.unwrap_or_else(|error| self.refuse(error))
            }
            Reserved::Permitted => {
                Box::pin(self.resume_background(driver)).await.unwrap_or_else(|error| self.refuse(error))
            }
            #[cfg(feature = "serde")]
            Reserved::Tick => self.handle_tick(message),
            Reserved::Start => InternalStep::Done,
            Reserved::Wake => {
                driver.wake(message.data.decode().unwrap_or_default());
                InternalStep::Done
            }
            Reserved::Delete if !self.admit(driver, message, driver.work_of_deletion(message)).await => {
                InternalStep::Done
            }
            Reserved::Delete => {
                driver.begin_deletion();
                Box::pin(self.end_exclusive_turn(driver, message, Reply::empty())).await;
                InternalStep::Done
            }
            Reserved::Change if message.origin.metadata.is_own() => Box::pin(self.handle_change(driver, message)).await,
            Reserved::Change => self.refuse_unknown(message),
            #[cfg(not(feature = "serde"))]
            Reserved::Atomic | Reserved::Tick => self.refuse_unknown(message),
            // These are handled before the mailbox, or occur only as durable calls.
            Reserved::WithMetadata
            | Reserved::Probe
            | Reserved::Pull
            | Reserved::Close
            | Reserved::Heartbeat
            | Reserved::Ping
            | Reserved::Relay
            | Reserved::ByIdentity
            | Reserved::IsActive
            | Reserved::Queue
            | Reserved::Child
            | Reserved::Series
            | Reserved::Deferred
            | Reserved::Flush => self.refuse_unknown(message),
        }
    }

    #[cold]
    fn refuse_unknown(&self, message: &Envelope) -> InternalStep {
        let problem = format!("this member does not know the call `{}`: it may be an older version", message.message);
        self.refuse(GrainError::new(ErrorCode::Unimplemented, problem))
    }

    /// Ends a turn that has SQL statements, a recurring call or a deletion, or is a part of an atomic call. Waits for
    /// its commit to finish.
    pub(super) async fn end_exclusive_turn(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        answer: Result<Reply, GrainError>,
    ) {
        #[cfg(feature = "serde")]
        if let Some(visit) = driver.participant().take_visit() {
            return Box::pin(self.end_part(driver, message, *visit, answer)).await;
        }
        let is_deleting = answer.is_ok() && driver.pipeline.is_deleting();
        let prepare = async |reply: &Reply| {
            if is_deleting {
                self.end_jobs(driver, message, reply).await?;
            }
            driver.prepare_exclusive().await
        };
        let ended = || async {
            let prepared = if let Ok(reply) = &answer { prepare(reply).await } else { Ok(Vec::new()) };
            let reminders = prepared.unwrap_or_else(|error| {
                driver.pipeline.turn(|turn| turn.fail(read_error(error).into()));
                Vec::new()
            });
            self.end_turn_of(Some(message), answer);
            driver.pipeline.settled().await;
            // After a failed commit, the grain may have been deleted anyway.
            if is_deleting && driver.pipeline.is_closed() {
                self.drop_own_messages(&reminders);
            }
            driver.restore_reminders(reminders).await;
        };
        // Run like a turn, so that callers time out if their deadline passes in the meantime.
        if let Err(interruption) = self.run("end a turn", None, &mut self.running(), ended).await {
            self.end_turn(Err(GrainError::internal(format!("the storage backend {interruption}"))));
        }
    }

    /// Waits until a pipeline that was not ready is. Returns `false` if the message must not run now.
    #[inline(never)]
    pub(super) fn prepare_turn<'a>(&'a self, driver: &'a Arc<Driver>, message: &'a Envelope) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if !driver.pipeline.is_settled() {
                // The wait may outlast an outage. In the queue, the message expires without having run.
                self.requeue_first(message);
                self.await_commits(driver).await;
                return false;
            }
            driver.pipeline.resume();
            self.may_resume(message).await
        })
    }

    /// Waits until no commit is pending. Callers time out if their deadline passes in the meantime.
    pub(super) async fn await_commits(&self, driver: &Driver) {
        let _ = self.run("await commits", None, &mut self.running(), || driver.pipeline.settled()).await;
    }

    /// Recreates the grain if it holds changes in memory that were rolled back.
    ///
    /// The activation is kept. Rejections may be frequent, and deactivating after each one would retry the queued calls
    /// out of order and read the durable calls again.
    pub(super) async fn reload(&self, grain: &mut Option<Box<dyn AnyGrain>>) -> ControlFlow<Cause> {
        let Some(driver) = self.context.known_driver() else { return Continue(()) };
        self.await_commits(driver).await;
        if !driver.take_reload() {
            return Continue(());
        }
        self.context.cancel_tasks().await;
        self.drop_grain(grain);
        match self.make_grain().await.map(|made| made.unwrap_or_else(|interruption| Err(interruption.error()))) {
            Some(Ok(reloaded)) => *grain = Some(reloaded),
            Some(Err(error)) => self.context.report_unhandled(ErrorSource::Reload, "", &error),
            None => {}
        }
        if grain.is_none() {
            driver.close();
            driver.pipeline.settled().await;
            return Break(Cause::ReloadFailed);
        }
        Continue(())
    }

    #[cfg(feature = "serde")]
    fn handle_tick(&self, placeholder: &Envelope) -> InternalStep {
        let call = if self.deactivate_if_unused() { None } else { self.context.begin_tick(placeholder) };
        self.end_use_if_only_ticks_wait();
        // The effects of the tick would be dropped, so it might never stop its timer.
        let Some(call) = call.filter(|_| self.context.beginning().is_active()) else {
            self.take_caller().reply.answer(Reply::empty());
            return InternalStep::Done;
        };
        InternalStep::Call(Box::new(call), Source::Timer)
    }

    /// A grain that always runs a tick can become idle or be reclaimed only between two of them. Otherwise its
    /// deactivation timeout would cut the tick off.
    #[cfg(feature = "serde")]
    fn deactivate_if_unused(&self) -> bool {
        let node = self.context.cluster.original_node();
        let mut inner = self.lock();
        let may_be_down = || node.config.storage.as_ref().is_some_and(|storage| storage.monitor().may_be_down());
        let is_reclaimed = std::mem::take(&mut inner.reclaim_sweeps) > 0 && !may_be_down();
        let is_idle = self.settings.is_idle(inner.idle_sweeps, node.config.timing.sweep);
        if !is_reclaimed && !is_idle || inner.is_in_use || self.is_closed() || self.context.has_tasks() {
            return false;
        }

        self.apply(&mut inner, if is_idle { Cause::Idle } else { Cause::MemoryPressure }, Start::Deferred);
        drop(inner);
        node.telemetry.metrics.memory_deactivations.add((!is_idle).into());
        self.context.cluster.deactivate(self.context.activation);
        true
    }

    /// With slow ticks, the task may never run out of work.
    #[cfg(feature = "serde")]
    fn end_use_if_only_ticks_wait(&self) {
        let mut work = lock(&self.work);
        let work = work.get_or_insert_default();
        let mut inner = self.lock();
        inner.is_in_use = work.stays_in_use(inner.is_in_use, &inner.mailbox);
    }

    async fn handle_series(&self, driver: &Arc<Driver>) -> InternalStep {
        let advanced = self.run("advance a series", None, &mut self.running(), || driver.advance_series()).await;
        self.end_turn(advanced.map_err(GrainError::internal).flatten());
        InternalStep::Done
    }

    async fn handle_change(&self, driver: &Driver, message: &Envelope) -> InternalStep {
        let change = || async { driver.change(&message.data.decode().map_err(GrainError::internal)?).await };
        let changed = self.run("change calls", None, &mut self.running(), change).await;
        self.take_caller().reply.answer(changed.map_err(GrainError::internal).flatten());
        InternalStep::Done
    }

    pub(super) async fn handle_ticket(&self, driver: &Arc<Driver>) -> InternalStep {
        match self.begin_durable(driver).await {
            InternalStep::Call(..) if self.settings.is_local => {
                self.end_turn(Err(local::unsupported(&self.context.identity.kind, local::RECEIVE_DURABLE_CALLS)));
                InternalStep::Done
            }
            InternalStep::Call(call, _) if call.is(Reserved::Series) => Box::pin(self.handle_series(driver)).await,
            InternalStep::Call(call, _) if call.is(Reserved::Deferred) => {
                Box::pin(self.handle_deferred(driver, &call)).await
            }
            step => step,
        }
    }

    async fn begin_durable(&self, driver: &Arc<Driver>) -> InternalStep {
        let Some(call) = driver.begin_durable().await else { return InternalStep::Done };
        self.await_lease().await;

        let mut work = lock(&self.work);
        if !self.may_begin_turn() {
            return InternalStep::Done;
        }
        work.get_or_insert_default().queue.push_front(Envelope::ticket());
        InternalStep::Call(Box::new(call), Source::Durable)
    }

    /// Handles a call with an idempotency key. Waits for the key lookup, so that no later message overtakes the call.
    async fn handle_keyed(&self, driver: &Arc<Driver>, message: &Envelope) -> Result<InternalStep, GrainError> {
        let malformed = || GrainError::new(ErrorCode::InvalidArgument, "the call with an idempotency key is malformed");
        let call = KeyedCall::decode(&message.data).ok_or_else(malformed)?;
        let work = driver.work_of_wrapped(call.method, message);
        if !self.admit(driver, message, work.at_job_depth(call.job_depth)).await {
            return Ok(InternalStep::Done);
        }
        let key = driver.key_of(&KeyedCall { method: self.method_of(&call), ..call })?;
        let deadline = message.origin.deadline.map(|deadline| deadline.end);
        loop {
            let mut caller = self.take_caller().reply;
            let local = deadline.filter(|_| caller.is_local());
            let step = driver.begin_keyed(&key, &mut caller, deadline);
            lock(&self.work).get_or_insert_default().caller = caller;

            match step {
                KeyedStep::Runs => {
                    if call.job_depth > 0 {
                        driver.pipeline.turn(|turn| turn.transaction.set_job_depth(call.job_depth));
                    }
                    let call = Envelope {
                        message: SmolStr::new(call.method),
                        data: call.received(&message.data),
                        origin: message.origin.clone(),
                        reply: ReplyTo::default(),
                    };
                    return Ok(InternalStep::Call(Box::new(call), Source::Direct));
                }
                KeyedStep::Duplicate => {
                    self.expire_at(&mut self.lock(), local);
                    return Ok(InternalStep::Done);
                }
                KeyedStep::NeedsLookup
                    if Box::pin(self.await_lookup(driver, message, slice::from_ref(&key))).await? => {}
                KeyedStep::NeedsLookup => return Ok(InternalStep::Done),
            }
        }
    }

    /// Looks up the keys of a dequeued call. Returns whether that [is still wanted](Self::is_still_wanted).
    pub(super) async fn await_lookup(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        keys: &[IdempotencyKey],
    ) -> Result<bool, GrainError> {
        self.look_up(driver, message, keys).await?;
        Ok(self.is_still_wanted(message).await)
    }

    /// Whether a dequeued call may run after it has waited. If not, it is answered or queued again.
    pub(super) async fn is_still_wanted(&self, message: &Envelope) -> bool {
        if !self.may_resume(message).await {
            return false;
        }
        let is_late = message.origin.deadline.is_some_and(|deadline| deadline.end <= Instant::now());
        if is_late || lock(&self.work).as_ref().is_some_and(|work| work.caller.is_cancelled()) {
            self.take_caller().reply.not_delivered(NotDeliveredReason::Expired);
            return false;
        }
        true
    }

    /// A call has the same key whether it names its method, or identifies it by the type of its message.
    fn method_of<'a>(&self, call: &KeyedCall<'a>) -> &'a str {
        self.settings.message_types.find(call.method).map_or(call.method, |types| types.method)
    }

    /// Looks up the keys of a call in one batch with those of the calls queued behind it.
    async fn look_up(
        &self,
        driver: &Arc<Driver>,
        message: &Envelope,
        own: &[IdempotencyKey],
    ) -> Result<(), GrainError> {
        let mut keys = self.keys_of_queued_calls();
        keys.extend_from_slice(own);
        let looked_up = driver.look_up(keys);

        let in_time = || async {
            match message.origin.deadline {
                Some(deadline) => timeout_at(deadline.end, looked_up).await.unwrap_or(Ok(())),
                None => looked_up.await,
            }
        };
        let mut running = self.running();
        if let Some(running) = &mut running {
            running.origin.clone_from(&message.origin);
        }
        Ok(self.run("look up a reply", None, &mut running, in_time).await.map_err(GrainError::internal)??)
    }

    /// A lookup needs only the row of a key, so these lack the hash of their message.
    pub(super) fn keys_of_queued_calls(&self) -> Vec<IdempotencyKey> {
        let calls: Vec<_> = {
            let work = lock(&self.work);
            let inner = self.lock();
            let waiting = work.iter().flat_map(|work| &work.queue).chain(&inner.mailbox).take(LOOKUP_BATCH - 1);
            waiting.filter(|call| call.wraps_method()).map(|call| call.data.clone()).collect()
        };
        let key_of = |data: &Payload| {
            // An atomic call may have no key.
            let call = KeyedCall::decode(data).filter(|call| !call.key.is_empty())?;
            IdempotencyKey::new(&self.context.identity, self.method_of(&call), call.key, &[])
        };
        calls.iter().filter_map(key_of).collect()
    }

    fn refuse(&self, error: GrainError) -> InternalStep {
        self.take_caller().reply.answer(Err(error));
        InternalStep::Done
    }
}
