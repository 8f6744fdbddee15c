"""A restore over a server in use changes nothing before the switch, which is atomic and happens once."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.load import target as places
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec, RestoreTask
from matriarch.postgres.config.preload import CLOSED
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Session
from tests.postgres.backup.bed import (
    CLUSTER,
    KEY,
    Postgres,
    count_rows,
    in_loop,
    job_environment,
    make_backup,
    restore_backup,
)


def test_nonempty_database_is_not_replaced_by_default(store: LocalDirectory, shop: Postgres) -> None:
    before = shop.state()
    with pytest.raises(Refused) as error:
        restore_backup(store, shop)
    assert error.value.reason == "TargetNotEmpty"
    assert "shop" in str(error.value)
    assert shop.state() == before
    assert count_rows(shop) == 500


def test_empty_database_of_the_same_name_is_replaced(store: LocalDirectory, shop: Postgres) -> None:
    """The bootstrap of a new cluster creates such a database."""
    shop.sql("DROP DATABASE shop", "CREATE DATABASE shop")
    shop.sql("CREATE EXTENSION pg_stat_statements", database="shop")
    restore_backup(store, shop, keep_old=True)
    assert count_rows(shop) == 1000
    assert shop.databases() == ["postgres", "shop"]


@pytest.mark.core
def test_switch_is_atomic_while_clients_are_connected(store: LocalDirectory, shop: Postgres) -> None:
    async def client(end: asyncio.Event) -> set[int]:
        """Return the row counts seen, which must be those of the old or the new state."""
        seen = set()
        while not end.is_set():
            try:
                session = await asyncpg.connect(host=str(shop.folder), user="keeper", database="shop", timeout=10)
                try:
                    seen.add(await session.fetchval("SELECT count(*) FROM t"))
                finally:
                    session.terminate()
            except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, TimeoutError):
                pass
            await asyncio.sleep(0)
        return seen

    async def restore_under_load() -> set[int]:
        end = asyncio.Event()
        clients = [asyncio.ensure_future(client(end)) for _ in range(3)]
        request = RestoreRequest(
            store=store,
            servers=[shop.server()],
            keys=(KEY,),
            task=RestoreTask(backup="latest", mode="in-place", restore_id="r", amcheck=False),
        )
        try:
            await restore.restore(request)
        finally:
            await asyncio.sleep(0.2)
            end.set()
        return set().union(*await asyncio.gather(*clients))

    shop.sql("GRANT SELECT ON t TO keeper", database="shop")
    # The backup lacks this grant. The client sees 500 rows before the switch, and is refused after it.
    assert in_loop(restore_under_load()) <= {500, 1000}
    assert count_rows(shop) == 1000
    assert shop.databases() == ["postgres", "shop"]
    assert shop.sql("SELECT datallowconn, datconnlimit FROM pg_database WHERE datname = 'shop'") == [(True, -1)]


def test_nothing_is_replaced_after_the_connection_gate_reopens(store: LocalDirectory, shop: Postgres) -> None:
    """The Restore was deleted, but its Job is still running on an unreachable node."""
    connected = "SELECT pid FROM pg_stat_activity WHERE datname = 'shop'"
    with subprocess.Popen(["psql", "-X", "-d", shop.url("shop")], stdin=subprocess.PIPE) as client:
        while not (sessions := shop.sql(connected)):
            time.sleep(0.1)
        with pytest.raises(Refused, match="accepts client connections again"):
            restore_backup(store, shop, mode="in-place", amcheck=False, gate_closed=True)
        assert shop.sql(connected) == sessions, "a client was disconnected"
        client.communicate()
    assert count_rows(shop) == 500
    assert shop.databases() == ["postgres", "shop"]
    gate_file = shop.folder / "data" / CLOSED
    for gate_state in ("", "refuses"):
        gate_file.write_text(gate_state)
        with pytest.raises(Unavailable, match="just become the primary"):
            restore_backup(store, shop, mode="in-place", amcheck=False, gate_closed=True)
    gate_file.write_text("closed")
    restore_backup(store, shop, mode="in-place", amcheck=False, gate_closed=True)
    assert count_rows(shop) == 1000


def test_replaced_database_can_be_kept(store: LocalDirectory, shop: Postgres) -> None:
    result = restore_backup(store, shop, mode="in-place", keep_old=True)
    (kept_database,) = result.kept
    assert shop.sql("SELECT count(*) FROM t", database=kept_database) == [(500,)]
    # The next backup skips the kept database, and only superusers can connect to it.
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["shop"]
    with pytest.raises(asyncpg.TooManyConnectionsError):
        shop.sql("SELECT 1", database=kept_database, user="keeper")
    # It is backed up again once it has its old name and accepts connections.
    shop.sql("DROP DATABASE shop", "CREATE DATABASE other", f'ALTER DATABASE "{kept_database}" RENAME TO shop')
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["other"]
    assert any("allow no connections" in w and "shop" in w for w in opened.body.warnings)
    shop.sql("ALTER DATABASE shop CONNECTION LIMIT -1")
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["other", "shop"]


@pytest.mark.parametrize("why", ["ALLOW_CONNECTIONS false", "kept"])
def test_database_that_a_safety_backup_would_skip_is_not_replaced(
    store: LocalDirectory, shop: Postgres, why: str
) -> None:
    (shop.folder / "data" / CLOSED).write_text("closed")
    shop.sql("CREATE DATABASE legacy ALLOW_CONNECTIONS false")  # the restore does not touch it
    if why == "kept":
        (kept_database,) = restore_backup(store, shop, mode="in-place", amcheck=False, keep_old=True).kept
        shop.sql("DROP DATABASE shop", f'ALTER DATABASE "{kept_database}" RENAME TO shop')
    else:
        shop.sql(f"ALTER DATABASE shop {why}")
    with pytest.raises(Refused, match='ALTER DATABASE "shop" ALLOW_CONNECTIONS true CONNECTION LIMIT -1') as error:
        restore_backup(store, shop, restore_id="next", mode="in-place", amcheck=False, gate_closed=True)
    assert error.value.reason == "DatabaseClosed"
    shop.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true CONNECTION LIMIT -1")
    assert count_rows(shop) == 500
    restore_backup(store, shop, restore_id="next", mode="in-place", amcheck=False, gate_closed=True)
    assert count_rows(shop) == 1000


LACKING = {
    "extension's table": (
        "CREATE TABLE queue AS SELECT 1 AS i",
        "CREATE EXTENSION pg_stat_statements",
        "ALTER EXTENSION pg_stat_statements ADD TABLE queue",
    ),
    "user mapping": (
        "CREATE FOREIGN DATA WRAPPER wrapped",
        "CREATE SERVER far FOREIGN DATA WRAPPER wrapped",
        "CREATE USER MAPPING FOR keeper SERVER far OPTIONS (password 'secret')",
    ),
}


@pytest.mark.parametrize(
    ("what", "description"),
    [
        ("extension's table", "rows of public.queue"),
        ("user mapping", "options of user mappings (1)"),
    ],
)
def test_replaced_database_is_kept_if_a_logical_backup_would_be_incomplete(
    store: LocalDirectory, shop: Postgres, what: str, description: str
) -> None:
    (shop.folder / "data" / CLOSED).write_text("closed")
    shop.sql(*LACKING[what], database="shop")
    result = restore_backup(store, shop, mode="in-place", amcheck=False, gate_closed=True)
    assert count_rows(shop) == 1000
    (kept_database,) = result.kept
    assert result.unsaved == f"{kept_database} ({description})"
    assert shop.sql("SELECT count(*) FROM t", database=kept_database) == [(500,)]
    # The next restore drops a database that a backup covers, and leaves the kept one alone.
    repeated = restore_backup(store, shop, restore_id="next", mode="in-place", amcheck=False, gate_closed=True)
    assert (repeated.kept, repeated.unsaved) == ((), "")
    assert shop.databases() == ["postgres", "shop", kept_database]


def test_second_run_of_a_finished_restore_only_reports_the_result(store: LocalDirectory, shop: Postgres) -> None:
    first = restore_backup(store, shop, mode="in-place", restore_id="one", amcheck=False)
    shop.sql("INSERT INTO t VALUES (2000, 'written after the switch')", database="shop")
    repeated = restore_backup(store, shop, mode="in-place", restore_id="one", amcheck=False)
    assert repeated == replace(first, already_done=True)
    assert count_rows(shop) == 1001
    assert not restore_backup(store, shop, mode="in-place", restore_id="two", amcheck=False).already_done
    assert count_rows(shop) == 1000


def restore_job(folder: Path, store: Path, server: Postgres) -> subprocess.Popen[bytes]:
    folder.mkdir(exist_ok=True)
    spec = JobSpec(
        task="restore",
        cluster=CLUSTER,
        store=StoreSpec(local=LocalStore(path=str(store))),
        keys=("k",),
        server=ServerSpec(hosts=(str(server.folder),), user="postgres", tls=None),
        restore=RestoreTask(backup="latest", mode="in-place", restore_id="job", keep_old=True),
    )
    with (folder / "stderr").open("wb") as errors:
        return subprocess.Popen(
            [sys.executable, "-m", "matriarch.backup.job"],
            env=dict(job_environment(spec, folder)),
            stdout=subprocess.DEVNULL,
            stderr=errors,
        )


@pytest.mark.parametrize(("number", "times"), [(signal.SIGKILL, 6), (signal.SIGTERM, 3)])
def test_killed_restore_completes_on_the_next_run(
    tmp_path: Path, store: LocalDirectory, shop: Postgres, number: signal.Signals, times: int
) -> None:
    """After any kill, clients see either all of the old data or all of the new."""
    began = time.monotonic()
    assert restore_job(tmp_path / "job", tmp_path / "store", shop).wait(60) == 0
    took = time.monotonic() - began
    for step in range(times):
        shop.sql("DROP DATABASE shop WITH (FORCE)", "DROP TABLE matriarch.restores")
        for name in shop.databases():
            if name != "postgres":
                shop.sql(f'DROP DATABASE "{name}" WITH (FORCE)')
        shop.sql("CREATE DATABASE shop OWNER keeper")
        shop.sql("CREATE TABLE t AS SELECT generate_series(1, 500) i", database="shop")
        process = restore_job(tmp_path / "job", tmp_path / "store", shop)
        time.sleep(took * (0.3 + 0.7 * step / times))
        process.send_signal(number)
        process.wait(60)
        assert count_rows(shop) in (500, 1000)
        assert restore_job(tmp_path / "job", tmp_path / "store", shop).wait(200) == 0
        result = Result.from_json((tmp_path / "job" / "termination-log").read_text())
        assert result.ok
        assert count_rows(shop) == 1000
        remaining = shop.databases()
        assert [n for n in remaining if n.startswith("matriarch_restore_")] == []
        assert len(remaining) == 3  # postgres, shop and what it replaced


def test_kill_during_the_switch_leaves_the_old_database_open(
    tmp_path: Path, store: LocalDirectory, shop: Postgres
) -> None:
    """If the Restore was deleted or the node is lost, no later run could reopen the database."""

    async def kill() -> None:
        session = await asyncpg.connect(host=str(shop.folder), user="postgres", database="postgres")
        async with session.transaction():
            await session.execute("COMMENT ON DATABASE shop IS 'held'")  # this lock blocks the rename
            process = restore_job(tmp_path / "job", tmp_path / "store", shop)
            while not await session.fetch("SELECT FROM pg_locks WHERE locktype = 'object' AND NOT granted"):
                assert process.poll() is None
                await asyncio.sleep(0.1)
            process.kill()
            process.wait(60)
        await session.close()

    in_loop(kill())
    assert count_rows(shop) == 500


def test_failed_switch_changes_nothing(store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(places, "_SWITCH_WAIT", 5.0)
    shop.sql("BEGIN", "DELETE FROM t", "PREPARE TRANSACTION 'held'", database="shop")
    before = shop.state()
    try:
        with pytest.raises(Unavailable, match="prepared transaction"):
            restore_backup(store, shop, mode="in-place", amcheck=False)
        assert shop.state() == before
        assert count_rows(shop) == 500
    finally:
        shop.sql("ROLLBACK PREPARED 'held'", database="shop")


def test_session_lost_during_the_switch_changes_nothing(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def lost(session: Session, *_: object) -> None:
        """Terminate the session, as a failover would."""
        await session.execute("SELECT pg_terminate_backend(pg_backend_pid())")

    monkeypatch.setattr(places, "_rename", lost)
    with pytest.raises(Unavailable, match="failed during the restore"):
        restore_backup(store, shop, mode="in-place", amcheck=False)
    assert count_rows(shop) == 500


def test_concurrent_restore_of_the_same_server_is_refused(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(places, "_LOCK_WAIT", 1.0)

    async def held() -> None:
        session = await shop.server().connect("postgres")
        await places.lock(session)
        request = RestoreRequest(
            store=store,
            servers=[shop.server()],
            keys=(KEY,),
            task=RestoreTask(backup="latest", mode="in-place", restore_id="r"),
        )
        try:
            with pytest.raises(Unavailable, match="Another restore"):
                await restore.restore(request)
        finally:
            await session.close()

    in_loop(held())


def test_unknown_database_and_unprivileged_role_are_refused(store: LocalDirectory, shop: Postgres) -> None:
    with pytest.raises(Refused) as error:
        restore_backup(store, replace(shop), backup="latest", databases=("nope",))
    assert error.value.reason == "BadSpec"
    request = RestoreRequest(
        store=store,
        servers=[shop.server("keeper")],
        keys=(KEY,),
        task=RestoreTask(backup="latest", mode="in-place", restore_id="r"),
    )
    with pytest.raises(Refused) as error:
        in_loop(restore.restore(request))
    assert error.value.reason == "PermissionDenied"
