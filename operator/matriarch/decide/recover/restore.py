"""Choose the backup, the recovery target and the destination of a recovery's Restore. Pure."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.common.errors import Refused
from matriarch.decide.recover.diagnosis import Backup, Diagnosis, Request, Scenario
from matriarch.decide.recover.steps import Action, RecoveryStep

_CLUSTER_NAME = re.compile(r"[a-z]([-a-z0-9]{0,38}[a-z0-9])?")
_FINISH_PRECISION = timedelta(seconds=1)  # a Backup's status has whole seconds


def restore_step(request: Request, diagnosis: Diagnosis) -> RecoveryStep:
    """Return the step that creates the Restore. Raise Refused if there is no usable backup or destination."""
    if diagnosis.cluster is not None and (parent := diagnosis.cluster.parent):
        raise Refused(
            f"{request.cluster} is a member of {parent}, and would not match the other members after a restore. "
            f"Restore a backup of the whole cluster instead; see `matriarch backups {parent}`. A lost shard can "
            "be restored alone (docs/advanced/members.md).",
            reason="UnsupportedByTopology",
        )
    target = _destination(request, diagnosis)
    spec = _from_file(request) if request.restore_spec is not None else _from_backups(request, diagnosis)
    spec["target"] = {**spec.get("target", {}), "cluster": target}
    if request.in_place:
        spec["inPlace"] = {"confirm": target}
    return RecoveryStep(Action.RESTORE, target, {"name": f"{target}-{diagnosis.now:%Y%m%d-%H%M%S}", "spec": spec})


def _destination(request: Request, diagnosis: Diagnosis) -> str:
    if request.in_place:
        if diagnosis.cluster is None or not diagnosis.cluster.available:
            raise Refused(
                f"{request.cluster} is unavailable, so its data cannot be backed up before it is replaced. Omit "
                "--in-place, or use `matriarch restore --in-place --skip-safety-backup`.",
                reason="ClusterUnavailable",
            )
        return request.cluster
    keeps_name = request.scenario is Scenario.SITE and request.cluster not in diagnosis.used_names
    name = request.copy_name or (request.cluster if keeps_name else f"{request.cluster[:30].rstrip('-')}-recovered")
    if not _CLUSTER_NAME.fullmatch(name):
        raise Refused(f"{name} is not a cluster name. Use up to 40 lower-case letters, digits and -.", reason="Usage")
    if name in diagnosis.used_names:
        raise Refused(
            f"The DatabaseCluster {name} or its volumes already exist. Choose another name with --as.",
            reason="TargetExists",
        )
    return name


def _recovery_target(before: datetime | None) -> dict[str, str]:
    if before is None:
        return {"to": "latest"}
    # A Restore includes the commits at its target time.
    return {"time": f"{before.astimezone(UTC) - timedelta(microseconds=1):%Y-%m-%dT%H:%M:%S.%fZ}"}


def _from_file(request: Request) -> dict[str, Any]:
    spec = {key: value for key, value in (request.restore_spec or {}).items() if key != "inPlace"}
    if request.before is not None:
        spec["recoveryTarget"] = _recovery_target(request.before)
    elif spec["source"]["store"].get("method") in ("physical", "pages", "litestream"):
        spec.setdefault("recoveryTarget", _recovery_target(None))
    return spec


def _from_backups(request: Request, diagnosis: Diagnosis) -> dict[str, Any]:
    """Prefer a backup from which archived changes can be replayed, because that loses the least."""
    before = request.before
    backups = _eligible_backups(request, diagnosis)
    early_enough = [backup for backup in backups if before is None or backup.finished + _FINISH_PRECISION < before]
    replayable = [backup for backup in backups if _is_replayable(backup, diagnosis)]

    is_sqlite = diagnosis.cluster is not None and diagnosis.cluster.sqlite
    bases = [backup for backup in replayable if is_sqlite or backup in early_enough]
    if bases:
        return {"source": {"backup": {"name": bases[-1].name}}, "recoveryTarget": _recovery_target(before)}

    # The store keeps a schedule's backups for longer than their Backup resources exist.
    schedules = [backup.schedule for backup in replayable if backup.schedule]
    if schedules and request.backup is None:
        return {"source": {"schedule": {"name": schedules[-1]}}, "recoveryTarget": _recovery_target(before)}

    if early_enough:
        return {"source": {"backup": {"name": early_enough[-1].name}}}

    named = f" named {request.backup}" if request.backup else ""
    when = f" from before {before.isoformat()}" if before else ""
    raise Refused(
        f"{request.cluster} has no good Backup{named}{when} in this namespace; see `matriarch backups "
        f"{request.cluster}`. To restore straight from a store, give --restore-file (docs/backup/emergencies.md).",
        reason="BackupNotFound",
    )


def _eligible_backups(request: Request, diagnosis: Diagnosis) -> list[Backup]:
    """Return the backups among which the recovery chooses, oldest first."""
    backups = sorted(diagnosis.backups, key=lambda backup: (backup.finished, backup.name))
    if request.backup is not None:
        return [backup for backup in backups if backup.name == request.backup]
    if request.before is not None or diagnosis.cluster is None:
        return backups
    # Backups from before an in-place restore hold abandoned data.
    current = [backup for backup in backups if backup.system_identifier == diagnosis.cluster.system_identifier]
    return current or backups


def _is_replayable(backup: Backup, diagnosis: Diagnosis) -> bool:
    cluster = diagnosis.cluster
    if cluster is None:  # a physical backup to a bucket starts WAL archiving by default
        return backup.physical and backup.in_bucket
    if cluster.sqlite:
        return bool(cluster.archive_store)
    return backup.physical and backup.store == cluster.archive_store
