"""`matriarch undo NAME`: create a Restore that runs the undo, and fetch its report from the Job's Pod."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets
from datetime import UTC, datetime

import msgspec

from matriarch.cli import terminal
from matriarch.cli.kubernetes import cluster as kubernetes
from matriarch.cli.kubernetes.backups import cancel_hint, create_restore, wait_for
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.undo_options import UndoOptions
from matriarch.cli.undo_output import show_report
from matriarch.common import console
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.choice import (
    SourceCluster,
    choose_for_target,
)
from matriarch.decide.backup.record import BackupRecord, finish_order, parse_backups
from matriarch.decide.objects import Manifest, status_of
from matriarch.decide.restore.cache import stale_cache_warning
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.live_spec import REPORT_PORT, UndoReport
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.kube.listing import backups_of
from matriarch.resources.members import PARENT_LABEL, members

MAX_REPORT_BYTES = 128 << 20


def undo(name: str, since: datetime, until: datetime | None, options: UndoOptions) -> None:
    token = secrets.token_hex(32).encode()
    request: Object = {
        "limit": options.limit,
        "reportTokenSha256": hashlib.sha256(token).hexdigest(),
        **({"since": since.isoformat()} if options.transaction is None else {"transaction": str(options.transaction)}),
        "until": until and until.isoformat(),
        "database": options.database,
        "tables": options.table,
        "all": options.whole_span,
        "columns": options.column,
        "deleteInserted": options.delete_inserted,
        "confirm": options.apply and name,
        "skipConflicts": options.skip_conflicts,
        "skipTables": options.skip_table,
    }
    restore: Object = {
        "apiVersion": kubernetes.API,
        "kind": "Restore",
        "metadata": {"name": f"{name}-undo-{datetime.now(UTC):%m%d-%H%M%S}-{secrets.token_hex(2)}"},
        "spec": {"target": {"cluster": name}, "undo": {key: value for key, value in request.items() if value}},
    }

    async def work(kube: PodClient, here: str) -> tuple[Object, Object, UndoReport | None]:
        cluster = await kubernetes.get_cluster(kube, here, name)
        restore["spec"]["source"] = choose_source(cluster, parse_backups(await backups_of(kube, here, name)))
        restore["metadata"]["namespace"] = here
        created = await create_restore(kube, restore)
        fetch = asyncio.create_task(_fetch_report(kube, here, created["metadata"]["name"], token))
        try:
            finished = await wait_for(kube, created, options.timeout)
            await asyncio.wait([fetch], timeout=1)
            return cluster, finished, fetch.result() if fetch.done() else None
        finally:
            fetch.cancel()
            await asyncio.gather(fetch, return_exceptions=True)

    cluster, finished, report = kubernetes.call(work, options.namespace, interrupted=cancel_hint(restore))
    if report is not None:
        show_report(report, options)
        is_applied = report.result is not None and report.result.outcome == "Applied"
        if is_applied and "cache" in cluster["spec"]:  # The Job's report knows nothing of the cache.
            console.warn(stale_cache_warning(name))
    elif kubernetes.is_true(finished, "Failed"):
        failure = kubernetes.condition(finished, "Failed")
        terminal.fail(Refused(failure["message"], reason=failure["reason"]))
    else:
        console.note("warning: this is only a summary; the full report needs a port-forward to the Job's Pod")
        message = kubernetes.condition(finished, "Complete")["message"]
        terminal.show_result({"summary": message}, console.printable(message), as_json=options.as_json)


def choose_source(cluster: Object, backups: list[BackupRecord]) -> Manifest:
    """Return a Restore's source that locates the WAL archive. The Job chooses the base backup there."""
    name = cluster["metadata"]["name"]
    instead = f"Get the old rows with `matriarch restore {name} --table T --into-schema S`."
    if members(cluster) or PARENT_LABEL in cluster["metadata"].get("labels", {}):
        message = "Undo does not support multi-primary or sharded clusters. Restore into a new cluster with --as."
        raise Refused(message, reason="HasMembers")
    if cluster["spec"].get("engine") == "sqlite":
        raise Refused(f"Undo needs PostgreSQL. {instead}", reason="UnsupportedByEngine")
    if cluster["spec"].get("replica", {}).get("enabled"):
        raise Refused(f"{name} is a read-only replica cluster. Run the undo on its source.", reason="ReplicaCluster")
    present = SourceCluster.parse(cluster)
    bases = [
        backup
        for backup in backups
        if backup.is_physical
        and backup.can_attempt_restore
        and (backup.store, backup.system_identifier) == (present.archive_store, present.system_identifier)
    ]
    if any(backup.is_good for backup in bases) or present.archive_reaches(LATEST):
        return choose_for_target(bases, LATEST, present).source(present)
    if not bases:
        raise Refused(f"{name} has no WAL archive with a physical Backup. {instead}", reason=Reason.BACKUP_NOT_FOUND)
    # The store may have a good one whose resource was pruned.
    return {"backup": {"name": max(bases, key=finish_order).name}}


async def _fetch_report(kube: PodClient, namespace: str, restore: str, token: bytes) -> UndoReport | None:
    """Try each Pod of the Job until one delivers. The caller cancels this when the Restore ends."""
    while True:
        try:
            job = status_of(await kube.get("Restore", namespace, restore) or {}).get("job")
            if job:
                for pod in await kube.list("Pod", namespace, {"batch.kubernetes.io/job-name": job}):
                    if status_of(pod).get("phase") == "Running" and (line := await _read_report(kube, pod, token)):
                        return msgspec.json.decode(line, type=UndoReport)
        except (Forbidden, ValueError) as error:
            console.note(console.printable(f"warning: cannot fetch the report: {error}"))
            return None
        except MatriarchError:  # the Pod does not listen yet, or was replaced
            pass
        await asyncio.sleep(1)


async def _read_report(kube: PodClient, pod: Object, token: bytes) -> bytes | None:
    line = bytearray()
    async with kube.open_port(pod["metadata"]["namespace"], pod["metadata"]["name"], REPORT_PORT) as stream:
        await stream.send(token + b"\n")
        while data := await stream.receive():
            line += data
            if len(line) > MAX_REPORT_BYTES:
                raise ValueError("it is too long; lower --limit")
            if line.endswith(b"\n"):
                await stream.send(b"\n")
                with contextlib.suppress(TimeoutError, MatriarchError):  # closing first could drop the acknowledgment
                    await asyncio.wait_for(stream.receive(), 1)
                return bytes(line)
    return None
