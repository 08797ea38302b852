use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use gristmill_messages::MemberId;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::config::ClusterConfig;
use crate::cluster::instance::{Instance, cut_off};
use crate::cluster::rejoin::{Next, Rejoin};
use crate::cluster::{
    ClusterActor, ClusterArguments, ClusterMessage, End, Internal, News, Shutdown, ShutdownError, StartError,
};
use crate::node::context::ClusterContext;
use crate::node::settings::OnEviction;
use crate::node::{Change, Role};
use crate::runtime::tasks::Tasks;
use crate::system::admin::health;
use crate::system::admin::health::Health;
use crate::telemetry::event::{ClusterEvent, Events};

/// The state of a [`ClusterActor`], which is private to it.
#[derive(Debug)]
pub struct ClusterState {
    phase: Phase,
    /// Was ordered between two lives.
    next_change: Option<Change>,
    context: ClusterContext,
    events: Events,
    health: Health,
    /// Answers health checks.
    checks: Tasks,
    end: End,
    /// Answered when the node has ended.
    waiting: Vec<RpcReplyPort<Result<(), ShutdownError>>>,
}

#[derive(Debug)]
enum Phase {
    Running(Box<Instance>),
    /// Between two lives, until [`News::Rejoined`]. The guards are those of [`Rejoin`].
    Rejoining {
        next: JoinHandle<Next>,
        old: MemberId,
        end: DropGuard,
        hurry: DropGuard,
    },
    /// Until [`News::Stopped`]; dropping the guard cuts a drain short.
    Ending(JoinHandle<Result<(), ShutdownError>>, Option<DropGuard>),
    Over,
}

#[async_trait]
impl Actor for ClusterActor {
    type Msg = ClusterMessage;
    type State = ClusterState;
    type Arguments = ClusterArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ClusterMessage>,
        ClusterArguments { config, role, end }: ClusterArguments,
    ) -> Result<ClusterState, ActorProcessingErr> {
        let events = config.events.another();
        let config = ClusterConfig { events: events.clone(), ..config };
        let health = config.health();
        health.set(health::Phase::Starting);
        let failed = |error: StartError| {
            health.set(health::Phase::Ended);
            events.publish_last(ClusterEvent::StartupFailed { reason: error.to_string() });
            Err(error.into())
        };
        let mut checks = Tasks::default();
        if let Some(address) = &config.health_checks {
            let report = |panic| ClusterMessage::Internal(Internal(News::Panicked(panic)));
            match config.network.listen(address.as_str()).await {
                Ok(listener) => checks.spawn("health check server", health.clone().serve(listener), &myself, report),
                Err(source) => return failed(StartError::Listen { address: address.to_string(), source }),
            }
        }
        let mut instance = match Instance::listen(&myself, config, role, true, Arc::default()).await {
            Ok(instance) => instance,
            Err(error) => return failed(error),
        };
        if let Err(error) = instance.join(&myself, &[], None).await {
            drop(instance.stop().await);
            checks.shutdown().await;
            return failed(error);
        }
        events.publish(ClusterEvent::Started { member: instance.node.me.id });
        let context = ClusterContext::new(Arc::clone(&instance.node));
        health.set(health::Phase::Running(context.clone()));
        if context.topology().members().iter().map(|member| member.id).eq([context.id()]) {
            tracing::info!("this node has found no other member and formed a new cluster");
        }
        Ok(ClusterState {
            phase: Phase::Running(Box::new(instance)),
            next_change: None,
            context,
            events,
            health,
            checks,
            end,
            waiting: Vec::new(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ClusterMessage>,
        message: ClusterMessage,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ClusterMessage::Context(reply) => {
                drop(reply.send(ClusterContext::new(Arc::clone(state.context.node()))));
            }
            ClusterMessage::Shutdown(how, reply) => {
                state.waiting.push(reply);
                state.shut_down(&myself, how, Ok(()));
            }
            ClusterMessage::Internal(Internal(news)) => match news {
                News::Fenced if state.rejoins() => state.rejoin(myself, None),
                News::Fenced => state.shut_down(&myself, Shutdown::immediate(), Ok(())),
                News::Change(change) => state.change(myself, change),
                News::Rejoined => state.rejoined(myself).await,
                News::Stopped => myself.stop(None),
                News::Panicked(panic) => state.part_failed(&myself, "health checks", panic.to_string()),
            },
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        myself: ActorRef<ClusterMessage>,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        // It may have been stopped as an actor.
        state.shut_down(&myself, Shutdown::immediate(), Ok(()));
        let how = match std::mem::replace(&mut state.phase, Phase::Over) {
            Phase::Ending(stopped, _) => stopped.await.unwrap_or(Err(ShutdownError::Aborted)),
            _ => Err(ShutdownError::Aborted),
        };
        state.checks.shutdown().await;
        state.over(how.clone());
        for reply in state.waiting.drain(..) {
            drop(reply.send(how.clone()));
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<ClusterMessage>,
        event: SupervisionEvent,
        state: &mut ClusterState,
    ) -> Result<(), ActorProcessingErr> {
        if let (SupervisionEvent::ActorFailed(cell, error), Phase::Running(instance)) = (event, &state.phase) {
            let part = instance.part(&cell).unwrap_or("unknown");
            state.part_failed(&myself, part, error.to_string());
        }
        Ok(())
    }
}

impl ClusterState {
    /// Whether an eviction leads to another instance. While the node rejoins, it is a stale one.
    fn rejoins(&self) -> bool {
        match &self.phase {
            Phase::Running(instance) => {
                instance.node.fenced().is_some() && instance.node.config.on_eviction == OnEviction::Rejoin
            }
            Phase::Rejoining { .. } => true,
            Phase::Ending(..) | Phase::Over => false,
        }
    }

    fn change(&mut self, myself: ActorRef<ClusterMessage>, change: Change) {
        match &self.phase {
            Phase::Running(instance) if instance.node.hosts() != change.hosts && instance.node.fenced().is_none() => {
                instance.node.returns.store(true, Ordering::SeqCst);
                self.rejoin(myself, Some(change));
            }
            // Others know the next instance before this actor does.
            Phase::Rejoining { .. } => self.next_change = Some(change),
            Phase::Running(instance) if instance.node.fenced().is_some() => self.next_change = Some(change),
            Phase::Running(_) | Phase::Ending(..) | Phase::Over => {}
        }
    }

    /// After an eviction, or for a change. Runs in a task, so that a shutdown can end it.
    fn rejoin(&mut self, root: ActorRef<ClusterMessage>, change: Option<Change>) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Running(instance) if change.is_some() || instance.node.fenced().is_some() => {
                let (told, old) = (Told(root.clone(), News::Rejoined), instance.node.me.id);
                let rejoin = Rejoin { root, end: CancellationToken::new(), hurry: CancellationToken::new() };
                let (end, hurry) = (rejoin.end.clone().drop_guard(), rejoin.hurry.clone().drop_guard());
                let next = tokio::spawn(async move {
                    let _told = told;
                    match change {
                        Some(change) => rejoin.after_drain(instance, change).await,
                        None => rejoin.after_eviction(instance).await,
                    }
                });
                Phase::Rejoining { next, old, end, hurry }
            }
            phase => phase,
        };
    }

    async fn rejoined(&mut self, myself: ActorRef<ClusterMessage>) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Rejoining { next, old, .. } => match next.await {
                Ok(Ok(Some(next))) => {
                    next.node.telemetry.event(ClusterEvent::Rejoined { old, new: next.node.me.id });
                    Phase::Running(next)
                }
                // It has panicked: only a shutdown cancels it, which has taken this instance.
                Ok(_) | Err(_) => Phase::Over,
            },
            phase => phase,
        };
        match &self.phase {
            Phase::Running(instance) => {
                if let Some(part) = instance.ended_part() {
                    self.part_failed(&myself, part, "it ended while the node joined again".into());
                } else if instance.node.fenced().is_some() {
                    // Before this instance was known here.
                    drop(myself.cast(ClusterMessage::FENCED));
                } else if let Some(change) = self.next_change.take() {
                    self.change(myself, change);
                }
            }
            Phase::Over => myself.stop(None),
            Phase::Rejoining { .. } | Phase::Ending(..) => {}
        }
    }

    fn part_failed(&mut self, myself: &ActorRef<ClusterMessage>, part: &'static str, reason: String) {
        self.events.publish(ClusterEvent::PartFailed { part: part.into(), reason: reason.clone() });
        self.shut_down(myself, Shutdown::immediate(), Err(ShutdownError::PartFailed { part, reason }));
    }

    /// Ends the node in a task, so that an immediate shutdown can cut short a graceful one. `cause` is why it was not
    /// asked to end.
    fn shut_down(&mut self, myself: &ActorRef<ClusterMessage>, how: Shutdown, cause: Result<(), ShutdownError>) {
        let hurried = CancellationToken::new();
        self.context.node().returns.store(false, Ordering::SeqCst);
        let instance = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Running(instance) => std::future::ready(Ok(Some(instance))).boxed(),
            Phase::Rejoining { mut next, end, hurry, .. } => {
                drop(end);
                let grace = tokio::time::timeout(how.grace.unwrap_or_default(), hurried.clone().cancelled_owned());
                // Cancelled, it stops all parts, unless it has just rejoined.
                async move {
                    tokio::select! {
                        next = &mut next => return next.unwrap_or(Ok(None)),
                        _ = grace => drop(hurry),
                    }
                    next.await.unwrap_or(Ok(None))
                }
                .boxed()
            }
            Phase::Ending(stopped, drain) => {
                self.phase = Phase::Ending(stopped, drain.filter(|_| how.grace.is_some()));
                return;
            }
            Phase::Over => return,
        };
        let told = Told(myself.clone(), News::Stopped);
        let drain = how.grace.map(|_| hurried.clone().drop_guard());
        let stopped = tokio::spawn(async move {
            let _told = told;
            let Some(mut instance) = instance.await? else { return cause };
            let drained = match how.grace {
                Some(grace) => match hurried.run_until_cancelled(instance.drain(grace)).await {
                    Some(drained) => drained,
                    None => cut_off(instance.node.activations.len()),
                },
                None => Ok(()),
            };
            let stopped = instance.stop().await;
            let node = &instance.node;
            let fenced = node.fenced().map_or(Ok(()), |reason| Err(ShutdownError::Fenced(reason.clone())));
            let displaced =
                node.storage_used_by().map_or(Ok(()), |by| Err(ShutdownError::StorageInUse { by: by.clone() }));
            cause.and(fenced).and(displaced).and(drained).and(stopped)
        });
        self.phase = Phase::Ending(stopped, drain);
    }

    /// Publishes how the node has ended; only the first call counts.
    fn over(&self, how: Result<(), ShutdownError>) {
        self.health.set(health::Phase::Ended);
        self.events.publish_last(match &how {
            Ok(()) => ClusterEvent::Shutdown,
            Err(error) => ClusterEvent::ShutdownFailed { reason: error.to_string() },
        });
        drop(self.end.set(how));
    }
}

/// Tells the root that a task has ended, even if it panicked.
struct Told(ActorRef<ClusterMessage>, News);

impl Drop for Told {
    fn drop(&mut self) {
        drop(self.0.cast(ClusterMessage::Internal(Internal(std::mem::replace(&mut self.1, News::Stopped)))));
    }
}

impl Drop for ClusterState {
    /// After a kill, a panic or the end of the runtime there was no shutdown. A client needs none.
    fn drop(&mut self) {
        self.over(match self.context.node().role {
            Role::Member => Err(ShutdownError::Aborted),
            Role::Client => Ok(()),
        });
    }
}
