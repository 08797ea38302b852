--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: gristmill_commit_1(text[], text[], bigint[], bigint[], integer[], bytea[], text, bytea[], bytea[]); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_commit_1(kinds text[], identities text[], old_versions bigint[], new_versions bigint[], schemas integer[], new_data bytea[], changes text, row_keys bytea[], row_values bytea[]) RETURNS void
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '10ms'
    AS $$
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
    END $$;


--
-- Name: gristmill_commit_2(text[], text[], bigint[], bigint[], integer[], bytea[], bytea[], bytea[], bytea[], bytea[], bytea[], bytea[], bytea[], bytea[], boolean[]); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_commit_2(kinds text[], identities text[], old_versions bigint[], new_versions bigint[], schemas integer[], new_data bytea[], removed bytea[], cleared bytea[], set_keys bytea[], set_values bytea[], added bytea[], added_values bytea[], prefixes bytea[], appended_values bytea[], probes boolean[]) RETURNS bigint[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET lock_timeout TO '10ms'
    AS $$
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
            WHERE kind = k AND identity = i AND version = expected AND next IS NOT NULL;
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
    END $$;


--
-- Name: gristmill_commit_small_1(text, text, bigint, bigint, integer, bytea, bytea, bytea, bytea, bytea, bytea, boolean); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_commit_small_1(k text, i text, expected bigint, next bigint, s integer, d bytea, removed bytea, added bytea, added_value bytea, prefix bytea, appended_value bytea, probe boolean) RETURNS bigint[]
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '10ms'
    AS $$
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
    END $$;


--
-- Name: gristmill_load_1(text[], text[], bytea[], bytea[], bigint[]); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_load_1(kinds text[], identities text[], starts bytea[], ends bytea[], limits bigint[]) RETURNS TABLE(record_version bigint, record_schema integer, bytes bytea, request bigint, row_key bytea)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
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
    END $$;


--
-- Name: gristmill_scan_1(bytea[], bytea[], bigint[]); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_scan_1(starts bytea[], ends bytea[], limits bigint[]) RETURNS TABLE(scan bigint, row_key bytea, row_value bytea)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET jit TO 'off'
    AS $$
    BEGIN
        RETURN QUERY SELECT number, key, value
        FROM unnest(starts, ends, limits) WITH ORDINALITY AS scans (first, behind, most, number), LATERAL (
            SELECT key, value FROM gristmill_rows WHERE key >= first AND key < behind ORDER BY key LIMIT most
        ) AS page;
    END $$;


--
-- Name: gristmill_scan_index_1(boolean, bytea, bytea, bigint); Type: FUNCTION; Schema: public; Owner: -
--

CREATE FUNCTION public.gristmill_scan_index_1(of_answers boolean, first bytea, behind bytea, most bigint) RETURNS TABLE(row_key bytea, row_value bytea)
    LANGUAGE plpgsql STABLE
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET jit TO 'off'
    AS $$
    BEGIN IF of_answers THEN RETURN QUERY SELECT key, substr(value, 1, 7) FROM gristmill_rows WHERE substr(key, 1, 1) = 'A' AND substr(key, 2, 1) || substr(value, 7, 1) || substr(value, 6, 1) || substr(value, 5, 1) || substr(value, 4, 1) >= first AND substr(key, 2, 1) || substr(value, 7, 1) || substr(value, 6, 1) || substr(value, 5, 1) || substr(value, 4, 1) < behind ORDER BY substr(key, 2, 1) || substr(value, 7, 1) || substr(value, 6, 1) || substr(value, 5, 1) || substr(value, 4, 1) LIMIT most; ELSE RETURN QUERY SELECT key, ''::bytea FROM gristmill_rows WHERE substr(key, 1, 1) = 'Q' AND substr(key, 2, 1) || substr(key, length(key) - 7) >= first AND substr(key, 2, 1) || substr(key, length(key) - 7) < behind ORDER BY substr(key, 2, 1) || substr(key, length(key) - 7) LIMIT most; END IF; END $$;


--
-- Name: gristmill_appended; Type: SEQUENCE; Schema: public; Owner: -
--

CREATE SEQUENCE public.gristmill_appended
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: gristmill_reminders; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.gristmill_reminders (
    kind text NOT NULL,
    identity text NOT NULL,
    method text NOT NULL,
    version bigint NOT NULL,
    due bigint NOT NULL,
    period bigint NOT NULL,
    taken_until bigint NOT NULL
);


--
-- Name: TABLE gristmill_reminders; Type: COMMENT; Schema: public; Owner: -
--

COMMENT ON TABLE public.gristmill_reminders IS 'search_path: "$user", public';


--
-- Name: gristmill_rows; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.gristmill_rows (
    key bytea NOT NULL,
    value bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0.02');


--
-- Name: gristmill_state; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.gristmill_state (
    kind text NOT NULL,
    identity text NOT NULL,
    version bigint NOT NULL,
    schema integer NOT NULL,
    data bytea NOT NULL
);


--
-- Data for Name: gristmill_reminders; Type: TABLE DATA; Schema: public; Owner: -
--



--
-- Data for Name: gristmill_rows; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.gristmill_rows VALUES
	('\x4400000003bb2d68a3806361726400747769636500c3ab9f36a6b318787ea27218334237f8', '\x08f1c4ab9dfbe4a4071002'),
	('\x53006361726400747769636500c3ab9f36a6b318787ea27218334237f8', '\x0a0463617264120574776963651a062b657665727922b5010a10c3ab9f36a6b318787ea27218334237f8122e0a1e08052218080110011a0a417369612f546f6b796f2a02080a2a02080c380110f09ffde6b2771880c7a2ebb2771a470a0463617264120574776963651a047469636b22027b7d2a1056a59e37887bcc3757ed9786a4dbc23230f09ffde6b27738808debe7b27782010d0a05747769636512046361726422280a0d0a0574776963651204636172641210e717310f85c473fb6ec45c1a75e257c4189997ebe7b2772a1056a59e37887bcc3757ed9786a4dbc23230f09ffde6b2773880c7a2ebb2776880c7a2ebb27782010d0a057477696365120463617264a2010b08f1c4ab9dfbe4a4071002'),
	('\x4403000003bb2d31b500636172640063726f6e00008724b7f0ce02aa56d6fc6109faea69', '\x08c7c6ab9dfbe4a4071002'),
	('\x5303636172640063726f6e00008724b7f0ce02aa56d6fc6109faea69', '\x0a0463617264120463726f6e1a062b657665727922bd010a10008724b7f0ce02aa56d6fc6109faea6912390a2908052223080410011a0a417369612f546f6b796f4211302031302d3132202a204a414e20465249380110e59ffde6b2771880eac6e9b2771a450a0463617264120463726f6e1a047469636b22027b7d2a1062c59650891b7222eacda8eb72e9f37c30e59ffde6b27738808debe7b27782010c0a0463726f6e12046361726422270a0c0a0463726f6e12046361726412106755484a343970ead0ff8eb6f1d6a6cb189997ebe7b2772a1062c59650891b7222eacda8eb72e9f37c30e59ffde6b2773880eac6e9b2776880eac6e9b27782010c0a0463726f6e120463617264a2010b08c7c6ab9dfbe4a4071002'),
	('\x4403000003bb2cfacf926361726400686f6f6b656400c25d6916a86c1b39e40203d19c5f13f1', '\x0896c7ab9dfbe4a4071002'),
	('\x53036361726400686f6f6b656400c25d6916a86c1b39e40203d19c5f13f1', '\x0a04636172641206686f6f6b65641a047469636b22027b7d2a10ac4708958ec16397689b065d2256be7e30f39ffde6b27738808debe7b277400168929febe7b27782010e0a06686f6f6b65641204636172648a011c494e5445524e414c3a207468652063617264206973206c6f636b6564a2010b0896c7ab9dfbe4a4071002f20167088997ebe7b277125e0a04636172641206686f6f6b65641a047469636b22027b7d2a1061f781bd93b2676b4cfd422d4c397272308997ebe7b2773880c7a2ebb2776880c7a2ebb27782010e0a06686f6f6b6564120463617264a2010b0896c7ab9dfbe4a4071001'),
	('\x41056361726400616e6e00616464000167726973746d696c6c2f73636f7065642f6465343734303033623430363134663961356639393331656562656131343662', '\x08a997ebe7b27711f952b9b3540f529f1a072b61746f6d696322065b352c39355d'),
	('\x41096361726400626f62007370656e6400736d616c6c', '\x08ad97ebe7b27711f952b9b3540f529f1a072b61746f6d696322065b352c39355d'),
	('\x41056361726400616e6e00616464000167726973746d696c6c2f73636f7065642f3632333235353831373438373030376536343763316161373565356635383338', '\x08b597ebe7b2771100e8d49f9bf6a98f2a134641494c45445f505245434f4e444954494f4e321631303520706f696e747320617265206d697373696e673a130a0e67726973746d696c6c3a706172741201313a180a1167726973746d696c6c3a7265667573616c1203313035'),
	('\x41056b696f736b006b696f736b0067726973746d696c6c2f726563656970740065343962326366383364313832626337', '\x08b7cf8491b377'),
	('\x4403000003bb2cfaf2cf636172640074726164696e6700be794a757edac6c240ea648c9f15a1b8', '\x08ddaaaf9dfbe4a4071001'),
	('\x4a636172640074726164696e670043071b57312dbcc470c196a6907036d76f', '\x0a0463617264120774726164696e671a04776f726b22027b7d2a10071b57312dbcc470c196a6907036d76f30be97ebe7b27782010f0a0774726164696e67120463617264b201120a10e3d67c5138248c5327caa53f3e891e15'),
	('\x5303636172640074726164696e6700be794a757edac6c240ea648c9f15a1b8', '\x0a0463617264120774726164696e671a042b6a6f622a10be794a757edac6c240ea648c9f15a1b830be97ebe7b27738cfe5ebe7b27768cfe5ebe7b27782010f0a0774726164696e67120463617264a2010b08ddaaaf9dfbe4a4071001'),
	('\x4a636172640074726164696e670053071b57312dbcc470c196a6907036d76f00000000', '\x0a05626567696e22046e756c6c2802'),
	('\x41056361726400616e6e00616464003032633233343336393134643563376334393763313531623034626133383938', '\x08c997ebe7b277118dc6ee4923b496281a072b61746f6d696322075b31352c38355d'),
	('\x41096361726400626f62007370656e64003032633233343336393134643563376334393763313531623034626133383938', '\x08ca97ebe7b277118dc6ee4923b496281a072b61746f6d696322075b31352c38355d'),
	('\x4a636172640074726164696e670053071b57312dbcc470c196a6907036d76f00000001', '\x0a05736d616c6c220e7b224f6b223a5b31352c38355d7d2801'),
	('\x4a636172640063616c6c696e67005319cbd2fb8f93d1dd2690eff5b6b67d5c00000000', '\x0a05626567696e22046e756c6c2802'),
	('\x41056361726400616e6e00616464003437623438383266333839623465616135356465306338656362396536303335', '\x08d897ebe7b27711da6a14f6dd0313d62a134641494c45445f505245434f4e444954494f4e321634313520706f696e747320617265206d697373696e673a130a0e67726973746d696c6c3a706172741201313a180a1167726973746d696c6c3a7265667573616c1203343135'),
	('\x4a636172640074726164696e670053071b57312dbcc470c196a6907036d76f00000002', '\x0a056c6172676522117b22457272223a5b312c22343135225d7d2801'),
	('\x4105636172640062616e6b007370656e64003736376439666665643963666338643133353064363632663335343335636633', '\x08e697ebe7b277119a8e133169604cb62a134641494c45445f505245434f4e444954494f4e32143120706f696e747320617265206d697373696e673a160a1167726973746d696c6c3a7265667573616c120131'),
	('\x4a636172640074726164696e670050071b57312dbcc470c196a6907036d76f', '\x0a020804121409cace89cbb1cda2011169d2fe5d07bf14e01808'),
	('\x4a636172640074726164696e670053071b57312dbcc470c196a6907036d76f00000003', '\x0a05736c6565701801220d343130323435323030313338342803'),
	('\x410c636172640062726f6b657200626f72726f77003030343839653964383465653439303137643936303664366537333533353133', '\x08ef97ebe7b27711ecadc5d1c55441152a134641494c45445f505245434f4e444954494f4e32143120706f696e747320617265206d697373696e673a160a1167726973746d696c6c3a7265667573616c1201314a324105636172640062616e6b007370656e64003736376439666665643963666338643133353064363632663335343335636633'),
	('\x4a63617264007570646174696e6700537e56b8d89eeb9d5133ce9b4c3d87b5a000000000', '\x0a05626567696e22046e756c6c2802'),
	('\x4a636172640063616c6c696e67005319cbd2fb8f93d1dd2690eff5b6b67d5c00000001', '\x0a06626f72726f77220b7b22457272223a2231227d2801'),
	('\x4a63617264007570646174696e6700537e56b8d89eeb9d5133ce9b4c3d87b5a000000001', '\x0a057370656e6422097b22457272223a317d28023801'),
	('\x4a63617264006661696c696e670043b51a2904ef0b887f56e50611b408b858', '\x0a046361726412076661696c696e671a04776f726b22027b7d2a10b51a2904ef0b887f56e50611b408b85830f497ebe7b27782010f0a076661696c696e67120463617264b201120a1058106c2b6956f274be1a24c586314912'),
	('\x4a63617264006661696c696e670053b51a2904ef0b887f56e50611b408b85800000000', '\x0a05626567696e22046e756c6c2802'),
	('\x520563617264007570646174696e67007e56b8d89eeb9d5133ce9b4c3d87b5a000000002', '\x0a046361726412087570646174696e671a04776f726b22027b7d2a107e56b8d89eeb9d5133ce9b4c3d87b5a030da97ebe7b2775a294641494c45445f505245434f4e444954494f4e3a203120706f696e747320617265206d697373696e6760fd97ebe7b2778201100a087570646174696e67120463617264b201170a10f97c69488dcae02f9e63362dab141acc10021a0101'),
	('\x5202636172640063616c6c696e670019cbd2fb8f93d1dd2690eff5b6b67d5c000003bb2cfacc0300000002', '\x0a0463617264120763616c6c696e671a04776f726b22027b7d2a1019cbd2fb8f93d1dd2690eff5b6b67d5c30cc97ebe7b2775a294641494c45445f505245434f4e444954494f4e3a203120706f696e747320617265206d697373696e67608398ebe7b27782010f0a0763616c6c696e67120463617264b201170a1016a6da9eb32e0135a241391acdaa132910021a0101ea01324105636172640062616e6b007370656e64003736376439666665643963666338643133353064363632663335343335636633ea0135410c636172640062726f6b657200626f72726f77003030343839653964383465653439303137643936303664366537333533353133'),
	('\x410763617264006c656e646572007370656e64003731646538343330633032386536303866373335316132366237353562363564', '\x088b98ebe7b277119a8e133169604cb62a134641494c45445f505245434f4e444954494f4e32143120706f696e747320617265206d697373696e673a160a1167726973746d696c6c3a7265667573616c120131'),
	('\x410e6361726400736c6f77007374616c6c006238323632666130633164386234373962333533366430366466366238346632', '\x0888a0ebe7b2772a075245564f4b45443225746865206a6f622074686174206d61646520746869732063616c6c2068617320656e646564'),
	('\x4406000003bb2cfaf71c63617264006661696c696e6700be794a757edac6c240ea648c9f15a1b8', '\x0891c3b29dfbe4a4071003'),
	('\x4a63617264006661696c696e670046b51a2904ef0b887f56e50611b408b858', '\x0a2c494e5445524e414c3a207374657020607370656e64603a203120706f696e747320617265206d697373696e67120b0908e628c03084de7110021a361234410763617264006c656e646572007370656e64003731646538343330633032386536303866373335316132366237353562363564'),
	('\x4a63617264006661696c696e670050b51a2904ef0b887f56e50611b408b858', '\x0a040801100218dcafebe7b277209b98ebe7b277'),
	('\x530663617264006661696c696e6700be794a757edac6c240ea648c9f15a1b8', '\x0a046361726412076661696c696e671a042b6a6f622a10be794a757edac6c240ea648c9f15a1b8309b98ebe7b277389ceeebe7b2774002689ceeebe7b27782010f0a076661696c696e671204636172648a01386a6f622060776f726b603a20494e5445524e414c3a207374657020607370656e64603a203120706f696e747320617265206d697373696e67a2010b0891c3b29dfbe4a4071003ba0104776f726b');


--
-- Data for Name: gristmill_state; Type: TABLE DATA; Schema: public; Owner: -
--

INSERT INTO public.gristmill_state VALUES
	('gristmill', 'storage', 7959449128519806316, 0, '\x'),
	('gristmill', 'witness', 3818135256406165920, 0, '\x0a230a1001a2cdb1cb89cecae014bf075dfed269120b6c6f63616c686f73743a3218c0cf24'),
	('gristmill', 'members', 6893366889247946263, 0, '\x0a0473686f70122f0a203031613263646231636238396365636165303134626630373564666564323639120b6c6f63616c686f73743a32223a0a3532343264356132302d323739652d343564652d386562612d333464313561323338616436207069643a5b343032363533313833365d109d152928e695474f6df515300140f403'),
	('card', 'hooked', 1420696823429185290, 1, '\x7b22706f696e7473223a312c226c6f67223a5b5d7d'),
	('card', 'guest', 7522001467427660195, 1, '\x7b22706f696e7473223a302c226c6f67223a5b2277656c636f6d65225d7d'),
	('card', 'bob', 8345660750697839069, 1, '\x7b22706f696e7473223a38352c226c6f67223a5b5d7d'),
	('card', 'ann', 8254411979208653810, 1, '\x7b22706f696e7473223a31352c226c6f67223a5b5d7d'),
	('card', 'trading', 3827693715408878680, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22626567756e225d7d'),
	('card', 'updating', 7806768378634448090, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22626567756e225d7d'),
	('card', 'calling', 8369882318880412459, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22626567756e225d7d'),
	('card', 'twice', 8174986958575784638, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22686f75722031225d7d'),
	('card', 'cron', 3738745494454684615, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22686f75722031225d7d'),
	('card', 'failing', 6710205989900401244, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22626567756e225d7d'),
	('card', 'revoking', 5594273199768490117, 1, '\x7b22706f696e7473223a302c226c6f67223a5b22626567756e222c2266616c6c6261636b225d7d');


--
-- Name: gristmill_appended; Type: SEQUENCE SET; Schema: public; Owner: -
--

SELECT pg_catalog.setval('public.gristmill_appended', 2, true);


--
-- Name: gristmill_reminders gristmill_reminders_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.gristmill_reminders
    ADD CONSTRAINT gristmill_reminders_pkey PRIMARY KEY (kind, identity, method);


--
-- Name: gristmill_rows gristmill_rows_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.gristmill_rows
    ADD CONSTRAINT gristmill_rows_pkey PRIMARY KEY (key);


--
-- Name: gristmill_state gristmill_state_pkey; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.gristmill_state
    ADD CONSTRAINT gristmill_state_pkey PRIMARY KEY (kind, identity);


--
-- Name: gristmill_answered; Type: INDEX; Schema: public; Owner: -
--

CREATE INDEX gristmill_answered ON public.gristmill_rows USING btree ((((((substr(key, 2, 1) || substr(value, 7, 1)) || substr(value, 6, 1)) || substr(value, 5, 1)) || substr(value, 4, 1)))) WHERE (substr(key, 1, 1) = '\x41'::bytea);


--
-- Name: gristmill_queued; Type: INDEX; Schema: public; Owner: -
--

CREATE INDEX gristmill_queued ON public.gristmill_rows USING btree (((substr(key, 2, 1) || substr(key, (length(key) - 7))))) WHERE (substr(key, 1, 1) = '\x51'::bytea);


--
-- Name: gristmill_reminders_due; Type: INDEX; Schema: public; Owner: -
--

CREATE INDEX gristmill_reminders_due ON public.gristmill_reminders USING btree (taken_until);


--
-- PostgreSQL database dump complete
--


