"""`matriarch undo` in a project, or with --url and --store: run the undo engine on this machine."""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.undo_options import UndoOptions
from matriarch.cli.undo_output import show_report
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.live_spec import UndoReport, UndoTask
from matriarch.local.restore.archives import archive_recent_commits, find_own_archive
from matriarch.local.server_facts import archive_server
from matriarch.settings.project import DatabaseChoice
from matriarch.sql.server import Server
from matriarch.undo import run as engine

_REPEATABLE = "an undo is applied completely or not at all, and it is safe to run the command again"


def undo(database: DatabaseChoice, since: datetime, until: datetime | None, options: UndoOptions) -> None:
    url = database.url
    server = Server.from_url(url)
    selected = options.database
    if options.url is None:  # The application's role is rarely a superuser, and other databases are not the project's.
        login = archive_server(url)
        server = replace(login, settings={**login.settings, "dbname": server.database or "postgres"})
        selected = selected or next(iter(database.names), None)
    access = StoreAccess(options)
    folder = (options.folder or Path(tempfile.gettempdir())).absolute()
    task = UndoTask(
        folder=str(folder),
        since=since.isoformat(),
        until=until.isoformat() if until else None,
        limit=options.limit,
        database=selected,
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
        source = await _find_source(url, access, folder)
        try:
            async with time_limit(options.timeout, access.tracker, access.stop):
                return await engine.run_task(server, source, task, samples=options.limit)
        except TimeoutError as error:
            raise Unavailable(f"{error}; {_REPEATABLE}.", reason=Reason.TIMED_OUT) from None

    show_report(access.run(work(), interrupted=_REPEATABLE), options)


async def _find_source(url: str, access: StoreAccess, scratch: Path) -> RecoverySource:
    keys = access.keys
    if (archive := await find_own_archive(access, url)) is None:  # The operator archives the WAL, if anything does.
        spec = await asyncio.to_thread(lambda: access.cluster_spec)
        return RecoverySource(spec, keys, scratch, tracker=access.tracker, stop=access.stop)
    return RecoverySource(
        archive.folder,
        archive.keys,
        scratch,
        allow_unencrypted=not archive.keys,
        tracker=access.tracker,
        stop=access.stop,
        archive_now=partial(archive_recent_commits, access, archive, url),
    )
