use std::sync::Arc;

use gristmill_core::ownership::STORAGE_TIMEOUT;
use gristmill_messages::logging;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::access::watch_access;
use super::comparison::compare_storages;
use super::configuration;
use super::indexer::maintain_indexes;
use super::owners;
use super::ownership::{OwnershipDriver, StorageRefusal};
use super::sweeper::sweep;
use super::topic_cleanup::remove_unused_topics;
use super::unhosted::watch_stored_kinds;
use crate::node::Node;
use crate::node::context::ClusterContext;
use crate::node::store::{ControlStore, Store};
use crate::persistence::orphans::remove_orphans;
use crate::runtime::ractor_features::local_message;
use crate::runtime::tasks::{TaskPanic, Tasks};
use crate::telemetry::event::FenceReason;

/// Supervises the tasks that work on the storage backend. It starts once the cluster owns the backend.
pub(crate) struct StorageActor;

pub(crate) enum StorageMessage {
    /// The member has begun to host grains.
    StartHosting,
    /// The member has handed its grains over.
    StopHosting,
    /// Stops all tasks, and removes this member from the owners of the backend.
    Release(oneshot::Sender<()>),
    Panicked(TaskPanic),
}

local_message!(StorageMessage);

pub(crate) struct StorageState {
    node: Arc<Node>,
    storage: Store,
    tasks: Tasks,
    hosting_tasks: Tasks,
}

#[async_trait]
impl Actor for StorageActor {
    type Msg = StorageMessage;
    type State = StorageState;
    type Arguments = (Arc<Node>, Store);

    async fn pre_start(
        &self,
        myself: ActorRef<StorageMessage>,
        (node, storage): Self::Arguments,
    ) -> Result<StorageState, ActorProcessingErr> {
        let mut tasks = Tasks::default();
        let (report, acquired) = oneshot::channel();
        {
            // The ownership detects stalls, so it must stall whenever its storage operations do.
            let control = node.control_store(&storage);
            let _runtime = control.runtime().map(Handle::enter);
            let ownership = hold_ownership(Arc::clone(&node), control.clone(), report);
            tasks.spawn("storage ownership renewal", ownership, &myself, StorageMessage::Panicked);
        }

        let (acquired, checked) = tokio::join!(acquired, configuration::check(&node, &storage));
        checked.map_err(StorageRefusal::Misconfigured)?;
        acquired.map_err(|_| "the storage ownership panicked: see the log")??;
        node.checks.confirm_ownership();

        let checks = configuration::keep_checking(Arc::clone(&node), storage.clone());
        tasks.spawn("storage configuration check", checks, &myself, StorageMessage::Panicked);
        let sizes = configuration::report_cluster_size(Arc::clone(&node), storage.clone());
        tasks.spawn("cluster size report", sizes, &myself, StorageMessage::Panicked);
        if node.config.witness {
            let access = watch_access(Arc::clone(&node), storage.clone());
            tasks.spawn("storage access check", access, &myself, StorageMessage::Panicked);
        }
        Ok(StorageState { node, storage, tasks, hosting_tasks: Tasks::default() })
    }

    async fn handle(
        &self,
        myself: ActorRef<StorageMessage>,
        message: StorageMessage,
        state: &mut StorageState,
    ) -> Result<(), ActorProcessingErr> {
        let StorageState { node, storage, tasks, hosting_tasks, .. } = state;
        match message {
            StorageMessage::StartHosting => {
                let cluster = ClusterContext::new(Arc::clone(node));
                let report = StorageMessage::Panicked;
                let comparison = compare_storages(cluster.clone(), node.control_store(storage));
                hosting_tasks.spawn("storage comparison", comparison, &myself, report);
                let indexer = maintain_indexes(Arc::clone(node), storage.clone());
                hosting_tasks.spawn("index builder", indexer, &myself, report);
                let orphans = remove_orphans(Arc::clone(node), storage.clone());
                hosting_tasks.spawn("orphan removal", orphans, &myself, report);
                let cleanup = remove_unused_topics(cluster.clone(), storage.clone());
                hosting_tasks.spawn("topic cleanup", cleanup, &myself, report);
                hosting_tasks.spawn("sweeper", sweep(cluster, storage.clone()), &myself, report);
                let kinds = watch_stored_kinds(Arc::clone(node), storage.clone());
                hosting_tasks.spawn("check of stored kinds", kinds, &myself, report);
            }
            StorageMessage::StopHosting => hosting_tasks.shutdown().await,
            StorageMessage::Release(released) => {
                tasks.shutdown().await;
                // In a task, so that a backend that hangs does not keep this actor from stopping.
                let storage = node.control_store(storage);
                let member = node.me.id;
                let release = async move {
                    // If this fails, the next member to start detects with a challenge that this one is gone.
                    drop(owners::release(&storage, member).await);
                    let _ = released.send(());
                };
                tasks.spawn("storage ownership release", release, &myself, StorageMessage::Panicked);
            }
            StorageMessage::Panicked(panic) => return Err(panic.into()),
        }
        Ok(())
    }

    /// The state outlives the actor until the supervisor has received it.
    async fn post_stop(&self, _: ActorRef<StorageMessage>, state: &mut StorageState) -> Result<(), ActorProcessingErr> {
        tokio::join!(state.hosting_tasks.shutdown(), state.tasks.shutdown());
        // The witness stops a replaced member before its ownership has noticed the other cluster.
        if state.node.config.witness && matches!(state.node.departure.fenced(), Some(FenceReason::DeclaredDead { .. }))
        {
            let storage = state.node.control_store(&state.storage);
            let report = owners::report_replacement(&state.node, &storage);
            let reported = timeout(STORAGE_TIMEOUT, report).await;
            if !matches!(reported, Ok(Ok(()))) {
                logging::warn!(?reported, "failed to check whether another cluster has replaced this member's");
            }
        }
        Ok(())
    }
}

/// Acquires the ownership and reports the result. Stops the node if another cluster later turns out to own the backend.
async fn hold_ownership(node: Arc<Node>, storage: ControlStore, report: oneshot::Sender<Result<(), StorageRefusal>>) {
    let mut ownership = OwnershipDriver::new(Arc::clone(&node), storage);
    if let Err(refusal) = ownership.acquire().await {
        let _ = report.send(Err(refusal));
        return;
    }
    let _ = report.send(Ok(()));

    let others = ownership.renew().await;
    node.halt_for_storage_conflict(others);
}
