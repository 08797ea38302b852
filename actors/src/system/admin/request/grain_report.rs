use std::sync::Arc;

use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::Topology;
use gristmill_core::transaction::Entry;
use gristmill_core::transaction::keys::Table;
use gristmill_core::transaction::subscription::DeferredMessage;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::{Reminder, StorageError};
use prost::Message;
use tokio::time::{Instant, timeout};

use crate::call::ActivationStatus;
use crate::node::store::Store;
use crate::node::{Node, PlacementMessage};
use crate::runtime::clock::milliseconds;
use crate::runtime::sync::lock;
use crate::telemetry::statistics::{Failure, MAX_VIEWS, RunningCall, RunningWork, time_of_day, truncated};

/// The maximum number of entries of each type in a report.
const MAX_ENTRIES: usize = 20;

/// A grain as its owner sees it. Its state and messages are omitted, since they may be confidential.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct GrainReport {
    /// The address of the member on which the grain runs, or would activate.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// The number of members that host its kind. The hash of its identity selects the owner among them.
    #[prost(uint64, tag = "2")]
    pub hosts: u64,
    /// The previous owner, if there is one in the 16 topologies that the current owner keeps.
    #[prost(message, optional, tag = "3")]
    pub former_owner: Option<FormerOwner>,
    /// None if the grain is not active.
    #[prost(message, optional, tag = "4")]
    pub activation: Option<Activation>,
    /// The grain's errors among the last 256 on its owner, newest first. Timeouts are known only to the callers.
    #[prost(message, repeated, tag = "5")]
    pub failures: Vec<Failure>,
    /// The grain's reminders and durable calls in the storage backend.
    #[prost(message, required, tag = "6")]
    pub stored: Stored,
}

/// The previous owner of a grain. The grain ran there only if it was called during that time.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct FormerOwner {
    /// The member's address.
    #[prost(string, tag = "1")]
    pub address: String,
    /// When the grain got its current owner.
    #[prost(uint64, tag = "2")]
    pub until: u64,
    /// Whether the member had left or died. Otherwise the current owner joined and took over the grain.
    #[prost(bool, tag = "3")]
    pub has_gone: bool,
    /// Whether the member was declared dead.
    #[prost(bool, tag = "4")]
    pub has_died: bool,
}

/// A running grain.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Activation {
    /// When the grain was activated.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// See [`GrainContext::epoch`](crate::GrainContext::epoch).
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The number of queued messages: up to twice the mailbox capacity, since the grain dequeues them all at once.
    #[prost(uint64, tag = "3")]
    pub waiting: u64,
    /// The [mailbox capacity](crate::Kind::mailbox).
    #[prost(uint64, tag = "4")]
    pub mailbox: u64,
    /// Whether the grain is activating or handling a message.
    #[prost(bool, tag = "5")]
    pub is_busy: bool,
    #[doc(hidden)]
    #[prost(message, optional, tag = "6")]
    pub running: Option<RunningCall>,
}

/// The reminders and durable calls of a grain.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Stored {
    /// The reminders, in no particular order.
    #[prost(message, repeated, tag = "1")]
    pub reminders: Vec<Reminder>,
    /// Up to 20 calls each from the grain's inbox, schedule and dead letters.
    #[prost(message, repeated, tag = "2")]
    pub calls: Vec<StoredCall>,
    /// The error, if they could not be read.
    #[prost(string, optional, tag = "3")]
    pub error: Option<String>,
}

/// A durable call, sent by a [`Turn`](crate::Turn).
#[doc(alias = "durable call")]
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct StoredCall {
    /// The target. For a scheduled call, this may be a different grain from the one reported on.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The method that is called.
    #[prost(string, tag = "2")]
    pub method: String,
    /// When the call was sent, or when it is next due.
    #[prost(uint64, tag = "3")]
    pub due: u64,
    /// The number of failed attempts.
    #[prost(uint32, tag = "4")]
    pub failures: u32,
    /// The final error, if the call is a [dead letter](crate::RefusedCall).
    #[prost(string, optional, tag = "5")]
    pub refusal: Option<String>,
}

pub(super) async fn report(node: &Node, grain: &ClusterIdentity) -> GrainReport {
    let stored = match &node.config.storage {
        // The rest of the report matters most when the storage backend is unresponsive.
        Some(storage) => match timeout(node.config.request_timeout / 2, stored(storage, grain)).await {
            Ok(stored) => stored.map_err(|error| error.to_string()),
            Err(_) => Err("the storage backend is not responding".into()),
        },
        None => Ok(Stored::default()),
    };
    let activation = activation(node, grain).await;
    let hosts = node.view.load().topology().members().iter().filter(|it| it.kinds.contains(&*grain.kind)).count();
    GrainReport {
        owner: node.me.address.to_string(),
        hosts: hosts as u64,
        former_owner: former_owner(node, grain),
        activation,
        failures: node.telemetry.statistics.failures.last(MAX_ENTRIES, |failure| failure.grain == *grain),
        stored: stored.unwrap_or_else(|error| Stored { error: Some(error), ..Stored::default() }),
    }
}

/// Says what a call to the grain would wait for.
pub(super) async fn describe_status(node: &Node, grain: &ClusterIdentity) -> String {
    if node.cpu.overloaded_since().is_some() {
        return "its member is short of CPU, and sheds calls".into();
    }
    if !node.lease.holds(Instant::now(), &mut None) {
        return "its member is paused until it has renewed its lease".into();
    }
    let Some(status) = status(node, grain).await else {
        return "the grain is not active on its owner, and may be moving".into();
    };
    let mut activities = Vec::new();
    if status.is_activating {
        activities.push("waits for its activation".into());
    } else if let Some((method, since)) = status.running {
        activities.push(format!("has been running `{}` for {:.1?}", truncated(method), since.elapsed()));
    }
    if status.is_committing {
        activities.push("waits for a commit".into());
    }
    if status.reads > 0 {
        activities.push(format!("has reads in flight ({})", status.reads));
    }
    if activities.is_empty() {
        activities.push(if status.is_busy { "is busy" } else { "runs no turn" }.into());
    }
    format!("the grain {}; queued messages: {}", activities.join(" and "), status.waiting)
}

async fn status(node: &Node, grain: &ClusterIdentity) -> Option<ActivationStatus> {
    let found = node.parts()?.placement.ask(|reply| PlacementMessage::Find(grain.clone(), reply)).await??;
    Some(node.activations.get(found)?.status())
}

async fn activation(node: &Node, grain: &ClusterIdentity) -> Option<Activation> {
    let status = status(node, grain).await?;
    Some(Activation {
        since: time_of_day().saturating_sub(milliseconds(status.since.elapsed())),
        epoch: status.epoch.get(),
        waiting: status.waiting as u64,
        mailbox: status.mailbox as u64,
        is_busy: status.is_busy,
        running: status.running.map(|(method, since)| RunningCall::new(grain, &method, RunningWork::Turn, since)),
    })
}

fn former_owner(node: &Node, grain: &ClusterIdentity) -> Option<FormerOwner> {
    if node.hosts_locally(&grain.kind) {
        return None;
    }
    let views = lock(&node.telemetry.statistics.views).clone();
    let is_owner = |view: &Rendezvous| view.owner(grain).is_some_and(|owner| owner.id == node.me.id);
    let owned = views.iter().rev().take_while(|(_, view)| is_owner(view)).count();
    let mut older = views.iter().rev().skip(owned.checked_sub(1)?);
    let (until, first) = older.next().map(|(at, view)| (*at, view.topology()))?;

    let owner = match older.next() {
        Some((_, before)) if before.topology().member(node.me.id).is_some() => before.owner(grain)?.clone(),
        None if views.len() == MAX_VIEWS => return None,
        // This member joined with that topology.
        _ => {
            let others = first.members().iter().filter(|member| member.id != node.me.id).cloned().collect();
            Rendezvous::new(Arc::new(Topology::new(first.version(), others, Vec::new()))).owner(grain)?.clone()
        }
    };

    let has_gone = first.member(owner.id).is_none();
    let has_died = first.is_blocked(owner.id);
    Some(FormerOwner { address: owner.address.to_string(), until, has_gone, has_died })
}

async fn stored(storage: &Store, grain: &ClusterIdentity) -> Result<Stored, StorageError> {
    let mut stored = Stored { reminders: empty_if_unsupported(storage.reminders(grain).await)?, ..Stored::default() };
    for table in [Table::Inbox, Table::Schedule, Table::DeadLetters] {
        let rows = empty_if_unsupported(storage.first_rows(table.of_grain(grain), MAX_ENTRIES).await)?;
        for Entry { call, .. } in Entry::all(rows) {
            let grain = call.target();
            let method = DeferredMessage::of(&call).map_or(call.method, |message| message.method);
            let due = call.next.max(call.sent);
            let refusal = (call.refused > 0).then(|| truncated(&call.refusal));
            stored.calls.push(StoredCall { grain, method, due, failures: call.failures, refusal });
        }
    }
    Ok(stored)
}

/// Not every storage backend supports reminders and transactions.
fn empty_if_unsupported<T>(read: Result<Vec<T>, StorageError>) -> Result<Vec<T>, StorageError> {
    if matches!(read, Err(StorageError::NoReminders | StorageError::NoTurns)) { Ok(Vec::new()) } else { read }
}
