"""An ordinary database becomes the first writer. A join or leave that cannot finish ends, and reports its cause."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.topology import stalls
from matriarch.topology.engine import Outcome
from matriarch.topology.pglogical import join, membership
from matriarch.topology.pglogical.conversion import find_obstacles
from tests.topology.pglogical.helpers import rows, run
from tests.topology.servers import Servers

EXISTING = """
CREATE SCHEMA shop; SET search_path = shop; ALTER DATABASE app SET search_path = shop, "$user";
CREATE TABLE parent (id serial PRIMARY KEY, name text UNIQUE); INSERT INTO parent VALUES (1), (2);
CREATE TABLE child (id int PRIMARY KEY REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM parent;
CREATE FUNCTION rewind() RETURNS bigint RETURN setval('parent_id_seq', 10)
"""


def is_stalled(outcome: Outcome) -> bool:
    return any(problem.needs_user for problem in outcome.problems)


async def test_joins_and_leaves_give_way_and_succeed_later(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    await servers.start("pglogical", "w1", "w2")
    await run(servers, "w1", EXISTING)
    async with servers.connect("w1", as_owner=True) as session, session.transaction(readonly=True):
        assert len(await find_obstacles(session, servers.topology)) == 1
        servers.topology = replace(servers.topology, home_writer="w1")
        assert await find_obstacles(session, servers.topology) == []
    async with servers.connect("w1") as session:
        await session.execute("SET session_replication_role = replica; INSERT INTO shop.child VALUES (7)")

    with monkeypatch.context() as patch:
        patch.setattr(join, "_MAX_COPIES", 1)
        await servers.reconcile_until(is_stalled)
    (problem,) = (await servers.reconcile()).problems
    assert (problem.reason, servers.journal.operation) == ("JoinFailed", None)
    assert "child_id_fkey" in problem.message
    assert await servers.sql("w1", "SELECT FROM pg_replication_slots WHERE slot_type = 'logical'") == []
    await run(servers, "w1", "DELETE FROM child")
    with monkeypatch.context() as patch:
        patch.setattr(stalls, "may_retry", lambda *_, **__: True)
        assert (await servers.settle()).warnings == ()
    await run(servers, "w1", "SELECT rewind()", "INSERT INTO parent DEFAULT VALUES")
    assert await rows(servers, "SELECT max(id), (TABLE shop.total) FROM shop.parent") == [(13, 2)]

    blocker = await servers.client("w1")  # keeps w1 from applying the last change of w2
    await blocker.execute("BEGIN; LOCK child IN SHARE MODE")
    await run(servers, "w2", "INSERT INTO child VALUES (1)")
    monkeypatch.setattr(membership, "STALL_TIMEOUT", 0)
    servers.change("w2", leaving=True)
    await servers.reconcile_until(is_stalled)
    outcome = await servers.reconcile()
    assert (outcome.problems[0].reason, outcome.members["w2"].state) == ("LeaveFailed", "Active")
    assert servers.journal.operation is None
    await run(servers, "w2", "INSERT INTO child VALUES (2)")
    await blocker.close()
    servers.change("w2", leaving=False)
    await servers.settle()
    assert await rows(servers, "TABLE shop.child ORDER BY 1") == [(1,), (2,)]
