//! Locates a grain that is not in the PID cache.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use gristmill_core::placement::demand::{Demand, Trigger};
use gristmill_core::placement::{Location, Unresolved};
use gristmill_core::request::Failure;
use gristmill_messages::ClusterIdentity;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

use super::GrainRef;
use super::error::{AttemptError, unreachable_failure};
use super::message::Expect;
use crate::call::request_error::RequestError;
use crate::node::{Node, Pid, PidCacheMessage};

/// A lookup of a grain. It has no timer of its own; dropping it withdraws it.
pub(super) type Lookup = BoxFuture<'static, Result<Pid, AttemptError>>;

impl GrainRef {
    /// Looks the grain up for a message with this trigger, and with this deadline and timeout.
    ///
    /// Only the lookup for a call may get an early answer: see [`Activator::locate`](crate::node::Activator::locate).
    pub(super) fn look_up(&self, expect: Expect, trigger: Trigger, deadline: Option<(Instant, Duration)>) -> Lookup {
        let early = matches!(expect, Expect::Reply);
        let node = Arc::clone(self.cluster.current_node());
        let identity = Arc::clone(&self.identity);
        let demand = Demand::new(trigger).lookup();
        let demand = deadline.map_or(demand, |(end, timeout)| demand.until(node.clock.at(end), timeout));
        Box::pin(async move {
            identity.validate().map_err(|error| AttemptError::Final(error.into()))?;
            match resolve(&node, identity, demand, early).await {
                Some(resolved) => Ok(resolved.map_err(Failure::Unresolved)?),
                // The node may rejoin before the deadline.
                None if node.departure.will_rejoin() && node.departure.fenced().is_some() => {
                    Err(unreachable_failure("this node was cut off and is about to rejoin").into())
                }
                None if node.departure.will_rejoin() => Err(unreachable_failure("this node is about to rejoin").into()),
                None => Err(AttemptError::Final(RequestError::NotRunning)),
            }
        })
    }
}

/// Locates an activation, through the directory if this node is the owner, or else by asking the owner. Returns `None`
/// if this node has stopped. See [`Activator::locate`](crate::node::Activator::locate) for `early` answers.
async fn resolve(
    node: &Arc<Node>,
    identity: Arc<ClusterIdentity>,
    demand: Demand,
    early: bool,
) -> Option<Result<Pid, Unresolved>> {
    let parts = node.parts()?;
    if node.hosts_locally(&identity.kind) {
        let resolved = resolve_here(node, Arc::clone(&identity), demand, early).await?;
        // Once a shutdown has drained the local grains, another host serves the remaining calls.
        if !matches!(resolved, Err(Unresolved::ShuttingDown)) || node.departure.fenced().is_some() {
            return Some(resolved);
        }
    } else if node.view.load().owner(&identity).is_some_and(|owner| owner.id == node.me.id) {
        return resolve_here(node, identity, demand, early).await;
    }

    let request = node.request_id();
    let (reply, resolved) = oneshot::channel();
    parts.pid_cache.send(PidCacheMessage::Resolve(request, Arc::clone(&identity), demand, reply));
    wait(resolved, || parts.pid_cache.send(PidCacheMessage::Withdraw(request, Arc::clone(&identity)))).await
}

async fn resolve_here(
    node: &Arc<Node>,
    identity: Arc<ClusterIdentity>,
    demand: Demand,
    early: bool,
) -> Option<Result<Pid, Unresolved>> {
    let directory = &node.parts()?.directory;
    let (request, located) = directory.locate(node, Arc::clone(&identity), demand, early);
    let located = wait(located, || directory.withdraw(node, request)).await?;
    Some(located.and_then(|Location { activation, .. }| {
        let pid = node.local_pid(activation).ok_or(Unresolved::NotOwner)?;
        node.cache_pid(identity, pid.clone());
        Ok(pid)
    }))
}

/// Waits for the answer to a request. Dropping the future withdraws the request.
async fn wait<T>(mut answer: oneshot::Receiver<T>, withdraw: impl Fn()) -> Option<T> {
    // An early answer must not be lost, because the caller's message starts the activation. Tokio's cooperative
    // scheduling may make a busy task yield although the answer is ready, and the future may be dropped meanwhile.
    match answer.try_recv() {
        Ok(answer) => return Some(answer),
        Err(TryRecvError::Closed) => return None,
        Err(TryRecvError::Empty) => {}
    }

    let mut guard = WithdrawOnDrop { withdraw, is_answered: false };
    let answer = answer.await;
    guard.is_answered = true;
    answer.ok()
}

struct WithdrawOnDrop<F: Fn()> {
    withdraw: F,
    is_answered: bool,
}

impl<F: Fn()> Drop for WithdrawOnDrop<F> {
    fn drop(&mut self) {
        if !self.is_answered {
            (self.withdraw)();
        }
    }
}
