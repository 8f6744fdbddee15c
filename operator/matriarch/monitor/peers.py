"""Read from the other instances: their history, so that it survives failovers, and their long-running statements."""

from __future__ import annotations

import asyncio
import logging
import time
from urllib.parse import urlencode

import msgspec

from matriarch.insights.history import HistoryStore
from matriarch.monitor.http import get_json
from matriarch.monitor.settings import Settings
from matriarch.monitor.tls import Certificates
from matriarch.reports.activity import ACTIVITY_PATH, Activity, RunningStatement, oldest_first
from matriarch.reports.insights import SkippedCheck

log = logging.getLogger(__name__)

ROWS_PATH = "/v1/history/rows"
MAX_BATCHES = 200  # per peer and round, which is more than a whole history
ACTIVITY_TIMEOUT = 4.0  # seconds
MAX_STATEMENTS = 10  # per peer


class PeerHistory:
    def __init__(self, settings: Settings, certificates: Certificates, history: HistoryStore) -> None:
        self._settings = settings
        self._certificates = certificates
        self._history = history
        self._cursors: dict[str, str] = {}
        self._unreachable: set[str] = set()

    async def copy(self) -> None:
        """Import the rows that each peer has changed since the last call. A peer that fails is logged once."""
        for peer, address in self._settings.config.peers.items():
            try:
                await self._copy_from(peer, address)
            except (OSError, EOFError, ValueError, KeyError) as error:
                if peer not in self._unreachable:
                    log.info("cannot copy the history of %s for now: %s: %s", peer, type(error).__name__, error)
                self._unreachable.add(peer)
            else:
                self._unreachable.discard(peer)

    async def _copy_from(self, peer: str, address: str) -> None:
        port = self._settings.config.queries_port
        for _ in range(MAX_BATCHES):
            target = f"{ROWS_PATH}?{urlencode({'cursor': self._cursors.get(peer, '')})}"
            batch = await get_json(address, port, target, tls=self._certificates.client, server_name=peer)
            if batch["rows"] and not await asyncio.to_thread(self._history.import_rows, batch["rows"]):
                return
            self._cursors[peer] = batch["cursor"]
            if not batch["more"]:
                return


async def oldest_on_peers(settings: Settings, certificates: Certificates) -> Activity:
    """Return the oldest active statements of the other instances. One that does not answer is listed as skipped."""
    statements: list[RunningStatement] = []
    skipped: list[SkippedCheck] = []

    async def read(peer: str, address: str) -> None:
        try:
            async with asyncio.timeout(ACTIVITY_TIMEOUT):
                port = settings.config.queries_port
                document = await get_json(address, port, ACTIVITY_PATH, tls=certificates.client, server_name=peer)
            activity = msgspec.convert(document, Activity)
        except (OSError, EOFError, ValueError) as error:
            cause = f"its monitor cannot be read: {str(error) or 'no response'}"
            skipped.append(SkippedCheck("queries", f"the sessions on {peer}", cause))
        else:
            statements.extend([entry for entry in activity.statements if entry.state == "active"][:MAX_STATEMENTS])
            skipped.extend(activity.skipped)

    await asyncio.gather(*(read(peer, address) for peer, address in settings.config.peers.items()))
    return Activity(time.time(), oldest_first(statements), tuple(skipped))
