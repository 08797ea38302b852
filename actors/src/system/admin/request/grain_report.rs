use std::sync::Arc;

use gristmill_core::placement::Rendezvous;
use gristmill_core::topology::Topology;
use gristmill_core::transaction::Entry;
use gristmill_core::transaction::keys::Table;
use gristmill_messages::ClusterIdentity;
use gristmill_storage::internal::milliseconds;
use gristmill_storage::{GrainStorage, Reminder, StorageError};
use prost::Message;
use tokio::time::timeout;

use crate::node::store::Store;
use crate::node::{Node, PlacementMessage};
use crate::runtime::sync::lock;
use crate::telemetry::statistics::{Failure, VIEWS, shortened, time_of_day};

/// Entries of each sort in a report.
const MOST: usize = 20;

/// A grain as its owner sees it. Its state and its messages are not told, since they may be secret.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct GrainReport {
    /// The address of the member where it runs, or would start.
    #[prost(string, tag = "1")]
    pub owner: String,
    /// Of so many members that host its kind, the hash of its name chooses that one.
    #[prost(uint64, tag = "2")]
    pub hosts: u64,
    /// None if the owner remembers no other one; it keeps 16 topologies.
    #[prost(message, optional, tag = "3")]
    pub former_owner: Option<FormerOwner>,
    /// None if it is not active.
    #[prost(message, optional, tag = "4")]
    pub activation: Option<Activation>,
    /// Its errors among the last 256 of its owner, newest first. Timeouts are known to their callers only.
    #[prost(message, repeated, tag = "5")]
    pub failures: Vec<Failure>,
    /// What waits for it in the storage.
    #[prost(message, required, tag = "6")]
    pub stored: Stored,
}

/// The member that owned a grain before. The grain ran there if it was called then.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct FormerOwner {
    /// Where it listened.
    #[prost(string, tag = "1")]
    pub address: String,
    /// When the grain got its current owner.
    #[prost(uint64, tag = "2")]
    pub until: u64,
    /// Whether it had left or died. If not, the current owner has joined and taken its share.
    #[prost(bool, tag = "3")]
    pub has_gone: bool,
    /// Whether it was declared dead.
    #[prost(bool, tag = "4")]
    pub has_died: bool,
}

/// A running grain.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Activation {
    /// When it began.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// As [`GrainContext::epoch`](crate::GrainContext::epoch).
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Messages that wait: up to twice the mailbox, since the grain takes all of them at once.
    #[prost(uint64, tag = "3")]
    pub waiting: u64,
    /// As [configured](crate::Kind::mailbox).
    #[prost(uint64, tag = "4")]
    pub mailbox: u64,
    /// Whether it activates or handles a message.
    #[prost(bool, tag = "5")]
    pub is_busy: bool,
}

/// The reminders and the stored calls of a grain.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct Stored {
    /// In no order.
    #[prost(message, repeated, tag = "1")]
    pub reminders: Vec<Reminder>,
    /// Up to 20 each of the calls that wait for it, that it keeps for later, and that it has refused.
    #[prost(message, repeated, tag = "2")]
    pub calls: Vec<StoredCall>,
    /// Why they could not be read, if so.
    #[prost(string, optional, tag = "3")]
    pub error: Option<String>,
}

/// A call that a [`Turn`](crate::Turn) has sent.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct StoredCall {
    /// Its target. That of a call for later may be another grain.
    #[prost(message, required, tag = "1")]
    pub grain: ClusterIdentity,
    /// The method that is called.
    #[prost(string, tag = "2")]
    pub method: String,
    /// When it was sent, or is to be handled next.
    #[prost(uint64, tag = "3")]
    pub due: u64,
    /// How often it has failed.
    #[prost(uint32, tag = "4")]
    pub failures: u32,
    /// Why it was [set aside](crate::RefusedCall), if so.
    #[prost(string, optional, tag = "5")]
    pub refusal: Option<String>,
}

pub(super) async fn report(node: &Node, grain: &ClusterIdentity) -> GrainReport {
    let stored = match &node.config.storage {
        // The rest is needed most when the storage does not answer.
        Some(storage) => match timeout(node.config.request_timeout / 2, stored(storage, grain)).await {
            Ok(stored) => stored.map_err(|error| error.to_string()),
            Err(_) => Err("the storage does not answer".into()),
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
        failures: node.telemetry.statistics.failures.last(MOST, |failure| failure.grain == *grain),
        stored: stored.unwrap_or_else(|error| Stored { error: Some(error), ..Stored::default() }),
    }
}

async fn activation(node: &Node, grain: &ClusterIdentity) -> Option<Activation> {
    let found = node.parts()?.placement.ask(|reply| PlacementMessage::Find(grain.clone(), reply)).await??;
    let status = node.activation_handle(found)?.status();
    Some(Activation {
        since: time_of_day().saturating_sub(milliseconds(status.since.elapsed())),
        epoch: status.epoch.get(),
        waiting: status.waiting as u64,
        mailbox: status.mailbox as u64,
        is_busy: status.is_busy,
    })
}

fn former_owner(node: &Node, grain: &ClusterIdentity) -> Option<FormerOwner> {
    let views = lock(&node.telemetry.statistics.views).clone();
    let is_own = |view: &Rendezvous| view.owner(grain).is_some_and(|owner| owner.id == node.me.id);
    let owned = views.iter().rev().take_while(|(_, view)| is_own(view)).count();
    let mut older = views.iter().rev().skip(owned.checked_sub(1)?);
    let (until, first) = older.next().map(|(at, view)| (*at, view.topology()))?;
    let owner = match older.next() {
        Some((_, before)) if before.topology().member(node.me.id).is_some() => before.owner(grain)?.clone(),
        None if views.len() == VIEWS => return None,
        // This member has joined then.
        _ => {
            let others = first.members().iter().filter(|member| member.id != node.me.id).cloned().collect();
            Rendezvous::new(Arc::new(Topology::new(first.version(), others, Vec::new()))).owner(grain)?.clone()
        }
    };
    let (has_gone, has_died) = (first.member(owner.id).is_none(), first.is_blocked(owner.id));
    Some(FormerOwner { address: owner.address.to_string(), until, has_gone, has_died })
}

async fn stored(storage: &Store, grain: &ClusterIdentity) -> Result<Stored, StorageError> {
    let mut stored = Stored { reminders: or_none(storage.reminders(grain).await)?, ..Stored::default() };
    for table in [Table::Inbox, Table::Schedule, Table::DeadLetters] {
        for Entry { call, .. } in Entry::all(or_none(storage.first_rows(table.of_grain(grain), MOST).await)?) {
            let (grain, due, refusal) =
                (call.target(), call.next.max(call.sent), (call.refused > 0).then(|| shortened(&call.refusal)));
            stored.calls.push(StoredCall { grain, method: call.method, due, failures: call.failures, refusal });
        }
    }
    Ok(stored)
}

/// Not each storage has reminders and turns.
fn or_none<T>(read: Result<Vec<T>, StorageError>) -> Result<Vec<T>, StorageError> {
    if matches!(read, Err(StorageError::NoReminders | StorageError::NoTurns)) { Ok(Vec::new()) } else { read }
}
