"""Keep clients away from indexes that were sorted by another version of ICU than the image's.

A primary rebuilds them before it opens the connection gate. A standby cannot, so it refuses clients until it has
replayed that rebuild. It still streams, votes and counts as ready, so a rolling update continues.

The work runs in background tasks. Its module is imported only then, because every agent would otherwise hold it in
memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging

import asyncpg

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.events import EventReporter
from matriarch.agent.instance import Instance
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.postgres.config.preload import GateMode

log = logging.getLogger(__name__)

CHECK_INTERVAL = 5 * SECOND
RETRY_AFTER = 30 * SECOND
_SCAN_TIMEOUT = 300.0  # seconds
_REBUILD_TIMEOUT = 48 * 3600.0  # seconds
_ERRORS = (MatriarchError, OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
_DUTY = "collations"
_CAUSE = "the data was written with another version of ICU"


async def primary_blocker(instance: Instance) -> str:
    """Return why the primary must not admit clients yet, or "". Starts the rebuild. Raises Unavailable."""
    state = instance.collations
    if state.rebuild is None or state.rebuild.done():
        if not await instance.server.queries.icu_changed():
            instance.report.warnings.pop(_DUTY, None)
            return ""
        if boottime() >= state.retry_at:
            state.progress = f"{_CAUSE}; checking the indexes"
            state.rebuild = asyncio.create_task(_rebuild(instance))
    return state.progress


async def _rebuild(instance: Instance) -> None:
    from matriarch.sql.reindex import collations

    state = instance.collations
    events = EventReporter(instance)
    announced = False

    async def before_index(index: str) -> None:
        nonlocal announced
        if not announced and instance.lease is not None:
            # A replica that still has the previous image would search the new indexes in the old order.
            await instance.routing.write(instance.lease.epoch, {"ro": [], "r": []})
            state.rebuilt = announced = True
            await events.info("RebuildingIndexes", f"Clients wait while indexes are rebuilt, because {_CAUSE}.")
        state.progress = instance.report.warnings[_DUTY] = f"{_CAUSE}; rebuilding {index}"
        log.info("%s", state.progress)

    server = collations.local_server(instance.server.paths.socket_dir, instance.server.handle.sessions.port)
    try:
        async with asyncio.timeout(_REBUILD_TIMEOUT):
            warnings = await collations.adopt_icu_version(server, before_index)
    except _ERRORS as error:
        cause = str(error) if isinstance(error, MatriarchError) else safe_error_text(error)
        state.progress = instance.report.warnings[_DUTY] = f"{_CAUSE}, and the rebuild of its indexes failed: {cause}"
        log.warning("%s", state.progress)
        await events.warn("IndexRebuildFailed", f"Clients are not admitted, because {state.progress}")
        return
    finally:
        state.retry_at = boottime() + RETRY_AFTER
    instance.wake_loop()
    for warning in warnings:
        await events.warn("CollationChanged", f"The image has another version of ICU. {warning}")


async def guard_standby(instance: Instance, gate: GateMode) -> GateMode:
    """Return `gate`, or "refuses" if it would open a standby whose indexes are not known to be correct."""
    state = instance.collations
    if gate != "open":
        return gate
    if boottime() >= state.check_at and (state.scan is None or state.scan.done()):
        with contextlib.suppress(Unavailable):  # The last result stands, and the next poll tries again.
            await _check_standby(instance)
            state.check_at = boottime() + CHECK_INTERVAL
    restoring = instance.config is not None and instance.config.closed_by  # `apply_config` then closes the gate
    return gate if restoring or state.indexes in ("current", "unaffected") else "refuses"


def guard_standby_start(instance: Instance, gate: GateMode) -> GateMode:
    """Return the gate for a standby that is about to start, whose data has not been checked."""
    instance.collations.indexes = "unknown"
    instance.collations.check_at = 0
    return "refuses" if gate == "open" else gate


async def _check_standby(instance: Instance) -> None:
    state = instance.collations
    if not await instance.server.queries.icu_changed():
        state.indexes = "current"
        instance.report.warnings.pop(_DUTY, None)
        return
    if state.indexes == "stale":
        await instance.server.following.disconnect_clients()  # those that connected before the gate closed
        return
    if state.indexes == "current":
        state.indexes = "unknown"
    state.scan = asyncio.create_task(_scan(instance))


async def _scan(instance: Instance) -> None:
    from matriarch.sql.reindex import collations

    server = collations.local_server(instance.server.paths.socket_dir, instance.server.handle.sessions.port)
    try:
        async with asyncio.timeout(_SCAN_TIMEOUT):
            affected = await collations.has_affected_indexes(server)
    except _ERRORS as error:
        log.warning("cannot check the indexes, although %s: %s", _CAUSE, safe_error_text(error))
        return
    instance.collations.indexes = "stale" if affected else "unaffected"
    if affected:
        message = f"{_CAUSE}; this replica refuses clients until a primary with its image has rebuilt the indexes"
        instance.report.warnings[_DUTY] = message
    instance.wake_loop()


def may_serve_reads(instance: Instance, status: dict[str, object]) -> bool:
    """On the primary, return whether a replica with this status can use the indexes."""
    return not instance.collations.rebuilt or status.get("indexes") == "current"
