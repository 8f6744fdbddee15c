"""A difference between the source's machine and the drill's never marks a backup as bad, but damage does.

The source writes its data in byte order, as musl does. Its catalog then gets the name of a locale that sorts otherwise.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.jobs.drill_spec import DrillQuery
from matriarch.jobs.result import Result
from matriarch.repository import failed_checks
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import Postgres, make_backup
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import run_checked_drill

pytestmark = pytest.mark.timeout(400)

_CUSTOMERS = """
    CREATE TABLE customer AS
    SELECT id, CASE id % 2 WHEN 0 THEN 'a' ELSE 'Z' END || id AS name FROM generate_series(1, 2000) id
"""


@pytest.fixture
def server(place: Path) -> Iterator[Postgres]:
    server = Postgres(place / "p").create()
    try:
        server.sql("CREATE DATABASE shop")
        server.sql(_CUSTOMERS, "CREATE UNIQUE INDEX by_name ON customer (name)", database="shop")
        yield server
    finally:
        server.stop()


def rename_locale(server: Postgres, version: str = "NULL", locale: str = "en_US.utf8") -> None:
    server.sql(
        f"UPDATE pg_database SET datcollate = '{locale}' WHERE datname = 'shop'",
        f"UPDATE pg_database SET datcollversion = {version} WHERE datname = 'shop'",
    )


def verdict(store: StoreSpec, backup: OpenedManifest, result: Result) -> Depth | None:
    """Return the depth of the store's record. The controller must agree with it."""
    failure = failed_checks.read_failure(open_store(store), backup.manifest)
    assert replace(result, message="Reworded.").shows_bad_backup() == (failure is not None), result.message
    return failure and failure.depth


@pytest.mark.parametrize(("version", "amcheck"), [("NULL", "structure"), ("'2.17'", "heapallindexed")])
def test_a_sound_backup_passes_with_another_sort_order(store, server, tmp_path, version, amcheck):
    server.sql(
        "CREATE EXTENSION citext",
        "CREATE TYPE pair AS (id int, name text)",
        "CREATE TABLE other AS SELECT id, name, to_jsonb(name) document, ARRAY[name] names, (0, name)::pair "
        "AS pair, translate(name, 'aZ', 'éz')::citext mail FROM customer",
        *(
            f"CREATE INDEX ON other ({key})"
            for key in ("document", "names", "pair", "mail", "id, name", "(name || 'x')")
        ),
        "CREATE INDEX ON other (id) WHERE name < 'a'",
        database="shop",
    )
    rename_locale(server, version)
    backup = physical_backup(open_store(store), server)
    found = (
        "SELECT count(*) FROM generate_series(2, 2000, 2) n WHERE (SELECT id FROM customer WHERE name = 'a' || n) = n"
    )
    queries = (DrillQuery(name="lookups", database="shop", sql=found, expect="1000"),)

    result = run_checked_drill(store, tmp_path / "drill", backup, amcheck=amcheck, queries=queries)

    assert result.ok, result.message
    assert verdict(store, backup, result) is None
    assert ["by_name" in warning for warning in result.warnings] == [True]


@pytest.mark.parametrize("relation", ["customer", "by_name"])
def test_damage_is_found_despite_another_sort_order(store, server, tmp_path, relation):
    """Checksums detect neither kind of damage."""
    if relation == "customer":  # Its rows now have more columns than the table.
        server.sql(
            "ALTER TABLE customer ADD more int",
            "UPDATE customer SET more = 1 WHERE id = 1",
            "DELETE FROM pg_attribute WHERE attrelid = 'customer'::regclass AND attname = 'more'",
            "UPDATE pg_class SET relnatts = 2 WHERE relname = 'customer'",
            database="shop",
        )
    else:
        ((file,),) = server.sql("SELECT pg_relation_filepath('by_name')", database="shop")
        server.stop()
        os.truncate(server.folder / "data" / file, 2 * 8192)
        server.start()
    rename_locale(server)
    backup = physical_backup(open_store(store), server)

    result = run_checked_drill(store, tmp_path / "drill", backup)

    assert result.reason == Reason.VERIFICATION_FAILED
    assert verdict(store, backup, result) is Depth.DRILL


def test_an_index_that_is_out_of_order_on_the_source_fails_the_drill_but_the_backup_stays(store, server, tmp_path):
    rename_locale(server, "pg_database_collation_actual_version(oid)")
    backup = physical_backup(open_store(store), server)
    result = run_checked_drill(store, tmp_path / "drill", backup)
    assert result.reason == Reason.VERIFICATION_FAILED
    assert verdict(store, backup, result) is None


@pytest.mark.parametrize("lacking", ["locale", "library"])
def test_what_the_machine_lacks_marks_no_backup(store, server, tmp_path, lacking):
    if lacking == "locale":
        rename_locale(server, locale="xx_XX.utf8")
    else:
        server.sql(
            "CREATE EXTENSION citext",
            "CREATE INDEX ON customer ((name::citext))",
            "UPDATE pg_proc SET probin = '$libdir/absent' WHERE probin = '$libdir/citext'",
            database="shop",
        )
    backup = physical_backup(open_store(store), server)
    result = run_checked_drill(store, tmp_path / "drill", backup)
    assert not result.ok
    assert ("locale" if lacking == "locale" else "absent") in result.message
    assert verdict(store, backup, result) is None


def test_a_library_that_only_the_sessions_of_the_source_load_is_not_needed(store, server, tmp_path):
    server.sql("ALTER DATABASE shop SET session_preload_libraries = absent")
    result = run_checked_drill(store, tmp_path / "drill", physical_backup(open_store(store), server))
    assert result.ok, result.message


def test_a_dump_whose_constraint_depends_on_the_sort_order_stays_good(store, server, tmp_path):
    server.sql("CREATE TABLE word AS SELECT 'Z' AS name", "ALTER TABLE word ADD CHECK (name < 'a')", database="shop")
    rename_locale(server)
    backup = make_backup(open_store(store), server, servers=[server.server()])
    result = run_checked_drill(store, tmp_path / "drill", backup)
    assert result.reason == Reason.RESTORE_FAILED
    assert verdict(store, backup, result) is None
