-- The application's tables: their triggers and their homes. table_rules.py has the two queries in braces.

CREATE OR REPLACE VIEW matriarch.relations AS {RELATIONS};

-- At most one row: the home of the tables that need one and have no setting.
CREATE TABLE IF NOT EXISTS matriarch.default_home (name text PRIMARY KEY);

-- One row for each table with the trigger matriarch_home. It is not replicated.
CREATE TABLE IF NOT EXISTS matriarch.homes (
    id regclass PRIMARY KEY,
    home text,
    held boolean NOT NULL DEFAULT false,    -- a deploy has left it unsafe, so no writer accepts changes
    writable boolean NOT NULL DEFAULT true  -- on this writer
);

-- Before release 0.4, the home was the trigger's argument.
INSERT INTO matriarch.homes (id, home, writable)
SELECT tgrelid, home, home = w.name
  FROM matriarch.writer w, pg_trigger, encode(rtrim(tgargs, '\x00'), 'escape') home
 WHERE tgname = 'matriarch_home' AND tgnargs = 1
    ON CONFLICT DO NOTHING;

CREATE OR REPLACE FUNCTION matriarch.judge_tables(jsonb, text)
RETURNS TABLE (id regclass, schema text, name text, kind "char", has_toast boolean, home text, new_identity name,
               has_setting boolean, replicable boolean, problem text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$ {RULES} $$;

-- The same, with this writer's settings.
DROP FUNCTION IF EXISTS matriarch.tables();
CREATE FUNCTION matriarch.tables()
RETURNS TABLE (id regclass, schema text, name text, kind "char", has_toast boolean, home text, new_identity name,
               has_setting boolean, replicable boolean, problem text, replicated boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT t.*, t.kind = 'p' OR t.id IN (SELECT set_reloid FROM pglogical.replication_set_table)
  FROM matriarch.judge_tables((SELECT tables FROM matriarch.writer), (TABLE matriarch.default_home)) t
$$;

-- A digest of the tables' columns. Changes can be applied only between writers that agree on it.
CREATE OR REPLACE FUNCTION matriarch.layout() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT md5(coalesce(string_agg(line, ',' ORDER BY line), ''))
  FROM matriarch.relations t JOIN pg_attribute a ON a.attrelid = t.id,
       format('%s.%I %s', t.id, a.attname, format_type(a.atttypid, a.atttypmod)) line
 WHERE t.kind <> 'S' AND a.attnum > 0 AND NOT a.attisdropped
$$;

CREATE OR REPLACE FUNCTION matriarch.replicate(target regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
SELECT pglogical.replication_set_add_table('default', target)
 WHERE target NOT IN (SELECT set_reloid FROM pglogical.replication_set_table);
-- With this dependency, a migration's DROP TABLE would need CASCADE.
DELETE FROM pglogical.depend WHERE refobjid = target;
$$;

-- Create a trigger unless it exists in this mode: O fires for clients, and R for incoming changes.
CREATE OR REPLACE FUNCTION matriarch.ensure_trigger(target regclass, label text, mode "char", fires text, action text)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger
                    WHERE tgrelid = target AND tgname = label AND tgenabled = mode
                      AND strpos(pg_get_triggerdef(oid), action) > 0) THEN
        EXECUTE format('CREATE OR REPLACE TRIGGER %I %s EXECUTE FUNCTION matriarch.%s',
                       label, replace(fires, ' ON ', format(' ON %s ', target)), action);
        IF mode = 'R' THEN
            EXECUTE format('ALTER TABLE %s ENABLE REPLICA TRIGGER %I', target, label);
        END IF;
    END IF;
END $$;

-- Give a table its triggers, and replicate it if that is possible.
CREATE OR REPLACE FUNCTION matriarch.prepare_table(target regclass, replicable boolean, new_identity name,
                                                   restricted boolean)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t record;
BEGIN
    SELECT * INTO t FROM matriarch.relations WHERE id = target;
    PERFORM matriarch.ensure_trigger(t.id, 'matriarch_admit', 'O',
        'BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON FOR EACH STATEMENT', 'admit_write()');
    PERFORM matriarch.ensure_trigger(t.id, 'matriarch_truncated', 'O',
        'AFTER TRUNCATE ON FOR EACH STATEMENT', 'align_restarted()');
    IF t.kind = 'p' THEN
        RETURN;
    END IF;
    PERFORM matriarch.ensure_trigger(t.id, 'matriarch_durable', 'R',
        'BEFORE INSERT OR UPDATE OR DELETE ON FOR EACH ROW '
        'WHEN (current_setting(''synchronous_commit'') <> ''on'')', 'durable()');
    -- These two count in their conditions, and never fire. pglogical logs a warning whenever an AFTER trigger does.
    PERFORM matriarch.ensure_trigger(t.id, 'matriarch_received', 'R',
        'BEFORE INSERT OR UPDATE ON FOR EACH ROW WHEN (nextval(''matriarch.changes_received'') < 0)', 'durable()');
    PERFORM matriarch.ensure_trigger(t.id, 'matriarch_applied', 'R',
        'AFTER INSERT OR UPDATE ON FOR EACH ROW WHEN (nextval(''matriarch.changes_applied'') < 0)', 'durable()');
    IF t.has_toast THEN
        PERFORM matriarch.ensure_trigger(t.id, 'matriarch_whole_row', 'O',
            'BEFORE UPDATE ON FOR EACH ROW', 'send_whole_row()');
    END IF;
    IF restricted OR EXISTS (SELECT FROM matriarch.homes WHERE id = t.id AND (home IS NOT NULL OR NOT writable)) THEN
        PERFORM matriarch.ensure_trigger(t.id, 'matriarch_home', 'O',
            'AFTER INSERT OR UPDATE OR DELETE ON FOR EACH ROW', 'require_home()');
        INSERT INTO matriarch.homes VALUES (t.id) ON CONFLICT DO NOTHING;
    ELSIF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = t.id AND tgname = 'matriarch_home') THEN
        EXECUTE format('DROP TRIGGER matriarch_home ON %s', t.id);
        DELETE FROM matriarch.homes WHERE id = t.id;
    END IF;
    IF replicable THEN
        IF new_identity IS NOT NULL THEN
            EXECUTE format('ALTER TABLE %s REPLICA IDENTITY USING INDEX %I', t.id, new_identity);
        END IF;
        PERFORM matriarch.replicate(t.id);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION matriarch.require_home() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t record;
BEGIN
    SELECT h.*, h.xmax <> 0 AS outdated INTO t FROM matriarch.homes h WHERE id = TG_RELID;
    IF t.outdated THEN  -- The lock fails in a transaction whose snapshot is older than a move.
        SELECT h.*, false AS outdated INTO t FROM matriarch.homes h WHERE id = TG_RELID FOR SHARE;
    END IF;
    IF t.writable THEN
        RETURN NULL;
    ELSIF NOT matriarch.is_writer() OR matriarch.is_migration() THEN
        RETURN NULL;
    ELSIF t.held THEN
        RAISE read_only_sql_transaction USING HINT = 'See the status of the Migration.',
            MESSAGE = format('table %I accepts no writes until it is safe for several writers', TG_TABLE_NAME);
    ELSIF t.home <> (SELECT name FROM matriarch.writer) THEN
        RAISE read_only_sql_transaction USING
            MESSAGE = format('table %I can be changed only on its home writer %s', TG_TABLE_NAME, t.home),
            HINT = format('Connect to the Service <cluster>-%s.',
                          CASE t.home WHEN (TABLE matriarch.default_home) THEN 'home' ELSE t.home || '-rw' END);
    END IF;
    RAISE serialization_failure USING HINT = 'Retry the transaction.',
        MESSAGE = format('the home writer of table %I is changing', TG_TABLE_NAME);
END $$;

-- Refuse changes to the tables whose home is now elsewhere. A table whose setting was removed keeps its home.
CREATE OR REPLACE FUNCTION matriarch.close_homes() RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
UPDATE matriarch.homes h
   SET home = t.home, held = false, writable = writable AND coalesce(t.home = (SELECT name FROM matriarch.writer), true)
  FROM matriarch.tables() t
 WHERE t.id = h.id AND t.problem IS NULL AND (held OR h.home IS DISTINCT FROM t.home)
$$;

-- The tables that become writable here once all writers have closed theirs, and the links have drained.
CREATE OR REPLACE VIEW matriarch.arriving_homes AS
SELECT * FROM matriarch.homes
 WHERE NOT writable AND NOT held AND coalesce(home = (SELECT name FROM matriarch.writer), true);

CREATE OR REPLACE FUNCTION matriarch.save_settings(jsonb, text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
UPDATE matriarch.writer SET tables = $1;
DELETE FROM matriarch.default_home;
INSERT INTO matriarch.default_home SELECT $2 WHERE $2 IS NOT NULL;
SELECT matriarch.close_homes();
$$;

-- Prepare all tables, including new ones. No other writer may have unsent changes to a table whose home is here.
DROP FUNCTION IF EXISTS matriarch.prepare_tables(boolean);
CREATE OR REPLACE FUNCTION matriarch.prepare_tables() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
DELETE FROM pglogical.replication_set_table WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = set_reloid);
DELETE FROM matriarch.homes WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = id);
SELECT matriarch.prepare_table(id, replicable, new_identity, num_nonnulls(home, problem) > 0) FROM matriarch.tables();
SELECT matriarch.close_homes();
UPDATE matriarch.arriving_homes SET writable = true;
$$;
