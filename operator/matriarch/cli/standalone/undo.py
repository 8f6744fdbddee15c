"""`matriarch undo --url URL --store S`: run the undo engine on this machine."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Awaitable, Callable
from datetime import datetime
from pathlib import Path
from typing import TypeVar

from matriarch.backup.postgresql.drill.recovered import RecoverySource
from matriarch.cli.backup_options import UndoOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.undo_output import show_transactions, show_undo
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.server import Server
from matriarch.undo import run as engine

T = TypeVar("T")

_REPEATABLE = "an undo is applied completely or not at all, and it is safe to run the command again"


def undo(url: str, since: datetime, options: UndoOptions) -> None:
    if options.transaction is None:
        listing = _run(
            url, options, lambda server, source: engine.list_transactions(server, source, since, options.limit)
        )
        show_transactions(listing, options.as_json)
        return
    skip_tables = tuple(options.skip_table or ())
    request = engine.UndoRequest(options.transaction, options.apply, options.skip_conflicts, skip_tables, options.limit)
    result, samples = _run(url, options, lambda server, source: engine.undo(server, source, request))
    show_undo(result, samples, options.as_json)


def _run(url: str, options: UndoOptions, call: Callable[[Server, RecoverySource], Awaitable[T]]) -> T:
    server, access = Server.from_url(url), StoreAccess(options)
    folder = (options.folder or Path(tempfile.gettempdir())).absolute()

    async def work() -> T:
        keys, spec = access.keys, await asyncio.to_thread(lambda: access.cluster_spec)
        source = RecoverySource(spec, keys, folder, tracker=access.tracker, stop=access.stop)
        try:
            async with asyncio.timeout(options.timeout):
                asyncio.get_running_loop().call_later(options.timeout, access.stop.set)  # Threads check only the flag.
                return await call(server, source)
        except TimeoutError:
            raise Unavailable(
                f"The --timeout of {options.timeout:g} s passed in step {access.tracker.current}; {_REPEATABLE}.",
                reason=Reason.TIMED_OUT,
            ) from None

    return access.run(work(), interrupted=_REPEATABLE)
