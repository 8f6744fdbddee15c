"""Migrations reach all writers under load, and continue after their Job was killed."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import asyncpg
import pytest
import yaml

from dev.codepal.schema import MIGRATIONS, NEXT_RELEASE
from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed
from matriarch.sql.server import Session
from matriarch.topology.engine import Operation
from tests.topology.pglogical.helpers import EVENTS, migrate, migrate_folder, rows, start, writing
from tests.topology.servers import Killed, Servers

SAMPLE = Path(__file__).parents[3] / "manifests" / "samples" / "multi-primary.yaml"
RENAME = "ALTER TABLE events RENAME body TO note; UPDATE events SET note = coalesce(note, '') || '+'"
STAMP = "ALTER TABLE events DROP note, ADD created timestamptz DEFAULT now()"
RANDOM = "ALTER TABLE events ADD secret uuid DEFAULT gen_random_uuid()"


async def start_sample(servers: Servers) -> None:
    settings = next(yaml.safe_load_all(SAMPLE.read_text()))["spec"]["replication"]["multiPrimary"]
    tables = tuple(Table(name=entry["name"], random_keys="uniqueKeys" in entry) for entry in settings["tables"])
    await start(servers, tables=tables, home_writer=settings["homeWriter"])


async def test_codepal_migrates_and_a_writer_joins_under_load(servers: Servers, tmp_path: Path) -> None:
    def add(name: str, script: str) -> None:
        (tmp_path / name).mkdir()
        (tmp_path / name / "migration.sql").write_text(script)

    await start_sample(servers)
    add("0_events", EVENTS)
    await migrate_folder(servers, tmp_path, "prisma")
    async with writing(servers, "w1", "w2") as load:
        for folder in (MIGRATIONS, NEXT_RELEASE):
            shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
        add("3_index", "CREATE INDEX CONCURRENTLY ON events (token)")
        assert len((await migrate_folder(servers, tmp_path, "prisma")).applied) == 5
        await servers.add("w3")
        await servers.settle()
        assert not load.errors
        add("4_drop", 'ALTER TABLE events DROP body; DROP TABLE "VerificationToken"')
        await migrate_folder(servers, tmp_path, "prisma")
        await load.grow()
    assert set(load.errors) <= {"40001"}, "only writes to a table that the migration locks have to be retried"
    assert not await load.missing(servers)
    assert len(await rows(servers, "SELECT * FROM _prisma_migrations WHERE finished_at IS NOT NULL ORDER BY 1")) == 7
    assert await rows(servers, "SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = 'public'") == [("app",)]

    add("5_superuser", "RESET ROLE; CREATE ROLE intruder SUPERUSER")
    with pytest.raises(DeployFailed, match="42501"):
        await migrate_folder(servers, tmp_path, "prisma")


async def kill_at_commit(servers: Servers, number: int, *scripts: str) -> None:
    """Run a deploy whose connections all end just before its `number`th COMMIT."""
    execute = Session.execute
    sessions = set()
    commits = 0

    async def counting(self: Session, query: str, *arguments: object, **options: object) -> str:
        nonlocal commits
        sessions.add(self)
        commits += query == "COMMIT"
        if commits == number:
            for session in sessions:
                session.terminate()
            raise Killed
        return await execute(self, query, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Session, "execute", counting)
        with pytest.raises(Killed):
            await migrate(servers, *scripts)


async def test_a_killed_migration_leaves_writes_open_and_is_finished_by_the_next(servers: Servers) -> None:
    await start(servers, EVENTS)
    add = "INSERT INTO events (token) VALUES ($1)"
    await servers.sql("w2", add, "before", as_owner=True)
    await servers.journal.begin(Operation("migrate", "Migration/shop"))

    await kill_at_commit(servers, 1, EVENTS, RENAME)
    await servers.reconcile_until(lambda outcome: outcome.members["w2"].state == "Active")
    await servers.reconcile()
    await servers.sql("w2", add, "neither", as_owner=True)

    await kill_at_commit(servers, 2, EVENTS, RENAME)
    await servers.sql("w1", add, "only w1", as_owner=True)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await servers.sql("w2", add, "refused", as_owner=True)
    outcome = await servers.reconcile_until(lambda outcome: outcome.members["w2"].state == "Joining")
    assert outcome.members["w1"].state == "Active"
    await asyncio.sleep(0.5)  # The row must not reach w2 before the backfill has run there.
    await migrate(servers, EVENTS, RENAME)
    await servers.journal.end()
    table = await servers.value("w2", "SELECT 'events'::regclass::oid")
    await servers.settle()
    expected = [("before", "+"), ("neither", "+"), ("only w1", None)]
    assert await rows(servers, "SELECT token, note FROM events ORDER BY 1") == expected
    assert await servers.value("w2", "SELECT 'events'::regclass::oid") == table

    await kill_at_commit(servers, 2, EVENTS, RENAME, STAMP)
    await migrate(servers, EVENTS, RENAME, STAMP)
    await servers.settle()
    assert len(await rows(servers, "SELECT DISTINCT created FROM events")) == 1

    # Random values cannot be replayed, so the writer joins again.
    await kill_at_commit(servers, 2, EVENTS, RENAME, STAMP, RANDOM)
    with pytest.raises(Refused):
        await migrate(servers, EVENTS, RENAME, STAMP, RANDOM)
    await servers.settle()
    assert len(await rows(servers, "SELECT DISTINCT secret FROM events ORDER BY 1")) == 3
