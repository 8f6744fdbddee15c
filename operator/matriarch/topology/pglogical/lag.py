"""Measure how long a link takes to confirm its source's WAL. pglogical leaves `pg_stat_replication`'s lag empty."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from matriarch.common.errors import Unavailable
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.pglogical.context import Context
from matriarch.topology.pglogical.links import link_name
from matriarch.topology.pglogical.pause import await_link

_WAIT = 0.25  # seconds; a longer lag is measured across reconciles
_MAX_SAMPLES = 500
_POSITIONS = """
SELECT confirmed_flush_lsn - '0/0', pg_current_wal_flush_lsn() - '0/0' FROM pg_replication_slots WHERE slot_name = $1
"""

_unconfirmed: dict[tuple[str, int, str], list[tuple[float, int]]] = {}
"""For each link that is behind, earlier times with the source's WAL position. A new controller starts again at zero."""


async def measure_lag(context: Context) -> dict[str, int]:
    """Return the lag of the links in milliseconds, by name."""
    lags: dict[str, int] = {}

    async def measure_source(source: str) -> None:
        for name in (link_name(source, target) for target in context.active):
            if context.writers[source].has_slot(name):
                with suppress(Unavailable, *DRIVER_ERRORS):
                    async with asyncio.timeout(3):
                        lags[name] = round(await _measure(context, source, name) * 1000)

    await asyncio.gather(*map(measure_source, context.sessions.keys() & context.active))
    return lags


async def _measure(context: Context, source: str, name: str) -> float:
    session = context.sessions[source]
    member = context.topology.member(source)
    key = (member.host, member.port, name)
    started = time.monotonic()
    confirmed, flushed = await session.fetchrow(_POSITIONS, name) or (0, 0)
    samples = [(at, position) for at, position in _unconfirmed.pop(key, ()) if (confirmed or 0) < position <= flushed]
    if confirmed is None or confirmed >= flushed:
        return 0.0
    samples = [*samples, (started, flushed)][:_MAX_SAMPLES]
    try:
        await await_link(session, name, flushed, started + _WAIT)
    except Unavailable:
        _unconfirmed[key] = samples
    return time.monotonic() - samples[0][0]
