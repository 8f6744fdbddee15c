"""The way back to an ordinary database, and logical backups of a coordinator."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys

import asyncpg
import pytest

from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Table
from matriarch.topology.export import run
from tests.topology.exports import export
from tests.topology.fdw import cluster as fdw
from tests.topology.ordinary import back_up, deploy_to_members, execute, ordinary_database

SCHEMA = """
CREATE SCHEMA "Other one";
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE SEQUENCE invoice START 1000;
CREATE TABLE "Other one"."Tag" (id serial PRIMARY KEY, name text);
CREATE TABLE team (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mood mood, data json, made timestamptz);
CREATE TABLE post (
    id bigserial, team int REFERENCES team, tag int REFERENCES "Other one"."Tag", body text, PRIMARY KEY (team, id)
);
INSERT INTO "Other one"."Tag" VALUES (0, 'seed');
"""
TABLES = (Table(name="team", key="id"), Table(name="post", key="team", unenforced=True))
CONTENT = "SELECT array_agg(p::text || t::text ORDER BY p.id) FROM post p JOIN team t ON t.id = p.team"


async def write(url, teams=10):
    for _ in range(teams):
        team = await execute(url, """INSERT INTO team VALUES (DEFAULT, 'good', '{"a":  1}', now()) RETURNING id""")
        await execute(url, f"INSERT INTO post VALUES (DEFAULT, {team}, 0, E'é\\t\\n\\\\.' || nextval('invoice'))")


async def refusal(work):
    with pytest.raises(Refused) as caught:
        await work
    return caught.value.reason


async def test_a_sharded_cluster_refuses_a_dump_and_exports_all_rows(servers, tmp_path, monkeypatch):
    await servers.start("fdw", "co", "s1", "s2", tables=TABLES, buckets=4)
    await servers.settle()
    await fdw.migrate(servers, SCHEMA)
    source = servers.url("co")
    target = await ordinary_database(servers, SCHEMA)
    superuser = servers.url("co", "postgres", servers.superuser_password)
    await write(source)
    for url in (source, superuser):
        assert await refusal(back_up(servers, url, tmp_path, monkeypatch)) == "ForeignPartitions"

    assert await refusal(export([source], target, replace=False)) == "TargetNotEmpty"
    assert await refusal(export([target], source)) == "ExportRefused"
    assert await refusal(export([target], target)) == "ExportRefused"
    assert await refusal(export([servers.url("s1")], target)) == "ExportRefused"
    await execute(target, "ALTER TABLE team ALTER made TYPE timestamptz(0)")
    assert await refusal(export([source], target)) == "ExportRefused"
    await execute(target, "ALTER TABLE team ALTER made TYPE timestamptz")

    await execute(source, "INSERT INTO post VALUES (DEFAULT, 1, 77, 'orphan')")
    assert await refusal(export([source], target)) == "RowRejected"
    await execute(source, "DELETE FROM post WHERE tag = 77")

    async def write_meanwhile(*_):
        await write(source, 1)

    with monkeypatch.context() as patch:
        patch.setattr(run, "_set_sequences", write_meanwhile)
        assert await refusal(export([source], target)) == "SourceChanged"
    assert await execute(target, "SELECT count(*) FROM post") == 0

    await execute(superuser, 'ALTER TABLE "Other one"."Tag" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY')
    assert await refusal(export([source], target)) == "PermissionDenied"
    arguments = ["topology", "export", "--url", superuser, "--to", target, "--replace", "-o", "json"]
    printed = await asyncio.to_thread(
        subprocess.check_output, [sys.executable, "-m", "matriarch.cli.main", *arguments], timeout=120
    )
    assert json.loads(printed)["rows"]["public.post"] == 11
    assert await execute(target, CONTENT) == await execute(source, CONTENT)
    assert await execute(target, "SELECT nextval('invoice')") == 1011
    await write(target)


async def test_writers_must_all_be_named_and_equal(servers):
    await servers.start("pglogical", "w1", "w2")
    await servers.settle()
    await deploy_to_members(servers, SCHEMA)
    writers = [servers.url("w1"), servers.url("w2")]
    target = await ordinary_database(servers, SCHEMA)
    await write(writers[0], 2)
    await write(writers[1], 10)
    async with asyncio.timeout(30):
        while await execute(writers[0], CONTENT) != await execute(writers[1], CONTENT):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    highest = await execute(writers[1], "SELECT nextval('invoice')")

    assert await refusal(export(writers[:1] * 2, target)) == "ExportRefused"
    assert (await export(writers, target)).rows["public.post"] == 12
    assert await execute(target, CONTENT) == await execute(writers[0], CONTENT)
    assert await execute(target, "SELECT nextval('invoice')") > highest
    await write(target)

    await servers.sql("w1", "SELECT pglogical.alter_subscription_disable(sub_name, true) FROM pglogical.subscription")
    await write(writers[1], 1)
    assert await refusal(export(writers, target)) == "SourceChanged"
    assert await execute(target, "SELECT count(*) FROM post") == 22


async def test_no_materialized_view_keeps_the_result_of_the_empty_tables(servers):
    schema = """
        CREATE TABLE t (id int PRIMARY KEY);
        CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM public.t';
        CREATE MATERIALIZED VIEW counted AS SELECT total() AS n;
        CREATE MATERIALIZED VIEW a_double AS SELECT 2 * n AS n FROM counted;
        CREATE MATERIALIZED VIEW failing AS SELECT 1 / (id - 1) AS n FROM t;
    """
    source = await ordinary_database(servers, f"{schema} INSERT INTO t VALUES (1), (2), (3);")
    target = await ordinary_database(servers, schema)

    (warning,) = (await export([source], target)).warnings

    assert await execute(target, "TABLE a_double") == 6
    assert ("failing" in warning, "counted" in warning) == (True, False)
    with pytest.raises(asyncpg.ObjectNotInPrerequisiteStateError):
        await execute(target, "TABLE failing")
