"""The table of Job kinds.

The controller reads it to build a Job, and the Job's process reads it to find the handler. Handlers are given by name
and imported only inside the Job, so the controller never loads an engine.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from matriarch.jobs.comparison_spec import CompareTask
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.live_spec import UndoTask
from matriarch.jobs.locate_spec import LocateTask
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.jobs.migration_spec import MigrateTask, RehearseTask
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.spec import (
    BackupTask,
    MaintenanceTask,
    ProbeTask,
    RecoverTask,
    RestoreTask,
    TablesTask,
    Task,
    VerifyTask,
)
from matriarch.jobs.topology_spec import ConvertTask
from matriarch.jobs.upgrade_spec import UpgradeTask
from matriarch.repository.spec import Retention


@dataclass(frozen=True, slots=True, kw_only=True)
class JobKind:
    """What all Jobs of one kind have in common."""

    task: Task
    """`task` in MATRIARCH_JOB, and the key that holds the payload there."""
    payload: type
    matches: Callable[[Any], bool] = lambda _: True
    """Distinguishes two kinds that share a payload type. The first match in the table wins."""
    handler: str
    """`module:function`, called with the Job and the payload. Returns a Result. A plain function runs in a thread."""
    label: str
    """The value of the label `matriarch.dev/job`."""
    store: Literal["write", "delete"] | None = "write"
    """Which of the store's credentials are mounted, together with its keys and volume. None: the Job has no store."""
    certificate: Literal["backup", "superuser"] | None = None
    """The PostgreSQL client certificate that is mounted."""
    memory: str = "256Mi"
    """The lowest memory limit. `spec.backup.jobMemory` can raise it."""
    reports_progress: bool = False
    """The Job writes `status.progress` of its owner."""
    starts_suspended: bool = False
    """The Job is resumed once its owner's status names it, and is kept as long as its owner: a missing Job must never
    be mistaken for one that did not run."""
    sqlite: bool = False
    """For a SQLite cluster, this kind replaces the other kind with the same payload."""
    sqlite_volume: bool = False
    """The Job mounts the volume of the SQLite cluster."""
    litestream: bool = False
    """The Job runs Litestream."""


def _reads_litestream(task: VerifyTask | RestoreTask | TablesTask) -> bool:
    return task.shipped is not None and task.shipped.method == "litestream"


KINDS = (
    JobKind(
        task="verify",
        payload=VerifyTask,
        matches=lambda task: task.shipped is not None and task.shipped.method == "pages",
        handler="matriarch.backup.sqlite.pages.jobs:verify",
        label="verify",
        reports_progress=True,
    ),
    JobKind(
        task="verify",
        payload=VerifyTask,
        matches=_reads_litestream,
        handler="matriarch.backup.sqlite.litestream.jobs:verify",
        label="verify",
        memory="512Mi",  # Litestream keeps an index of all pages
        reports_progress=True,
        litestream=True,
    ),
    JobKind(
        task="restore",
        payload=RestoreTask,
        matches=_reads_litestream,
        handler="matriarch.backup.sqlite.job_handlers:run_restore",
        label="restore",
        memory="512Mi",
        reports_progress=True,
        starts_suspended=True,
        sqlite=True,
        sqlite_volume=True,
        litestream=True,
    ),
    JobKind(
        task="backup",
        payload=BackupTask,
        handler="matriarch.backup.sqlite.job_handlers:run_backup",
        label="backup",
        reports_progress=True,
        sqlite=True,
        sqlite_volume=True,
    ),
    JobKind(
        task="restore",
        payload=RestoreTask,
        handler="matriarch.backup.sqlite.job_handlers:run_restore",
        label="restore",
        reports_progress=True,
        starts_suspended=True,
        sqlite=True,
        sqlite_volume=True,
    ),
    JobKind(
        task="drill",
        payload=DrillTask,
        handler="matriarch.backup.sqlite.job_handlers:run_drill",
        label="drill",
        sqlite=True,
    ),
    JobKind(
        task="backup",
        payload=BackupTask,
        handler="matriarch.backup.postgresql.job_handlers:run_backup",
        label="backup",
        certificate="backup",
        reports_progress=True,
    ),
    JobKind(
        task="verify",
        payload=VerifyTask,
        matches=lambda task: task.moment is not None,
        handler="matriarch.backup.postgresql.recovery.job_handlers:check_recovery",
        label="verify",
        memory="1Gi",  # It makes the same plan as the recovery, with the file maps of the whole chain.
        reports_progress=True,
    ),
    JobKind(
        task="verify",
        payload=VerifyTask,
        handler="matriarch.backup.postgresql.job_handlers:verify_backup",
        label="verify",
        reports_progress=True,
    ),
    JobKind(
        task="restore",
        payload=RestoreTask,
        handler="matriarch.backup.postgresql.job_handlers:run_restore",
        label="restore",
        certificate="superuser",
        reports_progress=True,
        starts_suspended=True,
    ),
    JobKind(
        task="recover",
        payload=RecoverTask,
        handler="matriarch.backup.postgresql.recovery.job_handlers:run_recovery",
        label="restore",
        memory="1Gi",  # the engine's 256 MiB, four WAL segments in the archive reader, and PostgreSQL's replay
        reports_progress=True,
    ),
    JobKind(
        task="tables",
        payload=TablesTask,
        matches=_reads_litestream,
        handler="matriarch.backup.sqlite.job_handlers:run_tables",
        label="tables",
        reports_progress=True,
        memory="512Mi",
        sqlite=True,
        sqlite_volume=True,
        litestream=True,
    ),
    JobKind(
        task="tables",
        payload=TablesTask,
        handler="matriarch.backup.sqlite.job_handlers:run_tables",
        label="tables",
        reports_progress=True,
        sqlite=True,
        sqlite_volume=True,
    ),
    JobKind(
        task="tables",
        payload=TablesTask,
        handler="matriarch.backup.postgresql.tables.job_handlers:run_tables",
        label="tables",
        reports_progress=True,
        certificate="superuser",
    ),
    JobKind(
        task="undo",
        payload=UndoTask,
        handler="matriarch.undo.job_handlers:run_undo",
        label="undo",
        reports_progress=True,
        certificate="superuser",
        starts_suspended=True,
    ),
    JobKind(
        task="predecessor",
        payload=PredecessorTask,
        handler="matriarch.backup.predecessors:run",
        label="predecessor",
    ),
    JobKind(
        task="probe",
        payload=ProbeTask,
        handler="matriarch.backup.store_probe:run",
        label="probe",
    ),
    JobKind(
        task="locate",
        payload=LocateTask,
        handler="matriarch.backup.postgresql.recovery.locate:run",
        label="locate",
        memory="1Gi",  # the listings of all members' archives
    ),
    JobKind(
        task="retain",
        payload=Retention,
        handler="matriarch.backup.postgresql.job_handlers:apply_retention",
        label="retain",
        store="delete",
    ),
    JobKind(
        task="drill",
        payload=DrillTask,
        handler="matriarch.backup.postgresql.drill.job_handlers:run_drill",
        label="drill",
    ),
    JobKind(
        task="tend",
        payload=MaintenanceTask,
        handler="matriarch.backup.postgresql.wal_archive.maintenance:run_maintenance",
        label="tend",
        store="delete",
        memory="1Gi",  # all manifests
    ),
    JobKind(
        task="maintain",
        payload=MaintainTask,
        handler="matriarch.maintenance.job_handler:run_maintenance",
        label="maintain",
        store=None,
        sqlite=True,
        sqlite_volume=True,
    ),
    JobKind(
        task="maintain",
        payload=MaintainTask,
        handler="matriarch.maintenance.job_handler:run_maintenance",
        label="maintain",
        store=None,
        certificate="superuser",
    ),
    JobKind(
        task="convert",
        payload=ConvertTask,
        handler="matriarch.topology.conversion.job_handlers:run_conversion",
        label="convert",
        store=None,
    ),
    JobKind(
        task="compare",
        payload=CompareTask,
        handler="matriarch.topology.pglogical.compare.job_handlers:run_comparison",
        label="compare",
        store=None,
    ),
    JobKind(
        task="migrate",
        payload=MigrateTask,
        matches=lambda task: task.topology is not None,
        handler="matriarch.topology.job_handlers:run_migrate",
        label="migrate",
        store=None,
    ),
    JobKind(
        task="migrate",
        payload=MigrateTask,
        handler="matriarch.migrations.job_handlers:run_migrate",
        label="migrate",
        store=None,
    ),
    JobKind(
        task="rehearse",
        payload=RehearseTask,
        handler="matriarch.migrations.job_handlers:run_rehearsal",
        label="rehearse",
    ),
    JobKind(
        task="upgrade",
        payload=UpgradeTask,
        matches=lambda task: task.action == "check",
        handler="matriarch.major_upgrade.job_handlers:check",
        label="upgrade",
        store=None,
        certificate="backup",
        memory="512Mi",
    ),
    JobKind(
        task="upgrade",
        payload=UpgradeTask,
        matches=lambda task: task.action == "rehearse",
        handler="matriarch.major_upgrade.job_handlers:rehearse",
        label="upgrade",
    ),
    JobKind(
        task="upgrade",
        payload=UpgradeTask,
        handler="matriarch.major_upgrade.job_handlers:upgrade",
        label="upgrade",
        store=None,
        memory="1Gi",
    ),
)


def kind_of(payload: object, *, sqlite: bool = False) -> JobKind:
    """Return the kind of Job that runs this payload, for a SQLite cluster if `sqlite` is set."""
    fitting = (kind for kind in KINDS if isinstance(payload, kind.payload) and kind.matches(payload))
    return next(kind for kind in fitting if sqlite or not kind.sqlite)
