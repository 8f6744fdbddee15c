-- What the owner's session of a Migration may call, and the privileges on the whole schema.

CREATE OR REPLACE FUNCTION matriarch.require_migration() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT matriarch.is_migration() THEN
        RAISE insufficient_privilege USING MESSAGE = 'only a Migration may call this function';
    END IF;
END $$;

-- Changes that are made under a replication origin are not sent to the other writers.
CREATE OR REPLACE FUNCTION matriarch.keep_local(local boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT matriarch.require_migration();
SELECT pg_replication_origin_session_reset() WHERE pg_replication_origin_session_is_setup();
SELECT pg_replication_origin_session_setup('matriarch_local') WHERE local;
$$;

-- Switch foreign keys and ordinary triggers off while the first writer's rows are copied.
CREATE OR REPLACE FUNCTION matriarch.copy_mode(copying boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT matriarch.require_migration();
SELECT set_config('session_replication_role', CASE WHEN copying THEN 'replica' ELSE 'origin' END, true);
$$;

CREATE OR REPLACE FUNCTION matriarch.is_unused(target regclass, next numeric) RETURNS boolean LANGUAGE sql
RETURN (SELECT NOT called AND value = matriarch.own_value(next, direction) FROM matriarch.read_sequence(target));

-- Let a row of seed_sequences count as on an ordinary database, until this transaction ends.
CREATE OR REPLACE FUNCTION matriarch.resume_seeding(name text, step bigint, next bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM matriarch.require_migration();
    EXECUTE format('ALTER SEQUENCE %s INCREMENT %s', name::regclass, step);
    IF NOT matriarch.is_unused(name::regclass, next) THEN
        RAISE serialization_failure USING MESSAGE = format('a client has just used sequence %s', name);
    END IF;
    PERFORM matriarch_builtin_setval(name::regclass, next, false);
END $$;

-- The values that a step has chosen outside rows: the positions of unaligned sequences, and the defaults that
-- ADD COLUMN stores for existing rows without writing them.
CREATE OR REPLACE FUNCTION matriarch.step_values() RETURNS jsonb
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT matriarch.require_migration();
SELECT jsonb_build_object(
    'sequences', (SELECT coalesce(jsonb_object_agg(id, pg_sequence_last_value(id)), '{}')
                    FROM matriarch.relations JOIN pg_sequence ON seqrelid = id WHERE seqincrement % 4 <> 0),
    'defaults', (SELECT coalesce(jsonb_agg(jsonb_build_array(id, attname, attmissingval::text)), '[]')
                   FROM matriarch.relations JOIN pg_attribute ON attrelid = id
                  WHERE atthasmissing AND id IN (SELECT relation FROM pg_locks
                                                  WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock')));
$$;

-- Take over the first writer's step_values(). Changing a stored default saves copying the whole table.
CREATE OR REPLACE FUNCTION matriarch.adopt_values(chosen jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    changed record;
    stale regclass;
BEGIN
    PERFORM matriarch.require_migration();
    PERFORM matriarch_builtin_setval(key::regclass, first.value::bigint, true)
       FROM jsonb_each_text(chosen -> 'sequences') first, matriarch.read_sequence(key::regclass) own
      WHERE (first.value::bigint - own.used) * own.direction > 0;
    FOR changed IN
        UPDATE pg_attribute SET attmissingval = array_in((d ->> 2)::cstring, atttypid, atttypmod)
          FROM jsonb_array_elements(chosen -> 'defaults') d
         WHERE attrelid = (d ->> 0)::regclass AND attname = d ->> 1 AND atthasmissing AND attmissingval::text <> d ->> 2
        RETURNING attrelid, attnum
    LOOP
        FOR stale IN
            SELECT indexrelid FROM pg_index WHERE indrelid = changed.attrelid AND (
                changed.attnum = ANY (indkey) OR indexrelid IN (
                    SELECT objid FROM pg_depend WHERE refobjid = indrelid AND refobjsubid IN (0, changed.attnum)))
        LOOP
            EXECUTE format('REINDEX INDEX %s', stale);
        END LOOP;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION matriarch.refused_tables()
RETURNS TABLE (id oid, name text, problem text, replicable boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT matriarch.require_migration();
SELECT id::oid, id::text, problem, replicable FROM matriarch.tables() WHERE problem IS NOT NULL;
$$;

-- Prepare what a step has created, hold the unsafe tables, and return their names. The first writer announces the new
-- version to the others, ahead of all later changes: the origin applies to each change, and not only to the commit.
CREATE OR REPLACE FUNCTION matriarch.finish_step(step text, announce boolean) RETURNS SETOF text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT matriarch.require_migration();
SELECT matriarch.prepare_tables();
UPDATE matriarch.homes SET held = true, writable = false
 WHERE NOT held AND id IN (SELECT id FROM matriarch.refused_tables());
DELETE FROM matriarch.seed_sequences WHERE id NOT IN (SELECT seqrelid FROM pg_sequence WHERE seqincrement % 4 = 0);
INSERT INTO matriarch.seed_sequences
SELECT id, s.step, s.value::numeric + s.step * s.called::int
  FROM (SELECT id FROM matriarch.relations JOIN pg_sequence ON seqrelid = id
         WHERE seqincrement % 4 <> 0 AND NOT seqcycle OFFSET 0) unaligned, matriarch.read_sequence(id) s;
SELECT matriarch.align_sequence(id) FROM matriarch.relations WHERE kind = 'S';
SELECT matriarch.keep_local(false) WHERE announce;
UPDATE matriarch.schema_version SET version = version + 1, last_step = step;
SELECT id::text FROM matriarch.homes WHERE held;
$$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA matriarch FROM PUBLIC;
GRANT USAGE ON SCHEMA matriarch TO PUBLIC;
GRANT SELECT ON matriarch.relations TO PUBLIC;
GRANT EXECUTE ON FUNCTION
    matriarch.set_sequence, matriarch.own_value, matriarch.place_sequence, matriarch.announce_sequence,
    matriarch.keep_local, matriarch.copy_mode, matriarch.resume_seeding, matriarch.step_values, matriarch.adopt_values,
    matriarch.refused_tables, matriarch.finish_step TO PUBLIC;
