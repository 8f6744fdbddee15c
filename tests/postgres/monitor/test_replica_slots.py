"""A logical slot that stays on a demoted primary is reported. Copies and slots with a consumer are not."""

import asyncio

from matriarch.agent.standby import unused_slots
from tests.postgres.pgbox import eventually

METRIC = "matriarch_replica_slot_inactive_seconds"
CREATE = "SELECT pg_create_logical_replication_slot($1, 'test_decoding', false, false, $2)"


async def test_slot_on_a_demoted_primary(primary, start_monitor):
    for name in ("plain", "polled", "streamed"):
        await primary.sql(CREATE, name, False)
    await primary.sql(CREATE, "protected", True)
    monitor = start_monitor(primary)
    assert (await monitor.scrape()).values(METRIC) == []
    await primary.server.lifecycle.stop("fast")
    await primary.server.lifecycle.start_standby(None)
    slots = primary.server.logical
    assert await eventually(slots.unused_on_standby, "unused slots") == ("plain", "polled", "streamed")

    await primary.sql("SELECT pg_logical_slot_get_changes('polled', NULL, NULL)")
    connection = f"host={primary.paths.socket_dir} port={primary.box.port} user=postgres dbname=app"
    consumer = await asyncio.create_subprocess_exec(
        primary.paths.bin / "pg_recvlogical", "-d", connection, "--slot=streamed", "--start", "--file=-"
    )
    try:
        await monitor.scrape(lambda each: each.values(METRIC, slot_name="streamed") == [0])
        await monitor.scrape(lambda each: each.value(METRIC, slot_name="polled") > 5)
        assert await slots.unused_on_standby() == ("plain",)
        (warning,) = unused_slots.warnings(["plain"], "test", primary.instance)
        await primary.sql(warning.split('"')[1], database="postgres")
        assert await slots.unused_on_standby() == ()
    finally:
        consumer.kill()
        await consumer.wait()
