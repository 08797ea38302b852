//! Batched scans of the secondary indexes.

use gristmill_core::transaction::{IndexScan, Rows, keys};

use super::{Batching, scan, share};
use crate::backend::postgres::failure::Failure;
use crate::backend::postgres::index;
use crate::backend::postgres::statement::{Access, Session};

/// Two for each slot.
const MAX_SCANS: usize = 2 * keys::SLOTS as usize;

pub(in crate::backend::postgres) struct IndexScans;

impl Batching for IndexScans {
    type Request = IndexScan;
    type Response = Rows;

    const ACCESS: Access = Access::Read;

    fn weight(&self, _: &IndexScan) -> usize {
        share(1, MAX_SCANS)
    }

    async fn run(&self, scans: &[IndexScan], session: Session<'_>) -> Result<Vec<Rows>, Failure> {
        Ok(scan::distribute(scans.len(), &index::scans(scans).run(session).await?.rows))
    }
}
