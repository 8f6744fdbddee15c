"""Remember the settings with which PostgreSQL last accepted connections on this volume.

If a start with different settings fails, the settings are blamed and not the data, because a new clone would not start
either.
"""

from __future__ import annotations

import asyncio

from matriarch.agent.instance import Instance
from matriarch.postgres.config.settings import differing

_STARTED_WITH = "started_with"


def record_good_start(instance: Instance) -> None:
    """Record the settings of the current start as working. Call this while PostgreSQL accepts connections."""
    settings = instance.server.handle.started_with
    if settings is None or settings is instance.settings.last_good:
        return
    instance.settings.last_good = settings
    instance.files.keep_settings({_STARTED_WITH: settings})


async def changed_parameters(instance: Instance) -> tuple[str, ...]:
    """Return the parameters of the last start that differ from the last working settings.

    Only parameters that need a restart are included, because the others were already in force. The result is also empty
    if no working settings are known, as on a new volume.
    """
    now = instance.server.handle.started_with
    if now is None or now is instance.settings.last_good:
        return ()
    kept = await asyncio.to_thread(instance.files.settings) if instance.settings.last_good is None else None
    before = instance.settings.last_good or str((kept or {}).get(_STARTED_WITH) or "")
    if not before:
        return ()
    from matriarch.postgres.config.parameters import needs_restart  # the list of all parameters is rarely needed

    return needs_restart(differing(before, now), str(instance.server.handle.version))
