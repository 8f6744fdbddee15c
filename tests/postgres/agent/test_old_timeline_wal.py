"""Ordinary WAL from before a failover must not start the clean-up that switches segments."""

from matriarch.agent.state import GateState, VolumeState
from matriarch.agent.volume.old_timeline_cleanup import OldTimelineCleanup
from matriarch.decide.instance.disk_space import Space
from tests.unit.support.agent_fakes import FakeInstance

VOLUME = 1 << 30
CURRENT_SEGMENT = "SELECT pg_walfile_name(pg_current_wal_lsn())"


async def test_one_failover_of_a_busy_database_switches_no_segments(box):
    one = await box.primary(volume=VOLUME)
    for number in range(8):
        await one.sql("SELECT pg_switch_wal()")
        await one.sql(f"CREATE TABLE t{number} ()")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_standby(None)
    await one.server.promotion.promote(2)
    volume = VolumeState(archive=None, space=Space(VOLUME, VOLUME // 2))
    gate = GateState(state="open")
    instance = FakeInstance(server=one.server, server_role="primary", gate=gate, busy="", volume=volume)
    before = await one.value(CURRENT_SEGMENT)

    await OldTimelineCleanup(instance).poll()

    assert await one.value(CURRENT_SEGMENT) == before
