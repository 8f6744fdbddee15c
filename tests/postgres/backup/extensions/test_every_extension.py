"""Back up, restore and drill one database that has data for every extension in the image."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from matriarch.jobs.drill_spec import DrillQuery
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import ROLES, Postgres, make_backup, restore_backup
from tests.postgres.backup.extensions.samples import COMMON, SAMPLES
from tests.postgres.backup.physbed import physical_backup, physical_restore, start_restored_server
from tests.postgres.drill.drillbed import run_checked_drill

SETTINGS = {
    "shared_preload_libraries": "timescaledb,pg_cron,pglogical,pgaudit,pg_stat_statements,pg_qualstats",
    "wal_level": "logical",
}


def run_script(server: Postgres, *parts: str) -> None:
    command = ["psql", "-Xqb", "-v", "ON_ERROR_STOP=1", server.url("app")]
    result = subprocess.run(command, input=";\n".join(parts), text=True, capture_output=True, timeout=300, check=False)
    assert result.returncode == 0, result.stderr


def read_all(server: Postgres) -> dict[str, str]:
    (row,) = server.sql("SELECT " + ", ".join(f"({s.read})::text" for s in SAMPLES.values()), database="app")
    return dict(zip(SAMPLES, row, strict=True))


@pytest.fixture(scope="module")
def filled(new_server: Callable[..., Postgres]) -> Postgres:
    server = new_server(**SETTINGS)
    server.sql(*ROLES[:5], "CREATE DATABASE app OWNER app")
    run_script(server, *(f'CREATE EXTENSION IF NOT EXISTS "{name}" CASCADE' for name in SAMPLES))
    server.sql(
        "ALTER DATABASE app SET session_preload_libraries = age",
        "ALTER DATABASE app SET search_path = public, ag_catalog",
    )
    run_script(server, COMMON, *(sample.fill for sample in SAMPLES.values()))
    return server


def test_every_extension_in_the_image_has_data(filled: Postgres) -> None:
    assert {name for (name,) in filled.sql("SELECT name FROM pg_available_extensions")} == SAMPLES.keys()
    assert [name for name, value in read_all(filled).items() if value is None] == []


@pytest.mark.parametrize("form", ["plain", "plain with large tables", "directory"])
def test_logical_restore(
    filled: Postgres,
    new_server: Callable[..., Postgres],
    store: LocalDirectory,
    form: str,
    request: pytest.FixtureRequest,
) -> None:
    if form != "plain":
        request.getfixturevalue("all_tables_large")
    opened = make_backup(store, filled, task={"form": form.split(maxsplit=1)[0]})
    # pglogical does not register its configuration for dumps. Nothing else is left out.
    assert ["in the backup: pglogical." in warning for warning in opened.body.warnings] == [True], opened.body.warnings
    copy = new_server(**SETTINGS)
    restore_backup(store, copy)
    assert read_all(copy) == read_all(filled)
    run_script(copy, *(sample.write for sample in SAMPLES.values()))
    copy.stop()


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_the_pg_partman_of_earlier_images_runs_and_restores_into_the_current_one(
    new_server: Callable[..., Postgres], store: LocalDirectory, form: str
) -> None:
    old = new_server()
    copy = new_server()
    sample = SAMPLES["pg_partman"]
    if not old.sql("SELECT 1 FROM pg_available_extension_versions WHERE (name, version) = ('pg_partman', '5.2.4')"):
        pytest.skip("only the images for 17 had that version")
    old.sql(*ROLES[:5], "CREATE DATABASE app OWNER app")
    run_script(old, "CREATE EXTENSION pg_partman VERSION '5.2.4'", sample.fill)
    make_backup(store, old, task={"form": form})
    restore_backup(store, copy)
    assert copy.sql(sample.read, database="app") == old.sql(sample.read, database="app")
    for server in (old, copy):
        # This is the call of the current background worker.
        run_script(server, "CALL run_maintenance_proc(p_wait => 0, p_analyze => false, p_jobmon => true)", sample.write)
        server.stop()


def test_physical_restore(filled: Postgres, store: LocalDirectory) -> None:
    physical_backup(store, filled)
    folder = filled.folder.with_name("copy")
    physical_restore(store, folder / "data")
    copy = start_restored_server(folder)
    try:
        assert read_all(copy) == read_all(filled)
        run_script(copy, *(sample.write for sample in SAMPLES.values()))
    finally:
        copy.stop()


@pytest.mark.parametrize("method", ["logical", "physical"])
def test_drill(filled: Postgres, store: LocalDirectory, tmp_path: Path, method: str) -> None:
    opened = make_backup(store, filled) if method == "logical" else physical_backup(store, filled)
    queries = [
        DrillQuery(name=name, sql=SAMPLES[name].read, database="app", expect=value)
        for name, value in read_all(filled).items()
    ]
    workers = "SELECT count(*) FROM pg_stat_activity WHERE backend_type ~* 'cron|timescale|partman|pglogical'"
    assert filled.sql(workers) != [(0,)]
    queries.append(DrillQuery(name="no schedulers", sql=workers, database="app", expect="0"))
    result = run_checked_drill(
        StoreSpec(local=LocalStore(path=store.address)), tmp_path / "drill", opened, queries=tuple(queries)
    )
    assert result.drill is not None, result.message
    assert result.drill.queries == len(queries)
