//! Keeps a pool for each worker, and verifies that this member may send it statements.
//!
//! Any node of Citus routes a statement to its shard, so the choice of a node affects only the cost. That holds as long
//! as the node belongs to the cluster: one that was removed or replaced keeps its old metadata. So a worker is used
//! only for a short time after the coordinator has named it.
//!
//! Some work always uses the coordinator: the application's SQL, listings, reminders, the witness, the numbers of
//! durable calls, commits above 512 KiB, and the retry of a request that has failed by itself on a worker.
//!
//! While a worker hangs, the others cannot end the commits that they have sent to it. The grains of those commits can
//! be read, but not changed, and their members fall back to the coordinator.

mod checks;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gristmill_messages::logging;
use tokio::time::{Instant, timeout};

use self::checks::{CHECK_TIMEOUT, Unfit, check_identity, check_reach};
use super::shard_map::{ShardMap, WorkerNode};
use crate::backend::postgres::connect::Connector;
use crate::backend::postgres::database::Database;
use crate::backend::postgres::recovery::terminate_silent_sessions;
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::error::StorageError;
use crate::sync::lock;

/// How long a worker is used after the coordinator has named it. It outlasts one check that times out.
const LIFETIME: Duration = Duration::from_secs(20);

pub(super) struct Direct {
    coordinator: Arc<Database>,
    /// Has the coordinator's connection settings, which also apply to the workers.
    connector: Connector,
    /// The schema of the tables.
    schema: String,
    state: Mutex<DirectState>,
}

#[derive(Default)]
struct DirectState {
    /// By address.
    pools: BTreeMap<String, Arc<WorkerPool>>,
    warnings: Vec<String>,
}

/// A worker that is being checked.
struct Worker {
    node: WorkerNode,
    pool: Arc<WorkerPool>,
}

impl Direct {
    pub(super) fn new(coordinator: &Arc<Database>, connector: Connector, schema: String) -> Self {
        Self { coordinator: Arc::clone(coordinator), connector, schema, state: Mutex::default() }
    }

    /// A new worker has no pool until the next check.
    pub(super) fn pool_of(&self, node: &WorkerNode) -> Option<Arc<WorkerPool>> {
        lock(&self.state).pools.get(&node.address).cloned()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        lock(&self.state).warnings.clone()
    }

    /// Verifies the workers of the map, and stops using all others.
    pub(super) async fn check(&self, map: &ShardMap) {
        let expiry = map.as_of + LIFETIME;
        let workers = self.replace_pools(&map.nodes);

        let identify = |worker| check_identity(worker, &self.coordinator, &self.schema);
        let identities = join_all(workers.iter().map(identify)).await;
        let mut warnings = Vec::new();
        let mut running = Vec::new();
        for (worker, identity) in workers.iter().zip(identities) {
            match identity {
                Ok(warning) => {
                    warnings.extend(warning);
                    running.push(worker);
                }
                Err(unfit) => warnings.push(worker.record_failure(unfit)),
            }
        }

        // A worker that is down must not disqualify the others.
        let reaches = join_all(running.iter().map(|worker| check_reach(worker, &running))).await;
        for (worker, reach) in running.iter().zip(reaches) {
            match reach {
                Ok(()) => worker.record_success(expiry),
                Err(unfit) => warnings.push(worker.record_failure(unfit)),
            }
        }
        lock(&self.state).warnings = warnings;

        // A silent session may block only other workers, so a failure on its own worker cannot trigger this.
        let terminate = |worker: &&Worker| {
            let database = Arc::clone(&worker.pool.database);
            timeout(CHECK_TIMEOUT, async move { terminate_silent_sessions(&database).await })
        };
        join_all(running.iter().map(terminate)).await;
    }

    /// Records that a check could not begin, because the map could not be read.
    pub(super) fn record_failure(&self, error: &StorageError) {
        logging::debug!(%error, "failed to list the workers of Citus; will retry");
        let mut state = lock(&self.state);
        if !state.pools.values().any(|pool| pool.is_verified()) {
            let warning =
                format!("all statements go through the coordinator, because it has not listed its workers: {error}");
            state.warnings = vec![warning];
        }
    }

    /// Keeps the pools of the workers that remain.
    fn replace_pools(&self, nodes: &[WorkerNode]) -> Vec<Worker> {
        let mut state = lock(&self.state);
        let mut workers = Vec::new();
        for node in nodes {
            let open =
                || Arc::new(WorkerPool::new(self.connector.for_worker(&node.host, node.port), &self.coordinator));
            let pool = state.pools.get(&node.address).cloned().unwrap_or_else(open);
            workers.push(Worker { node: node.clone(), pool });
        }

        for (_, removed) in state.pools.iter().filter(|(address, _)| nodes.iter().all(|it| it.address != **address)) {
            removed.set_verified_until(None);
        }
        state.pools = workers.iter().map(|worker| (worker.node.address.clone(), Arc::clone(&worker.pool))).collect();
        workers
    }
}

impl Worker {
    fn record_success(&self, expiry: Instant) {
        if !self.pool.is_verified() {
            logging::info!(worker = self.node.address, "sending statements directly to a worker of Citus");
        }
        self.pool.set_verified_until(Some(expiry));
    }

    /// Returns the warning.
    fn record_failure(&self, unfit: Unfit) -> String {
        let problem = match unfit {
            // Sending its load to the coordinator would not help a worker that is only busy.
            Unfit::Unavailable(problem) if self.pool.is_verified() => {
                return format!("the worker {} has failed a check, because {problem}", self.node.address);
            }
            Unfit::Unavailable(problem) | Unfit::Unsafe(problem) => problem,
        };
        self.pool.set_verified_until(None);
        format!("statements for the worker {} go through the coordinator, because {problem}", self.node.address)
    }
}
