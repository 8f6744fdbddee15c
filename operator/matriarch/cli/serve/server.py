"""Run the local server with its two background tasks, the backup schedule and the sampling of statistics."""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime

from matriarch.cli import terminal
from matriarch.cli.serve.backend import LocalBackend
from matriarch.cli.serve.backups import Backups
from matriarch.cli.serve.database import Database
from matriarch.cli.serve.loopback import only_local_callers, serving
from matriarch.cli.serve.operations import Operation
from matriarch.cli.serve.responses import is_overdue
from matriarch.cli.serve.settings import NO_KEY, BackupPolicy, Settings
from matriarch.cli.standalone.insights import history_path, open_source
from matriarch.cli.terminal import note, printable
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.insights.source import Source
from matriarch.web.api import application

SAMPLE_SECONDS = 10.0
POLL_SECONDS = 1.0  # the wall clock is polled, because timers stop while a laptop is suspended

log = logging.getLogger(__name__)


def run(settings: Settings, port: int) -> None:
    """Serve until Ctrl-C or SIGTERM, which cancels a running backup or restore."""
    terminal.run(_serve(settings, port))


async def _serve(settings: Settings, port: int) -> None:
    database = _open_database(settings.url)
    source = open_source(settings.url, history_path(settings.url))
    backend = LocalBackend(settings, database, source)
    try:
        async with serving(application(lambda _: backend, only_local_callers), port) as bound:
            _announce(settings, database, backend.repository.store.address, bound)
            await asyncio.gather(
                _sample_forever(backend, source), run_schedule(backend.repository, settings.backups, backend.name)
            )
    finally:
        await backend.repository.close()


def _open_database(url: str) -> Database:
    """Load only the engine that the URL needs. The database may be missing, since a restore can bring it back."""
    if is_sqlite_url(url):
        from matriarch.cli.serve.sqlite import SqliteDatabase

        return SqliteDatabase(sqlite_path(url))
    from matriarch.cli.serve.postgresql import PostgresDatabase
    from matriarch.sql.server import Server

    return PostgresDatabase(Server.from_url(url))


def _announce(settings: Settings, database: Database, store: str, port: int) -> None:
    policy = settings.backups
    if policy.lacks_key:
        note(f"warning: no backup can be taken. {NO_KEY}")
    elif policy.cron is not None:
        note(printable(f"backing up to {store} at {policy.cron} (UTC), for {policy.retention_days} days"))
    note(printable(f"serving {database.address} at http://localhost:{port}/ (stop with Ctrl-C)"))


async def _sample_forever(backend: LocalBackend, source: Source) -> None:
    last_problem = ""
    while True:
        try:
            await backend.read_database(source.sample)
            last_problem = ""
        except Refused:
            pass  # a restore is running
        except MatriarchError as error:
            if str(error) != last_problem:
                backend.repository.operations.record(
                    f"Database/{backend.name}", "SampleFailed", str(error), warning=True
                )
            last_problem = str(error)
        except Exception:  # a bug in the statistics must not stop the backups
            log.exception("sampling the database's statistics failed")
        await asyncio.sleep(SAMPLE_SECONDS)


async def run_schedule(backups: Backups, policy: BackupPolicy, cluster: str) -> None:
    """Take the backups of BACKUP_SCHEDULE until cancelled.

    An empty store gets a backup at once, and so does one that has missed any runs.
    """
    if policy.cron is None or policy.lacks_key:
        return
    now = datetime.now(UTC)
    due = now if is_overdue(await backups.contents.get(), policy, now) else policy.next_run(now)
    while due is not None:
        now = datetime.now(UTC)
        if now >= due and backups.operations.running is None:
            backups.start_backup(Operation("Backup", f"{cluster}-scheduled-{now:%Y%m%d-%H%M%S}"), {}, scheduled=True)
            due = policy.next_run(now)
        await asyncio.sleep(POLL_SECONDS)
