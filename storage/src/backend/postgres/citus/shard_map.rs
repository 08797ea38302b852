//! Reads from the coordinator's catalog which worker stores each part.

use std::sync::Arc;

use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::layout::{PerPart, TablePart, VALUES};
use crate::backend::postgres::compartment::Workers;
use crate::backend::postgres::database::{Database, Scope};
use crate::error::StorageError;

/// The coordinator may store shards too. Their rows have no address.
const PLACEMENTS: &str = "SELECT part, groupid, nodename, nodeport, has_metadata, groupid IN (
        SELECT groupid FROM pg_dist_placement JOIN pg_dist_shard USING (shardid)
        JOIN pg_class ON pg_class.oid = logicalrelid WHERE relname NOT IN ('gristmill_state', 'gristmill_rows')
    ) AS has_user_tables FROM unnest($1) AS part
    JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('gristmill_rows', part)
    LEFT JOIN (
        SELECT groupid, nodename, nodeport, isactive AND hasmetadata AND metadatasynced AS has_metadata
        FROM pg_dist_node WHERE noderole = 'primary' AND groupid > 0
    ) AS workers USING (groupid) ORDER BY nodename, nodeport";

/// The result of one read. A coordinator that stores shards counts among the [`Workers`], but is not in `nodes`.
pub(super) struct ShardMap {
    /// When the read began. The map is at least that recent.
    pub(super) as_of: Instant,
    pub(super) of_part: PerPart<Workers>,
    pub(super) of_all_parts: Workers,
    /// Those that also store shards of the application's tables.
    pub(super) of_user_tables: Workers,
    pub(super) nodes: Vec<WorkerNode>,
}

/// A worker as the coordinator has described it.
#[derive(Clone)]
pub(super) struct WorkerNode {
    pub(super) host: String,
    pub(super) port: u16,
    /// `host:port`.
    pub(super) address: String,
    /// The values of its parts.
    pub(super) parts: Vec<i32>,
    pub(super) has_metadata: bool,
}

impl ShardMap {
    pub(super) async fn read(coordinator: &Arc<Database>) -> Result<Self, StorageError> {
        let as_of = Instant::now();
        let rows =
            coordinator.read(Scope::Local, PLACEMENTS, vec![(Box::new(VALUES.to_vec()), Type::INT4_ARRAY)]).await?;

        let mut groups: Vec<i32> = rows.iter().map(|row| row.get("groupid")).collect();
        groups.sort_unstable();
        groups.dedup();
        let worker = |row: &Row| Workers::one(groups.partition_point(|group| *group < row.get::<_, i32>("groupid")));
        let of_part =
            |part: TablePart| rows.iter().filter(|row| row.get::<_, i32>("part") == part.value()).map(worker).collect();
        Ok(Self {
            as_of,
            of_part: PerPart::new(of_part),
            of_all_parts: rows.iter().map(worker).collect(),
            of_user_tables: rows.iter().filter(|row| row.get("has_user_tables")).map(worker).collect(),
            nodes: nodes(&rows),
        })
    }

    pub(super) fn node_of(&self, part: TablePart) -> Option<&WorkerNode> {
        self.nodes.iter().find(|node| node.parts.contains(&part.value()))
    }
}

fn nodes(rows: &[Row]) -> Vec<WorkerNode> {
    let mut nodes = Vec::<WorkerNode>::new();
    for row in rows {
        let Some(host) = row.get::<_, Option<String>>("nodename") else { continue };
        let port = row.get::<_, i32>("nodeport") as u16;
        let address = format!("{host}:{port}");
        let part = row.get("part");
        match nodes.iter_mut().find(|node| node.address == address) {
            Some(node) => node.parts.push(part),
            None => {
                nodes.push(WorkerNode { host, port, address, parts: vec![part], has_metadata: row.get("has_metadata") })
            }
        }
    }
    nodes
}
