"""Close the primary's WAL segment if the archiver cannot otherwise store each write within a minute.

The archiver usually stores slices of the open segment. It needs a whole segment first, after a start or promotion. A
segment is closed unless it reports that the archive was recently complete, so a failure causes more switches, never
fewer.
"""

from __future__ import annotations

import logging
import time

from matriarch.agent.instance import Instance
from matriarch.agent.settings import may_switch_segments
from matriarch.common.errors import MatriarchError

log = logging.getLogger(__name__)

# In seconds.
SWITCH_AFTER = 44.0  # polled once a second, which leaves 15 s for the upload
FIRST_SWITCH = 5.0  # after a start or promotion, when earlier writes may be waiting; clients reconnect first
RETRY_AFTER = 5.0
TIMEOUT = 10.0


class SegmentSwitches:
    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._since = time.monotonic()  # the last switch, or when the server became primary
        self._has_switched = False

    async def poll(self) -> None:
        instance = self._instance
        now = time.monotonic()
        if instance.server_role != "primary":
            self._since = now
            self._has_switched = False
        elif self._is_due(now - self._since) and may_switch_segments(instance) and not instance.postgres.stopping:
            self._since = now
            self._has_switched = True
            try:
                await instance.server.quorum.end_segment(timeout=TIMEOUT)
            except MatriarchError as error:
                log.warning("recent writes are not archived yet: %s", error)
                self._since = time.monotonic() + RETRY_AFTER - SWITCH_AFTER

    def _is_due(self, waited: float) -> bool:
        if waited < SWITCH_AFTER:
            return waited > FIRST_SWITCH and not self._has_switched and self._instance.gate.state == "open"
        complete_until = (self._instance.volume.archive or {}).get("complete_until") or 0.0
        return not 0 <= time.time() - complete_until < SWITCH_AFTER
