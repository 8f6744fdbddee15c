"""`matriarch undo --url URL --store S`: run the undo engine on this machine."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TypeVar

from matriarch.backup.postgresql.drill.recovered import RecoverySource
from matriarch.cli import terminal
from matriarch.cli.standalone.context import cluster_store, format_progress, read_keys, start_tracking
from matriarch.cli.undo_output import show_transactions, show_undo
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.server import Server
from matriarch.undo import run as engine

T = TypeVar("T")

_REPEATABLE = "an undo is applied completely or not at all, and it is safe to run the command again"


@dataclass(frozen=True, slots=True)
class LocalUndo:
    url: str
    store: str
    endpoint: str | None
    key_files: list[Path]
    folder: Path | None
    timeout: float
    as_json: bool

    def list_transactions(self, since: datetime, limit: int) -> None:
        listing = self._run(lambda server, source: engine.list_transactions(server, source, since, limit))
        show_transactions(listing, self.as_json)

    def undo(self, request: engine.UndoRequest) -> None:
        result, samples = self._run(lambda server, source: engine.undo(server, source, request))
        show_undo(result, samples, self.as_json)

    def _run(self, call: Callable[[Server, RecoverySource], Awaitable[T]]) -> T:
        stop, tracker = start_tracking(None)
        folder = (self.folder or Path(tempfile.gettempdir())).absolute()

        async def work() -> T:
            server, keys = Server.from_url(self.url), read_keys(self.key_files)
            spec = await asyncio.to_thread(cluster_store, self.store, self.endpoint, stop)
            source = RecoverySource(spec, keys, folder, tracker=tracker, stop=stop)
            try:
                async with asyncio.timeout(self.timeout):
                    asyncio.get_running_loop().call_later(self.timeout, stop.set)  # Threads check only the flag.
                    return await call(server, source)
            except TimeoutError:
                raise Unavailable(
                    f"The --timeout of {self.timeout:g} s passed in step {tracker.current}; {_REPEATABLE}.",
                    reason=Reason.TIMED_OUT,
                ) from None

        return terminal.run(work(), line=lambda: format_progress(tracker), stop=stop.set, interrupted=_REPEATABLE)
