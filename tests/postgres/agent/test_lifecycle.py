"""Test how the agent initializes, configures, starts, stops and probes a server."""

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
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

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
    can_read = "SELECT has_table_privilege('matriarch_backup', 'pg_authid', 'SELECT')"
    assert await one.value(can_read) is True
    with pytest.raises(subprocess.CalledProcessError):
        _login(one, "postgres", "root", "app")  # superuser access is not enabled
    assert await one.server.lifecycle.configure(replace(one.settings, superuser_access=True))
    await eventually(lambda: _can_login(one, "postgres", "root"), "the superuser can log in")
    await one.server.bootstrap.bootstrap_sql("app", "owner", "new", None)
    assert _login(one, "owner", "new", "app") == "owner"
    with pytest.raises(subprocess.CalledProcessError):
        _login(one, "postgres", "root", "app")


async def test_renamed_database_is_not_recreated(box: Box) -> None:
    one = box.member(1, standby_names="")
    await one.server.datadir.initdb()
    await one.server.lifecycle.start_primary()
    await one.sql("CREATE ROLE app LOGIN", database="postgres")  # as if the first bootstrap was interrupted here
    await one.server.bootstrap.bootstrap_sql("app", "app", PASSWORD, None)
    await one.sql("ALTER DATABASE app RENAME TO shop", database="postgres")
    for opened in (True, False):  # also False after a restore or a forced takeover
        await one.server.bootstrap.bootstrap_sql("app", "app", f"{PASSWORD}{opened}", None, opened=opened)
        assert await _databases(one) == {"postgres", "shop"}
        assert _login(one, "app", f"{PASSWORD}{opened}", "shop") == "app"
    # A copy or a recreated cluster may specify a different database name.
    await one.server.bootstrap.bootstrap_sql("other", "app", PASSWORD, None, opened=True)
    assert await _databases(one) == {"postgres", "shop", "other"}
    await one.sql("COMMENT ON ROLE matriarch_backup IS NULL", database="postgres")  # as an earlier release left it
    await one.server.bootstrap.bootstrap_sql("app", "app", PASSWORD, None, opened=True)
    assert await _databases(one) == {"postgres", "shop", "other"}


async def test_database_settings_of_owner_do_not_affect_agent_sessions(box: Box) -> None:
    """Otherwise every new primary would repeatedly fail to update roles and privileges."""
    primary = await box.primary()
    for setting in ("role = app", "local_preload_libraries = nowhere", "idle_session_timeout = 1"):
        session = await primary.connect(database="postgres")
        await session.execute("SET SESSION AUTHORIZATION app")
        await session.execute("ALTER DATABASE app RESET ALL")
        await session.execute(f"ALTER DATABASE app SET {setting}")
        await session.close()
        await primary.server.bootstrap.bootstrap_sql("app", "app", "secret", None, opened=True)
        async with primary.server.handle.sessions.new("idle", 5.0, database="app") as agent_session:
            await asyncio.sleep(0.1)
            assert await agent_session.fetchval("SELECT current_user::text") == "postgres"


async def _databases(member: Member) -> set[str]:
    rows = await member.sql("SELECT datname FROM pg_database WHERE NOT datistemplate", database="postgres")
    return {row[0] for row in rows}


async def test_files_on_disk_cannot_weaken_commit_durability(box: Box) -> None:
    primary = await box.primary(names=UNSATISFIABLE)
    with pytest.raises(asyncpg.PostgresError):
        await primary.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
    assert await primary.server.lifecycle.stop("fast")
    (primary.paths.pgdata / "postgresql.auto.conf").write_text("synchronous_standby_names = ''\nfsync = off\n")
    (primary.paths.pgdata / "matriarch.stream.conf").write_text("synchronous_standby_names = ''\n")
    await primary.server.lifecycle.start_primary()
    assert await primary.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert await primary.value("SHOW fsync") == "on"


async def test_settings_are_reloaded_or_wait_for_a_restart(box: Box) -> None:
    primary = await box.primary()
    desired = replace(
        primary.settings, parameters={**primary.settings.parameters, "work_mem": "5MB", "max_connections": "60"}
    )
    assert await primary.server.lifecycle.configure(desired)
    assert not await primary.server.lifecycle.configure(desired)
    await eventually(lambda: _has_setting(primary, "work_mem", "5MB"), "the new value")

    async def waits() -> bool:
        status = await primary.server.queries.status()
        return status is not None and dict(status.pending_restart) == {"max_connections": PendingRestart("100", "60")}

    await eventually(waits, "one setting waits for a restart")
    assert await primary.server.lifecycle.stop("fast")
    await primary.server.lifecycle.start_primary()
    status = await primary.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}
    assert await primary.value("SHOW max_connections") == "60"


@pytest.mark.parametrize("value", ["0", "1kB", "-1"])
async def test_auto_tuned_size_needs_at_most_one_restart(box: Box, value: str) -> None:
    """PostgreSQL replaces a configured 0 with its own value at startup, and sees a difference at each reload."""
    names = ("wal_buffers",) if value == "-1" else ("transaction_buffers", "subtransaction_buffers")
    primary = await box.primary(parameters={"shared_buffers": "16MB", **dict.fromkeys(names, value)})
    desired = replace(primary.settings, parameters={**primary.settings.parameters, "work_mem": "5MB"})
    assert await primary.server.lifecycle.configure(desired)
    await eventually(lambda: _has_setting(primary, "work_mem", "5MB"), "the new value")
    status = await primary.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}, "this would cause a restart loop"
    desired = replace(desired, parameters={**desired.parameters, **dict.fromkeys(names, "256kB")})
    assert await primary.server.lifecycle.configure(desired)
    await eventually(lambda: _is_restart_pending(primary, "256kB", names[0]), "a changed value needs a restart")


async def test_standby_lowers_limits_only_after_primary(box: Box) -> None:
    """A standby with lower limits pauses replay (L12). Raise them on standbys first, and lower them there last."""
    primary = await box.primary(parameters={"max_connections": "50"})
    standby = await box.standby(2, primary, parameters={"max_connections": "20"})
    assert await standby.value("SHOW max_connections") == "50"
    raised = replace(standby.settings, parameters={"max_connections": "70"})
    assert await standby.server.lifecycle.configure(raised)
    await eventually(lambda: _is_restart_pending(standby, "70"), "the raised value waits for a restart")
    assert await standby.server.lifecycle.stop("fast")
    await standby.server.lifecycle.start_standby(standby.upstream(primary))
    await wait_streaming(primary, standby)
    assert await standby.value("SHOW max_connections") == "70"
    lowered = {"max_connections": "30"}
    await standby.server.lifecycle.configure(replace(standby.settings, parameters=lowered))
    await eventually(lambda: _is_restart_pending(standby, "50"), "as low as the primary allows")
    assert standby.server.handle.limits_raised  # the agent keeps reconfiguring until the primary lowers its limit
    await primary.server.lifecycle.configure(replace(primary.settings, parameters=lowered))
    assert await primary.server.lifecycle.stop("fast")
    await primary.server.lifecycle.start_primary()
    await wait_streaming(primary, standby)
    lsn = await primary.server.quorum.write_record()
    await primary.server.quorum.confirm_flushed(lsn, [standby.name], 1)
    await eventually(lambda: _has_replayed(standby, lsn), "replay continues")
    await standby.server.lifecycle.configure(replace(standby.settings, parameters=lowered))
    await eventually(lambda: _is_restart_pending(standby, "30"), "the primary's lower limit applies")
    assert not standby.server.handle.limits_raised


async def test_hung_server_has_no_status_and_stops_once_resumed(box: Box) -> None:
    primary = await box.primary()
    pid = primary.server.postmaster()
    assert pid is not None
    stopped = [pid, *(p.pid for p in processes.children(pid))]
    for process in stopped:
        os.kill(process, signal.SIGSTOP)
    async with asyncio.timeout(5):
        assert await primary.server.queries.status(timeout=0.3) is None
        with pytest.raises(Unavailable):
            await primary.server.queries.replication(timeout=0.3)
        assert not await primary.server.lifecycle.stop("fast", 0.3)
    for process in stopped:
        os.kill(process, signal.SIGCONT)
    await eventually(lambda: primary.server.postmaster() is None, "the requested stop completes")
    assert await primary.server.queries.status() is None


async def test_a_stop_is_final_before_the_archiver_ends(
    box: Box, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Clients are waiting during a switchover, so it must not wait for another archive command."""
    slow = {"archive_mode": "on", "archive_command": f"test ! -e {tmp_path}/slow || sleep 60", "archive_timeout": "0"}
    monkeypatch.setattr(server_settings, "_ARCHIVE", {**server_settings._ARCHIVE, "on": slow})
    one = await box.primary(archive="on")
    two = await box.standby(2, one)
    await wait_streaming(one, two)
    (tmp_path / "slow").touch()
    await one.sql("CREATE TABLE t AS SELECT 1 AS n")
    await one.sql("SELECT pg_switch_wal()")
    assert await one.server.lifecycle.stop("fast", 20, final=True)
    assert not await one.server.lifecycle.wait_until_exited(0.1)
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"
    await eventually(lambda: _has_replayed(two, control.checkpoint + 1), "the standby has the last record")
    one.kill()
    for pid in processes.working_in(one.paths.pgdata):
        os.kill(pid, signal.SIGKILL)
    await eventually(lambda: not processes.working_in(one.paths.pgdata), "nothing is left")
    await one.server.lifecycle.start_primary()
    assert await one.value("SELECT n FROM t") == 1


async def test_final_stop_preserves_pg_stat_statements(box: Box) -> None:
    """The postmaster saves pg_stat_statements as it exits, so killing it would lose all statistics."""
    parameters = {"shared_preload_libraries": "pg_stat_statements"}
    primary = await box.primary(archive="ready", parameters=parameters)
    await primary.sql("CREATE EXTENSION pg_stat_statements")
    await primary.sql("SELECT 1 AS remembered")
    assert await primary.server.lifecycle.stop("fast", 20, final=True)
    assert await primary.server.lifecycle.wait_until_exited(10)
    await primary.server.lifecycle.start_primary()
    assert await primary.value("SELECT count(*) FROM pg_stat_statements WHERE query LIKE '%AS remembered'") == 1


async def test_restarted_agent_finds_running_server(box: Box) -> None:
    primary = await box.primary()
    pid = primary.server.postmaster()
    await primary.restart_agent()
    assert primary.server.postmaster() == pid
    assert await primary.server.queries.status() is not None
    with pytest.raises(Refused, match="still using"):
        await primary.server.lifecycle.start_primary()
    primary.kill()
    assert primary.server.postmaster() is None
    await primary.restart_agent()
    assert primary.server.postmaster() is None
    await primary.server.lifecycle.start_primary()


async def test_orphaned_backend_blocks_start_but_stale_lock_files_do_not(box: Box) -> None:
    primary = await box.primary()
    busy = await primary.connect()
    pid = busy.get_server_pid()
    os.kill(pid, signal.SIGSTOP)  # as in the middle of a long computation
    postmaster = primary.server.postmaster()
    assert postmaster is not None
    os.kill(postmaster, signal.SIGKILL)
    assert primary.spawner.child is not None
    primary.spawner.child.wait()
    await eventually(lambda: processes.working_in(primary.paths.pgdata) == [pid], "one backend is left")
    with pytest.raises(Refused, match="still using"):
        await primary.server.lifecycle.start_primary()
    os.kill(pid, signal.SIGKILL)
    await eventually(lambda: not processes.working_in(primary.paths.pgdata), "nothing is left")
    # In a container, the PID in the lock files may have been reused by any process or thread.
    lock = primary.paths.pgdata / "postmaster.pid"
    socket = next(primary.paths.socket_dir.glob(".s.PGSQL.*.lock"))  # also survives a container restart
    # PostgreSQL treats a live PID as stale only if it is its parent's.
    with subprocess.Popen(["sleep", "60"]) as unrelated:  # noqa: ASYNC220 - returns immediately
        for lock_file in (lock, socket):
            lock_file.write_text("\n".join([str(unrelated.pid), *lock_file.read_text().splitlines()[1:]]) + "\n")
        await primary.server.lifecycle.start_primary()
        unrelated.kill()
    assert await primary.value("SELECT 1") == 1
    busy.terminate()


async def test_a_release_that_may_lose_writes_is_refused(box: Box) -> None:
    primary = await box.primary()
    assert await primary.server.lifecycle.stop("fast")
    await primary.restart_agent()
    (box.bin / "postgres").write_text("#!/bin/sh\necho 'postgres (PostgreSQL) 17.4 (Debian 17.4-1)'\n")
    with pytest.raises(Refused, match=r"17\.5 or newer"):
        await primary.server.lifecycle.start_primary()


async def test_ending_client_sessions_keeps_agent_sessions(box: Box) -> None:
    primary = await box.primary()
    clients = [await primary.connect() for _ in range(3)]
    await primary.server.queries.status()
    assert await primary.server.following.end_client_sessions() == 3
    for client in clients:
        with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
            await client.fetch("SELECT 1")
        client.terminate()
    assert await primary.server.queries.status() is not None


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


async def _has_setting(member: Member, name: str, value: str) -> bool:
    return await member.value("SELECT current_setting($1)", name) == value


async def _is_restart_pending(member: Member, desired: str, name: str = "max_connections") -> bool:
    status = await member.server.queries.status()
    waiting = status.pending_restart.get(name) if status is not None else None
    return waiting is not None and waiting.wanted == desired


async def _has_replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn


async def test_silent_connections_do_not_delay_a_stop(box: Box) -> None:
    primary = await box.primary()
    (checkpointer,) = primary.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)  # holds up the stop while PostgreSQL still accepts connections
    stop = asyncio.create_task(primary.server.lifecycle.stop("fast", timeout=30))
    late: list[asyncio.StreamWriter] = []
    try:
        await eventually(lambda: primary.children("walwriter") == [], "the stop is under way")
        late += [(await asyncio.open_connection(primary.address, primary.settings.port))[1] for _ in range(3)]
        await asyncio.sleep(0.2)  # each backend waits up to a minute for a startup packet
        assert not stop.done()
    finally:
        os.kill(checkpointer, signal.SIGCONT)
    try:
        assert await stop
    finally:
        for writer in late:
            writer.close()
    control = await primary.server.datadir.control_data()
    assert control is not None
    assert control.state == "shut down"


async def test_stop_waits_for_switchover_target_but_not_for_hung_replica(box: Box) -> None:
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
    await eventually(lambda: _has_replayed(two, control.checkpoint + 1), "the target has the last record")


async def test_settings_are_not_lowered_below_what_the_data_holds(box: Box) -> None:
    """Otherwise PostgreSQL would exit at every start, and so would each new primary after a failover."""
    one = await box.primary(parameters={"max_prepared_transactions": "5"})
    await one.server.slots.ensure_slots({f"matriarch_{i}": None for i in (2, 3, 4)})
    session = await one.connect()
    await session.execute("BEGIN; CREATE TABLE t (i int); PREPARE TRANSACTION 'left'")
    for i in range(4):  # simulates four subscriptions
        await session.execute(
            f"SELECT pg_replication_origin_create('o{i}'), pg_replication_origin_advance('o{i}', '0/1')"
        )
    await session.execute("CHECKPOINT")
    lowered = replace(one.settings, parameters={"max_prepared_transactions": "0", "max_replication_slots": "1"})
    await one.server.lifecycle.configure(lowered)
    await session.execute("BEGIN; CREATE TABLE u (i int); PREPARE TRANSACTION 'in the WAL alone'")
    one.kill()
    await one.server.lifecycle.start_primary()
    assert await _limits(one) == ("5", "4")
    await one.server.lifecycle.configure(lowered)
    await eventually(
        lambda: _is_restart_pending(one, "2", "max_prepared_transactions"), "prepared transactions are counted"
    )
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    assert await _limits(one) == ("2", "4")
    await one.server.lifecycle.configure(lowered)
    status = await one.server.queries.status()
    assert status is not None
    assert status.pending_restart == {}, "this would cause a restart loop"
    assert one.server.handle.limits_raised
    for name in ("left", "in the WAL alone"):
        await one.sql(f"ROLLBACK PREPARED '{name}'")
    await one.sql("SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin")
    await one.sql(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name > 'matriarch_2'"
    )
    await one.server.lifecycle.configure(lowered)
    await eventually(lambda: _is_restart_pending(one, "0", "max_prepared_transactions"), "nothing is left")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()
    assert await _limits(one) == ("0", "1")


async def _limits(member: Member) -> tuple[object, object]:
    return await member.value("SHOW max_prepared_transactions"), await member.value("SHOW max_replication_slots")


async def test_login_trigger_does_not_block_operator_sessions(box: Box) -> None:
    """Otherwise a failing trigger would make every elected primary appear hung to its agent."""
    primary = await box.primary()
    session = await primary.connect(database="postgres")
    await session.execute("""
        CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'nobody logs in'; END $$;
        CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()""")
    with pytest.raises(asyncpg.RaiseError, match="nobody logs in"):
        await primary.connect(database="postgres")
    canary = primary.server.queries.canary()
    await eventually(canary.outcome, "a commit")
    canary.close()
    await primary.restart_agent()
    assert await primary.server.queries.status() is not None
    tls = primary.paths.tls
    target = (
        f"host={primary.instance} hostaddr={primary.address} port={box.port} dbname=postgres sslmode=verify-full "
        f"sslrootcert={tls}/ca.crt sslcert={tls}/tls.crt sslkey={tls}/tls.key"
    )
    for role in (REWIND_ROLE, STREAM_ROLE):  # the latter copies logical slots
        assert primary.psql("-c", "SELECT current_user", connection=f"{target} user={role}") == role
