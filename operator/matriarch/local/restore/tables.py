"""Copy some tables of a backup or of an earlier state into the live database, beside the current ones."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import msgspec

from matriarch.backup.postgresql.tables.restore import restore_tables
from matriarch.backup.sqlite import tables as sqlite_tables
from matriarch.common.cancellation import in_thread
from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.spec import RecoveryTarget, TablesTask
from matriarch.local.restore import recovery as recoveries
from matriarch.local.restore import sqlite
from matriarch.local.restore.archives import expected_databases
from matriarch.local.restore.recovery import Recovery
from matriarch.local.restore.request import Request
from matriarch.local.sources import Sources
from matriarch.sql.server import Server

_EARLIER = "--target-time or --backup chooses an earlier state"


async def restore(sources: Sources, request: Request, names: list[str], into_schema: str) -> TablesResult:
    """Raises MatriarchError. Warnings go to the tracker."""
    target = request.target
    task = TablesTask(
        backup=request.task.backup,
        names=tuple(names),
        into_schema=into_schema,
        restore_id=request.task.restore_id,
        folder=str(request.scratch),
        moment=msgspec.convert({"kind": target.kind, "value": target.value} if request.replays else {}, RecoveryTarget),
        allow_unencrypted=request.task.allow_unencrypted,
        trust_source=request.task.trust_source,
    )
    if is_sqlite_url(request.url):
        return await in_thread(lambda: _restore_sqlite(sources, request, task))
    try:
        async with time_limit(request.timeout, sources.tracker, sources.stop):
            return await _restore_postgresql(sources, request, task)
    except TimeoutError as error:
        raise Refused(f"{error}, so the restore did not finish. Raise --timeout.", reason=Reason.TIMED_OUT) from None


def _restore_sqlite(sources: Sources, request: Request, task: TablesTask) -> TablesResult:
    source = sqlite.find_source(sources, request.time, allow_unencrypted=task.allow_unencrypted)
    if request.is_latest:
        sqlite.check_newest(sources, source, is_whole_database=False)
        if source.state is not None:
            sources.note(f"reading {source.description}; {_EARLIER}")
    task = replace(task, backup=source.opened.body.name)
    path = sqlite_path(request.url)
    return sqlite_tables.restore_tables(
        source.store, sources.keys, path, task, sources.tracker, sources.stop, source.state
    )


async def _restore_postgresql(sources: Sources, request: Request, task: TablesTask) -> TablesResult:
    live = Server.from_url(request.url)
    # As in a whole restore, --database selects from the backup, and the URL may name another destination.
    saved = next(iter(request.task.databases), None)
    into = (live.database if live.database != "postgres" else None) or saved or "postgres"

    recovery = await _plan_recovery(sources, request)
    if recovery is not None:
        source = recovery.source
        task = replace(task, moment=recovery.moment, written=recovery.written)
        if recovery.plan.route is None:
            task = replace(task, backup=recovery.plan.opened.body.name)
        elif not request.replays:
            sources.note(f"reading {recovery.description}; {_EARLIER}")
    else:
        folder = await in_thread(lambda: sources.cluster_spec)
        source = recoveries.recovery_source(sources, request, folder, sources.keys)
        if request.is_latest and not request.replays:
            task = replace(task, backup=await in_thread(lambda: _newest_backup(sources, task)))
    if saved is None and into != "postgres":
        saved = await in_thread(lambda: _only_database(sources, task))
    return await restore_tables(live, into, source, replace(task, database=saved or into))


async def _plan_recovery(sources: Sources, request: Request) -> Recovery | None:
    """The engine plans the replay of a cluster's archive by itself, because it first waits for the newest WAL."""
    # The database that was named may be newer than every backup, so it does not select the archives.
    databases = expected_databases(sources, None)
    if not request.replays:
        return await recoveries.plan(sources, request, databases)
    await in_thread(sources.choose_store)
    if request.task.backup != "latest":
        return None
    return await recoveries.plan_in_own_archives(sources, request, databases)


def _newest_backup(sources: Sources, task: TablesTask) -> str:
    opened = sources.find_backup(None, allow_unencrypted=task.allow_unencrypted)
    sources.check_before_restore(opened.manifest, is_whole_database=False)
    return opened.body.name


def _only_database(sources: Sources, task: TablesTask) -> str | None:
    with contextlib.suppress(MatriarchError):  # The restore reports it, or chooses another backup.
        databases = sources.find_backup(None, allow_unencrypted=task.allow_unencrypted).details.databases
        return databases[0].name if len(databases) == 1 else None
    return None
