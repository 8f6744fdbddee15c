"""The source of a logical backup: a standby if one is available, and always a consistent snapshot."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from matriarch.backup.postgresql.dump import backup as backup_module
from matriarch.backup.postgresql.dump import database as dump_module
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import manifest_reader
from matriarch.sql import server as server_module
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, in_loop, local_store, make_backup, restore_backup

pytestmark = pytest.mark.usefixtures("all_tables_large")

CREATE_ROLES = ("CREATE ROLE matriarch_backup LOGIN BYPASSRLS IN ROLE pg_read_all_data", "CREATE ROLE app LOGIN")


@pytest.fixture
def pair(tools: Path, short_folder: Path, tmp_path: Path) -> Iterator[tuple[Postgres, Postgres]]:
    """A primary with one table, and a standby that has it too."""
    primary = Postgres(short_folder / f"p{tmp_path.name[-12:]}")
    standby = Postgres(short_folder / f"s{tmp_path.name[-12:]}")
    try:
        primary.create()
        primary.sql("CREATE DATABASE app")
        primary.sql("CREATE TABLE t AS SELECT i, md5(i::text) w FROM generate_series(1, 5000) i", database="app")
        standby = primary.clone(standby.folder)
        yield primary, standby
    finally:
        standby.stop()
        primary.stop()


def wait_until_caught_up(primary: Postgres, standby: Postgres) -> None:
    (lsn,) = primary.sql("SELECT pg_current_wal_flush_lsn()::text")[0]
    for _ in range(300):
        if standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'") == [(True,)]:
            return
        threading.Event().wait(0.1)
    raise AssertionError("the standby did not catch up")


def test_a_standby_is_preferred(pair: tuple[Postgres, Postgres], tmp_path: Path, target: Postgres) -> None:
    primary, standby = pair
    wait_until_caught_up(primary, standby)
    store = local_store(tmp_path / "store")
    opened = make_backup(store, primary, servers=[primary.server(), standby.server()], prefer="standby")
    (database,) = opened.details.databases
    assert (opened.body.origin.source, database.source) == ("standby", "standby")
    assert restore_backup(store, target).rows == 5000

    standby.stop()
    opened = make_backup(store, primary, servers=[standby.server(), primary.server()], prefer="standby")
    assert opened.body.origin.source == "primary"
    assert any("No standby" in w for w in opened.body.warnings)

    primary.stop()
    with pytest.raises(Unavailable) as error:
        make_backup(store, primary, servers=[standby.server(), primary.server()], prefer="standby")
    assert error.value.reason == "SourceUnavailable"
    primary.start()
    standby.start()


def test_unlogged_tables_are_read_from_the_primary_while_it_responds(
    pair: tuple[Postgres, Postgres], tmp_path: Path, target: Postgres
) -> None:
    primary, standby = pair
    primary.sql("CREATE UNLOGGED TABLE u AS SELECT 1 AS i", database="app")
    wait_until_caught_up(primary, standby)
    store = local_store(tmp_path / "store")
    servers = [standby.server(), primary.server()]
    opened = make_backup(store, primary, servers=servers, prefer="standby")
    assert (opened.body.origin.source, opened.body.warnings) == ("primary", ())
    restore_backup(store, target)
    assert target.sql("TABLE u", database="app") == [(1,)]

    primary.stop()
    opened = make_backup(store, primary, servers=servers, prefer="standby")
    assert opened.details.databases[0].unlogged_skipped == ("public.u",)
    assert any("public.u" in warning for warning in opened.body.warnings)


def test_recovery_conflict_on_the_standby_falls_back_to_the_primary(
    pair: tuple[Postgres, Postgres], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: Postgres
) -> None:
    """A VACUUM of dead rows on the primary conflicts with the standby's snapshot."""
    primary, standby = pair
    wait_until_caught_up(primary, standby)
    original = dump_module._same_server
    roles: list[str] = []

    async def slow(session: Any, *dump_args: Any) -> Any:
        is_standby = await session.fetchval("SELECT pg_is_in_recovery()")
        roles.append("standby" if is_standby else "primary")
        if is_standby:
            await asyncio.to_thread(
                primary.sql, "DELETE FROM t WHERE i > 4000", "VACUUM t", "SELECT pg_switch_wal()", database="app"
            )
            await asyncio.sleep(1)
        return await original(session, *dump_args)

    monkeypatch.setattr(dump_module, "_same_server", slow)
    store = local_store(tmp_path / "store")
    opened = make_backup(store, primary, servers=[standby.server(), primary.server()], prefer="standby")
    assert roles[0] == "standby"
    assert opened.body.origin.source == "primary"
    assert restore_backup(store, target).rows == 4000


def test_database_dropped_during_the_backup_is_skipped(
    pair: tuple[Postgres, Postgres], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a server that often creates and drops tenant databases would never get a backup."""
    primary, _ = pair
    primary.sql("CREATE DATABASE passing")
    original = dump_module.dump_database

    async def dump(server: Server, name: str, *rest: Any, **more: Any) -> Any:
        found = await original(server, name, *rest, **more)
        if name == "app":
            await asyncio.to_thread(primary.sql, "DROP DATABASE passing")
        return found

    monkeypatch.setattr(backup_module, "dump_database", dump)
    opened = make_backup(local_store(tmp_path / "store"), primary, servers=[primary.server()])
    assert [d.name for d in opened.details.databases] == ["app"]
    assert any("passing was dropped" in w for w in opened.body.warnings)
    with pytest.raises(Refused, match="no database passing"):
        make_backup(
            local_store(tmp_path / "store"), primary, servers=[primary.server()], task={"databases": ("app", "passing")}
        )


def test_promotion_during_the_dump_fails_the_backup(
    pair: tuple[Postgres, Postgres], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The promotion is never ignored. The next attempt reads from the new primary."""
    primary, standby = pair
    wait_until_caught_up(primary, standby)
    original = dump_module._same_server
    promoted: list[bool] = []

    async def promote(session: Any, *dump_args: Any) -> Any:
        if not promoted:
            promoted.append(True)
            await asyncio.to_thread(standby.sql, "SELECT pg_promote()")
        return await original(session, *dump_args)

    monkeypatch.setattr(dump_module, "_same_server", promote)
    store = local_store(tmp_path / "store")
    with pytest.raises(Unavailable) as error:
        make_backup(store, primary, servers=[standby.server()], prefer="any")
    assert error.value.reason == "SourceChanged"
    assert "from standby on timeline 1 to primary on 2" in str(error.value)
    opened = make_backup(store, primary, servers=[standby.server()], prefer="standby")
    assert opened.body.origin.timeline == 2


def test_backup_under_load_is_consistent(source: Postgres, target: Postgres, tmp_path: Path) -> None:
    """Clients transfer money, truncate a table and advance a sequence. The copy must be a state that existed."""
    source.sql("CREATE DATABASE busy")
    source.sql(
        "CREATE TABLE account AS SELECT i AS id, 100 AS money FROM generate_series(1, 1000) i",
        "ALTER TABLE account ADD PRIMARY KEY (id)",
        "CREATE TABLE scratch (i int)",
        "CREATE SEQUENCE s",
        "CREATE TABLE filler AS SELECT i, repeat('x', 500) AS w FROM generate_series(1, 60000) i",
        database="busy",
    )
    stop = threading.Event()

    async def client(seed: int) -> None:
        session = await asyncpg.connect(host=str(source.folder), user="postgres", database="busy")
        step = seed
        while not stop.is_set():
            step += 1
            a = step * 7 % 1000 + 1
            b = step * 13 % 1000 + 1
            async with session.transaction():
                await session.execute("UPDATE account SET money = money - 1 WHERE id = $1", min(a, b))
                await session.execute("UPDATE account SET money = money + 1 WHERE id = $1", max(a, b))
            await session.fetchval("SELECT nextval('s')")
            if step % 5 == 0:
                await session.execute("INSERT INTO scratch VALUES (1)")
            if step % 40 == 0 and seed == 0:
                await session.execute("SET lock_timeout = '50ms'")
                with contextlib.suppress(asyncpg.LockNotAvailableError):
                    await session.execute("TRUNCATE scratch")
                await session.execute("SET lock_timeout = 0")
        await session.close()

    clients = [threading.Thread(target=lambda n=n: asyncio.run(client(n * 100_000))) for n in range(3)]  # type: ignore[misc]
    for thread in clients:
        thread.start()
    try:
        store = local_store(tmp_path / "store")
        for number in range(3):
            make_backup(store, source, task={"databases": ("busy",)})
            restore_backup(store, target, restore_id=str(number), mode="in-place", amcheck=False)
            assert target.sql("SELECT sum(money), count(*) FROM account", database="busy") == [(100_000, 1000)]
    finally:
        stop.set()
        for thread in clients:
            thread.join()
        source.sql("DROP DATABASE busy WITH (FORCE)")


def test_permission_error_names_the_missing_privilege(source: Postgres, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    source.sql("CREATE DATABASE closed", "ALTER ROLE matriarch_backup NOBYPASSRLS")
    source.sql(
        "CREATE TABLE r (i int)",
        "ALTER TABLE r ENABLE ROW LEVEL SECURITY",
        "INSERT INTO r VALUES (1)",
        database="closed",
    )
    try:
        with pytest.raises(Refused) as error:
            make_backup(store, source, task={"databases": ("closed",)})
        assert error.value.reason == "PermissionDenied"
        assert "BYPASSRLS" in str(error.value)
    finally:
        source.sql("ALTER ROLE matriarch_backup BYPASSRLS", "DROP DATABASE closed")
    with pytest.raises(Refused) as error:
        make_backup(store, source, task={"databases": ("no-such",)})
    assert error.value.reason == "BadSpec"


def test_omitted_extension_tables_get_a_warning(target: Postgres, tmp_path: Path) -> None:
    """Examples are the queues of pgmq and the jobs of pg_cron."""
    target.sql("CREATE DATABASE app")
    statements = (
        "CREATE EXTENSION pg_stat_statements",
        "CREATE TABLE queue AS SELECT 1 AS i",
        "CREATE TABLE jobs AS SELECT 1 AS i",
        "CREATE TABLE nothing (i int)",
        *(f"ALTER EXTENSION pg_stat_statements ADD TABLE {name}" for name in ("queue", "jobs", "nothing")),
        """UPDATE pg_extension SET extconfig = ARRAY['jobs'::regclass, 'nothing'], extcondition = ARRAY['', '']
           WHERE extname = 'pg_stat_statements'""",
    )
    target.sql(*statements, database="app")
    store = local_store(tmp_path / "store")
    try:
        target.sql(*statements)
        opened = make_backup(store, target, servers=[target.server()])
    finally:
        target.sql("DROP EXTENSION pg_stat_statements")
    postgres_warning, app_warning = (w for w in opened.body.warnings if "not in the backup" in w)
    assert postgres_warning.startswith(
        "Tables of extensions in the database postgres are not in the backup: public.jobs. "
    )
    assert app_warning.startswith("Tables in app that belong to extensions are not in the backup: public.queue. ")


def test_objects_that_only_a_superuser_can_dump_get_a_warning(source: Postgres, tmp_path: Path) -> None:
    source.sql("CREATE DATABASE linked")
    source.sql(
        "CREATE FOREIGN DATA WRAPPER w",
        "CREATE SERVER s FOREIGN DATA WRAPPER w",
        "CREATE USER MAPPING FOR app SERVER s OPTIONS (password 'x')",
        "CREATE USER MAPPING FOR public SERVER s",  # has no options
        "CREATE SUBSCRIPTION u CONNECTION 'host=x' PUBLICATION p WITH (connect = false, slot_name = NONE)",
        database="linked",
    )
    task = {"databases": ("linked", "app")}
    try:
        warnings = make_backup(local_store(tmp_path / "store"), source, task=task).body.warnings
        superuser_warnings = make_backup(
            local_store(tmp_path / "store"), source, servers=[source.server()], task=task
        ).body.warnings
    finally:
        source.sql("DROP SUBSCRIPTION u", database="linked")
        source.sql("DROP DATABASE linked WITH (FORCE)")
    assert len(warnings) == 1
    assert "The backup of linked omits its subscriptions (1) and the options" in warnings[0]
    assert "user mappings (1)" in warnings[0]
    assert superuser_warnings == ()


@pytest.mark.parametrize(
    ("replacement", "refused"),
    [
        ("CREATE VIEW a.s AS SELECT a.f() AS last_value, true AS is_called", "non-system view"),
        ("CREATE FOREIGN TABLE a.s (last_value bigint, is_called bool) SERVER far", "non-system foreign table"),
    ],
    ids=["view", "foreign table"],
)
def test_relation_swapped_in_for_a_sequence_runs_no_code(
    target: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, replacement: str, refused: str
) -> None:
    """A view's functions would run as the backup role, which can read everything.

    A foreign table would connect as that role, and a superuser needs no password to connect back to this server.
    """
    target.sql(*CREATE_ROLES, "CREATE DATABASE swapped OWNER app")
    wrapper = "CREATE FOREIGN DATA WRAPPER w", "GRANT USAGE ON FOREIGN DATA WRAPPER w TO app"
    target.sql(*wrapper, database="swapped")
    statements = "CREATE SCHEMA a", "CREATE SEQUENCE a.s", "CREATE SERVER far FOREIGN DATA WRAPPER w"
    target.sql(*statements, database="swapped", user="app")
    lock_tables = fingerprint.lock_tables

    async def swap(*args: Any) -> None:
        await lock_tables(*args)
        await asyncio.to_thread(
            target.sql,
            """CREATE FUNCTION a.f() RETURNS bigint LANGUAGE plpgsql AS
               $$BEGIN RAISE EXCEPTION 'run by %', current_user; END$$""",
            "DROP SEQUENCE a.s",
            replacement,
            database="swapped",
            user="app",
        )

    monkeypatch.setattr(fingerprint, "lock_tables", swap)
    with pytest.raises(Unavailable) as error:
        make_backup(local_store(tmp_path / "store"), target, task={"databases": ("swapped",)})
    assert "run by" not in str(error.value)
    assert refused in str(error.value)


def test_user_defined_cast_is_not_executed(target: Postgres, tmp_path: Path) -> None:
    """The owner of a type can define its cast to text, which `::text` would run as the backup role."""
    target.sql(*CREATE_ROLES, "CREATE DATABASE casting OWNER app")
    target.sql(
        "CREATE SCHEMA a",
        "CREATE DOMAIN a.d AS regclass",
        """CREATE FUNCTION a.f(a.d[]) RETURNS text LANGUAGE plpgsql AS
           $$BEGIN RAISE EXCEPTION 'run by %', current_user; END$$""",
        "CREATE CAST (a.d[] AS text) WITH FUNCTION a.f(a.d[]) AS IMPLICIT",
        "CREATE TABLE a.t (c a.d[], gone a.d[])",
        "INSERT INTO a.t VALUES ('{}', '{pg_class,4294967294}'), (NULL, NULL)",
        database="casting",
        user="app",
    )
    opened = make_backup(local_store(tmp_path / "store"), target, task={"databases": ("casting",)})
    (warning,) = (w for w in opened.body.warnings if "regclass" in w)
    assert warning.endswith("does not compare them: a.t.gone.")


def test_backup_ignores_the_role_setting_of_a_database(target: Postgres, tmp_path: Path) -> None:
    """The backup role is allowed to switch to that role, which cannot bypass row security."""
    target.sql(*CREATE_ROLES, "CREATE DATABASE owned OWNER app")
    target.sql(
        "CREATE SCHEMA a",
        "CREATE TABLE a.t AS SELECT 1 AS i",
        "ALTER TABLE a.t ENABLE ROW LEVEL SECURITY",
        "ALTER DATABASE owned SET role = pg_read_all_data",
        database="owned",
        user="app",
    )
    servers = [Server.from_spec(ServerSpec(hosts=(), tls=None), str(target.folder))]
    opened = make_backup(local_store(tmp_path / "store"), target, servers=servers, task={"databases": ("owned",)})
    assert [t.rows for t in opened.details.databases[0].tables] == [1]


@pytest.mark.parametrize("line_break", ["\n", "\r"])
def test_name_that_would_inject_a_psql_command_is_refused(target: Postgres, tmp_path: Path, line_break: str) -> None:
    target.sql(f'CREATE DATABASE "a{line_break}\\! true"', "CREATE DATABASE b")
    with pytest.raises(Refused, match="has a line break") as error:
        make_backup(local_store(tmp_path / "store"), target, servers=[target.server()])
    assert error.value.reason == "BadSpec"
    make_backup(local_store(tmp_path / "store"), target, servers=[target.server()], task={"databases": ("b",)})


def test_wait_for_a_locked_table_times_out(source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(server_module._SESSION, "lock_timeout", "500")
    source.sql("CREATE DATABASE held")
    source.sql("CREATE TABLE t (i int)", database="held")

    async def hold_and_back_up() -> None:
        holder = await asyncpg.connect(host=str(source.folder), user="postgres", database="held")
        await holder.execute("BEGIN; LOCK TABLE t")
        try:
            with pytest.raises(Unavailable) as error:
                await asyncio.to_thread(
                    make_backup, local_store(tmp_path / "store"), source, task={"databases": ("held",)}
                )
            assert error.value.reason == "SourceChanged"
            assert "lock timeout" in str(error.value)
        finally:
            await holder.close()

    try:
        in_loop(hold_and_back_up())
    finally:
        source.sql("DROP DATABASE held")


def test_every_object_of_a_real_server_verifies(source: Postgres, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    opened = make_backup(store, source)
    tracker = ProgressTracker()
    loader.check_object(store, manifest_reader.find_trusted(store, opened.body.id, (KEY,), False), tracker, StopFlag())
    assert tracker.bytes_done == opened.body.object.text_size
    assert tracker.read().percent == 100
