"""Buckets move between shards under writes, whatever is killed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest

from matriarch.jobs.topology_spec import Member
from matriarch.topology.engine import Operation, Outcome
from matriarch.topology.fdw import rebalance
from matriarch.topology.fdw.installation import bucket_schema
from tests.postgres.pgbox import eventually
from tests.topology.fdw.cluster import (
    accounts_on,
    buckets,
    check_entries,
    check_nothing_is_left,
    migrate,
    start,
    writing,
)
from tests.topology.servers import Killed, Servers


async def test_two_shards_to_three_and_back(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    await start(servers)
    await servers.add("s3")
    await servers.journal.begin(Operation("backup", "Backup/nightly"))
    assert (await servers.reconcile()).members["s3"].state == "Joining"
    assert await servers.value("s3", "SELECT to_regnamespace('matriarch_fdw')") is None
    await servers.journal.end()

    async with writing(servers) as load:
        # A long transaction delays the cutover, but not the other clients.
        reader = await servers.client("co")
        await reader.execute("BEGIN; SELECT FROM accounts")
        await servers.reconcile_until(lambda outcome: "long transactions" in outcome.progress)
        monkeypatch.setattr(rebalance, "BLOCKED_SECONDS", 0.0)
        await servers.reconcile_until(lambda outcome: any(problem.needs_user for problem in outcome.problems))
        await reader.close()
        assert buckets(await servers.settle()) == {"s1": 2, "s2": 2, "s3": 2}
        await migrate(servers, "CREATE INDEX CONCURRENTLY ON entries (number)")
        servers.change("s3", leaving=True)
        outcome = await servers.settle()
    assert buckets(outcome) == {"s1": 3, "s2": 3, "s3": 0}
    await check_nothing_is_left(servers, outcome)
    servers.remove("s3")
    await check_entries(servers, load.acknowledged)
    assert load.errors == []
    assert load.longest_wait < 2


@pytest.mark.core
async def test_the_cutover_waits_for_a_target_that_lags(servers: Servers) -> None:
    """The target catches up, and then falls behind again just before the coordinator blocks the writes."""
    await start(servers, buckets=2)
    servers.change("s2", leaving=True)
    await servers.reconcile_until(lambda _: bool(servers.journal.data.get("move", {}).get("started")))
    (bucket,) = servers.journal.data["move"]["buckets"]
    account = (await accounts_on(servers, "s2"))[0]
    acknowledged: list[int] = []
    blocker = await servers.client("s1")
    client = await servers.client("co")

    @asynccontextmanager
    async def connect(member: Member, *, as_owner: bool = False) -> AsyncIterator[Any]:
        if member.name == "co" and as_owner:  # the session of the cutover
            await blocker.execute(f"BEGIN; LOCK {bucket_schema(bucket)}.entries IN SHARE MODE")
            await client.execute(
                f"INSERT INTO entries VALUES ({account}, {len(acknowledged)});"
                f"UPDATE accounts SET total = total + 1 WHERE id = {account}"
            )
            acknowledged.append(len(acknowledged))
        async with servers.connect(member, as_owner=as_owner) as session:
            yield session

    try:
        async with asyncio.timeout(90):
            while True:
                outcome = await servers.engine.reconcile(replace(servers.members, connect=connect), servers.journal)
                # On a busy machine, an attempt can time out before it has the locks.
                if blocker.is_in_transaction() and "long transactions" not in outcome.progress:
                    break
                await blocker.execute("ROLLBACK")
                await asyncio.sleep(0.1)
        await check_entries(servers, acknowledged)
        assert account in await accounts_on(servers, "s2")
    finally:
        await blocker.close()
        await client.close()
    assert buckets(await servers.settle()) == {"s1": 2, "s2": 0}
    await check_entries(servers, acknowledged)


class Mortal:
    """Stands for a connection, and kills the controller after each statement that changes something, once."""

    def __init__(self, session: Any, member: str, survived: set[tuple[str, str]]) -> None:
        self._session = session
        self._member = member
        self._survived = survived

    def __getattr__(self, name: str) -> Any:
        return getattr(self._session, name)

    async def execute(self, statement: str, *arguments: object) -> None:
        await self._session.execute(statement, *arguments)
        step = (self._member, statement[:30])  # The rest can differ between attempts.
        if step not in self._survived:
            self._survived.add(step)
            self._session.terminate()
            raise Killed


async def settle_with_kills(servers: Servers) -> tuple[Outcome, int]:
    """Kill the controller after every kind of statement, and at every other write to the journal."""
    survived: set[tuple[str, str]] = set()

    @asynccontextmanager
    async def connect(member: Member, *, as_owner: bool = False) -> AsyncIterator[Any]:
        async with servers.connect(member, as_owner=as_owner) as session:
            yield Mortal(session, member.name, survived)

    kills = 0
    servers.journal.kill_after = 0
    async with asyncio.timeout(400):
        while True:
            servers.journal.restart()
            is_armed = servers.journal.kill_after is not None
            try:
                outcome = await servers.engine.reconcile(replace(servers.members, connect=connect), servers.journal)
            except Killed:
                kills += 1
                if is_armed and servers.journal.kill_after is None:
                    servers.journal.kill_after = 1
                continue
            if servers.is_settled(outcome):
                servers.journal.kill_after = None
                return outcome, kills
            await asyncio.sleep(0.1)


async def test_a_kill_at_each_step_loses_nothing(servers: Servers) -> None:
    await start(servers, buckets=3)
    await servers.add("s3")
    async with writing(servers, pause=0.1) as load:
        outcome, kills = await settle_with_kills(servers)
        assert (buckets(outcome), kills > 20) == ({"s1": 1, "s2": 1, "s3": 1}, True)
        servers.change("s3", leaving=True)
        outcome, kills = await settle_with_kills(servers)
        assert (buckets(outcome), kills > 20) == ({"s1": 2, "s2": 1, "s3": 0}, True)
    await check_nothing_is_left(servers, outcome)
    await check_entries(servers, load.acknowledged)
    assert load.errors == []


async def test_a_move_survives_failovers_and_can_be_called_off(servers: Servers) -> None:
    await start(servers, buckets=3)
    await servers.add_standby("s1")
    await servers.add("s3", standby=True)

    def is_copying(_: Outcome) -> bool:
        return bool(servers.journal.data.get("move", {}).get("started"))

    async with writing(servers, pause=0.1) as load:
        await servers.reconcile_until(is_copying)
        servers.change("s3", leaving=True)
        assert buckets(await servers.settle()) == {"s1": 2, "s2": 1, "s3": 0}
        servers.change("s3", leaving=False)
        for shard in ("s3", "s1"):
            await servers.reconcile_until(is_copying)
            await servers.fail_over(shard)
            await servers.reconcile_until(lambda outcome: not is_copying(outcome))
        outcome = await servers.settle()
    assert buckets(outcome) == {"s1": 1, "s2": 1, "s3": 1}
    await check_nothing_is_left(servers, outcome)
    await check_entries(servers, load.acknowledged)


@pytest.mark.parametrize(
    ("change", "cause", "fix"),
    [
        ("ADD body json DEFAULT '{}'", "json", "ALTER body TYPE jsonb"),
        ("ADD CONSTRAINT small CHECK (number < 10) NOT VALID", "small", "DROP CONSTRAINT small"),
    ],
)
async def test_a_move_that_cannot_finish_gives_way_until_a_migration_fixes_it(
    servers: Servers, monkeypatch: pytest.MonkeyPatch, change: str, cause: str, fix: str
) -> None:
    monkeypatch.setattr(rebalance, "PATIENCE_SECONDS", 1.0)
    monkeypatch.setattr(rebalance, "MAX_FAILURES", 2)
    await start(servers, buckets=2)
    await migrate(servers, f"INSERT INTO entries SELECT id, 987654 FROM accounts; ALTER TABLE entries {change}")
    account = (await accounts_on(servers, "s2"))[0]
    servers.change("s2", leaving=True)
    await servers.reconcile_until(lambda _: bool(servers.journal.data.get("move", {}).get("started")))
    if cause == "json":
        await eventually(lambda: servers.value("s1", "SELECT count(*) FROM matriarch_b1.entries"), "the first copy")
    await servers.sql("co", "UPDATE entries SET number = 1 WHERE account = $1", account, as_owner=True)

    await servers.reconcile_until(lambda _: servers.journal.operation is None)
    outcome = await servers.reconcile()
    (problem,) = outcome.problems
    assert (problem.reason, problem.needs_user, servers.journal.operation) == ("MoveFailed", True, None)
    assert [word in problem.message for word in ("entries", cause, "987654")] == [True, True, False]
    assert outcome.members["s2"].state == "Leaving"
    await check_nothing_is_left(servers, outcome)

    await migrate(servers, f"ALTER TABLE entries {fix}")
    assert buckets(await servers.settle()) == {"s1": 2, "s2": 0}
    assert await servers.value("co", "SELECT sum(number) FROM entries", as_owner=True) == 59 * 987654 + 1
