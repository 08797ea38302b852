//! Reads the inbox of a grain. A scan always starts at its beginning, since rows may become visible out of order.

use alloc::vec::Vec;
use core::mem::take;
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::{ClusterIdentity, MemberId};

use super::reader::Reader;
use crate::transaction::batch::pipeline::Pipeline;
use crate::transaction::changes::Row;
use crate::transaction::interface::Environment;
use crate::transaction::outcome::CallEvent;
use crate::transaction::stored::commit::{RowChange, Rows};
use crate::transaction::stored::keys::Table;

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) reader: Reader,
    /// There may be calls that have not been read.
    pub(crate) has_more: bool,
    is_scanning: bool,
}

impl Inbox {
    /// The next scan, with its limit.
    pub(crate) fn scan<W, S>(
        &mut self,
        grain: &ClusterIdentity,
        pipeline: &Pipeline<W, S>,
    ) -> Option<(Range<Bytes>, usize)> {
        if self.is_scanning || !self.reader.is_done(pipeline) {
            return None;
        }
        self.is_scanning = take(&mut self.has_more);
        // One more row shows whether others follow, or is the marker of the last call.
        self.is_scanning.then(|| (Table::Inbox.of_grain(grain), self.reader.window() + 1))
    }

    pub(crate) fn scanned<W, S>(
        &mut self,
        mut rows: Rows,
        member: MemberId,
        environment: Environment<'_>,
        pipeline: &mut Pipeline<W, S>,
    ) {
        self.is_scanning = false;
        let is_full = rows.len() > self.reader.window();
        rows.pop_if(|(_, value)| is_full && !value.is_empty());
        let mut page = Vec::new();
        for row in Row::all(rows) {
            match row {
                Row::Call(entry) => page.push(entry),
                Row::Orphan(key) => self.reader.batch(pipeline).changes.put(key, RowChange::Clear),
                Row::Malformed(key, value, grain) => {
                    let batch = self.reader.batch(pipeline);
                    let call = batch.changes.quarantine(key, value, &grain, environment.now);
                    batch.events.push(CallEvent::quarantined(call));
                }
            }
        }
        if let Some(rest) = self.reader.admit(page, member, environment, pipeline) {
            self.has_more |= is_full || !rest.is_empty();
        }
    }

    pub(crate) const fn scan_failed(&mut self) {
        self.is_scanning = false;
    }

    /// Whether the activation has made progress, and has left calls for the next one.
    pub(crate) fn is_unfinished<W, S>(&mut self, pipeline: &Pipeline<W, S>) -> bool {
        self.reader.has_run && (self.has_more || self.is_scanning || !self.reader.is_done(pipeline))
    }
}
