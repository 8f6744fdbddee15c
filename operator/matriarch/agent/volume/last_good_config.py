"""With which settings PostgreSQL last took connections on this volume.

A start that fails with others is put down to them, and not to the data: a new copy would not start either.
"""

from __future__ import annotations

import asyncio

from matriarch.agent.instance import Instance
from matriarch.postgres.config.settings import differing

_STARTED_WITH = "started_with"


def note(instance: Instance) -> None:
    """PostgreSQL takes connections, so it does with the settings of its start."""
    settings = instance.server.started_with
    if settings is None or settings is instance.ran_with:
        return
    instance.ran_with = settings
    instance.files.keep_settings({_STARTED_WITH: settings})


async def changed(instance: Instance) -> tuple[str, ...]:
    """The parameters that PostgreSQL was last started with, and never took connections with. Of those that need a
    restart: others were in force before.

    Empty also where nobody knows with which ones it ran, as on a new volume.
    """
    now = instance.server.started_with
    if now is None or now is instance.ran_with:
        return ()
    kept = await asyncio.to_thread(instance.files.settings) if instance.ran_with is None else None
    before = instance.ran_with or str((kept or {}).get(_STARTED_WITH) or "")
    if not before:
        return ()
    from matriarch.postgres.config.catalogue import VERSIONS  # a list of all parameters, which is hardly ever needed
    from matriarch.postgres.config.parameters import needs_restart

    return needs_restart(differing(before, now), VERSIONS[-1])
