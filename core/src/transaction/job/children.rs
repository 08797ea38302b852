//! The child jobs that have not answered their parents.
//!
//! A parent starts a child in the commit that records the beginning of its wait. The child has a row until its answer
//! is added to that record, or the parent ends. So a parent that finds no row reads its record, and an answer that
//! finds none is ignored.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;
use prost::Message as _;
use rpds::RedBlackTreeMapSync;

use super::message::JobId;
use super::turn::{JobError, JobTurn};
use crate::transaction::stored::commit::RowChange;
use crate::transaction::stored::format::encoded;
use crate::transaction::stored::keys::{self, job_rows};
use crate::transaction::stored::schema::PendingChild;
use crate::work::concurrency::MAX_CHILDREN;

/// By their parents, and the indexes of the records that have started them.
#[derive(Debug, Clone, Default)]
pub(super) struct Children(RedBlackTreeMapSync<(JobId, u32), PendingChild>);

impl Children {
    pub(super) fn load(grain: &ClusterIdentity, rows: &BTreeMap<Bytes, Bytes>) -> Result<Self, JobError> {
        let mut children = Self::default();
        if rows.is_empty() {
            return Ok(children);
        }
        let prefix = keys::jobs(grain, &[job_rows::CHILD]);
        for (key, row) in rows.range(keys::prefixed(prefix.clone())) {
            let rest = key.slice(prefix.len()..);
            let decoded = rest.split_last_chunk().zip(PendingChild::decode(row.clone()).ok());
            let ((parent, index), child) = decoded.ok_or_else(|| JobError::malformed(key))?;
            children.0.insert_mut((rest.slice_ref(parent), u32::from_be_bytes(*index)), child);
        }
        Ok(children)
    }

    pub(super) fn len(&self) -> usize {
        self.0.size()
    }

    pub(super) fn get(&self, parent: &JobId, index: u32) -> Option<&PendingChild> {
        self.0.get(&(parent.clone(), index))
    }

    pub(super) fn has_any(&self, parent: &JobId) -> bool {
        self.0.range((parent.clone(), 0)..=(parent.clone(), u32::MAX)).next().is_some()
    }

    pub(super) fn add<S>(
        &mut self,
        parent: &JobId,
        index: u32,
        child: PendingChild,
        turn: &mut JobTurn<'_, S>,
    ) -> Result<(), JobError> {
        if self.len() >= MAX_CHILDREN {
            return Err(JobError::TooManyChildren);
        }
        turn.put(key(turn.grain, parent, index), RowChange::Set(encoded(&child)));
        self.0.insert_mut((parent.clone(), index), child);
        Ok(())
    }

    pub(super) fn remove<S>(&mut self, parent: &JobId, index: u32, turn: &mut JobTurn<'_, S>) {
        turn.put(key(turn.grain, parent, index), RowChange::Clear);
        self.0.remove_mut(&(parent.clone(), index));
    }

    /// Cancels the children of a job that ends.
    pub(super) fn cancel<S>(&mut self, parent: &JobId, turn: &mut JobTurn<'_, S>) {
        // A deletion cancels the children whose rows it finds.
        if self.0.is_empty() || turn.transaction.is_deletion() {
            return;
        }
        let own = self.0.range((parent.clone(), 0)..=(parent.clone(), u32::MAX));
        let calls = Vec::from_iter(own.map(|((_, index), child)| (*index, child.cancellation(turn.grain, turn.now))));
        for (index, call) in calls {
            self.remove(parent, index, turn);
            turn.send(call);
        }
    }
}

fn key(grain: &ClusterIdentity, parent: &[u8], index: u32) -> Bytes {
    keys::jobs(grain, &[job_rows::CHILD, parent, &index.to_be_bytes()])
}
