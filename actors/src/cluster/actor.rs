use std::sync::Arc;

use gristmill_core::departure::{Cause, Stage};
use gristmill_messages::logging;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use crate::call::reserved::is_reserved_kind;
use crate::cluster::config::ClusterConfig;
use crate::cluster::departure::{Departed, depart};
use crate::cluster::instance::Instance;
use crate::cluster::resources::ResourceGuard;
use crate::cluster::{
    ClusterActor, ClusterArguments, ClusterMessage, ExitStatus, Internal, NodeSignal, Shutdown, ShutdownError,
    StartError,
};
use crate::node::context::ClusterContext;
use crate::node::{Node, Role};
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
    /// The shutdown that was requested. It also applies to an instance that has just rejoined.
    shutdown: Option<Cause>,
    /// The failure of a part that has caused it.
    failure: Result<(), ShutdownError>,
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
    /// Until [`NodeSignal::Departed`]. The task has the instance, so that this actor can pass it a shutdown.
    Departing(Arc<Node>, JoinHandle<Departed>),
    Stopped(Result<(), ShutdownError>),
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
                shutdown: None,
                failure: Ok(()),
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
                    drop(reply.send(ClusterContext::new(Arc::clone(state.context.current_node()))));
                }
                ClusterMessage::Shutdown(how, reply) => {
                    state.waiting.push(reply);
                    state.shut_down(&myself, how);
                }
                ClusterMessage::Internal(Internal(signal)) => match signal {
                    NodeSignal::Departing => state.drive_departure(&myself),
                    NodeSignal::Departed => state.finish_departure(&myself).await,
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
            state.shut_down(&myself, state.on_stop.unwrap_or(Shutdown::immediate()));
            let how = loop {
                match &state.phase {
                    NodePhase::Stopped(how) => break state.failure.clone().and(how.clone()),
                    NodePhase::Departing(..) => state.finish_departure(&myself).await,
                    NodePhase::Running(_) => unreachable!("a shutdown makes each instance depart"),
                }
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
        let have_grains_ended = self.context.current_node().departure.state().stage() > Stage::Draining;
        if self.on_stop.is_some() || have_grains_ended {
            return;
        }
        let activations = &self.context.current_node().activations;
        let grains = activations.matching(|handle| !is_reserved_kind(&handle.identity().kind)).len();
        if grains > 0 {
            logging::warn!(
                grains,
                "the ClusterActor was stopped, so its grains skip on_deactivate and lose movable state and unsaved \
                 write-behind state: configure on_stop(Shutdown::graceful(..)), or send ClusterMessage::Shutdown and \
                 await its reply"
            );
        }
    }

    /// The instance whose departure a shutdown begins or changes.
    fn node(&self) -> Option<&Arc<Node>> {
        match &self.phase {
            NodePhase::Running(instance) => Some(&instance.node),
            NodePhase::Departing(node, _) => Some(node),
            NodePhase::Stopped(_) => None,
        }
    }

    fn shut_down(&mut self, myself: &ActorRef<ClusterMessage>, how: Shutdown) {
        self.shutdown = Some(match how.grace {
            Some(grace) if how.waits_for_successor => self.shutdown.unwrap_or(Cause::Replacement(grace)),
            Some(grace) => self.shutdown.unwrap_or(Cause::Shutdown(grace)),
            None => Cause::ImmediateShutdown,
        });
        self.drive_departure(myself);
    }

    fn part_failed(&mut self, myself: &ActorRef<ClusterMessage>, part: &'static str, reason: String) {
        self.events.publish(ClusterEvent::PartFailed { part: part.into(), reason: reason.clone() });
        if self.shutdown.is_none() {
            self.failure = Err(ShutdownError::PartFailed { part, reason });
        }
        self.shut_down(myself, Shutdown::immediate());
    }

    /// Passes on any shutdown, and starts the task of a departure that has begun.
    fn drive_departure(&mut self, myself: &ActorRef<ClusterMessage>) {
        let Some(node) = self.node().cloned() else { return };
        if let Some(shutdown) = self.shutdown {
            node.depart(shutdown);
        }
        let Some(cause) = node.departure.state().cause() else { return };
        self.phase = match std::mem::replace(&mut self.phase, NodePhase::Stopped(Ok(()))) {
            NodePhase::Running(instance) => {
                let notifier = NotifyOnDrop(myself.clone());
                let departure = Box::pin(depart(myself.clone(), instance, cause));
                let task = tokio::spawn(async move {
                    let _notifier = notifier;
                    departure.await
                });
                NodePhase::Departing(node, task)
            }
            phase => phase,
        };
    }

    async fn finish_departure(&mut self, myself: &ActorRef<ClusterMessage>) {
        let NodePhase::Departing(previous, task) = &mut self.phase else { return };
        let next = match task.await.unwrap_or(Departed::Exited(Err(ShutdownError::Aborted))) {
            Departed::Rejoined(next) => next,
            Departed::Exited(how) => {
                // After a panic of the task, callers would otherwise wait for a rejoin.
                previous.depart(Cause::ImmediateShutdown);
                self.phase = NodePhase::Stopped(how);
                return myself.stop(None);
            }
        };

        let old = previous.me.id;
        let new = next.node.me.id;
        // Programs subscribe again on `Rejoined`, and would receive each message twice after a withdrawal.
        let event = if previous.departure.is_withdrawn() {
            ClusterEvent::WithdrawalEnded { old, new }
        } else {
            ClusterEvent::Rejoined { old, new }
        };
        if self.shutdown.is_none() {
            next.node.telemetry.event(event);
        }
        let stopped_part = next.stopped_part();
        self.phase = NodePhase::Running(next);
        match stopped_part {
            Some(part) => self.part_failed(myself, part, "it stopped while the node was rejoining".into()),
            // Its departure may have begun before this actor received it.
            None => self.drive_departure(myself),
        }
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

/// Notifies the root actor when the task of a departure finishes, even if it panics.
struct NotifyOnDrop(ActorRef<ClusterMessage>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        drop(self.0.cast(ClusterMessage::signal(NodeSignal::Departed)));
    }
}

impl Drop for RootState {
    /// Reports that there was no shutdown, after a kill, a panic or a dropped runtime. A client needs no shutdown.
    fn drop(&mut self) {
        self.finish(match self.context.original_node().role {
            Role::Member => Err(ShutdownError::Aborted),
            Role::Client => Ok(()),
        });
        if let Some(node) = self.node() {
            node.depart(Cause::ImmediateShutdown);
        }
    }
}
