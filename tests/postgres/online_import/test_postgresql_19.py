"""Move a database to and from PostgreSQL 19. tests/sql/README.md explains how to run these tests."""

import asyncio
import os
import re
import signal
from functools import partial

import pytest

from matriarch.online_import.model import OBSTACLES
from tests.postgres.online_import.servers import CHANGES, VARIED, Load, findings_by_reason, refusal_reason, wait_until
from tests.postgres.pgbox import POSTGRES_VERSION
from tests.sql.command import matriarch

pytestmark = pytest.mark.skipif(int(POSTGRES_VERSION) < 19, reason="needs TEST_POSTGRES=19")


async def marker_is_in_transit(pair):
    query = "SELECT token FROM matriarch_import.marker"
    return await pair.source.column(query) != await pair.target.column(query)


@pytest.mark.parametrize("major", [17, 18, 19])
async def test_cutover_and_rollback_wait_for_a_lagging_subscriber(server, new_pair, major):
    pair = new_pair(server(major, "cluster_name = source"), server(19))
    await pair.source.execute(VARIED)
    importer = pair.importer()
    await importer.start()
    for live, follower, action in ((pair.source, pair.target, "cutover"), (pair.target, pair.source, "rollback")):
        await importer.verify()  # Afterwards, the apply worker is running.
        (worker,) = await follower.column("SELECT pid FROM pg_stat_subscription WHERE worker_type = 'apply'")
        os.kill(worker, signal.SIGSTOP)
        try:
            await live.execute(f"INSERT INTO ledger (token) VALUES (1); {CHANGES}")
            switch = asyncio.create_task(getattr(importer, action)())
            await wait_until(partial(marker_is_in_transit, pair))
            await asyncio.wait([switch], timeout=1.5)  # After half a second, the import looks for the cause.
        finally:
            os.kill(worker, signal.SIGCONT)
        await switch
    await importer.finish()
    assert await pair.source.column("SELECT count(*) FROM ledger") == [2]
    assert pair.source.dump("--data-only") == pair.target.dump("--data-only")


async def test_wal_level_replica_is_enough_in_both_directions(server, new_pair):
    pair = new_pair(*(server(19, f"wal_level = replica\ncluster_name = {name}") for name in ("source", "target")))
    async with Load(pair).running() as load:
        await pair.importer().start()
        await pair.importer().cutover()
        await load.progress()
        await pair.importer().rollback()
    await load.assert_complete(pair.source)


async def test_import_into_a_version_of_the_operator_is_refused(server, new_pair):
    pair = new_pair(server(19), server(18))
    assert "DatabaseCluster" in (await findings_by_reason(pair, "obstacle"))["VersionUnsupported"]
    assert await refusal_reason(pair.importer().start()) == OBSTACLES
    assert await pair.source.replication_objects() == []


@pytest.fixture
def legacy(server, new_pair):
    """The source has settings that 19 rejects, and a default whose spelling depends on one of them."""
    pair = new_pair(server(18, "cluster_name = legacy"), server(19, "cluster_name = legacy"))
    name = pair.source.name
    statements = [f"CREATE ROLE {name}", r"ALTER TABLE ledger ADD path text DEFAULT 'a\b'"]
    settings = ("standard_conforming_strings = off", "escape_string_warning = off", "work_mem = '7MB'")
    for subject in (f"DATABASE {name}", f"ROLE {name}"):
        statements += [f"ALTER {subject} SET {setting}" for setting in settings]
    pair.source.server.sql(*statements, database=name)
    return pair


def assert_only_removed_settings_are_lost(target, warnings):
    assert re.search("standard_conforming_strings|non-standard string", str(warnings))
    assert "escape_string_warning" in str(warnings)
    insert = "INSERT INTO ledger (token) VALUES (1) RETURNING path, current_setting('work_mem')"
    assert target.server.sql(insert, database=target.name) == [(r"a\b", "7MB")]


async def test_import_warns_about_removed_settings(legacy):
    status = await legacy.importer().start()
    await legacy.importer().cutover()
    assert_only_removed_settings_are_lost(legacy.target, status.warnings)


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_restore_warns_about_removed_settings(legacy, programs, monkeypatch, tmp_path, form):
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(programs(18)), prepend=os.pathsep)
        matriarch("backup", "--url", legacy.source.url("postgres"), "--store", tmp_path, "--format", form)
    result = matriarch("restore", "--store", tmp_path, "--to", legacy.target.url())
    assert_only_removed_settings_are_lost(legacy.target, result["warnings"])


def test_copy_warns_about_removed_settings(legacy):
    result = matriarch("copy", "--url", legacy.source.url(), "--to", legacy.target.url())
    assert_only_removed_settings_are_lost(legacy.target, result["warnings"])
