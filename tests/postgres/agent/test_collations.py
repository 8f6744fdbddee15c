"""Data that was written with another version of ICU gives no wrong results.

An image has only one ICU. The tests therefore sort their indexes as Swedish, and then change the collations to German
and their recorded versions to another one. As after a real change, index scans then miss rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.agent import collations as agent_collations
from matriarch.agent.events import EventReporter
from matriarch.agent.status import instance_status
from matriarch.jobs.drill_spec import DrillQuery
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.sql.reindex import collations
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.conftest import short_folder, tools
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import run_checked_drill
from tests.postgres.pgbox import Box, Member, eventually
from tests.postgres.pgsites import Site, two_sites
from tests.postgres.replica_cluster.credentials import mount_source_secret

__all__ = ["short_folder", "tools"]
pytestmark = pytest.mark.timeout(240)

WORDS = "SELECT letter || n AS word FROM unnest('{a,ä,o,ö,z}'::text[]) letter, generate_series(1, 500) n"
SWEDISH_COLUMN = (
    "CREATE COLLATION words (provider = icu, locale = 'sv')",
    "CREATE TABLE words (id serial PRIMARY KEY, word text COLLATE words UNIQUE)",
    f"INSERT INTO words (word) {WORDS}",
)
FOUND = f"SELECT count(*) FROM ({WORDS}) w WHERE (SELECT true FROM words WHERE word = w.word LIMIT 1)"
OTHER_VERSION = "UPDATE pg_collation SET collversion = '1.1' WHERE collprovider = 'i'"
TO_GERMAN = "UPDATE pg_collation SET colllocale = 'de' WHERE collname = 'words'"
FILE = "SELECT pg_relation_filenode('{}')"


async def run(member: Member, *statements: str, database: str = "app") -> None:
    for statement in statements:
        await member.sql(statement, database=database)


async def found_by_index(member: Member, database: str = "app") -> object:
    return await member.value(FOUND, database=database, enable_seqscan="off")


async def change_icu(member: Member) -> None:
    await run(member, TO_GERMAN, OTHER_VERSION)
    await run(member, OTHER_VERSION, database="postgres")


@pytest.fixture
def events(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    recorded: dict[str, str] = {}

    async def record(_: EventReporter, reason: str, message: str) -> None:
        recorded[reason] = message

    monkeypatch.setattr(EventReporter, "info", record)
    monkeypatch.setattr(EventReporter, "warn", record)
    return recorded


@pytest.fixture
async def sites(box: Box, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Site, Site]]:
    """A running primary, and a replica cluster that has not been started."""
    monkeypatch.setattr(agent_collations, "CHECK_INTERVAL", 0)
    monkeypatch.setattr(agent_collations, "RETRY_AFTER", agent_collations.SECOND)
    async with two_sites(box, monkeypatch) as (home, away):
        await home.start()
        await home.wait_primary()
        yield home, away
        for site in home.cluster.values():
            await site.crash()


async def restart(site: Site) -> None:
    await site.member.sql("CHECKPOINT")
    await site.crash()
    await site.start()


async def test_a_primary_rebuilds_the_affected_indexes_before_it_admits_clients(
    sites: tuple[Site, Site], events: dict[str, str]
) -> None:
    home, _ = sites
    member = home.member
    await run(member, *SWEDISH_COLUMN, "CREATE TABLE parts (word text COLLATE words) PARTITION BY RANGE (word)")
    await run(member, "CREATE DATABASE closed TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'")
    await run(member, f"CREATE TABLE words AS {WORDS}", "CREATE INDEX ON words (word)", database="closed")
    await run(member, "CREATE TABLE users (name text)", "CREATE INDEX kept ON users (lower(name))", database="postgres")
    await run(member, "ALTER DATABASE template0 ALLOW_CONNECTIONS true")
    await run(member, OTHER_VERSION, database="template0")
    await run(member, "UPDATE pg_database SET datlocale = 'de', datcollversion = '1.1' WHERE datname = 'closed'")
    await change_icu(member)
    assert await found_by_index(member) < 2500 > await found_by_index(member, "closed")
    await run(member, "UPDATE pg_database SET datallowconn = false WHERE datname IN ('closed', 'template0')")

    async def kept_files() -> tuple[object, object]:
        return await member.value(FILE.format("words_pkey")), await member.value(
            FILE.format("kept"), database="postgres"
        )

    before = await kept_files()
    await restart(home)
    await home.wait_primary()
    assert await found_by_index(member) == 2500
    assert await kept_files() == before
    closed = await member.sql("SELECT datname FROM pg_database WHERE NOT datallowconn ORDER BY 1")
    assert [row[0] for row in closed] == ["closed", "template0"]
    assert await member.value("SELECT count(*) FROM pg_db_role_setting WHERE setdatabase <> 0") == 0
    await run(member, "ALTER DATABASE closed ALLOW_CONNECTIONS true", "CREATE DATABASE later TEMPLATE template0")
    assert await found_by_index(member, "closed") == 2500
    for database in ("app", "later"):
        outdated = "SELECT count(*) FROM pg_collation WHERE collversion = '1.1'"
        assert await member.value(outdated, database=database) == 0
    assert "public.parts in app" in events["CollationChanged"]
    assert (await instance_status(home.instance))["warnings"] == []


async def test_keys_that_now_collide_keep_clients_out_until_they_are_changed(
    sites: tuple[Site, Site], events: dict[str, str]
) -> None:
    home, _ = sites
    await run(
        home.member,
        "CREATE COLLATION words (provider = icu, locale = 'sv-u-ks-level1', deterministic = false)",
        "CREATE TABLE users (name text COLLATE words UNIQUE)",
        "INSERT INTO users VALUES ('secret a'), ('secret ä')",
        "UPDATE pg_collation SET colllocale = 'de-u-ks-level1' WHERE collname = 'words'",
    )
    await run(home.member, OTHER_VERSION, database="postgres")
    await restart(home)
    await eventually(lambda: "IndexRebuildFailed" in events, "the failure is reported")
    assert not home.instance.accepts_clients
    assert "users_name_key" in events["IndexRebuildFailed"]
    assert "secret" not in events["IndexRebuildFailed"]
    await restart(home)
    await run_when_up(home.member, "DELETE FROM users WHERE ctid = '(0,2)'")
    await home.wait_primary()
    assert not await home.member.value("SELECT datallowconn FROM pg_database WHERE datname = 'template0'")


async def run_when_up(member: Member, statement: str) -> None:
    await eventually(member.server.queries.status, "PostgreSQL runs")
    await member.sql(statement)


async def test_standbys_refuse_clients_only_while_an_index_is_affected(sites: tuple[Site, Site], box: Box) -> None:
    home, away = sites
    replica = Site(box.member(3), home.api, home.replica, home.cluster)
    mount_source_secret(replica.member, box.ca)
    home.instance.config = replace(home.instance.config, instances=tuple(sorted(home.cluster)), number=1)
    home.instance.addresses[replica.member.instance] = replica.member.address
    await run(home.member, OTHER_VERSION, database="postgres")
    standbys = (replica, away)
    for standby in standbys:
        await standby.start()
    await eventually(lambda: all(s.instance.accepts_clients for s in standbys), "they serve unaffected data")
    assert {s.instance.collations.indexes for s in standbys} == {"unaffected"}

    await run(home.member, *SWEDISH_COLUMN)
    await change_icu(home.member)
    await eventually(lambda: not any(s.instance.accepts_clients for s in standbys), "they refuse clients")
    await restart(replica)
    while "collations" not in replica.instance.report.warnings:
        assert not replica.instance.accepts_clients
        await asyncio.sleep(0.005)

    await collations.adopt_icu_version(collations.local_server(home.member.paths.socket_dir, box.port))
    await eventually(lambda: all(s.instance.accepts_clients for s in standbys), "they have replayed the rebuild")
    assert [await found_by_index(s.member) for s in standbys] == [2500, 2500]


@pytest.fixture
def server(tools: Path, short_folder: Path, tmp_path: Path) -> Iterator[Postgres]:
    server = Postgres(short_folder / tmp_path.name[-20:]).create()
    yield server
    server.stop()


def test_every_way_of_using_icu_in_an_index_is_found(server: Postgres) -> None:
    server.sql("CREATE TABLE t (s text)", "CREATE INDEX ON t (lower(s))")
    connection = collations.local_server(server.folder, server.port)
    assert not asyncio.run(collations.has_affected_indexes(connection))
    for statements in (
        ['CREATE INDEX ON used.t (s COLLATE "de-x-icu")'],
        ["CREATE INDEX ON used.t (s COLLATE unicode)"],
        ["CREATE INDEX ON used.t (n) WHERE s < 'b' COLLATE unicode"],
        ["CREATE DOMAIN used.d AS text COLLATE unicode", "CREATE INDEX ON used.t ((s::used.d < 'b'))"],
        [
            """CREATE FUNCTION used.f(s text) RETURNS text IMMUTABLE LANGUAGE plpgsql
               AS 'BEGIN RETURN upper(s COLLATE "de-x-icu"); END'""",
            "CREATE INDEX ON used.t (used.f(s))",
        ],
    ):
        server.sql("CREATE SCHEMA used", "CREATE TABLE used.t (s text, n int)", *statements)
        assert asyncio.run(collations.has_affected_indexes(connection)), statements
        server.sql("DROP SCHEMA used CASCADE")


def test_a_drill_rebuilds_the_indexes_as_a_restore_would(server: Postgres, tmp_path: Path) -> None:
    server.sql("ALTER SYSTEM SET shared_preload_libraries = timescaledb")
    server.stop()
    server.start().sql("CREATE DATABASE app", OTHER_VERSION)
    server.sql(
        *SWEDISH_COLUMN,
        "CREATE EXTENSION timescaledb",
        "CREATE TABLE readings AS SELECT * FROM words",
        "CREATE INDEX ON readings (word)",
        "SELECT create_hypertable('readings', by_range('id', 1000), migrate_data => true)",
        TO_GERMAN,
        database="app",
    )
    store = local_store(tmp_path / "store")
    backup = physical_backup(store, server)
    query = DrillQuery(name="words", sql=FOUND, database="app", expect="2500")
    result = run_checked_drill(
        StoreSpec(local=LocalStore(path=store.address)), tmp_path / "drill", backup, queries=(query,)
    )
    assert result.drill is not None, result.message
