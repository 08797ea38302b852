use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use gristmill_messages::MemberId;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::life::{Life, cut_off};
use crate::cluster::rejoin::{Next, Rejoin};
use crate::cluster::{
    ClusterActor, ClusterArguments, ClusterMessage, End, Internal, News, Shutdown, ShutdownError, StartError,
};
use crate::config::ClusterConfig;
use crate::context::ClusterContext;
use crate::event::{ClusterEvent, Events};
use crate::health::{self, Health};
use crate::node::{Change, Role};
use crate::settings::OnEviction;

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
    checks: JoinSet<()>,
    end: End,
    /// Answered when the node has ended.
    waiting: Vec<RpcReplyPort<Result<(), ShutdownError>>>,
}

#[derive(Debug)]
enum Phase {
    Running(Box<Life>),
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
        health.set(health::Life::Starting);
        let failed = |error: StartError| {
            health.set(health::Life::Ended);
            events.publish_last(ClusterEvent::StartupFailed { reason: error.to_string() });
            Err(error.into())
        };
        let checks = match &config.health_checks {
            Some(address) => health.serve(&*config.network, address.as_str()).await.map_err(|source| (address, source)),
            None => Ok(JoinSet::new()),
        };
        let mut checks = match checks {
            Ok(checks) => checks,
            Err((address, source)) => return failed(StartError::Listen { address: address.to_string(), source }),
        };
        let mut life = match Life::listen(config, role, true, Arc::default()).await {
            Ok(life) => life,
            Err(error) => return failed(error),
        };
        if let Err(error) = life.join(&myself, &[], None).await {
            drop(life.stop().await);
            checks.shutdown().await;
            return failed(error);
        }
        events.publish(ClusterEvent::Started { member: life.node.me.id });
        let context = ClusterContext::new(Arc::clone(&life.node));
        health.set(health::Life::Running(context.clone()));
        if context.topology().members().iter().map(|member| member.id).eq([context.id()]) {
            tracing::info!("this node has found no other member and formed a new cluster");
        }
        Ok(ClusterState {
            phase: Phase::Running(Box::new(life)),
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
        if let (SupervisionEvent::ActorFailed(cell, error), Phase::Running(life)) = (event, &state.phase) {
            let part = life.part(&cell).unwrap_or("unknown");
            state.part_failed(&myself, part, error.to_string());
        }
        Ok(())
    }
}

impl ClusterState {
    /// Whether an eviction leads to another life. While the node rejoins, it is a stale one.
    fn rejoins(&self) -> bool {
        match &self.phase {
            Phase::Running(life) => life.node.fenced().is_some() && life.node.config.on_eviction == OnEviction::Rejoin,
            Phase::Rejoining { .. } => true,
            Phase::Ending(..) | Phase::Over => false,
        }
    }

    fn change(&mut self, myself: ActorRef<ClusterMessage>, change: Change) {
        match &self.phase {
            Phase::Running(life) if life.node.hosts() != change.hosts && life.node.fenced().is_none() => {
                life.node.returns.store(true, Ordering::SeqCst);
                self.rejoin(myself, Some(change));
            }
            // Others know the next life before this actor does.
            Phase::Rejoining { .. } => self.next_change = Some(change),
            Phase::Running(life) if life.node.fenced().is_some() => self.next_change = Some(change),
            Phase::Running(_) | Phase::Ending(..) | Phase::Over => {}
        }
    }

    /// After an eviction, or for a change. Runs in a task, so that a shutdown can end it.
    fn rejoin(&mut self, root: ActorRef<ClusterMessage>, change: Option<Change>) {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Running(life) if change.is_some() || life.node.fenced().is_some() => {
                let (told, old) = (Told(root.clone(), News::Rejoined), life.node.me.id);
                let rejoin = Rejoin { root, end: CancellationToken::new(), hurry: CancellationToken::new() };
                let (end, hurry) = (rejoin.end.clone().drop_guard(), rejoin.hurry.clone().drop_guard());
                let next = tokio::spawn(async move {
                    let _told = told;
                    match change {
                        Some(change) => rejoin.after_drain(life, change).await,
                        None => rejoin.after_eviction(life).await,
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
                    next.node.events.publish(ClusterEvent::Rejoined { old, new: next.node.me.id });
                    Phase::Running(next)
                }
                // It has panicked: only a shutdown cancels it, which has taken this life.
                Ok(_) | Err(_) => Phase::Over,
            },
            phase => phase,
        };
        match &self.phase {
            Phase::Running(life) => {
                if let Some(part) = life.ended_part() {
                    self.part_failed(&myself, part, "it ended while the node joined again".into());
                } else if life.node.fenced().is_some() {
                    // Before this life was known here.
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
        let life = match std::mem::replace(&mut self.phase, Phase::Over) {
            Phase::Running(life) => std::future::ready(Ok(Some(life))).boxed(),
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
            let Some(mut life) = life.await? else { return cause };
            let drained = match how.grace {
                Some(grace) => match hurried.run_until_cancelled(life.drain(grace)).await {
                    Some(drained) => drained,
                    None => cut_off(life.node.doors.len()),
                },
                None => Ok(()),
            };
            let stopped = life.stop().await;
            let node = &life.node;
            let fenced = node.fenced().map_or(Ok(()), |reason| Err(ShutdownError::Fenced(reason.clone())));
            let displaced =
                node.storage_used_by().map_or(Ok(()), |by| Err(ShutdownError::StorageInUse { by: by.clone() }));
            cause.and(fenced).and(displaced).and(drained).and(stopped)
        });
        self.phase = Phase::Ending(stopped, drain);
    }

    /// Publishes how the node has ended; only the first call counts.
    fn over(&self, how: Result<(), ShutdownError>) {
        self.health.set(health::Life::Ended);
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
        drop(self.0.cast(ClusterMessage::Internal(Internal(self.1))));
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
