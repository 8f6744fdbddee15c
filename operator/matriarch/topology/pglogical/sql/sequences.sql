-- Writer wN draws only values that leave the remainder N when divided by 4. Every way of moving a sequence preserves
-- that, so nextval() and INSERT need no check: setval() is wrapped, and triggers follow DDL and TRUNCATE.

-- Carries a setval() to the other writers. Its rows are deleted at once.
CREATE TABLE IF NOT EXISTS matriarch.sequence_moves (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    name text NOT NULL,
    used numeric NOT NULL
);

-- How a sequence counted before a migration step aligned it. Later migrations continue from there until a client has
-- used it, because seed rows often refer to each other by number.
CREATE TABLE IF NOT EXISTS matriarch.seed_sequences (id regclass PRIMARY KEY, step bigint NOT NULL, next numeric NOT NULL);

-- PostgreSQL has no hook for setval(), and a client's search path finds pg_catalog first.
DO $$
DECLARE
    callers text := (SELECT string_agg(pg_get_functiondef(oid), ';') FROM pg_proc
                      WHERE prosqlbody IS NOT NULL AND oid >= 16384 AND pg_get_function_sqlbody(oid) ~ 'setval\(');
BEGIN
    IF to_regprocedure('pg_catalog.matriarch_builtin_setval(regclass, bigint)') IS NULL THEN
        ALTER FUNCTION pg_catalog.setval(regclass, bigint) RENAME TO matriarch_builtin_setval;
        ALTER FUNCTION pg_catalog.setval(regclass, bigint, boolean) RENAME TO matriarch_builtin_setval;
        CREATE FUNCTION pg_catalog.setval(regclass, bigint, boolean) RETURNS bigint
        LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $body$
        BEGIN
            IF EXISTS (SELECT FROM pg_proc WHERE proname = 'set_sequence' AND proowner = 'postgres'::regrole
                                             AND pronamespace = to_regnamespace('matriarch')) THEN
                RETURN matriarch.set_sequence($1, $2, $3);
            END IF;
            RETURN matriarch_builtin_setval($1, $2, $3);
        END $body$;
        CREATE FUNCTION pg_catalog.setval(regclass, bigint) RETURNS bigint
        LANGUAGE sql STRICT AS 'SELECT pg_catalog.setval($1, $2, true)';
        EXECUTE coalesce(callers, '');  -- These functions were bound to the original.
    END IF;
END $$;

-- The first value of this writer at or after `value`. NULL if this is no writer.
CREATE OR REPLACE FUNCTION matriarch.own_value(value numeric, direction integer) RETURNS numeric
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
SELECT value + direction * (((substr(name, 2)::integer - value) * direction % 4 + 4) % 4)
  FROM matriarch.writer WHERE matriarch.is_writer()
$$;

-- Let a sequence continue with this writer's values after `used`, or exhaust it if there are none.
CREATE OR REPLACE FUNCTION matriarch.place_sequence(target regclass, used numeric, called boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s pg_sequence := (SELECT q FROM pg_sequence q WHERE seqrelid = target);
    direction integer := sign(s.seqincrement);
    next numeric := matriarch.own_value(
        least(greatest(used + direction, s.seqmin::numeric - (direction < 0)::int),
              s.seqmax::numeric + (direction > 0)::int), direction);
    previous numeric := next - 4 * direction;
BEGIN
    IF next NOT BETWEEN s.seqmin AND s.seqmax OR called AND previous BETWEEN s.seqmin AND s.seqmax THEN
        PERFORM matriarch_builtin_setval(target, previous::bigint, true);
    ELSE
        PERFORM matriarch_builtin_setval(target, next::bigint, false);
    END IF;
END $$;

CREATE OR REPLACE FUNCTION matriarch.read_sequence(target regclass, OUT value bigint, OUT called boolean,
                                                   OUT step bigint, OUT direction integer, OUT used numeric)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE format('SELECT last_value, is_called FROM %s', target) INTO value, called;
    SELECT seqincrement, sign(seqincrement) INTO step, direction FROM pg_sequence WHERE seqrelid = target;
    used := value::numeric - CASE WHEN called THEN 0 ELSE direction END;
END $$;

-- Tell the other writers to continue past this sequence.
CREATE OR REPLACE FUNCTION matriarch.announce_sequence(target regclass) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
INSERT INTO matriarch.sequence_moves (name, used)
SELECT id, used + 3 * direction * called::int FROM matriarch.relations, matriarch.read_sequence(id)
 WHERE id = target AND kind = 'S';
DELETE FROM matriarch.sequence_moves;
$$;

-- setval(), with the caller's privileges. A sequence that a migration is still changing is aligned before its commit.
CREATE OR REPLACE FUNCTION matriarch.set_sequence(target regclass, value bigint, called boolean) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    direction integer := (SELECT sign(seqincrement) FROM pg_sequence JOIN matriarch.relations ON id = seqrelid
                           WHERE seqrelid = target AND seqincrement % 4 = 0
                             AND (seqcycle OR value BETWEEN seqmin AND seqmax));
BEGIN
    IF matriarch.own_value(value, direction) IS NULL THEN
        RETURN matriarch_builtin_setval(target, value, called);
    END IF;
    PERFORM matriarch.place_sequence(target, value::numeric - CASE WHEN called THEN 0 ELSE direction END, called);
    PERFORM matriarch.announce_sequence(target);
    RETURN value;
END $$;

-- Move a sequence past a value that another writer has used. A lock would make the link wait for clients, so a short
-- distance, which they could overtake meanwhile, is covered with nextval().
CREATE OR REPLACE FUNCTION matriarch.follow_sequence() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s record;
    draws numeric;
BEGIN
    PERFORM set_config('synchronous_commit', 'on', false);
    FOR s IN SELECT * FROM pg_sequence, matriarch.read_sequence(seqrelid)
              WHERE seqrelid = to_regclass(NEW.name) AND EXISTS (SELECT FROM matriarch.writer) LOOP
        draws := floor((NEW.used - s.value) / s.step) + (NOT s.called)::int;
        IF draws > 10000 OR draws > 0 AND NEW.used + 10000.0 * s.step NOT BETWEEN s.seqmin AND s.seqmax THEN
            PERFORM matriarch.place_sequence(s.seqrelid, NEW.used, true);
        ELSIF draws > 0 THEN
            LOOP
                EXIT WHEN (nextval(s.seqrelid) + s.step - NEW.used) * s.direction > 0;
            END LOOP;
        END IF;
    END LOOP;
    RETURN NEW;
END $$;

SELECT matriarch.ensure_trigger('matriarch.sequence_moves', 'matriarch_follow', 'R', 'BEFORE INSERT ON FOR EACH ROW',
                                'follow_sequence()');

-- Restrict a sequence to this writer's values, past `used` if that is given.
CREATE OR REPLACE FUNCTION matriarch.align_sequence(target regclass, used bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET event_triggers = off AS $$
DECLARE
    s record := matriarch.read_sequence(target);
    definition pg_sequence := (SELECT q FROM pg_sequence q WHERE seqrelid = target);
    wraps_to bigint := CASE s.direction WHEN 1 THEN definition.seqmin ELSE definition.seqmax END;
    own_bound numeric := matriarch.own_value(wraps_to, s.direction);
    wraps_wrongly boolean := definition.seqcycle AND own_bound > definition.seqmin AND own_bound < definition.seqmax;
BEGIN
    IF own_bound IS NULL THEN
        RETURN;
    ELSIF (SELECT relpersistence = 'u' FROM pg_class WHERE oid = target) THEN  -- A crash would reset it.
        EXECUTE format('ALTER SEQUENCE %s SET LOGGED', target);
    END IF;
    DELETE FROM matriarch.seed_sequences WHERE id = target AND (used - next) * s.direction >= 0;
    IF s.step % 4 = 0 AND s.value = matriarch.own_value(s.value, 1) AND NOT wraps_wrongly
       AND coalesce((s.used - used) * s.direction >= 0, true) THEN
        RETURN;
    END IF;
    -- This also blocks nextval() until the transaction ends, so the position is read again.
    EXECUTE format('ALTER SEQUENCE %s INCREMENT %s', target, CASE WHEN s.step % 4 = 0 THEN s.step ELSE s.step * 4 END);
    s := matriarch.read_sequence(target);
    PERFORM matriarch.place_sequence(target, greatest(s.used * s.direction, used * s.direction) * s.direction, false);
    IF wraps_wrongly THEN
        EXECUTE format('ALTER SEQUENCE %s %s %s START %s', target,
                       CASE s.direction WHEN 1 THEN 'MINVALUE' ELSE 'MAXVALUE' END, own_bound,
                       greatest(own_bound * s.direction, definition.seqstart * s.direction) * s.direction);
    END IF;
END $$;

-- These two triggers follow the superuser's statements.
CREATE OR REPLACE FUNCTION matriarch.align_altered() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF matriarch.is_writer() AND NOT matriarch.is_migration() THEN
        PERFORM matriarch.align_sequence(id), matriarch.announce_sequence(id) FROM matriarch.relations
          WHERE kind = 'S' AND id IN (SELECT objid FROM pg_event_trigger_ddl_commands()
                                       WHERE object_type = 'sequence' AND NOT in_extension);
    END IF;
END $$;

DROP EVENT TRIGGER IF EXISTS matriarch_sequences;
CREATE EVENT TRIGGER matriarch_sequences ON ddl_command_end
    WHEN TAG IN ('CREATE SEQUENCE', 'ALTER SEQUENCE', 'CREATE TABLE', 'ALTER TABLE', 'CREATE SCHEMA')
    EXECUTE FUNCTION matriarch.align_altered();
ALTER EVENT TRIGGER matriarch_sequences ENABLE ALWAYS;

CREATE OR REPLACE FUNCTION matriarch.align_restarted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM matriarch.align_sequence(seqrelid) FROM pg_sequence JOIN pg_depend ON objid = seqrelid
      WHERE classid = 'pg_class'::regclass AND refobjid = TG_RELID AND seqincrement % 4 = 0;
    RETURN NULL;
END $$;

-- The furthest value of a sequence, or of an integer column that it fills. Rows from other writers can be ahead.
CREATE OR REPLACE FUNCTION matriarch.last_used(target regclass) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s record := matriarch.read_sequence(target);
    direction integer := s.direction;
    -- pg_sequence_last_value() is NULL after an alignment or a RESTART, however many values were drawn before.
    furthest numeric := coalesce((SELECT next - direction FROM matriarch.seed_sequences
                                   WHERE id = target AND matriarch.is_unused(target, next)), s.used);
    filled record;
    value bigint;
BEGIN
    FOR filled IN
        SELECT t.id, a.attname FROM matriarch.relations t JOIN pg_attribute a ON a.attrelid = t.id
         WHERE a.atttypid = ANY ('{int2,int4,int8}'::regtype[]) AND (a.attrelid, a.attnum) IN (
               SELECT refobjid, refobjsubid FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = target
               UNION
               SELECT d.adrelid, d.adnum FROM pg_attrdef d JOIN pg_depend ON objid = d.oid
                WHERE classid = 'pg_attrdef'::regclass AND refobjid = target)
    LOOP
        EXECUTE format('SELECT %s(%I) FROM %s', CASE direction WHEN 1 THEN 'max' ELSE 'min' END, filled.attname,
                       filled.id) INTO value;
        furthest := greatest(furthest * direction, value * direction) * direction;
    END LOOP;
    RETURN CASE WHEN abs(furthest) <= 9223372036854775807 THEN furthest END;
END $$;
