"""Delete what in-place Restores left on the volume: abandoned copies, and replaced data once the user confirms."""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError

log = logging.getLogger(__name__)

POLL_INTERVAL = 10.0


class ReplacedData:
    """The clean-up. `run` runs as a separate task, because deleting much data is slow."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance

    async def run(self) -> None:
        """Poll until cancelled. Log failures and retry."""
        while True:
            try:
                await self.poll()
            except (MatriarchError, OSError) as e:
                log.warning("cannot check or remove the data that a Restore replaced: %s", e)
            await asyncio.sleep(POLL_INTERVAL)

    async def poll(self) -> None:
        """Check once. Delete only if the Lease and the configuration came from the API server, not local copies."""
        instance = self._instance
        instance.volume.kept_data = kept = await instance.server.restored.replaced()
        lease = instance.lease
        config = instance.config
        if lease is None or config is None or not instance.leases.fresh or not instance.config_read.fresh:
            return
        if lease.filling is not None or lease.epoch == 0:
            return  # the data here is, or may be, still needed
        waiting = await instance.server.restored.staged_or_partial()
        confirmed = sorted(set(kept) & set(config.forget_replaced))
        if not waiting and not confirmed:
            return
        for uid in confirmed:
            log.warning("removing the data that Restore %s replaced, as confirmed", uid)
        await instance.server.restored.remove_leftovers(confirmed, waiting)
        instance.volume.kept_data = await instance.server.restored.replaced()
