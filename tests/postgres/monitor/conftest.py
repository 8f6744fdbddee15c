from __future__ import annotations

import pytest

from matriarch.agent.postgres.monitor_roles import create_monitor_roles, grant_monitor_privileges
from matriarch.postgres.config.preload import JSON_LOG, SYNC_WAIT
from matriarch.postgres.monitoring import MonitorConfig
from tests.postgres.monitor.monitored import Monitor, free_port


@pytest.fixture
async def primary(box):
    member = await box.primary(preload=(SYNC_WAIT, "pg_stat_statements", JSON_LOG))
    await create_monitor_roles(member.server.handle.sessions)
    await grant_monitor_privileges(member.server.handle.sessions, "app")
    return member


@pytest.fixture
def start_monitor(box):
    """Starts the monitor of a member, on the member's address."""
    started = []
    ports = {"metrics_port": free_port(), "queries_port": free_port()}

    def start(member, **changes):
        paths = member.paths
        config = MonitorConfig(
            "orders",
            "test",
            member.instance,
            socket_directory=str(paths.socket_dir),
            postgres_port=box.port,
            volume=str(paths.volume),
            tls_directory=str(paths.secret),
            token_file=str(paths.run / "token"),
            address=member.address,
            **ports,
            **changes,
        )
        started.append(Monitor(paths.run, config))
        return started[-1]

    yield start
    for monitor in started:
        monitor.stop()
