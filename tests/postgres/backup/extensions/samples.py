"""Data for every extension in the image, and a query that uses the extension on that data."""

from __future__ import annotations

from dataclasses import dataclass

from tests.postgres.pgbox import POSTGRES_VERSION


@dataclass(frozen=True)
class Sample:
    fill: str
    read: str  # returns one value, which must be the same after a restore
    write: str = ""  # must succeed after a restore


def table_sample(name: str, expression: str, condition: str = "true", index: str = "") -> Sample:
    """A table with 200 values of an expression of `i`, and optionally an index on them."""
    fill = f"CREATE TABLE t_{name} AS SELECT i, {expression} AS v FROM generate_series(1, 200) i;"
    if index:
        fill += f"CREATE INDEX ON t_{name} USING {index};"
    read = f"SELECT md5(string_agg(v::text, ',' ORDER BY i)) FROM t_{name} WHERE {condition}"
    return Sample(fill, read, f"INSERT INTO t_{name} SELECT i, {expression} FROM generate_series(201, 202) i")


def view_sample(name: str, query: str) -> Sample:
    """For extensions that store nothing: a view that depends on one, and a table with the view's result."""
    fill = f"CREATE VIEW v_{name} (v) AS {query}; CREATE TABLE t_{name} AS TABLE v_{name}"
    return Sample(fill, f"SELECT v FROM t_{name}", f"INSERT INTO t_{name} TABLE v_{name}")


def trigger_sample(name: str, column: str, when: str, call: str) -> Sample:
    fill = f"""
        CREATE TABLE t_{name} (i int PRIMARY KEY, v {column});
        CREATE TRIGGER sample {when} ON t_{name} FOR EACH ROW EXECUTE FUNCTION {call};
        INSERT INTO t_{name} VALUES (1); UPDATE t_{name} SET i = 2"""
    return Sample(fill, f"SELECT t FROM t_{name} t", f"UPDATE t_{name} SET i = 3")


def cypher(graph: str, query: str) -> str:
    return f"SELECT v FROM cypher('{graph}', $$ {query} $$) AS (v agtype)"


COMMON = "CREATE TABLE base (id serial PRIMARY KEY); INSERT INTO base SELECT generate_series(1, 50)"

SAMPLES = {
    "age": Sample(
        "SELECT create_graph('people'), create_graph('places');"
        + cypher("people", "CREATE (:Person {age: 30})-[:KNOWS]->(:Person {age: 40})"),
        f"SELECT v::int FROM ({cypher('people', 'MATCH (:Person)-[:KNOWS*1..2]->(b) RETURN b.age')}) found",
        cypher("people", "MATCH (a:Person) CREATE (a)-[:OWNS]->(:Pet)") + "; SELECT drop_graph('places', true)",
    ),
    "amcheck": view_sample("amcheck", "SELECT count(*) FROM verify_heapam('base')"),
    "autoinc": trigger_sample("autoinc", "int", "BEFORE INSERT OR UPDATE", "autoinc(v, base_id_seq)"),
    "bloom": table_sample("bloom", "i % 7", "v = 3", "bloom (v)"),
    "btree_gin": table_sample("btree_gin", "i % 7", "v = 3", "gin (v)"),
    "btree_gist": table_sample("btree_gist", "i % 7", "v = 3", "gist (v)"),
    "citext": table_sample("citext", "('Name' || i)::citext", "v = 'NAME7'", "btree (v)"),
    "cube": table_sample("cube", "cube(i / 3.0, i)", "v @> cube(9)", "gist (v)"),
    "dblink": view_sample("dblink", "SELECT count(*) FROM dblink_get_pkey('base')"),
    "dict_int": table_sample("dict_int", "ts_lexize('intdict', (i * 1234567)::text)"),
    "dict_xsyn": table_sample("dict_xsyn", "'xsyn'::regdictionary"),
    "earthdistance": table_sample(
        "earth", "ll_to_earth(i / 3.0, i)", "earth_box(ll_to_earth(1, 3), 9e5) @> v", "gist (v)"
    ),
    "file_fdw": Sample(
        """CREATE SERVER files FOREIGN DATA WRAPPER file_fdw;
        CREATE FOREIGN TABLE t_file (v text) SERVER files OPTIONS (filename 'PG_VERSION')""",
        "SELECT v FROM t_file",
    ),
    "fuzzystrmatch": table_sample("fuzzy", "'Robert' || i", "soundex(v) = soundex('Rupert')", "btree (soundex(v))"),
    "hstore": table_sample("hstore", "hstore('k' || i, 'a\"b')", "v ? 'k7'", "gin (v)"),
    "hypopg": view_sample("hypopg", "SELECT count(*) FROM hypopg_create_index('CREATE INDEX ON base (id)')"),
    "insert_username": trigger_sample("username", "text", "BEFORE INSERT OR UPDATE", "insert_username(v)"),
    "intagg": view_sample("intagg", "SELECT int_array_aggregate(id) FROM base"),
    "intarray": table_sample("intarray", "ARRAY[i, i + 1]", "v @@ '7&8'::query_int", "gist (v gist__int_ops)"),
    "isn": table_sample("isn", "('978030640' || lpad(i::text, 3, '0') || '?')::isbn13", index="btree (v)"),
    "lo": trigger_sample("lo", "lo DEFAULT lo_from_bytea(0, 'picture')", "BEFORE UPDATE OR DELETE", "lo_manage(v)"),
    "ltree": table_sample("ltree", "('top.n' || i)::ltree", "v ~ '*.n7'", "gist (v)"),
    "moddatetime": trigger_sample("moddatetime", "timestamp", "BEFORE UPDATE", "moddatetime(v)"),
    "pageinspect": view_sample("pageinspect", "SELECT count(*) FROM heap_page_items(get_raw_page('base', 0))"),
    "pg_buffercache": view_sample("buffercache", "SELECT count(*) FROM pg_buffercache"),
    "pg_cron": Sample(
        "SELECT cron.schedule('yearly', '0 0 1 1 *', 'ANALYZE'), cron.schedule('0 0 1 7 *', 'SELECT ''é''')",
        "SELECT array_agg(j ORDER BY jobid) FROM cron.job j",
        "SELECT cron.schedule('another', '0 0 1 1 *', 'SELECT 1')",
    ),
    "pg_freespacemap": view_sample("freespace", "SELECT count(*) FROM pg_freespace('base')"),
    "pg_partman": Sample(
        """CREATE TABLE t_partman (id int NOT NULL) PARTITION BY RANGE (id);
        SELECT create_parent('public.t_partman', 'id', '10'); INSERT INTO t_partman SELECT generate_series(1, 45)""",
        "SELECT count(*) || ' ' || (SELECT sum(id) FROM t_partman) FROM show_partitions('public.t_partman')",
        "SELECT run_maintenance(); INSERT INTO t_partman_p80 VALUES (81)",
    ),
    "pg_prewarm": view_sample("prewarm", "SELECT pg_prewarm('base')"),
    "pg_qualstats": view_sample("qualstats", "SELECT count(*) FROM pg_qualstats"),
    "pg_stat_statements": view_sample("statements", "SELECT count(*) FROM pg_stat_statements"),
    "pg_surgery": view_sample("surgery", "SELECT heap_force_freeze('base', ARRAY['(0,1)'::tid])::text"),
    "pg_trgm": table_sample("trgm", "md5(i::text)", "v % md5('7')", "gin (v gin_trgm_ops)"),
    "pg_visibility": view_sample("visibility", "SELECT count(*) FROM pg_visibility('base')"),
    "pg_walinspect": view_sample(
        "wal", "SELECT record_type FROM pg_control_checkpoint(), pg_get_wal_record_info(checkpoint_lsn)"
    ),
    "pgaudit": Sample("ALTER DATABASE app SET pgaudit.log = 'role'", "SELECT current_setting('pgaudit.log')"),
    "pgcrypto": table_sample("pgcrypto", "pgp_sym_encrypt(i::text, 'key')", "pgp_sym_decrypt(v, 'key') = '7'"),
    "pglogical": Sample(
        """SELECT pglogical.create_node('provider', 'dbname=app');
        SELECT pglogical.replication_set_add_table('default', 'base')""",
        "SELECT pglogical.pglogical_version() || count(*) FROM base",
        "CREATE TABLE t_pglogical (i int PRIMARY KEY); TRUNCATE t_pglogical; DROP TABLE t_pglogical",
    ),
    "pglogical_origin": view_sample("origin", "SELECT 'pglogical_origin'::regnamespace"),
    "pgrowlocks": view_sample("rowlocks", "SELECT count(*) FROM pgrowlocks('base')"),
    "pgstattuple": view_sample("stattuple", "SELECT tuple_count FROM pgstattuple('base')"),
    "plpgsql": Sample(
        "CREATE FUNCTION total() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(id) FROM base); END'",
        "SELECT total()",
    ),
    "postgres_fdw": Sample(
        """CREATE SERVER other FOREIGN DATA WRAPPER postgres_fdw OPTIONS (dbname 'other');
        CREATE FOREIGN TABLE t_remote (v text) SERVER other OPTIONS (table_name 'far')""",
        "SELECT ftoptions FROM pg_foreign_table WHERE ftrelid = 't_remote'::regclass",
    ),
    "refint": trigger_sample("refint", "int DEFAULT 1", "AFTER INSERT OR UPDATE", "check_primary_key(v, base, id)"),
    "seg": table_sample("seg", "(i || '.5 .. 300')::seg", "v @> '7'", "gist (v)"),
    "sslinfo": view_sample("sslinfo", "SELECT ssl_is_used()"),
    "tablefunc": view_sample("tablefunc", "SELECT count(*) FROM normal_rand(5, 0, 1)"),
    "tcn": trigger_sample("tcn", "int", "AFTER INSERT OR UPDATE", "triggered_change_notification()"),
    "timescaledb": Sample(
        """CREATE TABLE readings (at timestamptz, sensor int REFERENCES base, v float8 CHECK (v > 0),
                                  PRIMARY KEY (sensor, at));
        SELECT create_hypertable('readings', by_range('at', interval '1 day'));
        SELECT add_dimension('readings', by_hash('sensor', 2));
        CREATE TRIGGER unchanged BEFORE UPDATE ON readings
            FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        INSERT INTO readings SELECT '2026-01-01Z'::timestamptz + i * interval '1 h', 1 + i % 5, i
            FROM generate_series(1, 100) i;
        SELECT drop_chunks('readings', '2026-01-02Z'::timestamptz);
        CREATE TABLE counters (n bigserial PRIMARY KEY, v int);
        SELECT create_hypertable('counters', by_range('n', 10));
        INSERT INTO counters (v) SELECT generate_series(1, 25);
        CREATE TABLE remarks (n bigint REFERENCES counters); INSERT INTO remarks VALUES (3), (24);
        COMMENT ON CONSTRAINT remarks_n_fkey ON remarks IS 'to a hypertable'""",
        """SELECT (count(DISTINCT time_bucket('1 day', at)), last(v, at),
                (SELECT count(*) FROM show_chunks('readings')))
        FROM readings""",
        """INSERT INTO readings VALUES ('2027-01-01Z', 1, 1);
        SELECT drop_chunks('readings', '2026-01-03Z'::timestamptz);
        INSERT INTO counters (v) SELECT generate_series(1, 25); INSERT INTO remarks SELECT max(n) FROM counters;
        DO $$ BEGIN
            ASSERT NOT EXISTS (SELECT FROM ONLY readings);
            INSERT INTO readings VALUES ('2028-01-01Z', 999, 1);
            ASSERT false, 'a new chunk lacks the foreign key';
        EXCEPTION WHEN foreign_key_violation THEN END $$;
        DO $$ BEGIN
            DELETE FROM counters WHERE n = 3;
            ASSERT false, 'a restored chunk does not protect referenced rows';
        EXCEPTION WHEN foreign_key_violation THEN END $$""",
    ),
    "tsm_system_rows": view_sample("rows", "SELECT count(*) FROM base TABLESAMPLE system_rows(5)"),
    "tsm_system_time": view_sample("time", "SELECT count(*) FROM base TABLESAMPLE system_time(1000)"),
    "unaccent": table_sample("unaccent", "'Hôtel' || i", "unaccent(v) = 'Hotel7'"),
    "uuid-ossp": table_sample("uuid", "uuid_generate_v4()", "v <> uuid_nil()", "btree (v)"),
    "vector": table_sample("vector", "ARRAY[i / 3.0, 1]::vector(2)", "v <-> '[3,1]' < 2", "hnsw (v vector_l2_ops)"),
    "xml2": table_sample("xml2", "'<a>' || i || '</a>'", "xpath_number(v, '/a') = 7"),
}
if POSTGRES_VERSION != "17":
    SAMPLES["pg_logicalinspect"] = view_sample("logicalinspect", "SELECT 'pg_get_logical_snapshot_meta'::regproc::text")
