"""Find the lock that a Migration's running Job waits for.

The Job cannot report this itself. Its Pod runs the application's image too, and so has no access to the API server.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import timedelta

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError
from matriarch.controller import sql
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.sql.lock_holders import read_deploy_wait

log = logging.getLogger(__name__)

QUICK_STEP = timedelta(seconds=15)
"""Most steps end within this time. They are polled often, and the database is not asked about their locks."""
_TIMEOUT = 5.0  # seconds


async def read_lock_wait(env: Env, cluster: BackupContext, database: str, run: Run, job: str) -> str | None:
    """Return a message with the lock's holder and the remedy. None means that no wait is known."""
    # SQLite's lock is on a file, and ends with its process. A rehearsal has a server of its own.
    if cluster.cluster_object is None or cluster.is_sqlite or run.step is MigrationStep.REHEARSE:
        return None
    if run.step_started_at is None or cluster.now - run.step_started_at < QUICK_STEP:
        return None
    pods = await env.kube.list("Pod", cluster.namespace, {"batch.kubernetes.io/job-name": job})
    running = [status_of(pod) for pod in pods if status_of(pod).get("phase") == "Running"]
    if not running:
        return None
    addresses = [entry["ip"] for status in running for entry in status.get("podIPs") or ()]
    try:
        async with asyncio.timeout(_TIMEOUT):
            return await _first_wait(env, cluster.cluster_object, database, addresses)
    except (MatriarchError, asyncpg.PostgresError, TimeoutError) as error:  # The run does not depend on the answer.
        log.debug("the locks of cluster %s cannot be read: %s", cluster.name, safe_error_text(error))
        return None


async def _first_wait(env: Env, cluster: Object, database: str, addresses: list[str]) -> str | None:
    for server in await sql.writable_clusters(env, cluster):
        async with sql.connect(env, server, database) as session:
            wait = await read_deploy_wait(session, addresses)
        if wait is not None:
            return wait if server is cluster else f"On member {server['metadata']['name']}: {wait}"
    return None
