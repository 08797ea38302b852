use std::sync::Arc;

use futures_util::FutureExt as _;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cluster::parts::{Started, cut_off};
use crate::cluster::{
    ClusterActor, ClusterArguments, ClusterMessage, End, Internal, News, Shutdown, ShutdownError, StartError,
};
use crate::config::ClusterConfig;
use crate::context::ClusterContext;
use crate::event::{ClusterEvent, Events};
use crate::health::{self, Health};
use crate::node::{Node, Role};
use crate::settings::OnEviction;

/// The state of a [`ClusterActor`], which is private to it.
#[derive(Debug)]
pub struct ClusterState {
    life: Life,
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
enum Life {
    Running(Box<Started>),
    /// Between two lives, until [`News::Rejoined`]; dropping the guard ends the attempt.
    Rejoining(JoinHandle<Option<Box<Started>>>, Arc<Node>, DropGuard),
    /// Until [`News::Stopped`]; dropping the guard cuts a drain short.
    Ending(JoinHandle<Result<(), ShutdownError>>, Option<DropGuard>),
    Over,
}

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
        let mut started = match Started::listen(config, role).await {
            Ok(started) => started,
            Err(error) => return failed(error),
        };
        if let Err(error) = started.join(&myself, &[], None).await {
            drop(started.stop().await);
            checks.shutdown().await;
            return failed(error);
        }
        events.publish(ClusterEvent::Started { member: started.node.me.id });
        let context = ClusterContext::new(Arc::clone(&started.node));
        health.set(health::Life::Running(context.clone()));
        if context.topology().members().iter().map(|member| member.id).eq([context.id()]) {
            tracing::info!("this node has found no other member and formed a new cluster");
        }
        Ok(ClusterState {
            life: Life::Running(Box::new(started)),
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
                News::Fenced if state.rejoins() => state.rejoin(myself),
                News::Fenced => state.shut_down(&myself, Shutdown::immediate(), Ok(())),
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
        let how = match std::mem::replace(&mut state.life, Life::Over) {
            Life::Ending(stopped, _) => stopped.await.unwrap_or(Err(ShutdownError::Aborted)),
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
        if let (SupervisionEvent::ActorFailed(cell, error), Life::Running(started)) = (event, &state.life) {
            let part = started.part(&cell).unwrap_or("unknown");
            state.part_failed(&myself, part, error.to_string());
        }
        Ok(())
    }
}

impl ClusterState {
    /// Whether an eviction leads to another life. While the node rejoins, it is a stale one.
    fn rejoins(&self) -> bool {
        match &self.life {
            Life::Running(started) => {
                started.node.fenced().is_some() && started.node.config.on_eviction == OnEviction::Rejoin
            }
            Life::Rejoining(..) => true,
            Life::Ending(..) | Life::Over => false,
        }
    }

    /// Runs in a task, so that a shutdown can end it.
    fn rejoin(&mut self, myself: ActorRef<ClusterMessage>) {
        self.life = match std::mem::replace(&mut self.life, Life::Over) {
            Life::Running(started) if started.node.fenced().is_some() => {
                let old = Arc::clone(&started.node);
                let end = CancellationToken::new();
                let ended = end.clone();
                let told = Told(myself.clone(), News::Rejoined);
                let next = tokio::spawn(async move {
                    let _told = told;
                    started.rejoin(myself, ended).await.map(Box::new)
                });
                Life::Rejoining(next, old, end.drop_guard())
            }
            life => life,
        };
    }

    async fn rejoined(&mut self, myself: ActorRef<ClusterMessage>) {
        self.life = match std::mem::replace(&mut self.life, Life::Over) {
            Life::Rejoining(next, old, _end) => match next.await {
                Ok(Some(next)) => {
                    old.succeeded_by(&next.node);
                    let (old, new) = (old.me.id, next.node.me.id);
                    next.node.events.publish(ClusterEvent::Rejoined { old, new });
                    Life::Running(next)
                }
                // It has panicked: only a shutdown cancels it, which has taken this life.
                Ok(None) | Err(_) => Life::Over,
            },
            life => life,
        };
        match &self.life {
            Life::Running(started) => {
                if let Some(part) = started.ended_part() {
                    self.part_failed(&myself, part, "it ended while the node joined again".into());
                } else if started.node.fenced().is_some() {
                    // Before this life was known here.
                    self.rejoin(myself);
                }
            }
            Life::Over => myself.stop(None),
            Life::Rejoining(..) | Life::Ending(..) => {}
        }
    }

    fn part_failed(&mut self, myself: &ActorRef<ClusterMessage>, part: &'static str, reason: String) {
        self.events.publish(ClusterEvent::PartFailed { part: part.into(), reason: reason.clone() });
        self.shut_down(myself, Shutdown::immediate(), Err(ShutdownError::PartFailed { part, reason }));
    }

    /// Ends the node in a task, so that an immediate shutdown can cut short a graceful one. `cause` is why it was not
    /// asked to end.
    fn shut_down(&mut self, myself: &ActorRef<ClusterMessage>, how: Shutdown, cause: Result<(), ShutdownError>) {
        let started = match std::mem::replace(&mut self.life, Life::Over) {
            Life::Running(started) => std::future::ready(Some(started)).boxed(),
            Life::Rejoining(next, _, end) => {
                drop(end);
                // Cancelled, it has stopped all parts, unless it has just rejoined.
                async { next.await.ok().flatten() }.boxed()
            }
            Life::Ending(stopped, drain) => {
                self.life = Life::Ending(stopped, drain.filter(|_| how.grace.is_some()));
                return;
            }
            Life::Over => return,
        };
        let (told, hurried) = (Told(myself.clone(), News::Stopped), CancellationToken::new());
        let drain = how.grace.map(|_| hurried.clone().drop_guard());
        let stopped = tokio::spawn(async move {
            let _told = told;
            let Some(mut started) = started.await else { return cause };
            let drained = match how.grace {
                Some(grace) => match hurried.run_until_cancelled(started.drain(grace)).await {
                    Some(drained) => drained,
                    None => cut_off(started.node.doors.len()),
                },
                None => Ok(()),
            };
            let stopped = started.stop().await;
            let node = &started.node;
            let fenced = node.fenced().map_or(Ok(()), |reason| Err(ShutdownError::Fenced(reason.clone())));
            let displaced =
                node.storage_used_by().map_or(Ok(()), |by| Err(ShutdownError::StorageInUse { by: by.clone() }));
            cause.and(fenced).and(displaced).and(drained).and(stopped)
        });
        self.life = Life::Ending(stopped, drain);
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
