-- The schema `matriarch` of a writer: its state, and the triggers that keep the writers equal.
-- The files of this folder are idempotent. The engine runs them again whenever one has changed.

CREATE SCHEMA IF NOT EXISTS matriarch AUTHORIZATION postgres;
ALTER SCHEMA matriarch OWNER TO postgres;

-- One row, which is not replicated. A writer without it is still joining.
CREATE TABLE IF NOT EXISTS matriarch.writer (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    name text NOT NULL,
    state text NOT NULL CHECK (state IN ('joining', 'active', 'leaving')),
    tables jsonb NOT NULL DEFAULT '[]',          -- the settings from the spec
    required_version bigint NOT NULL DEFAULT 0,  -- another writer may have committed this schema version
    migration_pid integer,
    migration_started timestamptz
);

-- One row, which is replicated. It counts the migration steps, and keeps the last for a writer that missed it.
CREATE TABLE IF NOT EXISTS matriarch.schema_version (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    version bigint NOT NULL DEFAULT 0,
    last_step text
);

-- pglogical has no conflict counter. A conflict reaches a BEFORE trigger without a matching AFTER trigger.
CREATE UNLOGGED SEQUENCE IF NOT EXISTS matriarch.changes_received;
CREATE UNLOGGED SEQUENCE IF NOT EXISTS matriarch.changes_applied;


-- Who is calling ------------------------------------------------------------------------------------------------------

-- False on a copy that was restored as an ordinary database. Nothing is refused there.
CREATE OR REPLACE FUNCTION matriarch.is_writer() RETURNS boolean LANGUAGE sql STABLE
RETURN 'pglogical' = ANY (string_to_array(translate(current_setting('shared_preload_libraries'), ' "', ''), ','));

CREATE OR REPLACE FUNCTION matriarch.is_migration() RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM matriarch.writer
                WHERE migration_pid = pg_backend_pid()
                  AND migration_started = (SELECT backend_start FROM pg_stat_get_activity(pg_backend_pid())));

CREATE OR REPLACE FUNCTION matriarch.may_change_schema() RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT rolsuper FROM pg_roles WHERE rolname = session_user)
    OR NOT matriarch.is_writer() OR matriarch.is_migration();


-- Triggers for clients ------------------------------------------------------------------------------------------------

-- Every writing transaction shares an advisory lock. Whoever takes it exclusively stops writes until its session ends.
CREATE OR REPLACE FUNCTION matriarch.admit_write() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_OP = 'TRUNCATE' THEN
        IF NOT matriarch.may_change_schema() THEN
            RAISE feature_not_supported USING MESSAGE = 'TRUNCATE is not allowed on a multi-primary cluster',
                HINT = 'Use DELETE, or put the statement in a Migration.';
        END IF;
    END IF;
    WHILE NOT pg_try_advisory_xact_lock_shared(72707401) LOOP
        IF matriarch.is_migration() THEN
            RETURN NULL;
        END IF;
        -- This statement already holds its table lock, and cannot release it while it waits.
        IF EXISTS (SELECT FROM pg_stat_activity a
                    WHERE (a.pid = (SELECT migration_pid FROM matriarch.writer)
                           OR a.backend_type LIKE 'pglogical apply%')
                      AND pg_backend_pid() = ANY (pg_blocking_pids(a.pid))) THEN
            RAISE serialization_failure USING HINT = 'Retry the transaction.',
                MESSAGE = 'writes are paused for a migration or another operation that needs this transaction''s locks';
        END IF;
        PERFORM pg_sleep(0.03);
    END LOOP;
    PERFORM FROM matriarch.writer w, matriarch.schema_version v
      WHERE w.state = 'active' AND v.version >= w.required_version;
    IF FOUND THEN
        RETURN NULL;
    ELSIF matriarch.is_writer() AND NOT matriarch.is_migration() THEN
        RAISE read_only_sql_transaction USING HINT = 'Reconnect through the cluster''s write Service.',
            MESSAGE = 'this writer accepts no writes, because it is joining, leaving or missing a migration';
    END IF;
    RETURN NULL;
END $$;

-- PostgreSQL does not send a large value that an UPDATE leaves unchanged, so the winner of a conflict would keep the
-- loser's value on one writer. Putting the row in an array fetches all its values, which are then written again.
CREATE OR REPLACE FUNCTION matriarch.send_whole_row() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN (ARRAY[NEW])[1];
END $$;

CREATE OR REPLACE FUNCTION matriarch.refuse_ddl() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    refused boolean;
BEGIN
    IF TG_TAG IN ('REFRESH MATERIALIZED VIEW', 'REINDEX') OR matriarch.may_change_schema() THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        -- Only a later event shows whether the object is temporary. By then, CONCURRENTLY has committed.
        refused := TG_TAG IN ('CREATE INDEX', 'DROP INDEX', 'ALTER TABLE')
               AND (pg_my_temp_schema() = 0 OR current_query() ~* '\mconcurrently\M');
    ELSIF TG_EVENT = 'sql_drop' THEN
        refused := EXISTS (SELECT FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary);
    ELSE
        refused := EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp');
    END IF;
    IF refused THEN
        RAISE feature_not_supported USING HINT = 'Put the statement in a Migration, which runs on all writers.',
            MESSAGE = format('%s is not allowed on a multi-primary cluster, because it is not replicated', TG_TAG);
    END IF;
END $$;

DROP EVENT TRIGGER IF EXISTS matriarch_ddl_start;
DROP EVENT TRIGGER IF EXISTS matriarch_ddl_end;
DROP EVENT TRIGGER IF EXISTS matriarch_drop;
CREATE EVENT TRIGGER matriarch_ddl_start ON ddl_command_start EXECUTE FUNCTION matriarch.refuse_ddl();
CREATE EVENT TRIGGER matriarch_ddl_end ON ddl_command_end EXECUTE FUNCTION matriarch.refuse_ddl();
CREATE EVENT TRIGGER matriarch_drop ON sql_drop EXECUTE FUNCTION matriarch.refuse_ddl();


-- Triggers for incoming changes ---------------------------------------------------------------------------------------

-- pglogical commits without waiting for standbys, and then confirms the change to its source. A failover would lose it.
CREATE OR REPLACE FUNCTION matriarch.durable() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_catalog.set_config('synchronous_commit', 'on', false);
    RETURN coalesce(NEW, OLD);
END $$;

-- Stops a link at the first change that its source made after a migration step which this writer lacks.
CREATE OR REPLACE FUNCTION matriarch.require_version() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.version OPERATOR(pg_catalog.>) OLD.version THEN
        RAISE 'this writer is missing a migration step; its link continues when the step has been applied';
    END IF;
    RETURN NULL;
END $$;

CREATE OR REPLACE TRIGGER matriarch_version BEFORE UPDATE ON matriarch.schema_version
    FOR EACH ROW EXECUTE FUNCTION matriarch.require_version();
ALTER TABLE matriarch.schema_version ENABLE REPLICA TRIGGER matriarch_version;
