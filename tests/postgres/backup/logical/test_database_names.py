"""Tables in the database postgres, restores under another name, and refusals that name their cause."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from matriarch.backup.postgresql.dump import database as dump
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.drill_spec import DrillQuery
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.postgres.config.preload import CLOSED
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, in_loop, load_by_hand, make_backup, restore_backup
from tests.postgres.backup.commands import matriarch
from tests.postgres.drill.drillbed import run_checked_drill

OPERATOR_OBJECTS = (
    "CREATE ROLE app LOGIN",
    "CREATE ROLE matriarch_backup LOGIN BYPASSRLS IN ROLE pg_read_all_data",
    "CREATE ROLE matriarch_monitor LOGIN IN ROLE pg_monitor",
    "CREATE ROLE matriarch_insights LOGIN IN ROLE app",
    "CREATE SCHEMA matriarch",
    "CREATE TABLE matriarch.restores (id text PRIMARY KEY, finished timestamptz DEFAULT now(), result jsonb)",
    "CREATE SCHEMA matriarch_pooler",
    "CREATE FUNCTION matriarch_pooler.lookup() RETURNS int RETURN 1",
    "CREATE SCHEMA matriarch_monitor",
    "CREATE EXTENSION pg_stat_statements SCHEMA matriarch_monitor",
    "GRANT USAGE ON SCHEMA matriarch_monitor TO matriarch_monitor",
)
CUSTOMERS = "CREATE TABLE customer AS SELECT generate_series(1, 3) AS id"
COUNT = "SELECT count(*) FROM customer"
OPERATOR_SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspname ~ '^matriarch' ORDER BY 1"
OPERATOR_ROLES = """
    SELECT rolname, rolcanlogin, array(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = r.oid)
    FROM pg_roles r WHERE rolname IN ('matriarch_insights', 'matriarch_monitor') ORDER BY 1
"""


@pytest.fixture
def empty(target: Postgres) -> Iterator[Postgres]:
    yield target
    target.sql(
        "DROP TABLE IF EXISTS customer", "DROP SCHEMA IF EXISTS matriarch, matriarch_pooler, matriarch_monitor CASCADE"
    )
    (target.folder / "data" / CLOSED).unlink(missing_ok=True)


@pytest.fixture(scope="module")
def cluster_server(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    server = Postgres(short_folder / "names").create()
    try:
        server.sql(*OPERATOR_OBJECTS, "CREATE DATABASE app OWNER app")
        server.sql("CREATE TABLE item AS SELECT 1 AS id", database="app")
        yield server
    finally:
        server.stop()


@pytest.fixture
def cluster(cluster_server: Postgres) -> Iterator[Postgres]:
    """A server with the operator's roles and objects, and the database app."""
    yield cluster_server
    cluster_server.sql(
        "DROP TABLE IF EXISTS customer, matriarch.mine",
        "DROP VIEW IF EXISTS slow",
        "DROP DATABASE IF EXISTS postgres_restored",
        "DROP DATABASE IF EXISTS postgres_restored_2",
    )
    (cluster_server.folder / "data" / CLOSED).unlink(missing_ok=True)


def test_the_operators_objects_alone_are_not_backed_up(cluster: Postgres, store: LocalDirectory) -> None:
    assert [d.name for d in make_backup(store, cluster).details.databases] == ["app"]


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_only_users_tables_are_restored(cluster: Postgres, empty: Postgres, store: LocalDirectory, form: str) -> None:
    cluster.sql(CUSTOMERS)
    assert make_backup(store, cluster, task={"form": form}).body.tables == 2
    assert restore_backup(store, empty, amcheck=False).databases == ("app", "postgres_restored")
    assert empty.sql(COUNT, database="postgres_restored") == [(3,)]
    assert empty.sql(OPERATOR_SCHEMAS, database="postgres_restored") == []
    assert empty.sql(OPERATOR_ROLES) == [("matriarch_insights", False, []), ("matriarch_monitor", False, [])]


def test_users_objects_in_the_operators_schemas(cluster: Postgres, empty: Postgres, store: LocalDirectory) -> None:
    cluster.sql(
        "CREATE TABLE matriarch.mine AS SELECT 1", "CREATE VIEW slow AS TABLE matriarch_monitor.pg_stat_statements"
    )
    make_backup(store, cluster)
    restore_backup(store, empty, amcheck=False, renamed={"postgres": "shop"})
    found = "SELECT to_regclass('slow') IS NOT NULL, to_regclass('matriarch.restores'), count(*) FROM matriarch.mine"
    assert empty.sql(found, database="shop") == [(True, None, 1)]


def test_in_place_leaves_postgres_and_the_operators_roles(cluster: Postgres, store: LocalDirectory) -> None:
    cluster.sql(CUSTOMERS)
    before = cluster.sql(OPERATOR_SCHEMAS), cluster.sql(OPERATOR_ROLES)
    (cluster.folder / "data" / CLOSED).write_text("closed")
    for restored, rows in (("postgres_restored", 3), ("postgres_restored_2", 2)):  # The second backup has the first.
        make_backup(store, cluster)
        cluster.sql("DELETE FROM customer WHERE id = (SELECT max(id) FROM customer)")
        restore_backup(store, cluster, restore_id=restored, mode="in-place", gate_closed=True, amcheck=False)
        assert (cluster.sql(COUNT, database=restored), cluster.sql(COUNT)) == ([(rows,)], [(rows - 1,)])
    assert (cluster.sql(OPERATOR_SCHEMAS), cluster.sql(OPERATOR_ROLES)) == before


def test_drills_and_rehearsals_find_the_tables(cluster: Postgres, store: LocalDirectory, tmp_path: Path) -> None:
    cluster.sql(CUSTOMERS)
    opened = make_backup(store, cluster)
    query = DrillQuery(name="customers", sql=COUNT, database="postgres", expect="3")
    result = run_checked_drill(
        StoreSpec(local=LocalStore(path=store.address)), tmp_path / "drill", opened, queries=(query,)
    )
    assert result.ok, result.message

    async def count() -> int:
        async with restored_copy(store, (KEY,), "latest", CopyOptions(database="postgres")) as copy:
            server = Server.from_url(copy.url)
            async with server.session(server.database, name="test") as session:
                return await session.fetchval("SELECT count(*) FROM public.customer")

    assert in_loop(count()) == 3


def test_psql_alone_loads_the_tables_into_postgres(cluster: Postgres, empty: Postgres, store: LocalDirectory) -> None:
    cluster.sql(CUSTOMERS)
    opened = make_backup(store, cluster, key=None, task={"compression": False, "databases": ("postgres",)})
    load_by_hand(store, opened, empty)
    assert empty.sql(COUNT) == [(3,)]


def test_pg_cron_in_postgres_blocks_no_other_database(
    cluster: Postgres, empty: Postgres, store: LocalDirectory
) -> None:
    cluster.sql(CUSTOMERS, "CREATE EXTENSION citext")
    cluster.sql("UPDATE pg_extension SET extname = 'pg_cron' WHERE extname = 'citext'")
    try:
        make_backup(store, cluster)
    finally:
        cluster.sql("DROP EXTENSION pg_cron")
    tracker = ProgressTracker()
    assert restore_backup(store, empty, amcheck=False, tracker=tracker).databases == ("app",)
    assert "pg_cron" in tracker.warnings[0]


def test_a_server_with_tables_in_postgres_keeps_its_roles(
    cluster: Postgres, empty: Postgres, store: LocalDirectory
) -> None:
    make_backup(store, cluster)
    empty.sql(CUSTOMERS, "CREATE ROLE app CREATEDB")
    restore_backup(store, empty, amcheck=False)
    assert empty.sql("SELECT rolcreatedb FROM pg_roles WHERE rolname = 'app'") == [(True,)]


def test_the_url_names_the_restored_database(empty: Postgres, store: LocalDirectory) -> None:
    store_options = ("--store", store.address)
    empty.sql(CUSTOMERS)
    matriarch("backup", "--url", empty.url(), *store_options)
    matriarch("restore", "--to", empty.url("shop"), "--no-amcheck", *store_options)
    assert empty.sql(COUNT, database="shop") == [(3,)]
    empty.sql("DELETE FROM customer", database="shop")
    assert "has 0 rows" in matriarch("verify", "--url", empty.url("shop"), *store_options, code=1)


def test_the_database_in_the_url_is_never_ignored(cluster: Postgres, empty: Postgres, store: LocalDirectory) -> None:
    cluster.sql(CUSTOMERS)
    make_backup(store, cluster)
    empty.sql("CREATE DATABASE copy")
    restore = ("restore", "--store", store.address, "--to", empty.url("copy"), "--no-amcheck")
    assert "[BadSpec]" in matriarch(*restore, code=2)  # There are two databases.
    assert "[BadSpec]" in matriarch(*restore, "--in-place", "--yes", code=2)
    matriarch(*restore, "--database", "app")
    assert empty.databases() == ["copy", "postgres"]
    assert empty.sql("TABLE item", database="copy") == [(1,)]
    for name in ("copy", "app", "template1", "x" * 64):
        with pytest.raises(Refused) as error:
            restore_backup(store, empty, restore_id=name, renamed={"postgres": name})
        assert error.value.reason == ("TargetNotEmpty" if name == "copy" else "BadSpec")


def test_a_closed_database_fails_the_backup(empty: Postgres, store: LocalDirectory) -> None:
    empty.sql("CREATE DATABASE closed ALLOW_CONNECTIONS false")
    with pytest.raises(Refused) as error:
        make_backup(store, empty, servers=[empty.server()])
    assert error.value.reason == "DatabaseClosed"
    make_backup(store, empty, servers=[empty.server()], task={"databases": ("postgres",)})
    # A safety backup goes ahead, because the restore refuses to replace a closed database.
    assert "closed" in make_backup(store, empty, servers=[empty.server()], prefer="primary-only").body.warnings[0]


def test_unreadable_tables_in_postgres_fail_the_backup(empty: Postgres, store: LocalDirectory) -> None:
    empty.sql(CUSTOMERS, "CREATE ROLE reader LOGIN")
    with pytest.raises(Refused) as error:
        make_backup(store, empty, servers=[empty.server("reader")])
    assert error.value.reason == "PermissionDenied"


def test_an_empty_database_gets_a_warning(empty: Postgres, store: LocalDirectory) -> None:
    empty.sql("CREATE DATABASE fresh")
    (warning,) = make_backup(store, empty, servers=[empty.server()]).body.warnings
    assert "fresh" in warning


@pytest.mark.parametrize(
    "change",
    [
        None,
        "UPDATE pg_collation SET collcollate = 'xx_XX.UTF-8' WHERE collname = 'mine'",
        "UPDATE pg_extension SET extname = 'xx_XX' WHERE extname = 'citext'",
    ],
    ids=["database locale", "collation", "extension"],
)
def test_missing_locale_or_extension_is_not_reported_as_damage(
    empty: Postgres, store: LocalDirectory, change: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Source and target run on one system, so the source only pretends to have more installed."""
    read_properties = dump.read_properties

    async def with_another_locale(*arguments: Any, **options: Any) -> Any:
        return replace(await read_properties(*arguments, **options), collate="xx_XX.UTF-8")

    empty.sql("CREATE DATABASE words")
    if change is None:
        monkeypatch.setattr(dump, "read_properties", with_another_locale)
    else:
        empty.sql("CREATE COLLATION mine (locale = 'C.UTF-8')", "CREATE EXTENSION citext", change, database="words")
    make_backup(store, empty, servers=[empty.server()])
    empty.sql("DROP DATABASE words")
    with pytest.raises(Refused, match="xx_XX") as error:
        restore_backup(store, empty)
    assert (error.value.reason, empty.databases()) == ("RestoreFailed", ["postgres"])


def test_a_name_that_is_not_utf8_is_a_permanent_error(empty: Postgres, store: LocalDirectory) -> None:
    empty.sql("CREATE DATABASE legacy ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")
    empty.sql(r"DO $$ BEGIN EXECUTE format('CREATE TABLE t (%I int)', E'gr\366\337e'); END $$", database="legacy")
    with pytest.raises(Refused, match="legacy") as error:
        make_backup(store, empty, servers=[empty.server()])
    assert error.value.reason == "BadSpec"


def test_an_owner_restores_a_clusters_backup(cluster: Postgres, empty: Postgres, store: LocalDirectory) -> None:
    make_backup(store, cluster)
    empty.sql("CREATE ROLE owner LOGIN CREATEDB CREATEROLE", "CREATE DATABASE app OWNER owner")
    before = empty.state()
    matriarch("restore", "--store", store.address, "--to", empty.url("app", "owner"))
    assert empty.sql("SELECT tableowner FROM pg_tables WHERE schemaname = 'public'", database="app") == [("owner",)]
    assert empty.state() == before


def test_target_time_with_only_logical_backups_suggests_a_logical_restore(
    cluster: Postgres, store: LocalDirectory, tmp_path: Path
) -> None:
    make_backup(store, cluster)
    options = ("--to-directory", str(tmp_path / "data"), "--target-time", "2026-03-01 14:05:00+00")
    assert "--to URL" in matriarch("restore", "--store", store.address, *options, code=3)
