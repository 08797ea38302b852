//! Batched loads of records.

use gristmill_messages::ClusterIdentity;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::{Batching, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::statement::{Access, Session, Statement, Values, Work as _};
use crate::commit::Record;

/// Fewer than for other requests, because a response may be large.
pub(in crate::backend::postgres) const MAX_LOADS: usize = 64;

const ONE: &str =
    "SELECT version, schema, data, 1::bigint FROM gristmill_state WHERE kind = $1[1] AND identity = $2[1]";

/// `LIMIT` keeps the planner from choosing a join that reads the whole table.
const MANY: &str = "SELECT version, schema, data, number FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
    LATERAL (SELECT * FROM gristmill_state WHERE kind = k AND identity = i LIMIT 1) AS found";

pub(in crate::backend::postgres) struct Loads;

impl Batching for Loads {
    type Request = ClusterIdentity;
    type Response = Option<Record>;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &ClusterIdentity) -> usize {
        share(1, MAX_LOADS)
    }

    async fn run(&self, grains: &[ClusterIdentity], session: Session<'_>) -> Result<Vec<Option<Record>>, Failure> {
        let statement = Statement::read(if grains.len() == 1 { ONE } else { MANY }, values(grains));
        Ok(records(grains.len(), &statement.run(session).await?.rows))
    }
}

/// Returns arrays of the kinds and of the names.
pub(in crate::backend::postgres) fn values(grains: &[ClusterIdentity]) -> Values {
    let (kinds, names): (Vec<_>, Vec<_>) = grains.iter().map(|it| (it.kind.clone(), it.identity.clone())).unzip();
    vec![(Box::new(kinds), Type::TEXT_ARRAY), (Box::new(names), Type::TEXT_ARRAY)]
}

/// Distributes rows that end with the number of their load.
pub(in crate::backend::postgres) fn records(loads: usize, rows: &[Row]) -> Vec<Option<Record>> {
    let mut records = vec![None; loads];
    for row in rows {
        if let Some(place) = usize::try_from(row.get::<_, i64>(3) - 1).ok().and_then(|index| records.get_mut(index)) {
            *place = record(row);
        }
    }
    records
}

/// Reads a row that begins with the version, the schema and the data, which are null if there is no record.
pub(in crate::backend::postgres) fn record(row: &Row) -> Option<Record> {
    let version = row.get::<_, Option<i64>>(0)?.cast_unsigned();
    Some(Record { version, schema: row.get::<_, i32>(1).cast_unsigned(), data: row.get::<_, Vec<u8>>(2).into() })
}
