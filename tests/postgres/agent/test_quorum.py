"""Commits wait for whom the rule names, and a new rule is proved to be in force."""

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
from tests.postgres.pgbox import Box, Member, eventually, streaming

LOCAL = "127.0.0.1"  # from where the kernel lets connections to any loopback address come

pytestmark = pytest.mark.timeout(240)


async def test_names_are_in_force_for_every_new_session(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    rule = render_names(1, [two.name])
    await one.server.quorum.set_standby_names(rule)
    assert await one.value("SHOW synchronous_standby_names") == rule
    await one.restart_agent()
    await one.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await one.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert await _commit_waits(one)
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()  # the rule of the last set is what it begins with
    assert await one.value("SHOW synchronous_standby_names") == UNSATISFIABLE


@pytest.mark.parametrize("k", [1, 2])
async def test_the_barrier_passes_with_k_voters(box: Box, k: int) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    voters = [two.name, three.name]
    await one.server.quorum.set_standby_names(render_names(k, voters))
    await one.server.quorum.barrier(voters, k)
    await one.sql("CREATE TABLE t (i int)", synchronous_commit="on")
    assert {s.application_name for s in await one.server.queries.replication()} == set(voters)


@pytest.mark.core
async def test_the_barrier_fails_without_enough_voters(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.server.quorum.set_standby_names(render_names(2, [two.name, "orders-3-aaaa"]))
    with pytest.raises(Unavailable):
        await one.server.quorum.barrier([two.name, "orders-3-aaaa"], 2, timeout=1.0)
    with pytest.raises(Refused):
        await one.server.quorum.barrier([two.name], 2)


async def test_the_barrier_ends_a_sender_that_did_not_read_the_new_rule(box: Box) -> None:
    """From k=1 to k=2: a sender with the old rule in mind would release commits that one voter has (S6)."""
    one = await box.primary()
    members = [await box.standby(n, one) for n in (2, 3, 4)]
    names = [m.name for m in members]
    await one.server.quorum.set_standby_names(render_names(1, names))
    await one.server.quorum.barrier(names, 1)
    stuck = _sender(await one.server.queries.replication(), names[2])
    os.kill(stuck, signal.SIGSTOP)
    await one.server.quorum.set_standby_names(render_names(2, names))
    with pytest.raises(Unavailable, match="did not take effect"):
        await one.server.quorum.barrier(names, 2, timeout=1.0)  # it is told to end, and cannot
    os.kill(stuck, signal.SIGCONT)
    await one.server.quorum.barrier(names, 2)
    assert stuck not in {s.pid for s in await one.server.queries.replication()}
    await streaming(one, *members)  # it came back as a sender that has the rule


async def test_a_barrier_over_a_removed_voter_ends_its_stream(box: Box) -> None:
    one = await box.primary()
    two, three = [await box.standby(n, one) for n in (2, 3)]
    await one.server.quorum.set_standby_names(render_names(1, [two.name, three.name]))
    (receiver,) = three.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)  # silent, as a lost node is before the time-outs
    await one.server.quorum.set_standby_names(render_names(1, [two.name]))
    await one.server.quorum.barrier([two.name], 1, also=[two.name, three.name])
    assert {s.application_name for s in await one.server.queries.replication()} == {two.name}
    os.kill(receiver, signal.SIGCONT)


async def test_the_probe_sees_what_show_does_not(box: Box) -> None:
    """With the checkpointer stopped, sessions show the new rule and acknowledge by the old (S5)."""
    one = await box.primary()
    assert not await one.server.quorum.probe_sync_rep(timeout=0.3)
    (checkpointer,) = one.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    await one.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await one.value("SHOW synchronous_standby_names") == UNSATISFIABLE
    assert not await _commit_waits(one, within=10)
    assert not await one.server.quorum.probe_sync_rep(timeout=0.5)
    os.kill(checkpointer, signal.SIGCONT)
    assert await one.server.quorum.probe_sync_rep()
    assert await _commit_waits(one)
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'matriarch'"
    assert await one.value(waiting) == 0


@pytest.mark.core
async def test_the_rule_holds_from_the_first_moment_of_a_start(box: Box) -> None:
    one = await box.primary(names=UNSATISFIABLE)
    assert await _commit_waits(one)
    one.kill()
    await one.server.lifecycle.start_primary()
    assert await _commit_waits(one)


async def test_own_work_never_waits_for_voters(box: Box) -> None:
    one = box.member(1, standby_names=UNSATISFIABLE)
    await one.server.datadir.initdb()
    await one.server.lifecycle.start_primary()
    async with asyncio.timeout(30):
        await one.server.bootstrap.bootstrap_sql("app", "app", "secret", "super")
        await one.server.slots.ensure_slots({"matriarch_2": None})
        await one.server.quorum.write_record()
        await one.server.quorum.checkpoint()
    assert await _canary(one, 2.0)


async def _canary(member: Member, within: float) -> bool:
    """As the agent's turns look at it."""
    with closing(member.server.queries.canary()) as attempt:
        for _ in range(round(within / 0.01)):
            if (good := attempt.outcome()) is not None:
                return good
            await asyncio.sleep(0.01)
    return False


async def test_the_canary_tells_a_hung_server_from_a_full_one(box: Box) -> None:
    one = await box.primary(parameters={"max_connections": "12", "superuser_reserved_connections": "1"})
    assert await _canary(one, 2.0)
    sessions: list[asyncpg.Connection[asyncpg.Record]] = []
    with suppress(asyncpg.TooManyConnectionsError):
        while len(sessions) < 20:
            sessions.append(await one.connect())
    assert len(sessions) < 20
    assert await _canary(one, 2.0)
    for session in sessions:
        await session.close()
    pid = one.server.postmaster()
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    assert not await _canary(one, 0.5)
    os.kill(pid, signal.SIGCONT)
    await eventually(lambda: _canary(one, 2.0), "it answers again")


async def test_a_second_stream_of_a_voters_name_is_ended(box: Box) -> None:
    """Two connections of one name would count as two voters (S7)."""
    one = await box.primary()
    two = await box.standby(2, one)
    tls = two.paths.tls
    forged = (
        f"host=orders-1 hostaddr={one.address} port={box.port} user=matriarch_clone application_name={two.name} "
        f"sslmode=verify-full sslrootcert={tls}/ca.crt sslcert={tls}/tls.crt sslkey={tls}/tls.key"
    )
    folder = box.root / "received"
    folder.mkdir()
    other = await asyncio.create_subprocess_exec(
        str(box.bin / "pg_receivewal"), "-D", str(folder), "-d", forged, "--synchronous", "--no-loop"
    )
    await eventually(lambda: _senders(one, two.name, 2), "two streams of one name")
    ended = await one.server.slots.terminate_foreign_walsenders({two.name: LOCAL})
    assert [s.role for s in ended] == ["matriarch_clone"]
    assert await other.wait() != 0
    await eventually(lambda: _senders(one, two.name, 1), "one stream is left")
    assert await one.server.slots.terminate_foreign_walsenders({two.name: LOCAL}) == []
    moved = await one.server.slots.terminate_foreign_walsenders({two.name: "10.9.9.9"})  # not where that pod is
    assert [s.application_name for s in moved] == [two.name]


async def test_slots_follow_their_members(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.server.slots.ensure_slots({two.slot: None, "matriarch_3": None})
    await two.server.slots.ensure_slots({"matriarch_1": None, "matriarch_3": None})  # standbys keep them too
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name], 1)
    before = {s.name: s.restart_lsn for s in await two.server.slots.member_slots()}
    await eventually(lambda: _advanced(two, lsn), "the standby's slot moves")
    assert all((before[n] or 0) < lsn for n in before)
    await one.server.slots.ensure_slots(
        {two.slot: 1, "matriarch_3": lsn}
    )  # never backwards, and one in use moves by itself
    slots = {s.name: s for s in await one.server.slots.member_slots()}
    assert slots[two.slot].active
    assert slots["matriarch_3"].restart_lsn == lsn
    await one.server.slots.ensure_slots({})
    assert [s.name for s in await one.server.slots.member_slots()] == [two.slot]  # in use: not taken away


async def _advanced(member: Member, lsn: int) -> bool:
    await member.server.slots.ensure_slots({"matriarch_1": None, "matriarch_3": lsn})
    return {s.name: s.restart_lsn for s in await member.server.slots.member_slots()}["matriarch_3"] == lsn


async def _commit_waits(member: Member, *, within: float = 0.5) -> bool:
    """Whether a client's commit is still not acknowledged after so many seconds."""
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


async def _senders(member: Member, name: str, number: int) -> bool:
    return [s.application_name for s in await member.server.queries.replication()].count(name) == number


def _sender(senders: list[WalSender], name: str) -> int:
    return next(s.pid for s in senders if s.application_name == name)


async def test_who_has_commits_not_wait_is_found(box: Box) -> None:
    one = await box.primary()
    assert await one.server.queries.sync_commit_overrides() == []
    for statement in (
        'CREATE ROLE "Fast one" LOGIN',
        "CREATE ROLE plain LOGIN",
        "CREATE ROLE team",
        'ALTER ROLE "Fast one" SET synchronous_commit = off',
        "ALTER ROLE plain SET synchronous_commit = remote_apply",
        "ALTER ROLE team SET synchronous_commit = off",  # nobody logs in as it
        "ALTER ROLE plain IN DATABASE postgres SET synchronous_commit = FALSE",
        "ALTER DATABASE template1 SET synchronous_commit TO local",
    ):
        await one.sql(statement)
    assert await one.server.queries.sync_commit_overrides() == [
        SyncCommitOverride("", "template1", "local"),
        SyncCommitOverride('"Fast one"', "", "off"),
        SyncCommitOverride("plain", "postgres", "false"),
    ]
    (first, *_) = warnings(await one.server.queries.sync_commit_overrides())
    await one.sql(first.rpartition(": ")[2])
    assert len(await one.server.queries.sync_commit_overrides()) == 2, "what is said to undo it does"
    await one.sql("CREATE SUBSCRIPTION orders CONNECTION 'host=x' PUBLICATION p WITH (connect = false)")
    assert len(await one.server.queries.sync_commit_overrides()) == 2, "it is not enabled"
    await one.sql("ALTER SUBSCRIPTION orders ENABLE")
    (*_, last) = await one.server.queries.sync_commit_overrides()
    assert last == SyncCommitOverride("", "app", "off", "orders")
    await one.sql(warnings([last])[0].rpartition(": ")[2])
    assert len(await one.server.queries.sync_commit_overrides()) == 2


@contextmanager
def _no_more_processes(postmaster: int) -> Iterator[None]:
    """As when a Pod has as many as it may: the postmaster can't fork."""
    with cgroups.temporary("pids") as folder:
        (folder / "pids.max").write_text("1")
        original = cgroups.of_process(postmaster, "pids")
        (folder / "cgroup.procs").write_text(str(postmaster))
        try:
            yield
        finally:
            (original / "cgroup.procs").write_text(str(postmaster))


async def test_who_can_fork_no_more_answers_all_the_same(box: Box) -> None:
    """Those who are connected go on, and a failover would end them."""
    one = await box.primary()
    postmaster = one.server.postmaster()
    assert postmaster is not None
    with _no_more_processes(postmaster):
        assert await _canary(one, 2.0)
        assert await one.server.queries.status() is not None
    assert "could not fork" in one.log.read_text()
