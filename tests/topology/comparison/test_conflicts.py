"""Every conflict that two writers can have: what the comparison reports, and what a repair makes of it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import pytest_asyncio

from dev.containers.rootfs import Rootfs
from matriarch.jobs.comparison_spec import Comparison
from matriarch.jobs.result import Result
from matriarch.jobs.topology_spec import Table
from matriarch.sql.replication import drop_slot
from matriarch.topology.pglogical import links
from matriarch.topology.pglogical.compare import repair, rows
from matriarch.topology.pglogical.compare.job_handlers import compare_or_repair
from tests.topology.pglogical import helpers
from tests.topology.servers import Killed, Servers

pytestmark = pytest.mark.asyncio(loop_scope="module")

SCHEMA = """
    CREATE EXTENSION citext;
    CREATE TABLE "User" (id text PRIMARY KEY, email text NOT NULL UNIQUE, logins int NOT NULL DEFAULT 0);
    CREATE TABLE file (id serial PRIMARY KEY, owner text REFERENCES "User" ON DELETE CASCADE, name text, content text);
    CREATE TABLE token (identifier text NOT NULL, token text NOT NULL, UNIQUE (identifier, token));
    CREATE TABLE odd (
        "it's" citext, at timestamptz, number int GENERATED ALWAYS AS IDENTITY, data json, PRIMARY KEY ("it's", at));
    CREATE TABLE tag (name citext PRIMARY KEY);
    CREATE TABLE tagged (id int PRIMARY KEY, tag citext REFERENCES tag)
"""
TABLES = ('"User"', "file", "token", "odd", "tagged", "tag")
ROWS = """
    DELETE FROM file; DELETE FROM "User"; DELETE FROM token; DELETE FROM odd;
    INSERT INTO "User" VALUES ('ada', 'ada@example.com'), ('bob', 'bob@example.com');
    INSERT INTO file VALUES (-1, 'ada', 'old', (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) n));
    INSERT INTO tag VALUES ('Blue') ON CONFLICT DO NOTHING; INSERT INTO tagged VALUES (1, 'BLUE') ON CONFLICT DO NOTHING
"""
DELETE_BOB = """DELETE FROM "User" WHERE id = 'bob'"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster(pg_rootfs: Rootfs, pg_template: Path) -> AsyncIterator[Servers]:
    servers = Servers(pg_rootfs.path, pg_template)
    try:
        await helpers.start(servers, SCHEMA, tables=(Table(name="User", random_keys=True),))
        yield servers
    finally:
        await servers.close()


@pytest_asyncio.fixture(loop_scope="module")
async def writers(cluster: Servers) -> Servers:
    await run(cluster, "w1", ROWS)
    await helpers.converge(cluster)
    return cluster


async def run(servers: Servers, name: str, script: str, *, unreplicated: bool = False) -> None:
    session = await (servers.primaries[name].connect() if unreplicated else servers.client(name))
    try:
        if unreplicated:
            await session.execute("SELECT pg_replication_origin_session_setup('matriarch_local')")
        await session.execute(script)
        if unreplicated:
            await session.execute("SELECT pg_replication_origin_session_reset()")
    finally:
        await session.close()


async def conflict(servers: Servers, first: str, second: str) -> None:
    """Run `first` on w1 and then `second` on w2, while neither receives the other's changes."""
    for source, target in (("w1", "w2"), ("w2", "w1")):
        async with servers.connect(target) as session:
            await links.disable(session, links.link_name(source, target))
    await run(servers, "w1", first)
    await run(servers, "w2", second)
    for source, target in (("w1", "w2"), ("w2", "w1")):
        await servers.sql(target, "SELECT pglogical.alter_subscription_enable($1)", links.link_name(source, target))


async def compared(servers: Servers, repair_from: str | None = None) -> Comparison:
    result = await compare_or_repair(servers.members, repair_from)
    assert result.ok, result
    assert Result.from_json(result.to_json()) == result
    assert result.comparison is not None
    return result.comparison


def findings(comparison: Comparison) -> set[tuple[object, ...]]:
    return {(finding.table, finding.type, finding.writer, finding.rows) for finding in comparison.findings}


async def hashes(servers: Servers, name: str) -> list[object]:
    query = " UNION ALL ".join(f"SELECT count(*), sum(hashtextextended(t::text, 0)) FROM {t} t" for t in TABLES)
    return [tuple(row) for row in await servers.sql(name, query)]


async def assert_repaired(servers: Servers, source: str) -> Comparison:
    kept = await hashes(servers, source)
    comparison = await compared(servers, source)
    assert comparison.divergent_rows == 0
    assert await hashes(servers, "w1") == await hashes(servers, "w2") == kept
    return comparison


@dataclass(frozen=True)
class Case:
    first: str
    second: str
    query: str = ""
    value: object = None  # of the query, on both writers
    findings: frozenset[tuple[object, ...]] = frozenset()


LOG_IN = """UPDATE "User" SET logins = logins + 1 WHERE id = 'bob'"""
CASES = {
    "insert-insert": Case(
        "INSERT INTO file VALUES (-2, NULL, 'older')",
        "INSERT INTO file VALUES (-2, NULL, 'newer')",
        "SELECT name FROM file WHERE id = -2",
        "newer",
    ),
    "update-update": Case(LOG_IN, LOG_IN, 'SELECT sum(logins) FROM "User"', 1),
    "delete-newer-update": Case(DELETE_BOB, LOG_IN, 'SELECT count(*) FROM "User"', 1),
    "delete-reinsert": Case(
        DELETE_BOB,
        f"""{DELETE_BOB}; INSERT INTO "User" VALUES ('bob', 'new@example.com')""",
        findings=frozenset({("User", "Missing", "w2", 1)}),
    ),
    "large-value-rename": Case(
        "UPDATE file SET content = reverse(content)",
        "UPDATE file SET name = 'new'",
        "SELECT name || left(content, 4) FROM file",
        "newc4ca",
    ),
    "same-email": Case(
        """INSERT INTO "User" VALUES ('one', 'same@example.com'); INSERT INTO file VALUES (-2, 'one')""",
        """INSERT INTO "User" VALUES ('two', 'same@example.com'); INSERT INTO file VALUES (-3, 'two')""",
        """SELECT id FROM "User" WHERE email = 'same@example.com'""",
        "two",
        frozenset({("file", "Orphaned", "w1", 1), ("file", "Orphaned", "w2", 1)}),
    ),
    "parent-deleted-child-inserted": Case(
        DELETE_BOB,
        "INSERT INTO file VALUES (-2, 'bob'), (-3, 'bob')",
        findings=frozenset({("file", "Orphaned", "w1", 2), ("file", "Orphaned", "w2", 2)}),
    ),
    "serial": Case(
        "INSERT INTO file (name) VALUES ('a')", "INSERT INTO file (name) VALUES ('b')", "SELECT count(*) FROM file", 3
    ),
    "no-primary-key": Case(
        "INSERT INTO token VALUES ('a', '1'), ('a', '2'); DELETE FROM token WHERE token = '1'",
        "INSERT INTO token VALUES ('b', '1')",
        "SELECT count(*) FROM token",
        2,
    ),
}


@pytest.mark.parametrize("name", CASES)
async def test_conflict(writers: Servers, name: str) -> None:
    case = CASES[name]
    await conflict(writers, case.first, case.second)
    assert findings(await compared(writers)) == case.findings
    if case.query:
        assert await writers.value("w1", case.query) == await writers.value("w2", case.query) == case.value
    if case.findings:
        orphans = {finding for finding in case.findings if finding[1] == "Orphaned"}
        assert findings(await assert_repaired(writers, "w1")) == orphans
    assert await hashes(writers, "w1") == await hashes(writers, "w2")


async def test_an_email_that_is_updated_and_inserted_stops_a_link(
    writers: Servers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await conflict(
        writers,
        """UPDATE "User" SET email = 'same@example.com' WHERE id = 'bob'""",
        """INSERT INTO "User" VALUES ('new', 'same@example.com')""",
    )
    with monkeypatch.context() as patch:
        patch.setattr(rows, "LINK_TIMEOUT", 2.0)
        for source in (None, "w1"):
            result = await compare_or_repair(writers.members, source)
            assert (result.ok, result.reason, result.retryable) == (False, "LinkBehind", False)
    await run(writers, "w2", """UPDATE "User" SET email = 'other@example.com' WHERE id = 'new'""")
    await writers.settle()
    assert findings(await compared(writers)) == {("User", "Missing", "w1", 1)}
    await assert_repaired(writers, "w2")


async def test_a_killed_repair_changes_nothing_and_can_run_again(
    writers: Servers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rows, "CHUNK_ROWS", 7)
    monkeypatch.setattr(rows, "BATCH_ROWS", 3)
    odd = """INSERT INTO odd ("it's", at, data) SELECT {} || n % 5, to_timestamp(n / 3.0), '{{"a": 1}}'
             FROM generate_series(1, {}) n"""
    await run(writers, "w1", odd.format(r"E'A\\\'\n'", 20))
    await helpers.converge(writers)
    await run(writers, "w1", odd.format("'b'", 9), unreplicated=True)
    swap = """
        UPDATE "User" SET email = id;
        UPDATE "User" SET email = CASE id WHEN 'ada' THEN 'bob' ELSE 'ada' END || '@example.com';
        UPDATE odd SET data = '{}' WHERE at < to_timestamp(1)
    """
    await run(writers, "w2", f"{swap}; {odd.format('$$_$$', 30)}", unreplicated=True)
    expected = {
        ("User", "Different", None, 2),
        ("odd", "Different", None, 2),
        ("odd", "Missing", "w1", 30),
        ("odd", "Missing", "w2", 9),
    }
    comparison = await compared(writers)
    assert (findings(comparison), comparison.divergent_rows) == (expected, 43)
    assert (await compare_or_repair(writers.members, "w3")).reason == "UnknownWriter"

    before = await hashes(writers, "w2")
    repair_table = repair._repair_table

    async def killed_after_a_change(*arguments: object) -> int:
        if await repair_table(*arguments):
            raise Killed
        return 0

    with monkeypatch.context() as patch:
        patch.setattr(repair, "_repair_table", killed_after_a_change)
        with pytest.raises(Killed):
            await compare_or_repair(writers.members, "w1")
    assert await hashes(writers, "w2") == before
    assert findings(await assert_repaired(writers, "w1")) == set()


async def test_changes_in_flight_are_not_reported(writers: Servers) -> None:
    async def churn(name: str, script: str) -> None:
        session = await writers.client(name)
        try:
            for number in range(10**6):
                await session.execute(script.format(n=number))
        finally:
            session.terminate()

    await run(writers, "w1", "INSERT INTO token VALUES ('lost', 'lost')", unreplicated=True)
    scripts = (
        ("w1", LOG_IN),
        ("w2", LOG_IN),
        ("w1", "INSERT INTO token VALUES ('queue', '{n}')"),
        ("w2", "DELETE FROM token WHERE identifier = 'queue'"),
    )
    tasks = [asyncio.create_task(churn(name, f"SELECT pg_sleep(0.02); {script}")) for name, script in scripts]
    try:
        for _ in range(3):
            assert findings(await compared(writers)) == {("token", "Missing", "w2", 1)}
        assert findings(await compared(writers, "w1")) == set()
        assert not any(task.done() for task in tasks)
    finally:
        for task in tasks:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
    await helpers.converge(writers)


async def test_different_definitions_are_reported_and_not_repaired(writers: Servers) -> None:
    await run(writers, "w2", "ALTER TABLE token ADD extra int", unreplicated=True)
    assert findings(await compared(writers)) == {("token", "Definition", None, 0)}
    assert (await compare_or_repair(writers.members, "w1")).reason == "DefinitionsDiffer"
    await run(writers, "w2", "ALTER TABLE token DROP extra", unreplicated=True)
    assert findings(await compared(writers)) == set()


async def test_a_repair_links_writers_that_have_lost_their_slots(writers: Servers) -> None:
    for source, target in (("w1", "w2"), ("w2", "w1")):
        async with writers.connect(source) as sender, writers.connect(target) as receiver:
            await links.disable(receiver, links.link_name(source, target))
            await drop_slot(sender, links.link_name(source, target))
    await run(writers, "w1", LOG_IN)
    assert findings(await compared(writers)) == {("User", "Different", None, 1)}
    await assert_repaired(writers, "w1")
    await writers.settle()
    await run(writers, "w2", LOG_IN)
    assert await helpers.rows(writers, 'SELECT sum(logins) FROM "User"') == [(2,)]
