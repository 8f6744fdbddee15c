"""A server is made, configured, started, stopped and looked at."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from matriarch.agent.postgres import processes
from matriarch.agent.postgres.facts import PendingRestart
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.config import settings as server_settings
from matriarch.postgres.conninfo import REWIND_ROLE, STREAM_ROLE
from matriarch.postgres.standby_names import UNSATISFIABLE
from tests.postgres.pgbox import Box, Member, eventually, streaming

pytestmark = pytest.mark.timeout(240)

PASSWORD = "pä s'\\w№"  # not ASCII, quoted, and changed by SASLprep


async def test_initdb_makes_a_database_and_bootstrap_can_be_repeated(box: Box) -> None:
    one = box.member(1)
    identifier = await one.server.datadir.initdb()
    await one.server.lifecycle.start_primary()
    stored = []
    for _ in range(2):
        await one.server.bootstrap.bootstrap_sql("app", "owner", PASSWORD, "root")
        stored.append(await one.value("SELECT array_agg(rolpassword ORDER BY rolname) FROM pg_authid"))
    assert stored[0] == stored[1]  # nothing is written when nothing changed
    status = await one.server.queries.status()
    assert status is not None
    assert (status.in_recovery, status.timeline, status.system_identifier) == (False, 1, identifier)
    assert status.standby_names == UNSATISFIABLE
    assert _login(one, "owner", PASSWORD, "app") == "owner"
    assert await one.value("SHOW data_checksums") == "on"
    locale = "SELECT datlocprovider::text || datlocale FROM pg_database WHERE datname = 'app'"
    assert await one.value(locale) == "bC.UTF-8"  # the builtin provider's
    assert await one.value("SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'app'") == "owner"
    superusers = await one.sql("SELECT rolname FROM pg_roles WHERE rolsuper")
    assert [r["rolname"] for r in superusers] == ["postgres"]
    rights = "SELECT has_table_privilege('matriarch_backup', 'pg_authid', 'SELECT')"
    assert await one.value(rights) is True
    with pytest.raises(subprocess.CalledProcessError):
        _login(one, "postgres", "root", "app")  # nobody asked for superuser access
    assert await one.server.lifecycle.configure(replace(one.settings, superuser_access=True))
    await eventually(lambda: _can_login(one, "postgres", "root"), "the superuser's password counts")
    await one.server.bootstrap.bootstrap_sql("app", "owner", "new", None)
    assert _login(one, "owner", "new", "app") == "owner"
    with pytest.raises(subprocess.CalledProcessError):
        _login(one, "postgres", "root", "app")


async def test_a_database_that_was_renamed_does_not_come_back_empty(box: Box) -> None:
    one = box.member(1, standby_names="")
    await one.server.datadir.initdb()
    await one.server.lifecycle.start_primary()
    await one.sql("CREATE ROLE app LOGIN", database="postgres")  # and there the first leadership ended
    await one.server.bootstrap.bootstrap_sql("app", "app", PASSWORD, None)
    await one.sql("ALTER DATABASE app RENAME TO shop", database="postgres")
    for opened in (True, False):  # False also where data was restored, or taken over by force
        await one.server.bootstrap.bootstrap_sql("app", "app", f"{PASSWORD}{opened}", None, opened=opened)
        assert await _databases(one) == {"postgres", "shop"}
        assert _login(one, "app", f"{PASSWORD}{opened}", "shop") == "app"
    # A copy for which another name was asked, or a cluster that was deleted and made again with another one.
    await one.server.bootstrap.bootstrap_sql("other", "app", PASSWORD, None, opened=True)
    assert await _databases(one) == {"postgres", "shop", "other"}
    await one.sql("COMMENT ON ROLE matriarch_backup IS NULL", database="postgres")  # as an earlier release left it
    await one.server.bootstrap.bootstrap_sql("app", "app", PASSWORD, None, opened=True)
    assert await _databases(one) == {"postgres", "shop", "other"}


async def test_what_an_owner_sets_for_his_database_is_not_for_our_sessions(box: Box) -> None:
    """Every new primary would fail to bring roles and rights up to date, again and again."""
    one = await box.primary()
    for setting in ("role = app", "local_preload_libraries = nowhere", "idle_session_timeout = 1"):
        session = await one.connect(database="postgres")
        await session.execute("SET SESSION AUTHORIZATION app")
        await session.execute("ALTER DATABASE app RESET ALL")
        await session.execute(f"ALTER DATABASE app SET {setting}")
        await session.close()
        await one.server.bootstrap.bootstrap_sql("app", "app", "secret", None, opened=True)
        async with one.server.handle.sessions.new("idle", 5.0, database="app") as own:
            await asyncio.sleep(0.1)
            assert await own.fetchval("SELECT current_user::text") == "postgres"


async def _databases(member: Member) -> set[str]:
    rows = await member.sql("SELECT datname FROM pg_database WHERE NOT datistemplate", database="postgres")
    return {row[0] for row in rows}


async def test_nothing_on_the_disk_weakens_the_rule_for_commits(box: Box) -> None:
    one = await box.primary(names=UNSATISFIABLE)
    with pytest.raises(asyncpg.PostgresError):
        await one.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
    assert await one.server.lifecycle.stop("fast")
    (one.paths.pgdata / "postgresql.auto.conf").write_text("synchronous_standby_names = ''\nfsync = off\n")
    (one.paths.pgdata / "matriarch.stream.conf").write_text("synchronous_standby_names = ''\n")
    await one.server.lifecycle.start_primary()
    assert await one.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert await one.value("SHOW fsync") == "on"


async def test_settings_are_reloaded_or_wait_for_a_restart(box: Box) -> None:
    one = await box.primary()
    wanted = replace(one.settings, parameters={**one.settings.parameters, "work_mem": "5MB", "max_connections": "60"})
    assert await one.server.lifecycle.configure(wanted)
    assert not await one.server.lifecycle.configure(wanted)
    await eventually(lambda: _shows(one, "work_mem", "5MB"), "the new value")

    async def waits() -> bool:
        status = await one.server.queries.status()
        return status is not None and dict(status.pending_restart) == {"max_connections": PendingRestart("100", "60")}

    await eventually(waits, "one setting waits for a restart")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    status = await one.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}
    assert await one.value("SHOW max_connections") == "60"


@pytest.mark.parametrize("value", ["0", "1kB", "-1"])
async def test_a_size_that_postgres_chooses_itself_asks_for_one_restart_at_most(box: Box, value: str) -> None:
    """At its start it puts what it chose in place of the file's 0, and at a reload finds that they differ."""
    names = ("wal_buffers",) if value == "-1" else ("transaction_buffers", "subtransaction_buffers")
    one = await box.primary(parameters={"shared_buffers": "16MB", **dict.fromkeys(names, value)})
    wanted = replace(one.settings, parameters={**one.settings.parameters, "work_mem": "5MB"})
    assert await one.server.lifecycle.configure(wanted)
    await eventually(lambda: _shows(one, "work_mem", "5MB"), "the new value")
    status = await one.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}, "or it would be restarted again and again"
    wanted = replace(wanted, parameters={**wanted.parameters, **dict.fromkeys(names, "256kB")})
    assert await one.server.lifecycle.configure(wanted)
    await eventually(lambda: _pending(one, "256kB", names[0]), "another value is worth a restart")


async def test_a_standby_keeps_what_its_primary_has_until_that_has_less(box: Box) -> None:
    """With less than the primary, replay pauses (L12): raised on standbys first, lowered on the primary first."""
    one = await box.primary(parameters={"max_connections": "50"})
    two = await box.standby(2, one, parameters={"max_connections": "20"})
    assert await two.value("SHOW max_connections") == "50"
    raised = replace(two.settings, parameters={"max_connections": "70"})
    assert await two.server.lifecycle.configure(raised)
    await eventually(lambda: _pending(two, "70"), "the raised value waits for a restart")
    assert await two.server.lifecycle.stop("fast")
    await two.server.lifecycle.start_standby(two.upstream(one))
    await streaming(one, two)
    assert await two.value("SHOW max_connections") == "70"
    lowered = {"max_connections": "30"}
    await two.server.lifecycle.configure(replace(two.settings, parameters=lowered))
    await eventually(lambda: _pending(two, "50"), "as low as the primary allows")
    assert two.server.handle.limits_raised  # so the agent writes it again, until the primary has less
    await one.server.lifecycle.configure(replace(one.settings, parameters=lowered))
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    await streaming(one, two)
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name], 1)
    await eventually(lambda: _replayed(two, lsn), "replay goes on")
    await two.server.lifecycle.configure(replace(two.settings, parameters=lowered))
    await eventually(lambda: _pending(two, "30"), "the primary has less now")
    assert not two.server.handle.limits_raised


async def test_a_hung_server_has_no_status_and_gets_it_back(box: Box) -> None:
    one = await box.primary()
    pid = one.server.postmaster()
    assert pid is not None
    stopped = [pid, *(p.pid for p in processes.children(pid))]
    for process in stopped:
        os.kill(process, signal.SIGSTOP)
    async with asyncio.timeout(5):
        assert await one.server.queries.status(timeout=0.3) is None
        with pytest.raises(Unavailable):
            await one.server.queries.replication(timeout=0.3)
        assert not await one.server.lifecycle.stop("fast", 0.3)
    for process in stopped:
        os.kill(process, signal.SIGCONT)
    await eventually(lambda: one.server.postmaster() is None, "the stop that was asked for")
    assert await one.server.queries.status() is None


async def test_a_stop_is_final_before_the_archiver_ends(
    box: Box, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Clients wait for a switchover, and nobody for one more command of the archiver."""
    slow = {"archive_mode": "on", "archive_command": f"test ! -e {tmp_path}/slow || sleep 60", "archive_timeout": "0"}
    monkeypatch.setattr(server_settings, "_ARCHIVE", {**server_settings._ARCHIVE, "on": slow})
    one = await box.primary(archive="on")
    two = await box.standby(2, one)
    await streaming(one, two)
    (tmp_path / "slow").touch()
    await one.sql("CREATE TABLE t AS SELECT 1 AS n")
    await one.sql("SELECT pg_switch_wal()")
    assert await one.server.lifecycle.stop("fast", 20, final=True)
    assert not await one.server.lifecycle.wait_until_exited(0.1)
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"
    await eventually(lambda: _replayed(two, control.checkpoint + 1), "the standby has the last record")
    one.kill()
    for pid in processes.working_in(one.paths.pgdata):
        os.kill(pid, signal.SIGKILL)
    await eventually(lambda: not processes.working_in(one.paths.pgdata), "nothing is left")
    await one.server.lifecycle.start_primary()
    assert await one.value("SELECT n FROM t") == 1


async def test_what_extensions_keep_is_written_after_the_data_is_final(box: Box) -> None:
    """The postmaster writes the history of pg_stat_statements as it exits: one that is killed loses all of it."""
    parameters = {"shared_preload_libraries": "pg_stat_statements"}
    one = await box.primary(archive="ready", parameters=parameters)
    await one.sql("CREATE EXTENSION pg_stat_statements")
    await one.sql("SELECT 1 AS remembered")
    assert await one.server.lifecycle.stop("fast", 20, final=True)
    assert await one.server.lifecycle.wait_until_exited(10)
    await one.server.lifecycle.start_primary()
    assert await one.value("SELECT count(*) FROM pg_stat_statements WHERE query LIKE '%AS remembered'") == 1


async def test_a_new_agent_finds_the_server_that_runs(box: Box) -> None:
    one = await box.primary()
    pid = one.server.postmaster()
    await one.restart_agent()
    assert one.server.postmaster() == pid
    assert await one.server.queries.status() is not None
    with pytest.raises(Refused, match="still using"):
        await one.server.lifecycle.start_primary()
    one.kill()
    assert one.server.postmaster() is None
    await one.restart_agent()
    assert one.server.postmaster() is None
    await one.server.lifecycle.start_primary()


async def test_what_outlives_a_killed_postmaster_keeps_others_out(box: Box) -> None:
    one = await box.primary()
    busy = await one.connect()
    pid = busy.get_server_pid()
    os.kill(pid, signal.SIGSTOP)  # as in the middle of a long computation
    postmaster = one.server.postmaster()
    assert postmaster is not None
    os.kill(postmaster, signal.SIGKILL)
    assert one.spawner.child is not None
    one.spawner.child.wait()
    await eventually(lambda: processes.working_in(one.paths.pgdata) == [pid], "one backend is left")
    with pytest.raises(Refused, match="still using"):
        await one.server.lifecycle.start_primary()
    os.kill(pid, signal.SIGKILL)
    await eventually(lambda: not processes.working_in(one.paths.pgdata), "nothing is left")
    # in a container the pid in the lock files may be anybody's by now, also a thread's
    lock = one.paths.pgdata / "postmaster.pid"
    socket = next(one.paths.socket_dir.glob(".s.PGSQL.*.lock"))  # outlives a container in its Pod, too
    # PostgreSQL takes its parent's number for stale, and nobody else's.
    with subprocess.Popen(["sleep", "60"]) as anybody:  # noqa: ASYNC220 - it begins at once
        for left in (lock, socket):
            left.write_text("\n".join([str(anybody.pid), *left.read_text().splitlines()[1:]]) + "\n")
        await one.server.lifecycle.start_primary()
        anybody.kill()
    assert await one.value("SELECT 1") == 1
    busy.terminate()


async def test_a_release_that_may_lose_writes_is_refused(box: Box) -> None:
    one = await box.primary()
    assert await one.server.lifecycle.stop("fast")
    await one.restart_agent()
    (box.bin / "postgres").write_text("#!/bin/sh\necho 'postgres (PostgreSQL) 17.4 (Debian 17.4-1)'\n")
    with pytest.raises(Refused, match=r"17\.5 or newer"):
        await one.server.lifecycle.start_primary()


async def test_clients_sessions_are_ended_and_the_agents_are_not(box: Box) -> None:
    one = await box.primary()
    clients = [await one.connect() for _ in range(3)]
    await one.server.queries.status()
    assert await one.server.following.end_client_sessions() == 3
    for client in clients:
        with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
            await client.fetch("SELECT 1")
        client.terminate()
    assert await one.server.queries.status() is not None


async def test_a_configured_server_is_needed_before_a_start(box: Box) -> None:
    one = box.member(1)
    with pytest.raises(Refused, match="no database"):
        await one.server.lifecycle.start_primary()
    one.server.handle.settings = None
    with pytest.raises(Refused, match="configure"):
        await one.server.lifecycle.start_primary()


def _login(member: Member, user: str, password: str, database: str) -> str:
    secret = "'" + password.replace("\\", "\\\\").replace("'", "\\'") + "'"
    target = f"host={member.instance} hostaddr={member.address} port={member.box.port} user={user} dbname={database}"
    tls = f"sslmode=verify-full sslrootcert={member.paths.tls}/ca.crt"
    return member.psql("-c", "SELECT current_user", connection=f"{target} {tls} password={secret}")


def _can_login(member: Member, user: str, password: str) -> bool:
    with suppress(subprocess.CalledProcessError):
        return _login(member, user, password, "app") == user
    return False


async def _shows(member: Member, name: str, value: str) -> bool:
    return await member.value("SELECT current_setting($1)", name) == value


async def _pending(member: Member, wanted: str, name: str = "max_connections") -> bool:
    status = await member.server.queries.status()
    waiting = status.pending_restart.get(name) if status is not None else None
    return waiting is not None and waiting.wanted == wanted


async def _replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn


async def test_clients_that_come_during_a_stop_and_say_nothing_do_not_hold_it_up(box: Box) -> None:
    one = await box.primary()
    (checkpointer,) = one.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)  # the stop waits for it, and PostgreSQL answers whoever comes
    stop = asyncio.create_task(one.server.lifecycle.stop("fast", timeout=30))
    late: list[asyncio.StreamWriter] = []
    try:
        await eventually(lambda: one.children("walwriter") == [], "the stop is under way")
        late += [(await asyncio.open_connection(one.address, one.settings.port))[1] for _ in range(3)]
        await asyncio.sleep(0.2)  # each has a process that waits for its first word, for a minute
        assert not stop.done()
    finally:
        os.kill(checkpointer, signal.SIGCONT)
    try:
        assert await stop
    finally:
        for writer in late:
            writer.close()
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"


async def test_a_stop_waits_for_the_heir_and_not_for_a_replica_that_hangs(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    (receiver,) = three.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)
    try:
        await one.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) i")
        others = [s.pid for s in await one.server.queries.replication() if s.application_name != two.name]
        assert len(others) == 1
        assert await one.server.lifecycle.stop("fast", timeout=3, late=others), (
            "it would wait for wal_sender_timeout, 5 s"
        )
    finally:
        os.kill(receiver, signal.SIGCONT)
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"
    await eventually(lambda: _replayed(two, control.checkpoint + 1), "the heir has the last record")


async def test_settings_are_not_lowered_below_what_the_data_holds(box: Box) -> None:
    """PostgreSQL would end at each start: on a primary one failover after the other, with the same end."""
    one = await box.primary(parameters={"max_prepared_transactions": "5"})
    await one.server.slots.ensure_slots({f"matriarch_{i}": None for i in (2, 3, 4)})
    session = await one.connect()
    await session.execute("BEGIN; CREATE TABLE t (i int); PREPARE TRANSACTION 'left'")
    for i in range(4):  # as four subscriptions have
        await session.execute(
            f"SELECT pg_replication_origin_create('o{i}'), pg_replication_origin_advance('o{i}', '0/1')"
        )
    await session.execute("CHECKPOINT")
    lowered = replace(one.settings, parameters={"max_prepared_transactions": "0", "max_replication_slots": "1"})
    await one.server.lifecycle.configure(lowered)
    await session.execute("BEGIN; CREATE TABLE u (i int); PREPARE TRANSACTION 'in the WAL alone'")
    one.kill()
    await one.server.lifecycle.start_primary()
    assert await _values(one) == ("5", "4")
    await one.server.lifecycle.configure(lowered)
    await eventually(lambda: _pending(one, "2", "max_prepared_transactions"), "it is known now how many there are")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    assert await _values(one) == ("2", "4")
    await one.server.lifecycle.configure(lowered)
    status = await one.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}, "or it would be restarted again and again"
    assert one.server.handle.limits_raised
    for name in ("left", "in the WAL alone"):
        await one.sql(f"ROLLBACK PREPARED '{name}'")
    await one.sql("SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin")
    await one.sql(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name > 'matriarch_2'"
    )
    await one.server.lifecycle.configure(lowered)
    await eventually(lambda: _pending(one, "0", "max_prepared_transactions"), "nothing is left")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    assert await _values(one) == ("0", "1")


async def _values(member: Member) -> tuple[object, object]:
    return await member.value("SHOW max_prepared_transactions"), await member.value("SHOW max_replication_slots")


async def test_a_trigger_for_logins_holds_up_none_of_our_own_sessions(box: Box) -> None:
    """One that fails would be a primary that hangs, to the agent of each that is elected."""
    one = await box.primary()
    session = await one.connect(database="postgres")
    await session.execute("""
        CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'nobody logs in'; END $$;
        CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()""")
    with pytest.raises(asyncpg.RaiseError, match="nobody logs in"):
        await one.connect(database="postgres")
    canary = one.server.queries.canary()
    await eventually(canary.outcome, "a commit")
    canary.close()
    await one.restart_agent()
    assert await one.server.queries.status() is not None
    tls = one.paths.tls
    target = (
        f"host={one.instance} hostaddr={one.address} port={box.port} dbname=postgres sslmode=verify-full "
        f"sslrootcert={tls}/ca.crt sslcert={tls}/tls.crt sslkey={tls}/tls.key"
    )
    for role in (REWIND_ROLE, STREAM_ROLE):  # the latter copies logical slots
        assert one.psql("-c", "SELECT current_user", connection=f"{target} user={role}") == role
