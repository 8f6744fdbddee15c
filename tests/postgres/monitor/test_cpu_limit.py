"""The monitor answers while clients use up the container's CPU limit."""

import asyncio
import os
import signal
from contextlib import suppress

from dev.kubebox import cgroups
from matriarch.agent.monitoring import NICE

BUSY = "DO $$ BEGIN LOOP PERFORM count(*) FROM (SELECT generate_series(1, 1000000)) x; END LOOP; END $$"


def limit_process(group, pid, nice):
    (group / "cgroup.procs").write_text(str(pid))
    os.setpriority(os.PRIO_PROCESS, pid, nice)


async def test_metrics_activity_and_report_with_20_busy_clients_and_300m(primary, start_monitor):
    for number in range(8):  # more than a report has time for
        await primary.sql(f"CREATE DATABASE tenant{number}")
    monitor = start_monitor(primary)
    await monitor.scrape(lambda each: each.values("pg_database_size_bytes"))
    clients = [await primary.connect() for _ in range(20)]
    with cgroups.temporary("cpu") as group:
        (group / ("cpu.max" if cgroups.is_v2() else "cpu.cfs_quota_us")).write_text("30000")
        limit_process(group, primary.server.postmaster(), 19)
        for pid in primary.children("postgres"):
            with suppress(ProcessLookupError):  # the monitor's connections to each database are brief
                limit_process(group, pid, 19)
        limit_process(group, monitor.process.pid, NICE)
        load = asyncio.gather(*(client.execute(BUSY) for client in clients), return_exceptions=True)
        await asyncio.sleep(2)
        try:
            status, activity = await monitor.get("/v1/activity")
            assert status == 200, activity
            assert len(activity["statements"]) >= len(clients)
            status, report = await monitor.get("/v1/report")
            assert status == 200, report
            busy = await monitor.scrape()
            assert busy.value("pg_stat_activity_count", datname="app", state="active") >= len(clients)
            assert busy.value("pg_settings_max_connections") == 100
        finally:
            monitor.stop()
            primary.kill()
            await load


async def test_scrape_that_times_out_keeps_the_last_settings(primary, start_monitor):
    monitor = start_monitor(primary)
    await monitor.scrape(lambda each: each.values("pg_settings_max_connections"))
    os.kill(primary.server.postmaster(), signal.SIGSTOP)
    scrape = await monitor.scrape(lambda each: each.value("pg_up") == 0)
    assert scrape.value("matriarch_collector_skipped", collector="server", cause="timeout") == 1
    assert scrape.value("pg_settings_max_connections") == 100
