"""The engine's own tables, functions and triggers in the members' databases. Pure."""

from __future__ import annotations

from matriarch.postgres.member_passwords import FDW_LOGIN
from matriarch.postgres.sql import literal, quote
from matriarch.topology.fdw.policies import CHECK_FUNCTION

TEMPLATES = "matriarch_templates"
SCRATCH = "matriarch_scratch"  # empty outside a migration's transaction

SHARD_ROLE = FDW_LOGIN
"""The coordinator's login on the shards, for all clients: their privileges are checked on the routers.

The name lacks Matriarch's prefix, so that pg_hba.conf and the connection gate treat it as a client.
"""

ALLOW_DDL = "SET matriarch.migration = on"
"""Switches off both guards. They prevent accidents, and are no protection against the owner."""

# Temporary objects are known only at the end of a command. By then, CONCURRENTLY has already committed.
_COMMON = """
CREATE SCHEMA matriarch_fdw;
GRANT USAGE ON SCHEMA matriarch_fdw TO {owner};
CREATE SCHEMA matriarch_templates AUTHORIZATION {owner};

-- The number of migration steps, the digest of the last, and the number of shared statements that have run here.
CREATE TABLE matriarch_fdw.state (version int NOT NULL, digest text NOT NULL, shared int NOT NULL);
INSERT INTO matriarch_fdw.state VALUES (0, '', 0);
GRANT SELECT, UPDATE ON matriarch_fdw.state TO {owner};

CREATE FUNCTION matriarch_fdw.refuse_ddl() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    refused boolean;
BEGIN
    IF current_setting('matriarch.migration', true) = 'on'
        OR TG_TAG ~ '^(GRANT|REVOKE|COMMENT|REINDEX|REFRESH .*|ALTER DEFAULT PRIVILEGES|.* POLICY)$'
        OR (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN
        RETURN;
    ELSIF TG_EVENT = 'ddl_command_start' THEN
        refused := current_query() ~* '[[:<:]]concurrently[[:>:]]';
    ELSIF TG_EVENT = 'sql_drop' THEN
        refused := EXISTS (SELECT FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary);
    ELSE
        refused := EXISTS (SELECT FROM pg_event_trigger_ddl_commands() WHERE schema_name IS DISTINCT FROM 'pg_temp');
    END IF;
    IF refused THEN
        RAISE feature_not_supported USING MESSAGE = TG_TAG || ' needs a migration in a sharded cluster',
            HINT = 'Apply the change with a Migration resource, which also changes the shards.';
    END IF;
END $$;
CREATE EVENT TRIGGER matriarch_ddl_start ON ddl_command_start EXECUTE FUNCTION matriarch_fdw.refuse_ddl();
CREATE EVENT TRIGGER matriarch_ddl_end ON ddl_command_end EXECUTE FUNCTION matriarch_fdw.refuse_ddl();
CREATE EVENT TRIGGER matriarch_ddl_drop ON sql_drop EXECUTE FUNCTION matriarch_fdw.refuse_ddl();
"""

_COORDINATOR = """
CREATE EXTENSION IF NOT EXISTS postgres_fdw SCHEMA matriarch_fdw;
CREATE SCHEMA matriarch_scratch AUTHORIZATION {owner};
CREATE TABLE matriarch_fdw.buckets (bucket int PRIMARY KEY, shard text NOT NULL);
CREATE TABLE matriarch_fdw.tables (name text PRIMARY KEY, schema text NOT NULL, key text NOT NULL);
-- Statements about types, schemas and extensions, which every shard runs, also one that joins later.
CREATE TABLE matriarch_fdw.shared (number int PRIMARY KEY, search_path text NOT NULL, statement text NOT NULL);
GRANT SELECT, UPDATE (shard) ON matriarch_fdw.buckets TO {owner};
GRANT SELECT, INSERT, DELETE ON matriarch_fdw.tables, matriarch_fdw.shared TO {owner};
"""

# What 0.4.0 has added to the coordinator, or replaced.
_COORDINATOR_UPGRADE = """
CREATE TABLE matriarch_fdw.defaults AS SELECT {is_new} AS serializable;
CREATE TABLE matriarch_fdw.write_gate ();  -- Every write transaction locks it, so that a restore point can block them.
CREATE UNLOGGED TABLE matriarch_fdw.bucket_claims (bucket text PRIMARY KEY);
CREATE TABLE matriarch_fdw.foreign_keys (
    placeholder oid PRIMARY KEY, columns int2[], referenced oid, referenced_columns int2[], options text, validated bool
);
GRANT SELECT, INSERT, DELETE ON matriarch_fdw.foreign_keys TO {owner};

-- Each server detects conflicts among its own rows only. A transaction that has taken a lock and used several buckets,
-- or a bucket and a reference table, therefore updates a row for each bucket. Of two that overlap, one gets 40001.
-- The upsert takes no predicate lock, which could fail the coordinator's commit after the shard has committed.
CREATE FUNCTION matriarch_fdw.check_isolation(member text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    places text[];
    has_lock boolean := EXISTS (
        SELECT FROM pg_lock_status() WHERE pid = pg_backend_pid() AND (locktype = 'advisory'
            OR locktype = 'relation' AND relation >= 16384
                AND mode NOT IN ('AccessShareLock', 'RowExclusiveLock', 'SIReadLock')));
BEGIN
    IF current_setting('transaction_isolation') <> 'serializable' AND (has_lock OR member <> 'co') THEN
        RAISE feature_not_supported USING MESSAGE = 'this write needs a SERIALIZABLE transaction in a sharded cluster',
            DETAIL = format('At %s, a check after a lock can miss committed rows.',
                upper(current_setting('transaction_isolation'))),
            HINT = 'Remove the isolation level from the client, or set spec.replication.sharded.serializable to false.';
    ELSIF has_lock THEN
        places := ARRAY(
            SELECT DISTINCT coalesce(bucket, 'co')
            FROM pg_lock_status(), substring(relation::regclass::text FROM '^matriarch_b([0-9]+)[.]') AS bucket
            WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'SIReadLock' AND (bucket IS NOT NULL
                OR (SELECT true FROM pg_trigger WHERE tgrelid = relation AND tgname = 'matriarch_guard')) ORDER BY 1);
        IF cardinality(places) > 1 THEN
            INSERT INTO matriarch_fdw.bucket_claims SELECT unnest(array_remove(places, 'co'))
            ON CONFLICT (bucket) DO UPDATE SET bucket = excluded.bucket;
        END IF;
    END IF;
END $$;

-- The argument is the member that stores the table, or * for all shards.
CREATE OR REPLACE FUNCTION matriarch_fdw.guard() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    written text := current_setting('matriarch.written', true);
BEGIN
    IF current_setting('matriarch.migration', true) = 'on' THEN
        IF TG_ARGV[0] <> 'co' THEN
            written := set_config('matriarch.written', '*', true);
        END IF;
    ELSIF written <> '' OR TG_ARGV[0] = '*' THEN
        RAISE feature_not_supported USING MESSAGE = 'a transaction cannot write to two members of a sharded cluster',
            DETAIL = CASE TG_ARGV[0] WHEN '*' THEN 'TRUNCATE writes to all shards.' ELSE format(
                'It has written to %s, and this row of %I is on %s.', written, TG_TABLE_NAME, TG_ARGV[0]) END,
            HINT = 'Use one transaction for each value of the shard key, and another for reference tables.';
    ELSE
        LOCK matriarch_fdw.write_gate IN ROW EXCLUSIVE MODE;
        IF current_setting('matriarch.serializable', true) = 'on' THEN
            PERFORM matriarch_fdw.check_isolation(TG_ARGV[0]);
        END IF;
        written := set_config('matriarch.written', TG_ARGV[0], true);
    END IF;
    IF TG_OP = 'DELETE' THEN
        RETURN OLD;
    END IF;
    RETURN NEW;
END $$;
"""

# A migration inserts its DDL into the view `execute` through postgres_fdw. The DDL then shares a transaction with the
# migration's own reads and writes on that shard, and is rolled back with them.
_SHARD = """
CREATE ROLE {role} LOGIN REPLICATION IN ROLE {owner};
ALTER ROLE {role} SET role = {owner_name};
ALTER ROLE {role} SET lock_timeout = '5s';  -- No server can detect a deadlock that spans several shards.
CREATE TABLE matriarch_fdw.markers (token text);
CREATE VIEW matriarch_fdw.execute AS SELECT ''::text AS search_path, ''::text AS time_zone, ''::text AS script;
CREATE FUNCTION matriarch_fdw.execute() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog SET timezone = 'UTC' AS $$
BEGIN
    PERFORM set_config('matriarch.migration', 'on', true), set_config('timezone', NEW.time_zone, true),
        set_config('search_path', NEW.search_path, true);
    EXECUTE NEW.script;
    RETURN NEW;
END $$;
CREATE TRIGGER execute INSTEAD OF INSERT ON matriarch_fdw.execute FOR EACH ROW EXECUTE FUNCTION matriarch_fdw.execute();
GRANT INSERT ON matriarch_fdw.execute TO {owner};
GRANT SELECT ON matriarch_fdw.markers TO {owner};
"""


def bucket_schema(bucket: int) -> str:
    """Return the schema of a bucket's tables on its shard, and of their foreign tables on the coordinator."""
    return f"matriarch_b{bucket}"


def coordinator_script(owner: str, buckets: int) -> str:
    schemas = (f"CREATE SCHEMA {bucket_schema(bucket)} AUTHORIZATION {quote(owner)};" for bucket in range(buckets))
    script = (_COMMON + _COORDINATOR + _COORDINATOR_UPGRADE).format(owner=quote(owner), is_new=True)
    return script + CHECK_FUNCTION + "".join(schemas)


def upgrade_script(owner: str) -> str:
    return _COORDINATOR_UPGRADE.format(owner=quote(owner), is_new=False) + CHECK_FUNCTION


def shard_script(owner: str) -> str:
    return (_COMMON + _SHARD).format(owner=quote(owner), owner_name=literal(owner), role=SHARD_ROLE)
