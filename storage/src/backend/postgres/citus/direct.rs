//! Finds the worker of each part, and verifies that this member may send it statements.
//!
//! Any node of Citus routes a statement to its shard, so the choice of a node affects only the cost. That holds as long
//! as the node belongs to the cluster: one that was removed or replaced keeps its old metadata. So a worker is used
//! only for a short time after the coordinator has named it. That needs a task of its own: the
//! [placement](super::placement) is refreshed only when a member checks its configuration.

mod checks;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use gristmill_messages::logging;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use self::checks::{CHECK_TIMEOUT, Unfit, check_identity, check_reach};
use super::layout::{PerPart, TablePart, VALUES};
use crate::backend::postgres::connect::Connector;
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::recovery::terminate_silent_sessions;
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::error::StorageError;
use crate::sync::lock;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a worker is used after the coordinator has named it. It outlasts one check that times out.
const LIFETIME: Duration = Duration::from_secs(20);

/// The coordinator may store shards too.
const WORKERS: &str = "SELECT array_agg(part) AS parts, nodename, nodeport,
        isactive AND hasmetadata AND metadatasynced AS has_metadata
    FROM unnest($1) AS part
    JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part)
    JOIN pg_dist_node USING (groupid) WHERE noderole = 'primary' AND groupid > 0 GROUP BY 2, 3, 4 ORDER BY 2, 3";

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
    routes: PerPart<Option<Arc<WorkerPool>>>,
    warnings: Vec<String>,
}

/// A worker as the coordinator has described it.
struct Worker {
    address: String,
    /// The values of its parts.
    parts: Vec<i32>,
    has_metadata: bool,
    pool: Arc<WorkerPool>,
}

impl Direct {
    /// Checks the workers once, and then periodically until the result is dropped.
    pub(super) async fn start(
        coordinator: &Arc<Database>,
        connector: Connector,
        schema: String,
    ) -> Result<Arc<Self>, StorageError> {
        let direct =
            Arc::new(Self { coordinator: Arc::clone(coordinator), connector, schema, state: Mutex::default() });
        direct.refresh().await?;
        tokio::spawn(keep_refreshing(Arc::downgrade(&direct)).boxed());
        Ok(direct)
    }

    pub(super) fn pool_of(&self, part: TablePart) -> Option<Arc<WorkerPool>> {
        lock(&self.state).routes.get(part).clone()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        lock(&self.state).warnings.clone()
    }

    async fn refresh(&self) -> Result<(), StorageError> {
        let expiry = Instant::now() + LIFETIME;
        let rows =
            self.coordinator.read(Scope::Local, WORKERS, vec![(Box::new(VALUES.to_vec()), Type::INT4_ARRAY)]).await?;
        let workers = self.route_to(&rows);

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
        Ok(())
    }

    fn record_failure(&self, error: &StorageError) {
        logging::debug!(%error, "failed to list the workers of Citus; will retry");
        let mut state = lock(&self.state);
        if !state.pools.values().any(|pool| pool.is_verified()) {
            let warning =
                format!("all statements go through the coordinator, because it has not listed its workers: {error}");
            state.warnings = vec![warning];
        }
    }

    /// Replaces the routes, and keeps the pools of the workers that remain.
    fn route_to(&self, rows: &[Row]) -> Vec<Worker> {
        let mut state = lock(&self.state);
        let mut workers = Vec::new();
        for row in rows {
            let host: &str = row.get("nodename");
            let port = row.get::<_, i32>("nodeport") as u16;
            let address = format!("{host}:{port}");
            let open = || Arc::new(WorkerPool::new(self.connector.for_worker(host, port), &self.coordinator));
            let pool = state.pools.get(&address).cloned().unwrap_or_else(open);
            workers.push(Worker { address, parts: row.get("parts"), has_metadata: row.get("has_metadata"), pool });
        }

        for (_, removed) in state.pools.iter().filter(|(address, _)| workers.iter().all(|it| it.address != **address)) {
            removed.set_verified_until(None);
        }
        state.pools = workers.iter().map(|worker| (worker.address.clone(), Arc::clone(&worker.pool))).collect();
        state.routes = PerPart::new(|part| {
            workers.iter().find(|worker| worker.parts.contains(&part.value())).map(|worker| Arc::clone(&worker.pool))
        });
        workers
    }
}

impl Worker {
    fn record_success(&self, expiry: Instant) {
        if !self.pool.is_verified() {
            logging::info!(worker = self.address, "sending statements directly to a worker of Citus");
        }
        self.pool.set_verified_until(Some(expiry));
    }

    /// Returns the warning.
    fn record_failure(&self, unfit: Unfit) -> String {
        let problem = match unfit {
            // Sending its load to the coordinator would not help a worker that is only busy.
            Unfit::Unavailable(problem) if self.pool.is_verified() => {
                return format!("the worker {} has failed a check, because {problem}", self.address);
            }
            Unfit::Unavailable(problem) | Unfit::Unsafe(problem) => problem,
        };
        self.pool.set_verified_until(None);
        format!("statements for the worker {} go through the coordinator, because {problem}", self.address)
    }
}

async fn keep_refreshing(direct: Weak<Direct>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(direct) = direct.upgrade() else { return };
        if let Err(error) = direct.refresh().await {
            direct.record_failure(&error);
        }
    }
}
