//! Batched range scans.

use std::ops::Range;
use std::sync::Arc;

use gristmill_core::transaction::Rows;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::{Batching, share};
use crate::backend::postgres::database::{Database, Scope};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::planner::{Planner, queries};
use crate::backend::postgres::schema::optional::OptionalObjects;
use crate::backend::postgres::statement::{Access, Session, Statement, Values};
use crate::backend::postgres::{bytes, clamp_limit, key_and_value, number};
use crate::commit::Order;
use crate::error::StorageError;

pub(in crate::backend::postgres) const MAX_SCANS: usize = 256;

const SCAN: &str = "SELECT * FROM gristmill_scan_1($1, $2, $3)";

const WITHOUT_FUNCTION: &str = "SELECT number, key, value
    FROM unnest($1, $2, $3) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
        SELECT key, value FROM gristmill_rows WHERE key >= first AND key < behind ORDER BY key LIMIT most
    ) AS page";

/// A request for the first rows of a half-open key range.
pub(in crate::backend::postgres) struct Scan {
    pub(in crate::backend::postgres) keys: Range<Vec<u8>>,
    limit: usize,
}

impl Scan {
    pub(in crate::backend::postgres) fn new(keys: Range<&[u8]>, limit: usize) -> Self {
        Self { keys: keys.start.into()..keys.end.into(), limit }
    }
}

pub(in crate::backend::postgres) struct Scans(pub(in crate::backend::postgres) Arc<OptionalObjects>);

impl Batching for Scans {
    type Request = Scan;
    type Response = Rows;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &Self::Request) -> usize {
        share(1, MAX_SCANS)
    }

    async fn run(&self, scans: &[Self::Request], session: Session<'_>) -> Result<Vec<Rows>, Failure> {
        let statement = if self.0.has_functions() {
            Statement::read(SCAN, values(scans)).prepared()
        } else {
            Statement::read(WITHOUT_FUNCTION, values(scans))
        };
        Ok(pages(scans.len(), &statement.run(session).await?.rows))
    }
}

/// Runs a scan as a statement of its own.
pub(in crate::backend::postgres) async fn alone(
    database: &Arc<Database>,
    planner: &Planner,
    keys: Range<&[u8]>,
    order: Order,
    limit: usize,
) -> Result<Rows, StorageError> {
    /// It needs no function, because a single server batches these scans.
    const FIRST: &str = "SELECT key, value FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3";
    let values = vec![bytes(keys.start), bytes(keys.end), number(clamp_limit(limit))];
    let statement = match order {
        Order::Ascending => Statement::read(FIRST, values),
        Order::Descending => planner.statement(&queries::LAST_ROWS, values),
    };
    let rows = database.execute(Scope::Shards, statement).await?.rows;
    Ok(rows.iter().map(key_and_value).collect())
}

/// Returns arrays of the starts, the ends and the limits.
pub(in crate::backend::postgres) fn values<'a>(scans: impl IntoIterator<Item = &'a Scan>) -> Values {
    let columns =
        |scan: &Scan| (scan.keys.start.clone(), scan.keys.end.clone(), i64::try_from(scan.limit).unwrap_or(i64::MAX));
    let (starts, ends, limits): (Vec<_>, Vec<_>, Vec<_>) = scans.into_iter().map(columns).collect();
    vec![
        (Box::new(starts), Type::BYTEA_ARRAY),
        (Box::new(ends), Type::BYTEA_ARRAY),
        (Box::new(limits), Type::INT8_ARRAY),
    ]
}

/// Like [`distribute`], and sorts each page in ascending order.
pub(in crate::backend::postgres) fn pages(scans: usize, rows: &[Row]) -> Vec<Rows> {
    let mut pages = distribute(scans, rows);
    sort(&mut pages);
    pages
}

/// SQL does not promise that a join keeps the order. Sorting here is cheaper than on the server.
pub(super) fn sort(pages: &mut [Rows]) {
    for page in pages {
        page.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    }
}

/// Distributes rows that begin with the number of their scan.
pub(super) fn distribute(scans: usize, rows: &[Row]) -> Vec<Rows> {
    let mut pages = vec![Rows::new(); scans];
    for row in rows {
        if let Some(page) = usize::try_from(row.get::<_, i64>(0) - 1).ok().and_then(|index| pages.get_mut(index)) {
            page.push((row.get::<_, Vec<u8>>(1).into(), row.get::<_, Vec<u8>>(2).into()));
        }
    }
    pages
}
