//! The tables, and the function that makes all changes of some commits.

use std::sync::Arc;

use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::joint::Request;
use super::statement::{Access, Statement};
use crate::commit::{Commit, NewState, RowChange};

pub(super) const STATE: &str = "
    CREATE TABLE IF NOT EXISTS gristmill_state (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        version BIGINT NOT NULL,
        schema INT NOT NULL,
        data BYTEA NOT NULL,
        PRIMARY KEY (kind, identity)
    );
    CREATE TABLE IF NOT EXISTS gristmill_reminders (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        method TEXT NOT NULL,
        version BIGINT NOT NULL,
        due BIGINT NOT NULL,
        period BIGINT NOT NULL,
        taken_until BIGINT NOT NULL,
        PRIMARY KEY (kind, identity, method)
    );
    CREATE INDEX IF NOT EXISTS gristmill_reminders_due ON gristmill_reminders (taken_until)";

/// The server plans the statements of a function once for each of its processes. To plan them each time would take
/// longer than to run them. The number in the name changes with the parameters, as members of other versions go on.
///
/// While another program has locked a row, its grain tries again and again, but keeps no connection from the others.
/// Without `enable_seqscan = off` a plan that was made for few rows would read all of many rows.
pub(super) const ROWS: &str = "
    CREATE TABLE IF NOT EXISTS gristmill_rows (key BYTEA PRIMARY KEY, value BYTEA NOT NULL);
    CREATE SEQUENCE IF NOT EXISTS gristmill_appended;
    CREATE OR REPLACE FUNCTION gristmill_commit_1(
        kinds TEXT[], identities TEXT[], old_versions BIGINT[], new_versions BIGINT[], schemas INT[], new_data BYTEA[],
        changes TEXT, row_keys BYTEA[], row_values BYTEA[]
    ) RETURNS VOID LANGUAGE plpgsql SET enable_seqscan = off SET lock_timeout = '10ms' AS $$
    DECLARE
        holds BOOLEAN := TRUE;
    BEGIN
        FOR at IN 1 .. cardinality(kinds) LOOP
            EXIT WHEN NOT holds;
            IF new_versions[at] IS NOT NULL AND old_versions[at] IS NOT NULL THEN
                UPDATE gristmill_state SET
                    version = new_versions[at], schema = COALESCE(schemas[at], schema),
                    data = COALESCE(new_data[at], data)
                WHERE kind = kinds[at] AND identity = identities[at] AND version = old_versions[at];
                holds := FOUND;
            ELSIF new_versions[at] IS NOT NULL THEN
                INSERT INTO gristmill_state
                VALUES (kinds[at], identities[at], new_versions[at], schemas[at], new_data[at]) ON CONFLICT DO NOTHING;
                holds := FOUND;
            ELSIF old_versions[at] IS NOT NULL THEN
                DELETE FROM gristmill_state
                WHERE kind = kinds[at] AND identity = identities[at] AND version = old_versions[at];
                holds := FOUND;
            ELSE
                holds := NOT EXISTS (
                    SELECT FROM gristmill_state WHERE kind = kinds[at] AND identity = identities[at]
                );
            END IF;
        END LOOP;
        FOR at IN 1 .. length(changes) LOOP
            EXIT WHEN NOT holds;
            CASE substr(changes, at, 1)
                WHEN '+' THEN
                    INSERT INTO gristmill_rows VALUES (row_keys[at], row_values[at]) ON CONFLICT DO NOTHING;
                    holds := FOUND;
                WHEN '#' THEN
                    INSERT INTO gristmill_rows
                    VALUES (row_keys[at] || int8send(nextval('gristmill_appended')), row_values[at]);
                WHEN '-' THEN
                    DELETE FROM gristmill_rows WHERE key = row_keys[at];
                    holds := FOUND;
                WHEN '=' THEN
                    INSERT INTO gristmill_rows VALUES (row_keys[at], row_values[at])
                    ON CONFLICT (key) DO UPDATE SET value = excluded.value;
                WHEN '0' THEN
                    DELETE FROM gristmill_rows WHERE key = row_keys[at];
            END CASE;
        END LOOP;
        IF NOT holds THEN
            RAISE SQLSTATE 'GM001';
        END IF;
    END $$";

/// The SQLSTATE of a commit that is refused, since a condition does not hold.
pub(super) const STALE: &str = "GM001";

impl Request for Commit {
    type Answer = ();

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
            // Only a warning shows that the wait for a synchronous standby was cancelled.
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

    fn answers(count: usize, _: &[Row]) -> Vec<()> {
        vec![(); count]
    }
}
