"""Run the local server with its background tasks: scheduled backups, the continuous backup, and statistics."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from aiohttp import web

from matriarch.common import exposition
from matriarch.common.console import note, printable
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.plural import counted
from matriarch.insights.source import Source
from matriarch.local.configuration import NO_KEY, Settings
from matriarch.local.insights import history_path, open_source
from matriarch.local.stores import create_directory
from matriarch.reports.health import Assessment
from matriarch.serve import metrics
from matriarch.serve.access import LAUNCH_PATH, Access
from matriarch.serve.backend import LocalBackend
from matriarch.serve.database import Database
from matriarch.serve.discovery import Announcement
from matriarch.serve.listening import Listening, serving
from matriarch.serve.schedule import run_schedule
from matriarch.serve.watch import watching
from matriarch.settings.project import Project
from matriarch.settings.stores import NO_STORE
from matriarch.web.routes import OPEN_ON_LOOPBACK

METRICS = "/metrics"  # open on loopback, since it reveals less than the health route
SAMPLE_SECONDS = 10.0
_EXIT_SECONDS = 1.0  # for cleaning up, after the last commits could not be stored

log = logging.getLogger(__name__)


async def serve(settings: Settings, listening: Listening, token: Callable[[], str | None] | None) -> bool:
    """Serve until cancelled, which cancels a running backup or restore. Return whether the last commits were stored."""
    for spec in settings.stores:
        create_directory(spec)
    async with local_backend(settings) as backend:
        access = Access(token=token, open_paths={*OPEN_ON_LOOPBACK, METRICS})
        announcement = Announcement(access)
        app = application(backend, access, announcement, listening)
        watch = watching(settings, backend.repository, f"Database/{backend.name}")
        async with serving(app, listening) as bound, watch, backend.continuous.running():
            announcement.save(settings.url, bound)
            _announce_backups(settings, backend)
            _announce_addresses(settings, backend, replace(listening, port=bound), access)
            with suppress(asyncio.CancelledError):
                await run_schedule(backend.repository, settings.backups, backend.name)
                await asyncio.Event().wait()
            is_stored = await _stop(backend)
    return is_stored


def application(
    backend: LocalBackend, access: Access, announcement: Announcement, listening: Listening
) -> web.Application:
    """Return every route of the server."""

    async def get_metrics(request: web.Request) -> web.Response:
        access.admit(request)
        state = await backend.health.read(may_be_stale=True)
        running = backend.repository.operations.running
        found = metrics.collect(backend.name, state, is_backing_up=running is not None and running.kind == "Backup")
        return web.Response(text=found.render(), headers={"Content-Type": exposition.CONTENT_TYPE})

    app = access.application(backend, listening, waits_for_restores=True)
    app.router.add_get(METRICS, get_metrics)
    app.router.add_post(LAUNCH_PATH, announcement.answer)
    return app


async def _stop(backend: LocalBackend) -> bool:
    """Return False if the continuous backup may lack the last commits."""
    cancelling = asyncio.create_task(backend.repository.close())
    is_stored = await backend.continuous.finish()
    running = backend.repository.operations.running
    # Threads may wait for a silent store for minutes. Only a restore has to clean up; a backup can be killed.
    if not is_stored and (running is None or running.kind != "Restore"):
        timer = threading.Timer(_EXIT_SECONDS, os._exit, [1])
        timer.daemon = True
        timer.start()
    await cancelling
    return is_stored


@asynccontextmanager
async def local_backend(settings: Settings, *, samples: bool = True) -> AsyncIterator[LocalBackend]:
    database = _open_database(settings)
    source = open_source(settings.url, history_path(settings.url) if samples else None)
    backend = LocalBackend(settings, database, source)
    for message in settings.unused:
        backend.repository.operations.record(f"Database/{backend.name}", "SettingNotUsed", message, warning=True)
    sampling = asyncio.create_task(_sample_forever(backend, source)) if samples else None
    try:
        yield backend
    finally:
        if sampling is not None:
            sampling.cancel()
        await backend.repository.close()


async def assess_once(settings: Settings) -> Assessment:
    """Return what `serve` would report with these settings."""
    async with local_backend(settings, samples=False) as backend:
        return await backend.assess()


def _open_database(settings: Settings) -> Database:
    """Load only the engine that the URL needs. The database may be missing, since a restore can bring it back."""
    url = settings.url
    if is_sqlite_url(url):
        from matriarch.serve.sqlite import SqliteDatabase

        return SqliteDatabase(sqlite_path(url))
    from matriarch.serve.postgresql import PostgresDatabase

    return PostgresDatabase(url, settings.databases)


def _announce_backups(settings: Settings, backend: LocalBackend) -> None:
    policy = settings.backups
    store = " and ".join(each.address for each in backend.repository.stores)
    if not store:
        note(f"warning: no backup can be taken. {NO_STORE}")
    elif policy.lacks_key:
        note(f"warning: no backup can be taken. {NO_KEY}")
    elif policy.cron is not None:
        note(printable(f"backing up to {store} at {policy.cron} (UTC), for {counted(policy.retention_days, 'day')}"))
    if policy.continuous and not policy.lacks_key:
        note("storing changes continuously")


def _announce_addresses(settings: Settings, backend: LocalBackend, listening: Listening, access: Access) -> None:
    port = listening.port
    note(printable(f"serving {backend.address} at http://localhost:{port}/ (stop with Ctrl-C)"))
    if listening.is_shared:
        place = listening.public_url or f"port {port} of {listening.address}"
        note(printable(f"the dashboard is at {place}; sign in with the token of --token-file"))
    elif sys.stderr.isatty():  # Other users may be able to read a journal or a log file.
        note(f"the dashboard is at http://localhost:{port}{access.link} (do not share this link)")
    elif settings.is_project and Project.find().is_initialized:
        note("to open the dashboard, run `matriarch dashboard` in the project")
    else:
        note("to open the dashboard, run `matriarch dashboard --url URL` with this database's URL")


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
