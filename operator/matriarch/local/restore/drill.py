"""Restore a backup into a temporary instance and check it, for `matriarch drill` and for `serve`."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from matriarch.backup.postgresql.continuous.export import rehearse_export
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.drill import run as engine
from matriarch.backup.postgresql.drill.job_handlers import summarize_drill
from matriarch.backup.sqlite import drill as sqlite_engine
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.stalls import MAX_RUN_SECONDS, time_limit
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.local.outcomes import recording_drill
from matriarch.local.restore.archives import ServerArchive, archive_in_use, expected_databases
from matriarch.local.restore.repeated_drill import repeat_failed_drills
from matriarch.local.restore.sqlite import with_later_changes
from matriarch.local.sources import Sources
from matriarch.repository.spec import ClusterIdentity, StoreSpec

_DEFAULT_DATABASE = "app"


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    own_url: str | None = field(repr=False)
    """The database for which the outcome is recorded. None unless this is a drill of its newest data."""
    allow_unencrypted: bool
    database: str | None = None
    queries: tuple[str, ...] = ()
    replays: bool = False  # the WAL after a physical backup that is named
    heapallindexed: bool = False
    scratch: Path = field(default_factory=lambda: Path(tempfile.gettempdir()).absolute())
    timeout: float | None = None
    on_sqlite: Callable[[], None] = lambda: None
    """Called once the backup is known to be of SQLite, so that the caller can refuse PostgreSQL's options."""


@dataclass(frozen=True, slots=True)
class Outcome:
    result: DrillResult
    summary: str


async def drill(sources: Sources, request: Request, clock: engine.Clock) -> Outcome:
    """Drill the backup that `sources` looks for, in its chosen store. Raises MatriarchError."""
    if request.timeout is not None:
        return await _drill(sources, request, clock)
    try:
        async with time_limit(None, clock, sources.stop):
            return await _drill(sources, request, clock)
    except TimeoutError as error:
        raise Refused(f"{error}. Check the store and the disk.", reason=Reason.TIMED_OUT) from None


async def _drill(sources: Sources, request: Request, clock: engine.Clock) -> Outcome:
    if sources.backup_id == "latest":
        await repeat_failed_drills(sources, request.scratch, clock)
        databases = expected_databases(sources, [request.database] if request.database else None)
        if (archive := await in_thread(lambda: archive_in_use(sources, databases))) is not None:
            return await _drill_archive(sources, request, clock, archive, databases)
    return await _drill_backup(sources, request, clock)


async def _drill_archive(
    sources: Sources, request: Request, clock: engine.Clock, archive: ServerArchive, databases: tuple[str, ...]
) -> Outcome:
    """Take every step of a plain `restore` of a continuous backup."""
    store = sources.open_folder(archive.folder)
    (base,) = await in_thread(lambda: good_bases(store, archive.keys, 1))
    task = replace(
        _task(request, base.manifest.body.name, databases[0] if databases else _DEFAULT_DATABASE),
        method="physical",
        archive=True,
        allow_unencrypted=not archive.keys,
    )
    spec = _job_spec(archive.folder, task)
    rehearse = partial(rehearse_export, databases)
    with recording_drill(request.own_url, task.backup):
        result = await engine.drill(spec, task, store, archive.keys, clock, sources.stop, rehearse)
    loaded = ", ".join(databases) or "all databases"
    summary = (
        f"{summarize_drill(result, task.method)} The drill replayed the whole WAL archive, and loaded {loaded} into "
        "another server, as `restore` does. To drill a logical backup, name it with --backup."
    )
    return Outcome(result, summary)


async def _drill_backup(sources: Sources, request: Request, clock: engine.Clock) -> Outcome:
    allow_unencrypted = request.allow_unencrypted
    keys = sources.keys
    store = await in_thread(sources.open_cluster)
    opened = await in_thread(lambda: sources.find_backup(None, allow_unencrypted=allow_unencrypted))
    state = None
    if opened.body.sqlite is not None:
        request.on_sqlite()
        source = await in_thread(lambda: with_later_changes(sources, opened, allow_unencrypted=allow_unencrypted))
        store = source.store
        opened = source.opened
        state = source.state
    names = [entry.name for entry in opened.details.databases]
    database = request.database or (names[0] if len(names) == 1 else _DEFAULT_DATABASE)
    task = replace(
        _task(request, opened.body.name, database),  # pin the name, because another backup may become the latest
        method=opened.body.kind,
        manifest_sha256=opened.manifest.sha256,
    )
    with recording_drill(request.own_url, opened.body.name):
        if opened.body.sqlite is not None:
            result = await in_thread(lambda: sqlite_engine.drill(task, store, keys, clock, sources.stop, state))
            return Outcome(result, sqlite_engine.summarize_drill(result))
        result = await engine.drill(_job_spec(sources.cluster_spec, task), task, store, keys, clock, sources.stop)
        return Outcome(result, summarize_drill(result, task.method))


def _task(request: Request, backup: str, database: str) -> DrillTask:
    return DrillTask(
        backup=backup,
        method="logical",
        folder=str(request.scratch),
        archive=request.replays,
        queries=tuple(
            DrillQuery(name=str(number), sql=text, database=database) for number, text in enumerate(request.queries, 1)
        ),
        amcheck="heapallindexed" if request.heapallindexed else "structure",
        timeout=MAX_RUN_SECONDS if request.timeout is None else request.timeout,
        allow_unencrypted=request.allow_unencrypted,
    )


def _job_spec(folder: StoreSpec, task: DrillTask) -> JobSpec:
    """A drill writes nothing to the store, so it needs no identity."""
    return JobSpec(task="drill", cluster=ClusterIdentity(namespace="", name="", uid=""), store=folder, drill=task)
