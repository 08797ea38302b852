//! Holds the [departure](gristmill_core::departure) of a node instance, and performs the effects that cannot wait.
//!
//! `cluster/instance/leave.rs` does the work of its stages. All other code only names a cause, or reads the state.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::ArcSwapOption;
use gristmill_core::Timestamp;
use gristmill_core::departure::{Activity, Cause, Config, Departure, Effect, Fault, Grains, Input, Next};
use gristmill_core::placement::deactivation::{self, Start};
use gristmill_transport::watch;
use tokio::sync::Notify;

use super::settings::{OnEviction, Settings};
use super::{Entered, Node, PlacementMessage};
use crate::runtime::clock::wall_clock;
use crate::runtime::sync::lock;
use crate::telemetry::event::FenceReason;
use crate::telemetry::statistics::Withdrawal;
use crate::telemetry::warn_throttled;

/// The state machine, and the details of its causes.
pub(crate) struct SharedDeparture {
    machine: watch::Sender<Departure>,
    /// Held from an input until its effects are performed. They may read `machine`.
    step: Mutex<()>,
    /// A copy of [`Departure::ended`], which each call reads.
    ended: AtomicU16,
    activity_ended: Notify,
    fence: OnceLock<FenceReason>,
    storage_users: OnceLock<String>,
    withdrawal: ArcSwapOption<Withdrawal>,
}

impl SharedDeparture {
    pub(super) fn new(settings: &Settings, hosts: bool) -> Self {
        let config = Config {
            after_eviction: if settings.on_eviction == OnEviction::Rejoin { Next::Rejoin } else { Next::Exit },
            grace_without_storage: settings.timing.membership.probe_interval,
            keeps_memory: settings.hosting.keeps_memory,
        };
        Self {
            machine: watch::Sender::new(Departure::new(config, hosts)),
            step: Mutex::default(),
            ended: AtomicU16::new(0),
            activity_ended: Notify::new(),
            fence: OnceLock::new(),
            storage_users: OnceLock::new(),
            withdrawal: ArcSwapOption::empty(),
        }
    }

    /// Makes a new client the one that follows a member that has withdrawn.
    pub(crate) fn continue_withdrawal(&self, member: &Self) {
        self.withdrawal.store(member.withdrawal());
        self.machine.send_replace(member.state().for_client());
    }

    pub(crate) fn state(&self) -> Departure {
        *self.machine.borrow()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Departure> {
        self.machine.subscribe()
    }

    #[inline]
    pub(crate) fn has_ended(&self, activity: Activity) -> bool {
        self.ended.load(Ordering::SeqCst) & activity.bit() != 0
    }

    pub(crate) async fn end_of(&self, activity: Activity) {
        loop {
            let changed = self.activity_ended.notified();
            if self.has_ended(activity) {
                return;
            }
            changed.await;
        }
    }

    /// Runs work until its activity ends. A result that is ready by then still counts.
    pub(crate) async fn during<F: Future>(&self, activity: Activity, work: F) -> Option<F::Output> {
        if self.has_ended(activity) {
            return None;
        }
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.end_of(activity) => None,
        }
    }

    #[inline]
    pub(crate) fn has_stopped_serving(&self) -> bool {
        self.has_ended(Activity::Serving)
    }

    /// Whether another instance follows this one.
    pub(crate) fn will_rejoin(&self) -> bool {
        matches!(self.state().next(), Some(Next::Rejoin | Next::Client))
    }

    /// Whether this instance is a member that withdraws, or the client that follows it.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.state().fault().is_some()
    }

    /// Whether it [is withdrawn](Self::is_withdrawn) because it cannot use the storage backend.
    pub(crate) fn has_lost_storage(&self) -> bool {
        self.state().fault() == Some(Fault::Storage)
    }

    /// The reason why this node was fenced, if it was.
    pub(crate) fn fenced(&self) -> Option<&FenceReason> {
        self.fence.get()
    }

    /// The members of another cluster that forced this node to stop, if any.
    pub(crate) fn storage_users(&self) -> Option<&String> {
        self.storage_users.get()
    }

    pub(crate) fn withdrawal(&self) -> Option<Arc<Withdrawal>> {
        self.withdrawal.load_full().filter(|_| self.is_withdrawn())
    }

    /// Replaces the reason for the withdrawal with a more recent error.
    pub(crate) fn update_withdrawal(&self, reason: String) {
        if let Some(withdrawal) = self.withdrawal() {
            self.withdrawal.store(Some(Arc::new(Withdrawal { reason, ..Withdrawal::clone(&withdrawal) })));
        }
    }

    fn handle(&self, now: Timestamp, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.machine.send_modify(|machine| {
            machine.handle(now, input, &mut effects);
            if self.ended.swap(machine.ended(), Ordering::SeqCst) != machine.ended() {
                self.activity_ended.notify_waiters();
            }
        });
        effects
    }
}

impl Node {
    /// Begins the departure of this instance, or adds a cause to it.
    pub(crate) fn depart(self: &Arc<Self>, cause: Cause) {
        self.step_departure(Input::Depart(cause));
        if matches!(cause, Cause::Shutdown(_) | Cause::Replacement(_)) {
            // Ends the backoff of the calls that wait for a host.
            self.view.notify_change();
        }
    }

    /// Stops every grain before it returns, because other members may be about to activate them.
    pub(crate) fn fence(self: &Arc<Self>, reason: FenceReason) {
        self.departure.fence.get_or_init(|| reason);
        self.depart(Cause::Eviction);
        self.pids.clear();
    }

    /// Like [`fence`](Self::fence), because live members of another cluster use the storage backend.
    pub(crate) fn halt_for_storage_conflict(self: &Arc<Self>, others: String) {
        self.departure.storage_users.get_or_init(|| others);
        self.depart(Cause::StorageConflict);
        self.pids.clear();
    }

    /// Hands over the grains, because other members can serve them and this one cannot.
    pub(crate) fn withdraw(self: &Arc<Self>, fault: Fault, reason: String) {
        if self.departure.state().cause().is_some() {
            return;
        }
        let has_broken_link = fault == Fault::BrokenLink;
        let withdrawal =
            Withdrawal { address: self.me.address.to_string(), since: wall_clock(), reason, has_broken_link };
        self.departure.withdrawal.store(Some(Arc::new(withdrawal)));
        self.depart(Cause::Withdrawal(fault));
    }

    /// Registers an outgoing call, unless [those have ended](Activity::Calls).
    #[inline]
    pub(crate) fn begin_call(&self) -> Option<Entered<'_>> {
        // In this order, the departure sees every call that was admitted.
        let entered = self.in_flight.enter();
        (!self.departure.has_ended(Activity::Calls)).then_some(entered)
    }

    pub(crate) fn has_calls_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(crate) fn step_departure(self: &Arc<Self>, input: Input) {
        // A halt on one thread must have taken effect before another continues with the next stage.
        let _step = lock(&self.departure.step);
        let effects = self.departure.handle(self.clock.now(), input);
        // Without its parts, a node has no grains.
        let Some(parts) = self.parts() else { return };
        for effect in effects {
            match effect {
                Effect::BeginTally => self.telemetry.tally.begin(),
                Effect::Begin => (parts.departs)(),
                Effect::Shorten => parts.placement.send(PlacementMessage::DeadlinesChanged),
                Effect::CutOff(grains) => self.cut_off(grains),
                Effect::Halt(cause) => parts.directory.halt(self, cause),
            }
        }
    }

    fn cut_off(&self, grains: Grains) {
        for activation in self.activations.matching(|handle| grains == Grains::All || handle.needs_reserve()) {
            if let Some(handle) = self.activations.get(activation) {
                let identity = handle.identity();
                warn_throttled!(self, %identity, "a grain is stopped, because the grace period is ending");
                self.telemetry.tally.count_cut_off(identity);
                handle.end(deactivation::Cause::CutOff, Start::Now);
            }
        }
    }
}
