//! Batched loads of records, some of them together with rows of their grain.

use std::sync::Arc;

use gristmill_core::transaction::{RowScan, Rows};
use gristmill_messages::ClusterIdentity;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::scan::{self, MAX_SCANS, Scan};
use super::text_array::TextArray;
use super::{Batching, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::schema::optional::OptionalObjects;
use crate::backend::postgres::statement::{Access, Session, Statement, Values};
use crate::commit::Record;

/// Fewer than for other requests, because a response may be large.
pub(in crate::backend::postgres) const MAX_LOADS: usize = 64;

/// `LIMIT` keeps the planner from choosing a join that reads the whole table.
const WITHOUT_FUNCTION: &str = "SELECT version, schema, data, number
    FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
    LATERAL (SELECT * FROM gristmill_state WHERE kind = k AND identity = i LIMIT 1) AS found";

/// Its results end with the number of their load or scan, and a key. Only those of a scan have one.
const WITH_FUNCTION: &str = "SELECT * FROM gristmill_load_1($1, $2, $3, $4, $5)";

pub(in crate::backend::postgres) struct Load {
    grain: ClusterIdentity,
    scans: Vec<Scan>,
}

impl Load {
    pub(in crate::backend::postgres) fn new(grain: &ClusterIdentity, scans: &[RowScan]) -> Self {
        let scans = scans.iter().map(|RowScan { keys, limit }| Scan::new(&keys.start..&keys.end, *limit));
        Self { grain: grain.clone(), scans: scans.collect() }
    }
}

pub(in crate::backend::postgres) struct Loads(pub(in crate::backend::postgres) Arc<OptionalObjects>);

impl Batching for Loads {
    type Request = Load;
    /// Without the function, it has no pages.
    type Response = (Option<Record>, Vec<Rows>);

    const ACCESS: Access = Access::Read;

    fn weight(&self, load: &Load) -> usize {
        share(1, MAX_LOADS).max(share(load.scans.len(), MAX_SCANS))
    }

    async fn run(&self, loads: &[Load], session: Session<'_>) -> Result<Vec<Self::Response>, Failure> {
        if self.0.has_load_function() {
            return run_with_function(loads, session).await;
        }
        let values = values(loads.iter().map(|load| &load.grain));
        let rows = Statement::read(WITHOUT_FUNCTION, values).run(session).await?.rows;
        Ok(records(loads.len(), &rows).into_iter().map(|record| (record, Vec::new())).collect())
    }
}

async fn run_with_function(loads: &[Load], session: Session<'_>) -> Result<Vec<(Option<Record>, Vec<Rows>)>, Failure> {
    let scans = loads.iter().flat_map(|load| &load.scans);
    let mut pages = vec![Rows::new(); scans.clone().count()];
    let mut values = values(loads.iter().map(|load| &load.grain));
    values.extend(scan::values(scans));
    let rows = Statement::read(WITH_FUNCTION, values).prepared().run(session).await?.rows;

    let mut records = vec![None; loads.len()];
    for row in &rows {
        let Ok(index) = usize::try_from(row.get::<_, i64>(3) - 1) else { continue };
        match (row.get::<_, Option<Vec<u8>>>(4), records.get_mut(index), pages.get_mut(index)) {
            (None, Some(place), _) => *place = record(row),
            (Some(key), _, Some(page)) => page.push((key.into(), row.get::<_, Vec<u8>>(2).into())),
            _ => {}
        }
    }
    scan::sort(&mut pages);

    let mut pages = pages.into_iter();
    let pages_of_loads = loads.iter().map(|load| pages.by_ref().take(load.scans.len()).collect());
    Ok(records.into_iter().zip(pages_of_loads).collect())
}

/// Returns arrays of the kinds and of the names.
pub(in crate::backend::postgres) fn values<'a>(grains: impl IntoIterator<Item = &'a ClusterIdentity>) -> Values {
    let grains = grains.into_iter();
    let mut kinds = TextArray::with_capacity(grains.size_hint().0);
    let mut names = TextArray::with_capacity(grains.size_hint().0);
    for grain in grains {
        kinds.push(&grain.kind);
        names.push(&grain.identity);
    }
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
