//! The definitions of the tables, and of the commit function that every version can use.

pub(super) const STATE: &str = "
    CREATE TABLE IF NOT EXISTS gristmill_state (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        version BIGINT NOT NULL,
        schema INT NOT NULL,
        data BYTEA NOT NULL,
        PRIMARY KEY (kind, identity)
    )";

pub(super) const REMINDERS: &str = "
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

/// `gristmill_commit_1` is for version 0.1.1, and for members that cannot use the [newer functions](super::functions).
/// Its existence shows that the database supports transactions.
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
