use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use gristmill_messages::{MemberId, logging};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::call::reserved::is_reserved;
use crate::cluster::config::ClusterConfig;
use crate::cluster::instance::{Instance, check_interrupted_drain, check_lost_states};
use crate::cluster::rejoin::{Rejoin, RejoinCause, RejoinResult};
use crate::cluster::resources::ResourceGuard;
use crate::cluster::{
    ClusterActor, ClusterArguments, ClusterMessage, ExitStatus, Internal, NodeSignal, Shutdown, ShutdownError,
    StartError,
};
use crate::node::context::ClusterContext;
use crate::node::settings::OnEviction;
use crate::node::{Change, JobPhase, Role};
use crate::runtime::boxed::{BoxFuture, SyncFuture};
use crate::runtime::control::ControlThread;
use crate::runtime::tasks::{Tasks, spawn_boxed};
use crate::system::admin::health::{Health, HealthPhase};
use crate::telemetry::event::{ClusterEvent, Events};

/// The number of probe intervals for which a member keeps its grains while its runtime is blocked. Blocking code would
/// otherwise move with its grain, and get one member after another evicted.
const HANG_INTERVALS: u32 = 10;

/// The opaque state of a [`ClusterActor`].
#[derive(Debug)]
pub struct ClusterState(Arc<Mutex<Option<RootState>>>);

#[derive(Debug)]
struct RootState {
    phase: NodePhase,
    /// A change that was requested between two node instances.
    next_change: Option<Change>,
    context: ClusterContext,
    events: Events,
    health: Health,
    /// The health check server.
    checks: Tasks,
    _control: ControlThread,
    end: ExitStatus,
    /// Shutdown requests, which are answered when the node has stopped.
    waiting: Vec<RpcReplyPort<Result<(), ShutdownError>>>,
    on_stop: Option<Shutdown>,
    /// The successor shares `health`, so it must not start before this node has reported its end.
    _resources: ResourceGuard,
}

#[derive(Debug)]
enum NodePhase {
    Running(Box<Instance>),
    /// Between two node instances, until [`NodeSignal::Rejoined`]. The guards cancel the tokens of [`Rejoin`].
    Rejoining {
        next: JoinHandle<RejoinResult>,
        old: MemberId,
        cause: RejoinCause,
        end: DropGuard,
        shutdown_grace: Arc<OnceLock<Duration>>,
        grace_expired: DropGuard,
    },
    /// Until [`NodeSignal::Stopped`]. Dropping the guard interrupts the drain.
    Stopping(JoinHandle<Result<(), ShutdownError>>, Option<DropGuard>),
    Stopped,
}

// A crate that spawns this actor compiles these methods, so each only awaits a boxed future.
#[async_trait]
impl Actor for ClusterActor {
    type Msg = ClusterMessage;
    type State = ClusterState;
    type Arguments = ClusterArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ClusterMessage>,
        arguments: ClusterArguments,
    ) -> Result<ClusterState, ActorProcessingErr> {
        ClusterState::start(myself, arguments).await
    }

    async fn handle(
        &self,
        myself: ActorRef<ClusterMessage>,
        message: ClusterMessage,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        state.handle(myself, message).await;
        Ok(())
    }

    async fn post_stop(
        &self,
        myself: ActorRef<ClusterMessage>,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        state.stop(myself).await;
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<ClusterMessage>,
        event: SupervisionEvent,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        state.supervise(myself, event).await;
        Ok(())
    }
}

impl ClusterState {
    #[inline(never)]
    fn start(
        myself: ActorRef<ClusterMessage>,
        ClusterArguments { config, role, end }: ClusterArguments,
    ) -> BoxFuture<'static, Result<Self, ActorProcessingErr>> {
        Box::pin(async move {
            let resources = ResourceGuard::acquire(config.name(), myself.get_cell()).await;
            let events = config.events.for_new_node();
            let mut config = ClusterConfig { events: events.clone(), resources, ..config };
            let health = config.health();
            health.set(HealthPhase::Starting);
            let failed = |error: StartError| {
                health.set(HealthPhase::Ended);
                events.publish_last(ClusterEvent::StartupFailed { reason: error.to_string() });
                Err(error.into())
            };

            let control = match start_control_thread(&mut config, role).await {
                Ok(control) => control,
                Err(error) => return failed(StartError::Part { part: "control thread", reason: error.to_string() }),
            };
            let mut checks = match serve_health_checks(&myself, &config, &control).await {
                Ok(checks) => checks,
                Err(error) => return failed(error),
            };
            let instance = match Instance::start(&myself, &config, role).await {
                Ok(instance) => instance,
                Err(error) => {
                    checks.shutdown().await;
                    return failed(error);
                }
            };

            events.publish(ClusterEvent::Started { member: instance.node.me.id });
            let context = ClusterContext::new(Arc::clone(&instance.node));
            health.set(HealthPhase::Running(context.clone()));
            if context.topology().members().iter().map(|member| member.id).eq([context.id()]) {
                logging::info!("this node found no other member and formed a new cluster");
            }
            let state = RootState {
                phase: NodePhase::Running(Box::new(instance)),
                next_change: None,
                context,
                events,
                health,
                checks,
                _control: control,
                end,
                waiting: Vec::new(),
                on_stop: config.on_stop,
                _resources: config.resources,
            };
            Ok(Self::new(state, myself))
        })
    }

    #[inline(never)]
    fn handle(&self, myself: ActorRef<ClusterMessage>, message: ClusterMessage) -> SyncFuture<'_, ()> {
        Box::pin(async move {
            let mut state = self.0.lock().await;
            let Some(state) = &mut *state else { return };
            match message {
                ClusterMessage::Context(reply) => {
                    drop(reply.send(ClusterContext::new(Arc::clone(state.context.node()))));
                }
                ClusterMessage::Shutdown(how, reply) => {
                    state.waiting.push(reply);
                    state.shut_down(&myself, how, Ok(()));
                }
                ClusterMessage::Internal(Internal(signal)) => match signal {
                    NodeSignal::Fenced if state.rejoins() => state.rejoin(myself, RejoinCause::Eviction),
                    NodeSignal::Fenced => state.shut_down(&myself, Shutdown::immediate(), Ok(())),
                    NodeSignal::Change(change) => state.change(myself, change),
                    NodeSignal::Withdraw => state.withdraw(myself),
                    NodeSignal::Rejoined => state.rejoined(myself).await,
                    NodeSignal::Stopped => myself.stop(None),
                    NodeSignal::Panicked(panic) => state.part_failed(&myself, "health checks", panic.to_string()),
                },
            }
        })
    }

    #[inline(never)]
    fn stop(&self, myself: ActorRef<ClusterMessage>) -> SyncFuture<'_, ()> {
        Box::pin(async move {
            let mut state = self.0.lock().await;
            let Some(state) = &mut *state else { return };
            // The actor may have been stopped directly, without a shutdown.
            state.warn_of_abrupt_stop();
            state.shut_down(&myself, state.on_stop.unwrap_or(Shutdown::immediate()), Ok(()));
            let how = match std::mem::replace(&mut state.phase, NodePhase::Stopped) {
                NodePhase::Stopping(stopped, _drain) => stopped.await.unwrap_or(Err(ShutdownError::Aborted)),
                _ => Err(ShutdownError::Aborted),
            };
            state.checks.shutdown().await;
            state.finish(how.clone());
            for reply in state.waiting.drain(..) {
                drop(reply.send(how.clone()));
            }
        })
    }

    #[inline(never)]
    fn supervise(&self, myself: ActorRef<ClusterMessage>, event: SupervisionEvent) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut state = self.0.lock().await;
            let Some(state) = &mut *state else { return };
            if let (SupervisionEvent::ActorFailed(cell, error), NodePhase::Running(instance)) = (event, &state.phase) {
                let part = instance.part(&cell).unwrap_or("unknown");
                state.part_failed(&myself, part, error.to_string());
            }
        })
    }

    /// ractor passes the state of a killed actor to its supervisor, which may keep it while it starts the next node. A
    /// task therefore drops the contents, and so stops the grains, as soon as the actor has ended.
    fn new(state: RootState, root: ActorRef<ClusterMessage>) -> Self {
        let state = Arc::new(Mutex::new(Some(state)));
        let remaining = Arc::downgrade(&state);
        spawn_boxed(async move {
            // Cannot fail without a timeout.
            let _ = root.wait(None).await;
            if let Some(state) = remaining.upgrade() {
                drop(state.lock().await.take());
            }
        });
        Self(state)
    }
}

impl RootState {
    /// Warns if ractor's `stop` or `drain` is about to cut grains off, and the program has not chosen that.
    fn warn_of_abrupt_stop(&self) {
        let is_halted = *self.context.node().jobs.phase.borrow() == JobPhase::Stopped;
        if self.on_stop.is_some() || is_halted {
            return;
        }
        let activations = &self.context.node().activations;
        let grains = activations.iter().filter(|handle| !is_reserved(&handle.identity().kind)).count();
        if grains > 0 {
            logging::warn!(
                grains,
                "the ClusterActor was stopped, so its grains skip on_deactivate and lose unsaved write-behind state: \
                 configure on_stop(Shutdown::graceful(..)), or send ClusterMessage::Shutdown and await its reply"
            );
        }
    }

    /// Whether an eviction leads to a rejoin. An eviction that is reported during a rejoin is stale.
    fn rejoins(&self) -> bool {
        match &self.phase {
            NodePhase::Running(instance) => {
                instance.node.fenced().is_some() && instance.node.config.on_eviction == OnEviction::Rejoin
            }
            NodePhase::Rejoining { .. } => true,
            NodePhase::Stopping(..) | NodePhase::Stopped => false,
        }
    }

    fn change(&mut self, myself: ActorRef<ClusterMessage>, change: Change) {
        match &self.phase {
            NodePhase::Running(instance)
                if instance.node.hosts() != change.hosts && instance.node.fenced().is_none() =>
            {
                instance.node.is_restarting.store(true, Ordering::SeqCst);
                self.rejoin(myself, RejoinCause::Command(change));
            }
            // Other nodes learn of the next instance before this actor does.
            NodePhase::Rejoining { .. } => self.next_change = Some(change),
            NodePhase::Running(instance) if instance.node.fenced().is_some() => self.next_change = Some(change),
            NodePhase::Running(_) | NodePhase::Stopping(..) | NodePhase::Stopped => {}
        }
    }

    fn withdraw(&mut self, myself: ActorRef<ClusterMessage>) {
        if let NodePhase::Running(instance) = &self.phase
            && instance.node.is_withdrawn()
            && instance.node.fenced().is_none()
        {
            instance.node.is_restarting.store(true, Ordering::SeqCst);
            self.rejoin(myself, RejoinCause::Withdrawal);
        }
    }

    /// Runs in a task, so that a shutdown can cancel it.
    fn rejoin(&mut self, root: ActorRef<ClusterMessage>, cause: RejoinCause) {
        self.phase = match std::mem::replace(&mut self.phase, NodePhase::Stopped) {
            NodePhase::Running(instance)
                if !matches!(cause, RejoinCause::Eviction) || instance.node.fenced().is_some() =>
            {
                let notifier = NotifyOnDrop { root: root.clone(), signal: NodeSignal::Rejoined };
                let old = instance.node.me.id;
                let shutdown_grace = Arc::default();
                let rejoin = Rejoin {
                    root,
                    end: CancellationToken::new(),
                    shutdown_grace: Arc::clone(&shutdown_grace),
                    grace_expired: CancellationToken::new(),
                };
                let end = rejoin.end.clone().drop_guard();
                let grace_expired = rejoin.grace_expired.clone().drop_guard();
                let next = tokio::spawn(async move {
                    let _notifier = notifier;
                    match cause {
                        RejoinCause::Command(change) => rejoin.after_drain(instance, change).await,
                        RejoinCause::Withdrawal => rejoin.after_withdrawal(instance).await,
                        RejoinCause::Eviction => rejoin.after_eviction(instance).await,
                    }
                });
                NodePhase::Rejoining { next, old, cause, end, shutdown_grace, grace_expired }
            }
            phase => phase,
        };
    }

    async fn rejoined(&mut self, myself: ActorRef<ClusterMessage>) {
        self.phase = match std::mem::replace(&mut self.phase, NodePhase::Stopped) {
            NodePhase::Rejoining { next, old, cause, .. } => match next.await {
                Ok(Ok(Some(next))) => {
                    let new = next.node.me.id;
                    next.node.telemetry.event(match cause {
                        RejoinCause::Eviction | RejoinCause::Command(_) => ClusterEvent::Rejoined { old, new },
                        // Programs subscribe again on `Rejoined`, and would then receive each message twice.
                        RejoinCause::Withdrawal => ClusterEvent::WithdrawalEnded { old, new },
                    });
                    NodePhase::Running(next)
                }
                // The task panicked: only a shutdown cancels it, and that would have left this phase.
                Ok(_) | Err(_) => NodePhase::Stopped,
            },
            phase => phase,
        };

        match &self.phase {
            NodePhase::Running(instance) => {
                if let Some(part) = instance.stopped_part() {
                    self.part_failed(&myself, part, "it stopped while the node was rejoining".into());
                } else if instance.node.fenced().is_some() {
                    // The instance was fenced before this actor received it.
                    drop(myself.cast(ClusterMessage::signal(NodeSignal::Fenced)));
                } else if instance.node.is_withdrawn() {
                    self.withdraw(myself);
                } else if let Some(change) = self.next_change.take() {
                    self.change(myself, change);
                }
            }
            NodePhase::Stopped => myself.stop(None),
            NodePhase::Rejoining { .. } | NodePhase::Stopping(..) => {}
        }
    }

    fn part_failed(&mut self, myself: &ActorRef<ClusterMessage>, part: &'static str, reason: String) {
        self.events.publish(ClusterEvent::PartFailed { part: part.into(), reason: reason.clone() });
        self.shut_down(myself, Shutdown::immediate(), Err(ShutdownError::PartFailed { part, reason }));
    }

    /// Stops the node in a task, so that an immediate shutdown can interrupt a graceful one. `cause` is the failure
    /// that triggered the shutdown, if any.
    fn shut_down(&mut self, myself: &ActorRef<ClusterMessage>, how: Shutdown, cause: Result<(), ShutdownError>) {
        let interrupt = CancellationToken::new();
        self.context.node().is_restarting.store(false, Ordering::SeqCst);
        let instance = match std::mem::replace(&mut self.phase, NodePhase::Stopped) {
            NodePhase::Running(instance) => std::future::ready(Ok(Some(instance))).boxed(),
            NodePhase::Rejoining { mut next, end, shutdown_grace, grace_expired, .. } => {
                if let Some(grace) = how.grace {
                    shutdown_grace.get_or_init(|| grace);
                }
                drop(end);
                let grace = tokio::time::timeout(how.grace.unwrap_or_default(), interrupt.clone().cancelled_owned());
                // The cancelled rejoin task stops all parts, unless it has just succeeded.
                async move {
                    tokio::select! {
                        biased;
                        next = &mut next => return next.unwrap_or(Ok(None)),
                        _ = grace => drop(grace_expired),
                    }
                    next.await.unwrap_or(Ok(None))
                }
                .boxed()
            }
            NodePhase::Stopping(stopped, drain) => {
                self.phase = NodePhase::Stopping(stopped, drain.filter(|_| how.grace.is_some()));
                return;
            }
            NodePhase::Stopped => return,
        };

        let notifier = NotifyOnDrop { root: myself.clone(), signal: NodeSignal::Stopped };
        let drain = how.grace.map(|_| interrupt.clone().drop_guard());
        let stopped = tokio::spawn(async move {
            let _notifier = notifier;
            let Some(mut instance) = instance.await? else { return cause };
            let stopped = stop_instance(&mut instance, how, &interrupt).await;
            cause.and(stopped)
        });
        self.phase = NodePhase::Stopping(stopped, drain);
    }

    /// Publishes the final result of the node. Only the first call takes effect.
    fn finish(&self, how: Result<(), ShutdownError>) {
        self.health.set(HealthPhase::Ended);
        self.events.publish_last(match &how {
            Ok(()) => ClusterEvent::Shutdown,
            Err(error) => ClusterEvent::ShutdownFailed { reason: error.to_string() },
        });
        drop(self.end.set(how));
    }
}

/// Starts the control thread, and makes the configuration use it. A client has no lease to protect, and a custom
/// network may depend on the application's runtime.
async fn start_control_thread(config: &mut ClusterConfig, role: Role) -> std::io::Result<ControlThread> {
    let Some(network) = config.network.across_runtimes().filter(|_| role == Role::Member) else {
        return ControlThread::for_watchdog().await;
    };
    let hang_timeout = config.settings.timing.membership.probe_interval * HANG_INTERVALS;
    let thread = ControlThread::for_control_plane(hang_timeout).await?;
    config.network = network;
    config.settings.control = thread.runtime.clone();
    Ok(thread)
}

/// Starts the health check server on the control thread, if one is configured.
async fn serve_health_checks(
    root: &ActorRef<ClusterMessage>,
    config: &ClusterConfig,
    control: &ControlThread,
) -> Result<Tasks, StartError> {
    let mut checks = Tasks::default();
    let Some(address) = &config.health_checks else { return Ok(checks) };
    let bound = control.runtime.scope(config.network.listen(address.as_str())).await;
    let listener = bound.map_err(|source| StartError::Listen { address: address.to_string(), source })?;

    let _runtime = control.runtime.enter();
    let server = config.health().serve(config.resources.hold_for_listener(listener), control.heartbeat.clone());
    checks.spawn("health check server", server, root, |panic| ClusterMessage::signal(NodeSignal::Panicked(panic)));
    Ok(checks)
}

/// Drains the instance if the shutdown is graceful, until `interrupt` is cancelled, and then stops it.
async fn stop_instance(
    instance: &mut Instance,
    how: Shutdown,
    interrupt: &CancellationToken,
) -> Result<(), ShutdownError> {
    let lost_before = instance.node.telemetry.metrics.lost_unsaved_states.get();
    let mut drained = match how.grace {
        Some(grace) => match interrupt.run_until_cancelled(instance.drain(grace, Duration::ZERO)).await {
            Some(drained) => drained,
            None => check_interrupted_drain(&instance.node),
        },
        None => Ok(()),
    };
    let stopped = instance.stop().await;

    let node = &instance.node;
    if how.grace.is_some() {
        drained = check_lost_states(node, lost_before).and(drained);
    }
    let fenced = node.fenced().map_or(Ok(()), |reason| Err(ShutdownError::Fenced(reason.clone())));
    let displaced = node.storage_used_by().map_or(Ok(()), |by| Err(ShutdownError::StorageInUse { by: by.clone() }));
    fenced.and(displaced).and(drained).and(stopped)
}

/// Notifies the root actor when a task finishes, even if it panics.
struct NotifyOnDrop {
    root: ActorRef<ClusterMessage>,
    signal: NodeSignal,
}

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        let signal = std::mem::replace(&mut self.signal, NodeSignal::Stopped);
        drop(self.root.cast(ClusterMessage::signal(signal)));
    }
}

impl Drop for RootState {
    /// Reports that there was no shutdown, after a kill, a panic or a dropped runtime. A client needs no shutdown.
    fn drop(&mut self) {
        self.finish(match self.context.instance().role {
            Role::Member => Err(ShutdownError::Aborted),
            Role::Client => Ok(()),
        });
    }
}
