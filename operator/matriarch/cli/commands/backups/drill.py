"""`matriarch drill`: request a restore drill from the controller, or run one locally against a store."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import typer

from matriarch.backup.postgresql.drill import run as engine
from matriarch.backup.postgresql.drill.job_handlers import summarize_drill
from matriarch.backup.sqlite import drill as sqlite_engine
from matriarch.cli import modes, terminal
from matriarch.cli.backup_options import DrillOptions
from matriarch.cli.kubernetes.cluster import call, poll
from matriarch.cli.standalone.backups.archive_drill import drill_archive
from matriarch.cli.standalone.context import StoreAccess, format_progress
from matriarch.cli.terminal import Exit, ProgressNotes, show_result
from matriarch.common import console
from matriarch.common.cancellation import in_thread
from matriarch.common.console import note, warn
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.stalls import DAY, MAX_RUN_SECONDS, time_limit
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.kube.client import Kube, Object
from matriarch.local.outcomes import recording_drill
from matriarch.local.restore.sqlite import with_later_changes
from matriarch.repository.spec import ClusterIdentity
from matriarch.settings.project import Project

ANNOTATION = "matriarch.dev/drill"


def drill(name: str, options: DrillOptions) -> None:
    """Request a drill of the schedule `name` and print the result. Exit with 1 if it failed."""

    async def work(kube: Kube, namespace: str) -> Mapping[str, Any] | None:
        if await kube.get("BackupSchedule", namespace, name) is None:
            raise Refused(
                f"There is no BackupSchedule {name} in namespace {namespace}. "
                "A drill restores a schedule's newest backup.",
                reason="NotFound",
            )
        request_id = f"{time.time_ns() // 1_000_000}"  # unique for each request
        await kube.patch("BackupSchedule", namespace, name, {"metadata": {"annotations": {ANNOTATION: request_id}}})
        note(f"requested a drill of {name}")
        return await _wait(kube, namespace, name, request_id, options.timeout) if options.wait else None

    record = call(work, options.namespace)
    if record is None:
        show_result({"schedule": name}, name, as_json=options.as_json)
        return
    summary = f"{record['result']}: {record.get('message') or record['reason']}"
    show_result(record, console.printable(summary), as_json=options.as_json)
    if record["result"] != "Passed":
        raise SystemExit(Exit.DEGRADED)


async def _wait(kube: Kube, namespace: str, name: str, request_id: str, timeout: float | None) -> Mapping[str, Any]:
    """Wait for the requested drill and return its record. Raises Unavailable after `timeout` seconds."""
    progress = ProgressNotes()
    is_default = timeout is None
    timeout = MAX_RUN_SECONDS if timeout is None else timeout  # The operator ends a drill that stalls.
    active_at = time.monotonic()
    async for schedule in poll(kube, "BackupSchedule", namespace, name, timeout):
        if (record := find_drill_record(schedule, request_id)) is not None:
            return record
        if active := ((schedule.get("status") or {}).get("drill") or {}).get("active"):
            progress.update(f"Job {active['job']} is restoring Backup {active['backup']}")
            active_at = time.monotonic()
        elif is_default and time.monotonic() - active_at > DAY:
            raise Unavailable(f"The drill of {name} did not start within a day. Check that the operator is running.")
    raise Unavailable(f"The drill of {name} did not finish within {timeout:.0f} s. It continues in Kubernetes.")


def find_drill_record(schedule: Object, request_id: str) -> Mapping[str, Any] | None:
    """Return the record of the drill requested as `request_id`, or None until it has finished."""
    status = schedule.get("status") or {}
    drills = status.get("drill") or {}
    if drills.get("handled") != request_id or drills.get("active"):
        return None
    record: Mapping[str, Any] | None = status.get("lastDrill")
    return record


def run_local_drill(context: typer.Context, options: DrillOptions) -> None:
    """Run a drill locally. Each --query acts like a drill query without `expect`."""
    databases = [options.database] if modes.given(context, "database") else None
    access = StoreAccess.for_reading(options, options.backup_id, databases=databases, only_own=databases is None)
    is_own_newest = options.store is None and options.backup_id == "latest" and databases is None
    own_url = _project_url() if is_own_newest else None
    clock = engine.Clock()
    keys = access.keys
    stop = access.stop

    async def work() -> tuple[DrillResult, str]:
        if drilled := await drill_archive(access, databases, options, clock, own_url):
            return drilled
        store = await asyncio.to_thread(access.open_cluster)
        opened = await asyncio.to_thread(access.find_backup, None, allow_unencrypted=options.allow_unencrypted)
        state = None
        if opened.body.sqlite is not None:
            source = await in_thread(
                lambda: with_later_changes(access, opened, allow_unencrypted=options.allow_unencrypted)
            )
            store = source.store
            opened = source.opened
            state = source.state
        names = [entry.name for entry in opened.details.databases]
        database = names[0] if len(names) == 1 and not modes.given(context, "database") else options.database
        task = DrillTask(
            backup=opened.body.name,  # pin the name, because another backup may become the latest
            method=opened.body.kind,
            folder=str((options.folder or Path(tempfile.gettempdir())).absolute()),
            manifest_sha256=opened.manifest.sha256,
            archive=options.wal_archive,
            queries=tuple(
                DrillQuery(name=str(number), sql=text, database=database)
                for number, text in enumerate(options.query or (), 1)
            ),
            amcheck="heapallindexed" if options.heapallindexed else "structure",
            timeout=MAX_RUN_SECONDS if options.timeout is None else options.timeout,
            allow_unencrypted=options.allow_unencrypted,
        )
        with recording_drill(own_url, opened.body.name):
            if opened.body.sqlite is not None:
                modes.refuse(context, modes.DRILL_SQLITE)
                result = await in_thread(lambda: sqlite_engine.drill(task, store, keys, clock, stop, state))
                return result, sqlite_engine.summarize_drill(result)
            # A drill writes nothing to the store, so it needs no identity.
            identity = ClusterIdentity(namespace="", name="", uid="")
            job_spec = JobSpec(task="drill", cluster=identity, store=access.cluster_spec, drill=task)
            result = await engine.drill(job_spec, task, store, keys, clock, stop)
            return result, summarize_drill(result, task.method)

    async def limited() -> tuple[DrillResult, str]:
        if options.timeout is not None:
            return await work()
        try:
            async with time_limit(None, clock, stop):
                return await work()
        except TimeoutError as error:
            raise Refused(f"{error}. Check the store and the disk.", reason=Reason.TIMED_OUT) from None

    result, summary = terminal.run(limited(), line=lambda: format_progress(clock), stop=stop.set)
    warn(*clock.warnings)
    show_result(result, console.printable(summary), as_json=options.as_json)


def _project_url() -> str | None:
    with contextlib.suppress(Refused):  # A drill needs no database.
        if database := Project.find().database(None, quiet=True):
            return database.url
    return None
