//! Encodes a batch of commits as one call of the function `gristmill_commit_1`.

use std::sync::Arc;

use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::Batchable;
use crate::backend::postgres::statement::{Access, Statement};
use crate::commit::{Commit, NewState, RowChange};

impl Batchable for Commit {
    type Response = ();

    const ACCESS: Access = Access::Write;

    fn size(&self) -> usize {
        let values = self.rows.iter().map(|(key, change)| key.len() + change.value_len());
        let record = match self.state.as_ref().map(|state| &state.new) {
            Some(NewState::Record(record)) => record.data.len(),
            _ => 0,
        };
        record + values.sum::<usize>()
    }

    fn statement(all: &[Arc<Self>]) -> Statement {
        let number = |number: Option<u64>| number.map(u64::cast_signed);
        let (mut kinds, mut identities, mut old, mut new) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut schemas, mut data) = (Vec::new(), Vec::new());
        for state in all.iter().filter_map(|commit| commit.state.as_ref()) {
            let (version, record) = match &state.new {
                NewState::Record(record) => (Some(record.version), Some(record)),
                NewState::Version(version) => (Some(*version), None),
                NewState::Nothing => (None, None),
            };
            kinds.push(state.grain.kind.to_string());
            identities.push(state.grain.identity.to_string());
            old.push(number(state.old));
            new.push(number(version));
            schemas.push(record.map(|record| record.schema.cast_signed()));
            data.push(record.map(|record| record.data.to_vec()));
        }
        let (mut changes, mut keys, mut values) = (String::new(), Vec::new(), Vec::new());
        for (key, change) in all.iter().flat_map(|commit| &commit.rows) {
            let (what, value) = match change {
                RowChange::Add(value) => ('+', Some(value)),
                RowChange::Append(value) => ('#', Some(value)),
                RowChange::Remove => ('-', None),
                RowChange::Set(value) => ('=', Some(value)),
                RowChange::Clear => ('0', None),
            };
            changes.push(what);
            keys.push(key.to_vec());
            values.push(value.map(|value| value.to_vec()));
        }
        Statement {
            // A warning is the only sign that the wait for a synchronous standby was cancelled.
            text: "SELECT set_config('client_min_messages', 'warning', TRUE),
                gristmill_commit_1($1, $2, $3, $4, $5, $6, $7, $8, $9)",
            values: vec![
                (Box::new(kinds), Type::TEXT_ARRAY),
                (Box::new(identities), Type::TEXT_ARRAY),
                (Box::new(old), Type::INT8_ARRAY),
                (Box::new(new), Type::INT8_ARRAY),
                (Box::new(schemas), Type::INT4_ARRAY),
                (Box::new(data), Type::BYTEA_ARRAY),
                (Box::new(changes), Type::TEXT),
                (Box::new(keys), Type::BYTEA_ARRAY),
                (Box::new(values), Type::BYTEA_ARRAY),
            ],
            access: Self::ACCESS,
            size: all.iter().map(|commit| commit.size()).sum(),
        }
    }

    fn responses(count: usize, _: &[Row]) -> Vec<()> {
        vec![(); count]
    }
}
