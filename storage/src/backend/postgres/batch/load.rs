//! Batched loads of records.

use gristmill_messages::ClusterIdentity;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::{Batching, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::statement::{Access, Job as _, Session, Statement};
use crate::commit::Record;

/// Fewer than for other requests, because a response may be large.
const MAX_LOADS: usize = 64;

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
        let (kinds, names): (Vec<_>, Vec<_>) = grains.iter().map(|it| (it.kind.clone(), it.identity.clone())).unzip();
        let values = vec![(Box::new(kinds) as _, Type::TEXT_ARRAY), (Box::new(names) as _, Type::TEXT_ARRAY)];
        let mut records = vec![None; grains.len()];
        for row in Statement::read(if grains.len() == 1 { ONE } else { MANY }, values).run(session).await?.0 {
            if let Some(place) = usize::try_from(row.get::<_, i64>(3) - 1).ok().and_then(|index| records.get_mut(index))
            {
                *place = record(&row);
            }
        }
        Ok(records)
    }
}

/// Reads a row that begins with the version, the schema and the data, which are null if there is no record.
pub(in crate::backend::postgres) fn record(row: &Row) -> Option<Record> {
    let version = row.get::<_, Option<i64>>(0)?.cast_unsigned();
    Some(Record { version, schema: row.get::<_, i32>(1).cast_unsigned(), data: row.get::<_, Vec<u8>>(2).into() })
}
