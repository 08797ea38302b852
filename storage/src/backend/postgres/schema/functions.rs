//! The functions that apply a batch of commits, and run a batch of scans or loads.
//!
//! They are functions because each server process caches their plans, and planning would take longer than execution.
//! The settings keep the plans [independent of statistics](crate::backend::postgres::planner). The number in a name
//! changes with the parameters or the behaviour, so that members of other versions keep working. A [`REVISION`] changes
//! only the plans, and so keeps the name and the privileges.

use crate::backend::postgres::index;

/// The name of a function, with its parameters and body.
pub(super) type Function = (&'static str, &'static str);

/// The comment in the body of a function that replaces the one of versions 0.1.2 to 0.1.5. A later revision has to
/// keep it, or members of this version would replace that.
pub(super) const REVISION: &str = "-- revision 2";

/// The functions that are used together.
pub(super) const BASIC: [Function; 4] = [
    ("gristmill_commit_2", COMMIT),
    ("gristmill_commit_small_1", COMMIT_SMALL),
    ("gristmill_scan_1", SCAN),
    ("gristmill_scan_index_1", index::FUNCTION),
];

/// A database of version 0.1.3 has only the others.
pub(super) const LOAD_WITH_ROWS: Function = ("gristmill_load_1", LOAD);

/// Applies a batch with one statement for each kind of change, so no grain or key may occur twice.
///
/// Returns the sequence numbers of the appended rows, each negated unless its probe has found the prefix empty. A probe
/// reads backwards, because the entries of handled calls stay at the start of an inbox until the next vacuum.
///
/// With `kind = k`, the planner could read the whole primary key, and look for each record in the batch.
///
/// The short `lock_timeout` makes a grain whose row is locked by another program retry instead of tying up a
/// connection. It is raised before the inserts, which may have to wait while another session extends the table.
const COMMIT: &str = "(
        kinds TEXT[], identities TEXT[], old_versions BIGINT[], new_versions BIGINT[], schemas INT[], new_data BYTEA[],
        removed BYTEA[], cleared BYTEA[], set_keys BYTEA[], set_values BYTEA[], added BYTEA[], added_values BYTEA[],
        prefixes BYTEA[], appended_values BYTEA[], probes BOOLEAN[]
    ) RETURNS BIGINT[] LANGUAGE plpgsql SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off
    SET enable_sort = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '10ms' AS $$ -- revision 2
    DECLARE
        updates INT := 0;
        inserts INT[];
        new_at INT;
        changed INT;
        setting TEXT;
        numbers BIGINT[];
    BEGIN
        FOR at IN 1 .. cardinality(kinds) LOOP
            IF old_versions[at] IS NULL THEN
                inserts := array_append(inserts, at);
            ELSIF new_versions[at] IS NULL THEN
                DELETE FROM gristmill_state
                WHERE kind = kinds[at] AND identity = identities[at] AND version = old_versions[at];
                IF NOT FOUND THEN
                    RAISE SQLSTATE 'GM001';
                END IF;
            ELSE
                updates := updates + 1;
            END IF;
        END LOOP;
        IF updates > 0 THEN
            UPDATE gristmill_state SET version = next, schema = COALESCE(s, schema), data = COALESCE(d, data)
            FROM (
                SELECT unnest(kinds), unnest(identities), unnest(old_versions), unnest(new_versions), unnest(schemas),
                    unnest(new_data)
            ) AS given (k, i, expected, next, s, d)
            WHERE kind = ANY (ARRAY[k]) AND identity = i AND version = expected AND next IS NOT NULL;
            GET DIAGNOSTICS changed = ROW_COUNT;
            IF changed < updates THEN
                RAISE SQLSTATE 'GM001';
            END IF;
        END IF;
        IF removed IS NOT NULL THEN
            DELETE FROM gristmill_rows WHERE key = ANY (removed);
            GET DIAGNOSTICS changed = ROW_COUNT;
            IF changed < cardinality(removed) THEN
                RAISE SQLSTATE 'GM001';
            END IF;
        END IF;
        IF cleared IS NOT NULL THEN
            DELETE FROM gristmill_rows WHERE key = ANY (cleared);
        END IF;
        IF set_keys IS NOT NULL THEN
            PERFORM FROM gristmill_rows WHERE key = ANY (set_keys) FOR NO KEY UPDATE;
        END IF;

        setting := set_config('lock_timeout', '200ms', TRUE);
        IF inserts IS NOT NULL THEN
            FOREACH new_at IN ARRAY inserts LOOP
                IF new_versions[new_at] IS NULL THEN
                    PERFORM WHERE NOT EXISTS (
                        SELECT FROM gristmill_state WHERE kind = kinds[new_at] AND identity = identities[new_at]
                    );
                ELSE
                    INSERT INTO gristmill_state VALUES (
                        kinds[new_at], identities[new_at], new_versions[new_at], schemas[new_at], new_data[new_at]
                    ) ON CONFLICT DO NOTHING;
                END IF;
                IF NOT FOUND THEN
                    RAISE SQLSTATE 'GM001';
                END IF;
            END LOOP;
        END IF;
        IF added IS NOT NULL THEN
            INSERT INTO gristmill_rows SELECT unnest(added), unnest(added_values);
        END IF;
        IF set_keys IS NOT NULL THEN
            INSERT INTO gristmill_rows SELECT unnest(set_keys), unnest(set_values)
            ON CONFLICT (key) DO UPDATE SET value = excluded.value;
        END IF;
        IF prefixes IS NOT NULL THEN
            WITH given AS (
                SELECT prefix, value, probe, nextval('gristmill_appended') AS number
                FROM (SELECT unnest(prefixes), unnest(appended_values), unnest(probes)) AS calls (prefix, value, probe)
            ), inserted AS (
                INSERT INTO gristmill_rows SELECT prefix || int8send(number), value FROM given
            )
            SELECT ARRAY(
                SELECT CASE WHEN probe IS TRUE AND (
                    SELECT key FROM gristmill_rows WHERE key > prefix AND key < prefix || decode('80', 'hex')
                    ORDER BY key DESC LIMIT 1
                ) IS NULL THEN number ELSE -number END FROM given
            ) INTO numbers;
        END IF;
        RETURN numbers;
    END $$";

/// Does the same as [`COMMIT`] for the most common commit: one that updates a record, and removes, adds and appends at
/// most one row each. Without arrays and joins it has a quarter less overhead, which matters when there is no batch.
const COMMIT_SMALL: &str = "(
        k TEXT, i TEXT, expected BIGINT, next BIGINT, s INT, d BYTEA,
        removed BYTEA, added BYTEA, added_value BYTEA, prefix BYTEA, appended_value BYTEA, probe BOOLEAN
    ) RETURNS BIGINT[] LANGUAGE plpgsql SET enable_seqscan = off SET enable_sort = off SET lock_timeout = '10ms'
    AS $$ -- revision 2
    DECLARE
        setting TEXT;
        number BIGINT;
    BEGIN
        UPDATE gristmill_state SET version = next, schema = COALESCE(s, schema), data = COALESCE(d, data)
        WHERE kind = k AND identity = i AND version = expected;
        IF FOUND AND removed IS NOT NULL THEN
            DELETE FROM gristmill_rows WHERE key = removed;
        END IF;
        IF NOT FOUND THEN
            RAISE SQLSTATE 'GM001';
        END IF;
        setting := set_config('lock_timeout', '200ms', TRUE);
        IF added IS NOT NULL THEN
            INSERT INTO gristmill_rows VALUES (added, added_value);
        END IF;
        IF prefix IS NULL THEN
            RETURN NULL;
        END IF;
        INSERT INTO gristmill_rows VALUES (prefix || int8send(nextval('gristmill_appended')), appended_value)
        RETURNING CASE WHEN probe AND (
            SELECT TRUE FROM gristmill_rows AS other
            WHERE other.key > prefix AND other.key < prefix || decode('80', 'hex') ORDER BY other.key DESC LIMIT 1
        ) IS NULL THEN 1 ELSE -1 END * currval('gristmill_appended') INTO number;
        RETURN ARRAY[number];
    END $$";

/// Reads the first rows of each range. The planner expects each range to cover a share of the table, so on a
/// large one it would start the JIT compiler for a few rows.
const SCAN: &str = "(starts BYTEA[], ends BYTEA[], limits BIGINT[])
    RETURNS TABLE (scan BIGINT, row_key BYTEA, row_value BYTEA) LANGUAGE plpgsql STABLE
    SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
    BEGIN
        RETURN QUERY SELECT number, key, value
        FROM unnest(starts, ends, limits) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
            SELECT key, value FROM gristmill_rows WHERE key >= first AND key < behind ORDER BY key LIMIT most
        ) AS page;
    END $$";

/// Reads records and the first rows of ranges. It is `STABLE`, so both statements have the same snapshot.
const LOAD: &str = "(kinds TEXT[], identities TEXT[], starts BYTEA[], ends BYTEA[], limits BIGINT[])
    RETURNS TABLE (record_version BIGINT, record_schema INT, bytes BYTEA, request BIGINT, row_key BYTEA)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan SET jit = off AS $$
    BEGIN
        RETURN QUERY SELECT version, schema, data, number, NULL::bytea
        FROM unnest(kinds, identities) WITH ORDINALITY AS loads (k, i, number), LATERAL (
            SELECT * FROM gristmill_state WHERE kind = k AND identity = i LIMIT 1
        ) AS found_record;
        IF cardinality(starts) > 0 THEN
            RETURN QUERY SELECT NULL::bigint, NULL::int, value, number, key
            FROM unnest(starts, ends, limits) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
                SELECT key, value FROM gristmill_rows WHERE key >= first AND key < behind ORDER BY key LIMIT most
            ) AS page;
        END IF;
    END $$";
