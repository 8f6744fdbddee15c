"""Copy the history of the other instances, so that it survives failovers and re-clones."""

from __future__ import annotations

import asyncio
import logging
from urllib.parse import urlencode

from matriarch.insights.history import HistoryStore
from matriarch.monitor.http import get_json
from matriarch.monitor.settings import Settings
from matriarch.monitor.tls import Certificates

log = logging.getLogger(__name__)

ROWS_PATH = "/v1/history/rows"
MAX_BATCHES = 200  # per peer and round, which is more than a whole history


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
                    log.info("cannot copy the history of %s for now: %r", peer, error)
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
