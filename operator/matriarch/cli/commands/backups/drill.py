"""`matriarch drill`: request a restore drill from the controller, or run one locally against a store."""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import typer

from matriarch.backup.postgresql.drill import run as engine
from matriarch.cli import modes, terminal
from matriarch.cli.backup_options import DrillOptions
from matriarch.cli.kubernetes.cluster import call, poll
from matriarch.cli.standalone.context import StoreAccess, format_progress
from matriarch.cli.terminal import Exit, ProgressNotes, show_result
from matriarch.common import console
from matriarch.common.console import note, warn
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.stalls import DAY, MAX_RUN_SECONDS
from matriarch.kube.client import Kube, Object
from matriarch.local.restore import drill as drills
from matriarch.resources import names
from matriarch.settings.project import Project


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
        await kube.patch("BackupSchedule", namespace, name, {"metadata": {"annotations": {names.DRILL: request_id}}})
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
    request = drills.Request(
        own_url=_project_url() if is_own_newest else None,
        allow_unencrypted=options.allow_unencrypted,
        database=options.database if databases else None,
        queries=tuple(options.query or ()),
        replays=options.wal_archive,
        heapallindexed=options.heapallindexed,
        scratch=(options.folder or Path(tempfile.gettempdir())).absolute(),
        timeout=options.timeout,
        on_sqlite=lambda: modes.refuse(context, modes.DRILL_SQLITE),
    )
    clock = engine.Clock()
    _ = access.keys  # Refuse a bad key before the drill starts.
    work = drills.drill(access, request, clock)
    outcome = terminal.run(work, line=lambda: format_progress(clock), stop=access.stop.set)
    warn(*clock.warnings)
    show_result(outcome.result, console.printable(outcome.summary), as_json=options.as_json)


def _project_url() -> str | None:
    with contextlib.suppress(Refused):  # A drill needs no database.
        if database := Project.find().database(None, quiet=True):
            return database.url
    return None
