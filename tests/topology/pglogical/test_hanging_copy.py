"""A join gives way if its copy hangs, but not if it is only slow."""

from __future__ import annotations

import pytest

from matriarch.topology import stalls
from matriarch.topology.pglogical import join
from tests.topology.pglogical.helpers import rows, run
from tests.topology.servers import Servers

# The rows take 16 s to copy. They are large, because COPY counts its input in blocks.
SLOW_TABLE = """
CREATE TABLE slow (id int PRIMARY KEY, body text CHECK (current_user <> 'postgres' OR pg_sleep(0.4) IS NOT NULL));
INSERT INTO slow SELECT generate_series(1, 40), repeat('x', 70000)
"""


@pytest.mark.timeout(300)
async def test_only_a_copy_without_progress_is_given_up(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join, "_STALL_TIMEOUT", 8)
    await servers.start("pglogical", "w1", "w2")
    await run(servers, "w1", SLOW_TABLE)
    blocker = await servers.client("w1")
    await blocker.execute("BEGIN; SELECT pg_current_xact_id()")
    await servers.reconcile_until(lambda outcome: any(problem.needs_user for problem in outcome.problems))
    (problem,) = (await servers.reconcile()).problems
    assert (problem.reason, servers.journal.operation) == ("JoinFailed", None)
    assert f"{blocker.get_server_pid()} on w1" in problem.message
    assert await servers.sql("w1", "SELECT FROM pg_replication_slots WHERE slot_type = 'logical'") == []
    assert await servers.sql("w2", "SELECT FROM pglogical.subscription WHERE sub_enabled") == []

    await blocker.close()
    await stalls.clear(servers.journal)
    await servers.settle()
    assert await rows(servers, "SELECT count(*) FROM slow") == [(40,)]
