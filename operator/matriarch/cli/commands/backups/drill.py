"""`matriarch drill`: request a restore drill from the controller, or run one locally against a store."""

from __future__ import annotations

import asyncio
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
from matriarch.cli.kubernetes.cluster import call
from matriarch.cli.standalone.context import cluster_store, format_progress, read_keys
from matriarch.cli.terminal import Exit, note, show, show_json
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.jsonclass import encode
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.kube.client import Kube, Object
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.factory import open_store

ANNOTATION = "matriarch.dev/drill"
_POLL_SECONDS = 2.0  # seconds between polls


def drill(name: str, namespace: str | None, *, wait: bool, timeout: float, as_json: bool) -> None:
    """Request a drill of the schedule `name` and print the result. Exit with 1 if it failed."""

    async def work(kube: Kube, here: str) -> Mapping[str, Any] | None:
        if await kube.get("BackupSchedule", here, name) is None:
            raise Refused(
                f"There is no BackupSchedule {name} in namespace {here}. A drill restores a schedule's newest backup.",
                reason="NotFound",
            )
        request_id = f"{time.time_ns() // 1_000_000}"  # unique for each request
        await kube.patch("BackupSchedule", here, name, {"metadata": {"annotations": {ANNOTATION: request_id}}})
        note(f"requested a drill of {name}")
        return await _wait(kube, here, name, request_id, timeout) if wait else None

    found = call(work, namespace)
    if found is None:
        if as_json:
            show_json({"schedule": name})
        else:
            show(name)
        return
    if as_json:
        show_json(dict(found))
    else:
        show(terminal.printable(f"{found['result']}: {found.get('message') or found['reason']}"))
    if found["result"] != "Passed":
        raise SystemExit(Exit.DEGRADED)


async def _wait(kube: Kube, namespace: str, name: str, request_id: str, timeout: float) -> Mapping[str, Any]:
    """Wait for the requested drill and return its record. Raises Unavailable after `timeout` seconds."""
    end, announced = time.monotonic() + timeout, False
    while time.monotonic() < end:
        found = await kube.get("BackupSchedule", namespace, name)
        if found is None:
            raise Refused(f"BackupSchedule {name} was deleted.", reason="NotFound")
        if (record := find_drill_record(found, request_id)) is not None:
            return record
        active = ((found.get("status") or {}).get("drill") or {}).get("active")
        if active and not announced:
            note(f"Job {active['job']} is restoring Backup {active['backup']}")
            announced = True
        await asyncio.sleep(_POLL_SECONDS)
    raise Unavailable(f"The drill of {name} did not finish within {timeout:.0f} s. It continues in Kubernetes.")


def find_drill_record(schedule: Object, request_id: str) -> Mapping[str, Any] | None:
    """Return the record of the drill requested as `request_id`, or None until it has finished."""
    status = schedule.get("status") or {}
    drills = status.get("drill") or {}
    if drills.get("handled") != request_id or drills.get("active"):
        return None
    record: Mapping[str, Any] | None = status.get("lastDrill")
    return record


def run_local_drill(
    context: typer.Context, store: str, backup_id: str, *, endpoint: str | None, key_files: list[Path],
    folder: Path | None, archive: bool, queries: list[str], database: str, heapallindexed: bool,
    allow_unencrypted: bool, timeout: float, as_json: bool,
) -> None:  # fmt: skip
    """Run a drill locally. `queries` act like drill queries without `expect`."""
    stop, clock = StopFlag(), engine.Clock()

    async def work() -> tuple[DrillResult, str]:
        spec, keys = await asyncio.to_thread(cluster_store, store, endpoint, stop), read_keys(key_files)
        place = open_store(spec, stop)
        found = await asyncio.to_thread(find_trusted, place, backup_id, keys, allow_unencrypted, None)
        task = DrillTask(
            backup=found.body.name,  # pin the name, because another backup may become the latest
            method=found.body.kind,
            folder=str((folder or Path(tempfile.gettempdir())).absolute()),
            manifest_sha256=found.manifest.sha256,
            archive=archive,
            queries=tuple(
                DrillQuery(name=str(number), sql=text, database=database) for number, text in enumerate(queries, 1)
            ),
            amcheck="heapallindexed" if heapallindexed else "structure",
            timeout=timeout,
            allow_unencrypted=allow_unencrypted,
        )
        if found.body.sqlite is not None:
            modes.require_absent(context, modes.DRILL_SQLITE)
            done = await in_thread(lambda: sqlite_engine.drill(task, place, keys, clock, stop))
            return done, sqlite_engine.summarize_drill(done)
        whole = JobSpec(
            task="drill", cluster=ClusterIdentity(namespace="", name="", uid=""), store=spec, drill=task
        )  # a drill writes nothing to the store, so it needs no identity
        done = await engine.drill(whole, task, place, keys, clock, stop)
        return done, summarize_drill(done, task.method)

    done, summary = terminal.run(work(), line=lambda: format_progress(clock), stop=stop.set)
    for warning in clock.warnings:
        note(f"warning: {terminal.printable(warning)}")
    if as_json:
        show_json(encode(done))
        return
    show(terminal.printable(summary))
