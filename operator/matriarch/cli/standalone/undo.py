"""`matriarch undo --url URL --store S`: run the undo engine on this machine."""

from __future__ import annotations

import asyncio
import tempfile
from datetime import datetime
from pathlib import Path

from matriarch.backup.postgresql.drill.recovered import RecoverySource
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.undo_options import UndoOptions
from matriarch.cli.undo_output import show_report
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.live_spec import UndoReport, UndoTask
from matriarch.sql.server import Server
from matriarch.undo import run as engine

_REPEATABLE = "an undo is applied completely or not at all, and it is safe to run the command again"


def undo(url: str, since: datetime, until: datetime | None, options: UndoOptions) -> None:
    server = Server.from_url(url)
    access = StoreAccess(options)
    folder = (options.folder or Path(tempfile.gettempdir())).absolute()
    task = UndoTask(
        folder=str(folder),
        since=since.isoformat(),
        until=until.isoformat() if until else None,
        limit=options.limit,
        database=options.database,
        tables=tuple(options.table or ()),
        transaction=options.transaction,
        whole_span=options.whole_span,
        columns=tuple(options.column or ()),
        delete_inserted=options.delete_inserted,
        apply=options.apply,
        skip_conflicts=options.skip_conflicts,
        skip_tables=tuple(options.skip_table or ()),
    )

    async def work() -> UndoReport:
        keys = access.keys
        spec = await asyncio.to_thread(lambda: access.cluster_spec)
        source = RecoverySource(spec, keys, folder, tracker=access.tracker, stop=access.stop)
        try:
            async with time_limit(options.timeout, access.tracker, access.stop):
                return await engine.run_task(server, source, task, samples=options.limit)
        except TimeoutError as error:
            raise Unavailable(f"{error}; {_REPEATABLE}.", reason=Reason.TIMED_OUT) from None

    show_report(access.run(work(), interrupted=_REPEATABLE), options)
