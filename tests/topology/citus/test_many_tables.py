"""The controller distributes many tables in steps."""

from __future__ import annotations

import asyncio

import pytest

from matriarch.controller.topology.reconcile import STEP_LIMIT
from matriarch.jobs.topology_spec import Table
from matriarch.topology.citus import tables

COUNT = 300


@pytest.mark.timeout(900)
@pytest.mark.usefixtures("layout")
async def test_each_step_distributes_more_tables(servers, monkeypatch):
    last = f"t{COUNT - 1}"
    await servers.start("citus", "co", "s1", "s2", tables=(Table(name=last, key="id"),), buckets=2)
    await servers.settle()
    create = """
        CREATE TABLE t{0} (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, up int REFERENCES t{1} ON DELETE CASCADE);
        INSERT INTO t{0} (up) VALUES (1);
    """
    await servers.run("".join(create.format(number, number // 10) for number in range(COUNT)))
    monkeypatch.setattr(tables, "SPLIT_SECONDS", 0.0)  # Even a fast machine runs out of time in the first step.
    counts = [0]
    while counts[-1] < COUNT:
        async with asyncio.timeout(STEP_LIMIT):
            outcome = await servers.reconcile()
        monkeypatch.undo()
        counts.append(len(await servers.kinds()))
        assert counts[-1] > counts[-2], outcome
        assert servers.is_settled(outcome) == (counts[-1] == COUNT)
    print(f"tables after each step: {counts}")
    assert counts[1] == 1
    rows = " UNION ALL ".join(f"TABLE t{number}" for number in range(COUNT))
    assert len(await servers.sql("co", rows)) == COUNT
    await servers.run("DELETE FROM t0")
    assert await servers.sql("co", rows) == []
