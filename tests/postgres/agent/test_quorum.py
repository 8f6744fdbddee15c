"""Commits wait for the voters in `synchronous_standby_names`, and the agent verifies that a change took effect."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import asyncpg
import pytest

from dev.kubebox import cgroups
from matriarch.agent.postgres.facts import WalSender
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.instance.sync_commit_overrides import SyncCommitOverride, warnings
from matriarch.postgres.standby_names import UNSATISFIABLE, render_names
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

LOCAL = "127.0.0.1"  # the source address that the kernel uses for connections to any loopback address

pytestmark = pytest.mark.timeout(240)


async def test_standby_names_apply_to_every_new_session(box: Box) -> None:
    primary = await box.primary()
    two = await box.standby(2, primary)
    rule = render_names(1, [two.name])
    await primary.server.quorum.set_standby_names(rule)
    assert await primary.value("SHOW synchronous_standby_names") == rule
    await primary.restart_agent()
    await primary.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await primary.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert await _commit_waits(primary)
    assert await primary.server.lifecycle.stop("fast")
    await primary.server.lifecycle.start_primary()  # starts with the most recently set value
    assert await primary.value("SHOW synchronous_standby_names") == UNSATISFIABLE


@pytest.mark.parametrize("k", [1, 2])
async def test_the_barrier_passes_with_k_voters(box: Box, k: int) -> None:
    primary = await box.primary()
    two = await box.standby(2, primary)
    three = await box.standby(3, primary)
    voters = [two.name, three.name]
    await primary.server.quorum.set_standby_names(render_names(k, voters))
    await primary.server.quorum.barrier(voters, k)
    await primary.sql("CREATE TABLE t (i int)", synchronous_commit="on")
    assert {s.application_name for s in await primary.server.queries.replication()} == set(voters)


@pytest.mark.core
async def test_the_barrier_fails_without_enough_voters(box: Box) -> None:
    primary = await box.primary()
    two = await box.standby(2, primary)
    await primary.server.quorum.set_standby_names(render_names(2, [two.name, "orders-3-aaaa"]))
    with pytest.raises(Unavailable):
        await primary.server.quorum.barrier([two.name, "orders-3-aaaa"], 2, timeout=1.0)
    with pytest.raises(Refused):
        await primary.server.quorum.barrier([two.name], 2)


async def test_barrier_terminates_walsender_that_has_not_reloaded(box: Box) -> None:
    """When k goes from 1 to 2, a walsender with the old setting would release commits that only one voter has (S6)."""
    primary = await box.primary()
    members = [await box.standby(n, primary) for n in (2, 3, 4)]
    names = [m.name for m in members]
    await primary.server.quorum.set_standby_names(render_names(1, names))
    await primary.server.quorum.barrier(names, 1)
    stuck = _sender_pid(await primary.server.queries.replication(), names[2])
    os.kill(stuck, signal.SIGSTOP)
    await primary.server.quorum.set_standby_names(render_names(2, names))
    with pytest.raises(Unavailable, match="did not take effect"):
        await primary.server.quorum.barrier(names, 2, timeout=1.0)  # the stopped walsender cannot terminate
    os.kill(stuck, signal.SIGCONT)
    await primary.server.quorum.barrier(names, 2)
    assert stuck not in {s.pid for s in await primary.server.queries.replication()}
    await wait_streaming(primary, *members)  # the standby reconnects to a walsender with the new setting


async def test_barrier_terminates_stream_of_removed_voter(box: Box) -> None:
    primary = await box.primary()
    two, three = [await box.standby(n, primary) for n in (2, 3)]
    await primary.server.quorum.set_standby_names(render_names(1, [two.name, three.name]))
    (receiver,) = three.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)  # simulates a failed node before any timeout expires
    await primary.server.quorum.set_standby_names(render_names(1, [two.name]))
    await primary.server.quorum.barrier([two.name], 1, also=[two.name, three.name])
    assert {s.application_name for s in await primary.server.queries.replication()} == {two.name}
    os.kill(receiver, signal.SIGCONT)


async def test_probe_detects_setting_that_is_shown_but_not_enforced(box: Box) -> None:
    """With the checkpointer stopped, sessions show the new setting but acknowledge commits under the old one (S5)."""
    primary = await box.primary()
    assert not await primary.server.quorum.probe_sync_rep(timeout=0.3)
    (checkpointer,) = primary.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    await primary.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await primary.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert not await _commit_waits(primary, within=10)
    assert not await primary.server.quorum.probe_sync_rep(timeout=0.5)
    os.kill(checkpointer, signal.SIGCONT)
    assert await primary.server.quorum.probe_sync_rep()
    assert await _commit_waits(primary)
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'matriarch'"
    assert await primary.value(waiting) == 0


@pytest.mark.core
async def test_commits_wait_for_voters_immediately_after_startup(box: Box) -> None:
    primary = await box.primary(names=UNSATISFIABLE)
    assert await _commit_waits(primary)
    primary.kill()
    await primary.server.lifecycle.start_primary()
    assert await _commit_waits(primary)


async def test_agent_writes_never_wait_for_voters(box: Box) -> None:
    primary = box.member(1, standby_names=UNSATISFIABLE)
    await primary.server.datadir.initdb()
    await primary.server.lifecycle.start_primary()
    async with asyncio.timeout(30):
        await primary.server.bootstrap.bootstrap_sql("app", "app", "secret", "super")
        await primary.server.slots.ensure_slots({"matriarch_2": None})
        await primary.server.quorum.write_record()
        await primary.server.quorum.checkpoint()
    assert await _canary_succeeds(primary, 2.0)


async def _canary_succeeds(member: Member, within: float) -> bool:
    """Poll a canary as the agent's loop does, and return whether it succeeds in time."""
    with closing(member.server.queries.canary()) as attempt:
        for _ in range(round(within / 0.01)):
            if (succeeded := attempt.outcome()) is not None:
                return succeeded
            await asyncio.sleep(0.01)
    return False


async def test_canary_distinguishes_hung_server_from_connection_limit(box: Box) -> None:
    primary = await box.primary(parameters={"max_connections": "12", "superuser_reserved_connections": "1"})
    assert await _canary_succeeds(primary, 2.0)
    sessions: list[asyncpg.Connection[asyncpg.Record]] = []
    with suppress(asyncpg.TooManyConnectionsError):
        while len(sessions) < 20:
            sessions.append(await primary.connect())
    assert len(sessions) < 20
    assert await _canary_succeeds(primary, 2.0)
    for session in sessions:
        await session.close()
    pid = primary.server.postmaster()
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    assert not await _canary_succeeds(primary, 0.5)
    os.kill(pid, signal.SIGCONT)
    await eventually(lambda: _canary_succeeds(primary, 2.0), "the server responds again")


async def test_second_stream_with_a_voters_name_is_terminated(box: Box) -> None:
    """Two connections with the same application name would count as two voters (S7)."""
    primary = await box.primary()
    two = await box.standby(2, primary)
    tls = two.paths.tls
    forged = (
        f"host=orders-1 hostaddr={primary.address} port={box.port} user=matriarch_clone application_name={two.name} "
        f"sslmode=verify-full sslrootcert={tls}/ca.crt sslcert={tls}/tls.crt sslkey={tls}/tls.key"
    )
    folder = box.root / "received"
    folder.mkdir()
    other = await asyncio.create_subprocess_exec(
        str(box.bin / "pg_receivewal"), "-D", str(folder), "-d", forged, "--synchronous", "--no-loop"
    )
    await eventually(lambda: _has_senders(primary, two.name, 2), "two streams with the same name")
    terminated = await primary.server.slots.terminate_foreign_walsenders({two.name: LOCAL})
    assert [s.role for s in terminated] == ["matriarch_clone"]
    assert await other.wait() != 0
    await eventually(lambda: _has_senders(primary, two.name, 1), "one stream is left")
    assert await primary.server.slots.terminate_foreign_walsenders({two.name: LOCAL}) == []
    moved = await primary.server.slots.terminate_foreign_walsenders({two.name: "10.9.9.9"})  # not the Pod's address
    assert [s.application_name for s in moved] == [two.name]


async def test_member_slots_are_created_advanced_and_dropped(box: Box) -> None:
    primary = await box.primary()
    two = await box.standby(2, primary)
    await primary.server.slots.ensure_slots({two.slot: None, "matriarch_3": None})
    await two.server.slots.ensure_slots({"matriarch_1": None, "matriarch_3": None})  # standbys keep them too
    await primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    lsn = await primary.server.quorum.write_record()
    await primary.server.quorum.confirm_flushed(lsn, [two.name], 1)
    before = {s.name: s.restart_lsn for s in await two.server.slots.member_slots()}
    await eventually(lambda: _slot_has_advanced(two, lsn), "the standby's slot moves")
    assert all((before[n] or 0) < lsn for n in before)
    # A slot never moves backwards, and an active slot advances on its own.
    await primary.server.slots.ensure_slots({two.slot: 1, "matriarch_3": lsn})
    slots = {s.name: s for s in await primary.server.slots.member_slots()}
    assert slots[two.slot].active
    assert slots["matriarch_3"].restart_lsn == lsn
    await primary.server.slots.ensure_slots({})
    assert [s.name for s in await primary.server.slots.member_slots()] == [two.slot]  # an active slot is kept


async def _slot_has_advanced(member: Member, lsn: int) -> bool:
    await member.server.slots.ensure_slots({"matriarch_1": None, "matriarch_3": lsn})
    return {s.name: s.restart_lsn for s in await member.server.slots.member_slots()}["matriarch_3"] == lsn


async def _commit_waits(member: Member, *, within: float = 0.5) -> bool:
    """Return whether a client's commit is still unacknowledged after `within` seconds."""
    session = await member.connect()
    try:
        async with asyncio.timeout(within):
            await session.execute("CREATE TABLE IF NOT EXISTS w (i int); INSERT INTO w VALUES (1)")
    except TimeoutError:
        return True
    else:
        return False
    finally:
        session.terminate()


async def _has_senders(member: Member, name: str, number: int) -> bool:
    return [s.application_name for s in await member.server.queries.replication()].count(name) == number


def _sender_pid(senders: list[WalSender], name: str) -> int:
    return next(s.pid for s in senders if s.application_name == name)


async def test_overrides_that_disable_synchronous_commit_are_found(box: Box) -> None:
    primary = await box.primary()
    assert await primary.server.queries.sync_commit_overrides() == []
    for statement in (
        'CREATE ROLE "Fast one" LOGIN',
        "CREATE ROLE plain LOGIN",
        "CREATE ROLE team",
        'ALTER ROLE "Fast one" SET synchronous_commit = off',
        "ALTER ROLE plain SET synchronous_commit = remote_apply",
        "ALTER ROLE team SET synchronous_commit = off",  # ignored, because the role cannot log in
        "ALTER ROLE plain IN DATABASE postgres SET synchronous_commit = FALSE",
        "ALTER DATABASE template1 SET synchronous_commit TO local",
    ):
        await primary.sql(statement)
    assert await primary.server.queries.sync_commit_overrides() == [
        SyncCommitOverride("", "template1", "local"),
        SyncCommitOverride('"Fast one"', "", "off"),
        SyncCommitOverride("plain", "postgres", "false"),
    ]
    (first, *_) = warnings(await primary.server.queries.sync_commit_overrides())
    await primary.sql(first.rpartition(": ")[2])
    assert len(await primary.server.queries.sync_commit_overrides()) == 2, "the suggested SQL removes the override"
    await primary.sql("CREATE SUBSCRIPTION orders CONNECTION 'host=x' PUBLICATION p WITH (connect = false)")
    assert len(await primary.server.queries.sync_commit_overrides()) == 2, "a disabled subscription is ignored"
    await primary.sql("ALTER SUBSCRIPTION orders ENABLE")
    (*_, last) = await primary.server.queries.sync_commit_overrides()
    assert last == SyncCommitOverride("", "app", "off", "orders")
    await primary.sql(warnings([last])[0].rpartition(": ")[2])
    assert len(await primary.server.queries.sync_commit_overrides()) == 2


@contextmanager
def _no_more_processes(postmaster: int) -> Iterator[None]:
    """Prevent the postmaster from forking, as when a Pod reaches its PID limit."""
    with cgroups.temporary("pids") as folder:
        (folder / "pids.max").write_text("1")
        original = cgroups.of_process(postmaster, "pids")
        (folder / "cgroup.procs").write_text(str(postmaster))
        try:
            yield
        finally:
            (original / "cgroup.procs").write_text(str(postmaster))


async def test_server_that_cannot_fork_counts_as_responsive(box: Box) -> None:
    """Existing sessions keep working, and a failover would disconnect them."""
    primary = await box.primary()
    postmaster = primary.server.postmaster()
    assert postmaster is not None
    with _no_more_processes(postmaster):
        assert await _canary_succeeds(primary, 2.0)
        assert await primary.server.queries.status() is not None
    assert "could not fork" in primary.log.read_text()
