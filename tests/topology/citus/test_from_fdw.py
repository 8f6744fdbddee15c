"""The way from fdw to Citus in docs/advanced/fdw.md, with the two samples. `tests/e2e/conversion` runs the Restore."""

from __future__ import annotations

from dataclasses import replace

import asyncpg
import pytest
import yaml

from dev.codepal import schema as codepal
from dev.host import PROJECT
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.database import open_database
from matriarch.migrations.deploy import deploy
from matriarch.migrations.source import read_migrations
from matriarch.topology.citus import migration as citus_migration
from matriarch.topology.citus.conversion import distribute_existing, find_obstacles
from matriarch.topology.fdw import migration as fdw_migration
from tests.topology.exports import export
from tests.topology.ordinary import execute

pytestmark = pytest.mark.timeout(600)

ADD_USER = """INSERT INTO "User" (id, email, "updatedAt") VALUES ('ada', 'ada@example.com', now())"""
ADD_PROJECTS = """
    INSERT INTO "Project" (id, name, "ownerId", "updatedAt")
    SELECT n::text, 'é', 'ada', now() FROM generate_series({}, {}) n
"""
PROJECTS = 'SELECT array_agg(p ORDER BY id)::text FROM (SELECT * FROM "Project" OFFSET 0) p'


def read_table(entry):
    fields = dict(entry)
    unenforced_keys = tuple(fields.pop("unenforcedKeys", ()))
    return Table(**fields, unenforced_keys=unenforced_keys)


async def start_sample(servers, name, **options):
    cluster, _ = yaml.safe_load_all((PROJECT / "manifests/samples" / name).read_text())
    sharded = cluster["spec"]["replication"]["sharded"]
    tables = tuple(map(read_table, sharded["tables"]))
    unlisted = sharded.get("unlistedTables", "reference")
    await servers.start(
        sharded["engine"], "co", "s1", "s2", tables=tables, buckets=4, unlisted_tables=unlisted, **options
    )


async def deploy_codepal(opening):
    async with opening as database:
        return await deploy(database, read_migrations(codepal.MIGRATIONS))


async def test_codepal_keeps_its_rows_and_history_and_can_then_write_across_shards(servers, restored):
    old = servers
    await start_sample(old, "sharded-fdw.yaml")
    await old.settle()
    await deploy_codepal(fdw_migration.open_database(old.members, old.url("co")))
    await old.run(ADD_USER)
    for number in range(20):
        await old.run(ADD_PROJECTS.format(number, number))
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        await old.run(ADD_PROJECTS.format(20, 39))

    # Until its first reconcile, the new coordinator is an ordinary database, as it is after the Restore has filled it.
    new = restored
    await start_sample(new, "sharded.yaml", converting=True)
    url = new.url("co")
    await deploy_codepal(open_database(url))
    await export([old.url("co")], url, replace=False)
    async with new.connect("co", as_owner=True) as session:
        assert await find_obstacles(session, new.topology) == []
    await new.settle()
    await distribute_existing(new.members, print)
    new.topology = replace(new.topology, converting=False)
    await new.settle()

    assert (await new.kinds())["Project"] == "sharded"
    assert await execute(url, PROJECTS) == await execute(old.url("co"), PROJECTS)
    assert not (await deploy_codepal(citus_migration.open_database(new.members, url))).applied
    await new.run(ADD_PROJECTS.format(20, 39))
    assert await execute(url, 'SELECT count(*) FROM "Project"') == 40
    with pytest.raises(asyncpg.ForeignKeyViolationError):  # fdw did not enforce this key.
        await new.run('DELETE FROM "User"')


async def test_the_sample_deploys_on_a_new_cluster(servers):
    await start_sample(servers, "sharded.yaml")
    await servers.settle()
    await deploy_codepal(citus_migration.open_database(servers.members, servers.url("co")))
    await servers.settle()
    copied = [table for table, kind in (await servers.kinds()).items() if kind == "reference"]
    assert copied == ["User"]
