//! Batched range scans.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::Batchable;
use crate::backend::postgres::statement::{Access, Statement};

/// A request for the first rows in a half-open key range.
pub(in crate::backend::postgres) struct Scan {
    keys: Range<Vec<u8>>,
    limit: i64,
}

impl Scan {
    pub(in crate::backend::postgres) fn new(keys: Range<&[u8]>, limit: usize) -> Self {
        Self { keys: keys.start.into()..keys.end.into(), limit: i64::try_from(limit).unwrap_or(i64::MAX) }
    }
}

impl Batchable for Scan {
    type Response = Vec<(Bytes, Bytes)>;

    const ACCESS: Access = Access::Read;

    fn size(&self) -> usize {
        self.keys.start.len() + self.keys.end.len()
    }

    fn statement(all: &[Arc<Self>]) -> Statement {
        const SCAN: &str = "SELECT number - 1, key, value
            FROM unnest($1, $2, $3) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
                SELECT key, value FROM gristmill_rows WHERE key >= first AND key < behind ORDER BY key LIMIT most
            ) AS found ORDER BY number, key";
        let (starts, ends): (Vec<_>, Vec<_>) =
            all.iter().map(|scan| (scan.keys.start.clone(), scan.keys.end.clone())).unzip();
        let limits: Vec<_> = all.iter().map(|scan| scan.limit).collect();
        let values = vec![
            (Box::new(starts) as _, Type::BYTEA_ARRAY),
            (Box::new(ends) as _, Type::BYTEA_ARRAY),
            (Box::new(limits) as _, Type::INT8_ARRAY),
        ];
        Statement::read(SCAN, values)
    }

    fn responses(count: usize, rows: &[Row]) -> Vec<Self::Response> {
        let mut responses = vec![Vec::new(); count];
        for row in rows {
            let index = usize::try_from(row.get::<_, i64>(0)).ok();
            if let Some(response) = index.and_then(|index| responses.get_mut(index)) {
                response.push((row.get::<_, Vec<u8>>(1).into(), row.get::<_, Vec<u8>>(2).into()));
            }
        }
        responses
    }
}
