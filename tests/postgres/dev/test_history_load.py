"""Test the history clients against PostgreSQL without automatic failover.

A single server must pass, so that any violation in a cluster is the cluster's fault. Deliberately lost writes must be
detected.
"""

from __future__ import annotations

import asyncio
import os
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from bench.history.checks import Final, check
from bench.history.load import Load, final
from bench.history.ops import Op
from dev.clients.product import Database
from matriarch.postgres.standby_names import render_names
from tests.postgres.pgbox import Box, Member

pytestmark = pytest.mark.timeout(120)

WORKLOADS = {"set", "cancel", "bank", "append-rr", "append-ser", "register"}


def database(member: Member) -> Database:
    return Database(f"postgresql://app:secret@{member.address}:{member.box.port}/app", {})


async def stop_and_read_history(load: Load) -> tuple[list[Op], Final]:
    ops = await asyncio.to_thread(load.stop)
    return ops, await asyncio.to_thread(final, load.database)


async def test_crash_recovery_causes_no_violations(box: Box, tmp_path: Path) -> None:
    primary = await box.primary()
    with Load(database(primary), tmp_path / "history.jsonl", seed=3) as load:
        await asyncio.to_thread(load.flowing, more=600)
        primary.kill()
        await asyncio.sleep(0.3)
        await primary.server.lifecycle.start_primary()
        await asyncio.to_thread(load.flowing, more=600)
        ops, final_state = await stop_and_read_history(load)
    assert {op.workload for op in ops if op.ok} == WORKLOADS
    assert check(ops, final_state).violations == ()

    lost_value = next(op.value for op in ops if op.workload == "set" and op.ok)
    found = check(
        ops,
        replace(final_state, sets={**final_state.sets, "set": [v for v in final_state.sets["set"] if v != lost_value]}),
    )
    assert [(v.workload, v.rule) for v in found.violations] == [("set", "lost")]


async def test_waits_for_replication_that_time_out_are_unknown(box: Box, tmp_path: Path) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.server.quorum.set_standby_names(render_names(1, [standby.name]))
    with Load(database(primary), tmp_path / "history.jsonl", seed=4) as load:
        await asyncio.to_thread(load.flowing, more=300)
        (receiver,) = standby.children("walreceiver")
        os.kill(receiver, signal.SIGSTOP)
        await asyncio.sleep(1.5)
        os.kill(receiver, signal.SIGCONT)
        await asyncio.to_thread(load.flowing, more=300)
        ops, final_state = await stop_and_read_history(load)
    impatient = [op for op in ops if op.workload == "cancel" and op.outcome == "info"]
    assert any("WARNING" in op.error for op in impatient)
    assert not any("WARNING" in op.error for op in ops if op.workload != "cancel")
    assert check(ops, final_state).violations == ()


async def test_promotion_of_lagging_standby_is_detected_as_loss(box: Box, tmp_path: Path) -> None:
    """Stall an asynchronous stream and promote the standby. The history tests exist to find this kind of loss."""
    one = await box.primary()
    two = await box.standby(2, one)
    with Load(database(one), tmp_path / "history.jsonl", seed=5) as load:
        await asyncio.to_thread(load.flowing, more=300)
        (sender,) = one.children("walsender")  # a frozen receiver would later read the WAL that was already sent
        os.kill(sender, signal.SIGSTOP)
        await asyncio.to_thread(load.flowing, more=300)
        os.kill(sender, signal.SIGKILL)  # before anything wakes it up
        one.kill()
        await two.server.following.cut_stream()
        await two.server.quorum.set_standby_names("")
        await two.server.promotion.promote(2)
        ops = await asyncio.to_thread(load.stop)
        final_state = await asyncio.to_thread(final, database(two))
    found = check(ops, final_state)
    assert found.lost > 50
    assert {v.workload for v in found.violations if v.rule == "lost"} >= {"set", "bank", "append-rr", "append-ser"}


async def test_waiting_updates_can_commit_out_of_order(box: Box) -> None:
    """Row lock queues are not first come, first served, so an abandoned write may appear late (checks/register.py).

    One reordering proves this, and about every second attempt shows one.
    """
    primary = await box.primary()
    await primary.server.quorum.set_standby_names("")
    await primary.sql("CREATE TABLE r (value int)")
    await primary.sql("INSERT INTO r VALUES (0)")
    last = []
    for _ in range(100):
        holder = await primary.connect()
        waiting = []
        async with holder.transaction():
            await holder.execute("UPDATE r SET value = 9")
            for number in range(1, 5):
                waiting.append(asyncio.create_task(primary.sql(f"UPDATE r SET value = {number}")))
                await asyncio.sleep(0.03)
        await holder.close()
        await asyncio.gather(*waiting)
        last.append(await primary.value("SELECT value FROM r"))
        if last[-1] != 4:
            return
    raise AssertionError(f"the last update always committed last: {last}")
