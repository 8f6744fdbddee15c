"""The work of the two Jobs of a point-in-time Restore: a trial restore, and the restore into the cluster's volume."""

from __future__ import annotations

import shutil
import tempfile
from datetime import datetime
from pathlib import Path

from matriarch.backup.sqlite.litestream.config import FOLDER
from matriarch.backup.sqlite.litestream.recovery import ShippedDatabase
from matriarch.backup.sqlite.replace import replace_database
from matriarch.backup.sqlite.restore import check_target
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.shipping_spec import PROGRAM, ShippedResult, ShippedTarget
from matriarch.jobs.spec import RestoreTask, VerifyTask
from matriarch.repository.names import timestamp
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import translate_errors


def verify(job: Job, task: VerifyTask) -> Result:
    """Restore into a temporary file and check it, before the Restore stops or creates anything."""
    assert task.shipped is not None  # it selected this handler
    job.store.check()
    with tempfile.TemporaryDirectory() as scratch:
        result = restore_file(job, task.shipped, Path(scratch, "app.db"), _find_cluster_folder(job.store))
    message = f"The database as of {result.time} is intact."
    return job.completed(message, shipped=result)


def restore(job: Job, task: RestoreTask, path: Path) -> tuple[ShippedResult, Path | None]:
    """Replace the database at `path`, and return where the old one was kept. The caller holds the maintenance lock.

    The point is chosen again, because Litestream may have merged files since the verify step. An earlier one than
    that step reached is refused.
    """
    assert task.shipped is not None
    check_target(path, task)
    staging = path.with_name(f".{path.name}.recovering")
    with translate_errors(path):
        shutil.rmtree(staging, ignore_errors=True)  # left by a killed attempt
        staging.mkdir()
    try:
        result = restore_file(job, task.shipped, staging / path.name, "")
        job.stop.check()
        job.tracker.step("Switching")
        check_target(path, task)
        return result, replace_database(path, staging / path.name, keep_old=task.keep_old)
    finally:
        shutil.rmtree(staging, ignore_errors=True)


def restore_file(job: Job, target: ShippedTarget, output: Path, folder: str) -> ShippedResult:
    job.tracker.step("Checking")
    shipped = ShippedDatabase(Path(PROGRAM), job.spec.required_store.below(folder), job.stop)
    time = datetime.fromisoformat(target.time) if target.time else None
    until = datetime.fromisoformat(target.shipped_until) if target.shipped_until else None
    point = shipped.find_point(time, until)
    if target.verified is not None and point.transaction < int(target.verified):
        raise Refused(
            "Litestream has merged its files since the recovery target was checked, and now reaches only "
            f"{timestamp(point.time)}. Nothing was changed. To accept that time, create a new Restore.",
            reason=Reason.TARGET_NOT_REACHED,
        )
    job.tracker.step("Restoring")
    rows_by_table = shipped.restore(point, output)
    counts = [rows for name, rows in rows_by_table.items() if not name.startswith("_litestream_")]
    return ShippedResult(
        time=timestamp(point.time),
        size=output.stat().st_size,
        tables=len(counts),
        rows=sum(counts),
        folder=folder or None,
        location="/".join(filter(None, (job.store.address, folder, FOLDER))),
        state=str(point.transaction),
    )


def _find_cluster_folder(store: Store) -> str:
    """Return the subfolder of the only cluster that has shipped to the store, or "" if there is no such subfolder."""
    if next(iter(store.list(FOLDER)), None) is not None:
        return ""
    marker = f"/{FOLDER}/"
    folders = sorted(
        {e.key.rpartition(marker)[0] for e in store.list("") if e.key.endswith(".ltx") and marker in e.key}
    )
    if len(folders) > 1:
        raise Refused(
            f"{store.address} holds the shipped changes of {len(folders)} clusters ({', '.join(folders[:5])}); set "
            "source.store.cluster to select one of them.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    return folders[0] if folders else ""
