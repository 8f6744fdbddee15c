"""Drill the continuous backup of a PostgreSQL server: every step of a plain `restore`, into a temporary server."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from matriarch.backup.postgresql.continuous.export import rehearse_export
from matriarch.backup.postgresql.continuous.folder import good_bases
from matriarch.backup.postgresql.drill import run as engine
from matriarch.backup.postgresql.drill.job_handlers import summarize_drill
from matriarch.cli.backup_options import DrillOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common.cancellation import in_thread
from matriarch.common.stalls import MAX_RUN_SECONDS
from matriarch.jobs.drill_spec import DrillQuery, DrillResult, DrillTask
from matriarch.jobs.spec import JobSpec
from matriarch.local.outcomes import recording_drill
from matriarch.local.restore.archives import archive_in_use, expected_databases
from matriarch.local.restore.repeated_drill import repeat_failed_drills
from matriarch.repository.spec import ClusterIdentity


async def drill_archive(
    access: StoreAccess, named: Sequence[str] | None, options: DrillOptions, clock: engine.Clock, own_url: str | None
) -> tuple[DrillResult, str] | None:
    """Return the result and its summary, or None if a backup is named or no archive is in use.

    `named` has the value of --database. The outcome is recorded for the database at `own_url`.
    """
    if options.backup_id != "latest":
        return None
    scratch = (options.folder or Path(tempfile.gettempdir())).absolute()
    await repeat_failed_drills(access, scratch, clock)
    databases = expected_databases(access, named)
    if (archive := await in_thread(lambda: archive_in_use(access, databases))) is None:
        return None
    store = access.open_folder(archive.folder)
    (base,) = await in_thread(lambda: good_bases(store, archive.keys, 1))
    task = DrillTask(
        backup=base.manifest.body.name,
        method="physical",
        folder=str(scratch),
        archive=True,
        queries=tuple(
            DrillQuery(name=str(number), sql=text, database=databases[0] if databases else options.database)
            for number, text in enumerate(options.query or (), 1)
        ),
        amcheck="heapallindexed" if options.heapallindexed else "structure",
        timeout=MAX_RUN_SECONDS if options.timeout is None else options.timeout,
        allow_unencrypted=not archive.keys,
    )
    # A drill writes nothing to the store, so it needs no identity.
    identity = ClusterIdentity(namespace="", name="", uid="")
    spec = JobSpec(task="drill", cluster=identity, store=archive.folder, drill=task)
    rehearse = partial(rehearse_export, databases)
    with recording_drill(own_url, task.backup):
        result = await engine.drill(spec, task, store, archive.keys, clock, access.stop, rehearse)
    loaded = ", ".join(databases) or "all databases"
    return result, (
        f"{summarize_drill(result, task.method)} The drill replayed the whole WAL archive, and loaded {loaded} into "
        "another server, as `restore` does. To drill a logical backup, name it with --backup."
    )
