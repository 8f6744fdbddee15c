"""What stops a cut-over, and what the closed side refuses."""

import asyncio
from dataclasses import dataclass, field, replace
from unittest.mock import AsyncMock

import asyncpg
import pytest

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.online_import import guard
from matriarch.online_import.model import BUSY, DIFFERS, NO_ROLLBACK, OPEN_TRANSACTIONS, Phase
from matriarch.serve.server import local_backend
from tests.postgres.online_import.servers import Load, refusal_reason


@dataclass
class Hook:
    """A router that acts at the last moment before the live side is closed."""

    on_pause: object
    calls: list[str] = field(default_factory=list)

    async def pause(self):
        self.calls.append("pause")
        await self.on_pause()

    async def switch(self, side):
        self.calls.append(side)

    async def resume(self):
        self.calls.append("resume")


async def test_a_change_after_the_verification_reopens_the_source(pair):
    await pair.source.execute("CREATE TYPE mood AS ENUM ('sad'); INSERT INTO ledger (token) VALUES (1)")
    await pair.importer().start()
    for change, undo in [
        ("CREATE TABLE late AS SELECT 1", "DROP TABLE late"),
        ("ALTER TABLE ledger ADD note text", "ALTER TABLE ledger DROP note"),
        ("ALTER TYPE mood RENAME VALUE 'sad' TO 'x'", "ALTER TYPE mood RENAME VALUE 'x' TO 'sad'"),
        ("CREATE FUNCTION f() RETURNS int RETURN 1", "DROP FUNCTION f"),
        ("GRANT SELECT ON ledger TO web", "REVOKE SELECT ON ledger FROM web"),
        ("SELECT lo_create(7)", "SELECT lo_unlink(7)"),
        ("ALTER TABLE ledger ALTER token TYPE int USING token + 1", "SELECT"),
    ]:
        hook = Hook(lambda change=change: pair.source.execute(change))
        assert await refusal_reason(pair.importer(hook).cutover()) in (DIFFERS, "ImportFailed"), change
        assert "pause" in hook.calls
        assert "target" not in hook.calls
        assert hook.calls[-1] == "resume"
        assert await pair.writable() == ["source"]
        assert await pair.target.column("SELECT slot_name FROM pg_replication_slots") == []
        await pair.source.execute(undo)
    # The rewrite changed a value without replicating it.
    assert await refusal_reason(pair.importer().cutover()) == DIFFERS
    await pair.importer().start()
    await pair.importer().cutover()
    assert await pair.target.column("SELECT token FROM ledger") == [2]

    await pair.target.execute("ALTER TABLE ledger ADD note text; UPDATE ledger SET note = 'new'")
    assert await refusal_reason(pair.importer().rollback()) == DIFFERS
    assert await pair.writable() == ["target"]
    await pair.source.execute("ALTER TABLE ledger ADD note text")
    await pair.importer().rollback()
    assert await pair.source.column("SELECT note FROM ledger") == ["new"]


async def test_open_and_prepared_transactions_are_not_lost(pair):
    await pair.importer().start()
    await pair.importer().verify()
    async with pair.source.session("postgres") as session:
        for begin, end in [
            ("INSERT INTO ledger (token) VALUES (-1)", "COMMIT"),
            ("INSERT INTO ledger (token) VALUES (-2); PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"),
            ("CREATE TABLE hidden AS SELECT 1", "ROLLBACK"),
        ]:
            hook = Hook(lambda begin=begin: session.execute(f"BEGIN; {begin}"))
            assert await refusal_reason(pair.importer(hook, timeout=2).cutover()) == OPEN_TRANSACTIONS
            assert await pair.writable() == ["source"]
            await session.execute(end)
        await session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE ledger")
        await pair.importer().cutover()
        for write in (
            "DELETE FROM ledger",  # with a snapshot from before the cut-over
            "TRUNCATE ledger",
            "SET session_replication_role = replica; DELETE FROM ledger",
        ):
            with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
                await session.execute(write)
            await session.execute("ROLLBACK")
    assert await pair.target.column("SELECT token FROM ledger ORDER BY id") == [-1, -2]


async def test_verification_disturbs_no_writer(pair, monkeypatch):
    monkeypatch.setattr(guard, "remove", AsyncMock())  # Creating the triggers again would take brief table locks.
    await pair.source.execute("CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0)")
    async with Load(pair, "UPDATE counter SET n = n + 1").running() as load:
        await pair.importer().start()
        for _ in range(3):
            assert (await pair.importer().verify()).differences == ()
        async with pair.source.session() as session:
            await session.execute("BEGIN; INSERT INTO ledger (token) VALUES (-1)")
            waiting = asyncio.create_task(pair.command("verify", "--timeout", "2", code=1))
            while not waiting.done():
                await pair.source.execute("SET lock_timeout = 1; DELETE FROM ledger WHERE false")
                await load.progress()
            assert OPEN_TRANSACTIONS in await waiting
    assert load.errors == []


async def test_a_second_command_is_refused(pair):
    async def compete():
        assert await refusal_reason(pair.importer().cancel()) == BUSY
        assert (await pair.importer().status()).phase == Phase.CUTTING_OVER

    await pair.importer().start()
    await pair.importer(hook := Hook(compete)).cutover()
    assert hook.calls[-3:] == ["pause", "target", "resume"]


async def test_a_promised_rollback_is_not_dropped_silently(pair):
    await pair.importer().start()
    await pair.command("cutover", "--yes", "--to-peer", replace(pair.target, name="missing").url(), code=1)
    assert await pair.writable() == ["source"]
    await pair.command("cutover", "--yes", "--no-rollback")
    assert await refusal_reason(pair.importer().rollback()) == NO_ROLLBACK
    await pair.command("finish", "--yes")
    assert await pair.writable() == ["target"]
    await pair.source.execute("CALL matriarch_import.reopen()")
    assert await pair.source.is_writable()


async def test_the_status_of_a_project_reports_the_closed_side(pair, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    async def is_reported(side, user=None):
        monkeypatch.setenv("DATABASE_URL", side.url(user))
        async with local_backend(read_settings(ServeOptions()), samples=False) as backend:
            state = await backend.health.read(may_be_stale=False)
        assert state.probe is not None
        return "ClosedByImport" in {problem.reason for problem in state.assessment.problems}

    await pair.importer().start()
    assert [await is_reported(pair.source), await is_reported(pair.target)] == [False, True]
    await pair.importer().cutover()
    await pair.importer().finish()
    assert [await is_reported(pair.source), await is_reported(pair.target)] == [True, False]
    assert await is_reported(pair.source, "web")
