//! Caches which worker stores each part. It only assigns compartments and connections, so it may be outdated after a
//! shard has moved.

use std::sync::{Arc, Mutex};

use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::direct::Direct;
use super::layout::{PerPart, TablePart, VALUES};
use crate::backend::postgres::compartment::Workers;
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::worker_pool::WorkerPool;
use crate::error::StorageError;
use crate::sync::lock;

const PLACEMENTS: &str = "SELECT part, groupid, groupid IN (
        SELECT groupid FROM pg_dist_placement JOIN pg_dist_shard USING (shardid)
        JOIN pg_class ON pg_class.oid = logicalrelid WHERE relname NOT IN ('gristmill_state', 'gristmill_rows')
    ) AS has_user_tables FROM unnest($1) AS part
    JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part) ORDER BY groupid";

pub(super) struct Placement {
    parts: Mutex<PerPart<Workers>>,
    user_tables: Mutex<Workers>,
    /// Set if this member connects to the workers.
    direct: Option<Arc<Direct>>,
}

impl Placement {
    pub(super) fn new(direct: Option<Arc<Direct>>) -> Self {
        Self { parts: Mutex::default(), user_tables: Mutex::default(), direct }
    }

    pub(super) fn pool_of(&self, part: TablePart) -> Option<Arc<WorkerPool>> {
        self.direct.as_ref()?.pool_of(part)
    }

    pub(super) fn worker_warnings(&self) -> Vec<String> {
        self.direct.as_deref().map(Direct::warnings).unwrap_or_default()
    }

    pub(super) fn of_part(&self, part: TablePart) -> Workers {
        *lock(&self.parts).get(part)
    }

    pub(super) fn of_user_tables(&self) -> Workers {
        *lock(&self.user_tables)
    }

    pub(super) async fn refresh(&self, database: &Arc<Database>) -> Result<(), StorageError> {
        let rows = database.read(Scope::Local, PLACEMENTS, vec![(Box::new(VALUES.to_vec()), Type::INT4_ARRAY)]).await?;
        let mut groups: Vec<i32> = rows.iter().map(|row| row.get("groupid")).collect();
        groups.dedup();
        let worker = |row: &Row| Workers::one(groups.partition_point(|group| *group < row.get::<_, i32>("groupid")));
        let of_part =
            |part: TablePart| rows.iter().filter(|row| row.get::<_, i32>("part") == part.value()).map(worker).collect();
        *lock(&self.parts) = PerPart::new(of_part);
        *lock(&self.user_tables) = rows.iter().filter(|row| row.get("has_user_tables")).map(worker).collect();
        database.connections.bulkhead.set_workers(rows.iter().map(worker).collect());
        Ok(())
    }
}
