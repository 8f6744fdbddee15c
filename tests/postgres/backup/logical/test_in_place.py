"""A restore over a server in use: nothing changes before the switch, which is one step, and happens once."""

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
    do_restore,
    in_loop,
    job_environment,
    make_backup,
    rows,
)


def test_a_database_that_holds_something_is_not_replaced_unasked(store: LocalDirectory, shop: Postgres) -> None:
    before = shop.state()
    with pytest.raises(Refused) as error:
        do_restore(store, shop)
    assert error.value.reason == "TargetNotEmpty"
    assert "shop" in str(error.value)
    assert shop.state() == before
    assert rows(shop) == 500


def test_an_empty_database_of_that_name_gives_way(store: LocalDirectory, shop: Postgres) -> None:
    """As in a new cluster, whose bootstrap makes one."""
    shop.sql("DROP DATABASE shop", "CREATE DATABASE shop")
    shop.sql("CREATE EXTENSION pg_stat_statements", database="shop")
    do_restore(store, shop, keep_old=True)
    assert rows(shop) == 1000
    assert shop.databases() == ["postgres", "shop"]


@pytest.mark.core
def test_replaced_in_one_step_while_clients_are_connected(store: LocalDirectory, shop: Postgres) -> None:
    async def client(end: asyncio.Event) -> set[int]:
        """Sees the old state or the new one, never one in between."""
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

    async def both() -> set[int]:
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
    # The grant is younger than the backup: after the switch the client is refused, before it sees 500 rows.
    assert in_loop(both()) <= {500, 1000}
    assert rows(shop) == 1000
    assert shop.databases() == ["postgres", "shop"]
    assert shop.sql("SELECT datallowconn, datconnlimit FROM pg_database WHERE datname = 'shop'") == [(True, -1)]


def test_nothing_is_replaced_once_clients_are_let_in_again(store: LocalDirectory, shop: Postgres) -> None:
    """The Restore was deleted, and a node that nobody hears still runs its Job."""
    connected = "SELECT pid FROM pg_stat_activity WHERE datname = 'shop'"
    with subprocess.Popen(["psql", "-X", "-d", shop.url("shop")], stdin=subprocess.PIPE) as client:
        while not (there := shop.sql(connected)):
            time.sleep(0.1)
        with pytest.raises(Refused, match="accepts client connections again"):
            do_restore(store, shop, mode="in-place", amcheck=False, behind_door=True)
        assert shop.sql(connected) == there, "somebody who was let in was sent away"
        client.communicate()
    assert rows(shop) == 500
    assert shop.databases() == ["postgres", "shop"]
    door = shop.folder / "data" / CLOSED
    for word in ("", "refuses"):
        door.write_text(word)
        with pytest.raises(Unavailable, match="just become the primary"):
            do_restore(store, shop, mode="in-place", amcheck=False, behind_door=True)
    door.write_text("closed")
    do_restore(store, shop, mode="in-place", amcheck=False, behind_door=True)
    assert rows(shop) == 1000


def test_what_was_replaced_can_be_kept(store: LocalDirectory, shop: Postgres) -> None:
    result = do_restore(store, shop, mode="in-place", keep_old=True)
    (kept,) = result.kept
    assert shop.sql("SELECT count(*) FROM t", database=kept) == [(500,)]
    # It does not get into the next backup, and nobody but a superuser gets into it.
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["shop"]
    with pytest.raises(asyncpg.TooManyConnectionsError):
        shop.sql("SELECT 1", database=kept, user="keeper")
    # Unless it is given its place back, and clients are let in.
    shop.sql("DROP DATABASE shop", "CREATE DATABASE other", f'ALTER DATABASE "{kept}" RENAME TO shop')
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["other"]
    assert any("allow no connections" in w and "shop" in w for w in opened.body.warnings)
    shop.sql("ALTER DATABASE shop CONNECTION LIMIT -1")
    opened = make_backup(store, shop, servers=[shop.server()])
    assert [d.name for d in opened.details.databases] == ["other", "shop"]


@pytest.mark.parametrize("why", ["ALLOW_CONNECTIONS false", "kept"])
def test_what_no_safety_backup_has_is_not_replaced(store: LocalDirectory, shop: Postgres, why: str) -> None:
    (shop.folder / "data" / CLOSED).write_text("closed")
    shop.sql("CREATE DATABASE legacy ALLOW_CONNECTIONS false")  # the restore does not touch it
    if why == "kept":
        (kept,) = do_restore(store, shop, mode="in-place", amcheck=False, keep_old=True).kept
        shop.sql("DROP DATABASE shop", f'ALTER DATABASE "{kept}" RENAME TO shop')
    else:
        shop.sql(f"ALTER DATABASE shop {why}")
    with pytest.raises(Refused, match='ALTER DATABASE "shop" ALLOW_CONNECTIONS true CONNECTION LIMIT -1') as error:
        do_restore(store, shop, restore_id="next", mode="in-place", amcheck=False, behind_door=True)
    assert error.value.reason == "DatabaseClosed"
    shop.sql("ALTER DATABASE shop ALLOW_CONNECTIONS true CONNECTION LIMIT -1")
    assert rows(shop) == 500
    do_restore(store, shop, restore_id="next", mode="in-place", amcheck=False, behind_door=True)
    assert rows(shop) == 1000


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
    ("what", "said"),
    [
        ("extension's table", "rows of public.queue"),
        ("user mapping", "options of user mappings (1)"),
    ],
)
def test_a_replaced_database_that_no_logical_backup_has_whole_is_kept(
    store: LocalDirectory, shop: Postgres, what: str, said: str
) -> None:
    (shop.folder / "data" / CLOSED).write_text("closed")
    shop.sql(*LACKING[what], database="shop")
    done = do_restore(store, shop, mode="in-place", amcheck=False, behind_door=True)
    assert rows(shop) == 1000
    (kept,) = done.kept
    assert done.unsaved == f"{kept} ({said})"
    assert shop.sql("SELECT count(*) FROM t", database=kept) == [(500,)]
    # The next one replaces what a backup has, and leaves alone what was kept.
    again = do_restore(store, shop, restore_id="next", mode="in-place", amcheck=False, behind_door=True)
    assert (again.kept, again.unsaved) == ((), "")
    assert shop.databases() == ["postgres", "shop", kept]


def test_the_second_run_of_a_finished_restore_only_tells(store: LocalDirectory, shop: Postgres) -> None:
    first = do_restore(store, shop, mode="in-place", restore_id="one", amcheck=False)
    shop.sql("INSERT INTO t VALUES (2000, 'written after the switch')", database="shop")
    again = do_restore(store, shop, mode="in-place", restore_id="one", amcheck=False)
    assert again == replace(first, already_done=True)
    assert rows(shop) == 1001
    assert not do_restore(store, shop, mode="in-place", restore_id="two", amcheck=False).already_done
    assert rows(shop) == 1000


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
def test_killed_at_any_moment_and_run_again(
    tmp_path: Path, store: LocalDirectory, shop: Postgres, number: signal.Signals, times: int
) -> None:
    """Whenever it dies: the old data or the new, whole and open for clients; and the next run ends with the new."""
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
        assert rows(shop) in (500, 1000)
        assert restore_job(tmp_path / "job", tmp_path / "store", shop).wait(200) == 0
        result = Result.from_json((tmp_path / "job" / "termination-log").read_text())
        assert result.ok
        assert rows(shop) == 1000
        left = shop.databases()
        assert [n for n in left if n.startswith("matriarch_restore_")] == []
        assert len(left) == 3  # postgres, shop and what it replaced


def test_killed_inside_the_switch_and_never_run_again(tmp_path: Path, store: LocalDirectory, shop: Postgres) -> None:
    """The Restore was deleted, or the node is lost: nobody would come to let clients in."""

    async def kill() -> None:
        session = await asyncpg.connect(host=str(shop.folder), user="postgres", database="postgres")
        async with session.transaction():
            await session.execute("COMMENT ON DATABASE shop IS 'held'")  # nobody can rename it meanwhile
            process = restore_job(tmp_path / "job", tmp_path / "store", shop)
            while not await session.fetch("SELECT FROM pg_locks WHERE locktype = 'object' AND NOT granted"):
                assert process.poll() is None
                await asyncio.sleep(0.1)
            process.kill()
            process.wait(60)
        await session.close()

    in_loop(kill())
    assert rows(shop) == 500


def test_the_switch_fails_and_everything_is_as_it_was(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(places, "_SWITCH_WAIT", 5.0)
    shop.sql("BEGIN", "DELETE FROM t", "PREPARE TRANSACTION 'held'", database="shop")
    before = shop.state()
    try:
        with pytest.raises(Unavailable, match="prepared transaction"):
            do_restore(store, shop, mode="in-place", amcheck=False)
        assert shop.state() == before
        assert rows(shop) == 500
    finally:
        shop.sql("ROLLBACK PREPARED 'held'", database="shop")


def test_the_switch_loses_its_session_and_everything_is_as_it_was(
    store: LocalDirectory, shop: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def lost(session: Session, *_: object) -> None:
        """As by a failover."""
        await session.execute("SELECT pg_terminate_backend(pg_backend_pid())")

    monkeypatch.setattr(places, "_rename", lost)
    with pytest.raises(Unavailable, match="failed during the restore"):
        do_restore(store, shop, mode="in-place", amcheck=False)
    assert rows(shop) == 500


def test_two_restores_of_one_server_do_not_meet(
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


def test_the_wrong_kind_of_target(store: LocalDirectory, shop: Postgres) -> None:
    with pytest.raises(Refused) as error:
        do_restore(store, replace(shop), backup="latest", databases=("nope",))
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
