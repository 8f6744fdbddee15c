"""The agent notices failing logins and wrong checksums on a real PostgreSQL."""

import asyncpg
import pytest

from matriarch.agent.faults import FaultMonitor
from matriarch.postgres.config.preload import JSON_LOG
from tests.postgres.pgbox import eventually
from tests.unit.support.agent_fakes import FakeInstance

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
async def member(box):
    return await box.primary(preload=(JSON_LOG,))


@pytest.fixture
def instance(member):
    return FakeInstance(server=member.server, server_role="primary", accepts_clients=True)


async def fail_for_a_minute(member, monitor, start, **overrides):
    options = {"user": "app", "password": "secret", "database": "app", "ssl": "require"} | overrides
    for now in range(start, start + 70, 10):
        for _ in range(2):
            with pytest.raises(asyncpg.PostgresError):
                await asyncpg.connect(host=member.address, port=member.box.port, **options)
        await monitor.poll(now)


async def test_each_cause_is_reported_and_clears(member, instance):
    monitor = FaultMonitor(instance)
    await fail_for_a_minute(member, monitor, 0, password="wrong")
    assert instance.report.failing_logins == "authentication"
    await fail_for_a_minute(member, monitor, 100, database="missing")
    assert instance.report.failing_logins == "unknown_database"
    await member.sql("ALTER ROLE app CONNECTION LIMIT 0")
    await fail_for_a_minute(member, monitor, 200)
    assert instance.report.failing_logins == "too_many_connections"
    await monitor.poll(320)
    assert instance.report.failing_logins == ""


async def test_clients_that_a_closed_gate_rejected_do_not_count_after_it_opens(member, instance):
    monitor = FaultMonitor(instance)
    instance.accepts_clients = False
    await fail_for_a_minute(member, monitor, 0, ssl="disable")  # rejected by pg_hba.conf, as at a closed gate
    assert instance.report.failing_logins == ""
    instance.accepts_clients = True
    await monitor.poll(70)
    assert instance.report.failing_logins == ""


async def test_a_checksum_failure_is_reported_until_the_statistics_are_reset(member, instance):
    monitor = FaultMonitor(instance)
    await member.sql("CREATE TABLE t WITH (autovacuum_enabled = false) AS SELECT generate_series(1, 1000) AS n")
    await member.sql("CREATE EXTENSION pg_buffercache")
    await member.sql("CHECKPOINT")
    await member.sql("SELECT pg_buffercache_evict(bufferid) FROM pg_buffercache WHERE relfilenode = 't'::regclass")
    with (member.paths.pgdata / await member.value("SELECT pg_relation_filepath('t')")).open("r+b") as file:
        file.seek(8000)
        file.write(b"damage")
    await monitor.poll(0)
    assert not instance.report.checksum_failed

    with pytest.raises(asyncpg.DataCorruptedError):
        await member.sql("SELECT count(*) FROM t")

    async def is_reported():
        await monitor.poll(10)
        return instance.report.checksum_failed

    await eventually(is_reported, "the failure is reported")
    await member.sql("SELECT pg_stat_reset()")
    assert not await is_reported()
