"""What the periodic restore points observe, for both sharding engines."""

import asyncio

from matriarch.postgres.lsn import parse_lsn
from matriarch.topology.restore_points import create_point, read_activity, read_layout


async def check_digests(servers, write, change_schema):
    """Points and reconciles are no activity. Only a migration or a move changes the layout."""
    for attempt in range(20):  # until the statistics of the set-up have arrived
        idle = await read_activity(servers.members)
        point = await create_point(servers.members, f"point-{attempt}")
        await servers.reconcile()
        await asyncio.sleep(1.5)
        if await read_activity(servers.members) == idle:
            break
    else:
        raise AssertionError("the cluster never became idle")
    assert [parse_lsn(p.start) < parse_lsn(p.end) for p in point.positions] == [True] * 3
    await servers.sql("co", write, as_owner=True)
    async with asyncio.timeout(30):
        while await read_activity(servers.members) == idle:  # noqa: ASYNC110
            await asyncio.sleep(0.2)
    await servers.sql("co", "ANALYZE")
    assert await read_layout(servers.members) == point.layout
    await change_schema()
    migrated = await read_layout(servers.members)
    servers.change("s2", leaving=True)
    await servers.reconcile_until(lambda outcome: "s2" in outcome.members and not outcome.members["s2"].buckets)
    assert len({point.layout, migrated, await read_layout(servers.members)}) == 3
