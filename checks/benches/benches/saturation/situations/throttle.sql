-- Sequences hold the settings and the counters, because they are not transactional. Times are in microseconds.
CREATE SEQUENCE row_time MINVALUE 0;
CREATE SEQUENCE commit_time MINVALUE 0;
CREATE SEQUENCE busy_until;
CREATE SEQUENCE written_rows;
CREATE SEQUENCE transactions;
SELECT nextval('written_rows'), nextval('transactions');
CREATE TABLE committed_rows ();

-- Overrides the backend's settings. With sequential scans off, each read of a sequence would start the JIT compiler.
CREATE FUNCTION throttle() RETURNS TRIGGER LANGUAGE plpgsql SET lock_timeout = 0 SET enable_seqscan = on AS $$
DECLARE
    row_cost BIGINT := (SELECT last_value FROM row_time);
    commit_cost BIGINT := (SELECT last_value FROM commit_time);
    grain_kind TEXT;
    done_at BIGINT;
BEGIN
    IF TG_TABLE_NAME = 'gristmill_state' THEN
        grain_kind := COALESCE(NEW.kind, OLD.kind);
    END IF;
    IF row_cost + commit_cost = 0 OR grain_kind = 'gristmill' THEN
        RETURN NULL;
    END IF;
    IF current_setting('throttle.transaction', TRUE) IS DISTINCT FROM txid_current()::TEXT THEN
        PERFORM set_config('throttle.transaction', txid_current()::TEXT, TRUE), nextval('transactions');
        PERFORM pg_sleep(commit_cost / 1e6);
    END IF;
    PERFORM nextval('written_rows');
    INSERT INTO committed_rows DEFAULT VALUES;

    -- Reserves the next time slot. It may have begun already, so that oversleeping does not lower the capacity.
    BEGIN
        PERFORM pg_advisory_xact_lock(1);
        SELECT GREATEST(last_value, extract(epoch FROM statement_timestamp()) * 1e6) + row_cost
        INTO done_at FROM busy_until;
        PERFORM setval('busy_until', done_at);
        -- Rolling back this block releases the lock.
        RAISE SQLSTATE 'TH001';
    EXCEPTION WHEN SQLSTATE 'TH001' THEN
        PERFORM pg_sleep_until(to_timestamp(done_at / 1e6));
    END;
    RETURN NULL;
END $$;

CREATE TRIGGER throttle AFTER INSERT OR UPDATE OR DELETE ON gristmill_state FOR EACH ROW EXECUTE FUNCTION throttle();
CREATE TRIGGER throttle AFTER INSERT OR UPDATE OR DELETE ON gristmill_rows FOR EACH ROW EXECUTE FUNCTION throttle();
