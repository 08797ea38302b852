//! Stores with the error of a turn the refusals at which it has stopped, for an operator's retry.

use gristmill_core::transaction::RefusalLog;

use super::Driver;
use crate::call::RefusedKey;

impl Driver {
    /// Called before a turn ends with an error, of which `is_cause` tells whether a refusal may have led to it.
    pub(crate) fn note_refusals(&self, log: &RefusalLog<RefusedKey>, is_cause: impl Fn(&RefusedKey) -> bool) {
        let mut inner = self.pipeline.lock();
        let Some(turn) = &mut inner.turn else { return };
        let Some(id) = turn.id else { return };

        // Any other key may have further callers, which rely on its refusal.
        let own = log.unhandled().filter(|refused| refused.key.contains(&format!("{id:032x}")) && is_cause(refused));
        let rows: Vec<_> = own.map(|refused| refused.row.clone()).collect();
        turn.transaction.refusals.clone_from(&rows);
        let subscriptions = inner.subscriptions.clone();
        drop(inner);
        if let Some(cache) = subscriptions.filter(|_| !rows.is_empty()) {
            cache.keep_refusals(id, rows);
        }
    }
}
