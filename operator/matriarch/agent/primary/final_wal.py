"""Archive the last commits of a primary whose Pod terminates without a successor.

After a failover, the new primary archives the open WAL segment. When the cluster or its namespace is deleted, there is
no new primary, and the volumes may be deleted next. The agents' permissions are deleted together with the Pods, so
these steps work without the API server.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.agent.volume.archiving import send_command
from matriarch.backup.postgresql.wal_archive.config import SOCKET
from matriarch.common.errors import MatriarchError
from matriarch.kube.errors import Forbidden

log = logging.getLogger(__name__)

# In seconds. Their sum fits into the Pod's grace period.
CLOSE_WAIT = 10.0
UPLOAD_WAIT = 30.0
PRIMARY_WAIT = 15.0
_POLL = 0.1


def _has_archive(instance: Instance) -> bool:
    return instance.config is not None and instance.config.archive is not None


async def close_segment(instance: Instance) -> None:
    """Run a fast shutdown until it has closed the open segment, which it does before its checkpoint begins."""
    if not _has_archive(instance) or await _is_force_deleted(instance):
        return
    with suppress(MatriarchError, TimeoutError):
        async with asyncio.timeout(CLOSE_WAIT):
            while not await instance.server.lifecycle.stop("fast", timeout=_POLL):
                control = await instance.server.datadir.control_data()
                if control is None or control.state != "in production":
                    return


async def _is_force_deleted(instance: Instance) -> bool:
    """Return whether the Pod is known to be gone. Clients then wait for a failover, which must not be slowed."""
    env = instance.env
    with suppress(MatriarchError):
        pod = await instance.kube.get("Pod", env.namespace, env.instance, timeout=0.5)
        return pod is None or pod["metadata"]["uid"] != env.pod_uid
    return False


async def await_archived(instance: Instance) -> None:
    """Keep the Pod running, after PostgreSQL has stopped, while the cluster's last WAL is being archived."""
    if not _has_archive(instance):
        return
    if instance.is_holder:
        await _await_upload(instance)
    elif await _has_lost_permissions(instance):
        await _await_primary_exit(instance)


async def _await_upload(instance: Instance) -> None:
    """Wait until the closed segments are stored, or until a successor has the Lease and so takes over that work."""
    if (instance.volume.archive or {}).get("failing_since"):
        log.error("the WAL archive is failing, so the last commits are only on the volumes")
        return
    uploading = asyncio.create_task(_upload_ready_files(instance.server.paths.pgdata / "pg_wal"))
    try:
        async with asyncio.timeout(UPLOAD_WAIT):
            while instance.is_holder and not uploading.done():
                await asyncio.wait([uploading], timeout=_POLL)
    except TimeoutError:
        log.error("the last commits were not archived within %.0f s, so they are only on the volumes", UPLOAD_WAIT)
    finally:
        uploading.cancel()


async def _upload_ready_files(pg_wal: Path) -> None:
    """Do what archive_command would. Fencing kills the archiver too, so requests fail until it has been restarted."""
    for marker in await asyncio.to_thread(lambda: sorted(pg_wal.glob("archive_status/*.ready"))):
        while True:
            with suppress(OSError):
                file = await asyncio.to_thread((pg_wal / marker.stem).stat)
                response = await send_command(SOCKET, f"push {marker.stem} {file.st_dev} {file.st_ino}")
                if response.startswith("ok"):
                    break
            await asyncio.sleep(_POLL)


async def _has_lost_permissions(instance: Instance) -> bool:
    try:
        await instance.kube.get("Pod", instance.env.namespace, instance.env.instance, timeout=2.0)
    except MatriarchError as error:
        return isinstance(error, Forbidden)
    return False


async def _await_primary_exit(instance: Instance) -> None:
    """Keep answering heartbeats. A primary without voters and the API server is killed with its segment still open."""
    holder = instance.lease.holder if instance.lease is not None else None
    deadline = boottime() + PRIMARY_WAIT * SECOND
    while holder is not None and boottime() < deadline:
        primary = instance.peer(holder.instance)
        if primary is None or primary.heard is None or boottime() - primary.heard > 2 * SECOND:
            return
        await asyncio.sleep(_POLL)
