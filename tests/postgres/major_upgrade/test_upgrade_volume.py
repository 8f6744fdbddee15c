"""The upgrade Job on a real volume of PostgreSQL 17, in the image that holds both versions."""

import re
import shutil
import tempfile
from pathlib import Path

import pytest

from dev.containers import rootfs
from matriarch.postgres.minimum_versions import MINIMUM_MINORS
from matriarch.postgres.version import parse_version
from tests.postgres.major_upgrade.volume import NEW, VOLUME, Volume

pytestmark = pytest.mark.timeout(600)


@pytest.fixture
def volume():
    volume = Volume(rootfs.ensure("18"), Path(tempfile.mkdtemp(prefix="upgrade-")))
    locale = ["--locale-provider=builtin", "--locale=C.UTF-8"]
    initdb = ["/usr/lib/postgresql/17/bin/initdb", "-D", f"{VOLUME}/pgdata", "-U", "postgres", "-N", "-k", *locale]
    volume.image.run(initdb, data=volume.path)
    yield volume
    shutil.rmtree(volume.path)


def test_data_roles_and_closed_databases_arrive_after_a_crash_and_affected_indexes_are_rebuilt(volume):
    indexes = (
        "SELECT relfilenode FROM pg_class WHERE relname IN ('by_icu', 'by_trigram', 'words_pkey') ORDER BY relname;"
    )
    before = volume.sql(
        f"""
        CREATE EXTENSION pg_trgm; CREATE EXTENSION vector; CREATE ROLE "Odd ""name" LOGIN;
        CREATE DATABASE "closed ""one" ALLOW_CONNECTIONS false;
        CREATE DATABASE german TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de';
        CREATE TABLE words (id int PRIMARY KEY, word text, v vector(2));
        ALTER TABLE words ALTER word SET (n_distinct = -1);
        CREATE TYPE pair AS (a int, b text); CREATE VIEW constant AS SELECT '(1,one)'::pair AS p;
        CREATE INDEX by_icu ON words (word COLLATE "de-x-icu");
        CREATE INDEX by_trigram ON words USING gin (word gin_trgm_ops);
        SELECT FROM pg_create_physical_replication_slot('orders_2', true);
        SELECT FROM pg_create_logical_replication_slot('matriarch_search_words', 'pgoutput');
        CREATE SUBSCRIPTION feed CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false);
        INSERT INTO words SELECT n, 'Straße ' || n, '[1,2]' FROM generate_series(1, 5000) n;
        {indexes}
        """.replace("CREATE SUBSCRIPTION", "SET client_min_messages = error; CREATE SUBSCRIPTION"),
        stop="immediate",
    )
    assert volume.upgrade().ok
    assert volume.upgrade().ok  # A second attempt finds the finished data.
    found = volume.sql(
        f"""
        {indexes}
        SELECT count(*), max(v::text) FROM words;
        SET enable_seqscan = off; SELECT count(*) FROM words WHERE word ILIKE '%STRAßE 4999%';
        SELECT count(*) FROM pg_roles WHERE rolname = 'Odd "name';
        SELECT datallowconn FROM pg_database WHERE datname = 'closed "one';
        SELECT datcollversion = pg_database_collation_actual_version(oid) FROM pg_database WHERE datname = 'german';
        SELECT count(*) FROM pg_stats WHERE tablename = 'words' AND attname = 'word';
        SELECT subname FROM pg_subscription; SHOW data_checksums; SHOW fsync;
        SELECT (p).b FROM constant; SELECT attoptions FROM pg_attribute WHERE attoptions::text ~ 'n_distinct';
        """,
        version=18,
        directory=NEW,
    )
    assert [old == new for old, new in zip(before, found[:3], strict=True)] == [False, False, True]
    assert found[3:-1] == ["5000|[1,2]", "1", "1", "f", "t", "1", "feed", "on", "on", "one"]
    assert "n_distinct=-1" in found[-1]


@pytest.mark.parametrize(
    ("statement", "reason", "named"),
    [
        (
            "CREATE EXTENSION hypopg; UPDATE pg_extension SET extname = 'postgis' WHERE extname = 'hypopg';",
            "ExtensionMissing",
            "postgis in postgres",
        ),
        ("SELECT pg_create_logical_replication_slot('debezium', 'pgoutput');", "NotUpgradable", "debezium"),
        ("CREATE TABLE handlers (run regproc);", "UpgradeFailed", "public.handlers.run"),
        ("BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'open';", "UpgradeFailed", "prepared transactions"),
        (
            f"\\! mkdir {VOLUME}/space\nCREATE TABLESPACE fast LOCATION '{VOLUME}/space';",
            "NotUpgradable",
            "Tablespaces",
        ),
    ],
)
def test_what_cannot_be_upgraded_is_named_and_nothing_changes(volume, statement, reason, named):
    volume.sql(statement)
    result = volume.upgrade()
    assert (result.reason, result.retryable) == (reason, False)
    assert named in result.message


PRELOAD = "pg_cron,pgaudit,pglogical,pg_qualstats"


def test_extensions_keep_their_data_and_work_on_the_new_version(volume):
    volume.sql(
        """
        CREATE EXTENSION vector; CREATE EXTENSION pg_cron; CREATE EXTENSION pgaudit; CREATE EXTENSION pg_partman;
        CREATE EXTENSION hypopg; CREATE EXTENSION pg_qualstats; CREATE EXTENSION pglogical;
        CREATE TABLE items AS SELECT n, ARRAY[n, 1]::vector(2) AS v FROM generate_series(1, 500) n;
        CREATE INDEX ON items USING hnsw (v vector_l2_ops);
        CREATE TABLE ticks (version int);
        SELECT cron.schedule('tick', '1 seconds',
                             'INSERT INTO ticks SELECT current_setting(''server_version_num'')::int / 10000');
        CREATE TABLE events (id int NOT NULL) PARTITION BY RANGE (id);
        SELECT create_parent('public.events', 'id', '10');
        """,
        preload=PRELOAD,
    )
    result = volume.upgrade()
    assert result.ok, result.message
    use = """
        SET client_min_messages = warning; SET enable_seqscan = off; SELECT n FROM items ORDER BY v <-> '[7,1]' LIMIT 1;
        SELECT count(*) FROM hypopg_create_index('CREATE INDEX ON items (n)'); SELECT count(*) >= 0 FROM pg_qualstats;
        DO $$ BEGIN
            FOR i IN 1..300 LOOP
                EXIT WHEN EXISTS (SELECT FROM ticks WHERE version = 18); PERFORM pg_sleep(0.1);
            END LOOP;
            INSERT INTO events VALUES (45); PERFORM run_maintenance();
        END $$;
        SELECT max(version) FROM ticks; SELECT to_regclass('events_p80');
        SET pgaudit.log = ddl; CREATE TABLE audited (); DROP TABLE audited;
        SELECT pg_read_file('/tmp/log') ~ 'AUDIT: .*,CREATE TABLE,TABLE,public.audited';
    """
    expected = ["7", "1", "t", "18", "events_p80", "t"]
    assert volume.sql(use, version=18, directory=NEW, preload=PRELOAD) == expected
    update = """
        SET client_min_messages = error;
        SELECT format('ALTER EXTENSION %I UPDATE', extname) FROM pg_extension \\gexec
    """
    assert volume.sql(update + use, version=18, directory=NEW, preload=PRELOAD) == expected


@pytest.mark.parametrize("name", ["timescaledb", "age"])
def test_an_extension_that_needs_its_own_version_is_refused_with_both_versions(volume, name):
    default = f"SELECT default_version FROM pg_available_extensions WHERE name = '{name}';"
    old = volume.sql(f"CREATE EXTENSION {name}; {default}", preload="timescaledb")[-1]
    control = (volume.image.path / f"usr/share/postgresql/18/extension/{name}.control").read_text()
    (new,) = re.findall(r"default_version = '(.*)'", control)
    result = volume.upgrade()
    assert (result.reason, result.retryable) == ("NotUpgradable", False)
    assert re.findall(r"\d+\.\d+\.\d+", result.message) == [old, new]


def test_stored_composite_values_need_a_minor_release_that_knows_their_versions(volume):
    volume.sql("""
        CREATE TYPE pair AS (a int, b text); CREATE DOMAIN pairs AS pair[];
        CREATE TABLE lists AS SELECT ARRAY[(1, 'one')::pair]::pairs AS items;
    """)
    result = volume.upgrade()
    if result.ok:  # only with a build of 18 that has attribute versions
        assert volume.sql("SELECT items[1].b FROM lists;", version=18, directory=NEW) == ["one"]
        assert volume.sql("SHOW composite_type_mismatch;", version=18, directory=NEW) == ["error"]
    else:
        assert (result.reason, "public.lists.items in postgres" in result.message) == ("NotUpgradable", True)


def test_only_the_data_of_this_clusters_primary_is_upgraded(volume):
    assert volume.upgrade(system="1").reason == "UpgradeFailed"
    (volume.path / "pgdata/standby.signal").touch()
    assert volume.upgrade().reason == "UpgradeFailed"


# Unicode 16, which PostgreSQL 18 uses, gave the letter ɤ the capital U+A7CB.
INDEXES = """
    CREATE EXTENSION ltree; CREATE EXTENSION citext; CREATE EXTENSION vector;
    CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN tags AS citext[];
    CREATE FUNCTION shout(t text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN upper(t); END';
    CREATE TABLE t AS SELECT n, 'ɤ' || n AS s, ('Top.Österreich.n' || n)::ltree AS p, 'good'::mood AS m,
        ARRAY[chr(42955)]::tags AS tags, NULL::vector(2) AS v, '{}'::jsonb AS j FROM generate_series(1, 3000) n;
    CREATE INDEX rebuilt_ltree ON t USING gist (p); CREATE UNIQUE INDEX "rebuilt_""Upper" ON t (upper(s));
    CREATE INDEX rebuilt_wrapper ON t USING hash (shout(s)); CREATE INDEX rebuilt_array ON t USING hash (tags);
    CREATE INDEX rebuilt_predicate ON t (n) WHERE upper(s) <> s;
    CREATE INDEX kept_plain ON t (s, m); CREATE INDEX kept_vector ON t USING hnsw (v vector_l2_ops);
    CREATE INDEX kept_json ON t USING gin (j);
    CREATE INDEX kept_simple ON t ((j ->> 'a'), (n + 1)) WHERE s IN ('a', 'b') AND m = 'good' AND v IS NULL;
"""
INDEX_FILES = "SELECT relname, relfilenode FROM pg_class WHERE relname ~ '^(kept|rebuilt)_';"
INDEX_SCANS = """
    SET enable_seqscan = off;
    SELECT count(*) FROM t WHERE p ~ '*.Österreich.*'; SELECT count(*) FROM t WHERE upper(s) = upper('ɤ1');
    SELECT count(*) FROM t WHERE shout(s) = shout('ɤ1'); SELECT count(*) FROM t WHERE tags = ARRAY[chr(42955)]::tags;
    SELECT count(*) FROM t WHERE n = 1 AND upper(s) <> s;
"""
ALL_ROWS = ["3000", "1", "1", "3000", "1"]


def test_only_indexes_that_are_known_to_be_safe_are_kept(volume):
    before = volume.sql(INDEXES + INDEX_FILES)
    assert volume.upgrade().ok
    assert volume.sql(INDEX_SCANS, version=18, directory=NEW) == ALL_ROWS
    unchanged = set(before) & set(volume.sql(INDEX_FILES, version=18, directory=NEW))
    assert unchanged == {index for index in before if index.startswith("kept_")}


def test_the_manuals_query_repairs_an_upgrade_that_kept_the_indexes(volume):
    volume.sql(INDEXES)
    script = (
        "import asyncio; from pathlib import Path; from matriarch.major_upgrade import pg_upgrade as p; "
        "p.rebuild_affected_indexes = lambda _: asyncio.sleep(0); "
        f"asyncio.run(p.upgrade_copy(Path('{VOLUME}/pgdata'), 17, Path('{VOLUME}/{NEW}'), 18))"
    )
    volume.image.run(["python", "-c", script], data=volume.path, timeout=300)
    stale = volume.sql(INDEX_SCANS, version=18, directory=NEW)
    assert all(int(found) < int(rows) for found, rows in zip(stale, ALL_ROWS, strict=True)), stale
    page = (Path(__file__).parents[3] / "CHANGELOG.md").read_text()
    (query,) = re.findall(r"```sql([^`]*REINDEX[^`]*)```", page)
    assert volume.sql(query + INDEX_SCANS, version=18, directory=NEW) == ALL_ROWS


def test_keys_that_collide_on_the_new_version_are_located_but_not_shown(volume):
    volume.sql("""
        CREATE TABLE users (name text); CREATE UNIQUE INDEX by_name ON users (lower(name) DESC);
        INSERT INTO users VALUES ('secret ɤ'), (NULL), (NULL), ('secret ' || chr(42955));
    """)
    result = volume.upgrade()
    assert (result.reason, result.retryable) == ("UpgradeFailed", False)
    assert re.findall(r"public.by_name|secret|\(0,\d\)", result.message) == ["public.by_name", "(0,1)", "(0,4)"]


def test_stored_results_and_warnings_are_reported_whatever_the_databases_settings(volume):
    volume.sql("""
        CREATE EXTENSION citext; CREATE ROLE app;
        CREATE DATABASE german TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de';
        CREATE DOMAIN word AS text CONSTRAINT risky_domain CHECK (VALUE ~ '^[[:alpha:]]+$');
        CREATE TABLE t (
            n numeric CONSTRAINT safe_positive CHECK (n > 0), s text CONSTRAINT risky_check CHECK (s = upper(s)),
            state varchar(9) CONSTRAINT safe_state CHECK (state IN ('new', 'paid')), risky_words tsvector,
            risky_upper text GENERATED ALWAYS AS (upper(s)) STORED,
            safe_twice numeric GENERATED ALWAYS AS (n * 2) STORED
        );
        INSERT INTO t VALUES (1, 'ɤ');
        CREATE TABLE risky_parts (s citext) PARTITION BY HASH (s);
        CREATE TABLE safe_parts (d date) PARTITION BY RANGE (d);
        CREATE MATERIALIZED VIEW risky_view AS SELECT initcap(s) FROM t;
        ALTER DATABASE postgres SET role = app; ALTER DATABASE template1 SET statement_timeout = 1;
    """)
    result = volume.upgrade()
    assert result.ok, result
    own_warnings = " ".join(warning for warning in result.warnings if not warning.startswith("pg_upgrade"))
    expected = {f"risky_{name}" for name in ("domain", "check", "words", "upper", "parts", "view")}
    assert set(re.findall(r"(?:risky|safe)_\w+", own_warnings)) == expected
    unicode, extensions = (warning for warning in result.warnings if warning.startswith("pg_upgrade"))
    assert "public.risky_view" in unicode
    version = parse_version(volume.image.run(["postgres", "--version"]))
    assert (f"PostgreSQL {version} " in own_warnings) == (version.minor < MINIMUM_MINORS[18])
    assert 'ALTER EXTENSION "citext" UPDATE' in extensions
    assert not (volume.path / NEW / "pg_upgrade_output.d").exists()
    advice = """
        SELECT current_user; SET ROLE NONE; ALTER TABLE t DROP CONSTRAINT risky_check;
        SELECT risky_upper = upper(s) FROM t; UPDATE t SET s = s RETURNING risky_upper = upper(s);
    """
    assert volume.sql(advice, version=18, directory=NEW) == ["app", "f", "t"]
