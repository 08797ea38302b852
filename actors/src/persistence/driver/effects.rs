//! Performs the effects and reports the events of the machine.

use std::cell::Cell;
use std::sync::{Arc, MutexGuard};

use gristmill_core::transaction::{Environment, Event, Scan, Verdict, Write, recovery, write_behind};
use gristmill_messages::logging;
use gristmill_storage::{Sql, StorageError};

use super::pipeline::PipelineState;
use super::readers::Watched;
use super::{CommitWaiter, Continuation, Driver, Effect, Executor, Input, Io, Lookup, Out, WaiterKind};
use crate::call::outcome::Outcome;
use crate::call::storage_error::after_activation;
use crate::call::{Envelope, GrainError};
use crate::node::Node;
use crate::persistence::backend::GrainBackend;
use crate::runtime::clock::wall_clock;

thread_local! {
    /// An empty buffer for effects, which saves an allocation for each input.
    static SPARE_OUT: Cell<Out> = const { Cell::new(Out::new()) };
}

impl Executor for Arc<Driver> {
    fn handle(&self, mut inner: MutexGuard<'_, PipelineState>, input: Input, io: &mut Option<Io>) -> Continuation {
        let is_alive = |id| self.cluster.is_alive(id);
        let mut out = SPARE_OUT.try_with(Cell::take).unwrap_or_default();
        let environment = Environment {
            now: wall_clock(),
            is_alive: &is_alive,
            last_departure: self.node().view.last_departure(),
            horizon: &|| self.backend.storage.append_horizon(),
        };
        let was_broken = inner.machine.is_broken();
        let unsaved_since = inner.machine.unsaved_since();
        self.pipeline.step(&mut inner, environment, input, &mut out);
        let has_broken = inner.machine.is_broken() && !was_broken;
        if let Some(flusher) = self.flusher() {
            flusher.observe(unsaved_since, inner.machine.unsaved_since());
        }
        self.pipeline.notify_observers(&mut inner);
        drop(inner);

        // The steps of jobs must not continue until the activation has ended.
        if has_broken {
            self.readers.notify(Watched::Jobs);
        }
        for event in out.drain_events() {
            report(self.node(), &self.backend, event);
        }
        let mut next = Continuation::default();
        for effect in out.drain_effects() {
            match effect {
                Effect::Prepare => self.continue_with(Io::Prepare, io),
                Effect::Commit(write) => self.continue_with(Io::Commit(write), io),
                Effect::Forward(write) => self.pass_to_part(write),
                Effect::Scan(Scan::Answers, ranges, limit) => next.lookup = Lookup { ranges, limit },
                Effect::Scan(purpose, ranges, limit) => self.continue_with(Io::Scan(purpose, ranges, limit), io),
                Effect::Load(purpose) => self.continue_with(Io::Load(purpose), io),
                Effect::SetTimer(delay) => self.continue_with(Io::Sleep(delay), io),
                Effect::WakeGrain(grain, due) => self.continue_with(Io::Wake(grain, due), io),
                Effect::RunTurn(call) => next.durable = Some(call),
                Effect::RunKeyed(mut caller) => next.keyed = Some(caller.take_reply()),
                Effect::Pause => next.pauses = true,
                Effect::Enqueue => self.enqueue_hint(Envelope::ticket()),
                Effect::Reply(
                    CommitWaiter {
                        kind: WaiterKind::Call(reply, answer),
                        actions: Some(actions),
                        deadline,
                        permit,
                        ..
                    },
                    Verdict::Confirmed,
                ) => {
                    permit.finish(true, self.backend.rows_per_permit());
                    self.backend.replier().answer_after(actions.publications, reply, deadline, answer);
                }
                Effect::Reply(caller, verdict) => caller.answer(verdict, &self.backend),
                Effect::Deactivate => self.backend.deactivate(),
                Effect::WriteBehind(write_behind::Effect::SetTimer(delay)) => {
                    self.submit_after(delay, || Input::WriteBehind(write_behind::Input::Timer));
                }
                Effect::WriteBehind(write_behind::Effect::Encode) => self.spawn_flush(),
                Effect::Recovery(recovery::Effect::Commit(write)) => self.continue_with(Io::CommitWithLease(write), io),
                Effect::Recovery(recovery::Effect::Fence(write)) => self.continue_with(Io::Fence(write), io),
                Effect::Recovery(recovery::Effect::Backoff(delay)) => {
                    self.submit_after(delay, || Input::Recovery(recovery::Input::Retry));
                }
                Effect::Recovery(recovery::Effect::Complete(_)) => self.readers.turn_ended(false),
                // Handled under the lock, so that the cell sees it as soon as the machine has settled.
                Effect::Reload => {}
            }
        }
        let _ = SPARE_OUT.try_with(|spare| spare.set(out));
        next
    }

    fn spawn(&self, io: Io) {
        self.node().runtime.spawn(Self::clone(self).run(io, None));
    }
}

impl Driver {
    /// Leaves the latest I/O to the current task, and spawns any earlier one.
    fn continue_with(self: &Arc<Self>, io: Io, next: &mut Option<Io>) {
        match next {
            Some(earlier) => self.spawn(std::mem::replace(earlier, io)),
            None => *next = Some(io),
        }
    }

    /// The task of the cell forwards a part, since it has the rest of the call.
    #[cold]
    fn pass_to_part(&self, write: Option<Box<Write<Sql>>>) {
        let waiting = self.pipeline.lock().machine.callers().find_map(|caller| match &mut caller.kind {
            WaiterKind::Part(waiting) => waiting.take(),
            _ => None,
        });
        if let Some(waiting) = waiting {
            // If that task has ended, it fences the part.
            drop(waiting.send(Ok(write)));
        }
    }

    fn spawn_flush(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.node().runtime.spawn(async move {
            if let Some(flusher) = this.flusher()
                && let Some((io, permit)) = flusher.encode_when_admitted().await
            {
                this.run(io, permit).await;
            }
        });
    }
}

fn report(node: &Node, backend: &GrainBackend, event: Event<StorageError>) {
    let identity = &backend.grain;
    match event {
        Event::Call(event) => crate::persistence::effects::report(node, event),
        Event::ScanFailed(error) => logging::warn!(%identity, %error, "failed to read durable calls"),
        Event::CommitFailed(error) => report_deactivation(backend, &after_activation(error).into()),
        Event::WriteBehind(event) => super::flusher::report(backend, event),
        Event::Recovery(event) => super::recovery::report(backend, event),
        Event::FoundStale => report_deactivation(backend, &StorageError::StaleWriter.into()),
    }
}

fn report_deactivation(backend: &GrainBackend, error: &GrainError) {
    let identity = &backend.grain;
    logging::warn!(%identity, %error, "deactivating a grain because its memory may differ from the stored state");
    backend.telemetry().failure(identity, "", Outcome::Failed, error);
}
