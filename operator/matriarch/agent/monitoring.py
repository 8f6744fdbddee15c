"""Run the monitor process beside PostgreSQL, and give it its configuration and its roles.

The monitor is a separate process at low priority. Nothing else in the agent waits for it or depends on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import sys
import time
from pathlib import Path

import msgspec

from matriarch.agent.instance import Instance
from matriarch.agent.postgres import files
from matriarch.agent.postgres.monitor_roles import create_monitor_roles, grant_monitor_privileges
from matriarch.agent.ticks import sleep_aligned
from matriarch.common.errors import Unavailable
from matriarch.postgres.monitoring import CONFIG_FILE, MonitorConfig

log = logging.getLogger(__name__)

POLL_INTERVAL = 2.0
START_DELAY = 1.0
"""Seconds before each start. Fencing kills the monitor too, and its start must not take CPU from a promotion."""
GRANT_INTERVAL = 60.0
RETRY_INTERVAL = 10.0

NICE = 5
"""Below the heartbeat and the agent, but above PostgreSQL (19): diagnosis is needed most when clients use all CPU."""

# The kernel kills the monitor when the agent dies, so that a restarted agent finds the ports free.
_COMMAND = ("setpriv", "--pdeathsig", "KILL", "nice", "-n", str(NICE), sys.executable, "-m", "matriarch.monitor")


class MonitorProcess:
    """Manage the monitor process. Each agent has one."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._process: asyncio.subprocess.Process | None = None
        self._written: MonitorConfig | None = None
        self._prepared_postmaster: int | None = None
        self._next_grant = 0.0

    async def run(self) -> None:
        """Keep the monitor running while monitoring is enabled, until cancelled."""
        try:
            while True:
                await self._reconcile()
                await sleep_aligned(POLL_INTERVAL)
        finally:
            self._kill()

    async def _reconcile(self) -> None:
        config = monitor_config(self._instance)
        if config is None:
            self._kill()
            return
        if config != self._written:
            files.write_durably(Path(CONFIG_FILE), json.dumps(msgspec.to_builtins(config)), flush=False)
            self._written = config
        if self._process is None or self._process.returncode is not None:
            if self._process is not None:
                log.warning("the monitor exited with status %s; restarting it", self._process.returncode)
            await asyncio.sleep(START_DELAY)
            self._process = await asyncio.create_subprocess_exec(*_COMMAND, stdin=asyncio.subprocess.DEVNULL)
        await self._prepare_roles()

    async def _prepare_roles(self) -> None:
        """On a primary that accepts clients, create the roles once per start and repeat their grants regularly."""
        instance = self._instance
        is_writable = instance.is_holder and instance.server_role == "primary" and instance.gate.state == "open"
        if not is_writable or instance.config is None or time.monotonic() < self._next_grant:
            return
        sessions = instance.server.handle.sessions
        postmaster = instance.server.postmaster()
        try:
            if postmaster != self._prepared_postmaster:
                await create_monitor_roles(sessions)
                self._prepared_postmaster = postmaster
            await grant_monitor_privileges(sessions, instance.config.owner)
        except Unavailable as error:
            log.warning("monitoring may be incomplete: %s", error)
            self._prepared_postmaster = None
            self._next_grant = time.monotonic() + RETRY_INTERVAL
        else:
            self._next_grant = time.monotonic() + GRANT_INTERVAL

    def _kill(self) -> None:
        process = self._process
        self._process = None
        if process is not None and process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()


def monitor_config(instance: Instance) -> MonitorConfig | None:
    """Return the monitor's configuration, or None if monitoring is off."""
    env = instance.env
    config = instance.config
    if config is None or not config.monitoring:
        return None
    peers = {name: address for name, address in instance.addresses.items() if name in config.instances}
    peers.pop(env.instance, None)
    return MonitorConfig(
        cluster=env.cluster,
        namespace=env.namespace,
        instance=env.instance,
        database=config.database,
        peers=peers,
        volume_bytes=config.volume_bytes.get(env.instance, 0),
        queries=config.metric_queries,
    )
